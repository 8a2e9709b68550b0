"""The requests of transactional producers, and that of an operator who aborts for them."""

from collections import namedtuple

from system.power_cuts import protocol
from system.support import raw
from system.support.raw import compact, compact_array, i8, i16, i32, i64

WRITE_TXN_MARKERS = 27
# Both say that the transaction before is still being ended.
NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS = 19, 51
# The longest there is, so that no transaction ends because the host is slow.
TIMEOUT_MS = 900_000
NO_TAGS = b"\0"

Producer = namedtuple("Producer", "name id epoch")


def retried(what, ask):
    retriable = protocol.RETRIABLE | {NOT_ENOUGH_REPLICAS, CONCURRENT_TRANSACTIONS}
    return protocol.retried(what, ask, retriable=retriable)


def only(place, partition):
    return compact_array([compact(place[0]) + compact_array([partition]) + NO_TAGS])


def fence(client, name):
    """Takes the id over. The answer comes when its last transaction has all markers."""

    def ask():
        raw.coordinator(client, name, kind=1)
        code, *producer = raw.init_producer(client, name, TIMEOUT_MS)
        return code, Producer(name, *producer)

    return retried(f"InitProducerId {name}", ask)


def produce_v1(client, producer, place, batch):
    retried("AddPartitionsToTxn", lambda: (raw.add_partition(client, *producer, *place), None))
    return retried(f"Produce {place}", lambda: raw.produce(client, *place, batch, producer.name))


def end_v1(client, producer, commits):
    return retried("EndTxn", lambda: (raw.end_transaction(client, *producer, commits), producer))


def produce_v2(client, producer, place, batch):
    """Produce 12 adds the partition to the transaction."""
    partition = i32(place[1]) + raw.varint(len(batch) + 1) + batch + NO_TAGS
    body = compact(producer.name) + i16(-1) + i32(30_000) + only(place, partition) + NO_TAGS

    def ask():
        answer = client.ask(raw.PRODUCE, 12, body, is_flexible=True)
        answer.varint(), answer.compact(), answer.varint(), answer.i32()
        return answer.i16(), answer.i64()

    return retried(f"Produce {place}", ask)


def end_v2(client, producer, commits):
    """EndTxn 5 raises the epoch."""
    body = compact(producer.name) + i64(producer.id) + i16(producer.epoch) + i8(commits) + NO_TAGS

    def ask():
        answer = client.ask(raw.END_TXN, 5, body, is_flexible=True)
        answer.i32()
        return answer.i16(), Producer(producer.name, answer.i64(), answer.i16())

    return retried("EndTxn", ask)


# By `transaction.version`.
VERSIONS = {1: (produce_v1, end_v1), 2: (produce_v2, end_v2)}


def abort_hanging(client, place, producer, epoch):
    """WriteTxnMarkers 1, as from `kafka-transactions abort`, with the last coordinator epoch."""
    marker = i64(producer) + i16(epoch) + i8(0) + only(place, i32(place[1])) + i32(2**31 - 1)
    body = compact_array([marker + NO_TAGS]) + NO_TAGS

    def ask():
        answer = client.ask(WRITE_TXN_MARKERS, 1, body, is_flexible=True)
        answer.varint(), answer.i64(), answer.varint(), answer.compact()
        answer.varint(), answer.i32()
        return answer.i16(), None

    retried(f"WriteTxnMarkers {place}", ask)
