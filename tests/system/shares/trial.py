"""Gives each case its servers, topics and share groups."""

import itertools
import time
from contextlib import ExitStack, closing

from system.support import lib, protocol, raw, record_batch, sharing
from system.support.cases import equal
from system.support.nodes import Uringlog

HOUR_MS = 3_600_000
# No lock or member times out on a slow machine, unless a case asks for that.
SETTINGS = (
    "journal.bytes=4194304",
    "uringlog.reserve.bytes=0",
    "offsets.topic.num.partitions=2",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=2",
    "group.share.min.record.lock.duration.ms=1000",
    f"group.share.max.record.lock.duration.ms={HOUR_MS}",
    f"group.share.record.lock.duration.ms={HOUR_MS}",
    f"group.share.max.session.timeout.ms={HOUR_MS}",
    f"group.share.session.timeout.ms={HOUR_MS}",
)
NUMBERS = itertools.count()


def now_ms():
    return int(time.time() * 1000)


class Trial(ExitStack):
    def __init__(self, work, options, common):
        super().__init__()
        self.work, self.options, self.binary = work, options, common.binary
        self.common_server = common
        work.mkdir()

    def common(self):
        """Returns the server of two shards that all cases share, and that none may stop."""
        server = self.common_server
        self.callback(server.connections.close)
        self.callback(server.check_running)
        return server if server.is_running() else server.start()

    def server(self, *settings, shards=1):
        """Returns a server of this case's own, which is not started yet."""
        work = self.work / str(next(NUMBERS))
        server = self.enter_context(Server(work, self.binary, settings, shards))
        self.callback(server.connections.close)
        return server


class Server(Uringlog):
    POLL_S = 0.02

    def __init__(self, work, binary, settings=(), shards=1):
        flags = {"listen": f"127.0.0.1:{lib.free_port(1)}", "shards": shards}
        super().__init__(work, binary, flags, (*SETTINGS, *settings))
        self.connections = ExitStack()

    def check_running(self):
        assert self.is_running(), f"the server has ended: {self.said()[-2000:]}"

    def restart(self):
        """Kills the server and starts it again."""
        self.kill()
        return self.start()

    def connect(self):
        """Returns a connection that ends with the case."""
        return self.connections.enter_context(closing(raw.Connection(self.address)))

    def ask(self, api, version, **fields):
        return protocol.ask(self.address, api, version, lib.DEADLINE_S, **fields)

    def insist(self, request, *arguments):
        return raw.insist(self.address, request, *arguments)

    def cli(self, *arguments, stdin=None):
        return lib.run([self.binary, *map(str, arguments), "-b", self.address], stdin)

    def topic(self, count=1, configs=None, name=None):
        """Creates a topic, and returns its partitions."""
        name = name or f"topic-{next(NUMBERS)}"
        listed = [{"Name": key, "Value": str(value)} for key, value in (configs or {}).items()]
        topic = {"Name": name, "NumPartitions": count, "ReplicationFactor": -1, "Configs": listed}
        equal(self.ask("CreateTopics", 7, Topics=[topic]).Topics[0].ErrorCode, 0)
        return lib.wait_until(lambda: sharing.partitions_of(self.ask, name), name)

    def append(self, partition, values, key=None, time_ms=None):
        """Appends one batch, and returns its base offset."""
        records = [record_batch.Record(time_ms or now_ms(), key, it) for it in values]
        batch = record_batch.encode(records, (-1, -1, -1), False)
        return self.insist(raw.produce, partition.topic, partition.index, batch)[0]

    def queue(self, *batches, partitions=None, **settings):
        """Returns a new `Queue` whose partitions have batches with these numbers of records.
        `delivery_count_limit=2` stands for the group's setting `share.delivery.count.limit`."""
        queue = Queue(self, partitions or self.topic(), settings)
        for partition in queue.partitions:
            queue.append(*batches, partition=partition)
        return queue


class Queue:
    """An empty share group whose partitions are initialized, and begin at `earliest`."""

    def __init__(self, server, partitions, settings):
        self.server, self.group = server, f"group-{next(NUMBERS)}"
        self.partitions, self.partition = partitions, partitions[0]
        self.topic, self.appended = self.partition.topic, dict.fromkeys(partitions, 0)
        self.configure(**{"auto_offset_reset": "earliest"} | settings)
        equal(self.member().join(len(partitions)).leave().ErrorCode, 0)

    def configure(self, **settings):
        named = {f"share.{name.replace('_', '.')}": value for name, value in settings.items()}
        answer = sharing.configure(self.server.ask, self.group, named)
        assert answer.ErrorCode == 0, answer

    def append(self, *batches, partition=None):
        """The values count the records of their partition, from b"0" on."""
        partition = partition or self.partition
        for count in batches:
            first = self.appended[partition]
            self.server.append(partition, [b"%d" % it for it in range(first, first + count)])
            self.appended[partition] += count

    def member(self):
        return sharing.Member(self.server.ask, self.group, {it.topic for it in self.partitions})

    def session(self, **options):
        return sharing.Session(self.server.connect(), self.group, self.partitions, **options)

    def stored(self, partition=None):
        """Returns the start offset and the done count that the share coordinator has."""
        key = self.group, partition or self.partition
        found = sharing.when_loaded(lambda: sharing.summarize_state(self.server.ask, *key))
        equal(found.ErrorCode, 0)
        return found.StartOffset, found.DeliveryCompleteCount
