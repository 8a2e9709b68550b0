"""A takeover of segments whose manifest or `.indexes` is lost, or was never uploaded."""

import json
import re

from system.bucket.case_tiered_takeover import (
    begin_transaction,
    lose_disk,
    restored,
    take_over,
    with_newer_records,
)
from system.bucket.tiered import TieredServer, base_of, evicted, records, value
from system.bucket.trial import flipped
from system.support import fetching, raw
from system.support.cases import case, equal, full_case


def delete(server, base, *extensions):
    for extension in extensions:
        [key] = [key for key in server.objects(extension) if base_of(key) == base]
        server.store.delete(key)


def claim(trial, server):
    return trial.run("remote", "claim", server.data).ends(0)


def check_goes_on(trial, server, wanted):
    """Checks the records, also after the local ones have left the disk."""
    equal(list(server.data.glob("*-delete")), [])
    trial.run("verify", "--deep", server.data, "--remote").ends(0)
    equal(server.start().read_all(), wanted)
    equal([line for line in server.said().splitlines() if re.search("WARN|ERROR", line)], [])
    end = server.restart().offset(fetching.LATEST)
    equal(server.fill(5).wait_until_evicted().read_all(), wanted + records(end, end + 5))
    server.stop()
    trial.run("verify", "--deep", server.data, "--remote").ends(0)


@case
def an_interrupted_upload_is_taken_over_without_a_claim(trial):
    lost = with_newer_records(trial)
    for extension in ("manifest", "indexes"):
        delete(lost, 20, extension)
        server = restored(trial)
        equal(server.restore["newer_records"], 11)
        done = take_over(trial, server, "--json").json()
        equal((done["records"], server.bases()), (11, [20, 24]))
        assert "Consumer offsets" in done["warnings"][0]
    claim(trial, server)
    check_goes_on(trial, server, records(0, 24))


@full_case
def the_only_upload_may_be_interrupted(trial):
    lost = evicted(trial, count=2)
    lost.wait_until((lost.data / "uringlog-remote.json").exists, "the server to own its prefix")
    trial.backup(lost)
    lose_disk(lost.fill(3))
    delete(lost, 0, "manifest", "indexes")
    server = restored(trial)
    claim(trial, server).ends(0, "2 records newer")
    take_over(trial, server).ends(0, "took over 2 records")
    check_goes_on(trial, server, records(0, 4))


@full_case
def earlier_segments_are_rebuilt_after_a_claim(trial):
    lost = with_newer_records(trial)
    delete(lost, 12, "manifest")
    delete(lost, 16, "indexes")
    server = restored(trial)
    equal(server.restore["newer_records"], 11)
    take_over(trial, server, "--accept-loss").ends(1, "segment 12", "uringlog remote claim")
    equal(server.stored(), [value(12)])
    claim(trial, server).ends(0, "11 records newer")
    run = trial.run("remote", "take-over", server.data).ends(0, "took over 11", "is rebuilt")
    equal(set(map(base_of, run.keys("GET log"))), {12, 16})
    equal([request for request in run.requests if request.method == "DELETE"], [])
    check_goes_on(trial, server, records(0, 24))


@full_case
def a_damaged_log_without_its_manifest_is_given_up_only_on_request(trial):
    lost = with_newer_records(trial)
    delete(lost, 16, "manifest")
    key = lost.objects("log")[4]
    trial.store.put(key, flipped(trial.store.get(key)))
    server = restored(trial)
    take_over(trial, server).ends(1, ".log from offset 16 on is damaged", "--accept-loss")
    take_over(trial, server, "--accept-loss").ends(0, "16 to before 20 are lost")


@full_case
def the_logs_alone_keep_aborted_records_hidden(trial):
    lost = TieredServer(trial).start().create_tiered(configs={"segment.ms": 2**60}).fill(5)
    trial.backup(lost.wait_until_evicted())
    aborted = begin_transaction(lost, "aborted", 5)
    lost.fill(7).insist(raw.end_transaction, "aborted", *aborted, False)
    lost.insist(raw.init_producer, "aborted")
    unfinished = begin_transaction(lost, "unfinished", 14)
    lost.fill(3).insist(raw.end_transaction, "unfinished", *unfinished, True)
    lose_disk(lost)
    for base in (4, 8, 12):
        delete(lost, base, "manifest", "indexes")
    server = restored(trial)
    claim(trial, server)
    [done] = trial.run("remote", "take-over", server.data, "--json").json()["partitions"]
    equal(done["aborted"], [{"producer_id": unfinished[0], "first_offset": 14}])
    check_goes_on(trial, server, records(0, 5) + records(6, 13) + records(15, 17))
    again = begin_transaction(server.start(), "unfinished", 23)
    server.insist(raw.end_transaction, "unfinished", *again, True)


@full_case
def a_log_start_is_known_without_the_last_indexes(trial):
    lost = evicted(trial)
    trial.backup(lost)
    lost.insist(raw.delete_records, "events", 0, 6)
    lose_disk(lost.fill(12))
    delete(lost, 20, "indexes")
    server = restored(trial)
    take_over(trial, server).ends(0, "before offset 6 had been deleted")
    equal(server.start().read_all(), records(6, 24))


@full_case
def a_log_of_another_history_is_not_taken_over(trial):
    first = evicted(trial)
    first.stop()
    second = TieredServer(trial).copy_from(first)
    second.start().fill(1, size=990).stop()
    trial.run("backup", second.data, trial.work / "backup").ends(0)
    lose_disk(first.start().fill(4))
    delete(first, 12, "manifest", "indexes")
    server = TieredServer(trial)
    trial.run("restore", trial.work / "backup", server.data).ends(0)
    take_over(trial, server).ends(0, "took over 0 records")


@full_case
def a_rebuilt_manifest_keeps_the_time_that_tells_histories_apart(trial):
    def upload_times():
        keys = [key for key in server.objects("manifest") if base_of(key) == 4]
        manifests = [json.loads(trial.store.get(key)) for key in keys]
        return [manifest["remoteLogSegmentMetadata"]["eventTimestampMs"] for manifest in manifests]

    server = evicted(trial)
    server.stop()
    [before] = upload_times()
    delete(server, 4, "indexes")
    trial.run("remote", "repair", server.data).ends(0)
    equal(max(upload_times()), before + 1)


@full_case
def a_restore_counts_topics_although_its_backup_has_no_tiered_one(trial):
    lost = TieredServer(trial).start()
    lost.wait_until((lost.data / "uringlog-remote.json").exists, "the server to own its prefix")
    trial.backup(lost)
    lose_disk(lost.create_tiered().fill(9))
    server = restored(trial)
    equal(server.restore["newer_records"], 8)
    take_over(trial, server, "--topic", "events").ends(0, "took over 8 records")
    claim(trial, server)
    check_goes_on(trial, server, records(0, 8))
