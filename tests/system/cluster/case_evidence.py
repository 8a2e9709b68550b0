"""Findings outlast a restart: an old copy, a new controller log, and records that were cut."""

import json
import shutil

from system.cluster import replicas
from system.cluster.cases import LEADING, NOTHING, case
from system.cluster.faults import BELOW_HIGH_WATERMARK
from system.cluster.readers import values_at
from system.support import lib

SMALL = ("journal.bytes=1048576", "uringlog.reserve.bytes=0")
METADATA = "__cluster_metadata"
OTHER_LOG = "they were formatted anew"


def marked(node):
    return json.loads((node.data / "cluster-marks.json").read_text())["marks"]["old_copy"]


def put_back(copy, node):
    shutil.rmtree(node.data)
    shutil.copytree(copy, node.data)


def wait_until_offline(cluster, topic, node):
    def is_lost():
        image = cluster.command("cluster", "image", node.data)
        return any(topic in line and "LOST" in line for line in image.splitlines())

    lib.wait_until(is_lost, f"the replica of {node} to be offline", pause=0.5)


def check_old_copy(cluster, end_first_run):
    admin, node, other = cluster.admin, cluster.join(*SMALL), cluster.join(*SMALL)
    topic, alone, deleted = map(cluster.topic, ([[node.id, other.id]], [[node.id]], [[node.id]]))
    for name in (topic, alone, deleted):
        admin.produce(name, 0, [b"old"])
    end_first_run(node)
    copy = shutil.copytree(node.data, node.work / "copy")
    node.start()
    admin.delete_topic(deleted)
    newer = cluster.topic([[node.id, other.id]])
    for name in (topic, newer):
        admin.wait_for_isr(name)
        admin.produce(name, 0, [b"new"])
    # The controller elects the last leader when all replicas were killed.
    other.kill()
    for name in (topic, newer):
        admin.wait_for_isr(name, [node.id])
    node.kill()
    put_back(copy, node)
    if (marker := node.data / ".kafka_cleanshutdown").exists():
        assert f"remove its {marker.name}" in node.refusal()
        marker.unlink()
    other.start()
    node.start().kill()
    node.start()
    for name in (topic, newer, alone):
        wait_until_offline(cluster, name, node)
        assert admin.partitions(name)[0].leader != node.id
    for name in (topic, newer):
        admin.elect(name, is_unclean=True)
        admin.wait_for_isr(name)
    assert values_at(node, topic, 2) == [b"old", b"new"]
    assert values_at(node, newer, 1) == [b"new"]
    left = {f"{alone}-0", f"{deleted}-0"}
    lib.wait_until(lambda: set(marked(node)) == left, "the marks to clear")
    assert node.folder(deleted).exists() and not list(node.data.glob("*-stray"))

    node.stop()
    assert "2 partitions" in cluster.command("cluster", "accept", node.data, "--dry-run")
    assert set(marked(node)) == left
    cluster.command("cluster", "accept", node.data)
    node.start()
    assert admin.produce(alone, 0, [b"again"]) == 1


@case(needs=LEADING)
def an_old_copy_of_a_stopped_broker_does_not_lead(cluster):
    check_old_copy(cluster, lambda node: node.stop())


@case(needs=LEADING)
def an_old_copy_of_a_killed_broker_does_not_lead(cluster):
    check_old_copy(cluster, lambda node: node.kill())


@case(needs=LEADING)
def a_metadata_copy_that_lags_makes_no_old_copy(cluster):
    """A crash between the registration and the first snapshot leaves such a directory."""
    node = cluster.join(*SMALL)
    topic = cluster.topic([[node.id]])
    cluster.admin.produce(topic, 0, [b"one"])
    node.kill()
    earlier = shutil.copytree(node.folder(METADATA), node.work / "metadata")
    node.start().kill()
    shutil.rmtree(node.folder(METADATA))
    earlier.rename(node.folder(METADATA))
    assert not marked(node.start())
    assert cluster.admin.produce(topic, 0, [b"two"]) == 1


@case(needs=NOTHING)
def a_new_controller_log_is_refused_until_the_old_returns_or_is_given_up(cluster):
    with cluster.another("new-log", brokers=0, uringlogs=2) as own:
        own.format()
        controller, (running, stopped) = own.controllers[0], own.brokers
        formatted = shutil.copytree(controller.data, controller.work / "formatted")
        own.restore()
        topic = own.topic([[1, 2]])
        own.admin.produce(topic, 0, [b"precious"])
        assert stopped.stop() == 0
        controller.kill()
        old = shutil.copytree(controller.data, controller.work / "old")
        put_back(formatted, controller)
        controller.start()
        assert running.wait_for_end() > 0
        for node in (running, stopped, running, stopped):
            before = replicas.tree_hash(node.folder(METADATA))
            assert OTHER_LOG in node.refusal()
            assert node.folder(topic).exists()
            assert replicas.tree_hash(node.folder(METADATA)) == before

        refused = shutil.copytree(stopped.data, stopped.work / "refused")
        own.command("cluster", "accept", stopped.data)
        assert stopped.start().stop() == 0
        assert len(list(stopped.data.glob(f"{topic}-0.*-stray"))) == 1
        (metadata,) = stopped.data.glob(f"{METADATA}-0.*-stray")
        assert topic in own.command("cluster", "image", metadata)

        controller.kill()
        put_back(old, controller)
        put_back(refused, stopped)
        own.restore()
        own.admin.wait_for_isr(topic)
        assert [values_at(it, topic, 1) for it in own.brokers] == [[b"precious"]] * 2


@case(needs=LEADING)
def committed_records_are_kept_before_a_cut_and_need_room(cluster):
    admin, stale = cluster.admin, cluster.join(*SMALL)
    node = cluster.join(*SMALL, "uringlog.truncated.bytes.max=3000000")
    configs = {"min.insync.replicas": 1, "segment.bytes": 1 << 20}
    topic = cluster.topic([[node.id, stale.id]], configs)
    admin.produce(topic, 0, [b"everywhere"])
    assert stale.stop() == 0
    for number in range(8):
        admin.produce(topic, 0, [b"%d" % number * 300_000])
    assert node.stop() == 0
    before = [it.data for it in replicas.batches(node.folder(topic))]
    stale.start()
    admin.elect(topic, is_unclean=True)
    admin.produce(topic, 0, [b"new"])
    earlier = node.data / "earlier.truncated"
    earlier.write_bytes(bytes(1_000_000))

    node.start().wait_to_say("uringlog.truncated.bytes.max")
    wait_until_offline(cluster, topic, node)
    assert [it.data for it in replicas.batches(node.folder(topic))] == before
    earlier.unlink()
    node.wait_to_say(BELOW_HIGH_WATERMARK)
    admin.wait_for_isr(topic)
    assert values_at(node, topic, 2) == [b"everywhere", b"new"]
    (kept,) = node.data.glob("*.truncated")
    assert kept.read_bytes() == b"".join(before[1:])
    assert kept.name in node.said()
    assert cluster.command("dump", kept).count("baseOffset:") == 8
