"""Objects go after their records and the delay, unless a backup lists them."""

import shutil

from system.bucket import proxy
from system.bucket.case_tiered_owner import NO_DELAY, says
from system.bucket.tiered import KEPT, TieredServer, base_of, evicted, records
from system.support import raw
from system.support.cases import case, equal, full_case

OFF = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}


def trim(server, offset):
    server.insist(raw.delete_records, "events", 0, offset)


def comes_to(server, *bases):
    """Waits until the bucket has just the three objects of each of these segments."""
    wanted = sorted(3 * bases)
    server.wait_until(lambda: sorted(map(base_of, server.objects())) == wanted, f"only {bases}")


def stays_at(server, *bases):
    """Checks the segments after three more listings of the pins. A deletion begins with two."""

    def listings():
        return sum("uringlog-pins" in it.query.get("prefix", "") for it in server.proxy.requests)

    before = listings()
    server.wait_until(lambda: before + 3 <= listings(), "rounds of deletion")
    equal(server.remote_bases(), list(bases))


@case
def a_kill_at_each_step_leaves_no_gap_and_no_leftover(trial):
    server = evicted(trial, NO_DELAY, count=17)
    for start, kind in ((5, "rsm-manifest"), (9, "indexes"), (13, "log")):
        hold = server.proxy.rule = proxy.Hold(f"DELETE {kind}")
        trim(server, start)
        server.wait_until(hold.reached.is_set, hold.kind)
        server.kill()
        hold.released.set()
        server.proxy.rule = proxy.forward
        comes_to(server.start(), *range(start - 1, 16, 4))
    equal(server.read_all(), records(13, 17))


@full_case
def leftovers_go_and_other_objects_stay(trial):
    server = evicted(trial, NO_DELAY, shards=2)
    folder = server.objects()[0].rpartition("/")[0]
    names = [f"{base:020}-{'A' * 22}.log" for base in (1, 4)] + [f"{0:020}-notes.txt"]
    gone, *kept = (f"{folder}/{it}" for it in names)
    wanted = sorted(server.objects()[3:] + kept)
    for key in (gone, *kept):
        trial.store.put(key, b"x")
    trim(server, 6)
    server.wait_until(lambda: server.objects() == wanted, "the deletion")
    server.wait_for_rounds()
    equal(server.objects(), wanted)


@full_case
def a_partition_with_several_pages_of_keys_is_emptied(trial):
    server = evicted(trial, NO_DELAY, count=1401)
    server.cli("topic", "delete", "events")
    server.wait_until(lambda: 350 <= server.proxy.kinds["DELETE log"], "the deletions")
    comes_to(server)


@full_case
def nothing_goes_before_the_delay(trial):
    server = evicted(trial)
    server.create_tiered("other").fill(5, "other").wait_until_evicted("other")
    trim(server, 8)
    server.cli("topic", "delete", "other")
    server.restart().wait_for_rounds()
    equal([it for it in server.proxy.requests if it.method == "DELETE"], [])
    server.settings.append("uringlog.remote.delete.delay.ms=1000")
    comes_to(server.restart(), 8)
    server.wait_until(lambda: not server.objects(topic="other"), "the topic's objects to go")


@case
def a_topic_is_deleted_while_the_store_is_away_and_made_again(trial):
    server = evicted(trial, NO_DELAY)
    server.proxy.rule = proxy.away
    server.cli("topic", "delete", "events")
    server.create_tiered().fill(5).kill()
    server.proxy.rule = proxy.forward
    comes_to(server.start().wait_until_evicted(), 0)
    equal(server.read_all(), records(0, 5))


@full_case
def a_stray_folder_keeps_the_objects_of_its_topic(trial):
    server = evicted(trial, NO_DELAY)
    stray = server.data / f"events-0.{'a' * 32}-stray"
    stray.mkdir()
    shutil.copy(server.folder("events") / "partition.metadata", stray)
    server.cli("topic", "delete", "events")
    server.wait_for_rounds()
    equal(server.remote_bases(), [0, 4, 8])
    shutil.rmtree(stray)
    comes_to(server)


@full_case
def switching_on_during_the_deletion_loses_no_object(trial):
    server = TieredServer(trial, NO_DELAY).start().create_tiered(configs=KEPT)
    server.fill(25).wait_until_uploaded()
    hold = proxy.Hold("DELETE log", is_applied=False)
    server.proxy.rule = hold
    server.alter(OFF)
    server.wait_until(hold.reached.is_set, hold.kind)
    server.alter({"remote.storage.enable": "true"})
    server.wait_for_rounds()
    server.proxy.rule = proxy.forward
    hold.released.set()
    server.wait_until_uploaded().wait_for_rounds()
    comes_to(server, *range(0, 24, 4))
    server.alter(OFF)
    comes_to(server)
    equal(server.read_all(), records(0, 25))


@case
def kept_backups_pin_their_segments(trial):
    server = evicted(trial, NO_DELAY)
    with trial.held(proxy.Hold("PUT data"), "backup", server.data, trial.url, "--keep=2") as run:
        trim(server, 4)
        stays_at(server, 0, 4, 8)
    run.ends(0, f"depends on {trial.url}")
    trial.backup(server)
    server.cli("topic", "delete", "events")
    stays_at(server, 0, 4, 8)
    trial.backup(server)
    comes_to(server, 4, 8)
    trial.backup(server)
    comes_to(server)


@full_case
def a_pin_under_another_prefix_holds_until_its_backup_is_removed(trial):
    server = evicted(trial, NO_DELAY)
    trial.run("backup", server.data, f"{trial.url}-backups").ends(0)
    trim(server.fill(4).wait_until_evicted(), 16)
    comes_to(server, 0, 4, 8)
    [key] = trial.store.objects(f"{trial.prefix}/uringlog-pins/")
    pin = trial.store.get(key)
    trial.store.put(key, pin[:-9])
    says(server, "is damaged")
    stays_at(server, 0, 4, 8)
    trial.store.put(key, pin)
    for key in trial.store.objects(f"{trial.prefix}-backups/"):
        trial.store.delete(key)
    comes_to(server)
