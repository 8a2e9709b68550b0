"""Share-partitions over logs with transactions, retention, compaction and old formats."""

import random
import struct
import zlib

from system.shares.checks import (
    counts,
    drain,
    has_nothing,
    offsets,
    start_waiting,
)
from system.shares.trial import HOUR_MS, now_ms
from system.support import fetching, lib, raw, record_batch, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import RELEASE, Error, acks_of

EAGER = (
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=100",
    "log.cleaner.backoff.ms=100",
    "log.cleaner.dedupe.buffer.size=4194304",
)


class Transaction:
    def __init__(self, queue, name):
        self.server, self.topic, self.name = queue.server, queue.topic, f"{queue.topic}-{name}"
        sharing.when_loaded(lambda: sharing.find_coordinator(self.server.ask, self.name, 1))
        self.producer, self.sequence = self.server.insist(raw.init_producer, self.name, 900_000), 0

    def write(self, *values):
        self.server.insist(raw.add_partition, self.name, *self.producer, self.topic, 0)
        records = [record_batch.Record(now_ms(), None, it) for it in values]
        batch = record_batch.encode(records, (*self.producer, self.sequence), True)
        self.server.insist(raw.produce, self.topic, 0, batch, self.name)
        self.sequence += len(values)
        return self

    def end(self, commits):
        self.server.insist(raw.end_transaction, self.name, *self.producer, commits)
        # The coordinator gives out the next epoch only after it has written the marker.
        self.producer, self.sequence = self.server.insist(raw.init_producer, self.name, 900_000), 0
        return self


def values(deliveries):
    return [it.value for it in deliveries]


@case
def aborted_records_are_archived_only_with_read_committed_and_markers_always(trial):
    server = trial.common()
    queue = server.queue()
    one, two = Transaction(queue, "one").write(b"a"), Transaction(queue, "two").write(b"B")
    one.write(b"c", b"d").end(commits=False).write(b"E")
    two.end(commits=True).write(b"f")
    one.end(commits=True)
    two.end(commits=False)
    equal(values(drain(queue, 10)), [b"a", b"B", b"c", b"d", b"E", b"f"])
    for limits in ({}, {"MaxBytes": 1}, {"MaxRecords": 1, "ShareAcquireMode": 1}):
        strict = server.queue(partitions=queue.partitions, isolation_level="read_committed")
        equal(values(drain(strict, 10, **limits)), [b"B", b"E"])


@case
def read_committed_waits_for_an_open_transaction_and_passes_a_long_aborted_one(trial):
    queue = trial.common().queue(
        1, isolation_level="read_committed", partition_max_record_locks=100
    )
    transaction, session = Transaction(queue, "open"), queue.session()
    for _ in range(4):
        transaction.write(*[b"aborted"] * 80)
    queue.append(1)
    held = session.poll()
    equal(offsets(held), [0])
    start_waiting(session, acks_of(held))
    transaction.end(commits=False)
    equal(counts(session.receive().ok().deliveries), [(321, 1)])


def fill_with_mixed_sizes(server):
    """Returns the partitions of a new topic, its end, and its committed values."""
    queue = server.queue(partitions=server.topic(1, {"segment.bytes": 1 << 20}))
    chance, transaction, committed = random.Random(1), Transaction(queue, "mixed"), []
    for size in (10, 100_000, 1500, 10, 10, 250_000, 20_000, 1300) * 2:
        committed += [chance.randbytes(size) for _ in range(3)]
        if chance.random() < 0.3:
            transaction.write(bytes(size)).end(commits=False)
        end = server.append(queue.partition, committed[-3:]) + 3
    return queue.partitions, end, committed


def check_mixed_sizes(server, partitions, end, committed):
    for limits in ({}, {"MaxBytes": 310_000}, {"MaxRecords": 7, "ShareAcquireMode": 1}):
        queue = server.queue(partitions=partitions, isolation_level="read_committed")
        assert values(drain(queue, end, **limits)) == committed, limits


@case
def small_and_large_batches_arrive_whole_from_several_segments(trial):
    server = trial.common()
    check_mixed_sizes(server, *fill_with_mixed_sizes(server))


@full_case
def batches_arrive_whole_from_each_engine_before_and_after_a_restart(trial):
    for engine, durability in (("auto", "device"), ("plain-file", "page-cache")):
        server = trial.server(shards=4)
        server.flags |= {"engine": engine, "durability": durability}
        filled = fill_with_mixed_sizes(server.start())
        check_mixed_sizes(server, *filled)
        check_mixed_sizes(server.restart(), *filled)


@case
def the_start_offset_follows_deleted_records_under_locks(trial):
    server = trial.common()
    queue = server.queue(4, 4, 4)
    owner, other = queue.session(), queue.session()
    held = owner.take(8)
    owner.settle(held[2:7], RELEASE)
    server.insist(raw.delete_records, queue.topic, 0, 6)
    taken = other.take(2)
    equal(counts(taken), [(6, 2), (8, 1)])
    owner.settle(held[:2], RELEASE)
    owner.settle(held[7:])
    other.settle(taken)
    equal(offsets(drain(queue, 12)), [9, 10, 11])
    late = server.queue(partitions=queue.partitions)
    equal(offsets(drain(late, 12)), list(range(6, 12)))


@full_case
def retention_frees_a_full_window(trial):
    server = trial.server(*EAGER).start()
    queue = server.queue(partitions=server.topic(1, {"segment.ms": HOUR_MS}))
    queue.configure(partition_max_record_locks=100)
    server.append(queue.partition, [b"old"] * 150, time_ms=now_ms() - 10 * HOUR_MS)
    queue.append(2)
    owner = queue.session()
    held = owner.take(100)
    server.cli("topic", "alter", queue.topic, "--config=retention.ms=7200000").check_returncode()
    equal(offsets(drain(queue, 152)), [150, 151])
    owner.settle(held, RELEASE)
    has_nothing(owner)


@case
def records_that_compaction_removes_are_archived(trial):
    server = trial.server(*EAGER).start()
    configs = {"segment.ms": HOUR_MS, "min.cleanable.dirty.ratio": 0}
    queue, long_ago = server.queue(partitions=server.topic(1, configs)), now_ms() - 10 * HOUR_MS
    queue.configure(partition_max_record_locks=100)
    # Only the offsets 2, 205 and 206 survive, and the gap between them is wider than the window.
    for key, count in ((b"a", 2), (b"b", 1), (b"a", 2), (b"a", 199), (b"a", 2)):
        server.append(queue.partition, [key] * count, key, long_ago)
    server.append(queue.partition, [b"c"], b"c")
    owner, reader = queue.session(), server.connect()
    held = owner.take(5)
    owner.settle(held[:3], RELEASE)
    server.cli("topic", "alter", queue.topic, "--config=cleanup.policy=compact").check_returncode()

    def is_compacted():
        [fetched] = fetching.fetch(reader, {(queue.topic, 0): 0}).values()
        return next(record_batch.split(fetched.records)).base == 2

    lib.wait_until(is_compacted, "compaction")
    owner.settle(held[3:4])
    owner.settle(held[4:], RELEASE)
    taken = [it[1:] for it in drain(queue, 207)]
    equal(taken, [(2, 2, b"b"), (204, 1, None), (205, 1, b"a"), (206, 1, b"c")])


@case
def deleting_a_topic_ends_waits_and_locks_and_its_successor_starts_anew(trial):
    server = trial.common()
    queue = server.queue(3)
    owner, waiter = queue.session(), queue.session()
    held = owner.take(3)
    owner.settle(held[:1])
    start_waiting(waiter)
    deleted = server.ask("DeleteTopics", 5, TopicNames=[queue.topic], TimeoutMs=HOUR_MS)
    equal(deleted.Responses[0].ErrorCode, 0)
    gone = (Error.UNKNOWN_TOPIC_ID, Error.UNKNOWN_TOPIC_OR_PARTITION, Error.NOT_LEADER_OR_FOLLOWER)
    assert waiter.receive().fetch_errors[queue.partition] in gone
    [successor] = server.topic(name=queue.topic)
    server.append(successor, [b"new"])
    queue.member().join()
    equal(
        owner.acknowledge(acks_of(held[1:])).ack_errors, {queue.partition: Error.UNKNOWN_TOPIC_ID}
    )
    equal(owner.fetch().fetch_errors, {queue.partition: Error.UNKNOWN_TOPIC_ID})
    equal(owner.poll(add=[successor], forget=[queue.partition]), [(successor, 0, 1, b"new")])


@case
def a_start_offset_beyond_the_end_skips_records_with_a_warning(trial):
    server = trial.common()
    queue = server.queue(2)
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 5}).ErrorCode, 0)
    session = queue.session()
    has_nothing(session)
    server.wait_to_say(f'"{queue.group}" in {queue.topic}-0 has reached offset 5')
    queue.append(5)
    equal(offsets(session.poll()), [5, 6])


def old_message(magic, offset, value, is_compressed=False):
    body = struct.pack(">bb", magic, is_compressed) + raw.i64(now_ms()) * magic
    body += raw.i32(-1) + raw.blob(zlib.compress(value, wbits=31) if is_compressed else value)
    return raw.i64(offset) + raw.blob(struct.pack(">I", zlib.crc32(body)) + body)


@full_case
def messages_in_formats_0_and_1_are_delivered_unconverted(trial):
    server = trial.server().start()
    queue = server.queue()
    equal(server.stop(), 0)
    # A compressed message has only the last offset of the messages within it.
    wrapper = old_message(1, 4, b"".join(old_message(1, it, b"inner") for it in range(3)), True)
    plain = [old_message(0, 0, b"zero"), old_message(1, 1, b"one")]
    [segment] = server.folder(queue.topic).glob("*.log")
    segment.write_bytes(b"".join(plain) + wrapper)
    for index in segment.parent.glob("*index"):
        index.unlink()
    equal(server.start().append(queue.partition, [b"new"]), 5)
    session = queue.session()
    for offset, message in enumerate([*plain, wrapper, wrapper, wrapper]):
        outcome = session.fetch(MaxRecords=1, ShareAcquireMode=1, MaxWaitMs=HOUR_MS).ok()
        equal(offsets(outcome.deliveries), [offset])
        equal(outcome.partitions[queue.partition].Records, message)
        session.settle(outcome.deliveries)
    equal(values(drain(queue, 6)), [b"new"])
