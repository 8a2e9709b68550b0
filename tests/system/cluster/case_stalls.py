"""A disk, a replica or a partition that makes no progress must not hold up the others."""

import contextlib
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from system.cluster.admin import TOPIC
from system.cluster.case_healing import (
    SCRUBBER,
    SEGMENTS,
    VALUES,
    assert_healed,
    filled,
    flip_a_bit,
    full_disk,
    segments,
    with_small_disk,
)
from system.cluster.cases import LEADING, case
from system.cluster.cluster import TRANSACTIONS
from system.cluster.coordination import Transactor
from system.cluster.observing import metrics, serve_http, status
from system.cluster.readers import values_at
from system.support import lib
from system.support.protocol import ask
from system.support.skips import Skipped


@contextlib.contextmanager
def own_file_system(node):
    """Gives the node one, which takes the right to a loop device."""
    node.data.mkdir(parents=True)
    image = node.work / "image"
    script = 'mkfs.ext4 -q -b4096 "$0" 300m && mount -o loop "$0" "$1"'
    if subprocess.run(["sh", "-c", script, image, node.data], check=False).returncode:
        raise Skipped("no ext4 can be mounted on a loop device")
    try:
        yield
    finally:
        node.kill()
        subprocess.run(["umount", "--lazy", node.data], check=True)
        image.unlink()


@contextlib.contextmanager
def frozen(node):
    assert node.data.is_mount()
    subprocess.run(["fsfreeze", "--freeze", node.data], check=True)
    try:
        yield
    finally:
        subprocess.run(["fsfreeze", "--unfreeze", node.data], check=True)


def through_a_hang(cluster, has_last_replica, **flags):
    settings = "broker.session.timeout.ms=3000", "journal.bytes=8388608", "uringlog.reserve.bytes=0"
    admin, node = cluster.admin, cluster.uringlog(*settings, shards=2, **flags)
    with own_file_system(node), ThreadPoolExecutor() as pool:
        serve_http(node)
        led, followed = (cluster.topic([it]) for it in ([node.id, 1, 2], [1, 2, node.id]))
        own = [cluster.topic([[node.id]])] if has_last_replica else []
        for topic in (led, followed, *own):
            admin.produce(topic, 0, [b"before"])
        idle = socket.create_connection(("127.0.0.1", node.port), lib.DEADLINE_S)
        with frozen(node):
            waiting = pool.submit(admin.produce, led, 0, [b"waiting"])
            node.wait_to_say("gives up its leaderships")
            with idle:
                assert idle.recv(1) == b""
            for topic in (led, followed):
                admin.wait_for_isr(topic, [1, 2])
            offset = admin.produce(led, 0, [b"during"])
            assert admin.is_unfenced(node.id) == has_last_replica
            assert all(admin.partitions(it)[0].leader == node.id for it in own)
            written = {0: b"before", offset: b"during", waiting.result(): b"waiting"}
            assert metrics(node)["uringlog_disk_hung"] == 1
            assert "The disk hangs" in " ".join(status(node)["problems"])
        for topic in (led, followed, *own):
            admin.wait_for(topic, lambda it: node.id in it.isr and not it.offline, "its return")
        values = values_at(node, led, max(written) + 1)
        assert {it: values[it] for it in written} == written
        assert metrics(node)["uringlog_disk_hung"] == 0
        assert node.stop() == 0


@case(needs=LEADING)
def a_broker_is_fenced_while_its_disk_hangs(cluster):
    through_a_hang(cluster, False)
    through_a_hang(cluster, False, durability="page-cache")


@case(needs=LEADING)
def a_hung_disk_keeps_only_its_last_in_sync_replicas(cluster):
    through_a_hang(cluster, True)
    through_a_hang(cluster, True, engine="plain-file")


@case(needs=LEADING)
def a_replica_that_is_being_healed_makes_way_for_its_killed_leader(cluster):
    admin, leader = cluster.admin, cluster.join()
    slow = "follower.replication.throttled.rate=1", "replica.fetch.max.bytes=1"
    node = cluster.join(*SCRUBBER, *slow)
    throttled = {"follower.replication.throttled.replicas": "*"}
    topic = filled(cluster, node, throttled, [leader.id, node.id])
    others = [cluster.topic([it]) for it in ([node.id], [node.id, 1, 2], [1, node.id])]
    for other in others:
        admin.produce(other, 0, [b"before"])
    flip_a_bit(segments(node, topic)[1])
    lib.wait_until(lambda: len(segments(node, topic)) <= 2, "the cut")
    leader.kill()
    admin.wait_for(topic, lambda it: it.leader == -1, "no leader")
    leader.start()
    admin.wait_for(topic, lambda it: it.leader == leader.id, "the complete replica to lead")
    admin.configure(TOPIC, topic, dict.fromkeys(throttled))
    assert_healed(cluster, node, topic)
    for other in others:
        admin.wait_for_isr(other)
        admin.produce(other, 0, [b"after"])
        assert values_at(node, other, 2)[:2] == [b"before", b"after"]
    assert node.said().count("registers anew") == 1


@case(needs=LEADING)
def deleted_records_free_the_disks_of_all_replicas(cluster):
    admin, nodes = cluster.admin, [with_small_disk(cluster) for _ in range(3)]
    topic = cluster.topic([[it.id for it in nodes]], SEGMENTS)
    for value in VALUES * 8:
        admin.produce(topic, 0, [value])
    firsts = [segments(it, topic)[0] for it in nodes]
    with ThreadPoolExecutor() as pool, contextlib.ExitStack() as stack:
        for node in nodes:
            stack.enter_context(full_disk(node))
        writing = pool.submit(admin.produce, topic, 0, [VALUES[0]])
        admin.wait_for(topic, lambda it: len(it.offline) == 2, "two replicas to give up")
        admin.delete_records(topic, 0, -1)
        lib.wait_until(lambda: not any(it.exists() for it in firsts), "all replicas to delete")
        writing.result()
        admin.wait_for_isr(topic)


@case()
def a_full_follower_deletes_what_an_apache_leader_has_deleted(cluster):
    admin, node = cluster.admin, with_small_disk(cluster)
    topic = cluster.topic([[1, 2, node.id]])
    for value in VALUES * 8:
        admin.produce(topic, 0, [value])
    with full_disk(node):
        end = admin.produce(topic, 0, [VALUES[0]]) + 1
        node.wait_to_say(f"{topic}-0 leaves the ISR")
        admin.delete_records(topic, 0, end)
        admin.wait_for_isr(topic)
        admin.produce(topic, 0, [b"after"])
        cluster.wait_until_equal(topic, node, start=end)


@case(needs=LEADING)
def a_stalled_partition_of_the_transaction_log_delays_no_other(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[node.id]])
    admin.move(TRANSACTIONS, [[1, 2, 3], [1, 2], [1, 2]])
    admin.elect(TRANSACTIONS)
    admin.wait_for(TRANSACTIONS, lambda it: it.leader == 1, "one coordinator")
    stalled, other = [Transactor(cluster) for _ in range(4)], Transactor(cluster, partition=1)

    def write(producer):
        answer = ask(node.address, "Produce", 12, **producer.request([topic], 0, b"value"))
        return answer.Responses[0].PartitionResponses[0].ErrorCode

    cluster.node(3).pause()
    with ThreadPoolExecutor(len(stalled)) as pool:
        waiting = []
        for producer in stalled:
            waiting.append(pool.submit(write, producer))
            # Each is to get a request of its own; if not, the case shows less.
            time.sleep(0.1)
        assert write(other) == 0
        assert not any(it.done() for it in waiting)
        cluster.node(3).resume()
    assert [it.result() for it in waiting] == [0] * len(stalled)
