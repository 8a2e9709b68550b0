"""Tests backups and tiered topics against a real object store on loopback."""

import shutil
import tempfile
from pathlib import Path

from system.bucket import benchmark, copy_sample, sample, tiered_sample
from system.bucket.proxy import Proxy
from system.bucket.store import Store
from system.bucket.trial import Trial
from system.support import cases, lib


def options():
    parser = cases.parser("bucket-tests", __doc__)
    parser.add_argument("--store", choices=("minio", "rclone"), default="minio")
    parser.add_argument("--sample", type=Path, metavar="FILE", help="only write a new sample")
    parser.add_argument("--tiered", action="store_true", help="make --sample one of tiered storage")
    parser.add_argument("--copy", action="store_true", help="make --sample the backup of a copy")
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
        if arguments.copy:
            make = copy_sample.make
        return {"sample": lambda trial: make(trial, arguments.sample)}
    if arguments.benchmark:
        return {"benchmark": benchmark.run}
    return cases.choose(__package__, arguments)


def body():
    arguments = options()
    chosen = chosen_cases(arguments)
    work = Path(tempfile.mkdtemp(prefix="bucket-"))
    with Store(work / "store", Path(shutil.which(arguments.store))) as store:
        proxy = Proxy(store.start())
        outcomes = cases.play_all(chosen, work, lambda folder: Trial(folder, arguments, proxy))
    return cases.finish(outcomes, work)


if __name__ == "__main__":
    lib.main(body)
