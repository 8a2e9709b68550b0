"""The servers that are backed up and restored, and the records in them."""

import json
import random
import subprocess
from contextlib import closing, contextmanager

from system.support import lib, raw, reading, record_batch
from system.support.cases import equal
from system.support.nodes import Uringlog

# Records carry their own times, so a segment rolls when the day changes and never by the clock.
FIRST_DAY_MS, DAY_MS = 1_600_000_000_000, 86_400_000
SETTINGS = (
    "journal.bytes=4194304",
    "uringlog.reserve.bytes=0",
    "log.retention.ms=-1",
    f"log.roll.ms={DAY_MS // 2}",
    "offsets.retention.minutes=100000000",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "log.initial.task.delay.ms=0",
    "log.cleaner.backoff.ms=100",
    "log.cleaner.dedupe.buffer.size=4194304",
)
CONFIGS = {
    "compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01"},
    "trimmed": {"max.message.bytes": "54321"},
    "transactions": {},
    "empty": {},
}
# The offsets and values that a reader of committed records gets after `fill`.
FILLED = {
    "compacted": [(1, b"b1"), (3, b"a3"), (4, b"c4")],
    "trimmed": [(3, b"3"), (4, b"4"), (5, b"5")],
    "transactions": [(0, b"committed"), (4, b"committed too")],
    "empty": [],
}


def large_values():
    """These values fill more than one part of 8 MiB, and cannot be compressed."""
    return [random.Random(it).randbytes(900_000) for it in range(10)]


class Server(Uringlog):
    POLL_S = 0.02

    def __init__(self, work, binary):
        flags = {"listen": f"127.0.0.1:{lib.free_port(1)}", "shards": 1}
        super().__init__(work, binary, flags, SETTINGS)
        self.work.mkdir()

    @contextmanager
    def running(self):
        yield self.start()
        equal(self.stop(), 0)

    def copy_from(self, other):
        subprocess.run(["cp", "-a", other.data, self.data], check=True)
        return self

    def cli(self, *arguments):
        done = lib.run([self.binary, *arguments, "--json", "-b", self.address])
        assert done.returncode == 0, done
        return json.loads(done.stdout)

    def ask(self, request, *arguments):
        with closing(raw.Connection(self.address)) as connection:
            return request(connection, *arguments)

    def insist(self, request, *arguments):
        return raw.insist(self.address, request, *arguments)

    def create(self, topic):
        configs = [f"--config={name}={value}" for name, value in CONFIGS.get(topic, {}).items()]
        self.cli("topic", "create", topic, *configs)

    def append(self, *values, topic="events", day=0, key=None):
        for value in values:
            batch = record_batch.single(value, FIRST_DAY_MS + day * DAY_MS, key=key)
            self.insist(raw.produce, topic, 0, batch)

    def transact(self, name, value, commits):
        lib.wait_until(lambda: self.ask(raw.coordinator, name, 1), "a coordinator")
        producer = self.insist(raw.init_producer, name, 900_000)
        self.insist(raw.add_partition, name, *producer, "transactions", 0)
        batch = record_batch.single(value, FIRST_DAY_MS, *producer, 0, is_transactional=True)
        self.insist(raw.produce, "transactions", 0, batch, name)
        self.insist(raw.end_transaction, name, *producer, commits)
        # The coordinator gives out the next epoch only after it has written the marker.
        self.insist(raw.init_producer, name)

    def fill(self):
        for topic in CONFIGS:
            self.create(topic)
        for day, value in ((0, b"a0"), (0, b"b1"), (0, b"a2"), (0, b"a3"), (1, b"c4")):
            self.append(value, topic="compacted", day=day, key=value[:1])
        for number in range(6):
            self.append(b"%d" % number, topic="trimmed", day=number // 2)
        self.insist(raw.delete_records, "trimmed", 0, 3)
        self.transact("first", b"committed", True)
        self.transact("second", b"aborted", False)
        self.transact("third", b"committed too", True)
        lib.wait_until(lambda: self.ask(raw.coordinator, "readers"), "a coordinator")
        self.insist(raw.commit, "readers", "trimmed", 4)
        lib.wait_until(lambda: self.read(*FILLED) == FILLED, "compaction", pause=0.3)

    def check_filled(self):
        equal(self.read(*FILLED), FILLED)
        topics = self.cli("topic", "describe", *CONFIGS)
        equal({it["topic"]: it["configs"] for it in topics}, CONFIGS)
        [group] = self.cli("group", "describe", "readers")
        equal({it["topic"]: it["committed_offset"] for it in group["partitions"]}, {"trimmed": 4})

    def read(self, *topics):
        found = {it: [] for it in topics}
        for it in reading.committed(self.address, dict.fromkeys(topics, 1), is_strict=True):
            found[it.topic()].append((it.offset(), it.value()))
        return found

    def segments(self, topic="events"):
        return sorted(self.folder(topic).glob("*.log"))

    def stored(self, topic="events"):
        """Reads the values from the segment files, which costs less than starting the server."""
        data = b"".join(it.read_bytes() for it in self.segments(topic))
        return [value for batch in record_batch.split(data) for _, _, value in batch.records()]
