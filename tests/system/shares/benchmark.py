"""Compares the CPU time that Apache Kafka and uringlog take for each record of a share group.

Both brokers have their default durability, and one partition with records of 1 KB in batches of
16 KB. In each turn, a new group of eight Java consumers accepts all records of one broker. The CPU
time is that of the broker's process, user and system, from before the consumers join until they
have closed.
"""

import itertools
import json
import os
import random
import statistics
import subprocess
import time
from collections import namedtuple
from contextlib import closing
from pathlib import Path

from system.shares.trial import now_ms
from system.support import lib, nodes, protocol, raw, record_batch, sharing
from system.support.cases import equal

TOPIC, CONSUMERS, VALUE_BYTES, BATCH_RECORDS = "jobs", 8, 1000, 16
GROUPS = (f"workers-{it}" for it in itertools.count())
# Without the first setting, Kafka would leave most consumers unassigned for a whole turn.
GROUP_SETTINGS = {"share.assignment.interval.ms": 0, "share.auto.offset.reset": "earliest"}

Turn = namedtuple("Turn", "cpu_us rate consumers")


def start_brokers(trial):
    # scripts/kafka takes the tenth port after the broker's for the controller.
    nodes.kafka("format", trial.work / "kafka", lib.free_port(11))
    flags = {"listen": f"127.0.0.1:{lib.free_port(1)}"}
    brokers = {
        "Apache Kafka": nodes.Apache(trial.work / "kafka", nodes.PRODUCTION_JVM),
        "uringlog": nodes.Uringlog(trial.work / "uringlog", trial.binary, flags),
    }
    return {name: trial.enter_context(it).start() for name, it in brokers.items()}


def fill(broker, batches):
    chance, now = random.Random(1), now_ms()
    values = (chance.randbytes(VALUE_BYTES) for _ in range(BATCH_RECORDS))
    records = [record_batch.Record(now, None, it) for it in values]
    batch = record_batch.encode(records, (-1, -1, -1), False)
    data = [{"Name": TOPIC, "PartitionData": [{"Index": 0, "Records": batch}]}]
    with closing(raw.Connection(broker.address)) as connection:
        equal(raw.create_topics(connection, [(TOPIC, 1)]), [0])
        raw.insist(broker.address, raw.produce, TOPIC, 0, batch)
        for _ in range(batches - 2):
            protocol.send(connection, "Produce", 7, Acks=0, TimeoutMs=60_000, TopicData=data)
        equal(raw.produce(connection, TOPIC, 0, batch), (0, (batches - 1) * BATCH_RECORDS))


def turn(workers, broker, records):
    ask, group = sharing.at(broker.address), next(GROUPS)
    equal(sharing.configure(ask, group, GROUP_SETTINGS).ErrorCode, 0)
    sharing.Member(ask, group, [TOPIC]).join().leave()
    began, cpu = time.monotonic(), broker.cpu_seconds()
    print(broker.address, group, TOPIC, CONSUMERS, records, file=workers.stdin, flush=True)
    # The JVM prints its own warnings here too.
    counts = json.loads(next(it for it in workers.stdout if it.startswith("counts "))[7:])
    cpu, seconds = broker.cpu_seconds() - cpu, time.monotonic() - began
    [stored] = sharing.describe_offsets(ask, group).Topics[0].Partitions
    equal((sum(counts), stored.Lag), (records, 0))
    return Turn(cpu / records * 1e6, records / seconds, sum(map(bool, counts)))


def run(trial):
    options, brokers = trial.options, start_brokers(trial)
    batches = max(2, options.records // BATCH_RECORDS)
    for broker in brokers.values():
        fill(broker, batches)
    # The writeback of Kafka's log would slow the first turns down.
    os.sync()
    command = [lib.KAFKA, "java", Path(__file__).with_name("ShareWorkers.java")]
    workers = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
    trial.callback(workers.kill)

    def measure(phase, name):
        it = turn(workers, brokers[name], batches * BATCH_RECORDS)
        figures = f"{it.cpu_us:.2f} µs, {it.rate:,.0f} records/s, {it.consumers} consumers"
        print(f"  {phase}, {name}: {figures}", flush=True)
        return it

    warm_at = time.monotonic() + options.warm_up_s
    while time.monotonic() < warm_at:
        measure("warming up", "Apache Kafka")
    measure("warming up", "uringlog")
    turns = {name: [] for name in brokers}
    for number, name in itertools.product(range(options.rounds), brokers):
        turns[name].append(measure(f"round {number + 1}", name))
    medians = {name: Turn(*map(statistics.median, zip(*it))) for name, it in turns.items()}
    print("\n| broker | CPU µs per record | of Kafka's | records/s |\n|---|--:|--:|--:|")
    for name, it in medians.items():
        ratio = it.cpu_us / medians["Apache Kafka"].cpu_us
        print(f"| {name} | {it.cpu_us:.2f} | {ratio:.2f} | {it.rate:,.0f} |")
    print(f"\nMedians of {options.rounds} rounds.")
