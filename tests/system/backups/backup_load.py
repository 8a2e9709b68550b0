"""What runs on the server while backups.py copies it.

Each of three writers numbers its steps, begins one only when the one before is acknowledged, and
repeats a request until it succeeds. So the count of finished steps says what a backup must have,
and the last step in a backup says what else it must have. The copiers are those of chaos.py.
"""

import itertools
import multiprocessing
import threading
import time
import traceback
from collections import namedtuple

from system.chaos import chaos
from system.support import lib, raw, record_batch

# The steps of one round of the sequence: a record for each of these partitions, then a commit.
# `keyed` is compacted, and retention keeps `brief` short.
PLACES = [("in", it) for it in range(chaos.PARTITIONS)] + [("keyed", 0), ("keyed", 1), ("brief", 0)]
ROUND = len(PLACES) + 1
KEYS = 5
LEDGER_PARTITIONS = 4
TOPICS = {
    "in": (chaos.PARTITIONS, {}),
    "out": (chaos.PARTITIONS, {}),
    "ledger": (LEDGER_PARTITIONS, {}),
    "keyed": (
        2,
        {"cleanup.policy": "compact", "segment.ms": "300", "min.cleanable.dirty.ratio": "0.01"},
    ),
    "brief": (1, {"segment.ms": "300", "retention.bytes": "50000"}),
}
PADDING = b" " * 10_000
# A passing topic is deleted so many steps after its creation.
TOPIC_LIFE = 2
COPIERS = 2
# The partition or the coordinator is not there yet, or busy with the transaction before.
AGAIN = (3, 5, 6, 7, 14, 15, 16, 19, 51)
ADD_OFFSETS_TO_TXN, TXN_OFFSET_COMMIT = 25, 28

# How many steps each writer has finished.
Progress = namedtuple("Progress", "sequence ledger metadata")


def commits(transaction):
    return transaction % 3 != 2


def key_of(topic, partition, round_number):
    """The first key of `keyed` is never written again, so only an old segment has it."""
    if topic == "keyed":
        return str(round_number and 1 + round_number % KEYS)
    return str(partition)


def retention_of(step):
    return str(86_400_000 + step)


class Stopped(Exception):
    """The load is over."""


class Link:
    """A connection that outlives the server."""

    def __init__(self, bootstrap, stop):
        self.bootstrap, self.stop, self.connection = bootstrap, stop, None

    def call(self, request, *arguments, **more):
        """The answer of one of raw.py's requests, which is an error code or begins with one."""
        while not self.stop.is_set():
            try:
                self.connection = self.connection or raw.Connection(self.bootstrap)
                answer = request(self.connection, *arguments, **more)
            except OSError:
                self.connection = None
            else:
                code = answer[0] if isinstance(answer, tuple) else answer
                if code == 0:
                    return answer
                if code not in AGAIN:
                    raise lib.Refused(code, request.__name__)
            self.stop.wait(0.005)
        raise Stopped


def find_coordinators(connection):
    found = raw.coordinator(connection, "sequence") and raw.coordinator(connection, "ledger", 1)
    return 0 if found else 15


def add_offsets(connection, name, producer, epoch):
    """AddOffsetsToTxn 0, for the group of the same name."""
    body = raw.text(name) + raw.i64(producer) + raw.i16(epoch) + raw.text(name)
    return raw.last_code(connection.ask(ADD_OFFSETS_TO_TXN, 0, body))


def commit_in_transaction(connection, name, producer, epoch, offset):
    """TxnOffsetCommit 0, for the group and partition 0 of the topic of the same name."""
    partition = raw.i32(0) + raw.i64(offset) + raw.text("")
    body = raw.text(name) * 2 + raw.i64(producer) + raw.i16(epoch)
    body += raw.array([raw.text(name) + raw.array([partition])])
    return raw.last_code(connection.ask(TXN_OFFSET_COMMIT, 0, body))


def now_ms():
    return int(time.time() * 1000)


class Load:
    def __init__(self, binary, bootstrap):
        self.binary, self.bootstrap = binary, bootstrap
        self.done = dict.fromkeys(Progress._fields, 0)
        # Between two steps of a writer; the one that starts processes waits longer.
        self.pause_s = 0
        self.stop, self.failures, self.threads, self.copiers = threading.Event(), [], [], {}

    def start(self):
        for topic, (partitions, configs) in TOPICS.items():
            options = "".join(f" --config {name}={value}" for name, value in configs.items())
            self.command(f"topic create {topic} --partitions {partitions}{options}")
        Link(self.bootstrap, self.stop).call(find_coordinators)
        for number in range(COPIERS):
            self.restart_copier(number)
        for writer in (self.sequence, self.ledger, self.metadata):
            self.threads.append(threading.Thread(target=self.run, args=(writer,), daemon=True))
            self.threads[-1].start()

    def restart_copier(self, number):
        if number in self.copiers:
            self.copiers[number].kill()
            self.copiers[number].join()
        arguments = (self.bootstrap, number, "/dev/null")
        spawning = multiprocessing.get_context("spawn")
        self.copiers[number] = spawning.Process(target=chaos.copier_main, args=arguments)
        self.copiers[number].start()

    def end(self):
        self.stop.set()
        for copier in self.copiers.values():
            copier.kill()
            copier.join()
        for thread in self.threads:
            thread.join(lib.DEADLINE_S)

    def progress(self):
        if self.failures:
            raise RuntimeError(f"the load has failed: {self.failures[0]}")
        return Progress(**self.done)

    def run(self, writer):
        try:
            for _ in writer(Link(self.bootstrap, self.stop)):
                self.done[writer.__name__] += 1
                self.stop.wait(self.pause_s)
        except Stopped:
            pass
        except Exception:  # noqa: BLE001 - the main thread reports it
            self.failures.append(traceback.format_exc())

    def sequence(self, link):
        """The group `sequence` commits the very end of `in`'s last partition."""
        _, producer, epoch = link.call(raw.init_producer, None)
        for number in itertools.count():
            for at, (topic, partition) in enumerate(PLACES):
                value = str(number * ROUND + at).encode() + PADDING * (topic == "brief")
                key = key_of(topic, partition, number).encode()
                batch = record_batch.single(value, now_ms(), producer, epoch, number, key=key)
                link.call(raw.produce, topic, partition, batch)
                yield
            link.call(raw.commit, "sequence", "in", number + 1, partition=chaos.PARTITIONS - 1)
            yield

    def ledger(self, link):
        """Transaction N writes N to every partition, and commits offset N + 1 for its group."""
        _, producer, epoch = link.call(raw.init_producer, "ledger", 600_000)
        holder = ("ledger", producer, epoch)
        for number in itertools.count():
            for partition in range(LEDGER_PARTITIONS):
                link.call(raw.add_partition, *holder, "ledger", partition)
                batch = record_batch.single(b"%d" % number, now_ms(), producer, epoch, number, True)
                link.call(raw.produce, "ledger", partition, batch, "ledger")
            link.call(add_offsets, *holder)
            link.call(commit_in_transaction, *holder, number + 1)
            link.call(raw.end_transaction, *holder, commits(number))
            yield

    def metadata(self, link):
        """A step adds a topic with a config and a record, a user and an ACL; it deletes a topic."""
        for number in itertools.count():
            topic = f"passing-{number}"
            config = f"retention.ms={retention_of(number)}"
            self.command(f"topic create {topic} --partitions 2 --config {config} --if-not-exists")
            link.call(raw.produce, topic, 1, record_batch.single(str(number).encode(), now_ms()))
            self.command(f"user add user-{number}", b"a password")
            self.command(f"acl add --allow-principal User:user-{number} --producer -t {topic}")
            self.command(f"topic delete passing-{number - TOPIC_LIFE} --if-exists")
            yield
            self.stop.wait(0.3 + 20 * self.pause_s)

    def command(self, line, typed=None):
        deadline = time.monotonic() + lib.DEADLINE_S
        while not self.stop.is_set():
            done = lib.run([self.binary, *line.split(), "-b", self.bootstrap], typed)
            if done.returncode == 0:
                return
            if deadline < time.monotonic():
                raise RuntimeError(f"{line}: {done.stderr.decode()}")
            self.stop.wait(0.1)
        raise Stopped
