"""Reads a queue with a real client: librdkafka's share consumer, through confluent-kafka."""

from confluent_kafka import AcknowledgeType, ShareConsumer

from system.support import lib
from system.support.cases import case, equal


def consumer_of(queue):
    settings = {"bootstrap.servers": queue.server.address, "group.id": queue.group}
    settings |= {"share.acknowledgement.mode": "explicit", "fetch.wait.max.ms": 50}
    consumer = ShareConsumer(settings)
    consumer.subscribe([queue.topic])
    return consumer


def take(consumer, *expected):
    """Waits for the next records, and checks their values and delivery counts."""
    records = lib.wait_until(lambda: list(consumer.poll(0.2)), "records")
    equal(tuple((it.value(), it.delivery_count()) for it in records), expected)
    return records


def settle(consumer, records, *types):
    for record, name in zip(records, types, strict=True):
        consumer.acknowledge(record, AcknowledgeType[name])
    equal(list(consumer.commit_sync(lib.DEADLINE_S).values()), [None])


@case
def accepts_releases_rejects_and_closes(trial):
    queue = trial.common().queue(3)
    with consumer_of(queue) as consumer:
        held = take(consumer, (b"0", 1), (b"1", 1), (b"2", 1))
        settle(consumer, held, "ACCEPT", "RELEASE", "REJECT")
        take(consumer, (b"1", 2))
    # The first consumer has closed without acknowledging its last record.
    with consumer_of(queue) as consumer:
        settle(consumer, take(consumer, (b"1", 3)), "ACCEPT")
    equal(queue.stored(), (3, 0))
