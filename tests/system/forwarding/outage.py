"""Fills a partition of a gateway whose hub is away, and checks what the hub gets afterwards."""

import random
import time
from contextlib import closing

from system.forwarding.records import now_ms
from system.support import fetching, lib, raw, record_batch
from system.support.cases import equal

BATCH_RECORDS, VALUE_BYTES = 20, 10_000
# A refusal can also be brief, for example while a log is opened.
REFUSALS_IN_A_ROW = 10


def value(offset):
    """The forwarder compresses this to a tenth, which spares the relay and the hub."""
    return random.Random(offset).randbytes(VALUE_BYTES // 10) * 10


def batch(first_offset):
    offsets = range(first_offset, first_offset + BATCH_RECORDS)
    records = [record_batch.Record(now_ms(), None, value(offset)) for offset in offsets]
    return record_batch.encode(records, (-1, -1, -1), False)


def fill(gateway, topic, bytes_max):
    """Writes until the gateway keeps answering with the retriable error of a full disk."""
    [end] = gateway.ends(topic)
    refusals = 0
    with closing(raw.Connection(gateway.address)) as connection:
        while refusals < REFUSALS_IN_A_ROW:
            assert end * VALUE_BYTES < bytes_max, "the gateway refuses nothing"
            error, _ = raw.produce(connection, topic, 0, batch(end))
            if error:
                equal(error, fetching.KAFKA_STORAGE_ERROR)
                refusals += 1
                time.sleep(0.1)
            else:
                refusals = 0
                end += BATCH_RECORDS


def write(gateway, topic, size):
    """Writes so many more bytes, and retries as a producer does."""
    [end] = gateway.ends(topic)
    for offset in range(end, end + size // VALUE_BYTES, BATCH_RECORDS):
        equal(raw.insist(gateway.address, raw.produce, topic, 0, batch(offset)), (offset,))


def assert_arrived(gateway, hub, topic, first_offset=0):
    """The hub has the records from this offset of the gateway on, after any others."""
    gateway.drain(topic, 5 * lib.DEADLINE_S)
    [end] = gateway.ends(topic)
    values = (record.value for record in hub.scan(topic))
    offset = first_offset
    for found in values:
        if len(found) == VALUE_BYTES:
            assert found == value(offset), f"the hub has another record in place of {offset}"
            offset += 1
    equal(offset, end)
