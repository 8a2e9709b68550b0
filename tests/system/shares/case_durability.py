"""Stored state: restarts, loading, and writes that fail."""

import errno

from system.power_cuts import images
from system.shares.checks import (
    counts,
    drain,
    has_nothing,
    is_unanswered,
    offsets,
    start_waiting,
    wait_until_stored,
)
from system.support import lib, sharing
from system.support.cases import case, equal, full_case
from system.support.disks import small_disk
from system.support.sharing import ACCEPT, REJECT, RELEASE, Error, acks_of


@case
def a_kill_keeps_acknowledgements_and_forgets_locks(trial):
    server = trial.server(shards=2).start()
    queue, latest = server.queue(4, 4), server.queue(2, auto_offset_reset="latest")
    has_nothing(latest.session())
    wait_until_stored(latest, 2)
    latest.append(1)
    session = queue.session()
    session.take(7)
    session.acknowledge({queue.partition: [(0, 0, ACCEPT), (2, 3, RELEASE, REJECT)]}).ok()
    again = session.fetch({queue.partition: [(5, 5, ACCEPT)]}, MaxRecords=1, ShareAcquireMode=1)
    equal(counts(again.ok().deliveries), [(2, 2)])
    session.connection = server.restart().connect()
    equal(session.fetch().error, Error.SHARE_SESSION_NOT_FOUND)
    equal(counts(drain(queue, 8)), [(1, 1), (2, 2), (4, 1), (6, 1), (7, 1)])
    equal(offsets(drain(latest, 3)), [2])


@full_case
def an_orderly_stop_answers_waiting_fetches_and_archives_nothing(trial):
    server = trial.server(shards=2).start()
    queue = server.queue(3, delivery_count_limit=2)
    session = queue.session()
    session.settle(session.take(3), RELEASE)
    start_waiting(session, acks_of(session.take(3)[1:2]))
    wait_until_stored(queue, 0, 1)
    server.terminate()
    outcome = session.receive()
    equal((outcome.error, outcome.ack_errors, outcome.deliveries), (0, {}, []))
    equal(server.wait_for_end(), 0)
    equal([it for it in server.said().splitlines() if "ERROR" in it], [])
    server.start()
    equal(counts(drain(queue, 3)), [(0, 2), (2, 2)])


@case
def loaded_state_may_have_holes_and_cut_through_batches(trial):
    server = trial.common()
    queue = server.queue(5, 5, 5)
    key = server.ask, queue.group, queue.partition
    ranges = (
        (3, 5, sharing.ACKNOWLEDGED, 1),
        (7, 7, sharing.ARCHIVED, 1),
        (9, 11, sharing.AVAILABLE, 2),
    )
    written = sharing.write_state(
        *key,
        StateEpoch=sharing.summarize_state(*key).StateEpoch,
        StartOffset=1,
        DeliveryCompleteCount=4,
        StateBatches=sharing.state_batches(*ranges),
    )
    equal(written.ErrorCode, 0)
    wanted = [(it, 3 if 9 <= it <= 11 else 1) for it in (1, 2, 6, *range(8, 15))]
    equal(counts(drain(queue, 15, MaxRecords=1)), wanted)


@case
def a_reset_takes_effect_although_an_old_session_holds_records(trial):
    server = trial.common()
    queue = server.queue(4)
    session = queue.session()
    held = session.take(4)
    session.settle(held[:3])
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 1}).ErrorCode, 0)
    assert session.acknowledge(acks_of(held[3:])).ack_errors
    equal(counts(drain(queue, 4)), [(1, 1), (2, 1), (3, 1)])


@full_case
def a_reset_takes_effect_after_the_last_session_has_closed(trial):
    server = trial.common()
    queue = server.queue(3)
    session = queue.session()
    session.close(acks_of(session.take(3))).ok()
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 1}).ErrorCode, 0)
    equal(counts(drain(queue, 3)), [(1, 1), (2, 1)])


@case
def a_group_that_is_deleted_and_created_again_has_none_of_its_old_locks(trial):
    queue = trial.common().queue(3)
    old = queue.session()
    old.settle(old.take(3)[:1])
    equal(sharing.delete_group(queue.server.ask, queue.group).ErrorCode, 0)
    queue.member().join()
    equal(counts(drain(queue, 3)), [(0, 1), (1, 1), (2, 1)])


@full_case
def an_answer_waits_for_the_disk_and_a_timeout_meanwhile_releases_nothing(trial):
    server = trial.server()
    trial.enter_context(small_disk(server, 64 << 20))
    queue = server.start().queue(2)
    session = queue.session()

    def accepts_in_time():
        held = session.take(1)
        with images.frozen(server.data.parent):
            session.send("ShareAcknowledge", acks_of(held))
            has_waited = is_unanswered(session, 3)
        is_accepted = not session.receive().ack_errors
        assert has_waited or not is_accepted
        return is_accepted

    queue.configure(record_lock_duration_ms=2000)
    lib.wait_until(accepts_in_time, "an acknowledgement within the lock's duration")
    equal((queue.stored(), offsets(session.poll())), ((1, 0), [1]))


def fill(path):
    with open(path, "wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError as error:
            equal(error.errno, errno.ENOSPC)


@full_case
def a_full_disk_confirms_nothing_and_the_queue_goes_on_afterwards(trial):
    server = trial.server()
    trial.enter_context(small_disk(server, 64 << 20))
    queue = server.start().queue(*[100] * 200)
    session, ballast = queue.session(), server.data.parent / "ballast"
    held = session.take(1)
    fill(ballast)
    while not (errors := session.acknowledge(acks_of(held)).ack_errors):
        held = session.take(1)
    equal(errors, {queue.partition: Error.NOT_LEADER_OR_FOLLOWER})
    # Java's consumer throws on most errors of a fetch.
    session.fetch().ok()
    session.connection.close()
    ballast.unlink()
    failed, session, taken = held[0].offset, queue.session(), set()

    def is_drained():
        deliveries = session.fetch().ok().deliveries
        taken.update(offsets(deliveries))
        session.acknowledge(acks_of(deliveries))
        return not deliveries and queue.stored() == (20_000, 0)

    lib.wait_until(is_drained, "the rest of the queue")
    equal(taken | {failed}, set(range(failed, 20_000)))
