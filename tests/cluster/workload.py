"""Writers and readers that note what they see in a history, each on a thread."""

import contextlib
import itertools
import random
import threading
import time
import traceback

import lib
from admin import LATEST, checked
from history import ABORTED, COMMITTED, History, Transaction, Write
from protocol import Connections
from readers import Reader
from writers import Writer

WRITE_PAUSE_S, READ_PAUSE_S = 0.2, 0.25
# The last writes with acks=1. Its records may be lost, and are most of what followers truncate.
WRITERS = ("idempotent", "plain", "unsafe")


def name_of(value):
    return value.partition(b" ")[0]


def value_of(name, chance):
    """One in 500 is too large for the commit journal."""
    return name + b" " * (300_000 if chance.randrange(500) == 0 else chance.randrange(1, 300))


class Workload:
    """On `topic`, of which `node` is a follower."""

    def __init__(self, cluster, topic, node, seed):
        self.cluster, self.topic, self.node, self.seed = cluster, topic, node, seed
        self.history = History()
        self.partitions = cluster.admin.partitions(topic)
        self.indexes = range(len(self.partitions))
        self.is_over = threading.Event()
        self.failures = []
        self.acked_at = {}
        self.readers = {
            name: [Reader(topic, index, "committed" in name) for index in self.indexes]
            for name in ("leader", "follower", "follower, committed")
        }
        jobs = [(self.transact,), (self.watch,)]
        jobs += [(self.write, name, index) for name in WRITERS for index in self.indexes]
        jobs += [(self.read, name) for name in self.readers]
        self.threads = [threading.Thread(target=self.guard, args=it, daemon=True) for it in jobs]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, failure, *_):
        self.is_over.set()
        for thread in [] if failure else self.threads:
            thread.join(3 * lib.DEADLINE_S)
            assert not thread.is_alive(), "a client does not end"
        assert not self.failures, self.failures[0]

    def guard(self, job, *arguments):
        try:
            job(*arguments)
        except Exception:  # noqa: BLE001 - the main thread reports it
            self.failures.append(traceback.format_exc())

    def wait_for_progress(self, kinds=(*WRITERS, "transactional"), seconds=lib.DEADLINE_S):
        """Waits until each kind of writer has had another acknowledgement from each partition."""
        since, writers = time.monotonic(), list(itertools.product(kinds, self.indexes))

        def have_gone_on():
            return all(self.acked_at.get(it, 0) > since for it in writers)

        lib.wait_until(lambda: self.failures or have_gone_on(), "every writer to go on", seconds)
        assert not self.failures, self.failures[0]

    def writer(self):
        return Writer(self.cluster.admin, self.topic, lambda index: self.leader(index).address)

    def write(self, kind, index):
        chance, writer = random.Random(f"{self.seed} {kind} {index}"), self.writer()
        if kind == "idempotent":
            writer.become_idempotent()
        names = (f"{kind}-{index}-{number}".encode() for number in itertools.count())
        while not self.is_over.wait(chance.random() * 2 * WRITE_PAUSE_S):
            writes = [
                Write(index, name, kind == "idempotent", time.monotonic())
                for name in itertools.islice(names, chance.randint(1, 4))
            ]
            self.history.writes += writes
            values = [value_of(it.name, chance) for it in writes]
            base = writer.write(index, values, acks=1 if kind == "unsafe" else -1)
            now = self.acked_at[kind, index] = time.monotonic()
            for offset, write in enumerate([] if kind == "unsafe" else writes, base):
                write.acked_at, write.offset = now, offset

    def transact(self):
        chance, writer = random.Random(self.seed), self.writer()
        writer.become_idempotent(self.topic)
        names = (f"transactional-{number}".encode() for number in itertools.count())
        while not self.is_over.wait(WRITE_PAUSE_S):
            outcome = chance.choice([COMMITTED, COMMITTED, ABORTED])
            transaction = Transaction(list(itertools.islice(names, 4)), outcome)
            self.history.transactions.append(transaction)
            for name in transaction.names:
                writer.write(chance.choice(self.indexes), [value_of(name, chance)])
            writer.end_transaction(outcome == COMMITTED)
            self.acked_at |= {("transactional", it): time.monotonic() for it in self.indexes}

    def watch(self):
        """Follows the leaders, and notes their high watermarks. Like any client it never goes back
        to an older leader epoch: a broker that wakes from a pause still takes itself for leader."""
        connections = Connections()
        while not self.is_over.wait(READ_PAUSE_S):
            with contextlib.suppress(OSError, lib.Refused):
                self.partitions = [
                    max(pair, key=lambda it: it.epoch)
                    for pair in zip(self.partitions, self.cluster.admin.partitions(self.topic))
                ]
            for index in self.indexes:
                if self.leader(index).can_answer():
                    with contextlib.suppress(OSError, lib.Refused):
                        self.note_latest(connections, index)

    def note_latest(self, connections, index):
        asked = {"PartitionIndex": index, "Timestamp": LATEST}
        asked["CurrentLeaderEpoch"] = self.partitions[index].epoch
        fields = {"ReplicaId": -1, "Topics": [{"Name": self.topic, "Partitions": [asked]}]}
        answer = connections.ask(self.leader(index).address, "ListOffsets", 7, **fields)
        offset = checked(answer.Topics[0].Partitions[0]).Offset
        self.history.watermarks["the leader", index].append(offset)

    def leader(self, index):
        return self.cluster.leader(self.partitions[index]) or self.node

    def source(self, name, index):
        return self.leader(index) if name.startswith("leader") else self.node

    def read(self, name):
        while not self.is_over.wait(READ_PAUSE_S):
            for index, reader in enumerate(self.readers[name]):
                with contextlib.suppress(OSError, lib.Refused):
                    self.note_reads(name, index, reader.poll(self.source(name, index)))

    def note_reads(self, name, index, records):
        self.history.reads[name] += [(index, offset, name_of(value)) for offset, value in records]

    def read_to_the_end(self, ends):
        """The readers catch up, and new ones read everything. A transaction that hangs holds up
        those that read committed records."""
        self.partitions = self.cluster.admin.partitions(self.topic)
        for name in ("leader, committed, afterwards", "follower, committed, afterwards"):
            self.readers[name] = [Reader(self.topic, index, True) for index in self.indexes]
        for name, readers in self.readers.items():
            for index, reader in enumerate(readers):
                self.note_reads(name, index, reader.read_to(self.source(name, index), ends[index]))
        self.history.committed_readers = [name for name in self.readers if "committed" in name]
