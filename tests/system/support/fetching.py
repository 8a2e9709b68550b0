"""Fetch and ListOffsets, field by field, for tests that judge single answers."""

from collections import namedtuple

from system.support.raw import array, compact, compact_array, i8, i32, i64, text

FETCH, LIST_OFFSETS = 1, 2
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING = range(-1, -7, -1)
KAFKA_STORAGE_ERROR = 56

# `aborted` has a producer id and a first offset for each aborted transaction.
Fetched = namedtuple("Fetched", "error high_watermark last_stable log_start aborted records")
Listed = namedtuple("Listed", "error timestamp offset epoch")
Limits = namedtuple(
    "Limits",
    "wait_ms bytes_min bytes_max partition_bytes_max is_committed",
    defaults=(500, 1, 50 << 20, 1 << 20, False),
)


def send_fetch(connection, offsets, **limits):
    """Sends Fetch 11. `offsets` maps a topic and a partition to an offset."""
    limits = Limits(**limits)
    tail = i64(-1) + i32(limits.partition_bytes_max)
    topics = [
        text(topic) + array([i32(partition) + i32(-1) + i64(offset) + tail])
        for (topic, partition), offset in offsets.items()
    ]
    body = i32(-1) + i32(limits.wait_ms) + i32(limits.bytes_min) + i32(limits.bytes_max)
    body += i8(limits.is_committed) + i32(0) + i32(-1) + array(topics) + array([]) + text("")
    connection.send(FETCH, 11, body)


def receive_fetch(connection):
    """Maps each topic and partition to a `Fetched`."""
    answer, found = connection.receive(), {}
    _throttle, error, _session = answer.i32(), answer.i16(), answer.i32()
    assert error == 0, f"the fetch has error {error}"
    for _ in range(answer.i32()):
        topic = answer.text()
        for _ in range(answer.i32()):
            partition, head = answer.i32(), (answer.i16(), answer.i64(), answer.i64(), answer.i64())
            aborted = [(answer.i64(), answer.i64()) for _ in range(answer.i32())]
            _preferred_replica = answer.i32()
            found[topic, partition] = Fetched(*head, aborted, answer.blob() or b"")
    return found


def fetch(connection, offsets, **limits):
    send_fetch(connection, offsets, **limits)
    return receive_fetch(connection)


def list_offset(connection, topic, partition, timestamp, timeout_ms=60_000):
    """ListOffsets 11."""
    asked = compact_array([i32(partition) + i32(-1) + i64(timestamp) + b"\0"])
    body = i32(-1) + i8(0) + compact_array([compact(topic) + asked + b"\0"]) + i32(timeout_ms)
    answer = connection.ask(LIST_OFFSETS, 11, body + b"\0", is_flexible=True)
    answer.i32(), answer.varint(), answer.compact(), answer.varint(), answer.i32()
    return Listed(answer.i16(), answer.i64(), answer.i64(), answer.i32())
