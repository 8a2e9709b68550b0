"""Commands that are killed while the proxy holds one of their requests."""

from system.bucket.proxy import Hold
from system.bucket.source import equal
from system.bucket.trial import FIRST, case

# The kind of request, whether the store applies it, and whether the new backup exists by then.
KILLS = (
    ("LIST", True, False),
    ("PUT locks", True, False),
    ("GET lists", True, False),
    ("GET data", True, False),
    ("PUT data", True, False),
    ("PUT lists", False, False),
    ("PUT lists", True, True),
    ("DELETE lists", True, True),
    ("DELETE data", True, True),
    ("DELETE locks", False, True),
)


@case
def a_kill_at_each_kind_of_request_leaves_a_backup(trial):
    source, values = trial.source(), FIRST
    number = trial.backup(source)["backup"]
    for kind, is_applied, is_complete in KILLS:
        # Each value names its kill, so that a failure does.
        previous, values = values, [*values, f"{kind} {is_applied}".encode()]
        source.append(values[-1])
        trial.kill_at(Hold(kind, is_applied), "backup", source.data, trial.url)
        equal(trial.restore().stored(), values if is_complete else previous)
        # The rerun has no use for the last segment that the killed run has uploaded.
        values = [*values, b"rerun"]
        source.append(values[-1])
        equal(trial.backup(source)["warnings"], [])
        number += 1 + is_complete
        trial.has_only({number: values})
    equal({it.kind for it in trial.proxy.requests} - {kind for kind, _, _ in KILLS}, set())


@case
def a_killed_first_backup_is_resumed(trial):
    source = trial.source()
    killed = trial.kill_at(Hold("PUT lists", False), "backup", source.data, trial.url)
    trial.restore_fails("no backup")
    rerun = trial.try_backup(source)
    equal(rerun.json()["copied_bytes"], 0)
    equal(rerun.keys("PUT data") & killed.keys("PUT data"), set())
    trial.has_only({1: FIRST})
    equal([it for it in trial.tmp.rglob("*") if it.is_file()], [])


@case
def a_killed_restore_is_not_served_and_can_be_repeated(trial):
    trial.backup(trial.source())
    target = trial.server()
    trial.kill_at(Hold("GET data"), "restore", trial.url, target.data)
    assert target.launch().wait_to_say("has not finished").wait_for_end() > 0
    trial.refuses(target, "has not finished")
    trial.try_restore(target).ends(0)
    with target.running():
        equal(target.read("events")["events"], list(enumerate(FIRST)))
