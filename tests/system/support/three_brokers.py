"""Three uringlog brokers under an Apache controller, with the face of those in `server.py`."""

import subprocess
import sys
import time
from pathlib import Path

from system.support import lib, server

CONTROLLER_ID = 100
# A killed broker registers again only when its session is over. Leaders move only with a kill,
# because kafka-python's `end_offsets` asks a former leader again and again.
CONTROLLER_SETTINGS = ("broker.session.timeout.ms=5000", "auto.leader.rebalance.enable=false")
SETTINGS = (
    "broker.heartbeat.interval.ms=500",
    "initial.broker.registration.timeout.ms=300000",
    "default.replication.factor=3",
    "min.insync.replicas=2",
)


class Cluster:
    """`restart_command` kills another broker each time."""

    def __init__(self, work, binary, shards, settings=()):
        self.work = Path(work)
        self.controller = self.work / str(CONTROLLER_ID)
        self.controller_port = lib.free_port(1)
        self.brokers = []
        for node_id in (1, 2, 3):
            given = [*SETTINGS, *settings]
            broker = server.Uringlog(self.work / str(node_id), binary, "auto", "device", shards, given)
            broker.join(f"127.0.0.1:{self.controller_port}", node_id)
            self.brokers.append(broker)
        self.bootstrap = self.brokers[0].bootstrap
        self.log = self.brokers[0].log
        self.dirs = [it.data for it in self.brokers]
        self.restart_command = f"{sys.executable} {__file__} {self.work}"

    def start(self):
        began = time.monotonic()
        self.work.mkdir(parents=True, exist_ok=True)
        quorum = f"{CONTROLLER_ID}@{self.controller_port}"
        self.kafka("format-controllers", self.work, quorum, *CONTROLLER_SETTINGS, *SETTINGS[2:])
        self.kafka("up", self.controller)
        for broker in self.brokers:
            broker.start()
            (broker.work / "restart").write_text(broker.restart_command)
        for broker in self.brokers:
            wait_until_ready(broker.work, 1)
        return time.monotonic() - began

    def stop(self):
        """The first exit status that is not 0, and the seconds of the slowest stop."""
        ends = [it.stop() for it in self.brokers]
        return next((it for it, _ in ends if it != 0), 0), max(it for _, it in ends)

    def kill(self):
        for broker in self.brokers:
            broker.kill()
        if (self.controller / "pid").exists():
            self.kafka("kill", self.controller)

    def kafka(self, *arguments):
        # The controller inherits stdout: a pipe would never close.
        with open(self.work / "kafka.log", "ab") as log:
            command = [lib.KAFKA, *map(str, arguments)]
            subprocess.run(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL, check=True)


def starts(work):
    return (work / "server.log").read_text(errors="replace").count("ready:")


def wait_until_ready(work, count):
    lib.wait_until(lambda: starts(work) >= count, f"the broker in {work} to be ready", pause=0.1)


def restart_one(top):
    work = min((top / it for it in "123"), key=starts)
    before = starts(work)
    subprocess.run((work / "restart").read_text(), shell=True, check=True)
    wait_until_ready(work, before + 1)


if __name__ == "__main__":
    restart_one(Path(sys.argv[1]))
