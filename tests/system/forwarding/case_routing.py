"""The topics and partitions that records go to, and the header that names their origin."""

import re
import shlex

from system.forwarding.brokers import forwarding
from system.forwarding.trial import assert_forwarded, assert_same
from system.support import lib
from system.support.cases import case, equal


def destinations(hub, writer):
    """Maps each partition of the gateway to the one partition of the hub that has its records."""
    writer.gateway.drain(writer.topic)
    arrived = hub.read(writer.topic)
    found = {}
    for partition in range(writer.partition_count):
        sent = [record[1:] for record in writer.committed if record.partition == partition]
        copies = [record for record in arrived if record[1:] in sent]
        equal([record[1:] for record in copies], sent)
        [found[partition]] = {record.partition for record in copies}
    return found


@case
def small_gateways_spread_over_the_hub_and_stay_where_they_are(trial):
    hub = trial.hub()
    topic = trial.topic(hub, partitions=7)
    firsts = set()
    for name in ("north", "east", "south"):
        gateway = trial.gateway(hub.relay.address, client_id=name).start()
        gateway.create(topic, 2)
        writer = trial.writer(gateway, topic)
        writer.write(40)
        chosen = destinations(hub, writer)
        equal(chosen[1], (chosen[0] + 1) % 7)
        firsts.add(chosen[0])
    assert len(firsts) > 1, "the gateway's name does not choose the partition"
    hub.grow(topic, 12)
    gateway.restart()
    writer.write(40)
    equal(destinations(hub, writer), chosen)


@case
def chosen_topics_get_the_prefix_and_the_origin_header(trial):
    hub = trial.hub()
    settings = {"topics": "valves,pumps-.*", "topic_prefix": "edge.", "origin_header": "origin"}
    gateway = trial.gateway(hub.relay.address, client_id="north", **settings).start()
    writers = []
    for topic in ("valves-private", "valves", "pumps-1"):
        hub.create(f"edge.{topic}", 2)
        gateway.create(topic, 2)
        writers.append(trial.writer(gateway, topic))
        writers[-1].write(30, "zstd")
    for writer in writers[1:]:
        gateway.drain(writer.topic)
        arrived = hub.read(f"edge.{writer.topic}")
        assert_same([it._replace(headers=it.headers[:-1]) for it in arrived], writer.committed)
        for partition, records in lib.by_partition(arrived).items():
            for offset, record in enumerate(records):
                name, origin = record.headers[-1]
                equal(name, "origin")
                assert re.fullmatch(rb"north/%d/%d/[0-9a-f]{16}" % (partition, offset), origin)
    equal(hub.ends("edge.valves-private"), [0, 0])


@case
def a_new_partition_joins(trial):
    hub, gateway, writer = trial.route()
    writer.write(10)
    assert_forwarded(writer, hub)
    hub.grow(writer.topic, 2)
    gateway.grow(writer.topic, 2)
    writer.disconnect()
    writer.write(10, partition=1)
    assert_forwarded(writer, hub)


@case
def another_hub_gets_the_records_that_the_first_has_not_confirmed(trial):
    first, gateway, writer = trial.route()
    confirmed = writer.write(10)
    assert_forwarded(writer, first)
    first.relay.lose_response(lambda: writer.write(10))
    gateway.kill()
    # This hub creates the topic when the forwarder asks for it.
    second = trial.server().start()
    gateway.flags["forward"] = second.address
    gateway.start()
    writer.write(10)
    writer.forget(confirmed)
    assert_forwarded(writer, second)
    gateway.wait_to_say("the hub's cluster id and topic have changed")


@case
def partitions_keep_their_numbers_once_the_hubs_topic_is_as_large(trial):
    hub = trial.hub()
    gateway = trial.gateway(hub.relay.address).start()
    topic = trial.topic(hub)
    gateway.create(topic, 3)
    writer = trial.writer(gateway, topic)
    writer.write(30)
    equal(destinations(hub, writer), {0: 0, 1: 0, 2: 0})
    hub.grow(writer.topic, 3)
    gateway.restart().run("forward", "drain")
    writer.committed.clear()
    writer.write(30)
    equal(destinations(hub, writer), {0: 0, 1: 1, 2: 2})
    gateway.wait_to_say("order is not kept")


@case
def a_topic_that_is_made_anew_under_a_running_gateway_is_mapped_anew(trial):
    for may_read in (True, False):
        hub = trial.hub()
        gateway = trial.gateway(hub.relay.address).start()
        topic = trial.topic(hub)
        if not may_read:
            hub.deny_reading(topic)
        gateway.create(topic, 3)
        writer = trial.writer(gateway, topic)
        writer.forget(writer.write(30))
        gateway.drain(topic)
        hub.delete(topic)
        hub.create(topic, 3)
        writer.write(30)
        assert_forwarded(writer, hub)
        equal(gateway.alarms(), [0, 0, 0])


@case
def a_topic_that_was_forwarded_and_is_excluded_now_is_named_at_each_start(trial):
    hub = trial.server().start()
    gateway = trial.gateway(hub.address, topics=".*,_schemas").start()
    for topic in ("_schemas", "_other"):
        gateway.create(topic)
    writer = trial.writer(gateway, "_schemas")
    writer.write(5)
    assert_forwarded(writer, hub)
    ended_hold = "uringlog.retention.groups=uringlog-forward:"
    gateway.settings += [*forwarding(topics=".*"), ended_hold]
    for _ in range(2):
        gateway.restart().wait_to_say("_schemas was forwarded earlier")
    gateway.wait_to_say("_other is not forwarded")
    writer.write(3)
    assert "_schemas-0 is excluded, with 3 records left" in str(gateway.run("forward", "status"))
    [command] = re.findall(r"uringlog (group delete-offsets .*)", gateway.said())
    gateway.run(*shlex.split(command))
    gateway.wait_for_metric("forward_skipped_records_total", 3)
    gateway.restart().wait_to_say("_schemas is not forwarded")
    equal([hub.ends("_schemas"), hub.partitions("_other")], [[5], []])
