"""Replicas that come and go, and replicas that are damaged, short or can't be written."""

import contextlib
import resource
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.cluster import replicas
from system.cluster.admin import TOPIC, fetch
from system.cluster.cases import LEADING, case
from system.cluster.readers import values_at
from system.cluster.steady import SteadyLoad
from system.support import lib

# Two of these fill a segment.
VALUES = [b"%d" % number * 400_000 for number in range(7)]
SEGMENTS = {"segment.bytes": 1 << 20}
KAFKA_STORAGE_ERROR = 56
SCRUBBER = (
    "log.initial.task.delay.ms=0",
    "uringlog.scrub.interval.ms=1000",
    "uringlog.scrub.bytes.per.second=100000000",
)


def filled(cluster, node, configs=None, assignment=None):
    """A topic of four segments that the node has in sync."""
    topic = cluster.topic([assignment or [1, 2, node.id]], SEGMENTS | (configs or {}))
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
    cluster.admin.wait_for(topic, lambda it: not it.offline, "the replica to be online")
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


def with_small_disk(cluster):
    return start_on_small_disk(cluster.uringlog("uringlog.reserve.bytes=0"))


def start_on_small_disk(node):
    node.data.mkdir(parents=True)
    mount = f'mount -t tmpfs -o size=40m tmpfs {node.data} && exec "$@"'
    run_through(node, f"""exec unshare -rm sh -c '{mount}' sh "$@" """)
    node.flags["dir"] = node.data
    node.start()
    node.data = Path(f"/proc/{node.process.pid}/root{node.data}")
    return node


@contextlib.contextmanager
def full_disk(node):
    with contextlib.suppress(OSError), open(node.data / "filler", "wb", buffering=0) as filler:
        while filler.write(bytes(1 << 20)):
            pass
    yield
    (node.data / "filler").unlink()


def with_file_limit(cluster):
    """A node that outlives `failing_writes`."""
    node = cluster.uringlog()
    run_through(node, 'trap "" XFSZ; exec "$@"')
    return node.start()


@contextlib.contextmanager
def failing_writes(node):
    """Those beyond 2 MiB of a file."""
    unlimited = resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE)
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, (2 << 20, unlimited[1]))
    yield
    resource.prlimit(node.process.pid, resource.RLIMIT_FSIZE, unlimited)


def assert_kept(cluster, node, topic, offsets):
    """A batch whose first attempt has failed may be there twice."""
    cluster.admin.wait_for(topic, lambda it: node.id in it.isr and not it.offline, "its return")
    cluster.wait_until_equal(topic)
    values = values_at(node, topic, offsets[-1] + 1)
    assert [values[it] for it in offsets] == VALUES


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
def a_compacted_replica_is_healed_from_its_start(cluster):
    compacted = {"cleanup.policy": "compact", "min.compaction.lag.ms": 3_600_000}
    node = cluster.join(*SCRUBBER)
    scrubbed, cut, cut_before = topics = [filled(cluster, node, compacted) for _ in range(3)]
    assert node.stop() == 0
    for topic in topics:
        (node.work / topic).hardlink_to(segments(node, topic)[0])
    flip_a_bit(segments(node, scrubbed)[1])
    second = segments(node, cut)[1]
    second.write_bytes(second.read_bytes()[:500_000])
    # A start that is killed right after its cut leaves a short log without damage.
    for segment in segments(node, cut_before)[1:]:
        for file in segment.parent.glob(f"{segment.stem}.*"):
            file.unlink()
    node.start()
    for topic in topics:
        node.wait_to_say(f"{topic}-0 is online again")
        assert_healed(cluster, node, topic)
        assert not (node.work / topic).samefile(segments(node, topic)[0])


@case(quick=True)
def damage_that_the_scrubber_finds_is_healed(cluster):
    node = cluster.join(*SCRUBBER)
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
    admin, node = cluster.admin, with_file_limit(cluster)
    topic = cluster.topic([[1, 2, node.id]])
    admin.wait_for_isr(topic)
    with failing_writes(node):
        for value in VALUES:
            admin.produce(topic, 0, [value], acks=1)
        node.wait_to_say(f"{topic}-0 leaves the ISR")
        admin.wait_for_isr(topic, [1, 2])
    assert_healed(cluster, node, topic)


@case()
def a_replica_on_a_full_disk_leaves_the_isr_and_comes_back(cluster):
    admin, node = cluster.admin, with_small_disk(cluster)
    topic = cluster.topic([[1, 2, node.id]])
    admin.produce(topic, 0, [VALUES[0]])
    with full_disk(node):
        for value in VALUES[1:]:
            admin.produce(topic, 0, [value], acks=1)
        node.wait_to_say(f"{topic}-0 leaves the ISR")
        admin.wait_for_isr(topic, [1, 2])
    assert_healed(cluster, node, topic)


@case()
def an_eligible_replica_is_healed_beside_an_apache_leader(cluster):
    """With min ISR 2 of two it stays in the ELR until it is back in the ISR."""
    node = cluster.join(*SCRUBBER)
    topic = filled(cluster, node, assignment=[1, node.id])
    flip_a_bit(segments(node, topic)[1])
    node.wait_to_say(f"{topic}-0 is online again")
    assert_healed(cluster, node, topic)


@case(quick=True, needs=LEADING)
def a_damaged_leader_hands_over_and_is_healed(cluster):
    node = cluster.join(*SCRUBBER)
    topics = [filled(cluster, node, assignment=it) for it in ([node.id, 1, 2], [node.id, 1])]
    for topic in topics:
        flip_a_bit(segments(node, topic)[1])
    for topic in topics:
        node.wait_to_say(f"{topic}-0 is online again")
        cluster.admin.wait_for(topic, lambda it: it.leader == 1, "broker 1 to lead")
        assert_healed(cluster, node, topic)


@case(needs=LEADING)
def a_replica_that_was_cut_is_not_elected_before_it_has_its_records_again(cluster):
    admin, leader = cluster.admin, cluster.join()
    node = cluster.join(
        *SCRUBBER, "follower.replication.throttled.rate=1", "replica.fetch.max.bytes=1"
    )
    throttled = {"follower.replication.throttled.replicas": "*"}
    topic = filled(cluster, node, throttled, [leader.id, node.id])
    flip_a_bit(segments(node, topic)[1])
    lib.wait_until(lambda: len(segments(node, topic)) <= 2, "the cut")
    assert leader.stop() == 0
    admin.wait_for(topic, lambda it: it.leader == -1, "no leader")
    assert not admin.try_to_elect(topic, is_unclean=True)
    leader.start()
    admin.configure(TOPIC, topic, dict.fromkeys(throttled))
    assert_healed(cluster, node, topic)


@case(needs=LEADING)
def producers_do_not_wait_for_a_follower_that_has_failed(cluster):
    """The leader would wait for an hour if it still counted it."""
    leader, node = cluster.join("replica.lag.time.max.ms=3600000"), with_small_disk(cluster)
    topic = cluster.topic([[leader.id, 1, node.id]])
    with SteadyLoad(cluster, topic) as load, full_disk(node):
        node.wait_to_say(f"{topic}-0 leaves the ISR")
        load.wait_for_progress()


@case(needs=LEADING)
def a_leader_whose_write_fails_hands_over_and_is_recovered(cluster):
    admin, node = cluster.admin, with_file_limit(cluster)
    topic = cluster.topic([[node.id, 1, 2]])
    with failing_writes(node):
        offsets = [admin.produce(topic, 0, [value]) for value in VALUES]
        admin.wait_for(topic, lambda it: it.leader == 1, "another leader")
    assert_kept(cluster, node, topic, offsets)


@case(needs=LEADING)
def the_only_replica_is_back_after_a_failed_write_and_a_restart(cluster):
    admin, node = cluster.admin, with_file_limit(cluster)
    topic = cluster.topic([[node.id]])
    with failing_writes(node), ThreadPoolExecutor() as pool:
        writing = pool.submit(lambda: [admin.produce(topic, 0, [value]) for value in VALUES])
        node.wait_to_say(f"no leader for {topic}-0")
        node.stop()
        node.start()
        offsets = writing.result()
    assert_kept(cluster, node, topic, offsets)


@case(needs=LEADING)
def a_leader_on_a_full_disk_hands_over_unless_it_is_the_only_replica(cluster):
    admin, node = cluster.admin, with_small_disk(cluster)
    shared, own = topics = [cluster.topic([it]) for it in ([node.id, 1, 2], [node.id])]
    firsts = [admin.produce(topic, 0, [VALUES[0]]) for topic in topics]

    def write_the_rest(topic):
        return [admin.produce(topic, 0, [value]) for value in VALUES[1:]]

    with ThreadPoolExecutor() as pool:
        with full_disk(node):
            rests = [pool.submit(write_the_rest, topic) for topic in topics]
            rests[0].result()
            assert admin.partitions(shared)[0].leader == 1
            assert admin.partitions(own)[0].leader == node.id
            assert values_at(node, own, 1)[0] == VALUES[0]
        for topic, first, rest in zip(topics, firsts, rests, strict=True):
            assert_kept(cluster, node, topic, [first, *rest.result()])


@case(needs=LEADING)
def the_last_copy_is_elected_although_it_had_left_the_isr_for_want_of_space(cluster):
    admin, leader, node = cluster.admin, cluster.join(), with_small_disk(cluster)
    topic = cluster.topic([[leader.id, node.id]])
    admin.produce(topic, 0, [VALUES[0]])
    with full_disk(node):
        for value in VALUES[1:]:
            admin.produce(topic, 0, [value], acks=1)
        admin.wait_for_isr(topic, [leader.id])
        assert leader.stop() == 0
        admin.wait_for(topic, lambda it: it.leader == node.id, "the last copy to lead")
    assert admin.produce(topic, 0, [b"new"], acks=1) > 0
    assert values_at(node, topic, 1)[0] == VALUES[0]
