"""The manual's procedures for the tiered topics of a cluster."""

import shutil

from system.bucket import tiered
from system.bucket.case_tiered_tools import GUARD
from system.cluster import tiering
from system.cluster.admin import fetch
from system.cluster.case_founding import make_standalone, say
from system.cluster.case_tiered_replicas import command, tiered_case
from system.cluster.readers import values_at
from system.support import lib

STOP_UPLOADS = "-c remote.log.copy.disable=true -c local.retention.ms=-2"
STOP_UPLOADS += " -c local.retention.bytes=-2"
SWITCH_OFF = "-c remote.storage.enable=false -c remote.log.delete.on.disable=true"


@tiered_case()
def switching_off_after_a_download_on_each_replica_keeps_all_records(scene, first, second):
    topic, values = scene.create(first, second), scene.fill(0, 13)
    scene.wait_until_evicted(12, first, second)
    say(scene.cluster, first, f"topic alter {topic} {STOP_UPLOADS}")
    for node in (first, second):
        assert node.stop() == 0
        command(node, "remote", "download", "--topic", topic)
        values += scene.fill(len(values), len(values) + 5)
        scene.require(values, node.start())
    say(scene.cluster, first, f"topic alter {topic} {SWITCH_OFF}")
    for node in (first, second):
        catalog = node.folder(topic) / tiered.CATALOG
        lib.wait_until(lambda it=catalog: not it.exists(), f"{catalog} to go")
    for node in (first, second):
        assert node.stop() == 0
        assert not (node.data / GUARD).exists()
        command(node, "verify", "--deep")
        node.flags["remote"] = None
        scene.require(values, node.start())
        assert fetch(node.address, topic, 0, 0).LogStartOffset == 0


@tiered_case()
def a_restored_member_serves_its_backup_and_uploads_after_a_claim(scene, node, other):
    topic, values = scene.create(node, other), scene.fill(0, 13)
    scene.wait_until_evicted(12, node, other)
    done = lib.run([*node.wrapper, node.binary, "backup", node.data, tiering.URL])
    assert done.returncode == 0, done
    # The bucket gets records that the restored server must not serve.
    scene.fill(13, 21)
    scene.wait_until_evicted(20, node, other)
    other.stop()
    node.stop()
    shutil.rmtree(node.data)
    command(node, "restore", tiering.URL)
    command(node, "verify", "--remote", tiering.URL)
    command(node, "cluster", "leave", "--accept-loss")
    scene.admin = scene.admin.through(make_standalone(node).start().address)
    values += scene.fill(113, 121)
    node.wait_to_say("this server only reads")
    assert values_at(node, topic, 21) == values
    command(node, "remote", "claim")
    scene.wait_until_evicted(20, node)
    assert values_at(node, topic, 21) == values


@tiered_case()
def a_restored_member_takes_over_newer_records_once_it_is_standalone(scene, node, other):
    topic, values = scene.create(node, other), scene.fill(0, 13)
    scene.wait_until_evicted(12, node, other)
    done = lib.run([*node.wrapper, node.binary, "backup", node.data, tiering.URL])
    assert done.returncode == 0, done
    values += scene.fill(13, 21)
    scene.wait_until_evicted(20, node, other)
    other.stop()
    node.stop()
    shutil.rmtree(node.data)
    done = lib.run([*node.wrapper, node.binary, "restore", tiering.URL, node.data])
    assert b"7 records newer" in done.stderr and b"cannot take them over" in done.stderr, done
    command(node, "cluster", "leave", "--accept-loss")
    command(node, "remote", "take-over")
    assert values_at(make_standalone(node).start(), topic, 20) == values[:20]
