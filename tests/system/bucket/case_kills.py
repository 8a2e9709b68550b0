"""Commands that are killed while the proxy holds one of their requests."""

import re

from system.bucket.proxy import Hold, encode, only
from system.bucket.trial import FIRST
from system.support.cases import case, equal, full_case

# The kind of request, whether the store applies it, and whether the new backup exists by then.
MAIN_KILLS = (
    ("PUT data", True, False),
    ("PUT lists", False, False),
    ("PUT lists", True, True),
    ("DELETE lists", True, True),
    ("DELETE data", True, True),
)
OTHER_KILLS = (
    ("LIST", True, False),
    ("PUT locks", True, False),
    ("GET lists", True, False),
    ("GET uringlog-owner", True, False),
    ("GET data", True, False),
    ("PUT claims", True, False),
    ("DELETE claims", False, True),
    ("DELETE locks", False, True),
)


def check_kills(trial, kills):
    source, values = trial.source(), FIRST
    trial.backup(source)
    for kind, is_applied, is_complete in kills:
        # Each value names its kill, so that a failure does.
        previous, values = values, [*values, f"{kind} {is_applied}".encode()]
        source.append(values[-1])
        trial.kill_at(Hold(kind, is_applied), "backup", source.data, trial.url)
        equal(trial.restore().stored(), values if is_complete else previous)
        # The rerun has no use for the last segment that the killed run has uploaded.
        values = [*values, b"rerun"]
        source.append(values[-1])
        summary = trial.backup(source)
        equal(summary["warnings"], [])
        trial.has_only({summary["backup"]: values})
    equal({it.kind for it in trial.proxy.requests}, {it[0] for it in MAIN_KILLS + OTHER_KILLS})


@case
def a_kill_at_each_change_of_data_or_lists_leaves_a_backup(trial):
    check_kills(trial, MAIN_KILLS)


@full_case
def a_kill_at_each_other_kind_of_request_leaves_a_backup(trial):
    check_kills(trial, OTHER_KILLS)


@case
def a_killed_first_backup_is_resumed(trial):
    source = trial.source()
    killed = trial.kill_at(Hold("PUT lists", False), "backup", source.data, trial.url)
    trial.restore_fails("no backup")
    rerun = trial.try_backup(source)
    equal(rerun.json()["copied_bytes"], 0)
    equal(rerun.keys("PUT data") & killed.keys("PUT data"), set())
    trial.has_only({2: FIRST})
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


@full_case
def the_lock_of_a_run_that_was_killed_elsewhere_expires(trial):
    source = trial.source()
    killed = trial.kill_at(Hold("PUT data"), "backup", source.data, trial.url)
    [lock] = killed.keys("PUT locks")

    def age_lock(request):
        response = request.forward()
        year = rf"({lock.rpartition('/')[2]}</Key>\s*<LastModified>)\d+".encode()
        return encode(response._replace(body=re.sub(year, rb"\g<1>2020", response.body)))

    trial.change_host()
    trial.refuses(source, "another backup", "expires")
    trial.backup(source, rule=only(["LIST"], age_lock))
    trial.has_only({1: FIRST})


@case
def a_list_that_arrives_after_the_rerun_does_no_harm(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    killed = trial.kill_at(Hold("PUT lists", False), "backup", source.data, trial.url)
    source.append(b"fourth")
    equal(trial.backup(source)["backup"], 3)
    late = next(it for it in killed.requests if it.kind == "PUT lists")
    equal(late.forward().status, 200)
    equal(trial.restore().stored(), [*FIRST, b"third", b"fourth"])
    trial.backup(source)
    trial.has_only({4: [*FIRST, b"third", b"fourth"]})
