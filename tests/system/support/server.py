"""Three kinds of servers that a client script cannot tell apart.

Each has `bootstrap`, `data_dirs`, `start()`, `kill()`, `stop()`, which returns the exit status, and
`restart()`, which kills a broker and starts it again.
"""

import itertools
import subprocess
import time
from pathlib import Path

from system.support import lib, locked
from system.support.nodes import Apache, Uringlog, kafka

# A start or an orderly stop takes under a second, but a test machine is loaded.
START_S, STOP_S = 30, 20
CONTROLLER_ID = 100
# A killed broker registers again only when its session is over. Leaders move only with a kill,
# because kafka-python's `end_offsets` asks a former leader again and again.
CONTROLLER_SETTINGS = ("broker.session.timeout.ms=5000", "auto.leader.rebalance.enable=false")
MEMBER_SETTINGS = (
    "broker.heartbeat.interval.ms=500",
    "initial.broker.registration.timeout.ms=300000",
    "default.replication.factor=3",
    "min.insync.replicas=2",
)


class Broker(Uringlog):
    """uringlog on a free port. A start waits only for the port, so clients may meet a recovery."""

    def __init__(self, work, binary, engine, durability, shards, settings=()):
        self.bootstrap = f"127.0.0.1:{lib.free_port(1)}"
        if locked.is_on():
            settings = [*locked.server_settings(self.bootstrap), *settings]
        flags = {"engine": engine, "durability": durability, "shards": shards}
        super().__init__(work, binary, {"listen": self.bootstrap, **flags}, settings)
        self.data_dirs = [self.data]

    def start(self):
        self.launch().wait_for_port()
        if locked.is_on():
            locked.let_in(self.binary, self.bootstrap)

    def restart(self):
        self.kill()
        self.launch().wait_for_port()

    def wait_for_port(self):
        def accept():
            assert self.is_running(), f"the server did not start: {self.said()[-3000:]}"
            return lib.accepts(self.port)

        lib.wait_until(accept, f"the port of the server in {self.work}", START_S, 0.01)

    def stop(self):
        try:
            return super().stop(STOP_S)
        except subprocess.TimeoutExpired:
            self.kill()
            return f"none after {STOP_S} s, killed"


class ThreeBrokers:
    """Three uringlog brokers under an Apache controller. Restarts take them in turn."""

    def __init__(self, work, binary, shards, settings=()):
        self.work, self.controller, self.brokers = Path(work), None, []
        self.quorum = f"127.0.0.1:{lib.free_port(1)}"
        for node_id in (1, 2, 3):
            given = [*MEMBER_SETTINGS, *settings]
            broker = Broker(self.work / str(node_id), binary, "auto", "device", shards, given)
            broker.flags |= {"join": self.quorum, "node-id": node_id}
            self.brokers.append(broker)
        self.bootstrap, self.log = self.brokers[0].bootstrap, self.brokers[0].log
        self.data_dirs = [it.data for it in self.brokers]
        self.victims = itertools.cycle(self.brokers)

    def start(self):
        settings = [*CONTROLLER_SETTINGS, *MEMBER_SETTINGS[2:]]
        kafka("format-controllers", self.work, f"{CONTROLLER_ID}@{self.quorum}", *settings)
        self.controller = Apache(self.work / str(CONTROLLER_ID))
        for node in (self.controller, *self.brokers):
            node.start()
        for broker in self.brokers:
            broker.wait_until_ready()

    def restart(self):
        victim = next(self.victims)
        victim.restart()
        victim.wait_until_ready()

    def stop(self):
        """Returns the first exit status that is not 0."""
        return next(filter(None, [it.stop() for it in self.brokers]), 0)

    def kill(self):
        for node in filter(None, (*self.brokers, self.controller)):
            node.kill()


class StockKafka:
    """A combined node of Apache Kafka and, in place of a second shard, a second broker."""

    def __init__(self, work, brokers=2, settings=()):
        self.work = Path(work)
        self.settings = list(settings)
        self.port = lib.free_port(brokers)
        self.bootstrap = f"127.0.0.1:{self.port}"
        self.dirs = [self.work / f"broker-{i}" for i in range(brokers)]
        self.data_dirs = [it / "data" for it in self.dirs]
        self.data = self.data_dirs[0]

    def start(self):
        kafka("start", self.dirs[0], self.port, *self.settings)
        for i, directory in enumerate(self.dirs[1:], 1):
            kafka("join", directory, self.port + i, self.dirs[0], *self.settings)

    def restart(self):
        kafka("kill", self.dirs[-1])
        time.sleep(1)
        kafka("start", self.dirs[-1], self.port + len(self.dirs) - 1)

    def stop(self):
        for directory in reversed(self.dirs):
            kafka("stop", directory)
        return 0

    def kill(self):
        for directory in self.dirs:
            if (directory / "pid").exists():
                kafka("kill", directory)
