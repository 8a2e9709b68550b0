"""Encodes and decodes record batches, without compression or headers."""

import struct
from collections import namedtuple

from crc32c import crc32c

from system.support.raw import Answer, blob, i64, varint

HEADER = struct.Struct(">qiibIhiqqqhii")
LENGTH_END, CRC_END = 12, 21
LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 8, 16, 32
FIELDS = """base length epoch magic crc attributes last_delta first_time max_time
    producer producer_epoch sequence record_count"""

Record = namedtuple("Record", "timestamp key value")


class Batch(namedtuple("Batch", f"{FIELDS} data")):
    def __repr__(self):
        return f"batch {self.base}..{self.last} of epoch {self.epoch} with CRC {self.crc:08x}"

    @property
    def last(self):
        return self.base + self.last_delta

    @property
    def is_control(self):
        return bool(self.attributes & CONTROL)

    def has_valid_crc(self):
        return crc32c(self.data[CRC_END:]) == self.crc

    def items(self):
        """Yields the offset and the `Record` of each record."""
        data = Answer(self.data)
        data.at = HEADER.size
        for _ in range(self.record_count):
            end = signed(data) + data.at
            _attributes, age, delta = data.take("b"), signed(data), signed(data)
            key, value = data.bytes(signed(data)), data.bytes(signed(data))
            yield self.base + delta, Record(self.first_time + age, key, value)
            data.at = end
        assert data.at == len(self.data), f"{self} has bytes after its records"

    def records(self):
        """Yields the offset, key and value of each record."""
        return ((offset, it.key, it.value) for offset, it in self.items())


def split(data):
    """The whole batches at the start of `data`. Preallocated zeros may follow them."""
    at = 0
    while at + HEADER.size <= len(data):
        header = HEADER.unpack_from(data, at)
        end = at + LENGTH_END + header[1]
        if end < at + HEADER.size or end > len(data):
            return
        yield Batch(*header, data[at:end])
        at = end


def encode(records, producer, is_transactional):
    """A batch as a producer sends it. `producer` is an id, an epoch and a sequence number."""
    first, last, count = records[0].timestamp, records[-1].timestamp, len(records)
    attributes = TRANSACTIONAL * is_transactional
    parts = [struct.pack(">hiqqqhii", attributes, count - 1, first, last, *producer, count)]
    for delta, (timestamp, key, value) in enumerate(records):
        head = b"\0" + zigzag(timestamp - first) + zigzag(delta)
        parts.append(sized(head + sized(key) + sized(value) + zigzag(0)))
    return with_crc(b"".join(parts))


def single(value, now_ms, producer=-1, epoch=-1, sequence=-1, is_transactional=False, key=None):
    return encode([Record(now_ms, key, value)], (producer, epoch, sequence), is_transactional)


def with_crc(covered, leader_epoch=-1):
    """A batch at offset 0, from the bytes that follow its checksum."""
    return i64(0) + blob(struct.pack(">ibI", leader_epoch, 2, crc32c(covered)) + covered)


def zigzag(value):
    return varint(value << 1 ^ value >> 63)


def signed(data):
    value = data.varint()
    return value >> 1 ^ -(value & 1)


def sized(data):
    return zigzag(-1) if data is None else zigzag(len(data)) + data
