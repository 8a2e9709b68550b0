"""Later backups to the same prefix."""

from system.bucket.proxy import Hold, forward
from system.bucket.source import large_values
from system.bucket.trial import FIRST, Run
from system.support import raw
from system.support.cases import case, equal, full_case


def segment_bytes(run):
    return sum(len(it.body) for it in run.requests if it.kind == "PUT data" and ".log." in it.key)


@case
def only_new_records_are_uploaded(trial):
    source = trial.source()
    source.append(*large_values())
    first = trial.try_backup(source)
    equal(first.json()["copied_bytes"], segment_bytes(first))
    trial.change_host()
    idle = trial.try_backup(source)
    equal((idle.json()["copied_bytes"], segment_bytes(idle)), (0, 0))
    equal(idle.keys("PUT data") & first.keys("PUT data"), set())
    source.append(b"same segment")
    source.append(b"next segment", day=1)
    grown = trial.try_backup(source)
    equal(grown.json()["copied_bytes"], segment_bytes(grown))
    # The last part of the grown segment may be uploaded again, and the full part may not.
    assert 0 < segment_bytes(grown) < 1_000_000, grown.requests
    for run in (idle, grown):
        equal([it for it in run.keys("GET data") if f"events-0/{0:020}.log.0" in it], [])
    trial.has_only({3: [*FIRST, *large_values(), b"same segment", b"next segment"]})


@case
def keep_holds_until_it_is_given_again(trial):
    source, values, summaries = trial.source(), {0: FIRST}, {}
    steps = (([], [1]), ([], [2]), (["--keep", 2], [2, 3]), ([], [3, 4]), (["--keep", 1], [5]))
    for number, (options, kept) in enumerate(steps, 1):
        values[number] = [*values[number - 1], b"%d" % number]
        source.append(values[number][-1])
        trial.change_host()
        summary = trial.backup(source, *options)
        summaries[number] = {it: summary[it] for it in ("backup", "time_ms", "partitions", "bytes")}
        equal(trial.listed(), [summaries[it] for it in kept])
        trial.has_only({it: values[it] for it in kept})
    trial.restore_fails("backup 4", options=("--backup", 4))
    equal(trial.try_backup(source, "--keep", 0).ends(2, "--keep").requests, [])


@full_case
def deleted_records_stay_until_their_last_backup_goes(trial):
    source = trial.source()
    source.create("dropped")
    source.append(b"dropped", topic="dropped")
    source.append(b"third", day=1)
    trial.backup(source, "--keep", 2)
    source.insist(raw.delete_records, "events", 0, 2)
    source.cli("topic", "delete", "dropped")
    trial.try_backup(source).ends(0, "dropped")
    older = trial.restore("--backup", 1)
    equal((older.stored(), older.stored("dropped")), ([*FIRST, b"third"], [b"dropped"]))
    equal(trial.restore().segments("dropped"), [])
    trial.backup(source)
    trial.has_only({2: [b"third"], 3: [b"third"]})


@case
def a_restored_server_goes_on_backing_up(trial):
    source = trial.source()
    source.append(bytes(100_000))
    source.append(b"next segment", day=1)
    trial.backup(source)
    trial.change_host()
    with trial.restore().running() as restored:
        restored.append(b"after", day=1)
        run = trial.try_backup(restored)
    equal(run.json()["warnings"], [])
    assert segment_bytes(run) < 100_000, run.requests
    trial.backup(restored)
    trial.has_only({3: [*FIRST, bytes(100_000), b"next segment", b"after"]})


@full_case
def a_restore_says_that_its_backup_was_replaced(trial):
    source, target = trial.source(), trial.server()
    trial.backup(source)
    source.append(b"third")
    with trial.held(Hold("GET lists"), "restore", trial.url, target.data, "--allow-damage") as run:
        trial.proxy.rule = forward
        Run(trial, ("backup", source.data, trial.url)).finish().ends(0)
    run.ends(1, "replaced backup 1")
    trial.try_restore(target).ends(0)
    equal(target.stored(), [*FIRST, b"third"])
