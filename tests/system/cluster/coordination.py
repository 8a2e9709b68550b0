"""Groups and transactions as raw requests, with keys whose coordinator a case can choose."""

import itertools
from collections import Counter
from functools import reduce

from system.cluster import replicas
from system.cluster.admin import checked, patiently
from system.cluster.cluster import INTERNAL_PARTITIONS, OFFSETS, TRANSACTIONS
from system.support import lib
from system.support.protocol import ask

COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR = 15, 16


def new_key(number=0):
    """A group id or a transactional id that belongs to this partition of its internal topic."""

    def partition(key):
        java_hash = reduce(lambda total, it: (31 * total + ord(it)) % 2**32, key, 0)
        return min(java_hash, 2**32 - java_hash) % INTERNAL_PARTITIONS

    name = lib.topic_name("key")
    return next(it for n in itertools.count() if partition(it := f"{name}-{n}") == number)


def make_leader(cluster, topic, broker, others=None):
    """Has `broker` lead partition 0, with `others` as followers or else those that it has."""
    assignment = [it.replicas for it in cluster.admin.partitions(topic)]
    assignment[0] = [broker, *(others or (it for it in assignment[0] if it != broker))]
    cluster.admin.move(topic, assignment)
    cluster.admin.elect(topic)
    for node in (it for it in cluster.brokers if it.can_answer()):
        view = cluster.admin.through(node.address)
        view.wait_for(topic, lambda it: it.leader == it.replicas[0], f"the election at {node}")


def ask_coordinator(cluster, topic, part, *request, **fields):
    """Repeats a request at the leader of partition 0 until `part` of the answer has no error."""
    return patiently(lambda: checked(part(cluster.admin.ask_leader(topic, 0, *request, **fields))))


def first_partition(answer):
    return answer.Topics[0].Partitions[0]


class Group:
    """Has offsets of partition 0 of one topic."""

    def __init__(self, cluster, topic):
        self.cluster, self.topic, self.id = cluster, topic, new_key()

    def offsets(self, offset):
        partitions = [{"PartitionIndex": 0, "CommittedOffset": offset}]
        return {"GroupId": self.id, "Topics": [{"Name": self.topic, "Partitions": partitions}]}

    def partition(self):
        topics = [{"Name": self.topic, "Partitions": [{"PartitionIndex": 0}]}]
        return {"GroupId": self.id, "Topics": topics}

    def commit(self, offset):
        fields = self.offsets(offset)
        ask_coordinator(self.cluster, OFFSETS, first_partition, "OffsetCommit", 9, **fields)

    def try_to_commit(self, node, offset):
        """The error code."""
        answer = ask(node.address, "OffsetCommit", 9, **self.offsets(offset))
        return first_partition(answer).ErrorCode

    def fetch(self, node):
        topics = [{"Name": self.topic, "PartitionIndexes": [0]}]
        fields = {"GroupId": self.id, "Topics": topics, "RequireStable": True}
        return ask(node.address, "OffsetFetch", 7, **fields)

    def committed(self):
        """Waits until no transaction is about to change the offset."""

        def stable():
            leader = self.cluster.leader(self.cluster.admin.partitions(OFFSETS)[0])
            found = first_partition(patiently(lambda: checked(self.fetch(leader))))
            return None if found.ErrorCode else found

        return lib.wait_until(stable, f"a stable offset of {self.id}").CommittedOffset

    def join(self, node):
        """A new member of the classic protocol; waits for the end of the rebalance."""
        times = {"SessionTimeoutMs": 300_000, "RebalanceTimeoutMs": 300_000}
        protocol = {"ProtocolType": "test", "Protocols": [{"Name": "only"}]}
        return ask(node.address, "JoinGroup", 3, 120, GroupId=self.id, **times, **protocol)

    def state(self):
        def group(answer):
            return answer.Groups[0]

        request = "DescribeGroups", 5
        return ask_coordinator(self.cluster, OFFSETS, group, *request, Groups=[self.id]).GroupState


class Transactor:
    """A producer of transaction version 2, or else one that adds its partitions itself."""

    def __init__(self, cluster, is_version_2=True, partition=0):
        """Requests go to the leader of partition 0, which has to lead `partition` too."""
        self.cluster, self.is_version_2, self.id = cluster, is_version_2, new_key(partition)
        self.sequences = Counter()
        self.become(self.ask("InitProducerId", 5, TransactionTimeoutMs=600_000))

    def become(self, answer):
        self.producer = {"ProducerId": answer.ProducerId, "ProducerEpoch": answer.ProducerEpoch}
        self.sequences.clear()

    def ask(self, *request, **fields):
        fields["TransactionalId"] = self.id
        return ask_coordinator(self.cluster, TRANSACTIONS, lambda it: it, *request, **fields)

    def add(self, topic, partition):
        def result(answer):
            part = answer.ResultsByTopicV3AndBelow[0].ResultsByPartition[0]
            part.ErrorCode = part.PartitionErrorCode
            return part

        topics = [{"Name": topic, "Partitions": [partition]}]
        fields = {"TransactionalId": self.id, "Topics": topics, **self.producer}
        fields = {f"V3AndBelow{name}": it for name, it in fields.items()}
        ask_coordinator(self.cluster, TRANSACTIONS, result, "AddPartitionsToTxn", 3, **fields)

    def write(self, topic, partition, value, adds=True):
        if adds and not self.is_version_2:
            self.add(topic, partition)
        fields = self.request([topic], partition, value)
        request = "Produce", 12 if self.is_version_2 else 11

        def call():
            answer = self.cluster.admin.ask_leader(topic, partition, *request, **fields)
            checked(answer.Responses[0].PartitionResponses[0])

        patiently(call)
        self.sequences[topic, partition] += 1

    def request(self, topics, partition, value):
        """The fields of a Produce with the next batch for this partition of each topic."""

        def part(topic):
            producer = *self.producer.values(), self.sequences[topic, partition]
            data = [{"Index": partition, "Records": replicas.batch_of([value], producer, True)}]
            return {"Name": topic, "PartitionData": data}

        fields = {"TransactionalId": self.id, "Acks": -1, "TimeoutMs": 20_000}
        return {**fields, "TopicData": list(map(part, topics))}

    def commit_offset(self, group, offset, adds=True):
        if adds and not self.is_version_2:
            self.ask("AddOffsetsToTxn", 4, GroupId=group.id, **self.producer)
        request = "TxnOffsetCommit", 5 if self.is_version_2 else 4
        fields = {"TransactionalId": self.id, **self.producer, **group.offsets(offset)}
        ask_coordinator(self.cluster, OFFSETS, first_partition, *request, **fields)

    def end(self, commits):
        answer = self.ask(
            "EndTxn", 5 if self.is_version_2 else 4, Committed=commits, **self.producer
        )
        if self.is_version_2:
            self.become(answer)

    def described(self):
        def transaction(answer):
            return answer.TransactionStates[0]

        request, fields = ("DescribeTransactions", 0), {"TransactionalIds": [self.id]}
        return ask_coordinator(self.cluster, TRANSACTIONS, transaction, *request, **fields)

    def wait_until_complete(self):
        lib.wait_until(
            lambda: self.described().TransactionState.startswith("Complete"),
            f"the markers of {self.id}",
        )
