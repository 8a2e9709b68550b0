"""Runs uringlog in clusters of Apache Kafka: the cases, or one of the other modes."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections import Counter
from pathlib import Path

from system.cluster import benchmark, cases, checker, faults, hosts, samples
from system.cluster.cluster import Cluster, Layout
from system.cluster.tiered_history import TieredRun
from system.support import lib, skips
from system.support.nodes import Uringlog


def faults_of(text):
    if unknown := set(text.split(",")) - set(faults.ALL):
        raise argparse.ArgumentTypeError(f"there is no fault {min(unknown)}")
    return text.split(",")


def options():
    parser = argparse.ArgumentParser(prog="scripts/test cluster-tests", description=__doc__)
    add = parser.add_argument
    add("filters", nargs="*", metavar="FILTER", help="a part of the names of the cases to run")
    add("--binary", type=lambda it: Path(it).resolve(), required=True)
    add("--quick", action="store_true", help="only the cases of CI")
    add("--needs", nargs="+", choices=cases.NEEDS, help="only the cases for such a cluster")
    add("--list", action="store_true", help="print the names of the cases")
    add("--attach", metavar="TOP", help="use the Apache nodes that run in TOP/ID")
    add("--first-id", type=int, default=4, metavar="ID", help="of uringlog's nodes (4)")
    add("--keep", action="store_true", help="keep the directories, as after a failure")
    add("--minutes", type=float, help="of the history checker (10), or of the benchmark (4)")
    add("--history", choices=checker.KINDS, help="run the history checker on such a cluster")
    add("--tiered", action="store_true", help="tier its plain topic, in a store with faults")
    add("--seed", type=int, default=int(time.time()), help="of its faults (the time)")
    add("--faults", type=faults_of, default=faults.ALL, help=f"some of {','.join(faults.ALL)}")
    add("--rounds", type=int, default=1, help="of faults, at least, before each check (1)")
    add("--plant", action="store_true", help="lose records at the end; passes if that is found")
    add("--controllers", type=int, default=3, help="of its cluster (3)")
    add("--shards", type=int, default=2, help="of its uringlog brokers (2)")
    add("--durability", default="device", help="of its uringlog brokers (device)")
    add("--cores", type=float, default=0.25, help="it rests to use only so many; 0: never (0.25)")
    add("--patience", type=int, default=600, metavar="S", help="how long it waits at most (600)")
    add("--benchmark", action="store_true", help="compare the cost of following")
    add("--rate", type=float, default=20, metavar="MB", help="a second, in the benchmark (20)")
    add("--sample", action="store_true", help="make the sample of KAFKA_VERSION's metadata log")
    given = parser.parse_args()
    if given.tiered and given.history != "uringlog":
        parser.error("--tiered needs --history uringlog")
    return given


def chosen(given):
    return [
        it
        for it in cases.load()
        if (it.is_quick or not given.quick)
        and (it.needs in (cases.RUNNING, cases.NOTHING) or not given.attach)
        and it.needs in (given.needs or cases.NEEDS)
        and any(part in it.name for part in given.filters or [""])
    ]


def play(name, run, cluster):
    """Returns the outcome in libtest's words."""
    began = time.monotonic()
    before = {it: it.log.stat().st_size for it in cluster.brokers if isinstance(it, Uringlog)}

    def logs():
        nodes = [*before, *(it for it in cluster.added if it.log.exists())]
        return [(it, it.said(before.get(it, 0))) for it in nodes]

    try:
        run(cluster)
        for node, said in logs():
            assert "panicked" not in said, f"{node} has panicked"
        outcome = "ok"
    except skips.Skipped as reason:
        skips.report(name, reason)
        outcome = "ignored"
    except Exception:  # noqa: BLE001 - the trace is the report
        traceback.print_exc()
        for node, said in logs():
            print(f"The end of {node.log}:\n{said[-3000:]}")
        outcome = "FAILED"
    seconds = time.monotonic() - began
    print(f"test {name} ... {outcome} <{seconds:.1f}s>", flush=True)
    return outcome


def run_in_turn(selected, cluster, given):
    for case in selected:
        try:
            yield play(case.name, case.run, cluster)
        finally:
            if given.attach or not sys.exc_info()[0]:
                cluster.clean_up()


def run_on_common_cluster(selected, given, work):
    """One controller serves all, while uringlog takes the place of more and more brokers."""
    apache, mixed, leading = (
        [it for it in selected if it.needs in kinds]
        for kinds in ((cases.RUNNING, cases.OWN), (cases.MIXED,), (cases.LEADING,))
    )
    layout = Layout() if apache or mixed else Layout(brokers=0, uringlogs=3)
    with Cluster(work, given.binary, layout, given.first_id) as cluster:
        cluster.attach(given.attach) if given.attach else cluster.start().place_internal_topics()
        yield from run_in_turn(apache, cluster, given)
        if mixed:
            cluster.become_mixed()
        yield from run_in_turn(mixed, cluster, given)
        if leading and layout.brokers:
            cluster.become_all_uringlog()
        yield from run_in_turn(leading, cluster, given)


def run_cases(given, work):
    """Those that need the common cluster come first, so that it is gone when the others run."""
    selected = chosen(given)
    if common := [it for it in selected if it.needs != cases.NOTHING]:
        yield from run_on_common_cluster(common, given, work / "common")
    for case in (it for it in selected if it.needs == cases.NOTHING):
        with Cluster(work / case.run.__name__, given.binary) as cluster:
            yield play(case.name, case.run, cluster)


def run_checker(given, work):
    given.minutes = given.minutes or 10
    is_passed = checker.passes(given, work, TieredRun if given.tiered else checker.Run)
    yield "ok" if is_passed else "FAILED"


def run_benchmark(given, work):
    def measure(cluster):
        benchmark.run(cluster, (given.minutes or 4) * 60, given.rate)

    with Cluster(work, given.binary, benchmark.LAYOUT) as cluster:
        yield play("the benchmark", measure, cluster.start())


def run_sample(_, work):
    samples.make(work, os.environ.get("KAFKA_VERSION", "4.3.1"))
    yield "ok"


def main():
    given = options()
    sys.stdout.reconfigure(line_buffering=True)
    if given.list:
        print("\n".join(it.name for it in chosen(given)))
        return 0
    if given.history:
        hosts.enter_namespaces()
    signal.signal(signal.SIGINT, lambda *_: sys.exit(128 + signal.SIGINT))
    modes = {run_sample: given.sample, run_benchmark: given.benchmark, run_checker: given.history}
    mode = next((mode for mode, is_chosen in modes.items() if is_chosen), run_cases)
    work, results = Path(tempfile.mkdtemp(prefix="uringlog-cluster-")), []
    try:
        results.extend(mode(given, work))
    except Exception:  # noqa: BLE001 - the Apache nodes have failed, and their logs are kept
        traceback.print_exc()
        results.append("FAILED")
    finally:
        if given.keep or "FAILED" in results:
            print(f"The nodes' directories and logs are in {work}")
        else:
            shutil.rmtree(work)
    skips.print_totals(Counter(results))
    return 0 if results and "FAILED" not in results else 1


if __name__ == "__main__":
    lib.main(main)
