"""Power cuts below ext4 and XFS, judged by what clients were told; see README.md here."""

import argparse
import math
import multiprocessing
import os
import pickle
import random
import signal
import sys
import tempfile
import time
from collections import Counter, defaultdict
from contextlib import contextmanager
from pathlib import Path

from system.power_cuts import images, judge
from system.power_cuts.process import Setup
from system.power_cuts.trial import CONTROLS, FAILURES, Plan, Trial
from system.support import lib, skips

IMAGES_PER_SEED, CROWDED_IMAGES_PER_SEED = 200, 25
# A kill, an orderly stop, a kill. The first run is long enough for a journal to wrap.
BATCHES = (350, 120, 60)
SAMPLE_IMAGES, SAMPLE_BATCHES = 12, (100, 30)
# From here each file system gets both modes and both engines, with the journal in the device mode.
SAMPLE_SEED = 19


def arguments():
    parser = argparse.ArgumentParser(prog="scripts/test power-cuts", description=__doc__)
    add = parser.add_argument
    add("--binary", type=Path, required=True, help="the server (default: the release build)")
    add("--images", type=int, default=2000, help="for each file system (default: %(default)s)")
    add("--crowded", type=int, help="further images of crowded shards (default: IMAGES / 20)")
    add("--seed", type=int, help=f"the first (default: random, {SAMPLE_SEED} for --sample)")
    add("--file-system", choices=images.MKFS, help="only this one")
    add("--jobs", type=int, default=4, help="seeds at a time (default: %(default)s)")
    add("--sample", action="store_true", help="a few images of short workloads")
    keep = lib.ROOT / "target" / "power-cuts"
    add("--keep", type=Path, default=keep, help="for failed images (default: target/power-cuts)")
    add("--replay", type=Path, metavar="FOLDER", help="judge a kept image again")
    options = parser.parse_args()
    options.binary = options.binary.resolve()
    if not options.binary.is_file():
        parser.error(f"{options.binary} is missing; run cargo build --release")
    if options.seed is None:
        options.seed = SAMPLE_SEED if options.sample else random.randrange(10**6)
    if options.crowded is None:
        options.crowded = 0 if options.sample else options.images // 20
    if min(options.images, options.crowded) < 0 or options.images + options.crowded < 1:
        parser.error("--images and --crowded must not be negative, nor both 0")
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    return options


def setup_of(binary, file_system, seed):
    """Any four seeds in a row have both modes with both engines."""
    mode = ["device", "page-cache"][seed % 2]
    engine = ["uring", "plain-file"][seed // 2 % 2]
    return Setup(binary, file_system, mode, engine, 1 + seed // 4 % 2, seed % 5 != 4)


def shares_of(total, share_max):
    count = math.ceil(total / share_max)
    return [(total + it) // count for it in range(count)]


def plans(options, file_systems):
    shares = [SAMPLE_IMAGES] * 2 if options.sample else shares_of(options.images, IMAGES_PER_SEED)
    batches = SAMPLE_BATCHES if options.sample else BATCHES
    seed = options.seed
    for file_system in file_systems:
        for share in shares:
            setup = setup_of(options.binary, file_system, seed)
            yield Plan(setup, seed, share, batches, None, options.keep)
            seed += 1
    for (control, mode), file_system in zip(CONTROLS.items(), file_systems * 2):
        setup = Setup(options.binary, file_system, mode, "plain-file", 1, True)
        yield Plan(setup, seed, 0, SAMPLE_BATCHES[:1], control, options.keep)
    for file_system in file_systems:
        for share in shares_of(options.crowded, CROWDED_IMAGES_PER_SEED):
            setup = setup_of(options.binary, file_system, seed)
            yield Plan(setup, seed, share, BATCHES, None, options.keep, is_crowded=True)
            seed += 1


@contextmanager
def scratch():
    """A tmpfs of its own, since a container's /dev/shm is too small."""
    folder = Path(tempfile.mkdtemp(prefix="power-cuts-"))
    try:
        images.run("mount", "-t", "tmpfs", "-o", "mode=700", "power-cuts", folder)
        yield folder
    finally:
        images.unmount(folder)
        folder.rmdir()


def can_mount(file_system):
    try:
        with scratch() as work:
            images.make(work / "image", file_system)
            with (
                images.recorded(work / "image", work / "trace", work / "fuse") as disk,
                images.mounted(disk, file_system, work / "mount"),
            ):
                return True
    except images.ToolFailed as error:
        skips.report(f"power_cuts::{file_system}", error)
        return False


def leave(*_):
    """Unwinds, so that servers end and mounts go. A second signal must not interrupt that."""
    on_signals(lambda *_: None)
    sys.exit(130)


def on_signals(handler):
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, handler)


def play(plan):
    on_signals(leave)
    with scratch() as work:
        trial = Trial(plan, work)
        trial.run()
    on_signals(signal.SIG_DFL)
    return trial


def report(trial):
    setup = trial.plan.setup
    outcome = f"{trial.counts['images']} images"
    if trial.plan.control:
        outcome = f"control {trial.plan.control}, noticed: {'; '.join(trial.noticed)}"
    journal = "" if setup.has_journal else ", no journal"
    cell = f"{setup.file_system}, {setup.mode}, {setup.engine}, shards {setup.shards}{journal}"
    cell += ", crowded" if trial.plan.is_crowded else ""
    print(f"seed {trial.plan.seed} ({cell}): {outcome}", flush=True)
    for failure in trial.failures:
        print(f"  FAILED {failure}", flush=True)


def summarize(trials, seconds):
    counts = defaultdict(Counter)
    for trial in trials:
        if not trial.plan.control:
            suffix = " crowded" if trial.plan.is_crowded else ""
            counts[trial.plan.setup.file_system + suffix] += trial.counts
    print("".join(f"{name:>13}" for name in counts))
    for what in sorted(set().union(*counts.values())):
        print("".join(f"{it[what]:13}" for it in counts.values()), "", what)
    failed = sum(bool(it.failures) for it in trials)
    print(f"{seconds:.0f} s, {sum(os.times()[:4]):.0f} s of CPU")
    print(f"{len(trials) - failed} passed, {failed} failed")
    return 1 if failed else 0


def replay(folder, binary):
    case = pickle.loads((folder / "case").read_bytes())
    case = case._replace(setup=case.setup._replace(binary=binary))
    with scratch() as work:
        images.copy(folder / "image", work / "image")
        try:
            judge.judge(work / "image", case, work)
        except FAILURES as error:
            print(*(it.read_text() for it in work.glob("*.log")), f"FAILED {error}", sep="")
            return 1
    print("passed")
    return 0


def main():
    options, began = arguments(), time.monotonic()
    on_signals(leave)
    if options.replay:
        return replay(options.replay, options.binary)
    wanted = [options.file_system] if options.file_system else list(images.MKFS)
    file_systems = [it for it in wanted if can_mount(it)]
    if file_systems != wanted and not options.sample:
        return 3
    trials = []
    # Workers leave the process group: they are to hear of an interrupt once, from the pool.
    with multiprocessing.Pool(options.jobs, os.setpgrp) as pool:
        for trial in pool.imap_unordered(play, plans(options, file_systems)):
            report(trial)
            trials.append(trial)
    return summarize(trials, time.monotonic() - began)


if __name__ == "__main__":
    sys.exit(main())
