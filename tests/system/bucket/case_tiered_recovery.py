"""Runs each row of the manual's table of recoveries as it is written, after the loss it names."""

import re
import shlex
import shutil

from system.bucket.case_tiered_takeover import copy_prefix, lose_disk
from system.bucket.tiered import CATALOG, evicted, records
from system.support import lib
from system.support.cases import case, equal, full_case

MANUAL = lib.ROOT / "docs/object-storage.md"
# Each function gets a running server with `records(0, 13)`, of which 12 are uploaded. It leaves the
# server stopped, and returns the records that the recovery has to bring back.
LOSSES = {}


def loss(name):
    return lambda function: LOSSES.setdefault(name, function)


@loss("The disk")
def the_disk(trial, server):
    trial.backup(server)
    lose_disk(server.fill(8))
    return records(0, 20)


@loss("The disk, with a topic that is newer than the backup")
def the_disk_with_a_new_topic(trial, server):
    server.cli("topic", "delete", "events", "--yes")
    trial.backup(server)
    lose_disk(server.create_tiered().fill(9))
    return records(0, 8)


@loss("The disk, and the newer records are unwanted")
def the_disk_without_a_takeover(trial, server):
    trial.backup(server)
    lose_disk(server.fill(8, size=990))
    return records(0, 13)


@loss("The disk and the bucket, of which a copy exists")
def the_disk_and_the_bucket(trial, server):
    expected = the_disk(trial, server)
    server.flags["remote"] = copy_prefix(trial)
    for key in trial.objects():
        trial.store.delete(key)
    return expected


@loss("A topic, deleted by mistake")
def a_topic(_, server):
    server.cli("topic", "delete", "events", "--yes")
    server.stop()
    return records(0, 12)


@loss("A partition's directory")
def a_directory(_, server):
    server.stop()
    shutil.rmtree(server.folder("events"))
    return records(0, 12)


@loss("A partition's catalog, the file `uringlog-remote`")
def a_catalog(_, server):
    server.stop()
    (server.folder("events") / CATALOG).unlink()
    return records(0, 13)


def an_object(extension, expected):
    def lose(trial, server):
        server.stop()
        trial.store.delete(server.objects(extension)[1])
        return expected

    return lose


LOSSES["An `.indexes` object"] = an_object("indexes", records(0, 13))
LOSSES["A manifest"] = an_object("rsm-manifest", records(0, 13))
LOSSES["A `.log` object that you cannot put back"] = an_object(
    "log", records(0, 4) + records(8, 13)
)


@loss("The object `uringlog-owner`")
def the_owner(trial, server):
    server.stop()
    trial.store.delete(f"{trial.prefix}/uringlog-owner")
    return records(0, 13)


def table():
    """Maps the first cell of each row to the commands in its second."""
    rows = MANUAL.read_text().partition("| what was lost |")[2].partition("\n\n")[0]
    cells = [row.strip("| ").split(" | ") for row in rows.splitlines()[2:]]
    return {lost: re.findall("`(.*?)`", commands) for lost, commands, _ in cells}


def recover(trial, lost, commands):
    server = evicted(trial)
    expected = LOSSES[lost](trial, server)
    names = {
        "data": server.data,
        "s3://logs/edge-1": trial.url,
        "s3://copy/edge-1": f"{trial.url}-copy",
    }
    for program, *words in map(shlex.split, commands):
        equal(program, "uringlog")
        trial.run(*(names.get(word, word) for word in words)).ends(0)
    equal((lost, server.start().read_all()), (lost, expected))
    # Only the owner can upload and evict the next records.
    end = expected[-1][0] + 1
    equal(server.fill(5).evict().read_all(), expected + records(end, end + 5))
    equal(server.stop(), 0)
    trial.run("verify", "--deep", server.data).ends(0)


@case
def each_row_has_a_loss_and_the_first_one_works(trial):
    rows = table()
    equal(list(rows), list(LOSSES))
    recover(trial, *next(iter(rows.items())))


@full_case
def each_further_row_works(trial):
    prefix = trial.prefix
    for number, row in enumerate(list(table().items())[1:]):
        trial.prefix = f"{prefix}/{number}"
        recover(trial, *row)
