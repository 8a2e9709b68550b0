"""Share groups in the metrics, on the status page and in `top`."""

import json
import shlex
import time

from system.cluster.observing import metrics, status
from system.shares.checks import offsets
from system.support import lib, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import REJECT, RELEASE, STATE_TOPIC

HELD_UP = "uringlog_share_partitions_held_up"
STALLED = "uringlog_share_partitions_stalled"


def monitored(trial, *settings, shards=2):
    server = trial.server(*settings, shards=shards)
    server.flags["http"] = f"127.0.0.1:{lib.free_port()}"
    return server.start()


def wait_for(server, series, value):
    """A scrape of a slow machine can have a shard's earlier figures."""
    lib.wait_until(lambda: metrics(server).get(series) == value, f"{series} {value}", pause=0.2)


def diagnosed(queue, cause):
    def look():
        group = status(queue.server, group=queue.group)["group"]
        return group and group["cause"] == cause and group["lag"] is not None and group

    return lib.wait_until(look, f"the cause {cause}", pause=0.2)


def fill_window(server, finished):
    """Returns a queue of 300 records, a member's session, and its 100 deliveries. So many of the
    last ones are accepted."""
    queue = server.queue(100, 200, partition_max_record_locks=100)
    session = queue.session(member_id=queue.member().join().id)
    taken = session.take(100)
    session.settle(taken[-finished:])
    return queue, session, taken


@case
def a_record_that_outlasts_its_lock_is_named_until_it_is_rejected(trial):
    server = monitored(trial)
    queue, session, taken = fill_window(server, finished=30)
    lag = f'uringlog_group_lag_records{{group="{queue.group}"}}'
    wait_for(server, lag, 270)
    equal(metrics(server)[HELD_UP], 0)

    # The locks keep their deadlines, as if they were renewed.
    queue.configure(record_lock_duration_ms=1000)
    group = diagnosed(queue, "slow_record")
    [partition], [finding] = group["partitions"], group["findings"]
    equal((group["share"], partition["done_count"], partition["member"]), (True, 30, session.id))
    assert f"Offset 0 holds up {queue.topic}-0." in finding["explanation"], finding
    labels = f'group="{queue.group}",topic="{queue.topic}",partition="0"'
    wait_for(server, f"uringlog_group_partition_slow_record_offset{{{labels}}}", 0)

    session.settle(taken[:70], REJECT)
    wait_for(server, HELD_UP, 0)
    wait_for(server, lag, 200)
    wait_for(server, 'uringlog_share_records_total{outcome="rejected"}', 70)


@case
def lost_state_is_a_problem_until_the_advice_is_followed(trial):
    server = monitored(trial)
    queue = server.queue(3)
    equal(server.cli("topic", "delete", STATE_TOPIC).returncode, 0)
    session = queue.session()

    def reported():
        equal(session.fetch(MaxWaitMs=200).ok().deliveries, [])
        problems = status(server)["problems"]
        return metrics(server)[STALLED] == 1 and [it for it in problems if "has no state" in it]

    [problem] = lib.wait_until(reported, "the report of the lost state")
    assert f"group {queue.group} gets no records from {queue.topic}-0" in problem, problem
    session.close()
    advice = shlex.split(problem.rpartition("run: uringlog ")[2])
    done = lib.run([server.binary, *advice])
    assert done.returncode == 0, done.stderr
    equal(offsets(queue.session().take(3)), [0, 1, 2])
    wait_for(server, STALLED, 0)


@case
def describe_names_a_lost_state_and_no_state_that_is_merely_unused(trial):
    server = trial.common()
    queue = server.queue(3, partitions=server.topic(2))
    equal(sharing.delete_state(server.ask, queue.group, queue.partitions[1]).ErrorCode, 0)
    [group] = json.loads(server.cli("group", "describe", queue.group, "--json").stdout)
    equal([row["state_lost"] for row in group["partitions"]], [False, True])
    lines = server.cli("group", "describe", queue.group).stdout.decode().splitlines()
    [warning] = [line for line in lines if "is lost" in line]
    assert f"{queue.topic}-1" in warning, warning
    advice = shlex.split(warning.rpartition("run: uringlog ")[2])
    done = lib.run([server.binary, *advice])
    assert done.returncode == 0, done.stderr
    assert b"is lost" not in server.cli("group", "describe", queue.group).stdout


@full_case
def a_state_that_nobody_has_initialized_is_not_reported_as_lost(trial):
    server = monitored(trial)
    lost, deleted = server.queue(3), server.queue(3)
    unassigned = server.topic()
    sessions = [sharing.Session(server.connect(), name, unassigned) for name in ("", lost.group)]
    sessions.append(deleted.session())
    held = sessions[-1].take(1)
    equal(sharing.delete_group(server.ask, deleted.group).ErrorCode, 0)
    assert sessions[-1].acknowledge(sharing.acks_of(held)).ack_errors
    for session in sessions:
        session.fetch()
    # The real loss comes later, so its report shows that the others have had their time.
    time.sleep(0.5)
    equal(sharing.delete_state(server.ask, lost.group, lost.partition).ErrorCode, 0)
    sessions.append(lost.session())

    def reported():
        for session in sessions:
            session.fetch(MaxWaitMs=50)
        return [line for line in server.said().splitlines() if "that state is gone" in line]

    [line] = lib.wait_until(reported, "the report of the lost state")
    assert f"{lost.topic}-0" in line, line
    wait_for(server, STALLED, 1)


@full_case
def a_full_window_is_a_problem_only_if_most_of_it_is_finished(trial):
    server = monitored(trial)
    busy, *_ = fill_window(server, finished=30)
    # Nobody holds this group's first record; its member just does not poll.
    _, idle, taken = fill_window(server, finished=99)
    idle.settle(taken[:1], RELEASE)
    wait_for(server, f'uringlog_group_lag_records{{group="{idle.group}"}}', 201)
    held, other, _ = fill_window(server, finished=99)
    wait_for(server, HELD_UP, 1)
    equal([it["group"] for it in status(server)["lagging"]], [held.group])
    equal(diagnosed(busy, None)["lag"], 270)
    shown = server.cli("top", "--once", "--group", held.group).stdout.decode()
    assert "share group" in shown and "likely cause: slow record. Offset 0" in shown, shown

    held.configure(partition_max_record_locks=4000)
    equal(other.take(1)[0].offset, 100)
    diagnosed(held, None)


@full_case
def the_lag_of_a_group_without_members_survives_a_restart(trial):
    server = monitored(trial)
    queue = server.queue(10, partitions=server.topic(4), delivery_count_limit=2)
    session = queue.session()
    taken = session.take(40)
    session.settle([it for it in taken if it.offset % 2])
    session.settle(taken[:1], RELEASE)
    session.settle(session.take(1), RELEASE)
    wait_for(server, 'uringlog_share_records_total{outcome="exhausted"}', 1)
    server.restart()
    equal(diagnosed(queue, "no_members")["lag"], 19)
    equal(sharing.delete_group(server.ask, queue.group).ErrorCode, 0)
    wait_for(server, "uringlog_groups", 0)


@full_case
def the_command_for_a_start_offset_beyond_the_end_repairs_it(trial):
    server = monitored(trial)
    queue = server.queue(5)
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 2**63 - 1}).ErrorCode, 0)
    wait_for(server, "uringlog_committed_offsets_beyond_end", 1)
    [problem] = [it for it in status(server)["problems"] if queue.group in it]
    equal(lib.run([server.binary, *problem.partition("run: uringlog ")[2].split()]).returncode, 0)
    wait_for(server, "uringlog_committed_offsets_beyond_end", 0)


@full_case
def the_limits_of_members_and_sessions_warn(trial):
    server = monitored(trial, "group.share.max.size=1", "group.share.max.share.sessions=1")
    fill_window(server, finished=1)
    server.wait_to_say("Raise group.share.max.size")
    server.wait_to_say("Raise group.share.max.share.sessions")


@full_case
def a_slow_record_is_named_in_a_window_that_memory_has_narrowed(trial):
    server = monitored(trial, f"uringlog.memory.bytes.max={32 << 20}", shards=1)
    server.queue(2000, partitions=server.topic(16)).session().take(32_000)
    queue = server.queue(2000)
    session = queue.session(member_id=queue.member().join().id)
    taken = session.poll(MaxRecords=2000, ShareAcquireMode=1)
    assert len(taken) < 1000
    session.settle(taken[1:])
    diagnosed(queue, "slow_record")


@full_case
def a_missing_state_is_not_taken_for_a_backlog(trial):
    server = monitored(trial)
    queue = server.queue(5)
    equal(sharing.alter_offsets(server.ask, queue.group, {queue.partition: 9}).ErrorCode, 0)
    wait_for(server, "uringlog_committed_offsets_beyond_end", 1)
    equal(sharing.delete_state(server.ask, queue.group, queue.partition).ErrorCode, 0)
    wait_for(server, f'uringlog_group_lag_unknown_partitions{{group="{queue.group}"}}', 1)
    [partition] = status(server, group=queue.group)["group"]["partitions"]
    equal((partition["beyond_end"], partition["high_watermark"]), (True, None))
