"""A consumer that reads from the broker that it is told to, which no client library does."""

from system.cluster.admin import checked, fetch_request, patiently
from system.support import lib, record_batch
from system.support.protocol import Connections

ABORT = b"\0\0\0\0"


class Reader:
    """Of one partition, from offset 0. Batches must not be compressed."""

    def __init__(self, topic, partition, is_committed=False):
        self.topic = topic
        self.partition = partition
        self.is_committed = is_committed
        self.offset = 0
        self.connections = Connections()

    def poll(self, node, wait_ms=0):
        """(offset, value) of the next records. Raises OSError or `lib.Refused`."""
        fields = fetch_request(self.topic, self.partition, self.offset)
        fields |= {"IsolationLevel": self.is_committed, "MinBytes": 1, "MaxWaitMs": wait_ms}
        answer = self.connections.ask(node.address, "Fetch", 12, **fields)
        part = checked(answer.Responses[0].Partitions[0])
        return list(self.deliver(part))

    def deliver(self, part):
        pending = sorted((it.FirstOffset, it.ProducerId) for it in part.AbortedTransactions or [])
        aborting = set()
        for batch in record_batch.split(part.Records or b""):
            while pending and pending[0][0] <= batch.last:
                aborting.add(pending.pop(0)[1])
            if batch.is_control:
                # The cleaner may have left a marker's batch empty.
                if any(key == ABORT for _, key, _ in batch.records()):
                    aborting.discard(batch.producer)
            elif batch.producer not in aborting:
                yield from (self.shown(*it) for it in batch.records() if it[0] >= self.offset)
            self.offset = batch.last + 1

    def shown(self, offset, _key, value):
        return offset, value

    def read_to(self, node, end):
        """Waits for the records before `end`."""
        found = []

        def is_at_end():
            found.extend(patiently(lambda: self.poll(node, wait_ms=50)))
            return self.offset >= end

        lib.wait_until(is_at_end, f"offset {end} of {self.topic}-{self.partition} at {node}")
        return found


class KeyReader(Reader):
    def shown(self, offset, key, value):
        return offset, key, value


def stable_offsets(cluster, topic, index, reached):
    """The last stable offset of each replica. It is -1 while a replica can't serve `reached`."""

    def at(node):
        fields = {"IsolationLevel": 1, "MaxBytes": 1, **fetch_request(topic, index, reached)}
        try:
            answer = cluster.admin.send(node.address, "Fetch", 12, **fields)
            part = checked(answer.Responses[0].Partitions[0])
        except (OSError, lib.Refused):
            return -1
        return part.LastStableOffset if reached <= part.HighWatermark else -1

    return {it: at(it) for it in map(cluster.node, cluster.admin.partitions(topic)[index].replicas)}


def values_at(node, topic, end, is_committed=False):
    """The values of partition 0 before `end`, as that broker serves them."""
    return [value for _, value in Reader(topic, 0, is_committed).read_to(node, end)]
