"""No record is skipped or repeated in silence: given-up records, resets and added partitions."""

import json
import re

from system.cluster.observing import metrics
from system.shares.case_cli import succeed
from system.shares.case_monitoring import monitored, wait_for
from system.shares.checks import has_nothing, offsets, wait_until_stored
from system.support import lib, raw, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import RELEASE

REASONS = {"delivery_limit": "delivery limit", "deleted": "deleted unfinished"}


def lines_of(queue, cause, partition=0):
    subject = f'share group "{queue.group}" in {queue.topic}-{partition}'
    return re.findall(f"{subject} has given up .*{REASONS[cause]}: offsets (.*)", queue.server.said())


def named_offsets(queue, cause, partition=0):
    lines = lines_of(queue, cause, partition)
    ranges = [part.split("-") for line in lines for part in line.split(", ")]
    return sorted(at for ends in ranges for at in range(int(ends[0]), int(ends[-1]) + 1))


def check_given_up(queue, cause, expected):
    """Waits until the log has named exactly these offsets, and the metric has counted them."""
    lib.wait_until(lambda: len(named_offsets(queue, cause)) >= len(expected), "lines in the log")
    equal(named_offsets(queue, cause), expected)
    labels = f'group="{queue.group}",cause="{cause}"'
    wait_for(queue.server, f"uringlog_share_records_given_up_total{{{labels}}}", len(expected))


def with_accepted(server, count, unfinished):
    """Returns a queue without members that has accepted all records but these."""
    queue = server.queue(count)
    session = queue.session()
    session.settle([one for one in session.take(count) if one.offset not in unfinished])
    session.close()
    return queue


@case
def each_end_of_a_last_attempt_is_named_and_counted(trial):
    queue = monitored(trial).queue(5, delivery_count_limit=2)
    session = queue.session()
    session.settle(session.take(5), RELEASE)
    taken = session.take(4)
    session.settle(taken[:1], RELEASE)
    session.settle(taken[1:2])
    session.close()
    check_given_up(queue, "delivery_limit", [0, 2, 3])
    queue.configure(record_lock_duration_ms=1000)
    queue.session().take(1)
    check_given_up(queue, "delivery_limit", [0, 2, 3, 4])
    equal(metrics(queue.server)['uringlog_share_records_total{outcome="exhausted"}'], 4)


@case
def many_given_up_records_share_few_lines(trial):
    queue = monitored(trial).queue(1000, delivery_count_limit=2)
    session = queue.session()
    session.settle(session.take(1000), RELEASE)
    taken = session.take(1000)
    session.settle(taken[::2], RELEASE)
    check_given_up(queue, "delivery_limit", list(range(0, 1000, 2)))
    equal(len(lines_of(queue, "delivery_limit")), 3)


@case
def deleted_records_are_named_unless_they_were_finished(trial):
    server = monitored(trial)
    queue = with_accepted(server, 10, {1, 4, 5, 9})
    equal(raw.delete_records(server.connect(), queue.topic, 0, 8), 0)
    equal(offsets(queue.session().take(1)), [9])
    check_given_up(queue, "deleted", [1, 4, 5])
    equal(metrics(server)['uringlog_share_records_total{outcome="deleted"}'], 3)


@full_case
def a_group_without_consumers_does_not_lose_records_unnoticed(trial):
    server = monitored(trial)
    queue = server.queue(10)
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 2}).ErrorCode, 0)
    equal(raw.delete_records(server.connect(), queue.topic, 0, 6), 0)
    check_given_up(queue, "deleted", [2, 3, 4, 5])
    wait_until_stored(queue, 6)


@case
def records_that_a_reset_has_passed_are_not_given_up(trial):
    server = monitored(trial)
    queue = with_accepted(server, 10, {0})
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 5}).ErrorCode, 0)
    equal(raw.delete_records(server.connect(), queue.topic, 0, 6), 0)
    equal(offsets(queue.session().take(1)), [6])
    check_given_up(queue, "deleted", [5])


@case
def a_reset_says_how_many_finished_records_come_again(trial):
    server = trial.common()
    queue = with_accepted(server, 30, {5})
    reset = "group", "reset", queue.group
    for goal, repeated in (("--to-earliest", 29), ("--shift-by=1", 24), ("--to-offset=20", 10)):
        for form in ((), ("--csv",)):
            said = succeed(server, *reset, goal, *form).stderr.decode()
            assert f"up to {repeated} finished records again" in said, said
        [planned] = json.loads(succeed(server, *reset, goal, "--json").stdout)["partitions"]
        equal(planned["repeated_records_max"], repeated)
    for goal in ("--to-current", "--shift-by=0"):
        assert b"again" not in succeed(server, *reset, goal, "--execute").stderr
        equal(queue.stored(), (5, 24))
    assert b"up to 24 finished" in succeed(server, *reset, "--to-offset=5", "--execute").stderr
    equal(queue.stored(), (5, 0))


@case
def a_session_that_stays_open_sees_a_reset(trial):
    server = trial.common()
    queue = server.queue(5)
    session = queue.session()
    session.settle(session.take(5))
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 2}).ErrorCode, 0)
    taken = session.take(3)
    equal(offsets(taken), [2, 3, 4])
    session.settle(taken)
    queue.append(2)
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 7}).ErrorCode, 0)
    has_nothing(session)


@case
def the_lag_has_partitions_that_were_added_to_an_empty_group(trial):
    server = monitored(trial)
    queue = with_accepted(server, 3, {2})
    grown = [{"Name": queue.topic, "Count": 2, "Assignments": None}]
    equal(server.ask("CreatePartitions", 3, Topics=grown).Results[0].ErrorCode, 0)
    server.append(queue.partition._replace(index=1), [b"early"] * 50)
    for action in ("list", "describe"):
        [group] = json.loads(succeed(server, "group", action, "--json").stdout)
        equal(group["lag"], 51)
    wait_for(server, f'uringlog_group_lag_records{{group="{queue.group}"}}', 51)
