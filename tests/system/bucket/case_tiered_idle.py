"""A store that refuses the token, pins that delay deletions, and partitions with nothing to do."""

import time

from system.bucket import proxy
from system.bucket.case_tiered_deletion import comes_to, trim
from system.bucket.case_tiered_owner import NO_DELAY, only_reads, says
from system.bucket.case_tiered_settings import (
    metric,
    monitored,
    status,
    wait_for_metric,
)
from system.bucket.tiered import KEPT, TieredServer, evicted, records, time_of
from system.support.cases import case, equal, full_case

RENEWAL = "PUT uringlog-owner"
RATE = "remote.log.manager.copy.max.bytes.per.second"


def watched(trial, count=13):
    server = monitored(trial)
    server.settings.append(NO_DELAY)
    return server.start().create_tiered().fill(count).wait_until_evicted()


def warnings(server):
    return " ".join(status(server)["warnings"])


def listings(server, words):
    return [it for it in server.proxy.requests if words in it.query.get("prefix", "")]


@case
def a_failed_renewal_only_warns_and_is_repeated(trial):
    server = watched(trial)
    key = f"{trial.prefix}/uringlog-owner"
    token = trial.store.get(key)
    server.proxy.rule = proxy.only([RENEWAL], proxy.error(507, "XMinioStorageFull"))
    says(server.restart(), "token cannot be renewed")
    server.wait_until(lambda: "token cannot be renewed" in warnings(server), "the warning")
    trim(server.fill(4).wait_until_evicted(), 8)
    comes_to(server, 8, 12)
    equal(metric(server, 'remote_failures_total{work="ownership"}'), 0)
    server.proxy.rule = proxy.forward
    server.wait_until(lambda: "token" not in warnings(server), "the warning to end")
    assert trial.store.get(key) != token


@full_case
def a_hanging_renewal_holds_up_nothing(trial):
    server = evicted(trial, NO_DELAY)
    hold = server.hold(RENEWAL, is_applied=False)
    server.restart().wait_until(hold.reached.is_set, "the renewal")
    trim(server.fill(4).wait_until_evicted(), 8)
    comes_to(server, 8, 12)
    equal("cannot be renewed" in server.said(), False)


@full_case
def a_claim_still_stops_a_server_whose_renewal_fails(trial):
    server = evicted(trial)
    server.stop()
    copy = TieredServer(trial).copy_from(server)
    server.proxy.rule = proxy.only([RENEWAL], proxy.error(403, "AccessDenied"))
    says(server.start(), "token cannot be renewed")
    trial.run("remote", "claim", copy.data).ends(0)
    only_reads(server, "another directory")


@case
def a_pin_is_shown_while_it_keeps_an_expired_segment(trial):
    server = watched(trial)
    trial.run("backup", server.data, f"{trial.url}-backups").ends(0)
    [key] = trial.store.objects(f"{trial.prefix}/uringlog-pins/")
    trim(server, 2)
    server.wait_until(lambda: listings(server, "uringlog-pins"), "a round of deletion")
    server.wait_for_rounds()
    equal(metric(server, "remote_delaying_pins"), 0)
    trim(server, 4)
    wait_for_metric(server, "remote_delaying_pins", 1)
    says(server, key)
    equal([it in warnings(server) for it in (key, "events-0", "-backups/")], [True] * 3)
    equal(status(server)["problems"], [])
    trial.store.delete(key)
    comes_to(server, 4, 8)
    wait_for_metric(server, "remote_delaying_pins", 0)


@full_case
def an_idle_server_with_a_pin_falls_silent_until_the_next_backup(trial):
    server = evicted(trial, NO_DELAY)
    trial.backup(server)
    trim(server, 8)
    says(server, "delays the deletion")

    def stays_silent():
        before = len(server.proxy.requests)
        # This is as long as 80 task intervals.
        time.sleep(4)
        return len(server.proxy.requests) == before

    server.wait_until(stays_silent, "a time without requests")
    equal(server.remote_bases(), [0, 4, 8])
    trial.backup(server)
    comes_to(server, 8)


def obeys_start_after(trial):
    """Whether a listing can begin after a key that does not exist. In rclone it cannot."""
    query = {"list-type": "2", "prefix": f"{trial.prefix}/", "start-after": f"{trial.prefix}/~"}
    return b"<Key>" not in trial.store.must("GET", query=query)


@full_case
def a_deletion_does_not_list_a_pinned_range_to_its_end(trial):
    server = evicted(trial, NO_DELAY, count=2801)
    trial.backup(server)
    server.fill(8).wait_until_evicted()
    server.proxy.requests.clear()
    trim(server, 2804)
    server.wait_until(lambda: server.proxy.kinds["DELETE log"], "the deletion")
    says(server, "delays the deletion")
    # A store that ignores the start sends all three pages for the second listing.
    equal(len(listings(server, "/events-")), 2 if obeys_start_after(trial) else 4)
    equal(server.remote_bases(), [*range(0, 2800, 4), 2804])

    def ignore_start(request):
        if request.kind != "LIST":
            return proxy.forward(request)
        query = request.query.items()
        query = {name: it for name, it in query if not name.startswith(("X-Amz-", "start-after"))}
        return proxy.encode(request.store.ask("GET", query=query))

    server.proxy.rule = ignore_start
    trim(server, 2808)
    comes_to(server, *range(0, 2800, 4))


@case
def an_idle_partition_is_evicted_when_its_time_has_come(trial):
    server = TieredServer(trial).start().create_tiered(configs=KEPT)
    server.fill(5).wait_until_uploaded()
    age_ms = int(1000 * time.time()) - time_of(3)
    server.alter({"retention.ms": -1, "local.retention.ms": age_ms + 1500})
    server.wait_until(lambda: 0 not in server.bases(), "the eviction")
    equal(server.read_all(), records(0, 5))


@full_case
def the_upload_rate_changes_at_run_time_and_outlives_a_restart(trial):
    server = TieredServer(trial).start()
    server.cli("config", "set", "brokers", f"{RATE}=100000")
    server.restart().create_tiered(configs={"internal.segment.bytes": 500_000})
    # At this rate the uploads would outlast the wait for the eviction.
    server.fill(60, size=400_000)
    server.wait_until(lambda: server.remote_bases(), "the first upload")
    assert len(server.remote_bases()) < 30
    server.cli("config", "set", "brokers", f"{RATE}=1000000000")
    server.wait_until_evicted()
