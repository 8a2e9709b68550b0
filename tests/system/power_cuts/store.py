"""Power cuts below an embedded store. The program that writes and the one that judges are the
children of tests/log/embedded.rs; this module records the disk and makes the images."""

import argparse
import json
import os
import random
import re
import signal
import subprocess
import sys
from collections import Counter, namedtuple
from pathlib import Path

from system.power_cuts import cuts, images, xfs
from system.power_cuts.main import can_mount, leave, on_signals, scratch

Plan = namedtuple("Plan", "workload seed file_system has_io_uring syncs")

# The role of the child that writes, and of the one that judges.
JUDGES = {"Work": "Check", "Remove": "CheckRemovals"}
CHILD = ["embedded::child::a_child_reports_a_broken_promise", "--exact", "--nocapture"]
LOSS = "has lost an acknowledged append"
COMPACTION_FILE = re.compile(rb"\.log\.(cleaned|swap)")
CONTROL_IMAGES = 40


class Broken(Exception):
    pass


class Trial:
    def __init__(self, plan, program, work):
        self.plan = plan
        self.program = program
        self.work = work
        self.rng = random.Random(plan.seed)
        self.covered = Counter()

    def child(self, role, top, **fields):
        task = {
            "role": role,
            "directory": str(top / "store"),
            "history": str(self.work / "history"),
            "seed": self.plan.seed,
            "run": 0,
            "threads": self.rng.choice([1, 2]),
            "has_io_uring": self.plan.has_io_uring,
            "syncs": self.plan.syncs,
        }
        environment = os.environ | {"STORE_TASK": json.dumps(task | fields)}
        command = [self.program, *CHILD]
        return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)

    def record(self, runs):
        """Each run but the first begins with the recovery from a kill, or from a close."""
        work = self.work
        images.make(work / "flushed", self.plan.file_system)
        images.copy(work / "flushed", work / "live")
        with (
            images.recorded(work / "live", work / "trace", work / "fuse") as disk,
            images.mounted(disk, self.plan.file_system, work / "mount") as top,
        ):
            for run in range(runs):
                with images.showing_fua(top, has_fua=run % 2 == 1):
                    done = self.child(self.plan.workload, top, run=run)
                if done.returncode != -signal.SIGKILL:
                    raise Broken(f"run {run} ends with {done.returncode}: {done.stderr}")
        return cuts.intervals((work / "trace").read_bytes())

    def choose(self, intervals, count):
        """A compaction is short, so up to a quarter of the cuts go where its files are named."""
        naming = [
            number
            for number, interval in enumerate(intervals)
            if any(COMPACTION_FILE.search(write.data) for write in interval.writes)
        ]
        numbers = self.rng.sample(naming, min(count // 4, len(naming)))
        chosen = [cuts.cut(intervals, number, self.rng) for number in numbers]
        chosen += cuts.choose(intervals, count - len(chosen), self.rng)
        return sorted(chosen, key=lambda cut: cut.interval)

    def failures(self, intervals, count):
        """Yields a message for each image that breaks a promise."""
        flushed = self.work / "flushed"
        image = self.work / "image"
        applied = 0
        for cut in self.choose(intervals, count):
            images.apply(flushed, cuts.flatten(intervals[applied : cut.interval]))
            applied = cut.interval
            writes, moment = intervals[cut.interval]
            images.copy(flushed, image, cut.survivors)
            if self.plan.file_system == "xfs":
                # XFS may refuse a torn metadata block; the server's trials cover those.
                images.apply(image, xfs.torn_blocks(writes, cut.survivors))
            with images.mounted(image, self.plan.file_system, self.work / "mount") as top:
                if any(COMPACTION_FILE.search(bytes(path)) for path in top.rglob("*")):
                    self.covered["compacting"] += 1
                done = self.child(JUDGES[self.plan.workload], top, moment_ns=int(moment * 1e9))
            self.covered.update(set(re.findall(r"covered: (.+)", done.stdout)))
            if done.returncode:
                yield f"flush {cut.interval}, {cut.kind}: {done.stderr.strip()}"


def play(plan, options):
    """Returns the outcome in words, or raises `Broken`."""
    with scratch() as work:
        trial = Trial(plan, options.program, work)
        intervals = trial.record(options.runs if plan.syncs else 1)
        if plan.syncs:
            for failure in trial.failures(intervals, options.images):
                raise Broken(failure)
            cases = "".join(f", {count} {case}" for case, count in sorted(trial.covered.items()))
            count = min(options.images, len(intervals))
            return f"{count} images of {len(intervals)} flushes{cases}"
        for failure in trial.failures(intervals, CONTROL_IMAGES):
            if LOSS in failure:
                return f"the control is noticed: {failure.splitlines()[1]}"
        raise Broken("without syncs, no image has lost an acknowledged append")


def plans(seed, file_systems):
    """Each file system gets the other engine from the next seed. `Remove` takes four seeds to
    meet each pair of them."""
    for number, file_system in enumerate(file_systems, seed):
        yield Plan("Work", number, file_system, has_io_uring=number % 2 == 1, syncs=True)
    if file_systems:
        file_system = file_systems[(seed + seed // 2) % len(file_systems)]
        yield Plan("Remove", seed, file_system, has_io_uring=seed % 2 == 1, syncs=True)
        yield Plan("Work", seed, file_systems[0], has_io_uring=True, syncs=False)


def arguments():
    parser = argparse.ArgumentParser(prog="scripts/test store-cuts", description=__doc__)
    add = parser.add_argument
    add("--program", type=Path, required=True, help="the test program `log`")
    add("--sample", action="store_true", help="skip what this machine cannot mount")
    add("--images", type=int, default=8, help="for each recording (default: %(default)s)")
    add("--runs", type=int, default=3, help="kills in a recording (default: %(default)s)")
    add("--seed", type=int, default=1, help="the first (default: %(default)s)")
    add("--seeds", type=int, default=1, help="how many (default: %(default)s)")
    add("--workload", choices=JUDGES, help="only this one")
    return parser.parse_args()


def main():
    options = arguments()
    on_signals(leave)
    file_systems = [it for it in images.MKFS if can_mount(it)]
    if file_systems != list(images.MKFS) and not options.sample:
        return 3
    passed = 0
    failed = 0
    for seed in range(options.seed, options.seed + options.seeds):
        for plan in plans(seed, file_systems):
            if options.workload not in (None, plan.workload):
                continue
            try:
                print(f"{plan}: {play(plan, options)}", flush=True)
                passed += 1
            except (Broken, images.ToolFailed) as error:
                print(f"{plan}: FAILED {error}", flush=True)
                failed += 1
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
