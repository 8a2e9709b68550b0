"""Runs the cases. `run` starts this module in namespaces of its own."""

import argparse
import os
import subprocess
import sys
import time
import traceback
from pathlib import Path

from . import case_chart, case_compose, case_pods, podman

CASES = {
    f"{module.__name__.rpartition('_')[2]}::{name.removeprefix('case_')}": case
    for module in (case_chart, case_compose, case_pods)
    for name, case in vars(module).items() if name.startswith("case_")
}


def passes(name, binary):
    began, verdict = time.monotonic(), "ok"
    try:
        CASES[name](binary)
    except (AssertionError, OSError, LookupError, ValueError, subprocess.TimeoutExpired):
        verdict = "FAILED"
        podman.print_logs()
        print(traceback.format_exc())
    finally:
        podman.remove_all()
    print(f"test deploy::{name} ... {verdict} <{time.monotonic() - began:.0f}s>", flush=True)
    return verdict == "ok"


def main():
    parser = argparse.ArgumentParser(prog="scripts/test deploy-tests")
    for option in ("--binary", "--work", "--jars"):
        parser.add_argument(option, required=True, type=lambda it: Path(it).resolve())
    parser.add_argument("filters", nargs="*", default=[""])
    options = parser.parse_args()
    names = [name for name in CASES if any(it in name for it in options.filters)]
    if not names:
        parser.error(f"no case matches; there are: {' '.join(CASES)}")
    os.chdir(options.work)
    os.umask(0o022)
    podman.isolate()
    if not all(it.startswith("chart::") for it in names):
        podman.build_uringlog(options.binary)
        podman.build_kafka(options.jars)
    passed = sum(passes(it, options.binary) for it in names)
    print(f"{passed} passed, {len(names) - passed} failed")
    return passed != len(names)


if __name__ == "__main__":
    sys.exit(main())
