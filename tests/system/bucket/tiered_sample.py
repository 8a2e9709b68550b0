"""Makes and unpacks the sample of tiered storage: a data directory and its objects.

The topic `events` has the records of `fill_with_transactions`, of which offset 0 is deleted. All
segments but the last are only in the bucket.
"""

import io
import tarfile

import zstandard

from system.bucket import tiered
from system.support import lib, raw, record_batch
from system.support.cases import equal

PATH = lib.ROOT / "tests/data/samples/tiered-1.tar.zst"
# The directory records this prefix.
PREFIX = "samples/tiered-1"
COMMITTED = [(it, tiered.value(it)) for it in (0, 1, 3, 4, 5, 6, 7, 8, 9, 12, 13, 14, 16, 17, 18)]


def fill_with_transactions(server):
    """Writes the segments 0, 4, 8, 13 and 18. A transaction has the offsets 2 and 10, and is
    aborted at 11. Another has offset 3, and is committed at 15."""
    producers = {}

    def write(name, offset, sequence=0):
        if name not in producers:
            lib.wait_until(lambda: server.ask(raw.coordinator, name, 1), "a coordinator")
            producers[name] = server.insist(raw.init_producer, name, 900_000)
            server.insist(raw.add_partition, name, *producers[name], "events", 0)
        record = tiered.value(offset), tiered.time_of(offset)
        batch = record_batch.single(*record, *producers[name], sequence, is_transactional=True)
        equal(server.insist(raw.produce, "events", 0, batch, name), (offset,))

    def end(name, commits):
        server.insist(raw.end_transaction, name, *producers[name], commits)
        # The coordinator gives out the next epoch only after it has written the marker.
        server.insist(raw.init_producer, name)

    # A marker has the time of the clock, which must not roll the segment.
    server.create_tiered(configs=tiered.KEPT | {"segment.ms": 2**60}).fill(2)
    write("aborted", 2)
    write("committed", 3)
    server.fill(6)
    write("aborted", 10, sequence=1)
    end("aborted", False)
    server.fill(3)
    end("committed", True)
    equal(server.fill(3).bases(), [0, 4, 8, 13, 18])
    return server.wait_until_uploaded()


def evict(server):
    server.alter({"local.retention.bytes": 1})
    return server.wait_until_evicted()


def make(trial, path):
    trial.prefix = PREFIX
    server = evict(fill_with_transactions(tiered.TieredServer(trial).start()))
    server.insist(raw.delete_records, "events", 0, 1)
    trial.backup(server)
    equal(server.stop(), 0)
    for journal in server.data.glob("*.journal"):
        journal.unlink()
    with zstandard.open(path, "wb") as file, tarfile.open(fileobj=file, mode="w|") as archive:
        archive.add(server.data, "data")
        for key, (size, _) in sorted(trial.objects().items()):
            entry = tarfile.TarInfo(key.replace(PREFIX, "objects", 1))
            entry.size = size
            archive.addfile(entry, io.BytesIO(trial.store.get(key)))


def unpack(trial):
    """Uploads the objects, and returns a stopped server with the directory."""
    trial.prefix = PREFIX
    server = tiered.TieredServer(trial)
    with zstandard.open(PATH) as file, tarfile.open(fileobj=file, mode="r|") as archive:
        for entry in archive:
            top, _, name = entry.name.partition("/")
            if entry.isdir():
                (server.data / name).mkdir()
            elif top == "data":
                (server.data / name).write_bytes(archive.extractfile(entry).read())
            else:
                trial.store.put(f"{PREFIX}/{name}", archive.extractfile(entry).read())
    return server
