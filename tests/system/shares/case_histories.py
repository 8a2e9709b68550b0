"""The history checker's rules hold for consumers under kills, stops and power cuts."""

import math
import os
import random
import shutil
import time
from dataclasses import replace

from system.power_cuts import cuts, images
from system.power_cuts.process import reboot
from system.shares.checks import drain
from system.support import fetching, history, lib, share_history, sharing
from system.support.cases import equal, full_case
from system.support.share_history import ACCEPTED, Attempt
from system.support.share_load import ShareLoad
from system.support.skips import Skipped

LOCK_S, BATCH_RECORDS, CUTS = 1, 50, 24
# Faults also fall into snapshots and into the pruning of the state topic.
PRUNING = (
    "share.coordinator.snapshot.update.records.per.snapshot=7",
    "share.coordinator.state.topic.prune.interval.ms=200",
    "share.coordinator.state.topic.num.partitions=1",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=100",
)


class Scene:
    def __init__(self, server, records):
        self.server, self.records = server, records
        batches = [BATCH_RECORDS] * (records // BATCH_RECORDS)
        self.queue = queue = server.queue(*batches, partitions=server.topic(3))
        queue.configure(record_lock_duration_ms=1000 * LOCK_S, delivery_count_limit=10)
        self.load = ShareLoad(queue.group, lambda: (server.address, queue.partitions), seed=1)

    def wait_for_attempts(self, count):
        lib.wait_until(lambda: len(self.load.attempts) >= count, "deliveries", pause=0.005)

    def violations(self, attempts, faults):
        """Accepts the records that are left, and applies the rules to the whole history."""
        self.queue.configure(record_lock_duration_ms=1000 * lib.DEADLINE_S)
        now = time.monotonic()
        rest = [
            Attempt("last", it.partition, it.offset, it.value, it.count, now, now, now, ACCEPTED)
            for it in drain(self.queue, self.records)
        ]
        log = {it: b"%d" % it for it in range(self.records)}
        logs = dict.fromkeys(self.queue.partitions, log)
        return list(share_history.violations(attempts + rest, logs, LOCK_S, faults))


@full_case
def kills_and_stops_repeat_nothing_confirmed_and_skip_nothing(trial):
    server, faults = trial.server(*PRUNING, shards=4).start(), []
    scene = Scene(server, 10_000)
    with scene.load:
        for number in range(1, 13):
            scene.wait_for_attempts(2000 * number)
            began = time.monotonic()
            if number % 3 == 0:
                equal(server.stop(), 0)
            server.restart()
            faults.append((began, time.monotonic()))
    history.require(scene.violations(scene.load.attempts, faults))


def as_of(attempts, moment):
    """Leaves out the deliveries, acknowledgements and answers after this moment."""
    return [
        replace(
            it,
            verdict=it.verdict if it.kept_until < moment else None,
            confirmed_at=it.confirmed_at if it.confirmed_at < moment else math.inf,
        )
        for it in attempts
        if it.received_at < moment
    ]


def record(server, work):
    """Returns the scene, and the disk's writes during its load. `origin` gets the earlier ones."""

    def is_pruned():
        return server.insist(fetching.list_offset, sharing.STATE_TOPIC, 0, fetching.EARLIEST)[1]

    images.make(work / "origin", "ext4")
    images.copy(work / "origin", work / "live")
    with (
        images.recorded(work / "live", work / "trace", work / "fuse") as disk,
        images.mounted(disk, "ext4", server.data.parent),
        server,
    ):
        scene, since = Scene(server.start(), 2000), time.monotonic()
        with scene.load:
            scene.wait_for_attempts(6000)
            lib.wait_until(is_pruned, "the pruning of the state topic")
    intervals = cuts.intervals((work / "trace").read_bytes())
    images.apply(work / "origin", cuts.flatten(it for it in intervals if it.end < since))
    return scene, [it for it in intervals if it.end >= since]


@full_case
def power_cuts_repeat_nothing_confirmed_and_skip_nothing(trial):
    has_tools = all(map(shutil.which, ("mkfs.ext4", "fusermount3")))
    if os.geteuid() or not has_tools or not all(map(os.path.exists, images.DEVICES)):
        raise Skipped("power cuts need root, mkfs.ext4, FUSE and loop devices")
    server, work = trial.server(*PRUNING, shards=2), trial.work
    server.data = work / "mount" / "data"
    scene, intervals = record(server, work)

    def judge(writes, moment):
        images.copy(work / "origin", work / "image", writes)
        with images.mounted(work / "image", "ext4", server.data.parent), server:
            reboot(server.data)
            server.start()
            return scene.violations(as_of(scene.load.attempts, moment), [(moment, math.inf)])

    for cut in cuts.choose(intervals, CUTS, random.Random(1)):
        writes = cuts.flatten(intervals[: cut.interval]) + cut.survivors
        history.require(judge(writes, intervals[cut.interval].end))
    # As a control, the rules must notice a disk that has ignored the later flushes.
    found = judge(cuts.flatten(intervals[:10]), intervals[-1].end)
    assert any(it.startswith("repeated") for it in found)
