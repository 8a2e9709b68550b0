"""What a disk with a volatile cache may hold after a power cut.

Everything written before the last completed flush is there. Of the writes since, any sectors are.
A cut falls just before the next flush completes: whatever an earlier cut could leave is still
possible then, and clients have been promised the most.
"""

import struct
from collections import namedtuple

# Time, position, and length of the data that follows. A flush has none.
EVENT = struct.Struct("<dQI")
SECTOR_BYTES = 512
PAGE_BYTES = 4096
RECORD_MAGIC = b"uJRN"
RECORD_OVERLAP_AT = 12

Write = namedtuple("Write", "at data")
# The writes between two flushes, and when the second completed.
Interval = namedtuple("Interval", "writes end")
Cut = namedtuple("Cut", "interval kind survivors")


def intervals(trace):
    found, writes, at = [], [], 0
    while at < len(trace):
        moment, position, size = EVENT.unpack_from(trace, at)
        at += EVENT.size + size
        if size:
            writes.append(Write(position, trace[at - size : at]))
        elif writes:
            found.append(Interval(writes, moment))
            writes = []
    return found


def flatten(recorded):
    return [write for interval in recorded for write in interval.writes]


def overlapping_records(interval):
    """The number of journal records that were sealed while an earlier one was in flight."""
    blocks = (piece.data for piece in pieces(interval.writes, PAGE_BYTES))
    return sum(block.startswith(RECORD_MAGIC) and block[RECORD_OVERLAP_AT] > 0 for block in blocks)


def some(writes, rng):
    share = rng.choice([0.2, 0.5, 0.9])
    return [it for it in writes if rng.random() < share]


def all_but_one(writes, rng):
    lost = rng.randrange(len(writes))
    return writes[:lost] + writes[lost + 1 :]


def pieces(writes, size):
    for at, data in writes:
        # ext4's superblock has one checksum over two sectors; torn, it needs fsck before a mount.
        step = PAGE_BYTES if at == 0 else size
        for skip in range(0, len(data), step):
            yield Write(at + skip, data[skip : skip + step])


KINDS = {
    "none": lambda writes, rng: [],
    "prefix": lambda writes, rng: writes[: rng.randint(1, len(writes))],
    "some writes": some,
    "all but one": all_but_one,
    "some pages": lambda writes, rng: some(pieces(writes, PAGE_BYTES), rng),
    "some sectors": lambda writes, rng: some(pieces(writes, SECTOR_BYTES), rng),
}


def cut(recorded, number, rng):
    kind = rng.choice(list(KINDS))
    return Cut(number, kind, KINDS[kind](recorded[number].writes, rng))


def choose(recorded, count, rng):
    """Cuts in the order of time, each in an interval of its own. Up to a quarter are chosen for
    having several journal records in flight."""
    overlapping = [number for number, it in enumerate(recorded) if overlapping_records(it)]
    numbers = rng.sample(overlapping, min(count // 4, len(overlapping)))
    others = sorted(set(range(len(recorded))) - set(numbers))
    numbers += rng.sample(others, min(count - len(numbers), len(others)))
    return [cut(recorded, number, rng) for number in sorted(numbers)]
