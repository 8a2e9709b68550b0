"""Servers that forward to each other multiply no record."""

import itertools

from system.forwarding.trial import assert_forwarded
from system.support.cases import case, equal

CIRCLE = "would go round in a circle"


def ring(trial, count, **forward):
    """Returns servers before their start. Each forwards to the next, and the last to the first."""
    servers = [trial.gateway(None, **forward) for _ in range(count)]
    for server, hub in itertools.pairwise([*servers, servers[0]]):
        server.flags["forward"] = hub.address
    return servers


def write(trial, server, topic):
    server.create(topic)
    writer = trial.writer(server, topic)
    writer.write(5)
    return writer


@case
def a_topic_stops_before_it_returns_and_a_restart_does_not_free_it(trial):
    servers = [server.start() for server in ring(trial, 3)]
    writer = write(trial, servers[0], "events")
    last = servers[-1]
    last.wait_to_say(CIRCLE)
    assert_forwarded(writer, last)
    for server in servers:
        server.kill()
    for server in (servers[0], last):
        server.start()
    last.wait_to_say(CIRCLE)
    equal(servers[0].ends("events"), [5])


@case
def prefixes_make_no_further_topics(trial):
    first, second = (server.start() for server in ring(trial, 2, topic_prefix="far."))
    write(trial, first, "events")
    second.wait_to_say(CIRCLE)
    equal([second.ends("far.events"), first.partitions("far.far.events")], [[5], []])


@case
def a_hub_that_begins_to_forward_sends_nothing_back(trial):
    site, centre = ring(trial, 2)
    way_back = centre.flags.pop("forward")
    centre.start()
    writer = write(trial, site.start(), "events")
    assert_forwarded(writer, centre)
    site.pause()
    centre.flags["forward"] = way_back
    centre.restart()
    site.resume()
    centre.wait_to_say(CIRCLE)
    writer.write(5)
    assert_forwarded(writer, centre)
    equal(site.ends("events"), [10])


@case
def different_topics_go_both_ways(trial):
    site, centre = ring(trial, 2)
    topics = {site: "readings", centre: "commands"}
    for server, topic in topics.items():
        server.settings = [*server.settings, f"uringlog.forward.topics={topic}"]
        server.start()
    for server, hub in ((site, centre), (centre, site)):
        assert_forwarded(write(trial, server, topics[server]), hub)
    equal([server.metric("forward_problems") for server in topics], [0, 0])
