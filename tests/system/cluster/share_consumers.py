"""The history checker's share consumers, and the rules of share groups that hold in a cluster."""

import math
import struct
import time

from system.cluster import replicas
from system.cluster.admin import checked
from system.cluster.clients import GROUP_KEY, NO_MEMBER, Client, name_of
from system.cluster.queues import RETRIED_BY_JAVA
from system.support import raw, share_history, share_load, sharing
from system.support.nodes import Apache, Uringlog

# Faults use up attempts, and no record may reach the limit.
SETTINGS = share_load.GROUP_SETTINGS | {"share.delivery.count.limit": 25}
SETTINGS |= {"share.record.lock.duration.ms": 3000}


def violations(cluster, group, attempts, logs):
    """A leader that does not know that it was replaced still hands out records, in Apache Kafka
    too, but it cannot store their outcome. So a delivery counts as a repetition only if its own
    acknowledgement succeeded."""
    confirmed = [it for it in attempts if it.confirmed_at < math.inf]
    folders = (it for node in cluster.brokers for it in node.data.glob(f"{sharing.STATE_TOPIC}-?"))
    if any(isinstance(it, Apache) for it in cluster.brokers):
        forgotten = {it for folder in folders for it in forgotten_offsets(folder, group)}
        print(f"  Late writes have made a share coordinator forget {len(forgotten)} offsets.")
        confirmed = [it for it in confirmed if (it.partition.index, it.offset) not in forgotten]
    yield from share_history.invented(attempts, logs)
    yield from share_history.skipped(attempts, logs)
    yield from share_history.repeated(confirmed)
    yield from share_history.miscounted(confirmed)


def forgotten_offsets(folder, group):
    """Yields the partition and offset of each record over which a stored start offset went back.
    The share coordinator of Apache Kafka 4.3.1 allows that when a repeated write comes late."""
    starts = {}
    for _, key, value in (it for batch in replicas.batches(folder) for it in batch.records()):
        is_update, name, index = struct.unpack(f">h2x{len(key) - 24}s16xi", key)
        if value and name == group.encode():
            [start] = struct.unpack_from(">10xq" if is_update else ">14xq", value)
            yield from ((index, it) for it in range(start, starts.get(index, start)))
            starts[index] = start


class ShareConsumer(Client):
    """It fetches all partitions whatever its assignment is, so that the consumers compete."""

    def __init__(self, workload, version):
        super().__init__(workload, f"share{version}")
        self.group, self.version = workload.share_group, version
        self.partitions = sharing.partitions_of(workload.cluster.admin.ask, self.topic)
        self.member = sharing.Member(self.ask_coordinator, self.group, [self.topic])
        self.sessions = {}

    def ask_coordinator(self, *request, **fields):
        return self.ask(self.coordinator(GROUP_KEY, self.group), *request, **fields)

    def step(self):
        while not self.retrying(self.is_assigned):
            time.sleep(0.3)
        for partition in self.partitions:
            self.retrying(lambda it=partition: self.consume(it))

    def is_assigned(self):
        if checked(self.member.heartbeat(), NO_MEMBER).ErrorCode:
            self.member.epoch, self.member.assigned = 0, set()
        return self.member.assigned

    def open(self, partition):
        leader = self.workload.leader(self.topic, partition.index)
        connection = raw.Connection(leader.address, self.connections.timeout, self.workload.USER)
        return leader, sharing.Session(connection, self.group, [partition], version=self.version)

    def consume(self, partition):
        """A session stays with its broker until a request fails."""
        leader, session = self.sessions.pop(partition, None) or self.open(partition)
        self.last_request = f"a share session of partition {partition.index} at {leader}"
        try:
            self.fetch_and_acknowledge(leader, session)
        except OSError:
            session.connection.close()
            raise
        if self.chance.random() < share_load.DROP_SHARE:
            session.connection.close()
        else:
            self.sessions[partition] = leader, session

    def fetch_and_acknowledge(self, leader, session):
        asked_at, size = time.monotonic(), self.chance.choice((5, 500, 500))
        fetched = session.fetch(MaxWaitMs=50, MaxRecords=size, ShareAcquireMode=size == 5)
        unexpected = set(fetched.fetch_errors.values()) - RETRIED_BY_JAVA
        assert not (unexpected and isinstance(leader, Uringlog)), f"Java throws on {unexpected}"
        times = asked_at, time.monotonic(), time.monotonic()
        held = [
            share_history.Attempt(self.name, *place, value and name_of(value), count, *times)
            for *place, count, value in without_errors(fetched).deliveries
        ]
        self.workload.attempts.extend([it for it in held if it.name])
        if acks := share_load.decide(held, time.monotonic(), self.chance):
            without_errors(session.acknowledge(acks))
            for it in (it for it in held if it.verdict):
                it.confirmed_at = time.monotonic()


def without_errors(outcome):
    codes = outcome.error, *outcome.fetch_errors.values(), *outcome.ack_errors.values()
    if any(codes):
        raise ConnectionAbortedError(f"the session is given up after the error codes {codes}")
    return outcome
