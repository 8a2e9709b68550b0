"""Gives each case the hub, its gateways and its producers."""

import itertools
import random
import shutil
from contextlib import ExitStack

from system.forwarding.brokers import HUB_SETTINGS, Server, forwarding, single_kafka
from system.forwarding.records import Writer
from system.support import lib

NUMBERS = itertools.count()


class CommonHub(ExitStack):
    """Starts Apache Kafka for the first case that needs it."""

    def __init__(self, work):
        super().__init__()
        self.work = work
        self.broker = None

    def running(self):
        if not self.broker:
            broker = single_kafka(self.work, HUB_SETTINGS)
            self.broker = self.enter_context(broker)
        return self.broker if self.broker.is_running() else self.broker.start()


class Trial(ExitStack):
    def __init__(self, work, options, common):
        super().__init__()
        self.work = work
        self.options = options
        self.binary = options.binary.resolve()
        self.common = common
        self.random = random.Random(options.seed)
        work.mkdir()

    def sized(self, small, large):
        return small if self.options.quick else large

    def hub(self):
        """Returns the Kafka that all cases share. Its relay's faults end with the case."""
        hub = self.common.running()
        self.callback(hub.relay.reconnect)
        return hub

    def server(self, *settings):
        """Returns a server that forwards nothing, before its start."""
        return self.enter_context(Server(self.work / str(next(NUMBERS)), self.binary, settings))

    def gateway(self, hub_address, *settings, **forward):
        """Returns a gateway before its start. `forward` has settings as `forwarding` takes them."""
        gateway = self.server(*settings, *forwarding(**{"linger_ms": 10} | forward))
        gateway.flags["forward"] = hub_address
        return gateway

    def clone(self, gateway):
        """Returns a server with the settings of a stopped gateway, and a copy of its directory."""
        clone = self.server(*gateway.settings)
        clone.flags["forward"] = gateway.flags["forward"]
        shutil.copytree(gateway.data, clone.data)
        return clone

    def topic(self, *brokers, partitions=1):
        """Creates a topic of a new name on each of the brokers, and returns the name."""
        name = f"topic-{next(NUMBERS)}"
        for broker in brokers:
            broker.create(name, partitions)
        return name

    def writer(self, gateway, topic):
        return self.enter_context(Writer(gateway, topic, self.random))

    def route(self, partitions=1, may_read=True, **forward):
        """Returns the common hub, a running gateway, and a writer of a topic that both have."""
        hub = self.hub()
        gateway = self.gateway(hub.relay.address, **forward).start()
        topic = self.topic(hub, gateway, partitions=partitions)
        if not may_read:
            hub.deny_reading(topic)
        return hub, gateway, self.writer(gateway, topic)


def assert_same(got, wanted):
    """Each partition has exactly the wanted records, in their order."""
    got = lib.by_partition(got)
    wanted = lib.by_partition(wanted)
    for partition in sorted(got.keys() | wanted.keys()):
        found = got.get(partition, [])
        expected = wanted.get(partition, [])
        for index, (one, other) in enumerate(itertools.zip_longest(found, expected)):
            assert one == other, (
                f"partition {partition} has {len(found)} records for {len(expected)}; "
                f"record {index} is {lib.shorten(one)}, not {lib.shorten(other)}"
            )


def assert_forwarded(writer, hub, seconds=None):
    """Waits for the forwarder. The hub must then have each committed record once."""
    writer.gateway.drain(writer.topic, seconds)
    assert writer.committed, "the case has written nothing"
    assert_same(hub.read(writer.topic), writer.committed)
