"""`uringlog remote take-over`, the warnings that name it, and restores from a copied prefix."""

import re
import shlex
import shutil
import time

from system.bucket import proxy
from system.bucket.store import BUCKET
from system.bucket.tiered import LOCAL, TieredServer, evicted, records, time_of, value
from system.support import lib, raw, record_batch
from system.support.cases import case, equal, full_case


def lose_disk(server):
    server.wait_until_evicted().kill()
    shutil.rmtree(server.data)


def restored(trial, *options):
    server = TieredServer(trial)
    server.restore = trial.try_restore(server, *options).json()
    return server


def take_over(trial, server, *options):
    run = trial.run("remote", "take-over", server.data, *options)
    equal([request for request in run.requests if request.method != "GET"], [])
    return run


def with_newer_records(trial):
    """The backup ends at offset 13, and the bucket at 24."""
    server = evicted(trial)
    trial.backup(server)
    lose_disk(server.fill(12))
    return server


def copy_prefix(trial):
    for key in trial.objects():
        copy = key.replace(trial.prefix, f"{trial.prefix}-copy", 1)
        trial.store.put(copy, trial.store.get(key))
    return f"{trial.url}-copy"


def begin_transaction(server, name, offset):
    lib.wait_until(lambda: server.ask(raw.coordinator, name, 1), "a coordinator")
    producer = server.insist(raw.init_producer, name, 900_000)
    server.insist(raw.add_partition, name, *producer, "events", 0)
    batch = record_batch.single(value(offset), time_of(offset), *producer, 0, is_transactional=True)
    equal(server.insist(raw.produce, "events", 0, batch, name), (offset,))
    return producer


@case
def restore_and_claim_count_the_newer_records_and_name_the_command(trial):
    with_newer_records(trial)
    server = TieredServer(trial)
    trial.run("restore", trial.url, server.data).ends(0, "11 records newer", "remote take-over")
    claim = trial.run("remote", "claim", server.data).ends(0, "11 records newer")
    [command] = re.findall("`uringlog (.*?)`", claim.said)
    run = trial.run(*shlex.split(command)).ends(0, "took over 11", "Consumer offsets are still")
    # One block of the segment in which the backup ends shows that the records are this log's.
    equal(len(run.keys("GET log")), 1)
    take_over(trial, server).ends(0, "took over 0 records")
    equal(trial.run("remote", "claim", server.data, "--json").json()["warnings"], [])
    trial.run("verify", "--deep", server.data, "--remote").ends(0)
    server.start().fill(5).check_evicted(29)
    equal([line for line in server.said().splitlines() if re.search("WARN|ERROR", line)], [])
    equal(trial.backup(server)["warnings"], [])
    equal(restored(trial).start().read_all(), records(0, 29))


@case
def producers_and_transactions_go_on_after_a_takeover(trial):
    lost = TieredServer(trial).start().create_tiered(configs={"segment.ms": 2**60}).fill(1)
    lib.wait_until(lambda: lost.ask(raw.coordinator, "writer", 1), "a coordinator")
    lost.insist(raw.init_producer, "writer")
    lost.stop()
    trial.backup(lost)
    # After a start the server gives out ids from a block that the backup does not know.
    idempotent = lost.start().insist(raw.init_producer, None)
    batch = record_batch.single(value(1), int(1000 * time.time()), *idempotent, 0)
    lost.insist(raw.produce, "events", 0, batch)
    for _ in range(3):
        lost.insist(raw.init_producer, "writer")
    writer = begin_transaction(lost, "writer", 2)
    lost.fill(6).insist(raw.end_transaction, "writer", *writer, True)
    lose_disk(lost)

    # Without the last snapshot, the open transaction has to be found in the batches.
    for lacks_snapshots in (False, True):
        if lacks_snapshots:
            key = lost.objects("indexes")[-1]
            indexes = trial.store.get(key)
            trial.store.delete(key)
        server = restored(trial)
        [done] = take_over(trial, server, "--json").json()["partitions"]
        if lacks_snapshots:
            trial.store.put(key, indexes)
        equal(done["aborted"], [{"producer_id": writer[0], "first_offset": 2}])
        equal((done["log_end"], done["leader_epoch"]), (9, 1))
        trial.run("verify", "--deep", server.data).ends(0)
        kept = records(0, 2) + records(3, 8)
        equal(server.start().read_all(), kept)
        equal(server.restart().read_all(), kept)
        equal(server.insist(raw.produce, "events", 0, batch), (1,))
        assert idempotent[0] + 10**9 < server.insist(raw.init_producer, None)[0]
        again = begin_transaction(server, "writer", 9)
        server.insist(raw.end_transaction, "writer", *again, True)
        server.insist(raw.init_producer, "writer")
        equal(server.read_all(), kept + records(9, 10))
        stored = record_batch.split(server.segments()[-1].read_bytes())
        # The takeover has aborted the transaction, and the restored server has begun its own epoch.
        abort, *later = (batch.epoch for batch in stored)
        equal((abort, len(set(later))), (1, 1))
        assert abort < later[0]
        server.kill()


@case
def records_before_a_known_log_start_stay_deleted(trial):
    lost = evicted(trial)
    lost.insist(raw.delete_records, "events", 0, 5)
    trial.backup(lost)
    lost.fill(4).wait_until_evicted()
    early = restored(trial)
    take_over(trial, early).ends(0)
    equal(early.start().read_all(), records(5, 16))
    lost.insist(raw.delete_records, "events", 0, 15)
    lose_disk(lost.fill(4))
    late = restored(trial)
    equal(late.restore["newer_records"], 5)
    take_over(trial, late).ends(0, "before offset 15 had been deleted")
    equal(late.start().read_all(), records(15, 20))


@full_case
def a_topic_that_the_backup_lacks_comes_back_only_if_it_is_named(trial):
    lost = evicted(trial).create_tiered("local", LOCAL).fill(2, "local")
    trial.backup(lost)
    lost.create_tiered("new", partitions=2).fill(9, "new", 1).wait_until_evicted("new", 1)
    lost.alter({"remote.storage.enable": "true"}, "local")
    lost.fill(7, "local").wait_until_evicted("local")
    lost.cli("topic", "add-partitions", "events", "--total", "3")
    lose_disk(lost.fill(5, partition=2).wait_until_evicted(partition=2))
    server = restored(trial)
    equal(server.restore["newer_records"], 8 + 6 + 4)
    assert "--topic new`" in server.restore["warnings"][1]
    take_over(trial, server).ends(0, "took over 10 records", "--topic new")
    assert not server.folder("new", 1).exists()
    take_over(trial, server, "--topic", "mistyped").ends(1, "has no segment")
    take_over(trial, server, "--topic", "new").ends(0, "took over 8 records")
    [new] = server.start().cli("topic", "describe", "new")
    equal([new["configs"][f"retention.{unit}"] for unit in ("ms", "bytes")], ["-1", "-1"])
    equal(server.read_all("local"), records(0, 8))
    assert server.fetch(0, "new", 1).records and server.fetch(0, "events", 2).records
    server.fill(1, "new").fill(1, partition=1)


@full_case
def only_the_history_of_the_backup_is_taken_over(trial):
    def second_history(start, end):
        return [(offset, value(offset, 990)) for offset in range(start, end)]

    first = evicted(trial)
    trial.backup(first, "--keep", "2")
    lose_disk(first.fill(20))
    second = restored(trial)
    trial.run("remote", "claim", second.data).ends(0)
    second.start().fill(3, size=990).stop()
    take_over(trial, second).ends(1, "has used the offsets from 13 on again")
    trial.backup(second.start())
    equal(restored(trial).restore["newer_records"], 0)
    lose_disk(second.fill(9, size=990))
    # The first history goes on to offset 32, with segments that begin where the second one's end.
    for number in (1, 2):
        server = restored(trial, "--backup", number)
        take_over(trial, server).ends(0)
        equal(server.start().read_all(), records(0, 13) + second_history(13, 24))


@full_case
def missing_objects_cost_only_their_own_records(trial):
    logs = with_newer_records(trial).objects("log")
    trial.store.delete(logs[4])
    server = restored(trial)
    take_over(trial, server).ends(0, "took over 7 records", "16 to before 20 are lost")
    equal(server.start().read_all(), records(0, 16) + records(20, 24))
    trial.store.delete(logs[3])
    server = restored(trial)
    take_over(trial, server).ends(1, "--accept-loss")
    equal(server.stored(), [value(12)])
    take_over(trial, server, "--accept-loss").ends(0, "the old folder is kept")
    equal(len(list(server.data.glob("events-0.*-stray/*.log"))), 1)
    equal(server.start().read_all(), records(0, 12) + records(20, 24))


@case
def the_repair_of_a_lost_folder_shows_no_aborted_or_deleted_record(trial):
    server = TieredServer(trial).start().create_tiered(configs={"segment.ms": 2**60}).fill(2)
    server.insist(raw.delete_records, "events", 0, 1)
    lib.wait_until(lambda: server.ask(raw.coordinator, "writer", 1), "a coordinator")
    writer = begin_transaction(server, "writer", 2)
    server.fill(6).insist(raw.end_transaction, "writer", *writer, False)
    server.wait_until_evicted().stop()
    shutil.rmtree(server.folder("events"))
    # This start rewrites the checkpoints without having opened the partition.
    server.start().stop()
    trial.run("remote", "repair", server.data).ends(0, "aborted the transaction")
    equal(server.start().read_all(), records(1, 2) + records(3, 8))


@full_case
def a_killed_takeover_changes_nothing_and_can_be_repeated(trial):
    with_newer_records(trial)
    server = restored(trial)
    trial.kill_at(proxy.Hold("GET indexes"), "remote", "take-over", server.data)
    equal(server.start().read_all(), records(0, 13))
    take_over(trial, server).ends(1)
    server.kill()
    take_over(trial, server).ends(1, "uringlog recover")
    server.start().stop()
    take_over(trial, server).ends(0, "took over 11 records")
    equal(server.start().read_all(), records(0, 24))


@full_case
def a_broker_of_a_cluster_is_only_warned(trial):
    with_newer_records(trial)
    founder, server = restored(trial), restored(trial)
    founder.start().stop()
    trial.run("cluster", "found", founder.data, "--cluster-id", "B" * 21 + "A").ends(0)
    # Without controllers a founder gets no metadata log, so only its marker is used.
    shutil.copy(founder.data / "cluster-member", server.data)
    take_over(trial, server).ends(1, "only a standalone server")
    trial.run("remote", "claim", server.data).ends(0, "11 records newer", "cluster leave")


@case
def a_claim_takes_only_the_prefix_that_was_restored_from(trial):
    original, server = evicted(trial), TieredServer(trial)
    trial.backup(original)
    original.stop()
    url, before = copy_prefix(trial), trial.objects()
    equal(trial.run("restore", url, server.data, "--json").json()["remote"], url)
    trial.run("remote", "claim", server.data).ends(0, f"now owns {url};")
    equal(trial.objects(), before)
    # A server that backs up to a prefix which it has left still needs its current one.
    trial.run("backup", original.data, url).ends(1)
    trial.store.delete(f"{trial.prefix}-copy/uringlog-owner")
    trial.run("backup", original.data, url).ends(0)
    again = trial.run("restore", url, trial.work / "again", "--json").json()
    equal(again["remote"], trial.url)


@full_case
def a_restore_from_a_copy_of_the_whole_bucket_names_the_copy(trial):
    original = evicted(trial)
    trial.run("backup", original.data, f"{trial.url}-backups").ends(0)
    original.stop()
    trial.store.must("PUT", bucket="copy")
    for key in trial.store.objects(trial.prefix):
        trial.store.must("PUT", key, body=trial.store.get(key), bucket="copy")
    for bucket in (BUCKET, "copy"):
        url = f"s3://{bucket}/{trial.prefix}"
        run = trial.run("restore", f"{url}-backups", trial.work / bucket, "--json")
        equal(run.json()["remote"], url)
