"""A gateway with a copied or rewound state never makes the hub discard new records.

Kafka recognises a duplicate by its numbers alone. So each case writes batches of equal sizes, which
would get equal numbers from a forwarder that reused its producer id.
"""

import os

from system.forwarding.trial import assert_forwarded, assert_same
from system.support import record_batch
from system.support.cases import case, equal

BATCH = 10


def forward_batch(writer):
    records = writer.write(BATCH)
    writer.gateway.drain(writer.topic)
    return records


def recreate(writer):
    writer.gateway.delete(writer.topic)
    writer.gateway.create(writer.topic)
    writer.disconnect()


def assert_none_lost(hub, topic, *histories):
    """The hub has the records of each history in their order, and no others. Some may repeat."""
    arrived = hub.read(topic)
    for records in histories:
        first_arrivals = sorted(filter(arrived.__contains__, records), key=arrived.index)
        assert_same(first_arrivals, records)
    equal([it for it in arrived if not any(it in records for records in histories)], [])


def run_clones(trial, hub, writer):
    """Starts the stopped gateway and two copies, which each get records of their own."""
    gateways = [writer.gateway, trial.clone(writer.gateway), trial.clone(writer.gateway)]
    hub.relay.reconnect()
    writers = [trial.writer(gateway.start(), writer.topic) for gateway in gateways]
    for _ in range(2):
        for own in writers:
            own.gateway.drain(own.topic)
            forward_batch(own)
    histories = [writer.committed + own.committed for own in writers]
    assert_none_lost(hub, writer.topic, *histories)


@case
def clones_of_an_idle_gateway_lose_nothing(trial):
    hub, gateway, writer = trial.route()
    forward_batch(writer)
    equal(gateway.stop(), 0)
    run_clones(trial, hub, writer)


@case
def clones_with_a_batch_in_flight_lose_nothing(trial):
    hub, gateway, writer = trial.route()
    forward_batch(writer)
    hub.relay.lose_request(lambda: writer.write(BATCH))
    gateway.kill()
    run_clones(trial, hub, writer)


@case
def a_restored_backup_loses_nothing(trial):
    hub, gateway, writer = trial.route()
    forward_batch(writer)
    hub.relay.lose_response(lambda: writer.write(BATCH))
    gateway.run("backup", gateway.data, trial.work / "backup")
    hub.relay.reconnect()
    gateway.drain(writer.topic)
    forward_batch(writer)
    gateway.kill()
    restored = trial.gateway(hub.relay.address)
    restored.work.mkdir()
    restored.run("restore", trial.work / "backup", restored.data)
    restored.start().drain(writer.topic)
    later = trial.writer(restored, writer.topic)
    forward_batch(later)
    forward_batch(later)
    assert_none_lost(hub, writer.topic, writer.committed + later.committed)


@case
def a_recreated_topic_is_forwarded_from_its_start(trial):
    hub, _, writer = trial.route()
    forward_batch(writer)
    recreate(writer)
    forward_batch(writer)
    assert_forwarded(writer, hub)
    # The new topic has other records at the offsets of the unanswered batch.
    hub.relay.lose_response(lambda: writer.write(BATCH))
    recreate(writer)
    for _ in range(3):
        writer.write(BATCH)
    hub.relay.reconnect()
    assert_forwarded(writer, hub)


@case
def a_topic_that_is_recreated_between_two_looks_for_topics_arrives_once(trial):
    hub, gateway, writer = trial.route()

    def wait_for_a_look():
        forward_batch(trial.writer(gateway, trial.topic(hub, gateway)))

    forward_batch(writer)
    for batches in (2, 3):
        wait_for_a_look()
        recreate(writer)
        # The new topic reaches beyond the old one's position.
        writer.write(batches * BATCH)
        wait_for_a_look()
        assert_forwarded(writer, hub)


@case
def records_that_replace_a_lost_end_of_the_log_arrive(trial):
    """The log loses a forwarded batch and an unanswered one, as in page-cache mode it can."""
    hub, gateway, writer = trial.route()
    forward_batch(writer)
    forward_batch(writer)
    hub.relay.lose_response(lambda: writer.write(BATCH))
    equal(gateway.stop(), 0)
    hub.relay.go_down()
    [segment] = gateway.folder(writer.topic).glob("*.log")
    first_batch = next(record_batch.split(segment.read_bytes()))
    os.truncate(segment, len(first_batch.data))
    later = trial.writer(gateway.start(), writer.topic)
    for _ in range(3):
        later.write(BATCH)
    gateway.kill()
    hub.relay.restore()
    gateway.start().drain(writer.topic)
    assert_none_lost(hub, writer.topic, writer.committed + later.committed)
