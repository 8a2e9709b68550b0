"""The Python program of docs/tour.md, as written, against a new server with default settings."""

import argparse
import re
import sys
from pathlib import Path

from system.support import lib, server

EXAMPLE = re.compile(r"```python\n(.*?)```\n\n```text\n(.*?)```", re.DOTALL)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", required=True)
    parser.add_argument("--work", type=Path, required=True)
    parser.add_argument("--engine", default="uring")
    parser.add_argument("--durability", default="device")
    parser.add_argument("--records", help="has no effect here")
    arguments = parser.parse_args()
    report = lib.Report("tour")
    ((program, shown),) = EXAMPLE.findall((lib.ROOT / "docs" / "tour.md").read_text())
    origin = (arguments.binary, arguments.engine, arguments.durability)
    broker = server.Broker(arguments.work / "server", *origin, 1)
    try:
        broker.start()
        program = program.replace("127.0.0.1:9092", broker.bootstrap)
        printed = lib.run([sys.executable, "-c", program]).stdout.decode()
        report.equal("the program's output", printed, shown)
    finally:
        broker.kill()
    return report.finish()


if __name__ == "__main__":
    lib.main(main)
