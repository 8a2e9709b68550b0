"""Tests backups and tiered topics against a real object store on loopback."""

import argparse
import importlib
import shutil
import tempfile
import time
import traceback
from collections import Counter
from pathlib import Path

from system.bucket import benchmark, sample, tiered_sample
from system.bucket.proxy import Proxy
from system.bucket.store import Store
from system.bucket.trial import CASES, ONLY_IN_FULL, Skipped, Trial
from system.support import lib


def options():
    parser = argparse.ArgumentParser(
        "scripts/test bucket-tests", description=__doc__, allow_abbrev=False
    )
    parser.add_argument("filter", nargs="*", help="run the cases whose names contain one of these")
    parser.add_argument("--binary", required=True, type=Path, help="uringlog's binary")
    parser.add_argument("--store", choices=("minio", "rclone"), default="minio")
    parser.add_argument("--quick", action="store_true", help="run only the cases of CI")
    parser.add_argument("--sample", type=Path, metavar="FILE", help="only write a new sample")
    parser.add_argument("--tiered", action="store_true", help="make --sample one of tiered storage")
    parser.add_argument("--benchmark", action="store_true", help="only compare speeds with rclone")
    add = parser.add_argument_group("sizes of the benchmark and of the largest case").add_argument
    add("--total-mb", type=int, default=2000, help="the size of the topic (2000)")
    add("--segment-mib", type=int, default=64, help="the size of a segment (64)")
    add("--disk-mb", type=int, default=1000, help="the size of the case's disk (1000)")
    add("--rounds", type=int, default=5, help="the benchmark's rounds (5)")
    return parser.parse_args()


def chosen_cases(arguments):
    if arguments.sample:
        make = tiered_sample.make if arguments.tiered else sample.make
        return {"sample": lambda trial: make(trial, arguments.sample)}
    if arguments.benchmark:
        return {"benchmark": benchmark.run}
    for file in sorted(Path(__file__).parent.glob("case_*.py")):
        importlib.import_module(f".{file.stem}", __package__)
    words = arguments.filter or [""]
    return {
        name: case
        for name, case in CASES.items()
        if any(it in name for it in words) and not (arguments.quick and case in ONLY_IN_FULL)
    }


def play(case, trial):
    try:
        with trial:
            case(trial)
    except Skipped as reason:
        print(f"skipped: {reason}")
        return "ignored"
    except Exception:  # noqa: BLE001 - the trace is the report
        print(traceback.format_exc())
        return "FAILED"
    shutil.rmtree(trial.work)
    return "ok"


def body():
    arguments, outcomes = options(), Counter()
    cases = chosen_cases(arguments)
    if not cases:
        print(f"no case has {' or '.join(arguments.filter)} in its name")
        return 2
    work = Path(tempfile.mkdtemp(prefix="bucket-"))
    with Store(work / "store", Path(shutil.which(arguments.store))) as store:
        proxy = Proxy(store.start())
        for name, case in cases.items():
            began, folder = time.monotonic(), work / name.replace("::", "-")
            outcome = play(case, Trial(folder, arguments, proxy))
            outcomes[outcome] += 1
            print(f"test {name} ... {outcome} <{time.monotonic() - began:.1f}s>", flush=True)
    if outcomes["FAILED"]:
        print(f"kept: {work}")
    else:
        shutil.rmtree(work)
    print(f"{outcomes['ok']} passed, {outcomes['FAILED']} failed")
    return 1 if outcomes["FAILED"] else 0


if __name__ == "__main__":
    lib.main(body)
