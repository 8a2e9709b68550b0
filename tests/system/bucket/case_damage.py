"""Objects that were removed, cut short or changed in the bucket."""

import zstandard

from system.bucket.trial import FIRST, flipped
from system.support.cases import case, equal, full_case


def first_segment(trial, folder):
    return min(it for it in trial.objects(f"data/{folder}") if ".log." in it)


def short_name(key):
    return key.partition("uringlog-backup/")[2]


@case
def a_damaged_object_is_named_and_replaced(trial):
    source, store = trial.source(), trial.store
    source.append(b"third", day=1)
    trial.backup(source)
    damages = (
        (store.delete, []),
        (lambda key: store.put(key, store.get(key)[:-1]), []),
        (lambda key: store.put(key, flipped(store.get(key))), ["--recheck"]),
    )
    for folder in ("events-0", "__cluster_metadata-0"):
        for damage, options in damages:
            key = first_segment(trial, folder)
            damage(key)
            trial.restore_fails(short_name(key))
            trial.has_only({trial.backup(source, *options)["backup"]: [*FIRST, b"third"]})


@full_case
def allow_damage_restores_the_other_records(trial):
    source = trial.source()
    source.append(b"third", day=1)
    trial.backup(source)
    key = first_segment(trial, "events-0")
    changed, missing = trial.server(), trial.server()
    trial.store.put(key, flipped(trial.store.get(key)))
    trial.restore_fails("--allow-damage")
    trial.try_restore(changed, "--allow-damage").ends(0, "warning", short_name(key))
    trial.store.delete(key)
    trial.try_restore(missing, "--allow-damage").ends(0, "warning", short_name(key))
    for target, values in ((changed, [b"first", b"third"]), (missing, [b"third"])):
        repaired = trial.server()
        trial.run("repair", target.data, "--to", repaired.data)
        equal(repaired.stored(), values)


@case
def a_damaged_newest_list_needs_accept_loss(trial):
    source = trial.source()
    trial.backup(source, "--keep", 2)
    source.append(b"third")
    trial.backup(source)
    key = trial.list_key(2)
    sound = trial.store.get(key)
    for damaged in (b"", sound[:-1], flipped(sound, len(sound) // 2)):
        trial.store.put(key, damaged)
        trial.restore_fails(short_name(key))
        trial.refuses(source, short_name(key), "--accept-loss")
    trial.backup(source, "--accept-loss")
    # The damaged list does not count as one of the two backups to keep.
    equal(trial.restore("--backup", 1).stored(), FIRST)
    trial.backup(source, "--keep", 1)
    trial.has_only({4: [*FIRST, b"third"]})


@full_case
def a_damaged_older_list_does_not_stop_backups(trial):
    source = trial.source()
    trial.backup(source, "--keep", 3)
    source.append(b"third")
    trial.backup(source)
    trial.store.put(trial.list_key(1), b"no list")
    equal(trial.restore().stored(), [*FIRST, b"third"])
    trial.try_backup(source).ends(0, "warning", short_name(trial.list_key(1)))
    trial.backup(source, "--keep", 1)
    trial.has_only({4: [*FIRST, b"third"]})


@full_case
def a_list_of_a_newer_format_is_left_alone(trial):
    source = trial.source()
    trial.backup(source)
    trial.store.put(trial.list_key(2), zstandard.compress(b'{"version": 1000}'))
    trial.refuses(source, "a newer uringlog")
    trial.try_backup(source, "--accept-loss").ends(1, "a newer uringlog")
    trial.restore_fails("a newer uringlog")
