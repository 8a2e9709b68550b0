"""Only the owner of a prefix changes it: copies, restores, claims and wrong prefixes."""

import shlex
import shutil

from system.bucket import proxy
from system.bucket.tiered import TieredServer, evicted, records
from system.support import raw
from system.support.cases import case, equal, full_case

NO_DELAY = "uringlog.remote.delete.delay.ms=0"


def says(server, words):
    server.wait_until(lambda: words in server.said(), f"the server to say {words!r}")


def only_reads(server, why):
    """Makes an upload due, and checks that the server refuses it for this reason."""
    says(server, why)
    server.proxy.requests.clear()
    server.fill(5)
    says(server, "segments are not uploaded")
    equal([it for it in server.proxy.requests if it.method != "GET"], [])


def follow_remedy(trial, server):
    command = server.said().rpartition("`uringlog ")[2].partition("`")[0]
    trial.run(*shlex.split(command)).ends(0, "now owns")


@case
def a_restored_server_only_reads_until_its_claim(trial):
    original, copy = evicted(trial), TieredServer(trial, NO_DELAY)
    equal(trial.backup(original)["remote"], trial.url)
    trial.run("restore", trial.url, copy.data).ends(0, f"--remote {trial.url}", "remote claim")
    before = trial.objects()
    equal(copy.start().read_all(), records(0, 13))
    copy.insist(raw.delete_records, "events", 0, 8)
    only_reads(copy, "comes from a backup")
    says(copy, "deleted records stay in the bucket")
    equal(trial.objects(), before)
    follow_remedy(trial, copy)
    equal(copy.wait_until_evicted().read_all(), records(8, 18))
    only_reads(original.fill(4), "another directory")


@full_case
def a_copy_is_no_owner_and_a_moved_directory_is(trial):
    original, moved = evicted(trial), TieredServer(trial)
    original.stop()
    before = trial.objects()
    only_reads(TieredServer(trial).copy_from(original).start(), "is a copy")
    equal(trial.objects(), before)
    original.data.rename(moved.data)
    moved.start().fill(4).wait_until_evicted()


@full_case
def an_old_state_in_the_same_directory_is_no_owner(trial):
    server = evicted(trial)
    server.stop()
    old = TieredServer(trial).copy_from(server)
    server.start().fill(4).wait_until_evicted().stop()
    for path in server.data.iterdir():
        shutil.rmtree(path) if path.is_dir() else path.unlink()
    shutil.copytree(old.data, server.data, dirs_exist_ok=True)
    only_reads(server.start(), "a later state")


@full_case
def a_kill_during_the_renewal_keeps_the_ownership(trial):
    server = evicted(trial)
    for is_applied in (True, False, True):
        hold = server.proxy.rule = proxy.Hold("PUT uringlog-owner", is_applied)
        server.restart().wait_until(hold.reached.is_set, "the renewal")
        server.kill()
        hold.released.set()
    server.proxy.rule = proxy.first_of_each_kind(proxy.lose_response)
    server.start().fill(4).wait_until_evicted()


@full_case
def the_prefix_of_another_cluster_or_of_kafka_is_refused(trial):
    evicted(trial).stop()
    stem = f"{trial.prefix}/kafka/events-{'A' * 22}/0/{0:020}-{'A' * 22}"
    trial.store.put(f"{stem}.rsm-manifest", b'{"version":"1"}')
    before = trial.objects()
    for url, why in ((trial.url, "another cluster"), (f"{trial.url}/kafka", "Apache Kafka")):
        other = TieredServer(trial, remote=url).start()
        says(other, why)
        only_reads(other.create_tiered(), why)
        trial.run("remote", "claim", other.data, "--remote", url).ends(1, why)
    equal(trial.objects(), before)


@full_case
def a_mistyped_prefix_is_refused_and_a_copied_one_works(trial):
    server, url = evicted(trial), f"{trial.url}-other"
    server.flags["remote"] = url
    only_reads(server.restart(), f"use --remote {trial.url},")
    trial.run("remote", "claim", server.data, "--remote", url).ends(1, "has none of")
    equal(trial.store.objects(f"{trial.prefix}-other/"), {})
    for key in trial.objects():
        trial.store.put(key.replace(trial.prefix, f"{trial.prefix}-other"), trial.store.get(key))
    equal(server.wait_until_evicted().read_all(), records(0, 18))


@full_case
def a_claim_replaces_a_lost_or_damaged_owner_object(trial):
    server, key = evicted(trial), f"{trial.prefix}/uringlog-owner"
    trial.store.delete(key)
    only_reads(server.restart(), "no uringlog-owner")
    follow_remedy(trial, server)
    server.wait_until_evicted()
    trial.store.put(key, trial.store.get(key)[:-9])
    only_reads(server.restart(), "uringlog-owner is damaged")
    follow_remedy(trial, server)
    server.wait_until_evicted()


@full_case
def a_directory_that_has_left_its_cluster_needs_a_claim(trial):
    server = evicted(trial)
    server.stop()
    trial.run("cluster", "found", server.data, "--cluster-id", "B" * 21 + "A").ends(0)
    trial.run("remote", "claim", server.data).ends(0, "other brokers")
    trial.run("cluster", "leave", server.data).ends(0)
    only_reads(server.start(), "has left")
    follow_remedy(trial, server)
    equal(server.wait_until_evicted().read_all(), records(0, 18))


@full_case
def a_stop_does_not_wait_for_the_check(trial):
    server = TieredServer(trial)
    hold = server.proxy.rule = proxy.Hold("GET uringlog-owner")
    trial.callback(hold.released.set)
    server.start().wait_until(hold.reached.is_set, hold.kind)
    equal(server.stop(), 0)
