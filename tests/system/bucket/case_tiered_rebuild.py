"""`uringlog remote repair` brings back what is intact in the bucket, and reads what is damaged."""

import hashlib
import re
import shutil

from system.bucket import proxy, tiered
from system.bucket.case_tiered_repair import listed, losses
from system.bucket.case_tiered_tools import remote, stopped
from system.bucket.tiered import CATALOG, NO_DELAY, TieredServer, base_of, records
from system.bucket.tiered_sample import COMMITTED, evict, fill_with_transactions
from system.bucket.trial import flipped
from system.support import fetching, raw
from system.support.cases import case, equal, full_case

EPOCHS = "leader-epoch-checkpoint"


def repair(trial, server, *options, **rule):
    """Runs a repair that may write to the bucket, and must delete nothing."""
    run = trial.run("remote", "repair", server.data, *options, **rule)
    equal([it for it in run.requests if it.method == "DELETE"], [])
    return run


def downloaded(run):
    return sorted(map(base_of, run.keys("GET log")))


def start_new_log(server):
    """Starts a server that begins a lost log anew at offset 0, as release 0.4.0 does."""
    for name in ("uringlog-remote.json", "uringlog-remote-deletions.json"):
        (server.data / name).unlink()
    return server.start()


def with_transactions(trial):
    return stopped(evict(fill_with_transactions(TieredServer(trial).start())))


def is_whole(trial, server, wanted):
    trial.run("verify", server.data, "--remote").ends(0)
    remote(trial, "repair", server, "--recheck").ends(0, "0 changed")
    with server.running():
        equal(server.read_all(), wanted)


@case
def lost_indexes_are_rebuilt_with_the_transactions_of_earlier_segments(trial):
    server = with_transactions(trial)
    indexes = server.objects("indexes")
    trial.store.put(indexes[1], flipped(trial.store.get(indexes[1])))
    trial.store.delete(indexes[2])
    equal(downloaded(repair(trial, server).ends(0, "0 with losses")), [4, 8])
    equal(list(server.folder("events").glob("*.cleaned")), [])
    is_whole(trial, server, COMMITTED)


@full_case
def indexes_that_come_out_differently_give_their_segment_a_new_id(trial):
    server = tiered.evicted(trial)
    server.alter({"index.interval.bytes": 1})
    keys = listed(trial, stopped(server))
    trial.store.delete(server.objects("indexes")[1])
    repair(trial, server).ends(0)
    renewed = listed(trial, server)
    equal([old == new for old, new in zip(keys, renewed, strict=True)], [True, False, True])
    (server.folder("events") / CATALOG).unlink()
    remote(trial, "repair", server).ends(0)
    equal(listed(trial, server), renewed)
    is_whole(trial, server, records(0, 13))


@full_case
def a_copy_rebuilds_no_object_before_its_claim(trial):
    copy = TieredServer(trial).copy_from(stopped(tiered.evicted(trial)))
    trial.store.delete(copy.objects("indexes")[0])
    remote(trial, "repair", copy, "--accept-loss").ends(1, "uringlog remote claim", "0 changed")
    trial.run("remote", "claim", copy.data).ends(0)
    repair(trial, copy).ends(0)
    is_whole(trial, copy, records(0, 13))


@case
def the_logs_alone_rebuild_a_catalog(trial):
    server = with_transactions(trial)
    for key in server.objects("manifest") + server.objects("indexes")[::2]:
        trial.store.delete(key)
    for name in (CATALOG, EPOCHS):
        (server.folder("events") / name).unlink()
    repair(trial, server).ends(0, "0 with losses")
    is_whole(trial, server, COMMITTED)


@full_case
def a_lost_manifest_is_written_again_without_a_download(trial):
    server = stopped(tiered.evicted(trial))
    keys = server.objects()
    trial.store.delete(server.objects("manifest")[1])
    equal(downloaded(repair(trial, server).ends(0)), [])
    equal(server.objects(), keys)
    is_whole(trial, server, records(0, 13))


@case
def a_lost_folder_comes_back_from_its_log_start_on(trial):
    server = tiered.evicted(trial)
    server.insist(raw.delete_records, "events", 0, 5)
    shutil.rmtree(stopped(server).folder("events"))
    remote(trial, "repair", server).ends(0, "starts at 5")
    equal(server.start().fill(5).wait_until_evicted().read_all(), records(5, 17))


@full_case
def a_lost_folder_comes_back_after_a_start_without_it(trial):
    server = stopped(tiered.evicted(trial))
    shutil.rmtree(server.folder("events"))
    equal(start_new_log(server).starts(), (0, 0))
    remote(trial, "repair", stopped(server)).ends(0, "3 segments")
    equal(server.start().fill(5).wait_until_evicted().read_all(), records(0, 17))


@case
def giving_up_one_object_downloads_no_other(trial):
    def with_opaque_tags(request):
        def scramble(match):
            return hashlib.md5(match[0]).hexdigest().encode()

        response = request.forward()
        body = re.sub(rb"\b[0-9a-f]{32}\b", scramble, response.body)
        return proxy.encode(response._replace(body=body))

    server = stopped(tiered.evicted(trial, count=21))
    logs = server.objects("log")
    for base, rule in ((4, proxy.forward), (12, proxy.only(["LIST"], with_opaque_tags))):
        trial.store.delete(logs[base // 4])
        run = remote(trial, "repair", server, "--accept-loss", rule=rule).ends(0, "1 with losses")
        equal(downloaded(run), [base])
        assert len(run.keys("GET indexes")) <= 2, run.requests
    equal(losses(server), [(4, 8), (12, 16)])


@full_case
def damage_that_the_listing_hides_needs_a_recheck(trial):
    server = stopped(tiered.evicted(trial))
    rotten = server.objects("log")[1]

    def rule(request):
        response = request.forward()
        body = flipped(response.body) if request.key == rotten else response.body
        return proxy.encode(response._replace(body=body))

    remote(trial, "repair", server, "--accept-loss", rule=rule).ends(0, "0 changed", "--recheck")
    remote(trial, "repair", server, "--recheck", rule=rule).ends(1, "--accept-loss --recheck")
    remote(trial, "repair", server, "--accept-loss", "--recheck", rule=rule).ends(0)
    equal(losses(server), [(4, 8)])


@case
def an_imported_topic_outlives_the_objects_of_the_deleted_one(trial):
    server = evict(fill_with_transactions(TieredServer(trial).start()))
    server.insist(raw.delete_records, "events", 0, 1)
    trial.run("backup", server.data, trial.work / "backup").ends(0)
    server.cli("topic", "delete", "events")
    shutil.copytree(trial.work / "backup/events-0", stopped(server).folder("orders"))
    (server.folder("orders") / "partition.metadata").unlink()
    remote(trial, "repair", server).ends(1, "create the topic")
    server.start().create_tiered("orders", {"retention.ms": -1}).wait_to_say("remote repair")
    server.stop()
    trial.kill_at(proxy.Hold("PUT indexes"), "remote", "repair", server.data)
    equal(downloaded(repair(trial, server).ends(0, "copied 4 segments")), [4, 8, 13])
    server.settings.append(NO_DELAY)
    server.start().wait_until(lambda: not server.objects(), "the deletion of the old objects")
    server.fill(5, "orders").wait_until_evicted("orders")
    equal(server.restart().read_all("orders"), COMMITTED[1:] + records(19, 24))
    trial.run("verify", server.data, "--remote").ends(0)


@full_case
def a_restore_without_catalog_and_epochs_keeps_the_objects_until_its_repair(trial):
    source = tiered.evicted(trial)
    source.insist(raw.delete_records, "events", 0, 1)
    stopped(source)
    for name in (CATALOG, EPOCHS):
        (source.folder("events") / name).unlink()
    keys = source.objects()
    states = {
        trial.work / "stopped": source.stop,
        trial.work / "killed": source.kill,
        f"{trial.url}-running": lambda: None,
    }
    for destination, finish in states.items():
        source.start().wait_to_say("remote repair")
        finish()
        target = TieredServer(trial, NO_DELAY)
        trial.run("backup", source.data, destination, "--allow-damage").ends(0)
        trial.run("restore", destination, target.data, "--allow-damage").ends(0)
        trial.run("remote", "claim", target.data, "--remote", trial.url).ends(0)
        target.start().restart().wait_for_rounds()
        equal(target.fetch(12).error, fetching.KAFKA_STORAGE_ERROR)
        equal(stopped(target).objects(), keys)
        remote(trial, "repair", target).ends(0, "0 with losses")
        with target.running():
            equal(target.read_all(), records(1, 13))


@full_case
def epochs_of_only_the_local_batches_hide_nothing_from_a_repair(trial):
    server = stopped(tiered.evicted(trial))
    (server.folder("events") / CATALOG).unlink()
    (server.folder("events") / EPOCHS).write_text("0\n1\n0 12\n")
    remote(trial, "repair", server).ends(0, "starts at 0")
    equal(server.start().read_all(), records(0, 13))


@full_case
def a_restore_leaves_out_epochs_of_only_the_local_batches(trial):
    source, backup = stopped(tiered.evicted(trial)), trial.work / "backup"
    (source.folder("events") / CATALOG).unlink()
    trial.run("backup", source.data, backup, "--allow-damage").ends(0)
    # Release 0.4.0 writes this file if the source has lost its own.
    (backup / "events-0" / EPOCHS).write_text("0\n1\n0 12\n")
    target = TieredServer(trial)
    trial.run("restore", backup, target.data, "--allow-damage").ends(0)
    equal(target.start().fetch(12).error, fetching.KAFKA_STORAGE_ERROR)
