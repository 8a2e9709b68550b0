"""The events that end a waiting fetch."""

import time

from system.shares.checks import (
    counts,
    has_nothing,
    is_unanswered,
    offsets,
    start_waiting,
    wait_until_stored,
)
from system.support import lib
from system.support.cases import case, equal
from system.support.sharing import RELEASE, acks_of


def check_wakes(session, event):
    """`event` makes one record available, and returns its offset and delivery count. A waiting
    fetch also looks by itself once a second, so this repeats until an answer comes before that."""

    def is_woken():
        began = time.monotonic()
        start_waiting(session, ShareAcquireMode=1)
        wanted = event()
        equal(counts(session.receive().ok().deliveries), [wanted])
        return time.monotonic() - began < 0.9

    lib.wait_until(is_woken, "a fetch that its event has woken")


@case
def an_append_on_any_shard_wakes_a_fetch(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(2))
    session = queue.session()
    for partition in queue.partitions:
        check_wakes(session, lambda it=partition: (server.append(it, [b"new"]), 1))


@case
def a_release_and_a_moved_start_offset_wake_a_fetch(trial):
    queue = trial.common().queue(300, 300, partition_max_record_locks=300)
    owner, waiter = queue.session(), queue.session()
    held = owner.take(300)

    def release_last():
        owner.settle(held[-1:], RELEASE)
        return held.pop().offset, 2

    def accept_first():
        owner.settle(held[:1])
        return held.pop(0).offset + 300, 1

    check_wakes(waiter, release_last)
    check_wakes(waiter, accept_first)


@case
def each_record_ends_the_wait_of_one_fetch(trial):
    queue = trial.common().queue()
    waiting = [start_waiting(queue.session(), MaxRecords=1, ShareAcquireMode=1) for _ in range(4)]
    queue.append(1)
    lib.wait_until(lambda: not all(is_unanswered(it, 0) for it in waiting), "an answer")
    queue.append(3)
    equal(sorted(offsets(it.receive().ok().deliveries) for it in waiting), [[0], [1], [2], [3]])


@case
def acknowledgements_are_stored_while_their_fetch_waits(trial):
    queue = trial.common().queue(2)
    session = queue.session()
    start_waiting(session, acks_of(session.take(2)))
    wait_until_stored(queue, 2)


@case
def a_fetch_waits_for_its_minimum_of_bytes_and_locks_nothing_meanwhile(trial):
    server = trial.common()
    queue = server.queue(1)
    session, other = start_waiting(queue.session(), MinBytes=5000), queue.session()
    equal(counts(other.poll()), [(0, 1)])
    server.append(queue.partition, [bytes(3000)])
    assert is_unanswered(session)
    server.append(queue.partition, [bytes(3000)])
    equal(offsets(session.receive().ok().deliveries), [1, 2])
    queue.append(1)
    began = time.monotonic()
    equal(offsets(session.fetch(MinBytes=5000, MaxWaitMs=200).ok().deliveries), [3])
    assert time.monotonic() - began > 0.15
    has_nothing(other)
