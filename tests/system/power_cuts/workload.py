"""Clients that keep a server busy and write down what it tells them."""

import ctypes
import itertools
import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

from system.power_cuts import crowd, ledger, protocol, txn_protocol, txn_workload
from system.power_cuts.history import (
    CREATED,
    DELETED,
    GROUP,
    GROUP_TOPIC,
    Batch,
    Partition,
    Topic,
)
from system.support.history import expect
from system.support.record_batch import Record

# A record's timestamp is this plus its offset, so `segment.ms` counts records. It is recent,
# because a start forgets the producers of old records, as Kafka does.
FIRST_TIMESTAMP = time.time_ns() // 1_000_000
COMPACT = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01, "delete.retention.ms": 0}
# Name: partitions, sizes of values, configs. Above 16 KiB a batch bypasses the journal.
TOPICS = {
    "small": (2, [40, 700, 5_000], {}),
    "mixed": (1, [40, 700, 20_000, 70_000], {"retention.bytes": 300_000}),
    "preallocated": (1, [40, 700, 9_000], {"preallocate": "true", "segment.ms": 60}),
    "retained": (1, [700, 3_000], {"segment.ms": 15, "retention.bytes": 30_000}),
    "trimmed": (1, [40, 3_000], {"segment.ms": 25}),
    "compacted": (1, [40, 700], {"segment.ms": 15, **COMPACT}),
    "recreated": (2, [40, 9_000], {}),
}
SIZES = {name: it[1] for name, it in TOPICS.items()} | {crowd.CROWD: [crowd.VALUE_BYTES]}
KEYS = 12
SYNC_FILE_RANGE_WRITE = 2
sync_file_range = ctypes.CDLL(None).sync_file_range
sync_file_range.argtypes = [ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint]


class Workload:
    def __init__(self, history, data, acks_are_promises, rng):
        self.history = history
        self.data = data
        self.acks_are_promises = acks_are_promises
        self.rng = rng
        self.transactors = [
            txn_workload.Transactor(history, it, acks_are_promises) for it in txn_protocol.VERSIONS
        ]
        self.crowd = history.current().get(crowd.CROWD)
        self.held_entries = 0

    def run(self, server, batches, end):
        """Calls `end`, which kills or stops the server, amid requests after so many batches."""
        self.batches_left = itertools.count(batches, -1)
        self.is_ending = threading.Event()
        with server.client() as client:
            partitions = self.prepare(client)
        actors = [(0.015, partial(self.produce, it)) for it in partitions]
        actors += [(0.01, partial(self.watch, partitions)), (0.03, self.commit)]
        actors += [(0.03, self.recreate), (0.03, self.write_back)]
        actors += [(0.4, partial(self.trim, "trimmed"))]
        actors += [(0.008, it.step) for it in self.transactors] + [(0.02, self.watch_ledger)]
        if self.crowd:
            actors += [(0.015, self.produce_in_crowd)]
        with ThreadPoolExecutor(len(actors)) as pool:
            try:
                running = [pool.submit(self.act, server, *it, self.rng.random()) for it in actors]
                self.is_ending.wait()
            finally:
                self.is_ending.set()
                end()
        for actor in running:
            actor.result()

    def prepare(self, client):
        if self.history.producer.answered < 0:
            self.history.producer.answer(client.producer_id())
        lasting = [name for name in TOPICS if name != "recreated"]
        for name in lasting:
            if name not in self.history.current():
                self.create(client, self.new_topic(name))
        txn_workload.create(client, self.history.ledger)
        for transactor in self.transactors:
            transactor.prepare(client, self.rng)
        if self.crowd:
            crowd.open_all(client, self.crowd)
        return [it for name in lasting for it in self.history.current()[name].partitions]

    def act(self, server, pause_s, step, seed):
        rng = random.Random(seed)
        try:
            with server.client() as client:
                while not self.is_ending.wait(rng.expovariate(1 / pause_s)):
                    step(client, rng)
        except ConnectionError:
            expect(self.is_ending.is_set(), "the server closed a connection")
        finally:
            self.is_ending.set()

    def new_topic(self, name):
        count, _, configs = TOPICS[name]
        topic = Topic(name, configs, [Partition((name, it)) for it in range(count)])
        self.history.topics.append(topic)
        return topic

    def create(self, client, topic):
        allowed = [protocol.TOPIC_EXISTS] if topic.stage.asked() == CREATED else []
        topic.stage.ask(CREATED)
        client.create(topic.name, len(topic.partitions), topic.configs, allowed)
        topic.stage.answer(CREATED)

    def recreate(self, client, rng):
        topic = self.history.current().get("recreated")
        if topic is None or topic.stage.answered == DELETED:
            topic = self.new_topic("recreated")
        is_going = topic.stage.asked() == DELETED
        if topic.stage.answered != CREATED:
            self.create(client, topic)
        elif is_going or rng.random() < 0.15:
            topic.stage.ask(DELETED)
            client.delete(topic.name, [protocol.UNKNOWN_TOPIC] if is_going else [])
            topic.stage.answer(DELETED)
        elif rng.random() < 0.1:
            self.trim(topic.name, client, rng)
        else:
            self.produce(rng.choice(topic.partitions), client, rng)

    def produce(self, partition, client, rng):
        """A new batch, or again the one that the last server left unanswered."""
        if partition.end.answered == len(partition.records):
            self.add_batch(partition, rng)
        batch = partition.batches[-1]
        partition.end.ask(batch.end)
        base = client.produce(partition.place, batch.data)
        expect(base == batch.base, f"{partition.place}: offset {base} instead of {batch.base}")
        partition.end.answer(batch.end, self.acks_are_promises)
        if next(self.batches_left) <= 0:
            self.is_ending.set()

    def produce_in_crowd(self, client, rng):
        partition = self.crowd.partitions[0]
        self.produce(partition, client, rng)
        self.held_entries += crowd.is_entry_held(self.data, partition)

    def add_batch(self, partition, rng):
        base = len(partition.records)
        size = rng.choice(SIZES[partition.place[0]])
        for offset in range(base, base + rng.randint(1, 3)):
            value = None if rng.random() < 0.1 else rng.randbytes(rng.randint(size // 2, size))
            # Some keys never come again, so that every compacted segment has something to lose.
            key = rng.randrange(KEYS) if rng.random() < 0.8 else KEYS + offset
            partition.records.append(Record(FIRST_TIMESTAMP + offset, b"%d" % key, value))
        sequence = base - partition.end.initial
        data = protocol.encode(partition.records[base:], self.history.producer.answered, sequence)
        partition.batches.append(Batch(base, len(partition.records), data))

    def watch(self, partitions, client, rng):
        """What consumers may read is promised like what is acknowledged."""
        partition = rng.choice(partitions)
        end = client.offset(partition.place, protocol.LATEST)
        if self.acks_are_promises:
            partition.end.promise(end)

    def watch_ledger(self, client, rng):
        place = rng.choice(ledger.PLACES)
        end = client.offset(place, protocol.LATEST)
        self.history.ledger.ends[place].answer(end, self.acks_are_promises)

    def commit(self, client, _rng):
        offset = self.history.committed.asked() + 1
        self.history.committed.ask(offset)
        client.commit(GROUP, GROUP_TOPIC, offset)
        self.history.committed.answer(offset, self.acks_are_promises)

    def trim(self, name, client, rng):
        partition = self.history.current()[name].partitions[0]
        offset = rng.choice([0, *(it.base for it in partition.batches[-10:])])
        partition.start.ask(offset)
        client.delete_records(partition.place, offset)
        partition.start.answer(offset)

    def write_back(self, _client, rng):
        """What the kernel and other programs do at any time, but seldom within a short run: some
        dirty pages go out before others, and the file system commits its journal."""
        with suppress(FileNotFoundError, IndexError):
            folder = rng.choice(sorted(self.data.glob("*-[0-9]")))
            with open(rng.choice(sorted(folder.glob("0*"))[-4:]), "rb") as file:
                at = max(0, os.fstat(file.fileno()).st_size - rng.randrange(20_000))
                sync_file_range(file.fileno(), at, rng.choice([0, 1]), SYNC_FILE_RANGE_WRITE)
        if rng.random() < 0.2:
            with open(self.data.parent / "neighbour", "ab", buffering=0) as file:
                file.write(b".")
                os.fsync(file.fileno())
