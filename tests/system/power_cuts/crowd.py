"""A topic so wide that every shard holds index entries back; see docs/dev/storage.md."""

import struct

from system.power_cuts import protocol
from system.power_cuts.history import CREATED, Partition, Topic
from system.power_cuts.rising import settled

CROWD = "crowd"
# `SyncPolicy::CROWDED_FROM`.
PARTITIONS_PER_SHARD = 512
# Half of it is above `log.index.interval.bytes`.
VALUE_BYTES = 3_000
INDEX_ENTRY = struct.Struct(">ii")


def create(client, shards):
    count = PARTITIONS_PER_SHARD * shards
    client.create(CROWD, count, {}, [])
    return Topic(CROWD, {}, [Partition((CROWD, it)) for it in range(count)], settled(CREATED))


def open_all(client, topic):
    """Only open partitions count, and after an orderly stop they open when they are asked for."""
    for partition in topic.partitions:
        client.offset(partition.place, protocol.LATEST)


def is_entry_held(data, partition):
    """Whether the index file has no entry for the last three batches, though they are due some."""
    name, number = partition.place
    index = max(data.glob(f"{name}-{number}/*.index"))
    base = int(index.stem)
    batches = [it for it in partition.batches if max(base, partition.end.initial) <= it.base]
    if len(batches) < 4 or any(len(it.data) < VALUE_BYTES // 2 for it in batches[-4:]):
        return False
    newest = max((it for it, _ in INDEX_ENTRY.iter_unpack(index.read_bytes())), default=0)
    return base + newest < batches[-3].base
