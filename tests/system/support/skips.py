"""Reports cases that this host cannot run, and prints a suite's last line."""

import os


class Skipped(Exception):
    """This host cannot run the case."""


def report(name, reason):
    """`scripts/test` counts the lines of the file TEST_SKIPS. The suite must not count the case as passed."""
    reason = " ".join(str(reason).split())
    print(f"skipped: {name}: {reason}", flush=True)
    if path := os.environ.get("TEST_SKIPS"):
        with open(path, "a") as file:
            file.write(f"{name}\t{reason}\n")


def print_totals(outcomes):
    """`outcomes` counts libtest's words: ok, FAILED and ignored."""
    skipped = f", {outcomes['ignored']} skipped" if outcomes["ignored"] else ""
    print(f"{outcomes['ok']} passed, {outcomes['FAILED']} failed{skipped}")
