"""The batches that cases send, and those that a replica's folder holds."""

import contextlib
import hashlib
import time
from itertools import pairwise, zip_longest

from system.support import record_batch


def batch_of(values, producer=(-1, -1, -1), is_transactional=False):
    """What a producer sends. A value is bytes, or a pair of key and value. `producer` is an id,
    an epoch and a sequence number."""
    now = int(time.time() * 1000)
    pairs = (it if isinstance(it, tuple) else (None, it) for it in values)
    records = [record_batch.Record(now, *it) for it in pairs]
    return record_batch.encode(records, producer, is_transactional)


def batches(folder):
    """The batches of a partition's folder, which a running broker may be changing."""
    found = []
    for segment in sorted(folder.glob("*.log")):
        try:
            found += record_batch.split(segment.read_bytes())
        except FileNotFoundError:
            continue
    return found


def damage(folder, chance):
    """Flips a bit at the end of a batch, and returns the batch's new bytes. Returns None if the
    folder has no batch."""
    places = []
    with contextlib.ExitStack() as stack:
        for segment in sorted(folder.glob("*.log")):
            with contextlib.suppress(FileNotFoundError):
                file, end = stack.enter_context(open(segment, "r+b")), 0
                for batch in record_batch.split(file.read()):
                    end += len(batch.data)
                    places.append((file, end, batch))
        if not places:
            return None
        # The first batches of the compacted topic are its old beginning. The last ones of any log
        # may be truncated meanwhile.
        file, end, batch = chance.choice(places[: chance.choice([4, len(places) * 3 // 4 + 1])])
        data = bytearray(batch.data)
        data[-2] ^= 1
        file.seek(end - 2)
        file.write(data[-2:-1])
        return bytes(data)


def extent(folder):
    """Orders replicas by how much they have: the last batch's leader epoch, and then its offset."""
    found = [(it.epoch, it.last) for it in batches(folder)]
    # A tiered replica may have no batch on its disk.
    if base := max((int(it.stem) for it in folder.glob("*.log")), default=0):
        found += [(epoch, base - 1) for epoch, start in epoch_entries(folder) if start < base]
    return max(found, default=(-1, -1))


def difference(ours, theirs):
    """Where two lists of batches first differ in any byte, or None."""
    for one, other in zip_longest(ours, theirs):
        if one != other:
            return f"{one or 'the end'} against {other or 'the end'}"
    return None


def epoch_entries(folder):
    lines = (folder / "leader-epoch-checkpoint").read_text().splitlines()[2:]
    return [tuple(map(int, line.split())) for line in lines]


def epoch_faults(log, entries):
    """Epochs never fall in a log, and `leader-epoch-checkpoint` gives each batch its epoch."""
    faults = [f"{b} follows {a}" for a, b in pairwise(log) if b.epoch < a.epoch or b.base <= a.last]
    for batch in log:
        epoch = max((epoch for epoch, start in entries if start <= batch.last), default=None)
        if epoch != batch.epoch:
            return [*faults, f"the epoch file has {epoch} for {batch}"]
    return faults


def tree_hash(top):
    """Names and contents of everything below `top`, but for the lock file, which a start makes."""
    digest = hashlib.sha256()
    for path in sorted(top.rglob("*")):
        if path.name != ".lock":
            digest.update(f"{path.relative_to(top)}\0".encode())
            digest.update(hashlib.sha256(path.read_bytes() if path.is_file() else b"").digest())
    return digest.hexdigest()
