"""`uringlog remote download`, the guard against Kafka, and the other tools on tiered folders."""

import itertools
import json
import os
import shutil

from system.bucket import proxy, tiered, tiered_sample
from system.bucket.store import ACCESS_KEY, SECRET_KEY
from system.bucket.tiered import CATALOG, KEPT, TieredServer, records
from system.bucket.tiered_sample import COMMITTED, evict, fill_with_transactions
from system.bucket.trial import flipped
from system.support import lib, raw, record_batch
from system.support.cases import case, equal, full_case
from system.support.skips import Skipped

GUARD = "RUN_uringlog_remote_download_BEFORE_STARTING_KAFKA"


def stopped(server):
    equal(server.stop(), 0)
    return server


def remote(trial, command, server, *options, **rule):
    """Runs a command that must not change the bucket."""
    run = trial.run("remote", command, server.data, *options, **rule)
    equal([it for it in run.requests if it.method != "GET"], [])
    return run


def sealed_files(server):
    files = server.folder("events").glob("0*")
    sealed = (it for it in files if int(it.name[:20]) < server.bases()[-1])
    return {it.name: it.read_bytes() for it in sealed if it.suffix != ".snapshot"}


def serves_without_bucket(trial, server, wanted):
    trial.run("verify", "--deep", server.data).ends(0)
    assert not (server.data / GUARD).exists()
    server.proxy.rule = proxy.away
    with server.running():
        equal(server.read_all(), wanted)
        [topic] = server.cli("topic", "describe", "events")
        assert "remote.storage.enable" not in topic["configs"]
    equal([it for it in ("not clean", "events-0", "__cluster_metadata") if it in server.said()], [])


@case
def a_download_gives_back_the_same_files_and_keeps_the_log_start(trial):
    server = fill_with_transactions(TieredServer(trial).start())
    files = sealed_files(server)
    assert not (server.data / GUARD).exists()
    evict(server).insist(raw.delete_records, "events", 0, 1)
    remote(trial, "download", server).ends(1, "is held by process")
    server.kill()
    assert (server.data / GUARD).is_dir()
    remote(trial, "download", server).ends(1, "uringlog recover")
    trial.run("recover", server.data).ends(0, "not ready for Apache Kafka")
    for key in server.objects("indexes")[1:3]:
        trial.store.put(key, flipped(trial.store.get(key), 3))
    trial.kill_at(proxy.Hold("GET indexes"), "remote", "download", server.data)
    run = remote(trial, "download", server, "--json")
    equal(run.keys("GET log"), set())
    done = run.json()
    equal((done["segments"], len(done["warnings"]), done["ready_for_kafka"]), (4, 2, True))
    equal(sealed_files(server), files)
    assert "events 0 1\n" in (server.data / "log-start-offset-checkpoint").read_text()
    serves_without_bucket(trial, server, COMMITTED[1:])


@full_case
def a_download_survives_a_kill_at_each_rename(trial):
    if not shutil.which("strace"):
        raise Skipped("strace is not installed")
    source = tiered.evicted(trial, count=9)
    source.insist(raw.delete_records, "events", 0, 2)
    stopped(source)
    for number in itertools.count(1):
        server = TieredServer(trial).copy_from(source)
        fault = f"inject=/^rename:signal=KILL:when={number}"
        trial.wrapper = ["strace", "-o", os.devnull, "-e", fault]
        status, trial.wrapper = remote(trial, "download", server).status, []
        if status == 0:
            break
        with TieredServer(trial).copy_from(server).running() as halfway:
            equal(halfway.read_all(), records(2, 9))
        remote(trial, "download", server).ends(0)
        serves_without_bucket(trial, server, records(2, 9))
    assert number > 10


@full_case
def a_download_cuts_a_segment_that_overlaps_the_local_ones(trial):
    server = stopped(fill_with_transactions(TieredServer(trial).start()))
    # A replica has such a folder if it has rolled at another offset than its leader.
    batches = server.segments()[1].read_bytes()
    for it in server.folder("events").glob("0" * 19 + "[04].*"):
        it.unlink()
    (server.folder("events") / f"{6:020}.log").write_bytes(batches[len(batches) // 2 :])
    (server.folder("events") / CATALOG).unlink()
    remote(trial, "repair", server).ends(0, "lists 2 segments")
    remote(trial, "download", server).ends(0)
    equal([it.base for it in record_batch.split(server.segments()[1].read_bytes())], [4, 5])
    # The opening of the partition gives the segment 6 its indexes.
    with server.running():
        equal(server.starts(), (0, 0))
    serves_without_bucket(trial, server, COMMITTED)


def uploaded(trial, count):
    server = TieredServer(trial).start().create_tiered(configs=KEPT)
    return stopped(server.fill(count).wait_until_uploaded())


@full_case
def a_download_replaces_local_segments_that_were_damaged_after_their_upload(trial):
    server = uploaded(trial, 29)
    files, logs = sealed_files(server), server.segments()
    logs[1].write_bytes(flipped(logs[1].read_bytes(), 1500))
    os.truncate(logs[2], logs[2].stat().st_size // 2)
    for number in (3, 5):
        logs[number].unlink()
    # A server that has reported the damage must serve those offsets afterwards too.
    noticed = TieredServer(trial).copy_from(server)
    with noticed.running():
        equal(noticed.read_all(), records(0, 29))
    for it in (server, noticed):
        remote(trial, "download", it).ends(0, "4 segments", "has replaced it")
        equal(sealed_files(it), files)
    serves_without_bucket(trial, server, records(0, 29))
    equal(noticed.start().read_all(), records(0, 29))


@full_case
def a_download_keeps_a_damaged_segment_whose_copy_is_lost(trial):
    server = uploaded(trial, 9)
    file = server.segments()[1]
    file.write_bytes(flipped(file.read_bytes(), 1500))
    trial.store.delete(server.objects("log")[1])
    remote(trial, "download", server, "--remote", trial.url + "x").ends(1, "check --remote")
    remote(trial, "download", server).ends(0, "and so is its copy")
    equal(server.start().read_all(), records(0, 5) + records(6, 9))


@full_case
def a_download_refuses_a_damaged_segment_that_begins_inside_an_object(trial):
    server = uploaded(trial, 9)
    first, second = server.segments()[0], server.folder("events") / f"{2:020}.log"
    batches = first.read_bytes()
    os.truncate(first, len(batches) // 2)
    second.write_bytes(flipped(batches[len(batches) // 2 :], 500))
    remote(trial, "download", server).ends(1, second.name, "all earlier .log files")
    first.unlink()
    second.unlink()
    remote(trial, "download", server).ends(0)
    serves_without_bucket(trial, server, records(0, 9))


@full_case
def a_download_checks_the_space_and_keeps_the_owner(trial):
    server = stopped(tiered.evicted(trial))
    script = 'mount -t tmpfs -o size=1m tmpfs "$0" && '
    script += 'cp -r "$1"/*-0 "$1"/meta.properties "$1"/.kafka_cleanshutdown "$0" && shift && "$@"'
    trial.wrapper = ["unshare", "--mount", "sh", "-c", script, trial.tmp, server.data]
    if lib.run([*trial.wrapper, "true"]).returncode:
        raise Skipped("mounting a tmpfs needs root")
    run = trial.run("remote", "download", trial.tmp, "--remote", trial.url)
    equal(run.ends(1, "the download needs", "larger disk").requests, [])
    trial.wrapper = []
    (server.data / ".lock").unlink()
    lib.run(["chown", "-R", "1234:1234", server.data])
    trial.store.delete(server.objects("log")[0])
    remote(trial, "repair", server, "--accept-loss").ends(0)
    remote(trial, "download", server).ends(0)
    equal([it for it in server.data.rglob("*") if it.stat().st_uid != 1234], [])


@full_case
def the_guard_stays_until_no_topic_needs_it(trial):
    server = tiered.evicted(trial)
    stopped(server.create_tiered("other").fill(5, "other").wait_until_evicted("other"))
    trial.run("backup", server.data, trial.work / "backup").ends(0)
    trial.run("verify", trial.work / "backup", "--remote").ends(0, "bucket: 4 segments")
    trial.backup(server)
    restored = TieredServer(trial)
    trial.try_restore(restored).ends(0)
    assert (trial.work / "backup" / GUARD).exists()
    assert (restored.data / GUARD).exists()
    remote(trial, "download", restored).ends(0)
    serves_without_bucket(trial, restored, records(0, 13))
    remote(trial, "download", server, "--topic", "evens").ends(1, "no topic evens")
    done = remote(trial, "download", server, "--topic", "events", "--json").json()
    equal((done["switched_off"], done["still_tiered"]), (["events"], ["other"]))
    assert (server.data / GUARD).exists()
    with server.running():
        server.insist(raw.delete_records, "other", 0, 4)
    assert not (server.data / GUARD).exists()


@case
def verify_names_each_damaged_object(trial):
    server = evict(fill_with_transactions(TieredServer(trial).start()))
    trial.run("verify", server.data, "--remote").ends(0, "bucket: 4 segments")
    equal(trial.run("verify", "--deep", stopped(server).data).ends(0, " 0 notes").requests, [])
    store, logs = trial.store, server.objects("log")
    indexes, manifest = server.objects("indexes")[0], server.objects("manifest")[1]
    store.delete(logs[0])
    store.put(logs[1], store.get(logs[1])[:-1])
    store.put(logs[2], store.get(logs[2]) + b"x")
    for key in (logs[3], indexes, manifest):
        store.put(key, flipped(store.get(key), 7))
    store.put(logs[0] + ".copy", b"x")
    run = trial.run("verify", server.data, "--remote", trial.url, "--json")
    run.ends(1, "is missing; put", "is cut short", "1 object of 1 bytes")
    found = [it["file"] for it in map(json.loads, run.out.splitlines()) if it["kind"] == "finding"]
    equal(sorted(it.split("/", 3)[3] for it in found), sorted([*logs, indexes, manifest]))
    denied = proxy.error(403, "AccessDenied")
    trial.run("verify", server.data, "--remote", rule=denied).ends(2, "0 findings")


@full_case
def the_keys_may_come_from_the_configuration_file(trial):
    server, file = stopped(tiered.evicted(trial)), trial.work / "server.properties"
    keys = {"access.key.id": ACCESS_KEY, "secret.access.key": SECRET_KEY}
    file.write_text("".join(f"rsm.config.storage.aws.{name}={it}\n" for name, it in keys.items()))
    trial.environment["AWS_SECRET_ACCESS_KEY"] = "wrong"
    remote(trial, "repair", server, "--accept-loss").ends(1)
    trial.run("verify", server.data, "--remote", "--config", file).ends(0)
    for command in ("claim", "repair", "download"):
        done = trial.run("remote", command, server.data, "--config", file, "--json").json()
        equal(done["remote"], trial.url)
    serves_without_bucket(trial, server, records(0, 13))


@full_case
def uploads_go_on_after_the_repair_of_a_local_segment(trial):
    server = tiered.evicted(trial, count=9)
    server.insist(raw.delete_records, "events", 0, 1)
    server.proxy.rule = proxy.away
    # The first segment loses its first batch, the next one in its middle, and the third its last.
    for file, at in zip(stopped(server.fill(12)).segments(), (500, 1500, -2), strict=False):
        file.write_bytes(flipped(file.read_bytes(), at))
    wanted = [it for it in records(1, 21) if it[0] not in (8, 13, 19)]
    copy = TieredServer(trial)
    trial.run("repair", server.data, "--to", copy.data).ends(1, "0 not repaired")
    equal(copy.start().read_all(), wanted)
    trial.run("repair", server.data, "--in-place").ends(1, "0 not repaired")
    server.proxy.rule = proxy.forward
    equal(server.start().wait_until_evicted().read_all(), wanted)
    trial.run("cluster", "found", stopped(server).data).ends(1, "--before 20")
    (server.folder("events") / CATALOG).unlink()
    remote(trial, "repair", server).ends(0)
    remote(trial, "download", server).ends(0)
    equal(server.start().read_all(), wanted)


@full_case
def founding_and_leaving_a_cluster_keep_the_records(trial):
    server = tiered.evicted(trial)
    server.insist(raw.delete_records, "events", 0, 5)
    trial.run("cluster", "found", stopped(server).data).ends(0)
    trial.run("cluster", "leave", server.data).ends(0)
    remote(trial, "download", TieredServer(trial).copy_from(server)).ends(0, "2 segments")
    equal(server.start().fill(4).wait_until_evicted().read_all(), records(5, 17))


@case
def the_sample_is_read_by_the_server_and_the_tools(trial):
    server = tiered_sample.unpack(trial)
    trial.run("verify", "--deep", server.data, "--remote").ends(0, "bucket: 4 segments")
    key = server.objects("log")[1]
    file = trial.work / key.rpartition("/")[2]
    file.write_bytes(trial.store.get(key))
    trial.run("dump", "--print-data-log", file).ends(0, "offset: 4\n", tiered.value(7).decode())
    trial.run("dump", server.folder("events") / CATALOG).ends(0, "nextOffset: 18", file.name)
    trial.run("explain", server.folder("events"), "--offset", 5).ends(0, file.name, "at offset 1,")
    restored = TieredServer(trial)
    trial.try_restore(restored).ends(0)
    remote(trial, "download", restored).ends(0)
    serves_without_bucket(trial, restored, COMMITTED[1:])
    trial.run("remote", "claim", server.data).ends(0)
    equal(server.start().fill(4).wait_until_evicted().read_all(), COMMITTED[1:] + records(19, 23))
