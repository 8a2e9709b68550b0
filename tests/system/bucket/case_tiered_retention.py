"""The two starts of a log: ListOffsets, both retentions, DeleteRecords and the topic's configs."""

import time

from system.bucket import proxy
from system.bucket.source import DAY_MS
from system.bucket.tiered import (
    CATALOG,
    KEPT,
    LOCAL,
    NO_DELAY,
    TieredServer,
    evicted,
    options,
    records,
    time_of,
    value,
)
from system.support import fetching, lib, raw, record_batch
from system.support.cases import case, equal, full_case

BATCH_BYTES = len(record_batch.single(value(0), 0))


def check_start(server, start, end):
    server.wait_until(lambda: server.starts()[0] >= start, f"the log start {start}")
    equal((server.starts()[0], server.fetch(start).log_start, server.offset(0)), (start,) * 3)
    equal(server.fetch(start - 1).error, lib.OFFSET_OUT_OF_RANGE)
    equal(server.read_all(), records(start, end))


@case
def offsets_and_epochs_survive_a_kill_and_a_stop(trial):
    def listed():
        return [server.insist(fetching.list_offset, "events", 0, -it)[1:] for it in range(1, 7)]

    server = TieredServer(trial).start()
    server.create_tiered(configs={"local.retention.bytes": 5 * BATCH_BYTES}).fill(1)
    equal(listed()[3:5], [(0, 0), (-1, -1)])
    server.fill(13).wait_until_uploaded()
    server.wait_until(lambda: server.bases() == [8, 12], "the eviction")
    wanted = [(it, 0) for it in (14, 0, 13, 8, 11, 12)]
    equal(listed(), wanted)
    # ListOffsets shows an upload before the catalog's file has it.
    dump = "dump", server.folder("events") / CATALOG
    server.wait_until(lambda: "nextOffset: 12" in trial.run(*dump).out, "the stored catalog")
    for end in (server.kill, server.stop, server.kill):
        end()
        server.start()
        equal(listed(), wanted)
    equal((server.folder("events") / "leader-epoch-checkpoint").read_text(), "0\n1\n0 0\n")
    assert "events 0 0" in (server.data / "log-start-offset-checkpoint").read_text()
    equal(server.fetch(15).error, lib.OFFSET_OUT_OF_RANGE)


@case
def delete_records_works_inside_remote_and_local_segments(trial):
    server = evicted(trial, NO_DELAY, count=15)
    for start, bases in ((2, [0, 4, 8]), (6, [4, 8]), (8, [8]), (13, [])):
        server.insist(raw.delete_records, "events", 0, start)
        check_start(server, start, 15)
        check_start(server.restart(), start, 15)
        server.wait_until(lambda bases=bases: server.remote_bases() == bases, "the deletion")
    check_start(server.fill(6).wait_until_evicted().restart(), 13, 21)


@full_case
def delete_records_overtakes_an_upload_and_a_download(trial):
    server = evicted(trial, NO_DELAY)
    hold = server.hold("GET log")
    link = raw.Connection(server.address)
    trial.callback(link.close)
    fetching.send_fetch(link, {("events", 0): 0}, wait_ms=600_000)
    server.wait_until(hold.reached.is_set, "the download")
    server.insist(raw.delete_records, "events", 0, 5)
    hold.released.set()
    equal(fetching.receive_fetch(link)["events", 0].error, lib.OFFSET_OUT_OF_RANGE)
    hold = server.hold("PUT rsm-manifest")
    server.fill(8).wait_until(hold.reached.is_set, "the upload")
    server.insist(raw.delete_records, "events", 0, 17)
    hold.released.set()
    check_start(server.wait_until_evicted(), 17, 21)
    server.wait_until(lambda: len(server.objects()) == 3, "the deletion")


@case
def retention_by_size_counts_each_byte_once(trial):
    """Two segments are only remote, two are in both places, and two fail in their uploads."""
    server = evicted(trial, count=9, attempts=1)
    server.alter(KEPT)
    server.fill(8).wait_until_uploaded()
    server.proxy.rule = proxy.only(["PUT rsm-manifest"], proxy.lose_response)
    server.fill(8).wait_for_requests("PUT rsm-manifest", 2)
    server.alter({"retention.bytes": 17 * BATCH_BYTES + 1})
    check_start(server, 4, 25)
    server.proxy.rule = proxy.forward
    check_start(server.restart().evict(), 4, 25)
    server.alter({"retention.bytes": 17 * BATCH_BYTES})
    check_start(server, 8, 25)


@case
def both_retentions_follow_the_times_of_the_records(trial):
    server, now = TieredServer(trial, NO_DELAY).start(), int(time.time() * 1000)
    server.create_tiered(configs=KEPT | {"local.retention.ms": 4 * DAY_MS})
    for offset, age in enumerate((9, 7, 5, 3, 1)):
        batch = record_batch.single(value(offset), now - age * DAY_MS)
        server.insist(raw.produce, "events", 0, batch)
    server.wait_until_uploaded().wait_until(lambda: server.bases() == [3, 4], "the eviction")
    server.alter({"retention.ms": 6 * DAY_MS})
    check_start(server, 2, 5)
    equal(server.starts(), (2, 3))
    # The active segment of an idle partition leaves the disk too.
    server.alter({"local.retention.ms": 1000})
    server.wait_until(lambda: server.bases() == [5], "the eviction of the active segment")
    check_start(server.restart(), 2, 5)
    server.alter({"retention.ms": 1000})
    server.wait_until(lambda: not server.objects(), "the deletion")
    equal(server.restart().starts(), (5, 5))


@full_case
def a_group_loses_offsets_by_retention_and_not_by_eviction(trial):
    server = TieredServer(trial, NO_DELAY).start()
    server.create_tiered().fill(1)
    server.cli("group", "reset", "late", "--topic=events", "--to-earliest", "--execute")
    server.fill(12).wait_until_evicted()
    equal(server.cli("group", "describe", "late")[0]["unread_offsets_deleted"], 0)
    server.alter({"retention.bytes": 9 * BATCH_BYTES})
    check_start(server, 4, 13)
    server.wait_to_say("Group late has lost 4 unread offsets of topic events")


@full_case
def records_expire_while_the_store_is_away(trial):
    server = evicted(trial, NO_DELAY, attempts=1)
    server.proxy.rule = proxy.away
    server.fill(12).alter({"retention.bytes": 9 * BATCH_BYTES})
    check_start(server, 16, 25)
    server.proxy.rule = proxy.forward
    server.wait_until(lambda: server.remote_bases() == [16, 20], "uploads and deletions")
    check_start(server.wait_until_evicted().restart(), 16, 25)


@full_case
def tiering_is_paused_switched_off_and_switched_on_again(trial):
    server = evicted(trial, NO_DELAY)
    refused = (
        (LOCAL, "remote.log.delete.on.disable"),
        ({"cleanup.policy": "compact,delete"}, "compact"),
        ({"retention.bytes": 10, "local.retention.bytes": 11}, "local.retention.bytes"),
        ({"retention.ms": 10, "local.retention.ms": -1}, "local.retention.ms"),
        ({"remote.log.copy.disable": "true", "retention.bytes": 10}, "local.retention.bytes"),
    )
    for configs, name in refused:
        trial.run("topic", "alter", "events", "-b", server.address, *options(configs)).ends(1, name)
    server.alter(KEPT | {"remote.log.copy.disable": "true"})
    server.fill(4).wait_for_rounds()
    equal((server.remote_bases(), server.read_all()), ([0, 4, 8], records(0, 17)))
    server.alter({"remote.log.copy.disable": "false"})
    server.wait_until_uploaded().alter(LOCAL | {"remote.log.delete.on.disable": "true"})
    check_start(server, 12, 17)
    server.wait_until(lambda: not server.objects(), "the deletion")
    check_start(server.restart().fill(4).evict(), 12, 21)


@full_case
def the_deletion_after_a_switch_off_spares_the_objects_of_the_next_switch_on(trial):
    """The second upload of a segment has the keys that the deletion is about to remove."""
    server = TieredServer(trial, NO_DELAY).start().create_tiered(configs=KEPT)
    server.fill(13).wait_until_uploaded()
    deletes = [f"DELETE {it}" for it in ("log", "indexes", "rsm-manifest")]
    server.proxy.rule = proxy.only(deletes, proxy.delay(1))
    server.alter(LOCAL | {"remote.log.delete.on.disable": "true"})
    server.wait_until(lambda: server.proxy.kinds["DELETE log"], "the deletion")
    server.evict().kill()
    server.proxy.drain()
    server.start().check_evicted(13)


@full_case
def a_fetch_in_a_gap_of_a_formerly_compacted_topic_finds_the_next_record(trial):
    server = TieredServer(trial).start()
    compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01}
    server.create_tiered(configs=LOCAL)
    kept = (1, 9, 14, 19, 20)
    for offset in range(21):
        key = b"%d" % (offset if offset in kept else 19)
        batch = record_batch.single(value(offset), time_of(offset), key=key)
        server.insist(raw.produce, "events", 0, batch)
    server.alter(compacted)
    wanted = [(it, value(it)) for it in kept]
    server.wait_until(lambda: server.read_all() == wanted, "compaction")
    server.alter({"cleanup.policy": "delete"})
    equal(server.evict().restart().read_all(), wanted)
    for offset in range(21):
        following = next(it for it in kept if it >= offset)
        equal(next(record_batch.split(server.fetch(offset).records)).base, following)
        equal(server.offset(time_of(offset)), following)
