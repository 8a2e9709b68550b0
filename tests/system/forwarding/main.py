"""Tests a gateway that forwards to Apache Kafka over a faulty link."""

import tempfile
from pathlib import Path

from system.forwarding import benchmark
from system.forwarding.trial import CommonHub, Trial
from system.support import cases, lib


def options():
    parser = cases.parser("forward-tests", __doc__)
    parser.add_argument("--seed", type=int, default=1, help="chooses records and faults (1)")
    parser.add_argument("--benchmark", action="store_true", help="only compare with MirrorMaker 2")
    add = parser.add_argument_group("sizes of the benchmark").add_argument
    add("--records", type=int, default=1_000_000, help="the records of the backlog (1000000)")
    add("--rounds", type=int, default=5, help="the turns of each forwarder (5)")
    return parser.parse_args()


def body():
    arguments = options()
    chosen = {"benchmark": benchmark.run}
    if not arguments.benchmark:
        chosen = cases.choose(__package__, arguments)
    work = Path(tempfile.mkdtemp(prefix="forwarding-"))
    with CommonHub(work / "hub") as common:
        outcomes = cases.play_all(chosen, work, lambda folder: Trial(folder, arguments, common))
    return cases.finish(outcomes, work)


if __name__ == "__main__":
    lib.main(body)
