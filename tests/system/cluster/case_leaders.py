"""Leaders that send bad batches, or nothing at all."""

import contextlib
import os
import struct

from system.cluster import replicas
from system.cluster.cases import OWN, case

EPOCH_AT, HEADER_BYTES = 12, 61


@contextlib.contextmanager
def overwritten(folder, at, data):
    """A leader sends its file as it is, so this is what its followers get."""
    with open(next(folder.glob("*.log")), "r+b") as file:
        before = os.pread(file.fileno(), len(data), at)
        os.pwrite(file.fileno(), data, at)
        try:
            yield
        finally:
            os.pwrite(file.fileno(), before, at)


@case(quick=True)
def bad_batches_are_refused_once_and_fetched_again(cluster):
    admin, node = cluster.admin, cluster.join("replica.fetch.backoff.ms=50")
    sound = cluster.topic([[1, node.id]])
    size = len(replicas.batch_of([b"value"] * 10))
    for at, data, reason in [
        (size + HEADER_BYTES + 8, b"X", "is unreadable: CRC-32C"),
        (size, struct.pack(">q", 3), "base offset 3 is out of order"),
        (EPOCH_AT, struct.pack(">i", 99), "has leader epoch 99"),
    ]:
        topic = cluster.topic([[1]])
        for _ in range(2):
            admin.produce(topic, 0, [b"value"] * 10)
        with overwritten(cluster.brokers[0].folder(topic), at, data):
            admin.reassign(topic, [[1, node.id]])
            node.wait_to_say(reason)
            for _ in range(20):
                admin.produce(sound, 0, [b"value"])
            assert replicas.batches(node.folder(topic)) == []
            assert node.id not in admin.partitions(topic)[0].isr
        cluster.wait_until_equal(topic, node)
        assert node.said().count(reason) == 1


@case()
def a_committed_batch_with_a_falling_epoch_is_copied(cluster):
    admin, node, leader = cluster.admin, cluster.join(), cluster.brokers[0]
    size = len(replicas.batch_of([b"value"]))
    topics = [cluster.topic([[2]]) for _ in range(2)]
    for topic, flipped in zip(topics, (2, 3), strict=True):
        admin.move(topic, [[1]])
        for _ in range(4):
            admin.produce(topic, 0, [b"value"])
        assert replicas.batches(leader.folder(topic))[0].epoch > 0
        with overwritten(leader.folder(topic), flipped * size + EPOCH_AT, bytes(4)):
            admin.move(topic, [[1, node.id]])
            cluster.wait_until_equal(topic, node)
    node.kill()
    node.start()
    for topic in topics:
        admin.wait_for_isr(topic)
        admin.produce(topic, 0, [b"after"])
    assert node.stop() == 0
    assert "truncated" not in node.said(0)
    assert cluster.command("verify", node.data).count("the leader epoch falls to 0") == 2


@case(needs=OWN)
def a_paused_leader_holds_up_neither_other_leaders_nor_its_successor(cluster):
    admin, node = cluster.admin, cluster.join("replica.socket.timeout.ms=3600000", shards=1)
    paused, other = cluster.brokers
    moving = cluster.topic([[paused.id, other.id, node.id]])
    staying = cluster.topic([[other.id, node.id]])
    for topic in (moving, staying):
        admin.produce(topic, 0, [b"before"])
    paused.pause()
    admin = admin.through(other.address)
    admin.produce(staying, 0, [b"during"])
    admin.wait_for_isr(moving, [other.id, node.id])
    admin.produce(moving, 0, [b"after"])
    paused.resume()
    for topic in (moving, staying):
        cluster.wait_until_equal(topic, node)
