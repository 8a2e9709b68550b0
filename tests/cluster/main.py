"""Runs uringlog in clusters of Apache Kafka. docs/dev/testing.md describes the modes."""

import argparse
import os
import shutil
import tempfile
import time
import traceback
from pathlib import Path

import cases
import lib
import samples
from cluster import Cluster


def options():
    parser = argparse.ArgumentParser(prog="scripts/cluster-tests", description=__doc__)
    add = parser.add_argument
    add("filters", nargs="*", metavar="FILTER", help="a part of the names of the cases to run")
    add("--binary", type=lambda it: Path(it).resolve(), required=True)
    add("--quick", action="store_true", help="only the cases of CI")
    add("--list", action="store_true", help="print the names of the cases")
    add("--attach", metavar="TOP", help="use the Apache nodes that run in TOP/ID")
    add("--first-id", type=int, default=4, metavar="ID", help="of uringlog's nodes (4)")
    add("--keep", action="store_true", help="keep the directories, as after a failure")
    add("--sample", action="store_true", help="make the sample of KAFKA_VERSION's metadata log")
    return parser.parse_args()


def chosen(given):
    return [
        it
        for it in cases.load()
        if (it.is_quick or not given.quick)
        and (it.needs != cases.OWN or not given.attach)
        and any(part in it.name for part in given.filters or [""])
    ]


def passes(case, cluster):
    began = time.monotonic()
    try:
        case.run(cluster)
        for node in (it for it in cluster.added if it.log.exists()):
            assert "panicked" not in node.said(0), f"{node} has panicked"
        is_passed = True
    except Exception:  # noqa: BLE001 - the trace is the report
        traceback.print_exc()
        for node in (it for it in cluster.added if it.log.exists()):
            print(f"The end of {node.log}:\n{node.said(0)[-3000:]}")
        is_passed = False
    seconds = time.monotonic() - began
    print(f"test {case.name} ... {'ok' if is_passed else 'FAILED'} <{seconds:.1f}s>", flush=True)
    return is_passed


def run_cases(given, work):
    """Those that need the common cluster come first, so that it is gone when the others run."""
    results, selected = [], chosen(given)
    if common := [it for it in selected if it.needs != cases.NOTHING]:
        with Cluster(work / "common", given.binary, first_id=given.first_id) as cluster:
            cluster.attach(given.attach) if given.attach else cluster.start()
            for case in common:
                try:
                    results.append(passes(case, cluster))
                finally:
                    cluster.clean_up() if given.attach or case != common[-1] else None
    for case in (it for it in selected if it.needs == cases.NOTHING):
        with Cluster(work / case.run.__name__, given.binary) as cluster:
            results.append(passes(case, cluster))
    return results


def main():
    given = options()
    if given.list:
        print("\n".join(it.name for it in chosen(given)))
        return 0
    work = Path(tempfile.mkdtemp(prefix="uringlog-cluster-"))
    results = []
    try:
        if given.sample:
            samples.make(work, os.environ.get("KAFKA_VERSION", "4.3.1"))
            return 0
        results = run_cases(given, work)
    finally:
        if given.keep or not all(results):
            print(f"The nodes' directories and logs are in {work}")
        else:
            shutil.rmtree(work)
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    lib.main(main)
