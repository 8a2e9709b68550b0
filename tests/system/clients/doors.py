"""Listeners, TLS, SASL and limits of connections, byte by byte, on a server of its own.

With --stock the same checks run against Apache Kafka. Where the two differ by design, a check
names both answers (`kafka=`); what Kafka has no counterpart of is marked `@ours`.
"""

import argparse
import tempfile
import traceback
from pathlib import Path

from system.clients.security import (
    commands,
    limits,
    listeners,
    oauth,
    rest,
    sasl,
    stores,
    tls,
    trust,
)
from system.clients.security.world import RECORDS_DEFAULT, World
from system.support import lib


def body(arguments):
    report = lib.Report("doors")
    world = World(report, Path(tempfile.mkdtemp(dir=arguments.work)), arguments)
    try:
        world.start()
        for module in (listeners, tls, stores, trust, sasl, oauth, limits, commands, rest):
            for name, check in list(vars(module).items()):
                is_possible = not (arguments.stock and hasattr(check, "is_ours"))
                if name.startswith("check_") and arguments.only in name and is_possible:
                    try:
                        check(world)
                    except (OSError, AssertionError, lib.Refused):
                        report.check(name, False, traceback.format_exc())
                    report.step(name)
    finally:
        world.end()
    return report.finish()


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser(description=__doc__)
    PARSER.add_argument("--binary", required=True, type=Path, help="uringlog's binary")
    PARSER.add_argument("--stock", action="store_true")
    PARSER.add_argument("--engine", default="uring")
    PARSER.add_argument("--durability", default="page-cache")
    PARSER.add_argument(
        "--records",
        type=int,
        default=RECORDS_DEFAULT,
        help="kilobytes sent over TLS; below the default, tables alternate between TLS versions",
    )
    PARSER.add_argument("--only", default="", help="checks with this in their name")
    PARSER.add_argument("--work", required=True, help="where its files stay")
    ARGUMENTS = PARSER.parse_args()
    lib.main(lambda: body(ARGUMENTS))
