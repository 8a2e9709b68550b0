"""`consume --share --exec`: a command runs for each record, and its status decides."""

import base64
import json
import os
import shlex
import signal
import subprocess
from collections import Counter
from pathlib import Path

from system.cluster import observing
from system.shares.case_cli import describe, refusal, succeed
from system.shares.case_monitoring import monitored
from system.shares.case_skipping import named_offsets
from system.shares.checks import counts, has_nothing
from system.support import lib
from system.support.cases import case, equal, full_case
from system.support.skips import Skipped

NOTE = 'echo "$URINGLOG_OFFSET:$URINGLOG_ATTEMPT" >>log'
AWAIT_GO = "until [ -e go ]; do sleep 0.05; done"
# The child leaves the job's process group and session before the job goes on.
WITH_A_CHILD = "setsid sh -c 'sleep 600 & echo $! >>children'; sleep 600 & :"


def start(trial, queue, command, *options, wrapper=()):
    """Starts a worker in the case's directory, as the leader of a process group."""
    line = [*wrapper, trial.binary, "consume", queue.topic, "--share", queue.group, "-b", queue.server.address]
    line += ["--exec", command, *map(str, options)]
    with open(trial.work / "said", "ab") as said:
        process = subprocess.Popen(line, cwd=trial.work, stdout=subprocess.PIPE, stderr=said, start_new_session=True)
    trial.enter_context(process)
    trial.callback(process.kill)
    return process


def run(trial, queue, command, *options):
    return start(trial, queue, command, *options).wait(lib.DEADLINE_S)


def lines(trial, name="log"):
    path = trial.work / name
    return path.read_text().splitlines() if path.exists() else []


def await_lines(trial, count, name="log"):
    lib.wait_until(lambda: len(lines(trial, name)) >= count, f"{count} lines in {name}")
    return sorted(lines(trial, name))


def said(trial):
    return (trial.work / "said").read_text()


def has_ended(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(") ", 1)[1].startswith("Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


def await_end_of_children(trial):
    children = await_lines(trial, 1, "children")
    lib.wait_until(lambda: all(map(has_ended, children)), "the end of the jobs' children")


@case
def a_job_gets_the_bytes_of_its_record_only_as_data(trial):
    queue = trial.common().queue()
    text = b"$(touch expanded); '\"\n\xc3\xa4"
    keys = [None, b"", text, b"a\0b", b"\xff\xfe", b"\0" * 65536, b"k" * 140_000]
    values = [None, b"", text, b"\0\xff", b"4", b"5", b"6"]
    for key, value in zip(keys, values, strict=True):
        queue.server.append(queue.partition, [value], key)
    command = """n=$URINGLOG_OFFSET; cat >value$n; env -0 >env$n
        [ -z "$URINGLOG_KEY_FILE" ] || cat "$URINGLOG_KEY_FILE" >key$n"""
    nested = f"URINGLOG_KEY=outer {trial.binary} consume {queue.topic} --share {queue.group}"
    nested += f" -b {queue.server.address} --exec {shlex.quote(command)}"
    outer = trial.common().queue(1)
    equal((run(trial, outer, nested), said(trial)), (0, ""))
    for offset, key in enumerate(keys):
        equal((trial.work / f"value{offset}").read_bytes(), values[offset] or b"")
        pairs = (trial.work / f"env{offset}").read_bytes().split(b"\0")[:-1]
        found = dict(pair.split(b"=", 1) for pair in pairs)
        place = [found[b"URINGLOG_" + name].decode() for name in (b"TOPIC", b"PARTITION", b"ATTEMPT")]
        equal(place, [queue.topic, "0", "1"])
        equal(found.get(b"URINGLOG_KEY"), key if offset in (1, 2) else None)
        equal(found.get(b"URINGLOG_KEY_BASE64"), base64.b64encode(key) if offset in (3, 4, 5) else None)
        equal(b"URINGLOG_KEY_FILE" in found, offset == 6)
    equal((trial.work / "key6").read_bytes(), keys[6])
    equal(((trial.work / "expanded").exists(), describe(queue)["lag"]), (False, 0))


@case
def a_format_shapes_the_input(trial):
    server = trial.common()
    equal(run(trial, server.queue(2), 'read -r line && echo "$line" >>log', "--format", r"%o=%s\n"), 0)
    equal(run(trial, server.queue(1), "cat >json", "--json"), 0)
    equal((lines(trial), json.loads(lines(trial, "json")[0])["offset"]), (["0=0", "1=1"], 0))


@case
def a_large_value_needs_no_reader(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(1, {"max.message.bytes": 16 << 20}))
    large = trial.work / "large"
    large.write_bytes(os.urandom(12_000_000))
    succeed(server, "produce", queue.topic, "--whole", large, large)
    equal(run(trial, queue, f'[ "$URINGLOG_OFFSET" = 0 ] || cmp - large && {NOTE}', "-Fn", 2), 0)
    equal((lines(trial), describe(queue)["lag"]), (["0:1", "1:1"], 0))


@case
def a_status_accepts_rejects_or_releases_and_the_pause_takes_no_slot(trial):
    queue = monitored(trial).queue(4, delivery_count_limit=2)
    command = f"{NOTE}; case $(cat):$URINGLOG_ATTEMPT in 0:1) kill -9 $$;; 1:*) exit 65;; 2:*) exit 1;; esac"
    equal(run(trial, queue, command), 0)
    equal(sorted(lines(trial)), ["0:1", "0:2", "1:1", "2:1", "2:2", "3:1"])
    equal(lines(trial)[:2], ["0:1", "1:1"])
    assert f"offset 1 of {queue.topic}-0 exited with status 65; the record is rejected" in said(trial)
    assert f"attempt 2 for offset 2 of {queue.topic}-0 exited with status 1; the record is given up" in said(trial)
    equal(lines(trial, "said")[-1], "warning: this worker has given up 1 job")
    equal((describe(queue)["lag"], describe(queue)["given_up"]), (0, 1))
    assert b"has given up at least 1 record" in succeed(queue.server, "group", "describe", queue.group).stdout
    warning = f'"{queue.group}" has given up records since this start: 1 at the delivery limit'
    lib.wait_until(lambda: warning in " ".join(observing.status(queue.server)["warnings"]), "the status page")


@full_case
def the_pause_grows_and_outlasts_the_lock(trial):
    queue = trial.common().queue(1, record_lock_duration_ms=3000, delivery_count_limit=4)
    equal(run(trial, queue, "date +%s.%N >>log; false", "--jobs", 2), 0)
    first, second, third, fourth = map(float, lines(trial))
    assert second - first >= 1 and third - second >= 2 and fourth - third >= 4, lines(trial)


@case
def a_worker_acquires_only_for_free_slots_and_a_signal_lets_its_jobs_finish(trial):
    queue = trial.common().queue(6)
    worker = start(trial, queue, f"{NOTE}; {AWAIT_GO}", "--follow", "--jobs", 3)
    equal(await_lines(trial, 3), ["0:1", "1:1", "2:1"])
    session = queue.session()
    equal(counts(session.take(1)), [(3, 1)])
    # `timeout` signals its child, and then the whole process group, as Ctrl-C does.
    worker.terminate()
    os.killpg(worker.pid, signal.SIGINT)
    lib.wait_until(lambda: not has_pending_signal(worker.pid), "the signals' arrival")
    (trial.work / "go").touch()
    equal((worker.wait(lib.DEADLINE_S), said(trial)), (0, ""))
    equal((counts(session.take(2)), describe(queue)["lag"]), ([(4, 1), (5, 1)], 3))


def has_pending_signal(pid):
    return "ShdPnd:\t0000000000000000" not in Path(f"/proc/{pid}/status").read_text()


@case
def a_later_signal_ends_the_worker_and_its_jobs_at_once(trial):
    worker = start(trial, trial.common().queue(1), f"{WITH_A_CHILD}; wait", "--follow")
    await_lines(trial, 1, "children")
    lib.wait_until(lambda: worker.terminate() or worker.poll() is not None, "the worker's end")
    equal(worker.returncode, -signal.SIGTERM)
    await_end_of_children(trial)


@full_case
def a_stop_ends_a_job_that_does_not_finish(trial):
    queue = trial.common().queue(1)
    worker = start(trial, queue, f"trap '' TERM; {WITH_A_CHILD}; wait", "--follow")
    await_lines(trial, 1, "children")
    worker.terminate()
    equal(worker.wait(lib.DEADLINE_S), 0)
    await_end_of_children(trial)
    equal(counts(queue.session().take(1)), [(0, 2)])


@case
def the_jobs_of_a_killed_worker_end_and_come_again(trial):
    queue = trial.common().queue(3)
    worker = start(trial, queue, f"{WITH_A_CHILD}; wait", "--follow", "--jobs", 2)
    await_lines(trial, 2, "children")
    worker.kill()
    await_end_of_children(trial)
    equal(sorted(counts(queue.session().take(3))), [(0, 2), (1, 2), (2, 1)])


@case
def a_job_leaves_no_child_behind(trial):
    for end in ("exit 0", "kill -9 0"):
        equal(run(trial, trial.common().queue(1), f"{WITH_A_CHILD}; {end}", "-Fn", 1), 0)
    equal(list(map(has_ended, lines(trial, "children"))), [True, True])


@case
def an_attempt_has_no_process_left_when_the_next_begins(trial):
    queue = trial.common().queue(1)
    command = """[ -e child ] && { kill -0 $(cat child) || echo gone >log; exit 0; }
        timeout 100 sh -c 'echo $$ >child; exec sleep 100'"""
    equal((run(trial, queue, command, "--job-timeout", "2s"), lines(trial)), (0, ["gone"]))


@case
def the_end_of_a_job_spares_the_orphans_of_another(trial):
    queue = trial.common().queue(3)
    command = f"""case $URINGLOG_OFFSET in
        0) {WITH_A_CHILD}; {AWAIT_GO}; kill -0 $(cat children) && {NOTE};;
        1) until [ -s children ]; do sleep 0.05; done;;
        2) touch go;;
        esac"""
    equal((run(trial, queue, command, "--jobs", 2), lines(trial)), (0, ["0:1"]))


@case
def a_worker_may_be_the_first_process_and_inherit_an_ignored_signal(trial):
    container = ["unshare", "--pid", "--kill-child", "env", "--ignore-signal=CHLD"]
    if lib.run([*container, "true"]).returncode != 0:
        raise Skipped("it needs a PID namespace")
    queue = trial.common().queue(2)
    command = f"[ -e children ] && ! kill -0 $(cat children) && {NOTE} && sleep 600; {WITH_A_CHILD}"
    parent = start(trial, queue, command, "--follow", wrapper=container)
    equal(await_lines(trial, 1), ["1:1"])
    terminate = ["pkill", "-TERM", "-P", str(parent.pid)]
    lib.wait_until(lambda: lib.run(terminate).returncode == 1, "the worker's end")
    equal(parent.wait(lib.DEADLINE_S), 128 + signal.SIGTERM)


@full_case
def a_job_over_its_time_limit_is_warned_then_killed_and_has_failed(trial):
    queue = trial.common().queue(1)
    command = f"trap '' TERM; {WITH_A_CHILD}; trap '{NOTE}; exit 0' TERM; wait"
    equal(run(trial, queue, command, "-Fn", 1, "--job-timeout", "1s"), 0)
    await_end_of_children(trial)
    assert "exceeded --job-timeout" in said(trial)
    equal((lines(trial), counts(queue.session().take(1))), (["0:1"], [(0, 2)]))


@case
def a_command_that_cannot_run_does_not_use_up_the_queue(trial):
    (trial.work / "not-executable").touch()
    for command, status in (("true; ./missing", 127), ("true; ./not-executable", 126)):
        queue = trial.common().queue(3)
        equal(run(trial, queue, command, "--follow"), 1)
        assert f"exited with status {status}, so the worker has stopped" in said(trial)
        equal(counts(queue.session().take(3)), [(0, 2), (1, 1), (2, 1)])
    queue = trial.common().queue(1)
    for name, first_line in (("windows", "#!/bin/sh\r"), ("foreign", "#!/usr/bin/env no-such-program")):
        (trial.work / name).write_text(f"{first_line}\n")
        (trial.work / name).chmod(0o755)
    for command, cause in (
        ("echo 'unclosed", b"is not valid"),
        ("no-such-program $HOME", b"is not found"),
        (f"{trial.work}/not-executable", b"is not executable"),
        (f"{trial.work}/windows", b"Windows line ends"),
        (f"{trial.work}/foreign", b"is not found"),
    ):
        assert cause in refusal(queue.server, "consume", queue.topic, "--share", queue.group, "--exec", command)
    equal((run(trial, queue, f"./missing || {NOTE}"), lines(trial)), (0, ["0:1"]))


@case
def an_output_without_a_reader_does_not_use_up_the_queue(trial):
    queue = trial.common().queue(3)
    worker = start(trial, queue, f"{AWAIT_GO}; cat", "--follow")
    worker.stdout.close()
    (trial.work / "go").touch()
    equal(worker.wait(lib.DEADLINE_S), 0)
    equal(counts(queue.session().take(3)), [(0, 2), (1, 1), (2, 1)])


@case
def options_that_make_no_sense_are_refused(trial):
    for options, part in (
        ("--exec true", "--share"),
        ("--group g --exec true", "cannot be used with"),
        ("--share g --exec ' '", "empty command"),
        ("--share g --jobs 2", "--exec"),
        ("--share g --jobs 2 --with key", "--exec"),
        ("--share g --retry-for 1s", "--exec"),
        ("--share g --job-timeout 1s", "--exec"),
        ("--share g --exec true --jobs 0", "1..=256"),
        ("--share g --exec true --job-timeout 0s", "no limit"),
    ):
        done = trial.common().cli("consume", "t", *shlex.split(options))
        assert done.returncode == 2 and part in done.stderr.decode(), (options, done.stderr)


@full_case
def the_lock_is_renewed_while_the_job_runs(trial):
    queue = trial.common().queue(2, record_lock_duration_ms=3000)
    worker = start(trial, queue, f"{NOTE}; {AWAIT_GO}", "-Fn", 1)
    await_lines(trial, 1)
    # A lock that was taken later times out twice meanwhile.
    session = queue.session()
    taken = session.take(3)
    equal(counts(taken), [(1, 1), (1, 2), (1, 3)])
    session.settle(taken[2:])
    (trial.work / "go").touch()
    equal((worker.wait(lib.DEADLINE_S), said(trial)), (0, ""))
    has_nothing(session)


@full_case
def a_group_without_renewal_is_reported_and_the_job_is_not_started_twice(trial):
    queue = trial.common().queue(1, record_lock_duration_ms=3000, renew_acknowledge_enable="false")
    worker = start(trial, queue, f"{NOTE}; {AWAIT_GO}", "--jobs", 2)
    # The second warning is about the second lock.
    await_lines(trial, 2, "said")
    (trial.work / "go").touch()
    equal((worker.wait(lib.DEADLINE_S), lines(trial), describe(queue)["lag"]), (0, ["0:1"], 0))
    assert "cannot be renewed" in said(trial)


@full_case
def a_job_outlives_a_restart_of_the_broker(trial):
    server = trial.server().start()
    queue = server.queue(1)
    worker = start(trial, queue, f"{NOTE}; {AWAIT_GO}; echo >>finished", "--follow")
    await_lines(trial, 1)
    server.restart()
    (trial.work / "go").touch()
    await_lines(trial, 2, "finished")
    worker.terminate()
    equal((worker.wait(lib.DEADLINE_S), lines(trial), describe(queue)["lag"]), (0, ["0:1", "0:1"], 0))
    assert f"offset 0 of {queue.topic}-0 may be delivered again" in said(trial)


MIXED_JOBS = """read -r job; echo "$job $URINGLOG_PARTITION $URINGLOG_OFFSET $URINGLOG_ATTEMPT" >>log
case $job:$URINGLOG_ATTEMPT in
  *13:*) exit 1;;
  *7:1) exit 2;;
  *50:*) sleep 4;;
  *99:1) sleep 600;;
esac
echo $job >>succeeded"""


@full_case
def a_thousand_jobs_succeed_or_are_given_up_despite_failures_and_kills(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(3), record_lock_duration_ms=3000, delivery_count_limit=4)
    for index, partition in enumerate(queue.partitions):
        server.append(partition, [b"%d\n" % job for job in range(index, 1000, 3)])

    def start_worker():
        return start(trial, queue, MIXED_JOBS, "--follow", "--jobs", 4, "--job-timeout", "6s")

    workers = [start_worker() for _ in range(3)]
    for begun in (200, 500, 800):
        await_lines(trial, begun)
        workers.pop(0).kill()
        workers.append(start_worker())
    lib.wait_until(lambda: describe(queue)["lag"] == 0, "the end of all jobs", pause=0.5)
    attempts = Counter(tuple(map(int, line.split())) for line in lines(trial))
    equal(max(attempts.values()), 1)
    given_up = set(range(1000)) - set(map(int, lines(trial, "succeeded")))
    assert set(range(13, 1000, 100)) <= given_up, given_up
    assert given_up <= {job for job, _, _, attempt in attempts if attempt == 4}, given_up

    def named_jobs():
        return {
            3 * offset + partition.index
            for partition in queue.partitions
            for offset in named_offsets(queue, "delivery_limit", partition.index)
        }

    lib.wait_until(lambda: given_up <= named_jobs(), "a line in the log for each failed job")
