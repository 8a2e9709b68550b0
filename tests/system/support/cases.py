"""Registers, chooses and runs the cases in the files `case_*.py` of a suite."""

import argparse
import importlib
import shutil
import time
import traceback
from collections import Counter
from pathlib import Path

from system.support import lib, skips
from system.support.skips import Skipped

CASES, ONLY_IN_FULL = {}, set()


def case(function):
    """Registers a function that gets its suite's `Trial`, and fails by any exception."""
    CASES[f"{function.__module__.partition('.case_')[2]}::{function.__name__}"] = function
    return function


def full_case(function):
    """Registers a case that `--quick` leaves out."""
    ONLY_IN_FULL.add(function)
    return case(function)


def equal(got, wanted):
    assert got == wanted, f"got {lib.shorten(got, 1500)}, wanted {lib.shorten(wanted, 1500)}"


def parser(suite, about):
    made = argparse.ArgumentParser(f"scripts/test {suite}", description=about, allow_abbrev=False)
    made.add_argument("filter", nargs="*", help="run the cases whose names contain one of these")
    made.add_argument("--binary", required=True, type=Path, help="uringlog's binary")
    made.add_argument("--quick", action="store_true", help="run only the cases of CI")
    made.add_argument("--without", metavar="WORD", help="leave out the cases whose names have it")
    return made


def choose(package, arguments):
    [folder] = importlib.import_module(package).__path__
    for file in sorted(Path(folder).glob("case_*.py")):
        importlib.import_module(f".{file.stem}", package)
    words = arguments.filter or [""]
    chosen = {
        name: case
        for name, case in CASES.items()
        if any(it in name for it in words) and not (arguments.quick and case in ONLY_IN_FULL)
    }
    if arguments.without:
        chosen = {name: case for name, case in chosen.items() if arguments.without not in name}
    if not chosen:
        print(f"no case has {' or '.join(words)} in its name")
        raise SystemExit(2)
    return chosen


def play_all(chosen, work, new_trial):
    """Counts the outcomes. `new_trial` gets the case's own folder below `work`."""
    outcomes = Counter()
    for name, case in chosen.items():
        began = time.monotonic()
        outcome = play(name, case, new_trial(work / name.replace("::", "-")))
        outcomes[outcome] += 1
        print(f"test {name} ... {outcome} <{time.monotonic() - began:.1f}s>", flush=True)
    return outcomes


def play(name, case, trial):
    try:
        with trial:
            case(trial)
    except Skipped as reason:
        skips.report(name, reason)
        return "ignored"
    except Exception:  # noqa: BLE001 - the trace is the report
        print(traceback.format_exc())
        return "FAILED"
    shutil.rmtree(trial.work)
    return "ok"


def finish(outcomes, work):
    """Keeps `work` only after a failure, and returns the exit status."""
    if outcomes["FAILED"]:
        print(f"kept: {work}")
    else:
        shutil.rmtree(work)
    skips.print_totals(outcomes)
    return 1 if outcomes["FAILED"] else 0
