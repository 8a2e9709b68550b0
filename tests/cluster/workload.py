"""Writers and readers that note what they see in a history, each on a thread."""

import contextlib
import itertools
import random
import threading
import time
import traceback

import lib
from admin import LATEST, checked
from confluent_kafka import KafkaException, Producer
from history import ABORTED, COMMITTED, History, Transaction, Write
from protocol import ask
from readers import TIMEOUT_S, Reader

WRITE_PAUSE_S, READ_PAUSE_S = 0.04, 0.25
# A paused broker keeps its connections, so clients have to give up on it by themselves.
PRODUCER = {
    "acks": "all",
    "linger.ms": 20,
    "request.timeout.ms": 4000,
    "socket.timeout.ms": 5000,
    "topic.metadata.refresh.interval.ms": 1000,
    "reconnect.backoff.max.ms": 500,
    "log_level": 0,
}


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
        jobs = [(self.write, "idempotent"), (self.write, "plain"), (self.transact,), (self.watch,)]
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

    def wait_for_progress(self):
        """Waits until every writer has had another acknowledgement."""
        since, writers = time.monotonic(), ("idempotent", "plain", "transactional")
        lib.wait_until(
            lambda: self.failures or all(self.acked_at.get(it, 0) > since for it in writers),
            "every writer to go on",
        )
        assert not self.failures, self.failures[0]

    def producer(self, settings):
        servers = f"{self.node.address},{self.cluster.bootstrap}"
        return Producer({"bootstrap.servers": servers, **PRODUCER, **settings})

    def write(self, writer):
        is_idempotent, chance = writer == "idempotent", random.Random(f"{self.seed} {writer}")
        producer = self.producer({"enable.idempotence": is_idempotent})
        for number in itertools.count():
            name = f"{writer}-{number}".encode()
            write = Write(chance.choice(self.indexes), name, is_idempotent, time.monotonic())
            self.history.writes.append(write)

            def note(error, message, write=write):
                if error is None:
                    write.acked_at = self.acked_at[writer] = time.monotonic()
                    offset = message.offset()
                    write.offset = offset if offset is not None and offset >= 0 else None

            value = value_of(name, chance)
            producer.produce(self.topic, value, partition=write.partition, on_delivery=note)
            producer.poll(0)
            if self.is_over.wait(WRITE_PAUSE_S):
                break
        assert producer.flush(lib.DEADLINE_S) == 0, f"{writer} has records without an answer"

    def transact(self):
        chance, producer = random.Random(self.seed), None
        for number in itertools.count():
            transaction = Transaction([])
            self.history.transactions.append(transaction)
            try:
                producer = producer or self.transactional_producer()
                producer.begin_transaction()
                for index in chance.choices(self.indexes, k=4):
                    name = f"transactional-{number}-{len(transaction.names)}".encode()
                    transaction.names.append(name)
                    producer.produce(self.topic, value_of(name, chance), partition=index)
                self.end(producer, transaction, chance.choice([COMMITTED, COMMITTED, ABORTED]))
            except KafkaException:
                # The next producer ends the transaction, one way or the other.
                producer = None
            if self.is_over.wait(5 * WRITE_PAUSE_S) and producer is not None:
                return

    def transactional_producer(self):
        producer = self.producer({"transactional.id": self.topic})
        producer.init_transactions(30)
        return producer

    def end(self, producer, transaction, outcome):
        producer.flush(30)
        (producer.commit_transaction if outcome == COMMITTED else producer.abort_transaction)(30)
        transaction.outcome = outcome
        self.acked_at["transactional"] = time.monotonic()

    def watch(self):
        """Follows the leaders, and notes their high watermarks. Like any client it never goes back
        to an older leader epoch: a broker that wakes from a pause still takes itself for leader."""
        while not self.is_over.wait(2 * READ_PAUSE_S):
            with contextlib.suppress(OSError, lib.Refused):
                for index, found in enumerate(self.cluster.admin.partitions(self.topic)):
                    self.partitions[index] = max(
                        self.partitions[index], found, key=lambda it: it.epoch
                    )
                    self.note_latest(index)

    def note_latest(self, index):
        asked = {"PartitionIndex": index, "Timestamp": LATEST}
        asked["CurrentLeaderEpoch"] = self.partitions[index].epoch
        fields = {"ReplicaId": -1, "Topics": [{"Name": self.topic, "Partitions": [asked]}]}
        answer = ask(self.leader(index).address, "ListOffsets", 7, TIMEOUT_S, **fields)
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
                    self.note_reads(name, index, reader.poll(self.source(name, index).address))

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
                address = self.source(name, index).address
                self.note_reads(name, index, reader.read_to(address, ends[index]))
        self.history.committed_readers = [name for name in self.readers if "committed" in name]
