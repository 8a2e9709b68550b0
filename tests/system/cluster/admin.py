"""Administration and single reads and writes, as raw requests: Kafka's tools take seconds to start.

Calls are repeated while brokers are away or have not heard of a change. Any other error is raised
as `lib.Refused`.
"""

import time
from collections import namedtuple

from system.cluster import replicas
from system.support import lib
from system.support.protocol import ask

LATEST, EARLIEST = -1, -2
TOPIC, BROKER = 2, 4
NOT_LEADER_OR_FOLLOWER, ELECTION_NOT_NEEDED = 6, 84
# Unknown topic, no leader, not the leader, timed out, no coordinator yet (three codes), not enough
# replicas (two), not the controller, a transaction that is ending, a storage error, a stale leader
# epoch (two), and an offset that is not available yet.
PASSING = (3, 5, 6, 7, 14, 15, 16, 19, 20, 41, 51, 56, 74, 75, 78)
NO_CANDIDATE = (80, 83)

Partition = namedtuple("Partition", "leader epoch replicas isr offline")


def checked(part, allowed=()):
    if part.ErrorCode and part.ErrorCode not in allowed:
        raise lib.Refused(part.ErrorCode, getattr(part, "ErrorMessage", "") or "")
    return part


def patiently(call, passing=PASSING):
    deadline = time.monotonic() + lib.DEADLINE_S
    while True:
        try:
            return call()
        except (OSError, lib.Refused) as error:
            is_final = isinstance(error, lib.Refused) and error.code not in passing
            if is_final or time.monotonic() > deadline:
                raise
        time.sleep(0.1)


def fetch_request(topic, partition, offset):
    asked = {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}
    return {"Topics": [{"Topic": topic, "Partitions": [asked]}]}


def fetch(address, topic, partition, offset, **more):
    """One Fetch of a consumer at that broker: the partition's part of the answer, errors too."""
    answer = ask(address, "Fetch", 12, **fetch_request(topic, partition, offset), **more)
    return answer.Responses[0].Partitions[0]


class Admin:
    """Asks the first of `addresses()`, which names the brokers that can answer now."""

    def __init__(self, addresses, send=ask):
        self.addresses = addresses
        self.send = send

    def through(self, address):
        """The same calls, to one broker."""
        return Admin(lambda: [address], self.send)

    def ask(self, api, version, **fields):
        if not (addresses := self.addresses()):
            raise ConnectionError("no broker can answer")
        return self.send(addresses[0], api, version, **fields)

    def brokers(self):
        """Every registered broker by id, with Host, Port, Rack and IsFenced."""
        answer = patiently(lambda: self.ask("DescribeCluster", 2, IncludeFencedBrokers=True))
        return {broker.BrokerId: broker for broker in checked(answer).Brokers}

    def is_unfenced(self, broker):
        found = self.brokers().get(broker)
        return found is not None and not found.IsFenced

    def address(self, broker):
        found = self.brokers().get(broker)
        if found is None:
            raise lib.Refused(NOT_LEADER_OR_FOLLOWER, f"broker {broker} is not registered")
        return f"{found.Host}:{found.Port}"

    def unregister(self, broker):
        patiently(lambda: checked(self.ask("UnregisterBroker", 0, BrokerId=broker), allowed=[102]))

    def quorum(self):
        """LeaderId, LeaderEpoch, HighWatermark, CurrentVoters and Observers of the metadata log."""
        topics = [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]

        def call():
            answer = checked(self.ask("DescribeQuorum", 2, Topics=topics))
            return checked(answer.Topics[0].Partitions[0])

        return patiently(call)

    def create_topic(self, name, assignment, configs=None):
        """`assignment` has a list of replicas for each partition."""
        topic = {
            "Name": name,
            "NumPartitions": -1,
            "ReplicationFactor": -1,
            "Assignments": [
                {"PartitionIndex": index, "BrokerIds": ids} for index, ids in enumerate(assignment)
            ],
            "Configs": [{"Name": key, "Value": str(it)} for key, it in (configs or {}).items()],
        }
        exists = [lib.TOPIC_ALREADY_EXISTS]
        patiently(lambda: checked(self.ask("CreateTopics", 7, Topics=[topic]).Topics[0], exists))
        self.partitions(name)

    def delete_topic(self, name):
        def call():
            answer = self.ask("DeleteTopics", 5, TopicNames=[name], TimeoutMs=30_000)
            checked(answer.Responses[0], allowed=[lib.UNKNOWN_TOPIC_OR_PARTITION])

        patiently(call)

    def topics(self):
        answer = patiently(lambda: self.ask("Metadata", 12, Topics=None))
        return {topic.Name for topic in answer.Topics}

    def partitions(self, topic):
        """The topic's partitions in order; waits for a topic that the broker does not know yet."""
        fields = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
        found = patiently(lambda: checked(self.ask("Metadata", 12, **fields).Topics[0]))
        return [
            Partition(it.LeaderId, it.LeaderEpoch, it.ReplicaNodes, it.IsrNodes, it.OfflineReplicas)
            for it in sorted(found.Partitions, key=lambda it: it.PartitionIndex)
        ]

    def wait_for(self, topic, condition, what):
        """Waits until `condition` holds for every partition, and returns them."""
        try:
            lib.wait_until(lambda: all(map(condition, self.partitions(topic))), what, pause=0.1)
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {topic} has {self.partitions(topic)}") from None
        return self.partitions(topic)

    def wait_for_isr(self, topic, members=None):
        """Waits until each ISR is `members`, by default all of the partition's replicas."""
        what = f"an ISR of {members or 'all replicas'}"
        return self.wait_for(topic, lambda it: set(it.isr) == set(members or it.replicas), what)

    def reassign(self, topic, assignment):
        """Begins to move each partition to its list of replicas."""
        moves = [{"PartitionIndex": at, "Replicas": ids} for at, ids in enumerate(assignment)]

        def call():
            topics = [{"Name": topic, "Partitions": moves}]
            answer = checked(self.ask("AlterPartitionReassignments", 0, Topics=topics))
            for partition in answer.Responses[0].Partitions:
                checked(partition)

        patiently(call)

    def has_reassignments(self):
        """Cancels those that can never end: when a second reassignment drops a broker that the
        first is still adding, the controller lists it as both being added and being removed."""
        topics = patiently(lambda: checked(self.ask("ListPartitionReassignments", 0))).Topics
        for topic in topics:
            for it in topic.Partitions:
                if set(it.AddingReplicas) & set(it.RemovingReplicas):
                    cancelled = [{"PartitionIndex": it.PartitionIndex, "Replicas": None}]
                    asked = [{"Name": topic.Name, "Partitions": cancelled}]
                    self.ask("AlterPartitionReassignments", 0, Topics=asked)
        return bool(topics)

    def move(self, topic, assignment):
        """Reassigns, and waits until that is complete."""
        self.reassign(topic, assignment)
        lib.wait_until(
            lambda: [it.replicas for it in self.partitions(topic)] == assignment,
            f"{topic} to be on {assignment}",
            pause=0.1,
        )
        self.wait_for_isr(topic)

    def try_to_elect(self, topic, is_unclean=False, only=None):
        """An election of the first replica of each partition, or an unclean one. Says whether
        every partition had a candidate."""
        asked = [{"Topic": topic, "Partitions": only or list(range(len(self.partitions(topic))))}]

        def call():
            answer = self.ask("ElectLeaders", 2, ElectionType=is_unclean, TopicPartitions=asked)
            results = checked(answer).ReplicaElectionResults[0].PartitionResult
            return [checked(it, [ELECTION_NOT_NEEDED, *NO_CANDIDATE]).ErrorCode for it in results]

        return not set(patiently(call)) & set(NO_CANDIDATE)

    def elect(self, topic, is_unclean=False):
        lib.wait_until(lambda: self.try_to_elect(topic, is_unclean), "a candidate", pause=0.1)

    def configure(self, kind, name, configs):
        """Sets configs of a TOPIC or a BROKER ("" for all); None removes one."""
        changes = [
            {"Name": key, "ConfigOperation": it is None, "Value": None if it is None else str(it)}
            for key, it in configs.items()
        ]
        asked = [{"ResourceType": kind, "ResourceName": str(name), "Configs": changes}]
        patiently(
            lambda: checked(self.ask("IncrementalAlterConfigs", 1, Resources=asked).Responses[0])
        )

    def ask_leader(self, topic, partition, api, version, **fields):
        leader = self.address(self.partitions(topic)[partition].leader)
        return self.send(leader, api, version, **fields)

    def produce(self, topic, partition, values, acks=-1):
        """Writes one batch and returns its offset. A retry may store the batch twice."""
        data = [{"Index": partition, "Records": replicas.batch_of(values)}]
        fields = {"Acks": acks, "TimeoutMs": 20_000}
        fields["TopicData"] = [{"Name": topic, "PartitionData": data}]

        def call():
            answer = self.ask_leader(topic, partition, "Produce", 9, **fields)
            return checked(answer.Responses[0].PartitionResponses[0]).BaseOffset

        return patiently(call)

    def offset(self, topic, partition, which=LATEST, **more):
        """ListOffsets of a consumer at the leader."""
        asked = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Timestamp": which}]}]
        fields = {"ReplicaId": -1, "Topics": asked, **more}

        def call():
            answer = self.ask_leader(topic, partition, "ListOffsets", 7, **fields)
            return checked(answer.Topics[0].Partitions[0]).Offset

        return patiently(call)

    def delete_records(self, topic, partition, offset):
        """The leader answers when every live replica has followed."""
        asked = [{"Name": topic, "Partitions": [{"PartitionIndex": partition, "Offset": offset}]}]
        fields = {"Topics": asked, "TimeoutMs": 20_000}

        def call():
            answer = self.ask_leader(topic, partition, "DeleteRecords", 2, **fields)
            return checked(answer.Topics[0].Partitions[0]).LowWatermark

        return patiently(call)
