"""A cluster on loopback, and the nodes and topics that a case adds to it."""

import itertools
import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

import lib
import replicas
from admin import Admin
from nodes import Apache, Attached, Uringlog

FIRST_CONTROLLER = 100
# Long enough that a busy machine fences nobody. A killed node waits this long to register again.
SESSION_MS = 6000
HEARTBEAT = "broker.heartbeat.interval.ms=1000"
CONTROLLER_SETTINGS = (
    f"broker.session.timeout.ms={SESSION_MS}",
    "auto.leader.rebalance.enable=false",
)
BROKER_SETTINGS = (
    HEARTBEAT,
    "initial.broker.registration.timeout.ms=300000",
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "replica.lag.time.max.ms=10000",
    "replica.fetch.backoff.ms=200",
    "offsets.topic.replication.factor=2",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.replication.factor=2",
    "transaction.state.log.num.partitions=2",
    "log.cleaner.dedupe.buffer.size=8000000",
    "log.cleaner.backoff.ms=500",
    "log.initial.task.delay.ms=1000",
)


@dataclass
class Layout:
    """Of the Apache nodes. `environment` is for scripts/kafka: KAFKA_VERSION, KAFKA_FORMAT, ..."""

    controllers: int = 1
    brokers: int = 2
    controller_settings: tuple = ()
    broker_settings: tuple = ()
    environment: dict = field(default_factory=dict)


class Cluster:
    """`controllers` and `brokers` are lists of Apache nodes; brokers have the ids 1, 2, ..."""

    def __init__(self, work, binary, layout=None, first_id=4):
        self.work = Path(work)
        self.binary = binary
        self.layout = layout or Layout()
        self.controllers, self.brokers = [], []
        self.admin = Admin(lambda: [it.address for it in self.brokers if it.can_answer()])
        self.ids = itertools.count(first_id)
        self.added, self.topics = [], []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for node in self.added + self.brokers + self.controllers:
            node.kill()

    def another(self, name, **layout):
        """A second cluster, not started, for a `with` statement."""
        return Cluster(self.work / name, self.binary, Layout(**layout))

    def start(self):
        self.format()
        self.restore()
        return self

    def format(self):
        layout = self.layout
        ids = range(FIRST_CONTROLLER, FIRST_CONTROLLER + layout.controllers)
        ports = {it: lib.free_port(1) for it in ids}
        quorum = ",".join(f"{it}@{port}" for it, port in ports.items())
        settings = [*CONTROLLER_SETTINGS, *layout.controller_settings]
        self.script("format-controllers", self.work, quorum, *settings)
        self.controllers = [Apache(self.work / str(it), layout.environment) for it in ids]
        for node_id in range(1, layout.brokers + 1):
            self.brokers.append(self.format_broker(node_id))

    def format_broker(self, node_id, *settings):
        work, port = self.work / str(node_id), lib.free_port(1)
        given = [*BROKER_SETTINGS, *self.layout.broker_settings, *settings]
        given = [it.replace("{port}", str(port)) for it in [f"broker.rack=rack-{node_id}", *given]]
        self.script("format-broker", work, f"{node_id}@{port}", self.controllers[0].work, *given)
        return Apache(work, self.layout.environment)

    def attach(self, top):
        """Takes the nodes that run in the folders below `top` instead of starting any."""
        for node in (Attached(it.parent) for it in sorted(Path(top).glob("*/server.properties"))):
            is_broker = node.settings["process.roles"] == "broker"
            (self.brokers if is_broker else self.controllers).append(node)
        return self

    def script(self, *arguments):
        """Runs scripts/kafka, and returns what it has printed."""
        command = [lib.KAFKA, *map(str, arguments)]
        done = lib.run(command, env=os.environ | self.layout.environment)
        assert done.returncode == 0, f"{command}: {(done.stdout + done.stderr).decode()[-3000:]}"
        return done.stdout.decode()

    def command(self, *arguments):
        """Runs one of uringlog's commands, and returns what it has printed."""
        command = [self.binary, *map(str, arguments)]
        return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout

    @property
    def quorum(self):
        return ",".join(it.address for it in self.controllers)

    @property
    def bootstrap(self):
        return ",".join(it.address for it in self.brokers)

    def node(self, node_id):
        return next(it for it in self.controllers + self.brokers + self.added if it.id == node_id)

    def leader(self, partition):
        return self.node(partition.leader) if partition.leader >= 0 else None

    def uringlog(self, *settings, **flags):
        """A node with a new id and directory, not started: `uringlog("a=b", shards=2).start()`."""
        node_id = next(self.ids)
        flags = {"join": self.quorum, **flags}
        settings = [HEARTBEAT, *settings]
        node = Uringlog(self.work / f"uringlog-{node_id}", node_id, self.binary, flags, settings)
        self.added.append(node)
        return node

    def join(self, *settings, **flags):
        """A started node that the Apache brokers know as unfenced."""
        node = self.uringlog(*settings, **flags).start()
        lib.wait_until(lambda: self.admin.is_unfenced(node.id), f"{node} to be unfenced")
        return node

    def topic(self, assignment, configs=None):
        """A new topic with a list of replicas for each partition. With a minimum ISR of 2, an
        Apache broker stays eligible when a busy machine has fenced both."""
        name = lib.topic_name("topic")
        self.topics.append(name)
        self.admin.create_topic(name, assignment, {"min.insync.replicas": 2, **(configs or {})})
        return name

    def wait_until_equal(self, topic, node, start=0):
        """Waits until the node has the leader's batches from `start` on, byte for byte."""

        def difference():
            for index, partition in enumerate(self.admin.partitions(topic)):
                if not isinstance(self.leader(partition), Apache):
                    return f"partition {index} has no Apache leader"
                logs = [
                    [it for it in replicas.batches(one.folder(topic, index)) if it.last >= start]
                    for one in (node, self.leader(partition))
                ]
                if found := replicas.difference(*logs):
                    return f"partition {index} has {found}"
            return None

        try:
            lib.wait_until(lambda: not difference(), f"{node} to equal the leader", pause=0.2)
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {difference()}") from None

    def restore(self):
        """Has every Apache node running and unfenced."""
        apache = self.controllers + self.brokers
        for node in apache:
            node.resume()
            if not node.is_running():
                node.launch()
        for node in (it for it in apache if not it.can_answer()):
            node.wait_until_ready()
        lib.wait_until(
            lambda: all(self.admin.is_unfenced(it.id) for it in self.brokers), "unfenced brokers"
        )

    def clean_up(self):
        """Takes away what a case has added."""
        for node in self.added:
            node.kill()
        self.restore()
        while self.topics:
            self.admin.delete_topic(self.topics.pop())
        ours = {it.id for it in self.controllers + self.brokers}
        for node_id in {it.id for it in self.added} - ours:
            self.admin.unregister(node_id)
        self.added.clear()
