"""Makes and uploads the sample of format 1: the objects below a prefix, as a tar archive.

The sample has two backups, made with `--keep 2`. The first has the records `FIRST`. The second also
has the record "third", and all that `Server.fill` writes.
"""

import io
import tarfile

import zstandard

from system.support import lib
from system.support.cases import equal

PATH = lib.ROOT / "tests/data/samples/bucket-1.tar.zst"


def make(trial, path):
    source = trial.source()
    trial.backup(source, "--keep", 2)
    source.append(b"third")
    source.fill()
    equal(source.stop(), 0)
    trial.backup(source)
    pack(trial, path)


def pack(trial, path):
    with zstandard.open(path, "wb") as file, tarfile.open(fileobj=file, mode="w|") as archive:
        for key, (size, _) in sorted(trial.objects().items()):
            entry = tarfile.TarInfo(key.removeprefix(f"{trial.prefix}/"))
            entry.size = size
            archive.addfile(entry, io.BytesIO(trial.store.get(key)))


def upload(trial, path=PATH):
    with zstandard.open(path) as file, tarfile.open(fileobj=file, mode="r|") as archive:
        for entry in archive:
            trial.store.put(f"{trial.prefix}/{entry.name}", archive.extractfile(entry).read())
