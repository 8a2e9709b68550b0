"""The requests that raw.py lacks. The codec from Kafka's specs would make this suite need Java."""

import time
from collections import namedtuple

from system.support import raw, record_batch
from system.support.history import expect
from system.support.raw import array, i8, i16, i32, i64, text

FETCH, LIST_OFFSETS, DELETE_TOPICS = 1, 2, 20
EARLIEST, LATEST = -2, -1
READ_UNCOMMITTED, READ_COMMITTED = 0, 1
UNKNOWN_TOPIC, TOPIC_EXISTS = 3, 36
# No leader, not the leader, timed out, and the three of a coordinator that is not there yet.
RETRIABLE = {5, 6, 7, 14, 15, 16}
PATIENCE_S = 60
FETCH_BYTES = 16 << 20

# `records` are by offset.
Log = namedtuple("Log", "start end records")
Decoded = namedtuple("Decoded", "base end records producer epoch is_marker")
# `aborted` has pairs of producer id and first offset.
Fetched = namedtuple("Fetched", "stable aborted batches")


def retried(what, ask, allowed=(), retriable=RETRIABLE):
    """`ask` gives an error code and a value; this gives the value."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        code, value = ask()
        if code == 0 or code in allowed:
            return value
        expect(code in retriable and time.monotonic() < deadline, f"{what}: error {code}")
        time.sleep(0.005)


def encode(records, producer, sequence, epoch=None):
    """With an epoch the batch is part of a transaction."""
    return record_batch.encode(records, (producer, epoch or 0, sequence), epoch is not None)


def decode(data):
    batches = list(record_batch.split(data))
    expect(sum(len(it.data) for it in batches) == len(data), "a fetch ends inside a batch")
    for it in batches:
        expect(it.has_valid_crc(), f"the batch at offset {it.base} has a wrong checksum")
        records = dict(it.items())
        yield Decoded(it.base, it.last + 1, records, it.producer, it.producer_epoch, it.is_control)


def only(place, fields):
    return array([text(place[0]) + array([i32(place[1]) + fields])])


def of_only(answer):
    """Skips to the fields of the only partition."""
    answer.i32(), answer.text(), answer.i32(), answer.i32()
    return answer


class Client(raw.Connection):
    """A `place` is a topic's name and a partition's number."""

    def topics(self):
        """Metadata 1: the number of partitions by name, internal topics left out."""
        answer = self.ask(raw.METADATA, 1, i32(-1))
        for _ in range(answer.i32()):
            answer.i32(), answer.text(), answer.i32(), answer.text()
        answer.i32()
        found = {}
        for _ in range(answer.i32()):
            _, name, is_internal, count = (
                answer.i16(),
                answer.text(),
                answer.take("?"),
                answer.i32(),
            )
            for _ in range(count):
                answer.bytes(10), answer.bytes(4 * answer.i32()), answer.bytes(4 * answer.i32())
            if not is_internal:
                found[name] = count
        return found

    def create(self, name, partitions, configs, allowed):
        pairs = array([text(key) + text(str(value)) for key, value in configs.items()])
        body = array([text(name) + i32(partitions) + i16(1) + array([]) + pairs])

        def ask():
            answer = self.ask(raw.CREATE_TOPICS, 4, body + i32(60_000) + i8(0))
            answer.i32(), answer.i32(), answer.text()
            return answer.i16(), None

        retried(f"creating {name}", ask, allowed)

    def delete(self, name, allowed):
        request = DELETE_TOPICS, 1, array([text(name)]) + i32(60_000)
        retried(f"deleting {name}", lambda: (raw.last_code(self.ask(*request)), None), allowed)

    def delete_records(self, place, offset):
        retried(f"DeleteRecords {place}", lambda: (raw.delete_records(self, *place, offset), None))

    def producer_id(self):
        return retried("InitProducerId", lambda: raw.init_producer(self, None)[:2])

    def produce(self, place, batch):
        return retried(f"Produce {place}", lambda: raw.produce(self, *place, batch))

    def commit(self, group, topic, offset):
        raw.coordinator(self, group)
        retried("OffsetCommit", lambda: (raw.commit(self, group, topic, offset), None))

    def committed(self, group, topic):
        def ask():
            raw.coordinator(self, group)
            answer = of_only(self.ask(raw.OFFSET_FETCH, 1, text(group) + only((topic, 0), b"")))
            offset = answer.i64()
            return raw.last_code(answer), offset

        return retried("OffsetFetch", ask)

    def offset(self, place, timestamp):
        def ask():
            answer = of_only(self.ask(LIST_OFFSETS, 1, i32(-1) + only(place, i64(timestamp))))
            code, _, offset = answer.i16(), answer.i64(), answer.i64()
            return code, offset

        return retried(f"ListOffsets {place}", ask)

    def fetch(self, place, offset, isolation=READ_UNCOMMITTED):
        def ask():
            head = i32(-1) + i32(0) + i32(0) + i32(FETCH_BYTES) + i8(isolation)
            answer = self.ask(FETCH, 4, head + only(place, i64(offset) + i32(FETCH_BYTES)))
            answer.i32()
            code, _, stable = of_only(answer).i16(), answer.i64(), answer.i64()
            aborted = [(answer.i64(), answer.i64()) for _ in range(answer.i32())]
            return code, Fetched(stable, aborted, list(decode(answer.blob() or b"")))

        return retried(f"Fetch {place} at {offset}", ask)

    def fetches(self, place, offsets, isolation=READ_UNCOMMITTED):
        """The answers that take a consumer through a range of offsets."""
        offset, end = offsets.start, offsets.stop
        while offset < end:
            fetched = self.fetch(place, offset, isolation)
            expect(fetched.batches, f"{place}: a consumer is held up at {offset}, before {end}")
            for batch in fetched.batches:
                is_next = offset < batch.end and offset <= max(batch.base, offsets.start)
                expect(is_next, f"{place}: a batch from {batch.base} follows offset {offset - 1}")
                offset = batch.end
            yield fetched

    def log(self, place):
        log = Log(self.offset(place, EARLIEST), self.offset(place, LATEST), {})
        for fetched in self.fetches(place, range(log.start, log.end)):
            for batch in fetched.batches:
                log.records.update(it for it in batch.records.items() if log.start <= it[0])
        return log
