"""A worker with `--exec` while the service behind its jobs, or its server, is away."""

import time

from system.shares.case_cli import describe
from system.shares.case_jobs import NOTE, await_lines, lines, run, said, start
from system.shares.checks import counts
from system.support import lib
from system.support.cases import case, equal, full_case


def await_said(trial, text):
    lib.wait_until(lambda: text in said(trial), text)


@case
def temporary_failures_use_up_no_attempt_and_keep_their_slot(trial):
    queue = trial.common().queue(2, delivery_count_limit=2)
    equal(run(trial, queue, f"{NOTE}; [ $(wc -l <log) -ge 3 ] || exit 75"), 0)
    equal((lines(trial), said(trial).count("a temporary failure")), (["0:1", "0:1", "0:1", "1:1"], 2))


@case
def lasting_temporary_failures_count_as_one_attempt(trial):
    queue = trial.common().queue(1, delivery_count_limit=2)
    equal(run(trial, queue, f"{NOTE}; exit 75", "--retry-for", "1s"), 0)
    equal((lines(trial), describe(queue)["given_up"]), (["0:1", "0:1", "0:2", "0:2"], 1))


@full_case
def temporary_failures_outlast_the_lock_until_a_signal(trial):
    queue = trial.common().queue(1, record_lock_duration_ms=3000)
    worker = start(trial, queue, f"{NOTE}; exit 75", "--follow", "--jobs", 2)
    await_said(trial, "runs again in 8 s")
    worker.terminate()
    equal((worker.wait(lib.DEADLINE_S), lines(trial)), (0, ["0:1"] * 4))
    equal(counts(queue.session().take(1)), [(0, 2)])


@case
def failing_jobs_slow_the_worker_down_until_one_succeeds(trial):
    queue = trial.common().queue(20)
    command = f"{NOTE}; date +%s.%N >>times; [ $URINGLOG_OFFSET = 4 ] && touch go; [ -e go ]"
    equal(run(trial, queue, command), 0)
    began = dict(zip(lines(trial), map(float, lines(trial, "times")), strict=True))
    assert began["4:1"] - began["2:1"] >= 3, began
    assert "goes on at full speed" in said(trial)
    equal((describe(queue)["lag"], describe(queue)["given_up"]), (0, None))


@full_case
def a_queue_whose_jobs_all_run_at_once_survives_a_short_outage(trial):
    queue = trial.common().queue(8)
    equal(run(trial, queue, f"[ $(date +%s) -gt {int(time.time()) + 20} ]", "--jobs", 16), 0)
    equal((describe(queue)["lag"], describe(queue)["given_up"]), (0, None))


@case
def a_following_worker_waits_for_its_server(trial):
    server = trial.server().start()
    queue = server.queue(1)
    server.stop()
    equal(run(trial, queue, NOTE), 1)
    worker = start(trial, queue, NOTE, "-Fn", 1)
    await_said(trial, "waiting for the server")
    server.start()
    equal((worker.wait(lib.DEADLINE_S), lines(trial)), (0, ["0:1"]))


@full_case
def a_following_worker_outlasts_the_timeout_of_its_requests(trial):
    server = trial.server().start()
    queue = server.queue(1)
    worker = start(trial, queue, NOTE, "--follow")
    await_lines(trial, 1)
    server.stop()
    await_said(trial, "waiting for the server")
    server.start()
    server.append(queue.partition, [b"1"])
    lib.wait_until(lambda: "1:1" in lines(trial), "the second job")
    equal(worker.poll(), None)
