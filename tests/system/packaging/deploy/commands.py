"""Runs programs, and waits for conditions."""

import contextlib
import json
import re
import subprocess
import time
from pathlib import Path

TOP = Path(__file__).resolve().parents[4]
PACKAGING = TOP / "packaging"
WAIT_SECONDS_MAX = 600


def attempt(*command, stdin=""):
    return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=WAIT_SECONDS_MAX, check=False)


def run(*command, stdin=""):
    done = attempt(*command, stdin=stdin)
    assert done.returncode == 0, f"{' '.join(map(str, command))}: {done.stdout}{done.stderr}"
    return done.stdout


def refused(reason, *command):
    done = attempt(*command)
    assert done.returncode != 0, f"accepted: {command}"
    assert reason in done.stderr, f"{command} is not refused for '{reason}': {done.stderr}"


def until(what, condition):
    print(f"  {time.strftime('%T')} waiting until {what}", flush=True)
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while not condition():
        assert time.monotonic() < deadline, f"never true: {what}"
        time.sleep(1)


@contextlib.contextmanager
def serving(*command):
    with open(f"{command[0]}.log", "a") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield
        finally:
            process.kill()


class Records:
    """Numbered records in one topic, written and read by a command line that ends in `uringlog`."""

    def __init__(self, *uringlog):
        self.uringlog = uringlog
        self.count = 0
        run(*uringlog, "topic", "create", "numbers", "--partitions", "3")

    def write(self):
        lines = "".join(f"{it}:{it}\n" for it in range(self.count, self.count + 100))
        run(*self.uringlog, "produce", "numbers", "--no-create", "-K", ":", "--wait", "2m", stdin=lines)
        self.count += 100

    def check_replication(self):
        partitions = json.loads(run(*self.uringlog, "cluster", "--json"))["partitions"]
        assert [len(it["replicas"]) for it in partitions] == [3, 3, 3], partitions
        settings = run(*self.uringlog, "config", "describe", "brokers")
        assert re.search(r"min.insync.replicas\W+2\b", settings), settings

    def check(self):
        found = sorted(map(int, run(*self.uringlog, "consume", "numbers").split()))
        assert found == list(range(self.count)), f"{len(found)} records instead of {self.count}"
