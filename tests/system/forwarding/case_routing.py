"""The topics and partitions that records go to, and the header that names their origin."""

from system.forwarding.trial import assert_forwarded, assert_same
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
        offsets = [0, 0]
        wanted = []
        for record in writer.committed:
            origin = b"north/%d/%d" % (record.partition, offsets[record.partition])
            offsets[record.partition] += 1
            wanted.append(record._replace(headers=[*record.headers, ("origin", origin)]))
        assert_same(hub.read(f"edge.{writer.topic}"), wanted)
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
