"""Copies of a tiered prefix or of backups leave the original's backups and its prefix alone."""

import json
import shlex

import zstandard

from system.bucket import copy_sample, proxy
from system.bucket.tiered import TieredServer, copy_objects, evicted, records
from system.bucket.trial import unpack
from system.support.cases import case, equal, full_case


def with_backups_apart(trial):
    """Returns a running server, and the URL of its backups."""
    original, url = evicted(trial), f"{trial.url}-apart"
    trial.run("backup", original.data, url).ends(0)
    return original, url


def restored(trial, url):
    server = TieredServer(trial)
    server.restore = trial.run("restore", url, server.data).ends(0)
    return server


def claim_a_copy(trial, server):
    url = copy_objects(trial, f"{trial.prefix}-tiered")
    trial.run("remote", "claim", server.data, "--remote", url).ends(0)


def make_lists_old(trial, prefix):
    """Removes the field that the lists of earlier releases lack."""
    for key in trial.store.objects(f"{prefix}/uringlog-backup/lists/"):
        content = json.loads(unpack(trial.store.get(key)))
        content.pop("destination", None)
        trial.store.put(key, zstandard.compress(json.dumps(content).encode()))


def failing_in_prefix(trial, status, code):
    """A rule that fails the requests to the trial's own prefix."""

    def rule(request):
        is_inside = request.query.get("prefix", request.key).startswith(f"{trial.prefix}/")
        return (proxy.error(status, code) if is_inside else proxy.forward)(request)

    return rule


@case
def the_owner_of_another_prefix_does_not_replace_the_backups(trial):
    original, url = with_backups_apart(trial)
    copy = restored(trial, url)
    trial.run("backup", copy.data, f"{trial.url}-own").ends(0)
    claim_a_copy(trial, copy)
    for _ in ("a new list", "an old list"):
        before = trial.store.objects(f"{trial.prefix}-apart/")
        run = trial.run("backup", copy.data, url, "--accept-loss")
        run.ends(1, "is not the owner", f"delete the object {trial.url}/uringlog-owner")
        equal(trial.store.objects(f"{trial.prefix}-apart/"), before)
        make_lists_old(trial, f"{trial.prefix}-apart")
    trial.run("backup", copy.data, f"{trial.url}-own").ends(0)
    trial.run("backup", original.data, url).ends(0)
    original.stop()
    trial.store.delete(f"{trial.prefix}/uringlog-owner")
    trial.run("backup", copy.data, url).ends(0)


@full_case
def copied_backups_are_continued_by_the_owner_of_the_copied_prefix(trial):
    _, url = with_backups_apart(trial)
    copy = restored(trial, url)
    claim_a_copy(trial, copy)
    for age in ("new", "old"):
        copied = copy_objects(trial, f"{trial.prefix}-{age}", source=f"{trial.prefix}-apart")
        trial.run("backup", copy.data, copied).ends(0)
        make_lists_old(trial, f"{trial.prefix}-apart")


@full_case
def a_moved_server_continues_its_backups(trial):
    server, url = with_backups_apart(trial)
    server.stop()
    moved = server.flags["remote"] = copy_objects(trial, f"{trial.prefix}-tiered")
    server.start().fill(4).wait_until_evicted()
    equal(trial.run("backup", server.data, url, "--json").json()["remote"], moved)


@full_case
def an_unreadable_prefix_may_have_an_owner_and_a_deleted_bucket_has_none(trial):
    original, url = with_backups_apart(trial)
    second = f"{trial.url}-second"
    trial.run("backup", original.data, second).ends(0)
    copy = restored(trial, url)
    claim_a_copy(trial, copy)
    denied = failing_in_prefix(trial, 403, "AccessDenied")
    trial.run("backup", copy.data, url, rule=denied).ends(1, "cannot be checked", "--accept-loss")
    trial.run("backup", copy.data, url, "--accept-loss", rule=denied).ends(0)
    deleted = failing_in_prefix(trial, 404, "NoSuchBucket")
    trial.run("backup", copy.data, second, rule=deleted).ends(0)


@case
def a_claim_after_a_restore_from_copied_backups_must_name_its_prefix(trial):
    trial.backup(evicted(trial))
    url = copy_objects(trial, f"{trial.prefix}-copied", "uringlog-backup/")
    out_of_reach = failing_in_prefix(trial, 404, "NoSuchBucket")
    run = trial.run("restore", url, trial.work / "elsewhere", rule=out_of_reach)
    run.ends(0, "a claim must name its prefix")
    before = trial.objects()
    for _ in ("a new list", "an old list"):
        copy = restored(trial, url)
        command = f"remote claim {copy.data} --remote {trial.url}"
        copy.restore.ends(0, f"`uringlog {command}`")
        equal(copy.start().read_all(), records(0, 13))
        trial.run("remote", "claim", copy.data).ends(1, f"`uringlog {command}`")
        equal(trial.objects(), before)
        make_lists_old(trial, f"{trial.prefix}-copied")
    trial.run(*shlex.split(command)).ends(0, f"now owns {trial.url};")
    trial.run("remote", "claim", copy.data).ends(0)


@full_case
def backups_that_were_written_apart_need_no_named_prefix(trial):
    original, url = with_backups_apart(trial)
    another_store = failing_in_prefix(trial, 404, "NoSuchBucket")
    trial.store.must("PUT", bucket="second")
    unpinned = f"s3://second/{trial.prefix}-unpinned"
    trial.run("backup", original.data, unpinned, rule=another_store).ends(0, "not protected")
    make_lists_old(trial, f"{trial.prefix}-apart")
    for backups in (url, unpinned):
        server = restored(trial, backups)
        assert "must name" not in server.restore.said, server.restore.said
        trial.run("remote", "claim", server.data).ends(0, f"now owns {trial.url};")


@case
def the_sample_of_a_copy_is_restored_and_continued(trial):
    copy_sample.upload(trial)
    server = restored(trial, trial.url)
    equal(server.stored(), [value for _, value in records(0, 2)])
    trial.run("remote", "claim", server.data).ends(1, f"{trial.url}-original-copied")
    moved = copy_objects(trial, f"{trial.prefix}-moved")
    restored(trial, moved).restore.ends(0, f"a copy of backups in {moved},")
    # A copy may continue only the backups of a copy.
    equal(trial.backup(server)["backup"], 2)
