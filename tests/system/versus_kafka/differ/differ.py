"""The same requests to a stock Kafka and to uringlog, all keys and versions, answers compared.

  --binary PATH [--out DIR]    asks both and writes results/differ.md
  --table DIR                  writes it from the answers that a run has left there
  --acls ...                   the same with an authorizer: results/differ-acls.md

Leaves DIR/differ.jsonl (every answer of both). Differences that explained.json gives a reason for
are counted; any other is listed and makes the exit status 1. A rule there is a reason, the path of
the difference, and what else has to match: all but the reason are regular expressions for the whole.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
from collections import Counter, defaultdict
from pathlib import Path

from system.support import lib, server
from system.versus_kafka.differ import program, rights, shares

HERE = Path(__file__).resolve().parent
RESULTS = lib.ROOT / "results" / "differ.md"
HEAD = """# The same requests to Kafka and to uringlog

Made by `scripts/test differ`: {count} requests, every key and version of the table that Kafka 4.3.1 advertises (but for
what is not offered here), the same bytes to a stock broker and to uringlog (page-cache mode); Kafka's own
classes decode both answers. "A version too many" is asked as well. What differs between any two clusters (ids,
addresses, times, sizes of disks) is compared only for being there. Reasons stand in `tests/system/versus_kafka/differ/explained.json`,
each with the fields that it is for.
"""
HEAD_OF_ACLS = """# The same requests with the same ACLs to Kafka and to uringlog

Made by `scripts/test differ --acls`: {count} requests to Kafka 4.3.1 with StandardAuthorizer and to
uringlog, each case at every version and by each client of `tests/system/versus_kafka/differ/rights.py`.
Answers are compared as [without an authorizer](differ.md).
"""
# Those that scripts/kafka gives its broker.
SETTINGS = (
    "offsets.topic.num.partitions=4",
    "transaction.state.log.num.partitions=4",
    "group.initial.rebalance.delay.ms=0",
)
# The records are years old: retention would delete them in the middle of a case.
OF_BOTH = ("log.initial.task.delay.ms=86400000", *shares.SETTINGS)
SHOWN = 100


def rules():
    found = json.loads((HERE / "explained.json").read_text())
    for rule in found:
        if not {"path", "reason"} <= set(rule) or len(rule) < 3:
            sys.exit(f"explained.json: a rule wants a path, a reason and what it is about: {rule}")
    return [
        {key: re.compile(value) if key != "reason" else value for key, value in rule.items()}
        for rule in found
    ]


def reason(line, difference, explained):
    """Why this difference is as it should be, or None."""
    about = {"api": line["api"], "version": str(line["version"]), "case": line["case"]}
    about |= difference
    for rule in explained:
        if all(rule[key].fullmatch(str(about[key])) for key in rule if key != "reason"):
            return rule["reason"]
    return None


def compared(lines):
    """For each API a count of answers by how they compare; all reasons with their counts; what has
    none, as (line, difference)."""
    explained = rules()
    rows, reasons, unexplained = defaultdict(Counter), Counter(), []
    for line in lines:
        why = [(it, reason(line, it, explained)) for it in line["differences"]]
        reasons.update({text for _, text in why if text})
        missing = [(line, it) for it, text in why if text is None]
        unexplained += missing
        kind = "unexplained" if missing else "explained" if why else "same"
        rows[(line["key"], line["api"])][kind] += 1
    return rows, reasons, unexplained


def told(line, it):
    kafka, ours = (it[side][:SHOWN] or "nothing" for side in ("kafka", "uringlog"))
    about = f"{line['api']} {line['version']}, {line['case']}"
    return f"{about}: {it['path']} is {kafka} of Kafka, {ours} here"


def row(*cells):
    return "| " + " | ".join(map(str, cells)) + " |"


def write_table(lines, acls, about):
    rows, reasons, unexplained = compared(lines)
    versions = defaultdict(set)
    for line in lines:
        versions[line["key"]].add(line["version"])
    out = [(HEAD_OF_ACLS if acls else HEAD).format(count=f"{len(lines):,}"), about + "\n"]
    out += [row("key", "API", "versions", "answers", "same", "differ as explained", "differ")]
    out += ["|---|---|---|---|---|---|---|"]
    kinds = ("same", "explained", "unexplained")
    for (key, name), counts in sorted(rows.items()):
        asked = f"{min(versions[key])}-{max(versions[key])}"
        out.append(row(key, name, asked, sum(counts.values()), *(counts[it] for it in kinds)))
    total = sum(rows.values(), Counter())
    out.append(row("", "all", "", sum(total.values()), *(total[it] for it in kinds)))
    out += ["", row("answers", "why they differ"), "|---|---|"]
    often = sorted(reasons.items(), key=lambda it: (-it[1], it))
    out += [row(count, text) for text, count in often]
    out += ["", "What has no reason:" if unexplained else "Nothing differs without a reason."]
    out += ["", *(f"- {told(*it)}" for it in unexplained)] if unexplained else []
    (RESULTS.with_stem("differ-acls") if acls else RESULTS).write_text("\n".join(out) + "\n")
    return unexplained


def run(work, binary, out, shards, acls):
    more, cases = (rights.SETTINGS, rights.cases()) if acls else ((), program.CASES + shares.cases())
    more += OF_BOTH
    ours = server.Broker(work / "ours", binary, "auto", "page-cache", shards, SETTINGS + more)
    stock = server.StockKafka(work / "kafka", 1, more)
    (work / "program.json").write_text(json.dumps(cases))
    try:
        stock.start()
        ours.start()
        subprocess.run(
            [lib.KAFKA, "java", HERE / "Differ.java", str(stock.port), str(ours.port),
             work / "program.json", out],
            check=True,
        )
    finally:
        ours.kill()
        stock.kill()


def main():
    parser = argparse.ArgumentParser(
        prog="scripts/test differ",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--binary", type=Path, help="uringlog's binary")
    parser.add_argument("--shards", type=int, default=4)
    parser.add_argument("--out", type=Path, help="where the answers are left")
    parser.add_argument("--table", type=Path, metavar="DIR", help="asks nobody")
    parser.add_argument("--acls", action="store_true", help="both brokers have an authorizer")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as work:
        out = (arguments.table or arguments.out or Path(work)) / "differ.jsonl"
        if not arguments.table:
            out.parent.mkdir(parents=True, exist_ok=True)
            run(Path(work), arguments.binary, out, arguments.shards, arguments.acls)
            version = subprocess.check_output([arguments.binary, "--version"], text=True).strip()
            out.with_suffix(".txt").write_text(f"Run with {version} and `--shards {arguments.shards}`.")
        about = out.with_suffix(".txt").read_text()
        lines = [json.loads(it) for it in out.read_text().splitlines()]
    unexplained = write_table(lines, arguments.acls, about)
    for it in unexplained:
        print(f"unexplained: {told(*it)}", file=sys.stderr)
    failed = len({id(line) for line, _ in unexplained})
    print(f"{len(lines) - failed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    lib.main(main)
