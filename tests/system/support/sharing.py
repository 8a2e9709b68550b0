"""The requests of share groups, for tests that judge single answers.

`ask` is a function `ask(api, version, **fields)` that reaches the right broker, such as
`at(address)`. Answers have the field names of Kafka's message specs.
"""

import base64
import uuid
from collections import namedtuple
from enum import IntEnum
from functools import partial

from system.support import lib, protocol, record_batch

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
AVAILABLE, ACKNOWLEDGED, ARCHIVED = 0, 2, 4
GROUP_COORDINATOR, SHARE_COORDINATOR = 0, 2
GROUP_RESOURCE = 32
STATE_TOPIC = "__share_group_state"


class Error(IntEnum):
    UNKNOWN_TOPIC_OR_PARTITION = 3
    NOT_LEADER_OR_FOLLOWER = 6
    COORDINATOR_LOAD_IN_PROGRESS = 14
    COORDINATOR_NOT_AVAILABLE = 15
    NOT_COORDINATOR = 16
    INVALID_GROUP_ID = 24
    UNKNOWN_MEMBER_ID = 25
    TOPIC_AUTHORIZATION_FAILED = 29
    GROUP_AUTHORIZATION_FAILED = 30
    CLUSTER_AUTHORIZATION_FAILED = 31
    UNSUPPORTED_VERSION = 35
    INVALID_CONFIG = 40
    INVALID_REQUEST = 42
    NON_EMPTY_GROUP = 68
    GROUP_ID_NOT_FOUND = 69
    FENCED_LEADER_EPOCH = 74
    GROUP_MAX_SIZE_REACHED = 81
    UNKNOWN_TOPIC_ID = 100
    FENCED_MEMBER_EPOCH = 110
    INVALID_RECORD_STATE = 121
    SHARE_SESSION_NOT_FOUND = 122
    INVALID_SHARE_SESSION_EPOCH = 123
    FENCED_STATE_EPOCH = 124
    SHARE_SESSION_LIMIT_REACHED = 133


NO_COORDINATOR = (
    Error.COORDINATOR_LOAD_IN_PROGRESS,
    Error.COORDINATOR_NOT_AVAILABLE,
    Error.NOT_COORDINATOR,
)

Partition = namedtuple("Partition", "topic topic_id index")
# `value` is None if the answer has no record at an acquired offset.
Delivery = namedtuple("Delivery", "partition offset count value")


def at(address):
    return partial(protocol.ask, address)


def base64_id(data):
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def partitions_of(ask, topic):
    [found] = ask("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False).Topics
    return [Partition(topic, found.TopicId, it) for it in range(len(found.Partitions))]


def state_key(group, partition):
    return f"{group}:{base64_id(partition.topic_id)}:{partition.index}"


def find_coordinator(ask, key, kind=GROUP_COORDINATOR):
    return ask("FindCoordinator", 6, KeyType=kind, CoordinatorKeys=[key]).Coordinators[0]


def when_loaded(request):
    """Repeats a request while its answer says that the coordinator is not ready."""

    def attempt():
        answer = request()
        return answer.ErrorCode not in NO_COORDINATOR and answer

    return lib.wait_until(attempt, "a coordinator", pause=0.02)


def configure(ask, group, settings):
    configs = [{"Name": name, "Value": str(value)} for name, value in settings.items()]
    resource = {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "Configs": configs}
    return ask("IncrementalAlterConfigs", 1, Resources=[resource]).Responses[0]


def describe(ask, group, **fields):
    return ask("ShareGroupDescribe", 1, GroupIds=[group], **fields).Groups[0]


def describe_offsets(ask, group, partitions=None, version=1):
    topics = partitions and by_topic({it: it.index for it in partitions}, "TopicName")
    asked = [{"GroupId": group, "Topics": topics}]
    return ask("DescribeShareGroupOffsets", version, Groups=asked).Groups[0]


def alter_offsets(ask, group, offsets):
    rows = {it: {"PartitionIndex": it.index, "StartOffset": offsets[it]} for it in offsets}
    return ask("AlterShareGroupOffsets", 0, GroupId=group, Topics=by_topic(rows, "TopicName"))


def delete_offsets(ask, group, *topics):
    named = [{"TopicName": it} for it in topics]
    return ask("DeleteShareGroupOffsets", 0, GroupId=group, Topics=named)


def delete_group(ask, group):
    return ask("DeleteGroups", 2, GroupsNames=[group]).Results[0]


def state_request(api, ask, group, partition, version=0, **fields):
    """Asks the share coordinator about one partition, and returns that partition's result."""
    topics = by_topic({partition: {"Partition": partition.index, **fields}})
    return ask(api, version, GroupId=group, Topics=topics).Results[0].Partitions[0]


initialize_state = partial(state_request, "InitializeShareGroupState")
read_state = partial(state_request, "ReadShareGroupState")
write_state = partial(state_request, "WriteShareGroupState", version=1)
summarize_state = partial(state_request, "ReadShareGroupStateSummary", version=1)
delete_state = partial(state_request, "DeleteShareGroupState")


def state_batches(*ranges):
    names = ("FirstOffset", "LastOffset", "DeliveryState", "DeliveryCount")
    return [dict(zip(names, it, strict=True)) for it in ranges]


def by_topic(rows, field="TopicId"):
    topics = {}
    for partition, row in rows.items():
        key = partition.topic_id if field == "TopicId" else partition.topic
        topics.setdefault(key, []).append(row)
    return [{field: key, "Partitions": listed} for key, listed in topics.items()]


class Member:
    """Sends heartbeats. `assigned` has the topic id and the index of each assigned partition."""

    def __init__(self, ask, group, topics, member_id=None):
        self.ask, self.group, self.topics = ask, group, list(topics)
        self.id = member_id or base64_id(uuid.uuid4().bytes)
        self.epoch, self.assigned = 0, set()

    def heartbeat(self, **fields):
        usual = {"GroupId": self.group, "MemberId": self.id, "MemberEpoch": self.epoch}
        usual["SubscribedTopicNames"] = None if self.epoch else self.topics
        answer = self.ask("ShareGroupHeartbeat", 1, **usual | fields)
        if answer.ErrorCode == 0:
            self.epoch = max(answer.MemberEpoch, 0)
            if answer.Assignment:
                topics = answer.Assignment.TopicPartitions
                self.assigned = {(it.TopicId, index) for it in topics for index in it.Partitions}
        return answer

    def join(self, count=1):
        """Returns when at least `count` partitions are assigned."""

        def is_assigned():
            answer = self.heartbeat()
            if answer.ErrorCode in NO_COORDINATOR:
                # It may have taken effect, and only a full heartbeat gets the assignment again.
                answer = when_loaded(partial(self.heartbeat, SubscribedTopicNames=self.topics))
            assert answer.ErrorCode == 0, answer
            return len(self.assigned) >= count

        when_loaded(lambda: find_coordinator(self.ask, self.group))
        lib.wait_until(is_assigned, f"an assignment in {self.group}", pause=0.02)
        return self

    def leave(self):
        return self.heartbeat(MemberEpoch=-1)


def acks_of(deliveries, kind=ACCEPT):
    """Builds the acknowledgements that `Session` takes, with neighbouring offsets in one range."""
    acks = {}
    for partition, offset, *_ in sorted(deliveries):
        ranges = acks.setdefault(partition, [])
        first = ranges.pop()[0] if ranges and ranges[-1][1] == offset - 1 else offset
        ranges.append((first, offset, kind))
    return acks


class Session:
    """A share session on a `raw.Connection`, which the first fetch opens.

    `acks` maps a partition to ranges `(first, last, type, ...)`. `fields` replace those of the
    request. A fetch does not wait unless it has `MaxWaitMs`.
    """

    def __init__(self, connection, group, partitions, member_id=None, version=2):
        self.connection, self.group, self.partitions = connection, group, list(partitions)
        self.id = base64_id(uuid.uuid4().bytes) if member_id is None else member_id
        self.version, self.epoch, self.sent = version, 0, None
        self.known = {}

    def send(self, api, acks, partitions=(), **fields):
        rows = {it: {"PartitionIndex": it.index} for it in (*partitions, *acks)}
        for partition, ranges in acks.items():
            rows[partition]["AcknowledgementBatches"] = [
                {"FirstOffset": first, "LastOffset": last, "AcknowledgeTypes": types}
                for first, last, *types in ranges
            ]
        self.known |= {(it.topic_id, it.index): it for it in rows}
        usual = {"GroupId": self.group, "MemberId": self.id, "ShareSessionEpoch": self.epoch}
        fields = usual | {"Topics": by_topic(rows)} | fields
        self.sent = api, fields["ShareSessionEpoch"]
        protocol.send(self.connection, api, self.version, **fields)

    def receive(self):
        api, epoch = self.sent
        answer = protocol.receive(self.connection, api, self.version)
        if answer.ErrorCode == 0:
            self.epoch = epoch + 1
        return Outcome(answer, self.known)

    def send_fetch(self, acks=None, add=(), forget=(), **fields):
        usual = {"MinBytes": 1, "MaxBytes": 50 << 20, "MaxRecords": 500, "BatchSize": 500}
        usual["ForgottenTopicsData"] = by_topic({it: it.index for it in forget})
        opens = fields.get("ShareSessionEpoch", self.epoch) == 0
        self.send("ShareFetch", acks or {}, self.partitions if opens else add, **usual | fields)

    def fetch(self, acks=None, **fields):
        self.send_fetch(acks, **fields)
        return self.receive()

    def acknowledge(self, acks, **fields):
        self.send("ShareAcknowledge", acks, **fields)
        return self.receive()

    def close(self, acks=None):
        return self.acknowledge(acks or {}, ShareSessionEpoch=-1)

    def poll(self, **fields):
        """Returns the deliveries of the first answer that has some."""
        fetch = partial(self.fetch, **{"MaxWaitMs": 500} | fields)
        return lib.wait_until(lambda: fetch().ok().deliveries, "records", pause=0.01)

    def take(self, count):
        """Acquires `count` offsets; version 1 may get more."""
        taken = []
        while len(taken) < count:
            taken += self.poll(MaxRecords=count - len(taken), ShareAcquireMode=1)
        return taken

    def settle(self, deliveries, kind=ACCEPT):
        return self.acknowledge(acks_of(deliveries, kind), IsRenewAck=kind == RENEW).ok()


class Outcome:
    """An answer to ShareFetch or ShareAcknowledge. The maps of errors leave out the code 0."""

    def __init__(self, answer, known):
        self.answer, self.error = answer, answer.ErrorCode
        self.partitions = {
            known[topic.TopicId, it.PartitionIndex]: it
            for topic in answer.Responses
            for it in topic.Partitions
        }
        self.fetch_errors, self.ack_errors, self.deliveries = {}, {}, []
        for partition, it in self.partitions.items():
            is_fetch = hasattr(it, "Records")
            if code := it.AcknowledgeErrorCode if is_fetch else it.ErrorCode:
                self.ack_errors[partition] = code
            if is_fetch and it.ErrorCode:
                self.fetch_errors[partition] = it.ErrorCode
            if is_fetch:
                self.deliveries += deliveries_in(partition, it)

    def ok(self):
        has_error = self.error or self.fetch_errors or self.ack_errors
        assert not has_error, lib.shorten(self.answer, 1500)
        return self


def deliveries_in(partition, fetched):
    batches = record_batch.split(fetched.Records or b"")
    batches = [it for it in batches if it.magic == 2 and not it.is_control]
    values = {offset: value for it in batches for offset, _, value in it.records()}
    return [
        Delivery(partition, offset, it.DeliveryCount, values.get(offset))
        for it in fetched.AcquiredRecords
        for offset in range(it.FirstOffset, it.LastOffset + 1)
    ]
