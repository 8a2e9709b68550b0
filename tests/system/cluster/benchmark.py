"""What following costs: CPU time and memory of an Apache follower and of uringlog, in one run.

Each follower in turn replicates a topic of its own from the same Apache leader, which is sent
batches of 16 KB at a fixed rate. CPU time is that of the follower's process, user and system.
"""

import random
import statistics
import time
from collections import namedtuple

from system.cluster import replicas
from system.cluster.cluster import Layout
from system.support import lib, nodes, raw
from system.support.protocol import Codec

PARTITIONS, RECORDS, VALUE_BYTES = 4, 16, 1010
ROUNDS, WARM_UP_TURNS = 5, 5
FEWER_FETCHES = ("replica.fetch.min.bytes=131072", "replica.fetch.wait.max.ms=10")
# These are Kafka's defaults.
LAYOUT = Layout(
    broker_settings=("log.cleaner.dedupe.buffer.size=134217728", "log.cleaner.backoff.ms=15000"),
    environment=nodes.PRODUCTION_JVM,
)

Turn = namedtuple("Turn", "cpu_per_gb resident_mb rate_mb")


def send(leader, topic, seconds, rate_mb):
    """One batch a request, with acks=1, so that the follower does not set the pace. Returns the
    number of batches in each partition, and their size."""
    chance, codec = random.Random(1), Codec("ProduceRequest", 7)
    batch = replicas.batch_of([chance.randbytes(VALUE_BYTES) for _ in range(RECORDS)])
    requests = []
    for index in range(PARTITIONS):
        data = [{"Name": topic, "PartitionData": [{"Index": index, "Records": batch}]}]
        fields = {"Acks": 1, "TimeoutMs": 30_000, "TopicData": data}
        requests.append(codec.write_struct(codec.spec["fields"], fields))
    connection, interval = raw.Connection(leader.address), len(batch) / (rate_mb * 1e6)
    began, sent = time.monotonic(), 0
    while sent % PARTITIONS or time.monotonic() < began + seconds:
        time.sleep(max(0, began + sent * interval - time.monotonic()))
        connection.send(raw.PRODUCE, 7, requests[sent % PARTITIONS])
        sent += 1
        if sent > PARTITIONS:
            connection.receive()
    for _ in range(PARTITIONS):
        connection.receive()
    connection.close()
    return sent // PARTITIONS, len(batch)


def turn(cluster, follower, seconds, rate_mb):
    admin = cluster.admin
    topic = cluster.topic([[1, follower.id]] * PARTITIONS, {"file.delete.delay.ms": 0})
    for index in range(PARTITIONS):
        admin.produce(topic, index, [b"the follower is fetching"])
    starts = [admin.offset(topic, index) for index in range(PARTITIONS)]
    began, cpu = time.monotonic(), follower.cpu_seconds()
    batches, size = send(cluster.brokers[0], topic, seconds, rate_mb)
    # With a minimum ISR of 2, the high watermark says what the follower has.
    for index, start in enumerate(starts):
        end = start + batches * RECORDS
        lib.wait_until(lambda i=index, end=end: admin.offset(topic, i) == end, "the follower")
    cpu, sent_mb = follower.cpu_seconds() - cpu, batches * PARTITIONS * size / 1e6
    resident_mb = follower.memory_bytes("VmRSS") / 1e6
    result = Turn(cpu / sent_mb * 1000, resident_mb, sent_mb / (time.monotonic() - began))
    admin.delete_topic(topic)
    return result


def run(cluster, seconds, rate_mb):
    """`seconds` is the length of the whole run, about."""
    followers = {"Apache Kafka": cluster.brokers[1]}
    for durability in ("device", "page-cache"):
        followers[f"uringlog, {durability}"] = cluster.join(durability=durability)
    followers["uringlog, device, fewer fetches"] = cluster.join(*FEWER_FETCHES)
    each = seconds / (WARM_UP_TURNS + ROUNDS * len(followers))
    for _ in range(WARM_UP_TURNS):
        print(
            f"  warming up Apache Kafka: {show(turn(cluster, cluster.brokers[1], each, rate_mb))}"
        )
    turns = {name: [] for name in followers}
    for number in range(ROUNDS):
        for name, follower in followers.items():
            turns[name].append(turn(cluster, follower, each, rate_mb))
            print(f"  round {number + 1}, {name}: {show(turns[name][-1])}", flush=True)
    medians = {name: Turn(*map(statistics.median, zip(*it))) for name, it in turns.items()}
    apache = medians["Apache Kafka"]
    print("\n| follower | CPU s/GB | of Apache's | resident MB | of Apache's | MB/s |")
    print("|---|--:|--:|--:|--:|--:|")
    for name, it in medians.items():
        print(
            f"| {name} | {it.cpu_per_gb:.2f} | {it.cpu_per_gb / apache.cpu_per_gb:.2f} "
            f"| {it.resident_mb:.0f} | {it.resident_mb / apache.resident_mb:.2f} "
            f"| {it.rate_mb:.1f} |"
        )
    print(f"\nMedians of {ROUNDS} rounds.")


def show(it):
    return f"{it.cpu_per_gb:.2f} CPU s/GB, {it.resident_mb:.0f} MB, {it.rate_mb:.1f} MB/s"
