"""Record batches, and what a replica's folder holds of them."""

import hashlib
import struct
import time
from collections import namedtuple
from itertools import pairwise, zip_longest

from crc32c import crc32c

from system.support import raw
from system.versus_kafka.archives import CONTROL, CRC_FROM, HEADER, TRANSACTIONAL

LENGTH_END = 12


class Batch(namedtuple("Batch", "base last epoch attributes producer data")):
    def __repr__(self):
        crc = self.data[CRC_FROM - 4 : CRC_FROM].hex()
        return f"batch {self.base}..{self.last} of epoch {self.epoch} with CRC {crc}"

    @property
    def is_control(self):
        return bool(self.attributes & CONTROL)

    def records(self):
        """(offset, key, value) of each record. The batch must not be compressed."""
        answer = raw.Answer(self.data)
        answer.at = HEADER.size
        while answer.at < len(self.data):
            end = signed(answer) + answer.at
            answer.take(">b")
            signed(answer)
            offset = self.base + signed(answer)
            yield offset, answer.bytes(signed(answer)), answer.bytes(signed(answer))
            answer.at = end


def signed(answer):
    value = answer.varint()
    return value >> 1 ^ -(value & 1)


def batch_of(values, producer=(-1, -1, -1), is_transactional=False):
    """What a producer sends. A value is bytes, or a pair of key and value. `producer` is an id,
    an epoch and a sequence number."""
    records = []
    for index, value in enumerate(values):
        fields = value if isinstance(value, tuple) else (None, value)
        body = b"\0\0" + raw.zigzag(index)
        body += b"".join(
            raw.zigzag(-1) if it is None else raw.zigzag(len(it)) + it for it in fields
        )
        records.append(raw.zigzag(len(body) + 1) + body + b"\0")
    now = int(time.time() * 1000)
    attributes = TRANSACTIONAL if is_transactional else 0
    rest = struct.pack(">hiqqqhii", attributes, len(values) - 1, now, now, *producer, len(values))
    rest += b"".join(records)
    return raw.i64(0) + raw.blob(struct.pack(">ibI", -1, 2, crc32c(rest)) + rest)


def split(data):
    """The whole batches at the start of `data`. Preallocated zeros may follow them."""
    at = 0
    while at + HEADER.size <= len(data):
        base, length, epoch, _, _, attributes, delta, _, _, producer, *_ = HEADER.unpack_from(
            data, at
        )
        end = at + LENGTH_END + length
        if end < at + HEADER.size or end > len(data):
            return
        yield Batch(base, base + delta, epoch, attributes, producer, data[at:end])
        at = end


def batches(folder):
    """The batches of a partition's folder, which a running broker may be changing."""
    found = []
    for segment in sorted(folder.glob("*.log")):
        try:
            found += split(segment.read_bytes())
        except FileNotFoundError:
            continue
    return found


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
