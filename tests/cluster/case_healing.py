"""Replicas that come and go, and replicas that are damaged, short or can't be written."""

import contextlib
import resource
import shutil
from pathlib import Path

import lib
import replicas
from admin import fetch
from cases import case
from readers import values_at

# Two of these fill a segment.
VALUES = [b"%d" % number * 400_000 for number in range(7)]
SEGMENTS = {"segment.bytes": 1 << 20}
KAFKA_STORAGE_ERROR = 56


def filled(cluster, node, configs=None):
    """A topic of four segments that the node has in sync."""
    topic = cluster.topic([[1, 2, node.id]], SEGMENTS | (configs or {}))
    for number, value in enumerate(VALUES):
        cluster.admin.produce(topic, 0, [(b"key-%d" % number, value)])
    cluster.wait_until_equal(topic, node)
    return topic


def segments(node, topic):
    return sorted(node.folder(topic).glob("*.log"))


def flip_a_bit(path):
    with open(path, "r+b") as file:
        file.seek(1000)
        byte = file.read(1)[0]
        file.seek(1000)
        file.write(bytes([byte ^ 1]))


def remove_segment(path):
    for file in path.parent.glob(f"{path.stem}.*"):
        file.unlink()


def assert_healed(cluster, node, topic):
    cluster.wait_until_equal(topic, node)
    cluster.admin.wait_for_isr(topic)
    assert not (node.folder(topic) / "lost.jsonl").exists()
    log = replicas.batches(node.folder(topic))
    assert values_at(node, topic, log[-1].last + 1)[: len(VALUES)] == VALUES


def renamed(node, topic, suffix):
    return list(node.data.glob(f"{topic}-*-{suffix}"))


def run_through(node, shell):
    """The node's next start is the last command of these lines, as "$@"."""
    node.work.mkdir(parents=True, exist_ok=True)
    script = node.work / "start"
    script.write_text(f'#!/bin/sh\nset -- {node.binary} "$@"\n{shell}\n')
    script.chmod(0o755)
    node.binary = script


@case(quick=True)
def a_replica_is_retired_alone_and_comes_back(cluster):
    admin, node = cluster.admin, cluster.join(shards=2)
    both = [1, 2, node.id]
    topic = cluster.topic([both, both])
    for index in (0, 1):
        admin.produce(topic, index, [b"before"])
    admin.move(topic, [[1, 2], both])
    lib.wait_until(lambda: not node.folder(topic).exists(), "the replica to be retired")
    assert len(renamed(node, topic, "delete")) == 1
    admin.move(topic, [both, both])
    for index in (0, 1):
        admin.produce(topic, index, [b"after"])
    cluster.wait_until_equal(topic, node)


@case()
def a_replica_that_came_back_gets_nothing_of_its_former_log_after_a_kill(cluster):
    admin, node = cluster.admin, cluster.join("journal.enable=true", "uringlog.sync.interval.ms=0")
    topic = cluster.topic([[1, 2, node.id]])
    for _ in range(5):
        admin.produce(topic, 0, [b"value"])
    admin.move(topic, [[1, 2]])
    lib.wait_until(lambda: not node.folder(topic).exists(), "the replica to be retired")
    admin.delete_records(topic, 0, 3)
    admin.move(topic, [[1, 2, node.id]])
    node.kill()
    node.start()
    cluster.wait_until_equal(topic, node, start=3)
    assert not list(node.data.glob("*.damaged-*")), node.said()


@case(quick=True)
def a_topic_that_is_made_again_between_two_images_begins_empty(cluster):
    admin, node = cluster.admin, cluster.join(shards=2)
    assignment = [[1, 2, node.id]] * 4
    topic = cluster.topic(assignment)
    for index in range(4):
        admin.produce(topic, index, [b"old"] * 3)
    node.pause()
    admin.delete_topic(topic)
    lib.wait_until(lambda: topic not in admin.topics(), "the deletion")
    admin.create_topic(topic, assignment)
    node.resume()
    for index in range(4):
        admin.produce(topic, index, [b"new"])
    cluster.wait_until_equal(topic, node)
    assert (len(renamed(node, topic, "delete")), renamed(node, topic, "stray")) == (4, [])


@case()
def strays_are_put_aside_at_the_start(cluster):
    """KAFKA-14616: a folder of the same name is not taken for a topic that was made again."""
    admin, node = cluster.admin, cluster.join()
    remade, moved, nameless = topics = [cluster.topic([[1, 2, node.id]]) for _ in range(3)]
    for topic in topics:
        admin.produce(topic, 0, [b"old"])
    assert node.stop() == 0
    admin.delete_topic(remade)
    lib.wait_until(lambda: remade not in admin.topics(), "the deletion")
    admin.create_topic(remade, [[1, 2, node.id]])
    admin.produce(remade, 0, [b"new"])
    admin.move(moved, [[1, 2]])
    (node.folder(nameless) / "partition.metadata").unlink()
    node.start()
    for topic in topics:
        (stray,) = renamed(node, topic, "stray")
        assert [next(it.records())[2] for it in replicas.batches(stray)] == [b"old"]
    assert not node.folder(moved).exists()
    for topic in (remade, nameless):
        cluster.wait_until_equal(topic, node)


@case()
def what_a_stopped_node_has_lost_is_fetched_again(cluster):
    compacted = {"cleanup.policy": "compact", "min.compaction.lag.ms": 3_600_000}
    harms = [
        (None, lambda logs: remove_segment(logs[0])),
        (None, lambda logs: remove_segment(logs[1])),
        (None, lambda logs: remove_segment(logs[-1])),
        (compacted, lambda logs: remove_segment(logs[1])),
        (None, lambda logs: logs[1].write_bytes(logs[1].read_bytes()[:500_000])),
        (None, lambda logs: logs[-1].write_bytes(logs[-1].read_bytes()[:1000])),
        (None, lambda logs: flip_a_bit(logs[-1])),
        (None, lambda logs: shutil.rmtree(logs[0].parent)),
    ]
    node = cluster.join(shards=2)
    topics = [filled(cluster, node, configs) for configs, _ in harms]
    whole = filled(cluster, node)
    assert node.stop() == 0
    for topic, (_, harm) in zip(topics, harms, strict=True):
        harm(segments(node, topic))
    node.start()
    for topic in topics:
        assert_healed(cluster, node, topic)
    assert whole not in node.said()


@case(quick=True)
def damage_that_the_scrubber_finds_is_healed(cluster):
    scrubber = ["uringlog.scrub.interval.ms=1000", "uringlog.scrub.bytes.per.second=100000000"]
    node = cluster.join("log.initial.task.delay.ms=0", *scrubber)
    topic = filled(cluster, node)
    flip_a_bit(segments(node, topic)[1])
    node.wait_to_say(f"{topic}-0 leaves the ISR")
    assert_healed(cluster, node, topic)


@case()
def a_reader_skips_no_damage_and_has_it_healed(cluster):
    node = cluster.join("uringlog.scrub.bytes.per.second=0")
    flipped, removed = filled(cluster, node), filled(cluster, node)
    assert node.stop() == 0
    flip_a_bit(segments(node, flipped)[1])
    node.start()
    remove_segment(segments(node, removed)[1])
    for topic in (flipped, removed):
        cluster.admin.wait_for_isr(topic)
        assert fetch(node.address, topic, 0, 2).ErrorCode == KAFKA_STORAGE_ERROR
        assert_healed(cluster, node, topic)


@case()
def segments_that_retention_took_just_before_a_kill_are_no_loss(cluster):
    retention = ["log.initial.task.delay.ms=0", "log.retention.check.interval.ms=100"]
    node = cluster.join(*retention, "replica.high.watermark.checkpoint.interval.ms=2000")
    topic = filled(cluster, node)
    starts = node.data / "log-start-offset-checkpoint"
    lib.wait_until(lambda: starts.exists() and topic in starts.read_text(), "a checkpoint")
    cluster.admin.delete_records(topic, 0, 4)
    lib.wait_until(lambda: len(segments(node, topic)) == 2, "retention")
    node.kill()
    node.start()
    cluster.wait_until_equal(topic, node, start=4)
    assert "fetched again" not in node.said()


@case()
def the_last_copy_is_not_cut(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = filled(cluster, node)
    admin.reassign(topic, [[node.id]])
    admin.wait_for(topic, lambda it: it.replicas == [node.id], "the only replica")
    assert node.stop() == 0
    remove_segment(segments(node, topic)[1])
    before = replicas.batches(node.folder(topic))
    node.start().wait_to_say(f"{topic}-0 is offline")
    assert replicas.batches(node.folder(topic)) == before


@case()
def a_replica_whose_write_fails_leaves_the_isr_and_is_recovered(cluster):
    admin, node = cluster.admin, cluster.uringlog()
    run_through(node, 'trap "" XFSZ; exec "$@"')
    node.start()
    topic = cluster.topic([[1, 2, node.id]])
    admin.wait_for_isr(topic)
    unlimited = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (2 << 20, unlimited[1]))
    for value in VALUES:
        admin.produce(topic, 0, [value], acks=1)
    node.wait_to_say(f"{topic}-0 leaves the ISR")
    admin.wait_for_isr(topic, [1, 2])
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, unlimited)
    assert_healed(cluster, node, topic)


@case()
def a_replica_on_a_full_disk_leaves_the_isr_and_comes_back(cluster):
    admin, node = cluster.admin, cluster.uringlog("uringlog.reserve.bytes=0")
    node.data.mkdir(parents=True)
    mount = f'mount -t tmpfs -o size=40m tmpfs {node.data} && exec "$@"'
    run_through(node, f"""exec unshare -rm sh -c '{mount}' sh "$@" """)
    node.flags["dir"] = node.data
    node.start()
    node.data = Path(f"/proc/{node.process.pid}/root{node.data}")
    topic = cluster.topic([[1, 2, node.id]])
    admin.produce(topic, 0, [VALUES[0]])
    with contextlib.suppress(OSError), open(node.data / "filler", "wb", buffering=0) as filler:
        while filler.write(bytes(1 << 20)):
            pass
    for value in VALUES[1:]:
        admin.produce(topic, 0, [value], acks=1)
    node.wait_to_say(f"{topic}-0 leaves the ISR")
    admin.wait_for_isr(topic, [1, 2])
    (node.data / "filler").unlink()
    assert_healed(cluster, node, topic)
