"""`uringlog backup` again and again into one directory, under load, and a restore after each run.

The server has two shards, and rolls, expires, compacts and deletes under backup_load.py. Runs are
plain, throttled or killed; the server is killed before or during some, and stopped before the last.
After each the destination is restored, verified, served and checked by backup_history.py. After a
run that did not finish, the backup before it must be whole.
"""

import argparse
import itertools
import json
import random
import re
import shutil
import subprocess
import tempfile
import time
from collections import Counter
from pathlib import Path

from system.backups import backup_history, backup_load
from system.support import lib, server
from system.versus_kafka import take_back

AUTHORIZER = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
)
RESTORED = (*AUTHORIZER, "journal.bytes=4194304")
LOADED = (
    *RESTORED,
    "auto.create.topics.enable=false",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=2",
    "group.initial.rebalance.delay.ms=0",
    "log.roll.ms=3000",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=100",
    "log.segment.delete.delay.ms=0",
    "log.cleaner.backoff.ms=100",
    "log.cleaner.dedupe.buffer.size=4194304",
    "metadata.log.max.record.bytes.between.snapshots=2000",
)
THROTTLE = ("--rate", "1MB")
# The short form has each once, in this order.
KINDS = ("plain", "killed", "throttled", "throttled and killed", "server killed", "server down")
LEFTOVER = re.compile(r"/(passing-\d+-\d): no topic of this broker")
LEFTOVER_ADVICE = "to take such records over"


class Backups:
    def __init__(self, report, arguments, work):
        self.report, self.arguments, self.work = report, arguments, work
        self.binary, self.random = str(arguments.binary), random.Random(arguments.seed)
        self.server = self.broker("server", 2, LOADED)
        self.restorer = self.broker("restored", 1, RESTORED)
        self.load = backup_load.Load(self.binary, self.server.bootstrap)
        self.destination = work / "backup"
        # The load's progress before the last run that finished.
        self.floor = None
        # How long the last finished run took, by whether it was throttled.
        self.seconds = {}
        self.seen = Counter()

    def broker(self, name, shards, settings):
        engine, durability = self.arguments.engine, self.arguments.durability
        return server.Broker(self.work / name, self.binary, engine, durability, shards, settings)

    def await_progress(self):
        """No run, finished or killed, may hold up a writer or retention afterwards."""

        def state():
            ends = lib.run([self.binary, "topic", "describe", "brief", "--json", *self.address()])
            [topic] = json.loads(ends.stdout)
            return (*self.load.progress(), topic["partitions"][0]["log_start_offset"])

        before = state()
        lib.wait_until(
            lambda: all(old < new for old, new in zip(before, state(), strict=True)),
            "every writer and retention to go on",
            pause=0.2,
        )

    def address(self):
        return ("-b", self.server.bootstrap)

    def back_up(self, name, is_throttled=False, interrupt=None):
        """Whether the run finished. `interrupt` gets its process at a random moment."""
        floor, began = self.load.progress(), time.monotonic()
        command = [self.binary, "backup", self.server.data, self.destination]
        command += THROTTLE if is_throttled else ()
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            try:
                if interrupt:
                    usual = self.seconds.get(is_throttled, self.seconds[False])
                    time.sleep(self.random.uniform(0.1, 0.9) * usual)
                    interrupt(process)
                said = process.communicate(timeout=lib.DEADLINE_S * 5)[0].decode(errors="replace")
            finally:
                process.kill()
        if process.returncode == 0:
            self.floor = floor
            self.seconds[is_throttled] = time.monotonic() - began
        # Only a run that was interrupted may fail: by the signal, or with a message.
        allowed = (0, 1, -9) if interrupt else (0,)
        self.report.check(f"{name}: the exit status", process.returncode in allowed, said[-2000:])
        is_refused = "--accept-loss" in said
        self.report.check(f"{name}: no loss is suspected", not is_refused, said[-2000:])
        return process.returncode == 0

    def run(self, name, kind):
        self.await_progress()
        if kind == "server down":
            self.server.kill()
            self.back_up(name)
            self.server.start()
        elif kind == "server killed":
            self.back_up(name, True, lambda _: self.server.kill())
            self.server.start()
        elif kind.endswith("killed"):
            # A run that was over before its kill makes the next kill come sooner.
            while self.back_up(name, "throttled" in kind, subprocess.Popen.kill):
                self.seconds = {it: seconds / 2 for it, seconds in self.seconds.items()}
        else:
            self.back_up(name, "throttled" in kind)
        # The check gets most of the CPU.
        self.load.pause_s = 0.1
        self.restore(name)
        self.load.pause_s = 0

    def copy(self):
        shutil.rmtree(self.restorer.work, ignore_errors=True)
        self.restorer.work.mkdir()
        restore = [self.binary, "restore", "--quiet", self.destination, self.restorer.data]
        subprocess.run(restore, check=True, stdout=subprocess.DEVNULL)

    def restore(self, name):
        self.copy()
        take_back.check_verify(self.report, name, self.restorer)
        self.restorer.start()
        self.check_history(name, self.restorer.bootstrap)
        self.report.equal(f"{name}: the exit status of its server", self.restorer.stop(), 0)
        lines = self.restorer.log.read_text().splitlines()
        # The low limit of this topic is deliberate.
        lines = [line for line in lines if "topic brief: retention.bytes=50000 counts" not in line]
        loud = [it for it in lines if any(word in it for word in ("not clean", "WARN", "ERROR"))]
        loud = self.without_leftovers(loud)
        self.report.equal(f"{name}: it starts as cleanly stopped, without warnings", loud, [])

    def without_leftovers(self, warnings):
        """Drops the warnings about folders that the original has named as well.

        A kill in the middle of a topic's deletion leaves its folders, and a copy has them too.
        """
        leftovers = set(LEFTOVER.findall(self.server.log.read_text()))
        kept = [line for line in warnings if leftovers.isdisjoint(LEFTOVER.findall(line))]
        if kept == warnings:
            return warnings
        return [line for line in kept if LEFTOVER_ADVICE not in line]

    def restore_in_kafka(self, name):
        self.copy()
        kafka = take_back.Kafka(self.restorer.work / "kafka", self.restorer.data)
        kafka.prepare()
        with open(kafka.work / "server.properties", "a") as properties:
            properties.writelines(f"{it}\n" for it in AUTHORIZER)
        try:
            kafka.start()
            self.check_history(name, kafka.bootstrap)
            take_back.check_log(self.report, name, kafka, repairs=False)
        finally:
            if kafka.is_up():
                kafka.end("kill")

    def check_history(self, name, bootstrap):
        restored = backup_history.Restored(self.report, name, self.binary, bootstrap)
        found = backup_history.check(restored, self.floor)
        self.seen.update(found)
        self.report.step(f"{name}: {', '.join(f'{count} {it}' for it, count in found.items())}")

    def kinds(self):
        ends_at = time.monotonic() + 60 * self.arguments.minutes
        yield from KINDS
        while time.monotonic() < ends_at:
            if self.random.random() < 0.2:
                self.load.restart_copier(self.random.randrange(backup_load.COPIERS))
            yield self.random.choice(KINDS)

    def play(self):
        self.server.start()
        self.load.start()
        for number, kind in zip(itertools.count(1), self.kinds()):
            self.run(f"run {number}, {kind}", kind)
            if self.report.failed:
                return
        if self.arguments.kafka:
            self.await_progress()
            self.back_up("for Kafka")
        self.load.end()
        self.report.equal("the server's exit status", self.server.stop(), 0)
        if self.arguments.kafka:
            self.restore_in_kafka("in Kafka")
        self.back_up("server stopped")
        self.restore("server stopped")
        never = [it for it in ("copied", "expired", "compacted") if not self.seen[it]]
        self.report.equal("what the load never got to in any backup", never, [])


def body(arguments):
    report = lib.Report("backups")
    work = Path(tempfile.mkdtemp(prefix="backups-", dir=arguments.work))
    backups = Backups(report, arguments, work)
    try:
        backups.play()
    finally:
        backups.load.end()
        backups.server.kill()
        backups.restorer.kill()
    if report.failed:
        print(f"seed {arguments.seed}; kept: {work}")
    else:
        shutil.rmtree(work)
    return report.finish()


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser("scripts/test backups", description=__doc__)
    PARSER.add_argument("--binary", required=True, type=Path, help="uringlog's binary")
    PARSER.add_argument("--engine", default="auto")
    PARSER.add_argument("--durability", default="device")
    PARSER.add_argument("--minutes", type=float, default=0, help="go on with random runs so long")
    PARSER.add_argument("--seed", type=int, default=1)
    PARSER.add_argument("--kafka", action="store_true", help="have Kafka serve a backup too")
    PARSER.add_argument("--records", help="ignored; the matrix gives it to every script")
    PARSER.add_argument("--work", help="where its files are made")
    ARGUMENTS = PARSER.parse_args()
    lib.main(lambda: body(ARGUMENTS))
