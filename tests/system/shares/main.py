"""Tests share groups on a standalone broker, request by request."""

import tempfile
from pathlib import Path

from system.shares.trial import Server, Trial
from system.support import cases, lib


def body():
    arguments = cases.parser("share-tests", __doc__).parse_args()
    chosen = cases.choose(__package__, arguments)
    work = Path(tempfile.mkdtemp(prefix="shares-"))
    with Server(work / "common", arguments.binary.resolve(), shards=2) as common:
        outcomes = cases.play_all(chosen, work, lambda folder: Trial(folder, arguments, common))
    return cases.finish(outcomes, work)


if __name__ == "__main__":
    lib.main(body)
