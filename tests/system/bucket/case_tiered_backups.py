"""Backups of tiered topics have the catalogs, the true log starts and the producers' state."""

import json
import shutil
import time

from system.bucket import proxy
from system.bucket.case_tiered_deletion import comes_to, trim
from system.bucket.case_tiered_owner import NO_DELAY
from system.bucket.tiered import CATALOG, TieredServer, evicted, records, value
from system.support import raw, record_batch
from system.support.cases import case, equal, full_case


def restored(trial, source, destination):
    equal(trial.run("backup", source.data, destination, "--json").json()["warnings"], [])
    target = TieredServer(trial)
    equal(trial.run("restore", destination, target.data, "--json").json()["warnings"], [])
    trial.run("verify", "--deep", target.data).ends(0)
    return target


@case
def a_restore_gives_the_instant_of_the_backup_and_no_later_history(trial):
    lost, server = evicted(trial), TieredServer(trial, NO_DELAY)
    trial.backup(lost)
    lost.fill(8, size=990).wait_until_evicted().kill()
    shutil.rmtree(lost.data)
    trial.try_restore(server).ends(0)
    trial.run("remote", "claim", server.data).ends(0)
    equal(server.start().fill(8).wait_until_evicted().read_all(), records(0, 21))
    trim(server, 17)
    comes_to(server, 0, 4, 8, 16, 16)


@full_case
def each_state_of_the_source_keeps_the_start_and_the_producers(trial):
    source, folder = TieredServer(trial).start(), trial.work / "backup"
    source.create_tiered(configs={"segment.ms": 2**50}).fill(2)
    producer = source.insist(raw.init_producer, None)
    # A producer expires a day after the time of its last batch.
    batch = record_batch.single(value(2), int(1000 * time.time()), *producer, 0)
    source.insist(raw.produce, "events", 0, batch)
    trim(source, 1)

    def check(end):
        for destination in (folder, trial.url):
            target = restored(trial, source, destination)
            equal(target.bases()[0], source.bases()[0])
            equal(any(target.data.glob("RUN_*download*")), 0 < source.bases()[0])
            equal(target.start().read_all(), records(1, end))
            equal(target.insist(raw.produce, "events", 0, batch), (2,))
            target.kill()

    check(3)
    for end, finish in ((11, lambda: None), (19, source.stop), (27, source.kill)):
        source.restart().fill(8).wait_until_evicted()
        finish()
        check(end)
    equal(json.loads((folder / "uringlog-backup.json").read_text())["version"], 2)
    equal(list(folder.glob("uringlog-remote-*")), [])


@full_case
def a_killed_server_with_segments_still_to_upload_is_backed_up(trial):
    source = evicted(trial)
    source.flags["remote"] = f"{trial.url}-mistyped"
    source.restart().fill(12).create_tiered("local").fill(13, "local").stop()
    source.start().fill(1).fill(1, "local").kill()
    target = restored(trial, source, trial.url).start()
    equal(target.read("events", "local"), {"events": records(0, 26), "local": records(0, 14)})


@full_case
def a_topic_without_local_or_remote_records_is_backed_up(trial):
    source = evicted(trial)
    source.alter({"local.retention.ms": 1})
    source.wait_until(lambda: source.bases() == [13], "the eviction of all records")
    equal(restored(trial, source, trial.work / "backup").start().read_all(), records(0, 13))
    trim(source, 13)
    equal(restored(trial, source, trial.work / "backup").start().starts(), (13, 13))


@full_case
def a_damaged_catalog_is_refused_or_left_to_the_repair(trial):
    source, target = evicted(trial), TieredServer(trial)
    (source.folder("events") / CATALOG).write_bytes(b"damaged")
    trial.try_backup(source).ends(1, f"{CATALOG} is damaged")
    trial.backup(source, "--allow-damage")
    trial.try_restore(target).ends(0)
    trial.run("remote", "repair", target.data).ends(0)
    equal(target.start().read_all(), records(0, 13))


@full_case
def a_missing_catalog_is_left_to_the_repair(trial):
    source = evicted(trial)
    source.stop()
    (source.folder("events") / CATALOG).unlink()
    for _ in ("stopped", "running"):
        trial.try_backup(source).ends(1, "--allow-damage")
        trial.backup(source, "--allow-damage")
        target = TieredServer(trial)
        trial.try_restore(target).ends(0)
        trial.run("remote", "repair", target.data).ends(0)
        equal(target.start().read_all(), records(0, 13))
        source.restart()


@full_case
def a_backup_to_a_store_without_the_tiered_prefix_warns(trial):
    source = evicted(trial)
    rule = proxy.only(["GET uringlog-owner"], proxy.error(404, "NoSuchKey"))
    trial.run("backup", source.data, f"{trial.url}-backups", rule=rule).ends(0, "not protected")
