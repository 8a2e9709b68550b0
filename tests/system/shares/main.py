"""Tests share groups on a standalone broker, request by request."""

import tempfile
from pathlib import Path

from system.shares import benchmark
from system.shares.trial import Server, Trial
from system.support import cases, lib


def options():
    parser = cases.parser("share-tests", __doc__)
    parser.add_argument("--benchmark", action="store_true", help="only compare CPU time with Kafka")
    add = parser.add_argument_group("sizes of the benchmark").add_argument
    add("--records", type=int, default=500_000, help="the records of a turn (500000)")
    add("--warm-up-s", type=int, default=90, help="the length of Kafka's warm-up (90)")
    add("--rounds", type=int, default=5, help="the turns of each broker (5)")
    return parser.parse_args()


def body():
    arguments, chosen = options(), {"benchmark": benchmark.run}
    if not arguments.benchmark:
        chosen = cases.choose(__package__, arguments)
    work = Path(tempfile.mkdtemp(prefix="shares-"))
    with Server(work / "common", arguments.binary.resolve(), shards=2) as common:
        outcomes = cases.play_all(chosen, work, lambda folder: Trial(folder, arguments, common))
    return cases.finish(outcomes, work)


if __name__ == "__main__":
    lib.main(body)
