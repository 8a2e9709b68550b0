"""The gateway and the hubs, with the requests that the cases send to them."""

import re
import urllib.request

from system.forwarding.relay import GATEWAY_HOST, Relay
from system.support import fetching, lib, protocol, raw, reading
from system.support.cases import equal
from system.support.nodes import Apache, Uringlog, kafka

GROUP = "uringlog-forward"
CLUSTER_ID = "aHViLW9mLXRoZS10ZXN0cw"
TOPIC_RESOURCE, SET = 2, 0
LITERAL, ALL, READ, DENY, ALLOW = 3, 2, 3, 2, 3
# A topic without ACLs is open to all, and producers with old records are forgotten at once.
HUB_SETTINGS = (
    "auto.create.topics.enable=false",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
    "producer.id.expiration.check.interval.ms=100",
)
SMALL_FILES = (
    "journal.bytes=4194304",
    "uringlog.reserve.bytes=0",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=1",
)


def free_address():
    return f"127.0.0.1:{lib.free_port(1)}"


def forwarding(**settings):
    """`topic_prefix="a."` stands for the setting `uringlog.forward.topic.prefix=a.`."""
    return [f"uringlog.forward.{name.replace('_', '.')}={it}" for name, it in settings.items()]


class Topics:
    """Requests to the plaintext listener at `self.address`, which no relay disturbs."""

    def ask(self, api, version, **fields):
        return protocol.ask(self.address, api, version, lib.DEADLINE_S, **fields)

    def create(self, topic, partitions=1, configs=None):
        listed = [{"Name": name, "Value": str(value)} for name, value in (configs or {}).items()]
        asked = {"Name": topic, "NumPartitions": partitions, "ReplicationFactor": -1}
        answer = self.ask("CreateTopics", 7, Topics=[asked | {"Configs": listed}])
        equal(answer.Topics[0].ErrorCode, 0)
        self.wait_for_partitions(topic, partitions)

    def grow(self, topic, partitions):
        asked = {"Name": topic, "Count": partitions, "Assignments": None}
        answer = self.ask("CreatePartitions", 3, Topics=[asked], TimeoutMs=60_000)
        equal(answer.Results[0].ErrorCode, 0)
        self.wait_for_partitions(topic, partitions)

    def delete(self, topic):
        answer = self.ask("DeleteTopics", 5, TopicNames=[topic], TimeoutMs=60_000)
        equal(answer.Responses[0].ErrorCode, 0)
        self.wait_for_partitions(topic, 0)

    def configure(self, topic, name, value):
        change = {"Name": name, "ConfigOperation": SET, "Value": str(value)}
        resource = {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Configs": [change]}
        answer = self.ask("IncrementalAlterConfigs", 1, Resources=[resource])
        equal(answer.Responses[0].ErrorCode, 0)

    def trim(self, topic, offset):
        asked = {"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}
        answer = self.ask("DeleteRecords", 2, Topics=[asked], TimeoutMs=60_000)
        equal(answer.Topics[0].Partitions[0].ErrorCode, 0)

    def partitions(self, topic):
        answer = self.ask("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        return sorted(answer.Topics[0].Partitions, key=lambda it: it.PartitionIndex)

    def wait_for_partitions(self, topic, count):
        lib.wait_until(lambda: len(self.partitions(topic)) == count, f"the partitions of {topic}")

    def offset(self, topic, partition, which):
        return raw.insist(self.address, fetching.list_offset, topic, partition, which)[1]

    def ends(self, topic):
        """The high watermarks. This broker must lead all partitions."""
        count = len(self.partitions(topic))
        return [self.offset(topic, partition, fetching.LATEST) for partition in range(count)]

    def scan(self, topic):
        for message in reading.committed(self.address, {topic: None}):
            fields = message.key(), message.value(), message.headers() or []
            yield lib.Record(message.partition(), *fields, message.timestamp()[1])

    def read(self, topic):
        return list(self.scan(topic))


class Server(Topics, Uringlog):
    """uringlog, as a gateway or as a hub."""

    POLL_S = 0.02

    def __init__(self, work, binary, settings=()):
        flags = {"listen": free_address(), "http": free_address()}
        super().__init__(work, binary, flags, (*SMALL_FILES, "uringlog.shards=2", *settings))

    def restart(self):
        """Kills the server and starts it again."""
        self.kill()
        return self.start()

    def configure_by_file(self, properties):
        """Passwords are refused on the command line."""
        self.work.mkdir(parents=True, exist_ok=True)
        self.flags["config"] = self.work / "server.properties"
        self.flags["config"].write_text("\n".join(properties) + "\n")
        return self

    def run(self, *arguments):
        """Runs a command against this server, and returns its output."""
        command = ["env", f"URINGLOG_BOOTSTRAP={self.address}", self.binary, *map(str, arguments)]
        done = lib.run(command)
        assert done.returncode == 0, done
        return done.stdout.decode()

    def page(self, path):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.flags['http']}{path}", timeout=lib.DEADLINE_S) as response:
            return response.read().decode()

    def metric(self, name):
        """The sum of a metric's series, or `None` if it has none."""
        values = re.findall(rf"(?m)^uringlog_{name}(?:{{.*}})? (\S+)$", self.page("/metrics"))
        return sum(map(float, values)) if values else None

    def wait_for_metric(self, name, wanted):
        lib.wait_until(lambda: self.metric(name) == wanted, f"{name} to be {wanted}", pause=0.2)

    def alarms(self):
        """The records that were sent again, that were lost, and that may have been repeated."""
        names = ("resent_records", "lost_records", "possible_repeats")
        return [self.metric(f"forward_{name}_total") for name in names]

    def positions(self, topic):
        """The forwarder's committed offsets. There are none while its group is loading."""
        asked = {"Name": topic, "PartitionIndexes": list(range(len(self.partitions(topic))))}
        answer = self.ask("OffsetFetch", 7, GroupId=GROUP, Topics=[asked])
        found = [partition for listed in answer.Topics for partition in listed.Partitions]
        found.sort(key=lambda partition: partition.PartitionIndex)
        return [max(partition.CommittedOffset, 0) for partition in found]

    def wait_for_positions(self, topic, wanted=None, seconds=None):
        """Without `wanted` it waits for the ends, which a transaction's late marker can move."""

        def targets():
            return wanted or self.ends(topic)

        try:
            lib.wait_until(lambda: self.positions(topic) == targets(), topic, seconds)
        except TimeoutError as error:
            found = f"{topic} is forwarded up to {self.positions(topic)}, not {targets()}"
            raise TimeoutError(f"{found}: {self.said()[-3000:]}") from error

    def drain(self, topic, seconds=None):
        """Waits until the forwarder has reached the end of each partition."""
        self.wait_for_positions(topic, seconds=seconds)


class KafkaBroker(Topics, Apache):
    """A broker that advertises `relay` to the clients that come through it."""

    def __init__(self, work, relay, environment=None):
        super().__init__(work, environment)
        self.relay = relay

    def deny_reading(self, topic):
        """Call this before a gateway looks the topic up."""
        acl = {"ResourceType": TOPIC_RESOURCE, "ResourceName": topic, "Principal": "User:*"}
        acl["ResourcePatternType"] = LITERAL
        allowed = acl | {"Host": "*", "Operation": ALL, "PermissionType": ALLOW}
        denied = acl | {"Host": GATEWAY_HOST, "Operation": READ, "PermissionType": DENY}
        answer = self.ask("CreateAcls", 3, Creations=[allowed, denied])
        equal([result.ErrorCode for result in answer.Results], [0, 0])


def link_settings(address, relay, more_listeners=()):
    """The listener PLAINTEXT serves the cases and other brokers, and LINK serves the relay."""
    behind_relay = "{}:{}".format(*relay.target)
    own = [f"PLAINTEXT://{address}", *more_listeners]
    advertised = [it for it in own if not it.startswith("CONTROLLER")]
    protocols = "PLAINTEXT:PLAINTEXT,LINK:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL"
    return [
        f"listeners={','.join(own)},LINK://{behind_relay}",
        f"advertised.listeners={','.join(advertised)},LINK://{relay.address}",
        f"listener.security.protocol.map={protocols}",
        "inter.broker.listener.name=PLAINTEXT",
        "log.retention.ms=-1",
    ]


def single_kafka(work, settings=(), more_listeners=(), environment=None):
    """Formats a combined broker and controller, and returns it before its start."""
    address = free_address()
    controller = free_address()
    relay = Relay(free_address())
    listeners = link_settings(address, relay, [f"CONTROLLER://{controller}", *more_listeners])
    given = [*listeners, f"controller.quorum.bootstrap.servers={controller}", *settings]
    kafka("format", work, lib.split_address(address)[1], *given, KAFKA_CLUSTER_ID=CLUSTER_ID)
    return KafkaBroker(work, relay, environment)
