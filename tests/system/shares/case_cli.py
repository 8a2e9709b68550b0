"""`consume --share` in a shell, and the `group` commands on share groups."""

import json
import os
import select
import signal
import subprocess

from system.shares.checks import counts, wait_until_stored
from system.support import lib, sharing
from system.support.cases import case, equal, full_case

LARGER_THAN_A_PIPE = b"x" * 900_000


def succeed(server, *arguments, stdin=None):
    done = server.cli(*arguments, stdin=stdin)
    assert done.returncode == 0, done.stderr
    return done


def refusal(server, *arguments):
    done = server.cli(*arguments)
    equal((done.returncode, done.stdout), (1, b""))
    return done.stderr


def follow_advice(server, said):
    """Runs the command at the end of a message in a shell."""
    words = said.decode().rsplit(": uringlog ", 1)[1].splitlines()[0]
    done = lib.run(["sh", "-c", f'"$0" {words}', server.binary])
    assert done.returncode == 0, done.stderr
    return done.stdout


def consume(queue, count):
    done = succeed(queue.server, "consume", queue.topic, "--share", queue.group, "-Fn", count)
    return sorted(map(int, done.stdout.split()))


def worker(trial, queue, *options, stdout=subprocess.PIPE):
    """Without a buffer, `readline` takes one line from the pipe, as a shell's `read` does."""
    line = ["consume", queue.topic, "--share", queue.group, "-b", queue.server.address, *options]
    streams = {"stdout": stdout, "stderr": subprocess.PIPE, "bufsize": 0}
    process = trial.enter_context(subprocess.Popen([trial.binary, *line], **streams))
    trial.callback(process.kill)
    return process


def await_output(process):
    assert select.select([process.stdout], [], [], lib.DEADLINE_S)[0], "the worker prints nothing"


def read_line(process):
    await_output(process)
    return int(process.stdout.readline())


def describe(queue):
    return json.loads(succeed(queue.server, "group", "describe", queue.group, "--json").stdout)[0]


@case
def a_count_acquires_no_other_record(trial):
    queue = trial.common().queue(9)
    equal((consume(queue, 1), consume(queue, 5)), ([0], [1, 2, 3, 4, 5]))
    equal([(it.offset, it.count) for it in queue.session().take(3)], [(6, 1), (7, 1), (8, 1)])


@case
def a_record_that_the_reader_leaves_in_the_pipe_loses_only_one_attempt(trial):
    queue = trial.common().queue(5, delivery_count_limit=2)
    for expected in range(2):
        head = worker(trial, queue, "--follow")
        equal(read_line(head), expected)
        await_output(head)
        head.stdout.close()
        equal((head.wait(lib.DEADLINE_S), head.stderr.read()), (0, b""))
    equal(consume(queue, 3), [2, 3, 4])


@case
def a_pipe_gets_one_record_at_a_time_however_fast_it_was_read(trial):
    queue = trial.common().queue(300)
    fast = worker(trial, queue, "--follow")
    equal([read_line(fast) for _ in range(200)], list(range(200)))
    await_output(fast)
    equal(counts(queue.session().take(99)), [(offset, 1) for offset in range(201, 300)])


@case
def an_output_that_cannot_be_written_costs_no_attempt(trial):
    queue = trial.common().queue(1)
    with open("/dev/full", "wb") as full:
        failed = worker(trial, queue, stdout=full)
    equal(failed.wait(lib.DEADLINE_S), 1)
    assert b"No space left" in failed.stderr.read()
    reading, writing = os.pipe()
    os.close(reading)
    trial.callback(os.close, writing)
    equal(worker(trial, queue, "--follow", stdout=writing).wait(lib.DEADLINE_S), 0)
    equal(queue.session().take(1)[0].count, 1)


@case
def a_new_group_says_how_to_read_the_records_that_it_skips(trial):
    server = trial.common()
    [partition] = server.topic()
    server.append(partition, [b"old"])
    line = "consume", partition.topic, f"--share=-it's {partition.topic}"
    first = succeed(server, *line)
    equal(first.stdout, b"")
    follow_advice(server, first.stderr)
    second = succeed(server, *line, "-Fn", 1)
    equal((second.stdout, second.stderr), (b"old\n", b""))


@case
def the_group_commands_show_reset_and_delete_a_share_group(trial):
    server = trial.common()
    queue = server.queue(10)
    member, session = queue.member().join(), queue.session()
    taken = session.take(6)
    session.settle(taken[:2] + taken[3:])
    found = describe(queue)
    equal((found["type"], found["members"], found["lag"], found["cause"]), ("share", 1, 5, None))
    equal([(it["committed_offset"], it["member"]) for it in found["partitions"]], [(2, member.id)])
    reset = "group", "reset", queue.group, "--shift-by", 5, "--execute"
    assert b"stop them first" in refusal(server, *reset)
    session.close()
    member.leave()
    succeed(server, *reset)
    equal(consume(queue, 3), [7, 8, 9])
    succeed(server, "group", "delete-offsets", queue.group, "-t", queue.topic)
    equal(describe(queue)["partitions"], [])
    succeed(server, "group", "delete", queue.group)
    assert b"there is no group" in refusal(server, "group", "describe", queue.group)


@full_case
def a_list_has_the_lag_of_both_kinds_of_group(trial):
    server = trial.common()
    queue = server.queue(10)
    consume(queue, 3)
    other = f"other-{queue.group}"
    succeed(server, "group", "reset", other, "-t", queue.topic, "--to-offset", 1, "--execute")
    for action in ("list", "describe"):
        listed = json.loads(succeed(server, "group", action, "--json").stdout)
        found = {it["group"]: (it["type"], it["lag"]) for it in listed}
        equal((found[queue.group], found[other]), (("share", 7), ("classic", 9)))


@full_case
def workers_print_each_record_of_compressed_batches_once(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(4))
    for index, codec in enumerate(("gzip", "snappy", "lz4", "zstd")):
        lines = b"".join(b"%d\n" % it for it in range(index, 4000, 4))
        succeed(server, "produce", queue.topic, "-p", index, "-z", codec, stdin=lines)
    with open(trial.work / "printed", "ab") as printed:
        workers = [worker(trial, queue, stdout=printed) for _ in range(3)]
    equal([it.wait(lib.DEADLINE_S) for it in workers], [0, 0, 0])
    equal(sorted(map(int, (trial.work / "printed").read_bytes().split())), list(range(4000)))


@full_case
def a_signal_gives_back_the_record_that_has_just_been_written(trial):
    for number, status in ((signal.SIGINT, 0), (signal.SIGTERM, 0), (signal.SIGKILL, -9)):
        queue = trial.common().queue(5)
        slow = worker(trial, queue, "--follow")
        equal([read_line(slow) for _ in range(3)], [0, 1, 2])
        await_output(slow)
        lib.wait_until(lambda queue=queue: queue.stored()[0] == 3, "the acceptances")
        slow.send_signal(number)
        equal(slow.wait(lib.DEADLINE_S), status)
        equal(sorted(counts(queue.session().take(2))), [(3, 2), (4, 1)])
        equal(len(sharing.describe(queue.server.ask, queue.group).Members), int(status != 0))


@full_case
def a_written_record_does_not_block_the_window_and_is_named_if_unread(trial):
    queue = trial.common().queue(300, partition_max_record_locks=100)
    stuck = worker(trial, queue)
    await_output(stuck)
    equal(consume(queue, 299), list(range(1, 300)))
    stuck.stdout.close()
    equal(stuck.wait(lib.DEADLINE_S), 1)
    equal(follow_advice(queue.server, stuck.stderr.read()), b"0\n")


@full_case
def a_partly_written_record_does_not_block_the_window_and_arrives_whole(trial):
    queue = trial.common().queue()
    queue.server.append(queue.partition, [LARGER_THAN_A_PIPE, b"later"])
    slow = worker(trial, queue, "-n", "1")
    wait_until_stored(queue, 1)
    assert slow.communicate(timeout=lib.DEADLINE_S) == (LARGER_THAN_A_PIPE + b"\n", b"")
    equal((slow.returncode, describe(queue)["lag"]), (0, 1))


@full_case
def offsets_that_compaction_has_removed_do_not_count(trial):
    cleaner = "log.cleaner.backoff.ms=100", "log.cleaner.dedupe.buffer.size=4194304"
    server = trial.server("log.initial.task.delay.ms=0", *cleaner).start()
    configs = {"cleanup.policy": "compact", "segment.ms": 1000, "min.cleanable.dirty.ratio": 0}
    queue = server.queue(partitions=server.topic(1, configs))
    for key, first in ((b"a", 0), (b"b", 100)):
        server.append(queue.partition, [b"%d" % (first + it) for it in range(100)], key, 1)
    server.append(queue.partition, [b"200"], b"c")
    lib.wait_until(lambda: server.cli("consume", queue.topic).stdout == b"99\n199\n200\n", "gaps")
    equal((consume(queue, 1), consume(queue, 2), describe(queue)["lag"]), ([99], [199, 200], 0))


@full_case
def a_worker_goes_on_after_a_restart_and_finds_new_partitions(trial):
    server = trial.server().start()
    queue = server.queue(1)
    follower = worker(trial, queue, "--follow")
    await_output(follower)
    server.restart()
    equal([read_line(follower), read_line(follower)], [0, 0])
    assert b"may be delivered again" in follower.stderr.readline()
    succeed(server, "topic", "add-partitions", queue.topic, "--total", 2)
    succeed(server, "produce", queue.topic, "-p", 1, stdin=b"7\n")
    equal(read_line(follower), 7)


@full_case
def the_remedies_of_refusals_work(trial):
    server = trial.common()
    [partition] = server.topic()
    server.append(partition, [b"a", b"b"])
    topic = group = partition.topic
    line = "consume", topic, "--share", group
    succeed(server, "group", "reset", group, "-t", topic, "--to-latest", "--execute")
    follow_advice(server, refusal(server, *line))
    for start, printed in (("earliest", b"a\nb\n"), (1, b"b\n"), ("1h", b"a\nb\n")):
        follow_advice(server, refusal(server, *line, "--from", start))
        equal(succeed(server, *line).stdout, printed)
    follow_advice(server, refusal(server, *line, "--isolation", "read-committed"))
    succeed(server, *line, "--isolation", "read-committed")
    assert b"--count" in refusal(server, *line, "--until", 1)
    assert b"with --share" in refusal(server, "consume", topic, "--group", group)
    assert b"there is no topic" in refusal(server, *line, "missing")


@full_case
def a_missing_right_ends_the_worker(trial):
    authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
    server = trial.server(authorizer, "allow.everyone.if.no.acl.found=true").start()
    queue = server.queue(1)
    for kind, name in (("topic", queue.topic), ("group", queue.group)):
        rule = "--allow-principal", "User:*", "--operation", "describe", f"--{kind}", name
        succeed(server, "acl", "add", *rule)
        said = refusal(server, "consume", queue.topic, "--share", queue.group, "--follow")
        assert f"{kind.upper()}_AUTHORIZATION_FAILED" in said.decode(), said


@full_case
def describe_names_the_record_that_holds_a_partition_up(trial):
    queue = trial.common().queue(300, partition_max_record_locks=100)
    queue.member().join()
    session = queue.session()
    taken = session.take(100)
    session.settle(taken[90:])
    equal(describe(queue)["cause"], None)
    session.settle(taken[1:90])
    equal(describe(queue)["cause"], "slow_record")
    assert b"slow record" in succeed(queue.server, "group", "describe", queue.group).stdout
    session.settle(taken[:1])
    equal(describe(queue)["cause"], None)
