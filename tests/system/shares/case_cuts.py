"""Logs that lose their end while a group's stored state survives."""

import os
import shutil

from system.shares.checks import counts, drain, offsets, wait_until_stored
from system.support import lib, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import RELEASE

UNSYNCED = ("uringlog.durability=page-cache", "uringlog.sync.interval.ms=0")
LOWERED = "where the log was cut"


def segment(queue):
    [path] = queue.server.folder(queue.topic).glob("*.log")
    return path


def cut(queue, batches):
    """Keeps so many batches of a stopped server's log."""
    data, size = segment(queue).read_bytes(), 0
    for _ in range(batches):
        size += 12 + int.from_bytes(data[size + 8 : size + 12], "big")
    os.truncate(segment(queue), size)


def begin_epoch(server):
    """Restarts the server as after a damaged journal, which raises all leader epochs."""
    equal(server.stop(), 0)
    (server.data / "boot-id").write_text("journal-lost\n")
    (server.data / ".kafka_cleanshutdown").unlink()
    server.start()


@case
def records_that_are_written_after_a_lost_tail_are_delivered_once(trial):
    server = trial.server(shards=2).start()
    queue = server.queue(4, 4)
    drain(queue, 8)
    state_epoch = sharing.summarize_state(server.ask, queue.group, queue.partition).StateEpoch
    equal(server.stop(), 0)
    cut(queue, 1)
    server.start()
    queue.append(6)
    equal(counts(drain(queue, 10)), [(offset, 1) for offset in range(4, 10)])
    server.wait_to_say(LOWERED)
    key = server.ask, queue.group, queue.partition
    late = sharing.write_state(*key, StateEpoch=state_epoch, LeaderEpoch=-1, StartOffset=99)
    equal(late.ErrorCode, sharing.Error.FENCED_STATE_EPOCH)
    server.restart()
    queue.append(1)
    equal(offsets(drain(queue, 11)), [10])


@case
def a_cut_that_leaves_no_trace_is_found_before_any_fetch(trial):
    server = trial.server(*UNSYNCED).start()
    queue = server.queue(4, 4)
    session = queue.session()
    held = session.take(8)
    session.settle([held[offset] for offset in (0, 2, 3, 4, 6)])
    session.settle([held[1], held[5]], RELEASE)
    server.kill()
    cut(queue, 1)
    server.start()
    queue.append(6)
    wait_until_stored(queue, 1, 2)
    server.restart()
    equal(counts(drain(queue, 10)), [(1, 2), *((offset, 1) for offset in range(4, 10))])


@case
def a_reset_in_a_later_epoch_is_not_taken_for_a_cut(trial):
    server = trial.server().start()
    used = server.queue(4)
    drain(used, 4)
    begin_epoch(server)
    used.append(4)
    unused = server.queue(partitions=used.partitions)
    for queue in (used, unused):
        reset = sharing.when_loaded(
            lambda group=queue.group: sharing.alter_offsets(server.ask, group, {used.partition: 7})
        )
        equal(reset.ErrorCode, 0)
    begin_epoch(server)
    for queue in (used, unused):
        equal(offsets(drain(queue, 8)), [7])
    assert LOWERED not in server.said()


@full_case
def a_repaired_restored_or_missing_log_gets_its_new_records_delivered(trial):
    server = trial.server().start()
    queues = repaired, restored, missing = [server.queue(4) for _ in range(3)]
    equal(server.stop(), 0)
    shutil.copytree(server.folder(restored.topic), trial.work / "copy")
    server.start()
    for queue in queues:
        queue.append(4)
        drain(queue, 8)
    equal(server.stop(), 0)
    os.truncate(segment(repaired), segment(repaired).stat().st_size - 5)
    lib.run([trial.binary, "repair", "--in-place", server.data])
    assert (server.folder(repaired.topic) / "lost.jsonl").exists()
    shutil.rmtree(server.folder(restored.topic))
    shutil.copytree(trial.work / "copy", server.folder(restored.topic))
    shutil.rmtree(server.folder(missing.topic))
    server.start()
    for queue, end in zip(queues, (4, 4, 0), strict=True):
        queue.append(10)
        equal(offsets(drain(queue, end + 10)), [*range(end, end + 10)])
