"""The history checker's compacted topic: its settings, its old beginning, and its contents.

A replica that is away for longer than `delete.retention.ms` misses tombstones and markers, in
Apache Kafka too. So these expire only in the topic's beginning, which precedes the faults.
"""

import itertools
import time

from system.cluster import replicas
from system.cluster.admin import TOPIC, checked, patiently
from system.cluster.clients import Transactor
from system.cluster.readers import KeyReader
from system.support import lib, record_batch
from system.support.history import ABORTED, Transaction

CONFIGS = {
    "cleanup.policy": "compact",
    "segment.bytes": 1 << 20,
    "segment.ms": 2000,
    "min.cleanable.dirty.ratio": 0,
    # A copy of a cleaned log does not know where leader epochs began. Once it leads, it can't tell
    # a replica that returns where that has diverged. So the cleaner stays before the last fault.
    "min.compaction.lag.ms": 20_000,
    "delete.retention.ms": 86_400_000,
}
WHILE_AGEING = {"segment.ms": 300, "min.compaction.lag.ms": 0, "delete.retention.ms": 1}
# Two of these don't fit into one segment, so the cleaner never merges their segments.
LARGE = b"large" + b" " * 530_000


def folders(cluster, topic):
    """The partition's number and the folder of each replica."""
    for index, partition in enumerate(cluster.admin.partitions(topic)):
        yield from ((index, cluster.node(it).folder(topic, index)) for it in partition.replicas)


def contents(cluster, topic, index):
    """By replica, the records that a `read_committed` consumer gets there."""
    end = cluster.admin.offset(topic, index)
    nodes = map(cluster.node, cluster.admin.partitions(topic)[index].replicas)
    return {it: KeyReader(topic, index, is_committed=True).read_to(it, end) for it in nodes}


def transactions_across_rolls(folder):
    """The first offsets of the transactions that were open when a segment began."""
    bases, firsts = {int(it.stem) for it in folder.glob("*.log")}, {}
    for batch in replicas.batches(folder):
        if batch.base in bases:
            yield from firsts.values()
        if batch.is_control:
            firsts.pop(batch.producer, None)
        elif batch.attributes & record_batch.TRANSACTIONAL:
            firsts.setdefault(batch.producer, batch.base)


class Ageing:
    """Gives each partition a segment whose producer snapshot has an open transaction, and then has
    every replica remove that transaction's records and marker, an aborted one's, and a tombstone.
    It runs before the workload's clients start."""

    def __init__(self, workload):
        self.cluster, self.topic = workload.cluster, workload.compacted
        self.workload, self.indexes, self.updater = workload, workload.indexes, workload.updater

    def run(self):
        self.configure(WHILE_AGEING)
        self.put(b"deleted", b"old")
        self.transact(b"replaced", commits=True, large_keys=[b"large-0", b"large-1"])
        self.transact(b"aborted", commits=False)
        self.put(b"replaced", b"new")
        self.put(b"deleted", None)
        ends = self.transact(b"kept", commits=True)
        # After a kill, Apache Kafka loads the snapshot of the segment that has its recovery point.
        # Were later segments merged into the old one, it would reopen that transaction.
        time.sleep(2 * WHILE_AGEING["segment.ms"] / 1000)
        self.put(b"large-2", LARGE)
        while not all(self.has_aged(it, ends[at]) for at, it in folders(self.cluster, self.topic)):
            self.put(b"rolling", b"any")
            time.sleep(0.5)
        self.configure({name: CONFIGS[name] for name in WHILE_AGEING})

    def put(self, key, value):
        for index in self.indexes:
            self.updater.put(index, [(key, value)])

    def transact(self, key, commits, large_keys=()):
        """Returns the offset of the transaction's record in each partition."""
        # A later marker of the same producer would end a transaction that a replica has reopened.
        client = Transactor(self.workload, 2)
        client.id += f"-{key.decode()}"
        while True:
            client.begin_anew()
            transaction = Transaction([], ABORTED)
            try:
                offsets = [client.put(it, (key, b"old"), transaction) for it in self.indexes]
                for large_key in large_keys:
                    self.put(large_key, LARGE)
                client.end(transaction, commits)
                return offsets
            except lib.Refused as error:
                if not client.is_excused(error.code):
                    raise

    @staticmethod
    def has_aged(folder, end):
        """The cleaner keeps the header of a producer's last marker."""
        log = [it for it in replicas.batches(folder) if it.record_count or not it.is_control]
        old = list(itertools.takewhile(lambda it: it.base < end, log))
        keys = [key for batch in old for _, key, _ in batch.records()]
        return (
            any(it.base == end for it in log)
            and keys == [b"large-0", b"large-1", b"replaced"]
            and not any(it.attributes & record_batch.TRANSACTIONAL for it in old)
        )

    def configure(self, configs):
        """Returns when every broker shows the values."""
        admin = self.cluster.admin
        admin.configure(TOPIC, self.topic, configs)
        asked = {"ResourceType": TOPIC, "ResourceName": self.topic, "ConfigurationKeys": [*configs]}

        def shows(broker):
            answer = admin.send(broker.address, "DescribeConfigs", 4, Resources=[asked])
            return {it.Name: int(it.Value) for it in checked(answer.Results[0]).Configs} == configs

        what = f"every broker to show {configs}"
        lib.wait_until(lambda: patiently(lambda: all(map(shows, self.cluster.brokers))), what)
