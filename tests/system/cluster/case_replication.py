"""Following: what Apache leaders store arrives unchanged, and consumers can read it."""

import json
import random
import threading

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

from system.cluster import replicas
from system.cluster.admin import BROKER, EARLIEST, TOPIC, fetch
from system.cluster.cases import case
from system.cluster.readers import values_at
from system.support import lib

CODEC_BITS = 7


def producer(node, settings):
    return Producer({"bootstrap.servers": node.address, "log_level": 3, **settings})


def noise(size):
    return random.Random(size).randbytes(size)


def size_of(folder):
    return sum(len(batch.data) for batch in replicas.batches(folder))


def every_codec_arrives(cluster, **flags):
    node = cluster.join(**flags)
    topic = cluster.topic([[1, 2, node.id], [2, 1, node.id]] * 2)
    for codec in lib.CODECS:
        writer = producer(node, {"compression.type": codec, "enable.idempotence": True})
        writer.list_topics(topic, lib.DEADLINE_S)
        for record in lib.make_records(400, partitions=4):
            writer.produce(topic, **record._asdict())
        assert writer.flush(lib.DEADLINE_S) == 0
    cluster.wait_until_equal(topic, node)
    cluster.admin.wait_for_isr(topic)
    for index in range(4):
        log = replicas.batches(node.folder(topic, index))
        assert log[-1].last + 1 == 100 * len(lib.CODECS)
        assert {it.attributes & CODEC_BITS for it in log} == set(range(len(lib.CODECS)))


@case(quick=True)
def every_codec_arrives_at_one_shard(cluster):
    every_codec_arrives(cluster, shards=1, durability="device")


@case(quick=True)
def every_codec_arrives_at_two_shards_in_the_page_cache(cluster):
    every_codec_arrives(cluster, shards=2, durability="page-cache")


@case()
def every_codec_arrives_with_the_plain_file_engine(cluster):
    every_codec_arrives(cluster, shards=2, engine="plain-file")


@case(quick=True)
def a_batch_above_every_limit_arrives(cluster):
    node = cluster.join()
    topic = cluster.topic(
        [[1, node.id]], {"max.message.bytes": 20 << 20, "segment.bytes": 16 << 20}
    )
    values = [b"before", noise(12 << 20), noise(11 << 20), b"after"]
    for value in values:
        cluster.admin.produce(topic, 0, [value])
    cluster.wait_until_equal(topic, node)
    assert values_at(node, topic, len(values)) == values


@case(quick=True)
def readers_of_a_follower_see_committed_transactions_only(cluster):
    node = cluster.join()
    topic = cluster.topic([[1, 2, node.id]])
    writer = producer(node, {"transactional.id": topic})
    writer.init_transactions(lib.DEADLINE_S)
    ends = {b"kept": writer.commit_transaction, b"aborted": writer.abort_transaction, b"open": None}
    for value, end in ends.items():
        writer.begin_transaction()
        writer.produce(topic, value)
        assert writer.flush(lib.DEADLINE_S) == 0
        if end:
            end(lib.DEADLINE_S)
    assert values_at(node, topic, 5) == list(ends)
    assert values_at(node, topic, 4, is_committed=True) == [b"kept"]
    assert fetch(node.address, topic, 0, 4, IsolationLevel=1).LastStableOffset == 4
    writer.commit_transaction(lib.DEADLINE_S)
    assert values_at(node, topic, 6, is_committed=True) == [b"kept", b"open"]
    cluster.wait_until_equal(topic, node)


@case()
def a_compacted_log_arrives_with_its_gaps_and_is_compacted_further(cluster):
    admin, node = cluster.admin, cluster.join("log.cleaner.backoff.ms=200")
    configs = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    topic = cluster.topic([[1]], configs)

    def write_until_compacted(folder, generation):
        for number in range(20):
            admin.produce(topic, 0, [(b"same", generation), (b"key-%d" % (number % 4), generation)])

        def is_compacted():
            # Only a newer segment lets the cleaner at the last one.
            admin.produce(topic, 0, [(b"end-%d" % admin.offset(topic, 0), b"")])
            records = [it for batch in replicas.batches(folder) for it in batch.records()]
            return [value for _, _, value in records if value] == [generation] * 5

        lib.wait_until(is_compacted, f"{folder} to be compacted", pause=0.5)

    write_until_compacted(cluster.brokers[0].folder(topic), b"first")
    admin.move(topic, [[1, node.id]])
    cluster.wait_until_equal(topic, node)
    write_until_compacted(node.folder(topic), b"second")


@case(quick=True)
def the_log_start_follows_delete_records(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[1, node.id]])
    for _ in range(3):
        admin.produce(topic, 0, [b"value"] * 10)
    assert admin.delete_records(topic, 0, 15) == 15
    assert fetch(node.address, topic, 0, 14).ErrorCode == lib.OFFSET_OUT_OF_RANGE
    assert fetch(node.address, topic, 0, 15).LogStartOffset == 15


@case(quick=True)
def a_new_replica_begins_inside_a_batch(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[1]])
    for _ in range(3):
        admin.produce(topic, 0, [b"value"] * 10)
    admin.delete_records(topic, 0, 15)
    admin.move(topic, [[1, node.id]])
    cluster.wait_until_equal(topic, node, start=15)
    lib.wait_until(lambda: fetch(node.address, topic, 0, 15).LogStartOffset == 15, "the log start")


@case()
def a_replica_begins_anew_when_the_leader_has_deleted_past_its_end(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[1, 2, node.id]])
    admin.produce(topic, 0, [b"old"] * 10)
    assert node.stop() == 0
    for _ in range(3):
        admin.produce(topic, 0, [b"new"] * 10)
    admin.delete_records(topic, 0, 30)
    assert admin.offset(topic, 0, EARLIEST) == 30
    node.flags["shards"] = 2
    node.start()
    admin.wait_for_isr(topic)
    cluster.wait_until_equal(topic, node, start=30)
    assert [batch.base for batch in replicas.batches(node.folder(topic))] == [30]


@case(quick=True)
def a_consumer_in_its_rack_reads_from_it(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[1, 2, node.id]])
    values = [noise(10_000 + number) for number in range(50)]
    admin.produce(topic, 0, values)
    leader = cluster.node(admin.partitions(topic)[0].leader)
    lib.wait_until(
        lambda: (
            fetch(leader.address, topic, 0, 0, RackId=node.rack).PreferredReadReplica == node.id
        ),
        "the leader to name the follower",
    )
    got, received = [], {}

    def note(statistics):
        received.update(
            {it["nodeid"]: it["rxbytes"] for it in json.loads(statistics)["brokers"].values()}
        )

    def has_read():
        got.extend(it.value() for it in consumer.consume(100, 0.1) if not it.error())
        return len(got) >= len(values) and sum(received.values()) > 500_000

    settings = {"bootstrap.servers": leader.address, "group.id": topic, "client.rack": node.rack}
    settings |= {"statistics.interval.ms": 100, "stats_cb": note, "enable.auto.commit": False}
    consumer = Consumer(settings)
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    lib.wait_until(has_read, "the consumer")
    consumer.close()
    assert got == values
    assert received[node.id] > 500_000 > received[leader.id], received


@case(quick=True)
def a_waiting_reader_is_woken_by_the_high_watermark(cluster):
    node = cluster.join()
    topic = cluster.topic([[1, 2, node.id]])
    cluster.admin.produce(topic, 0, [b"first"])
    values_at(node, topic, 1)
    threading.Timer(0.3, cluster.admin.produce, (topic, 0, [b"second"])).start()
    part = fetch(node.address, topic, 0, 1, MaxWaitMs=600_000, MinBytes=1, timeout=lib.DEADLINE_S)
    assert b"second" in part.Records


@case()
def a_throttle_slows_a_new_replica_and_spares_one_in_sync(cluster):
    admin, node = cluster.admin, cluster.join()
    throttled = {"follower.replication.throttled.replicas": "*"}
    own = admin.through(node.address)
    own.configure(BROKER, node.id, {"follower.replication.throttled.rate": 1000})
    in_sync, moving = cluster.topic([[1, node.id]], throttled), cluster.topic([[1]])
    admin.configure(TOPIC, moving, throttled)
    for _ in range(40):
        admin.produce(moving, 0, [noise(500_000)])
    admin.reassign(moving, [[1, node.id]])
    lib.wait_until(lambda: size_of(node.folder(moving)), "the first bytes of the new replica")
    for _ in range(60):
        admin.produce(in_sync, 0, [noise(500_000)])
    assert size_of(node.folder(moving)) < 10_000_000
    assert node.id in admin.partitions(in_sync)[0].isr
    own.configure(BROKER, node.id, {"follower.replication.throttled.rate": None})
    admin.wait_for_isr(moving)
    cluster.wait_until_equal(moving, node)
