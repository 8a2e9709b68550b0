"""`uringlog remote repair`: catalogs that cannot be used, lost objects, and two histories."""

import json

from system.bucket import proxy, tiered
from system.bucket.case_tiered_tools import GUARD, remote, stopped
from system.bucket.tiered import CATALOG, KEPT, TieredServer, records
from system.bucket.tiered_sample import evict, fill_with_transactions
from system.bucket.trial import flipped
from system.support import raw, record_batch
from system.support.cases import case, equal, full_case

STORAGE_ERROR = 56


def losses(server):
    lines = (server.folder("events") / "lost.jsonl").read_text().splitlines()
    return [(it["from_offset"], it["to_offset"]) for it in map(json.loads, lines)]


def two_histories(trial, write):
    """Returns two stopped servers that share the records before offset 5. `write` gives each its
    own later ones."""
    first = stopped(tiered.evicted(trial, count=5))
    second = TieredServer(trial).copy_from(first)
    for number, server in enumerate((first, second)):
        trial.run("remote", "claim", server.data).ends(0)
        write(server.start(), number)
        stopped(server.wait_until_evicted())
    return first, second


def listed(trial, server):
    lines = trial.run("dump", "--json", server.folder("events") / CATALOG).ends(0).out.splitlines()
    return [it["key"] for it in map(json.loads, lines) if "key" in it]


def rebuilds_each_history(trial, servers):
    for server in servers:
        keys = listed(trial, server)
        (server.folder("events") / CATALOG).unlink()
        remote(trial, "repair", server).ends(0)
        equal(listed(trial, server), keys)


@case
def a_catalog_is_rebuilt_from_the_manifests(trial):
    server = tiered.evicted(trial, count=9)
    file = server.folder("events") / CATALOG
    outdated = file.read_bytes()
    server.fill(4).wait_until_evicted().insist(raw.delete_records, "events", 0, 5)
    stopped(server.create_tiered("other").fill(5, "other").wait_until_evicted("other"))
    remote(trial, "repair", server).ends(0, "2 tiered partitions: 0 changed")
    foreign, keys = (server.folder("other") / CATALOG).read_bytes(), listed(trial, server)
    for number, wrong in enumerate((flipped(file.read_bytes()), foreign, outdated), 1):
        file.write_bytes(wrong)
        trial.run("verify", server.data).ends(1, "uringlog remote repair")
        remote(trial, "repair", server).ends(0, "1 changed")
        equal(file.with_suffix(f".old-{number}").read_bytes(), wrong)
        equal(listed(trial, server), keys)
    file.unlink()
    equal(server.start().fetch(12).error, STORAGE_ERROR)
    assert "uringlog remote repair" in stopped(server).said()
    trial.run("verify", server.data).ends(1, "uringlog remote repair")
    remote(trial, "download", server).ends(1, "uringlog remote repair")
    trial.run("repair", server.data, "--in-place").ends(2, "uringlog remote repair")
    mistyped = ("--accept-loss", "--remote", trial.url + "x")
    remote(trial, "repair", server, *mistyped).ends(1, "correct --remote")
    remote(trial, "repair", server).ends(0)
    equal(server.start().fill(4).wait_until_evicted().read_all(), records(5, 17))


@case
def records_are_given_up_only_on_request(trial):
    server = stopped(tiered.evicted(trial, count=21))
    file, logs = server.folder("events") / CATALOG, server.objects("log")
    trial.store.delete(logs[0])
    trial.store.put(logs[2], flipped(trial.store.get(logs[2])))
    trial.store.put(logs[4], b"short")
    before = file.read_bytes()
    remote(trial, "download", server).ends(1, "--accept-loss")
    remote(trial, "repair", server).ends(1, logs[0], logs[2], logs[4], "--accept-loss")
    equal(file.read_bytes(), before)
    remote(trial, "repair", server, "--accept-loss").ends(0)
    file.unlink()
    remote(trial, "repair", server).ends(0)
    equal(losses(server), [(0, 4), (8, 12), (16, 20)])
    wanted = records(4, 8) + records(12, 16) + records(20, 25)
    with server.running():
        equal(server.fill(4).wait_until_evicted().read_all(), wanted)
        equal(server.starts(), (0, 24))
    remote(trial, "download", server).ends(0)
    equal(server.start().read_all(), wanted)


@full_case
def an_intact_log_is_not_given_up_with_a_lost_one(trial):
    server = stopped(evict(fill_with_transactions(TieredServer(trial).start())))
    trial.store.delete(server.objects("indexes")[0])
    trial.store.delete(server.objects("log")[2])
    run = trial.run("remote", "repair", server.data, "--accept-loss")
    run.ends(0, "segment 0 was rebuilt", "transactions from offset 2 on")
    equal(losses(server), [(8, 13)])
    remote(trial, "download", server).ends(0)
    equal(server.bases(), [0, 4, 13, 18])


@full_case
def an_intact_log_is_not_given_up_for_its_indexes(trial):
    server = stopped(tiered.evicted(trial))
    trial.store.delete(server.objects("indexes")[1])
    trial.run("remote", "repair", server.data, "--accept-loss").ends(0, "1 changed, 0 with losses")
    equal(server.start().read_all(), records(0, 13))


@full_case
def only_a_loss_that_the_operator_has_accepted_stays_a_gap(trial):
    server = TieredServer(trial).start().create_tiered(configs=KEPT).fill(17).wait_until_uploaded()
    stopped(server).segments()[1].unlink()
    # An eviction could remove the gap before the server has reported it.
    server.proxy.rule = proxy.away
    server.start().wait_until((server.folder("events") / "lost.jsonl").exists, "the report")
    server.proxy.rule = proxy.forward
    equal(server.evict().read_all(), records(0, 17))
    equal(losses(stopped(server)), [(4, 8)])
    trial.store.delete(server.objects("log")[3])
    remote(trial, "repair", server, "--accept-loss").ends(0)
    trial.backup(server)
    restored = TieredServer(trial)
    trial.try_restore(restored).ends(0)
    (restored.folder("events") / CATALOG).unlink()
    remote(trial, "repair", restored).ends(0)
    equal(restored.start().read_all(), records(0, 12) + records(16, 17))


@full_case
def an_empty_prefix_is_a_loss_only_after_a_claim(trial):
    server = stopped(tiered.evicted(trial))
    # A wrong endpoint with a bucket of the same name looks like this.
    for key in trial.store.objects(f"{trial.prefix}/"):
        trial.store.delete(key)
    run = remote(trial, "repair", server, "--accept-loss")
    run.ends(1, "endpoint", "uringlog remote claim", "0 changed")
    trial.run("remote", "claim", server.data).ends(0)
    remote(trial, "repair", server, "--accept-loss").ends(0, "starts at 12")


@full_case
def of_two_prefixes_none_is_guessed(trial):
    server, file = stopped(tiered.evicted(trial)), trial.work / "server.properties"
    for key in server.objects():
        trial.store.put(key.replace(trial.prefix, f"{trial.prefix}-new", 1), trial.store.get(key))
        trial.store.delete(key)
    url, options = f"{trial.url}-new", ("--accept-loss", "--config", file)
    file.write_text(f"uringlog.remote={url}\n")
    remote(trial, "repair", server, *options).ends(1, url, "--remote")
    remote(trial, "repair", server, *options, "--remote", url).ends(0, "0 changed")


@full_case
def a_partition_whose_objects_are_all_gone_serves_its_local_records(trial):
    server = stopped(tiered.evicted(trial))
    (server.folder("events") / CATALOG).unlink()
    for key in server.objects():
        trial.store.delete(key)
    remote(trial, "repair", server).ends(1, "offsets 0 to before 12")
    assert (server.data / GUARD).exists()
    remote(trial, "repair", server, "--accept-loss").ends(0, "starts at 12")
    assert not (server.data / GUARD).exists()
    with server.running():
        equal(server.read_all(), records(12, 13))
    # An older checkpoint claims those records again, although they no longer belong to the log.
    (server.data / "log-start-offset-checkpoint.tmp").unlink()
    (server.data / "log-start-offset-checkpoint").write_text("0\n1\nevents 0 0\n")
    (server.folder("events") / "lost-remote.jsonl").unlink()
    remote(trial, "repair", server).ends(0, "1 changed, 0 with losses")
    equal(server.start().read_all(), records(12, 13))


@full_case
def of_two_histories_none_is_guessed(trial):
    for server in two_histories(trial, lambda server, number: server.fill(4, size=990 + number)):
        file, keys = server.folder("events") / CATALOG, listed(trial, server)
        file.write_bytes(flipped(file.read_bytes()))
        remote(trial, "repair", server).ends(0)
        equal(listed(trial, server), keys)
        file.unlink()
        remote(trial, "repair", server, "--accept-loss").ends(1, "two histories", keys[1])
        assert not file.exists()
        remote(trial, "repair", server, "--prefer", keys[1]).ends(0)
        equal(listed(trial, server), keys)


@full_case
def segment_boundaries_tell_two_histories_apart(trial):
    servers = two_histories(trial, lambda server, number: server.fill(12, size=(990, 700)[number]))
    rebuilds_each_history(trial, servers)


@full_case
def producers_tell_two_histories_apart(trial):
    def write(server, number):
        batch = record_batch.single(tiered.value(5), tiered.time_of(5 + number), 7, 0, 0)
        server.insist(raw.produce, "events", 0, batch)
        server.fill(3)

    rebuilds_each_history(trial, two_histories(trial, write))
