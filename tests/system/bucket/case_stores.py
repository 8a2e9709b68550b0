"""Stores that are full, archive objects, limit versions, deny absent keys or demand encryption."""

import re
from collections import Counter

from system.bucket import proxy
from system.bucket.source import large_values
from system.bucket.store import signed_headers
from system.bucket.tiered import TieredServer, evicted, records
from system.bucket.trial import FIRST, Run
from system.support.cases import case, equal, full_case

FULL = proxy.error(507, "XMinioStorageFull")
DENIED = proxy.error(403, "AccessDenied")
ENCRYPTION = "x-amz-server-side-encryption"


class Archive:
    """Lists these keys as archived and refuses to read them, until they are uploaded again."""

    def __init__(self, keys):
        self.keys = set(keys)

    def __call__(self, request):
        if request.method == "PUT":
            self.keys.discard(request.key)
        if request.method == "GET" and request.key in self.keys:
            return proxy.error(403, "InvalidObjectState")(request)
        response = request.forward()
        if request.kind == "LIST":
            body = re.sub(rb"<Contents>.*?</Contents>", self.mark, response.body, flags=re.DOTALL)
            response = response._replace(body=body)
        return proxy.encode(response)

    def mark(self, match):
        entry = match[0]
        if not any(key.encode() in entry for key in self.keys):
            return entry
        entry = re.sub(rb"<StorageClass>\w*</StorageClass>", b"", entry)
        return entry.replace(b"</Contents>", b"<StorageClass>GLACIER</StorageClass></Contents>")


def full(request):
    return (FULL if request.method == "PUT" else proxy.forward)(request)


class FullUntilADeletion:
    def __init__(self):
        self.is_full = True

    def __call__(self, request):
        if request.kind == "DELETE data":
            self.is_full = False
        return (full if self.is_full else proxy.forward)(request)


def deny_absent(request):
    response = request.forward()
    return DENIED(request) if response.status == 404 else proxy.encode(response)


def demand_encryption(request):
    """The test's store has no keys to encrypt with, so an accepted upload loses the header."""
    if request.method != "PUT":
        assert ENCRYPTION not in request.headers, request
        return proxy.forward(request)
    is_signed = ENCRYPTION in request.query["X-Amz-SignedHeaders"].split(";")
    if request.headers.get(ENCRYPTION) != "aws:kms" or not is_signed:
        return DENIED(request)
    path = request.target.partition("?")[0]
    headers = signed_headers(request.store.address, ("PUT", path, ""), request.body)
    return proxy.encode(request.store.exchange("PUT", path, headers, request.body))


def three_backups(trial):
    """Returns the source, and the values of each backup."""
    source, values = trial.source(), {0: FIRST}
    for number in (1, 2, 3):
        values[number] = [*values[number - 1], b"%d" % number]
        source.append(values[number][-1])
        trial.backup(source, "--keep", 3)
    return source, values


@case
def archived_parts_are_uploaded_again(trial):
    source = trial.source()
    source.append(b"third", day=1)
    trial.backup(source)
    source.append(b"fourth", day=1)
    archive = Archive(trial.objects("data"))
    trial.restore_fails("archived", options=["--allow-damage"], rule=archive)
    trial.try_backup(source, rule=archive).ends(0, "is archived")
    equal(trial.restore(rule=archive).stored(), [*FIRST, b"third", b"fourth"])


@case
def a_backup_needs_each_object_that_only_the_bucket_has(trial):
    server, store = evicted(trial), trial.store
    trial.backup(server)
    for destination in (trial.url, trial.work / "backup"):
        command = ("backup", server.data, destination)
        for extension in ("log", "indexes"):
            key = server.objects(extension)[1]
            sound = store.get(key)
            trial.run(*command, rule=Archive([key])).ends(1, f"{key} is archived")
            store.put(key, sound[:-1])
            trial.run(*command).ends(1, f"{key} has the wrong size")
            store.delete(key)
            trial.run(*command).ends(1, f"{key} is missing", "--allow-damage")
            store.put(key, sound)
    equal([backup["backup"] for backup in trial.listed()], [1])
    manifest, log = server.objects("rsm-manifest")[2], server.objects("log")[2]
    store.delete(manifest)
    trial.try_backup(server).ends(0, f"{manifest} is missing")
    store.delete(log)
    trial.try_backup(server, "--allow-damage").ends(0, f"{log} is missing")


@full_case
def a_backup_to_a_directory_warns_if_the_bucket_is_out_of_reach(trial):
    command = ("backup", evicted(trial).data, trial.work / "backup")
    trial.run(*command, rule=DENIED).ends(0, "were not checked", "AccessDenied")
    del trial.environment["AWS_ACCESS_KEY_ID"], trial.environment["AWS_SECRET_ACCESS_KEY"]
    trial.run(*command).ends(0, "were not checked", "no credentials")


@case
def only_the_owner_replaces_its_backups(trial):
    original, copy = evicted(trial), TieredServer(trial)
    destinations = (trial.url, f"{trial.url}-apart")
    for destination in destinations:
        trial.run("backup", original.data, destination).ends(0)
    trial.try_restore(copy).ends(0)
    for destination in destinations:
        run = trial.run("backup", copy.data, destination, "--accept-loss")
        run.ends(1, "is not the owner", f"remote claim {copy.data} --remote {trial.url}")
        equal(run.keys("PUT data") | run.keys("DELETE lists"), set())
    for _ in ("a new prefix", "its own backup"):
        trial.run("backup", copy.data, f"{trial.url}-copy").ends(0)
    trial.run("remote", "claim", copy.data, "--remote", trial.url).ends(0)
    for destination in destinations:
        trial.run("backup", original.data, destination).ends(1, "is not the owner")
        trial.run("backup", copy.data, destination).ends(0)


@case
def keep_makes_room_in_a_full_store(trial):
    source, values = three_backups(trial)
    trial.try_backup(source, rule=full).ends(1, "is full", "deleted: 0", "lower --keep")
    trial.try_backup(source, "--keep", 2, rule=full).ends(1, "is full", "deleted: 1")
    trial.has_only({2: values[2], 3: values[3]})
    trial.try_backup(source, "--keep", 1, rule=FullUntilADeletion()).ends(0, "1 old backup")
    trial.has_only({4: values[3]})


@case
def a_full_store_keeps_backups_that_may_be_needed(trial):
    source, _ = three_backups(trial)

    def check_kept(server, words):
        before = trial.objects()
        trial.try_backup(server, "--keep", 1, rule=full).ends(1, words)
        equal(trial.objects(), before)

    check_kept(trial.source(), "is a backup of cluster")
    lock = f"{trial.prefix}/uringlog-backup/locks/another-host"
    trial.store.put(lock, b"held")
    check_kept(source, "another backup")
    trial.store.delete(lock)
    newest = trial.try_restore(trial.server()).ends(0).keys("GET data")
    trial.store.delete(max(newest))
    check_kept(source, "deleted: 0")


@full_case
def a_full_store_keeps_the_backup_that_has_a_lost_tiered_segment(trial):
    server = evicted(trial)
    trial.backup(server, "--keep", 2)
    trial.backup(server.fill(4).wait_until_evicted())
    key = server.objects("log")[3]
    trial.store.delete(key)
    trial.try_backup(server, "--keep", 1, rule=full).ends(1, f"{key} is missing")
    equal([backup["backup"] for backup in trial.listed()], [1, 2])


@full_case
def a_failed_retry_in_a_full_store_removes_its_parts(trial):
    source, _ = three_backups(trial)
    source.append(b"new")
    run = trial.try_backup(source, "--keep", 1, rule=proxy.only(["PUT lists"], FULL))
    assert run.ends(1, "is full").keys("PUT data")
    equal(set(trial.objects("data")), trial.try_restore(trial.server()).ends(0).keys("GET data"))


@full_case
def a_copy_is_recognised_without_the_tiered_prefix(trial):
    original, copy, destination = evicted(trial), TieredServer(trial), f"{trial.url}-apart"
    trial.run("backup", original.data, destination).ends(0)
    original.stop()
    trial.run("restore", destination, copy.data).ends(0)
    trial.store.delete(f"{trial.prefix}/uringlog-owner")
    trial.run("backup", copy.data, destination, "--accept-loss").ends(1, "is not the owner")
    trial.run("backup", original.data, destination).ends(0)


@case
def no_key_is_written_twice(trial):
    server = evicted(trial)
    runs = [trial.try_backup(server).ends(0) for _ in range(2)]
    requests = [request for run in runs for request in run.requests]
    uploads = Counter(request.key for request in requests if request.method == "PUT")
    equal(set(uploads.values()), {1})
    equal([key for key in trial.objects() if "/locks/" in key or key.endswith(".running")], [])


@full_case
def a_long_run_renews_its_lock_under_a_new_key(trial):
    source = trial.source()
    source.append(*large_values())
    run = trial.try_backup(source, "--rate", "280kB").ends(0)
    locks = [request.key for request in run.requests if request.kind == "PUT locks"]
    assert 1 < len(locks), locks
    equal(sorted(set(locks)), locks)
    equal(trial.objects("locks"), {})


@case
def a_store_may_deny_absent_keys(trial):
    server = TieredServer(trial)
    server.proxy.rule = deny_absent
    server.start().create_tiered().fill(13).wait_until_evicted()
    trial.run("doctor", "--remote", trial.url, rule=deny_absent).ends(0)
    for _ in ("the first", "a later one"):
        equal(trial.backup(server, rule=deny_absent)["warnings"], [])
    trial.restore(rule=deny_absent)
    # An object that exists is not taken for a missing one.
    denied = proxy.only(["GET data"], DENIED)
    trial.restore_fails("AccessDenied", options=["--allow-damage"], rule=denied)


@case
def the_encryption_header_is_sent_on_request(trial):
    server = TieredServer(trial, "uringlog.remote.server.side.encryption=aws:kms")
    server.proxy.rule = demand_encryption
    server.start().create_tiered().fill(13).wait_until_evicted()
    equal(server.read_all(), records(0, 13))
    variable = "URINGLOG_REMOTE_SERVER_SIDE_ENCRYPTION"
    commands = (("backup", server.data, trial.url), ("doctor", "--remote", trial.url))
    for command in commands:
        trial.run(*command, rule=demand_encryption).ends(1, variable)
    trial.environment[variable] = "aws:kms"
    for command in commands:
        trial.run(*command, rule=demand_encryption).ends(0)


@case
def another_address_has_its_own_work_folder_and_its_own_lock(trial):
    """Both addresses lead to one store, so the second run gets as far as the bucket's lock."""
    command = ("backup", trial.source().data, trial.url)
    other = trial.enter_context(proxy.Proxy(trial.store))
    with trial.held(proxy.Hold("PUT lists"), *command) as first:
        trial.environment["AWS_ENDPOINT_URL_S3"] = other.url()
        Run(trial, command).finish().ends(1, "another backup", "its lock expires")
    first.ends(0)
