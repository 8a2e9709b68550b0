"""Damage in a local segment, in an object and in the catalog never reaches a reader."""

from system.bucket.tiered import (
    CATALOG,
    KEPT,
    LOCAL,
    NO_DELAY,
    TieredServer,
    evicted,
    records,
)
from system.bucket.trial import flipped
from system.support import fetching, record_batch
from system.support.cases import case, equal, full_case


@full_case
def a_damaged_segment_is_neither_uploaded_nor_evicted(trial):
    server = TieredServer(trial).start().create_tiered(configs=LOCAL).fill(13)
    equal(server.stop(), 0)
    path = server.segments()[1]
    path.write_bytes(flipped(path.read_bytes(), 1500))
    server.start().alter({"remote.storage.enable": "true"})
    server.wait_to_say(f"{path.name} is damaged").wait_for_rounds()
    server.wait_until(lambda: server.bases() == [4, 8, 12], "the eviction of the sound segment")
    assert 4 not in server.remote_bases()
    equal(server.stop(), 0)
    trial.run("repair", server.data, "--in-place")
    equal(server.start().wait_until_evicted().read_all(), records(0, 5) + records(6, 13))


@case
def a_segment_that_is_damaged_after_its_upload_is_read_from_the_bucket(trial):
    server = TieredServer(trial).start().create_tiered(configs=KEPT).fill(13).wait_until_uploaded()
    equal(server.stop(), 0)
    path = server.segments()[1]
    path.write_bytes(flipped(path.read_bytes(), 1500))
    equal(server.start().read_all(), records(0, 13))
    assert server.proxy.kinds["GET log"]


@full_case
def a_damaged_object_does_not_cost_the_copy_of_a_lost_segment(trial):
    server = TieredServer(trial).start().create_tiered(configs=KEPT).fill(13).wait_until_uploaded()
    equal(server.stop(), 0)
    server.segments()[1].unlink()
    trial.store.delete(min(server.objects("rsm-manifest")))
    server.start().wait_until(lambda: "rsm-manifest is missing" in server.said(), "the check")
    equal(server.read_all(), records(0, 13))
    equal(server.stop(), 0)
    trial.run("remote", "download", server.data).ends(0)
    equal((server.start().read_all(), server.bases()), (records(0, 13), [0, 4, 8, 12]))


@full_case
def damaged_indexes_are_rebuilt_before_the_upload(trial):
    server = TieredServer(trial).start()
    server.create_tiered(configs=LOCAL | {"index.interval.bytes": 100}).fill(13)
    equal(server.stop(), 0)
    paths = [
        it.with_suffix(end) for it in server.segments()[:3] for end in (".index", ".timeindex")
    ]
    sound = [it.read_bytes() for it in paths]
    for number in (0, 3):
        paths[number].write_bytes(flipped(sound[number], 7))
    paths[4].unlink()
    server.start().evict().check_evicted(13)
    for number, key in enumerate(server.objects("indexes")):
        assert trial.store.get(key).startswith(sound[2 * number] + sound[2 * number + 1]), key


def change_before_eviction(trial, change):
    server = TieredServer(trial).start().create_tiered(configs=KEPT).fill(1)
    for number, extension in enumerate(("log", "indexes", "rsm-manifest")):
        server.alter(KEPT)
        key = server.fill(8).wait_until_uploaded().objects(extension)[-1]
        changed = change(trial.store.get(key))
        trial.store.put(key, changed)
        server.evict().wait_to_say(key).check_evicted(9 + 8 * number)
        assert trial.store.get(key) != changed, key


@full_case
def an_object_that_changes_before_the_eviction_is_uploaded_again(trial):
    change_before_eviction(trial, flipped)


@full_case
def an_object_that_shrinks_or_grows_before_the_eviction_is_uploaded_again(trial):
    for change in (lambda it: it[:-5], lambda _: b"", lambda it: it + b"more"):
        trial.prefix += "x"
        change_before_eviction(trial, change)


def damage_after_eviction(trial, changes):
    server = evicted(trial)
    for extension, change, words in changes:
        key = server.objects(extension)[1]
        sound = trial.store.get(key)
        if change:
            trial.store.put(key, change(sound))
        else:
            trial.store.delete(key)
        equal(server.restart().fetch(7).error, fetching.KAFKA_STORAGE_ERROR)
        server.wait_to_say(f"{key} {words}")
        for offset in (0, 8, 12):
            equal(next(record_batch.split(server.fetch(offset).records)).base, offset)
        trial.store.put(key, sound)
        server.check_evicted(13)


@case
def a_changed_object_fails_only_its_own_reads_until_it_is_put_back(trial):
    damage_after_eviction(trial, [(it, flipped, "has changed") for it in ("log", "indexes")])


@full_case
def each_kind_of_damage_to_an_object_is_named(trial):
    # The checksum of a batch does not cover its offset and its epoch.
    changes = [("log", lambda it, at=at: flipped(it, at), "has changed") for at in (7, 15)]
    for extension in ("log", "indexes"):
        changes.append((extension, None, "is missing"))
        changes.append((extension, lambda it: it[:-1], "is cut short"))
        changes.append((extension, lambda _: b"", "is cut short"))
    damage_after_eviction(trial, changes)


@full_case
def a_damaged_missing_or_outdated_catalog_takes_only_its_partition_offline(trial):
    server = evicted(trial, NO_DELAY, count=5)
    catalog = server.folder("events") / CATALOG
    outdated = catalog.read_bytes()
    server.fill(8).wait_until_evicted().kill()
    sound = catalog.read_bytes()
    for damaged in (None, flipped(sound, len(sound) // 2), b"", outdated):
        catalog.unlink(missing_ok=True)
        if damaged is not None:
            catalog.write_bytes(damaged)
        server.start().wait_to_say("remote repair").wait_for_rounds()
        equal(server.fetch(0).error, fetching.KAFKA_STORAGE_ERROR)
        server.stop()
    catalog.write_bytes(sound)
    server.start().check_evicted(13)
