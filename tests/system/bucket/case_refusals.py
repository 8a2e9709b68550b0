"""A refused backup changes no object, and the advice in its message works."""

from system.bucket.proxy import Hold
from system.bucket.trial import FIRST, Run, flipped
from system.support.cases import case, equal, full_case


def check_refused_loss(trial, source, reason, backed_up):
    trial.refuses(source, reason, f"`uringlog restore {trial.url} NEW_DIR`", "--accept-loss")
    equal(trial.restore().stored(), backed_up)
    trial.try_backup(source, "--accept-loss").ends(0, reason)
    summary = trial.backup(source, "--keep", 1)
    equal(summary["warnings"], [])
    trial.has_only({summary["backup"]: source.stored()})


def old_copy(trial):
    """Returns a copy of the source that lacks the backup's record "third"."""
    source = trial.source()
    equal(source.stop(), 0)
    copy = trial.server().copy_from(source)
    source.start().append(b"third")
    trial.backup(source)
    return copy


@case
def another_cluster(trial):
    trial.backup(trial.source())
    other = trial.source()
    other.append(b"other")
    trial.refuses(other, "is a backup of cluster", f"`uringlog restore {trial.url} NEW_DIR`")
    trial.try_backup(other, "--accept-loss").ends(1, "is a backup of cluster")
    # The name of this prefix is the start of the other's.
    trial.run("backup", other.data, trial.url[:-1]).ends(0)
    trial.has_only({1: FIRST})


@case
def a_new_directory_with_the_same_cluster_id(trial):
    same_id = "uringlog.cluster.id=nz4kW_-_ToK9OqYpAgEUKg"
    trial.backup(trial.source(same_id))
    new = trial.source(same_id)
    new.append(b"new")
    equal(new.stop(), 0)
    check_refused_loss(trial, new, "another data directory", FIRST)


@case
def an_old_copy(trial):
    check_refused_loss(trial, old_copy(trial), "events-0 ends at offset 2", [*FIRST, b"third"])


@case
def an_old_copy_that_has_grown(trial):
    with old_copy(trial).running() as copy:
        copy.append(b"other", b"and more")
    check_refused_loss(trial, copy, "events-0 has other records at offset 2", [*FIRST, b"third"])


@case
def a_server_restored_from_an_older_backup(trial):
    source = trial.source()
    trial.backup(source, "--keep", 2)
    source.append(b"third")
    trial.backup(source)
    with trial.restore("--backup", 1).running() as older:
        older.append(b"other", b"and more")
    check_refused_loss(trial, older, "events-0", [*FIRST, b"third"])


@case
def a_prefix_with_foreign_objects(trial):
    source = trial.source()
    trial.store.put(f"{trial.prefix}/photos/cat.jpg", b"a cat")
    trial.refuses(source, trial.url, "is no backup")
    trial.try_backup(source, "--accept-loss").ends(1, "is no backup")
    trial.restore_fails(trial.url, "no backup")
    trial.prefix += "/new"
    trial.backup(source)
    trial.has_only({1: FIRST})


@case
def two_backups_at_once(trial):
    source = trial.source()
    command = ("backup", source.data, trial.url)
    with trial.held(Hold("PUT lists"), *command) as first:
        before = set(trial.objects())
        for _ in ("on this host", "on another"):
            Run(trial, command).finish().ends(1, "another backup")
            equal(set(trial.objects()), before)
            trial.change_host()
    first.ends(0)
    trial.backup(source)
    trial.has_only({2: FIRST})


@case
def a_damaged_source(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"sound", b"damaged", b"sound too", day=1)
    source.append(b"last", day=2)
    equal(source.stop(), 0)
    segment = source.segments()[1]
    data = segment.read_bytes()
    segment.write_bytes(flipped(data, data.index(b"damaged")))
    trial.refuses(source, "events-0", "--allow-damage")
    trial.try_backup(source, "--allow-damage").ends(0, "warning", "events-0")
    trial.has_only({2: [*FIRST, b"sound", b"sound too", b"last"]})


@full_case
def a_restore_into_a_data_directory(trial):
    source = trial.source()
    trial.backup(source)
    source.append(b"third")
    equal(source.stop(), 0)
    trial.try_restore(source).ends(1, "not empty")
    equal(source.stored(), [*FIRST, b"third"])
