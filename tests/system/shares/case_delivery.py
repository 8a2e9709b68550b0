"""The records that a fetch acquires: limits, the window, delivery counts and locks."""

from system.shares.checks import counts, drain, has_nothing, offsets, wait_until_stored
from system.shares.trial import HOUR_MS, now_ms
from system.support import lib, record_batch
from system.support.cases import case, equal, full_case
from system.support.sharing import ACCEPT, GAP, REJECT, RELEASE, RENEW, Error, acks_of

NO_FETCH = {"IsRenewAck": True, "MinBytes": 0, "MaxBytes": 0, "MaxRecords": 0}


@case
def only_released_records_come_again_in_both_versions(trial):
    for version in (1, 2):
        queue = trial.common().queue(5, 2)
        one, two = queue.session(version=version), queue.session(version=version)
        equal([it[1:] for it in one.take(5)], [(it, 1, b"%d" % it) for it in range(5)])
        equal(counts(two.poll()), [(5, 1), (6, 1)])
        has_nothing(one)
        one.acknowledge({queue.partition: [(0, 4, ACCEPT, RELEASE, REJECT, GAP, RELEASE)]}).ok()
        equal(queue.stored(), (1, 2))
        again = two.fetch({queue.partition: [(5, 6, ACCEPT)]}, MaxWaitMs=HOUR_MS).ok()
        equal([it[1:] for it in again.deliveries], [(1, 2, b"1"), (4, 2, b"4")])
        equal((queue.stored(), again.answer.AcquisitionLockTimeoutMs), ((1, 4), HOUR_MS))
        two.settle(again.deliveries)
        equal(queue.stored(), (7, 0))


@case
def each_group_gets_every_record(trial):
    first = trial.common().queue(3)
    second = first.server.queue(partitions=first.partitions)
    held = first.session(member_id="same").take(3)
    equal(drain(second, 3, second.session(member_id="same")), held)
    equal(first.stored(), (0, 0))


@case
def the_record_limit_is_exact_or_rounded_up_to_a_batch(trial):
    queue = trial.common().queue(4, 4, 4, 4, 4)
    session = queue.session()
    equal(offsets(session.poll(MaxRecords=5)), list(range(8)))
    for wanted, bases in (([8], [8]), ([9, 10, 11, 12], [8, 12])):
        outcome = session.fetch(MaxRecords=len(wanted), ShareAcquireMode=1, MaxWaitMs=HOUR_MS).ok()
        batches = list(record_batch.split(outcome.partitions[queue.partition].Records))
        equal((offsets(outcome.deliveries), [it.base for it in batches]), (wanted, bases))
        assert all(it.has_valid_crc() for it in batches)
    equal(offsets(session.poll(MaxRecords=1, BatchSize=1)), [13, 14, 15])


@case
def the_lowest_available_offsets_come_first(trial):
    session = trial.common().queue(3, 3, 3).session()
    held = session.take(7)
    session.settle(held[5:6], RELEASE)
    session.settle(held[1:2], RELEASE)
    equal(counts(session.take(3)), [(1, 2), (5, 2), (7, 1)])


@case
def the_byte_limit_holds_but_lets_one_batch_pass(trial):
    server = trial.common()
    queue = server.queue()
    for _ in range(6):
        server.append(queue.partition, [bytes(10_000)])
    session = queue.session()
    equal(offsets(session.poll(MaxBytes=1)), [0])
    equal(offsets(session.poll(MaxBytes=25_000)), [1, 2])
    equal(counts(queue.session().take(3)), [(3, 1), (4, 1), (5, 1)])


@case
def limits_count_over_all_partitions_and_none_starves(trial):
    server = trial.common()
    queue = server.queue(1, partitions=server.topic(4))
    session, served = queue.session(), set()
    session.take(4)
    for partition in queue.partitions:
        queue.append(300, partition=partition)
    while served != set(queue.partitions):
        first, second = session.poll(MaxRecords=2, ShareAcquireMode=1)
        assert second.offset < 300, "a partition has had to wait until another was empty"
        served.add(first.partition)
    equal(len({it.partition for it in session.poll(MaxBytes=1)}), 1)


@case
def one_slow_record_stops_the_partition_when_the_window_is_full(trial):
    queue = trial.common().queue(*[50] * 5, partition_max_record_locks=100)
    slow, fast = queue.session(), queue.session()
    first, rest = slow.take(1), fast.poll(ShareAcquireMode=1)
    equal(offsets(rest), list(range(1, 100)))
    fast.settle(rest)
    has_nothing(fast)
    equal(queue.stored(), (0, 99))
    slow.settle(first, RELEASE)
    equal(counts(fast.poll()), [(0, 2)])
    fast.settle(first)
    equal(offsets(fast.poll()), list(range(100, 200)))


@case
def a_batch_that_is_larger_than_the_window_is_delivered(trial):
    for mode in (0, 1):
        queue = trial.common().queue(350, partition_max_record_locks=100)
        equal(counts(drain(queue, 350, ShareAcquireMode=mode)), [(it, 1) for it in range(350)])


@case
def the_last_attempt_goes_alone_so_a_bad_record_spares_its_batch(trial):
    queue = trial.common().queue(4, delivery_count_limit=3)
    session = queue.session()
    for count in (1, 2):
        held = session.poll()
        equal(counts(held), [(it, count) for it in range(4)])
        session.settle(held, RELEASE)
    queue.append(2)
    for offset in range(4):
        held = session.poll()
        equal(counts(held), [(offset, 3)])
        session.settle(held, RELEASE if offset == 1 else ACCEPT)
    equal((counts(session.poll()), queue.stored()), ([(4, 1), (5, 1)], (4, 0)))


@case
def locks_time_out_until_the_delivery_limit(trial):
    queue = trial.common().queue(2, record_lock_duration_ms=1000, delivery_count_limit=2)
    one, two = queue.session(), queue.session()
    one.take(2)
    equal(counts(two.poll(MaxWaitMs=HOUR_MS)), [(0, 2), (1, 2)])
    wait_until_stored(queue, 2)
    has_nothing(one)


@case
def a_renewal_sets_a_new_deadline_and_fetches_nothing(trial):
    queue = trial.common().queue(3)
    one, two = queue.session(), queue.session()
    held = one.take(2)
    equal(one.fetch(acks_of(held, RENEW), **NO_FETCH).ok().deliveries, [])
    equal(counts(two.poll()), [(2, 1)])
    # With a shorter duration, the new deadline shows without a race against the old one.
    queue.configure(record_lock_duration_ms=1000)
    equal(one.settle(held[1:], RENEW).answer.AcquisitionLockTimeoutMs, 1000)
    equal(counts(two.poll()), [(1, 2)])
    equal(one.acknowledge(acks_of(held)).ack_errors, {queue.partition: Error.INVALID_RECORD_STATE})
    one.settle(held[:1])


@full_case
def a_renewed_lock_outlasts_its_first_deadline(trial):
    def renews_in_time():
        queue = trial.common().queue(2, record_lock_duration_ms=1000)
        session = queue.session()
        held = session.take(2)[:1]
        queue.configure(record_lock_duration_ms=HOUR_MS)
        if session.acknowledge(acks_of(held, RENEW), IsRenewAck=True).ack_errors:
            return False
        equal(counts(queue.session().poll()), [(1, 2)])
        return session.settle(held)

    lib.wait_until(renews_in_time, "a renewal within the lock's duration")


@case
def a_renewal_needs_its_flag_no_limits_and_the_groups_consent(trial):
    queue = trial.common().queue(1)
    session = queue.session()
    held = session.take(1)
    renewal = acks_of(held, RENEW)
    equal(session.acknowledge(renewal).ack_errors, {queue.partition: Error.INVALID_REQUEST})
    for limit in ("MinBytes", "MaxBytes", "MaxRecords", "MaxWaitMs"):
        equal(session.fetch(renewal, **NO_FETCH | {limit: 1}).error, Error.INVALID_REQUEST)
    queue.configure(renew_acknowledge_enable="false")
    refused = session.acknowledge(renewal, IsRenewAck=True)
    equal(refused.ack_errors, {queue.partition: Error.INVALID_RECORD_STATE})
    session.settle(held)


@case
def latest_is_stored_without_an_acknowledgement(trial):
    queue = trial.common().queue(3, auto_offset_reset="latest")
    first = queue.session()
    has_nothing(first)
    wait_until_stored(queue, 3)
    first.close().ok()
    queue.append(2)
    equal(offsets(queue.session().poll()), [3, 4])


@case
def by_duration_starts_at_the_first_record_that_is_young_enough(trial):
    server = trial.common()
    partitions = server.topic()
    for hours in (30, 20, 10):
        server.append(partitions[0], [b"a", b"b"], time_ms=now_ms() - hours * HOUR_MS)
    for duration, start in (("P36500D", 0), ("P1D", 2), ("PT15H", 4), ("PT1H", 6)):
        queue = server.queue(partitions=partitions, auto_offset_reset=f"by_duration:{duration}")
        equal(offsets(drain(queue, 6)), list(range(start, 6)))


@full_case
def extreme_limits_of_a_fetch_lose_no_record(trial):
    queue = trial.common().queue()
    session, taken = queue.session(), []
    names = ("MaxWaitMs", "MinBytes", "MaxBytes", "MaxRecords", "BatchSize")
    for fields in ({name: it} for name in names for it in (-(2**31), -1, 0, 2**31 - 1)):
        queue.append(1)
        taken += session.fetch(**fields).deliveries
    taken += session.take(20 - len(taken))
    equal([it[1:] for it in taken], [(it, 1, b"%d" % it) for it in range(20)])
