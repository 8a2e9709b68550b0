"""One seed: records a workload and judges cuts of it, then does both again from one of the cuts."""

import copy
import pickle
import random
import shutil
import subprocess
import tempfile
import time
from collections import Counter, namedtuple
from pathlib import Path

from system.power_cuts import crowd, cuts, images, judge, txn_judge, xfs
from system.power_cuts.history import History
from system.power_cuts.process import BUSY, STILL, Server, reboot
from system.power_cuts.workload import Workload
from system.support.history import Lost, Wrong, expect

FAILURES = (Wrong, images.ToolFailed, ConnectionError, TimeoutError, subprocess.TimeoutExpired)
# Ways to break a promise on purpose, which the judge has to notice; each with its mode.
CONTROLS = {"ignored-flushes": "device", "page-cache-as-device": "page-cache"}
IGNORED_FLUSHES = 40
FAILURES_MAX = 3

# `batches` has the length of each server's run within a recording.
Plan = namedtuple("Plan", "setup seed images batches control keep is_crowded", defaults=[False])
# The history holds from `since`. Until then the server recovers from the cut of the case `before`.
Recording = namedtuple("Recording", "intervals history since before")


class Trial:
    def __init__(self, plan, work):
        self.plan = plan
        self.work = work
        self.rng = random.Random(plan.seed)
        # The disk as it is when a recording begins.
        self.origin = work / "origin"
        self.counts = Counter()
        self.failures = []
        self.noticed = []

    def run(self):
        images.make(self.origin, self.plan.setup.file_system, self.plan.is_crowded)
        try:
            history = History([self.make_crowd()] if self.plan.is_crowded else [])
            has_fua = self.plan.seed // 8 % 2 == 1
            first = self.record(judge.Case(self.plan.setup, history, 0), has_fua)
            if self.plan.control:
                for part in judge.PARTS:
                    self.expect_loss(first, part)
                return
            self.judge_cuts(first, self.plan.images // 2)
            if not self.failures:
                second = self.record(self.cut_origin(first), not has_fua)
                self.judge_cuts(second, self.plan.images - self.counts["images"])
        except FAILURES as error:
            self.fail(f"while recording: {error}")

    def make_crowd(self):
        """Before the recording, or most cuts would fall into the making of these partitions."""
        setup = self.plan.setup
        with images.mounted(self.origin, setup.file_system, self.work / "mount") as top:
            with self.start(top / "data", STILL) as server, server.client() as client:
                topic = crowd.create(client, setup.shards)
                server.stop()
            # The unmount is lazy and may write later, so the origin is a copy made at rest.
            with images.frozen(top):
                images.copy(self.origin, self.work / "crowded")
        (self.work / "crowded").replace(self.origin)
        return topic

    def record(self, before, has_fua):
        setup, work = self.plan.setup, self.work
        images.copy(self.origin, work / "live")
        with (
            images.recorded(work / "live", work / "trace", work / "fuse") as disk,
            images.mounted(disk, setup.file_system, work / "mount") as top,
            images.showing_fua(top, has_fua),
        ):
            if before.moment:
                history = self.recover(before, top / "data")
            else:
                history = copy.deepcopy(before.history)
            since = time.monotonic()
            self.serve(history, top / "data")
        intervals = cuts.intervals((work / "trace").read_bytes())
        self.counts["flushes recorded"] += len(intervals)
        self.counts["writes recorded"] += sum(len(it.writes) for it in intervals)
        self.counts["overlapping records recorded"] += sum(map(cuts.overlapping_records, intervals))
        return Recording(intervals, history, since, before)

    def start(self, data, settings):
        return Server(self.plan.setup, data, self.work / "recording.log", settings)

    def recover(self, case, data):
        def claims():
            return judge.Claims({}, judge.reported_gaps(data, self.work / "recording.log"))

        reboot(data)
        with self.start(data, STILL) as server, server.client() as client:
            served = judge.read(client)
            views, _ = txn_judge.judge(client, case, claims)
        judge.compare(served, case, claims())
        history = case.history.reduced_to(served, case.moment)
        history.ledger = case.history.ledger.reduced_to(views, case.setup.mode == "device")
        return history

    def serve(self, history, data):
        acks_are_promises = self.plan.setup.mode == "device" or bool(self.plan.control)
        workload = Workload(history, data, acks_are_promises, self.rng)
        for number, batches in enumerate(self.plan.batches):
            with self.start(data, BUSY) as server:
                if number % 2 == 0:
                    workload.run(server, batches, server.kill)
                else:
                    workload.run(server, batches, server.stop)
                    history.promise_everything()
        if self.plan.is_crowded:
            self.counts["appends seen with index entries held back"] += workload.held_entries
            expect(workload.held_entries, "the crowded shard has held no index entry back")

    def case(self, recording, cut):
        moment = recording.intervals[cut.interval].end
        if moment < recording.since:
            return recording.before
        return judge.Case(self.plan.setup, recording.history, moment)

    def cut_origin(self, recording):
        count = len(recording.intervals)
        cut = cuts.cut(recording.intervals, self.rng.randrange(count // 3, count), self.rng)
        images.apply(self.origin, cuts.flatten(recording.intervals[: cut.interval]))
        images.apply(self.origin, self.mountable(self.origin, recording, cut).survivors)
        return self.case(recording, cut)

    def mountable(self, flushed: Path, recording: Recording, cut: cuts.Cut) -> cuts.Cut:
        """The cut, unless it tears XFS's metadata and XFS refuses it: then the same cut with those
        blocks whole. That image has to mount, and is judged like any other."""
        if self.plan.setup.file_system != "xfs":
            return cut
        torn = xfs.torn_blocks(recording.intervals[cut.interval].writes, cut.survivors)
        if not torn:
            return cut
        images.copy(flushed, self.work / "torn", cut.survivors)
        if not xfs.refuses(self.work / "torn", self.work / "mount"):
            return cut
        self.counts["refused by XFS for a torn metadata block, and judged with it whole"] += 1
        return cut._replace(survivors=cut.survivors + torn)

    def judge_cuts(self, recording, count):
        flushed, image, applied = self.work / "flushed", self.work / "image", 0
        images.copy(self.origin, flushed)
        for cut in cuts.choose(recording.intervals, count, self.rng):
            images.apply(flushed, cuts.flatten(recording.intervals[applied : cut.interval]))
            applied = cut.interval
            cut = self.mountable(flushed, recording, cut)
            images.copy(flushed, image, cut.survivors)
            case = self.case(recording, cut)
            self.counts["images"] += 1
            if cuts.overlapping_records(recording.intervals[cut.interval]):
                self.counts["with several records in flight"] += 1
            if case is recording.before and case.moment:
                self.counts["with a second cut during recovery"] += 1
            try:
                self.counts.update(f"with {it}" for it in judge.judge(image, case, self.work))
            except FAILURES as error:
                kept = self.fail(f"flush {cut.interval}, {cut.kind}: {error}")
                images.copy(flushed, kept / "image", cut.survivors)
                (kept / "case").write_bytes(pickle.dumps(case))
                if len(self.failures) == FAILURES_MAX:
                    return

    def expect_loss(self, recording, part):
        """A control ends at its first loss. A disk that ignores flushes keeps the order of writes
        here, or the file system would break before the judge has its say."""
        lag = IGNORED_FLUSHES if self.plan.control == "ignored-flushes" else 0
        image = self.work / "image"
        for number in reversed(range(lag, len(recording.intervals))):
            images.copy(self.origin, image, cuts.flatten(recording.intervals[: number - lag]))
            case = self.case(recording, cuts.Cut(number, "none", []))
            try:
                judge.judge(image, case, self.work, [part])
            except Lost as loss:
                self.noticed.append(str(loss))
                return
        self.fail(f"no image has lost anything, says {part.__name__}")

    def fail(self, message):
        self.plan.keep.mkdir(parents=True, exist_ok=True)
        prefix = f"{self.plan.setup.file_system}-{self.plan.seed}-"
        kept = Path(tempfile.mkdtemp(prefix=prefix, dir=self.plan.keep))
        for log in self.work.glob("*.log"):
            shutil.copy(log, kept)
        self.failures.append(f"{message}\n    kept in {kept}")
        return kept
