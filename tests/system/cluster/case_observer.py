"""How a node finds the active controller, and what it makes of its own copy of the metadata log."""

import shutil

from system.cluster.case_metadata import (
    METADATA,
    check_following,
    wait_for_the_same_image,
)
from system.cluster.cases import NOTHING, case
from system.support import lib

SAMPLE = lib.ROOT / "tests/data/samples/metadata-4.3.1/data" / f"{METADATA}-0"
IN_MEMORY = "the metadata stays in memory"


def only(folder, pattern):
    (path,) = folder.glob(pattern)
    return path


def flip_a_bit(folder):
    path = only(folder, "*.log")
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 1
    path.write_bytes(content)


def cut_the_snapshot(folder):
    path = only(folder, "*.checkpoint")
    path.write_bytes(path.read_bytes()[:-10])


def take_another_clusters(folder):
    shutil.rmtree(folder)
    shutil.copytree(SAMPLE, folder)


@case()
def a_damaged_or_foreign_metadata_log_is_fetched_again(cluster):
    node = cluster.join()
    for damage in (flip_a_bit, cut_the_snapshot, take_another_clusters):
        cluster.topics.append(check_following(cluster, node))
        assert node.stop() == 0
        damage(node.folder(METADATA))
        node.start()
        wait_for_the_same_image(cluster, node)


@case()
def its_metadata_log_stays_small_and_outlasts_failed_writes(cluster):
    node = cluster.join("metadata.log.max.record.bytes.between.snapshots=100")
    folder = node.folder(METADATA)
    seen = set()

    def has_three_snapshots():
        names = [it.name for it in folder.iterdir()]
        assert len(names) <= 4, names
        seen.update(it for it in names if it.endswith(".checkpoint"))
        return len(seen) >= 3

    lib.wait_until(folder.exists, "the metadata log")
    lib.wait_until(has_three_snapshots, "three snapshots")
    obstacle = folder / f"{0:020}.log"
    obstacle.mkdir()
    node.wait_to_say(IN_MEMORY)
    cluster.topics.append(check_following(cluster, node))
    obstacle.rmdir()
    lib.wait_until(lambda: any(folder.glob("*.log")), "a new segment")
    wait_for_the_same_image(cluster, node)
    assert node.said().count(IN_MEMORY) == 1


@case(needs=NOTHING)
def a_standby_leads_to_the_active_controller_and_a_paused_one_is_left(cluster):
    often = ("metadata.log.max.record.bytes.between.snapshots=1024",)
    with cluster.another("paused", controllers=3, brokers=1, controller_settings=often) as three:
        active = three.start().node(three.admin.quorum().LeaderId)
        standby = next(it for it in three.controllers if it is not active)
        folder = active.folder(METADATA)
        lib.wait_until(lambda: len(list(folder.glob("*.checkpoint"))) > 1, "a snapshot")
        node = three.join("controller.quorum.fetch.snapshot.max.bytes=200", join=standby.address)
        check_following(three, node)
        active.pause()
        check_following(three, node)
        active.resume()
        wait_for_the_same_image(three, node)
        assert node.stop() == 0
