"""A server neither reuses nor deletes the offsets in the bucket that its folder has forgotten."""

import shutil

from system.bucket.case_tiered_rebuild import EPOCHS, start_new_log
from system.bucket.case_tiered_tools import remote, stopped
from system.bucket.tiered import CATALOG, KEPT, NO_DELAY, TieredServer, evicted, records
from system.support import fetching, raw
from system.support.cases import case, equal, full_case

UNEXPLAINED = " --topic=events`"


def restored_without_catalog(trial, source):
    """Returns a claimed copy whose checkpoint and epochs both begin at its first segment."""
    first, backup = source.bases()[0], trial.work / "backup"
    (stopped(source).folder("events") / CATALOG).unlink()
    (source.folder("events") / EPOCHS).write_text(f"0\n1\n0 {first}\n")
    (source.data / "log-start-offset-checkpoint").write_text(f"0\n1\nevents 0 {first}\n")
    target = TieredServer(trial, NO_DELAY)
    trial.run("backup", source.data, backup, "--allow-damage").ends(0)
    trial.run("restore", backup, target.data, "--allow-damage").ends(0)
    trial.run("remote", "claim", target.data, "--remote", trial.url).ends(0)
    return target


def is_offline(server):
    server.wait_to_say("remote repair")
    equal(server.fetch(0).error, fetching.KAFKA_STORAGE_ERROR)


@case
def a_partition_without_its_folder_stays_offline_until_its_repair(trial):
    server = evicted(trial, NO_DELAY)
    server.kill()
    shutil.rmtree(server.folder("events"))
    is_offline(server.start())
    is_offline(server.restart())
    equal(server.stop(), 0)
    remote(trial, "repair", server).ends(0, "3 segments")
    equal(server.start().fill(5).wait_until_evicted().read_all(), records(0, 17))


@full_case
def a_partition_without_its_segments_stays_offline_until_its_repair(trial):
    server = stopped(evicted(trial, NO_DELAY))
    for path in server.folder("events").iterdir():
        if path.name != "partition.metadata":
            path.unlink()
    (server.data / "uringlog-remote-deletions.json").unlink()
    is_offline(server.start())
    remote(trial, "repair", stopped(server)).ends(0, "3 segments")
    equal(server.start().read_all(), records(0, 12))


@full_case
def a_lost_partition_without_objects_is_served_after_its_repair(trial):
    server = evicted(trial, NO_DELAY).create_tiered("small").fill(2, "small")
    server.insist(raw.delete_records, "events", 0, 13)
    server.wait_until(lambda: not server.objects(), "the deletion")
    stopped(server)
    for topic in ("events", "small"):
        shutil.rmtree(server.folder(topic))
    is_offline(server.start())
    remote(trial, "repair", stopped(server)).ends(0)
    equal(server.start().fill(1).read_all(), records(13, 14))
    equal(server.fill(1, "small").read_all("small"), records(0, 1))


@full_case
def a_repair_names_the_way_to_records_whose_offsets_were_used_again(trial):
    server = stopped(evicted(trial))
    shutil.rmtree(server.folder("events"))
    stopped(start_new_log(server).fill(2, size=990))
    remote(trial, "repair", server).ends(0, "remove events-0 from the copy", "0 changed")
    copy = TieredServer(trial).copy_from(server)
    shutil.rmtree(copy.folder("events"))
    remote(trial, "repair", copy).ends(0)
    equal(copy.start().read_all(), records(0, 12))
    equal(len(server.start().read_all()), 2)


@full_case
def rebuilt_epochs_keep_a_partition_offline_also_after_a_kill(trial):
    server = stopped(evicted(trial, NO_DELAY))
    (server.folder("events") / CATALOG).unlink()
    (server.folder("events") / EPOCHS).write_text("0\n1\n0 12\n")
    is_offline(server.start())
    is_offline(server.restart())
    remote(trial, "repair", stopped(server)).ends(0, "starts at 0")
    equal(server.start().read_all(), records(0, 13))


@full_case
def objects_before_an_inherited_start_stay_and_come_back_after_new_uploads(trial):
    server = restored_without_catalog(trial, evicted(trial))
    server.start().wait_to_say(UNEXPLAINED)
    server.fill(8).wait_until_evicted().restart().wait_to_say(UNEXPLAINED)
    server.wait_for_rounds()
    equal(server.remote_bases(), [0, 4, 8, 12, 16])
    remote(trial, "repair", stopped(server)).ends(0, "0 changed", "--topic events")
    remote(trial, "repair", server, "--topic", "events").ends(0, "starts at 0")
    equal(server.start().restart().read_all(), records(0, 21))


@full_case
def an_uploaded_local_segment_shows_that_a_catalog_was_lost(trial):
    source = evicted(trial)
    source.insist(raw.delete_records, "events", 0, 1)
    source.alter(KEPT)
    server = restored_without_catalog(trial, source.fill(4).wait_until_uploaded())
    server.start().wait_until_uploaded().wait_for_rounds()
    remote(trial, "repair", stopped(server)).ends(0, "starts at 1")
    equal(server.start().read_all(), records(1, 17))


@full_case
def objects_before_an_inherited_start_go_once_the_start_moves(trial):
    server = restored_without_catalog(trial, evicted(trial))
    server.start().wait_to_say(UNEXPLAINED)
    server.insist(raw.delete_records, "events", 0, 13)
    server.wait_until(lambda: not server.objects(), "the deletion")
