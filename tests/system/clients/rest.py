"""The HTTP port under real clients, and against its OpenAPI file and its page of the manual.

curl, syslog-ng and Telegraf write and Chromium's EventSource reads while the server is killed.
Telegraf takes part only where it is on the PATH; docs/dev/testing.md says how to build it.
"""

import argparse
import traceback
from pathlib import Path

from system.clients.over_http import (
    contract,
    following,
    manual,
    pages,
    record_browser,
    shippers,
)
from system.clients.over_http.world import World
from system.support import lib


def body(arguments):
    report = lib.Report("rest")
    with World(report, arguments) as world:
        for module in (contract, manual, pages, record_browser, following, shippers):
            # A warning during a check adds a name to the module.
            for name, check in list(vars(module).items()):
                if name.startswith("check_") and arguments.only in name:
                    try:
                        check(world)
                    except (OSError, RuntimeError, lib.Refused):
                        report.check(name, False, traceback.format_exc())
                    report.step(name)
    return report.finish()


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser(description=__doc__)
    PARSER.add_argument("--binary", required=True, type=Path, help="uringlog's binary")
    PARSER.add_argument("--engine", default="uring")
    PARSER.add_argument("--durability", default="device")
    PARSER.add_argument("--kills", type=int, default=3, help="how often the server is killed (3)")
    PARSER.add_argument("--records", type=int, help="ignored: the kills decide how many are sent")
    PARSER.add_argument("--only", default="", help="checks with this in their name")
    PARSER.add_argument("--work", required=True, type=Path, help="where its files stay")
    ARGUMENTS = PARSER.parse_args()
    lib.main(lambda: body(ARGUMENTS))
