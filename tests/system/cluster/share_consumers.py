"""The history checker's share consumers, and the rules of share groups that hold in a cluster."""

import math
import re
import struct
import time

from system.cluster import replicas
from system.cluster.admin import checked
from system.cluster.clients import GROUP_KEY, NO_MEMBER, Client, name_of
from system.cluster.queues import RETRIED_BY_JAVA
from system.support import raw, share_history, share_load, share_starts, sharing
from system.support.nodes import Apache, Uringlog

# Faults use up attempts, and no record may reach the limit.
SETTINGS = share_load.GROUP_SETTINGS | {"share.delivery.count.limit": 25}
LOCK_S = 3
SETTINGS |= {"share.record.lock.duration.ms": 1000 * LOCK_S}


def violations(cluster, group, attempts, logs, faults):
    """`faults` has the start and the end of each period in which a role may have moved.

    A leader that does not know that it was replaced still hands out records, in Apache Kafka too,
    but it cannot store their outcome. So during a fault, or with Apache brokers, a delivery counts
    as a repetition only if its own acknowledgement succeeded."""
    has_apache = any(isinstance(node, Apache) for node in cluster.brokers)
    forgotten = set()
    for records in stored_starts(cluster, group):
        yield from share_starts.lowered(records)
        for record, offsets, _ in share_starts.lowerings(records):
            forgotten.update((record.partition, offset) for offset in offsets)
    if has_apache:
        print(f"  Late writes have made a share coordinator forget {len(forgotten)} offsets.")

    def counts(attempt):
        if (attempt.partition.index, attempt.offset) in forgotten:
            return False
        is_quiet = not share_history.meets(faults, attempt.asked_at, attempt.received_at)
        return attempt.confirmed_at < math.inf or (is_quiet and not has_apache)

    counted = list(filter(counts, attempts))
    yield from share_history.invented(attempts, logs)
    yield from share_history.skipped(attempts, logs)
    yield from share_history.repeated(counted)
    yield from share_history.miscounted(counted)
    if not has_apache:
        yield from share_history.shared(attempts, LOCK_S, faults)


def stored_starts(cluster, group):
    """Yields a list of the group's records for each replica of `__share_group_state`."""
    apaches = [node for node in cluster.brokers if isinstance(node, Apache)]
    said = "".join(node.said(since=0) for node in apaches)
    for node in cluster.brokers:
        for folder in node.data.glob(f"{sharing.STATE_TOPIC}-?"):
            yield list(starts_in(folder, group, epochs_led(folder, said)))


def epochs_led(folder, said):
    """The leader epochs in which the Apache brokers that have logged `said` led a partition."""
    if not said:
        return set()
    topic_id = (folder / "partition.metadata").read_text().split()[-1]
    line = rf"Leader {folder.name} with topic id \S*{re.escape(topic_id)}\S* starts at leader epoch"
    return {int(epoch) for epoch in re.findall(rf"{line} (\d+)", said)}


def starts_in(folder, group, apache_epochs):
    for batch in replicas.batches(folder):
        for _, key, value in batch.records():
            is_update, name, index = struct.unpack(f">h2x{len(key) - 24}s16xi", key)
            if not value or name != group.encode():
                continue
            if is_update:
                state_epoch = None
                [start] = struct.unpack_from(">10xq", value)
            else:
                state_epoch, start = struct.unpack_from(">6xi4xq", value)
            yield share_starts.StoredStart(index, start, state_epoch, batch.epoch in apache_epochs)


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
        if held:
            # Two owners of one record show only if the records are kept for a while.
            time.sleep(self.chance.uniform(0, 0.04))
        if acks := share_load.decide(held, time.monotonic(), self.chance):
            without_errors(session.acknowledge(acks))
            for it in (it for it in held if it.verdict):
                it.confirmed_at = time.monotonic()


def without_errors(outcome):
    codes = outcome.error, *outcome.fetch_errors.values(), *outcome.ack_errors.values()
    if any(codes):
        raise ConnectionAbortedError(f"the session is given up after the error codes {codes}")
    return outcome
