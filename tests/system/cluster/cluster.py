"""A cluster on loopback, and the nodes and topics that a case adds to it."""

import itertools
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

from system.cluster import replicas
from system.cluster.admin import EARLIEST, Admin
from system.support import lib
from system.support.nodes import Apache, Attached, Member, Uringlog, kafka
from system.support.sharing import STATE_TOPIC

FIRST_CONTROLLER = 100
# Long enough that a busy machine fences nobody. A killed node waits this long to register again.
SESSION_MS = 6000
HEARTBEAT = "broker.heartbeat.interval.ms=1000"
# The controllers need the bounds too, because they check a group's settings.
SHARE_SETTINGS = (
    "share.coordinator.state.topic.num.partitions=3",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.max.record.lock.duration.ms=3600000",
    "group.share.max.session.timeout.ms=3600000",
    "group.share.max.delivery.count.limit=25",
)
CONTROLLER_SETTINGS = (
    *SHARE_SETTINGS,
    f"broker.session.timeout.ms={SESSION_MS}",
    "auto.leader.rebalance.enable=false",
    "remote.log.storage.system.enable=true",
)
BROKER_SETTINGS = (
    *SHARE_SETTINGS,
    HEARTBEAT,
    "initial.broker.registration.timeout.ms=300000",
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "replica.lag.time.max.ms=10000",
    "replica.fetch.backoff.ms=200",
    "offsets.topic.replication.factor=2",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.replication.factor=2",
    "transaction.state.log.num.partitions=3",
    "log.cleaner.dedupe.buffer.size=8000000",
    "log.cleaner.backoff.ms=500",
    "log.initial.task.delay.ms=1000",
)
# Of the uringlog nodes that are among a cluster's `brokers`.
LAG_MS = 6000
URINGLOG_SETTINGS = (
    *SHARE_SETTINGS,
    HEARTBEAT,
    "initial.broker.registration.timeout.ms=300000",
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    f"replica.lag.time.max.ms={LAG_MS}",
    "replica.fetch.backoff.ms=200",
    "offsets.topic.num.partitions=3",
    "transaction.state.log.num.partitions=3",
    "group.initial.rebalance.delay.ms=0",
    "log.cleaner.backoff.ms=500",
    "journal.bytes=8388608",
    # Comparisons read segments, which get the newest batches from the write cache only so often.
    "uringlog.sync.interval.ms=300",
)
OFFSETS, TRANSACTIONS = "__consumer_offsets", "__transaction_state"
INTERNAL_PARTITIONS = 3


@dataclass
class Layout:
    """`brokers` counts Apache's; `uringlogs` get the next ids. `environment` is for scripts/kafka:
    KAFKA_VERSION, KAFKA_FORMAT, ..."""

    controllers: int = 1
    brokers: int = 2
    uringlogs: int = 0
    controller_settings: tuple = ()
    broker_settings: tuple = ()
    uringlog_settings: tuple = ()
    uringlog_properties: tuple = ()
    uringlog_flags: dict = field(default_factory=dict)
    environment: dict = field(default_factory=dict)

    @property
    def controller_ids(self):
        return range(FIRST_CONTROLLER, FIRST_CONTROLLER + self.controllers)


class Cluster:
    """`controllers` and `brokers` outlast a case, unlike the nodes that it has `added`. Brokers
    have the ids 1, 2, ..."""

    def __init__(self, work, binary, layout=None, first_id=4):
        self.work = Path(work)
        self.binary = binary
        self.layout = layout or Layout()
        self.controllers, self.brokers = [], []
        self.admin = Admin(lambda: [it.address for it in self.brokers if it.can_answer()])
        self.ids = (it for it in itertools.count(first_id) if it not in self.layout.controller_ids)
        self.added, self.topics = [], []
        self.internal_assignment = None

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
        if self.controllers[1:]:
            # An Apache broker that sees the quorum's first leader replaced may cut the voters from
            # its log, and then finds no controller any more.
            for node in [it.launch() for it in self.controllers]:
                node.wait_until_ready()
        self.restore()
        return self

    def new_address(self, _):
        return f"127.0.0.1:{lib.free_port(8)}"

    def format(self):
        layout = self.layout
        ids = layout.controller_ids
        quorum = ",".join(f"{it}@{self.new_address(it)}" for it in ids)
        settings = [*CONTROLLER_SETTINGS, *layout.controller_settings]
        self.script("format-controllers", self.work, quorum, *settings)
        self.controllers = [Apache(self.work / str(it), layout.environment) for it in ids]
        for node_id in range(1, layout.brokers + 1):
            self.brokers.append(self.format_broker(node_id))
        for node_id in range(layout.brokers + 1, layout.brokers + layout.uringlogs + 1):
            self.brokers.append(self.uringlog_broker(node_id))

    def uringlog_broker(self, node_id):
        flags = {"join": self.quorum, "listen": self.new_address(node_id), "log-level": "info"}
        flags |= {"shards": 2, **self.layout.uringlog_flags}
        settings = [*URINGLOG_SETTINGS, *self.layout.uringlog_settings]
        node = Member(self.work / f"uringlog-{node_id}", node_id, self.binary, flags, settings)
        properties = self.layout.uringlog_properties
        return node.configure_by_file(properties) if properties else node

    def place_internal_topics(self):
        """Partition 0 is led by broker 1, and so on. Left to the controller, replicas would go to
        nodes that a case takes away again."""
        ids = [it.id for it in self.brokers]
        turns = [index % len(ids) for index in range(INTERNAL_PARTITIONS)]
        self.internal_assignment = [(ids[turn:] + ids[:turn])[:3] for turn in turns]
        configs = {"cleanup.policy": "compact", "min.insync.replicas": 2 if ids[2:] else 1}
        for topic in (OFFSETS, TRANSACTIONS):
            self.admin.create_topic(topic, self.internal_assignment, configs)
        self.restore_internal_topics()

    def restore_internal_topics(self):
        for topic in (OFFSETS, TRANSACTIONS):
            if [it.replicas for it in self.admin.partitions(topic)] != self.internal_assignment:
                self.admin.move(topic, self.internal_assignment)
            if any(it.leader != it.replicas[0] for it in self.admin.wait_for_isr(topic)):
                self.admin.elect(topic)
                self.admin.wait_for(topic, lambda it: it.leader == it.replicas[0], "an election")

    def become_mixed(self):
        """This and the next change a running cluster, which spares the start of a controller."""
        self.brokers.append(self.uringlog_broker(3))
        self.restore()
        self.place_internal_topics()

    def become_all_uringlog(self):
        for topic in (OFFSETS, TRANSACTIONS, STATE_TOPIC):
            self.admin.delete_topic(topic)
        third = self.brokers[2] if self.brokers[2:] else self.uringlog_broker(3).start()
        gone, self.brokers = self.brokers[:2], [third]
        for node in gone:
            node.kill()
            self.admin.unregister(node.id)
        self.brokers = [self.uringlog_broker(1), self.uringlog_broker(2), third]
        self.restore()
        self.place_internal_topics()

    def format_broker(self, node_id, *settings):
        work, address = self.work / str(node_id), self.new_address(node_id)
        given = [*BROKER_SETTINGS, *self.layout.broker_settings, *settings]
        given = [it.replace("{address}", address) for it in [f"broker.rack=rack-{node_id}", *given]]
        self.script("format-broker", work, f"{node_id}@{address}", self.controllers[0].work, *given)
        return Apache(work, self.layout.environment)

    def attach(self, top):
        """Takes the nodes that run in the folders below `top` instead of starting any."""
        for node in (Attached(it.parent) for it in sorted(Path(top).glob("*/server.properties"))):
            is_broker = node.settings["process.roles"] == "broker"
            (self.brokers if is_broker else self.controllers).append(node)
        return self

    def script(self, *arguments):
        """Runs scripts/kafka, and returns what it has printed."""
        return kafka(*arguments, **self.layout.environment)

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
        node = Member(self.work / f"uringlog-{node_id}", node_id, self.binary, flags, settings)
        self.added.append(node)
        return node

    def join(self, *settings, **flags):
        """A started node that the brokers know as unfenced."""
        node = self.uringlog(*settings, **flags).start()
        lib.wait_until(lambda: self.admin.is_unfenced(node.id), f"{node} to be unfenced")
        return node

    def topic(self, assignment, configs=None):
        """A new topic with a list of replicas for each partition. With a minimum ISR of 2, a
        broker stays eligible when a busy machine has fenced all."""
        name = lib.topic_name("topic")
        self.topics.append(name)
        self.admin.create_topic(name, assignment, {"min.insync.replicas": 2, **(configs or {})})
        return name

    def wait_until_equal(self, topic, node=None, start=0):
        """Waits until the node, or else every replica, has the leader's batches from `start` on in
        its segments, byte for byte."""

        def difference():
            partitions = enumerate(self.admin.partitions(topic))
            found = (self.difference(topic, *it, node, start) for it in partitions)
            return next(filter(None, found), None)

        what = f"{node or 'all replicas'} of {topic} to equal the leader"
        try:
            lib.wait_until(lambda: not difference(), what, pause=0.2)
        except TimeoutError as error:
            raise TimeoutError(f"{error}: {difference()}") from None

    def difference(self, topic, index, partition, node, start):
        def log_of(one):
            return [it for it in replicas.batches(one.folder(topic, index)) if it.last >= start]

        leader = self.leader(partition)
        if leader is None or not leader.can_answer():
            return f"partition {index} has no leader"
        # uringlog's segments lag behind its log, so two of them may agree on too little.
        end = self.admin.offset(topic, index)
        log = log_of(leader)
        stored = log[-1].last + 1 if log else max(start, self.admin.offset(topic, index, EARLIEST))
        if stored < end:
            return f"the segments of partition {index} end at {stored} at its leader, not at {end}"
        for one in [node] if node else map(self.node, partition.replicas):
            if one is not leader and (found := replicas.difference(log_of(one), log)):
                return f"partition {index} has at {one} {found}"
        return None

    def restore(self):
        """Has every controller and broker running, and every broker known to all as unfenced."""
        nodes = self.controllers + self.brokers
        for node in nodes:
            node.resume()
            if not node.is_running():
                node.launch()
        for node in (it for it in nodes if not it.can_answer()):
            node.wait_until_ready()
        for view in (self.admin.through(it.address) for it in self.brokers):
            lib.wait_until(
                lambda view=view: all(view.is_unfenced(it.id) for it in self.brokers),
                "unfenced brokers",
            )

    def clean_up(self):
        """Takes away what a case has added."""
        for node in self.added:
            node.kill()
        for node in (it for it in self.brokers if isinstance(it, Uringlog)):
            node.reset()
        self.restore()
        while self.topics:
            self.admin.delete_topic(self.topics.pop())
        if self.internal_assignment:
            self.restore_internal_topics()
        ours = {it.id for it in self.controllers + self.brokers}
        for node_id in {it.id for it in self.added} - ours:
            self.admin.unregister(node_id)
        self.added.clear()
        # A late request can create a deleted topic again, on a node that is gone. Only a
        # cluster of our own has an assignment, and an attached one may have other people's topics.
        if self.internal_assignment:
            prefixes = "topic-", STATE_TOPIC
            for topic in (it for it in self.admin.topics() if it.startswith(prefixes)):
                self.admin.delete_topic(topic)
