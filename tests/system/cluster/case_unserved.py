"""Share groups and streams groups in a mixed cluster: an error or a warning, wherever they meet
uringlog."""

import subprocess

from system.cluster.admin import checked, patiently
from system.cluster.cases import MIXED, case
from system.cluster.cluster import OFFSETS
from system.cluster.observing import described, metrics, serve_http, status
from system.support import lib
from system.support.protocol import ask

SHARE_STATE = "__share_group_state"
GROUP_RESOURCE = 32
SOFTWARE = {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"}
# Their hashes put them into the partitions of __consumer_offsets that these brokers lead.
GROUP_AT = {1: "c", 2: "a", 3: "b"}


def share_consume(cluster, topic, broker, seconds=lib.DEADLINE_S):
    """What Kafka's own share consumer prints, of a group that this broker coordinates."""
    group = GROUP_AT[broker] + "000"
    cluster.admin.configure(GROUP_RESOURCE, group, {"share.auto.offset.reset": "earliest"})
    options = ["--topic", topic, "--group", group, "--max-messages=1"]
    options.append(f"--timeout-ms={seconds * 1000}")
    server = ["--bootstrap-server", cluster.node(1).address]
    command = [lib.KAFKA, "console-share-consumer", *server, *options]
    done = subprocess.run(command, capture_output=True, timeout=5 * lib.DEADLINE_S, check=False)
    return done.stdout.decode(), done.stderr.decode()


def check_stall(cluster, topic, broker):
    """The reason for the warnings: the only error is the tool's own time limit."""
    printed, said = share_consume(cluster, topic, broker, seconds=30)
    assert "shared" not in printed and "Unsupported" not in said, said


def check_warnings(cluster, node, kind):
    sentence = f"{kind.title()} groups are in use"
    metric = f'uringlog_cluster_unserved_groups{{kind="{kind}"}}'
    lib.wait_until(lambda: metrics(node)[metric] == 1, "the metric", pause=0.5)
    assert node.said().count(sentence) == 1
    for look in (lambda: status(node), lambda: described(cluster, node)):
        lib.wait_until(lambda look=look: sentence in " ".join(look()["problems"]), "the warning")


def with_a_record(cluster, leader):
    topic = cluster.topic([[leader, 2]])
    cluster.admin.produce(topic, 0, [b"shared"])
    return topic


@case(needs=MIXED)
def a_share_consumer_gets_an_error_or_the_operator_a_warning(cluster):
    admin, node = cluster.admin, serve_http(cluster.node(3))
    cluster.restore_internal_topics()
    assert metrics(node)['uringlog_cluster_unserved_groups{kind="share"}'] == 0
    cluster.topics.append(SHARE_STATE)
    admin.create_topic(SHARE_STATE, [[1, 2]])
    at_apache, here = with_a_record(cluster, 1), with_a_record(cluster, 3)
    assert "shared" in share_consume(cluster, at_apache, 1)[0]
    check_warnings(cluster, node, "share")

    # It leads the partition that is read.
    check_stall(cluster, here, 2)
    # It coordinates the group.
    assert "UnsupportedVersion" in share_consume(cluster, at_apache, 3)[1]
    # It leads the groups' state.
    admin.move(SHARE_STATE, [[3]])
    check_stall(cluster, with_a_record(cluster, 1), 1)
    check_warnings(cluster, node, "share")

    # The remedy.
    admin.move(SHARE_STATE, [[1, 2]])
    admin.move(here, [[1, 2]])
    assert "shared" in share_consume(cluster, here, 2)[0]
    for group in (GROUP_AT[1], GROUP_AT[2]):
        cluster.command("group", "delete", f"{group}000", "-b", node.address)


@case(needs=MIXED)
def a_streams_group_is_named_wherever_its_coordinator_is(cluster):
    admin, node = cluster.admin, serve_http(cluster.node(3))
    cluster.restore_internal_topics()
    part = {"SubtopologyId": "0", "SourceTopics": [cluster.topic([[3, 1]])]}
    fields = {"GroupId": GROUP_AT[1], "MemberId": "m", "ProcessId": "p", "RebalanceTimeoutMs": 9000}
    fields |= {"Topology": {"Subtopologies": [part]}}
    fields |= {it: [] for it in ("ActiveTasks", "StandbyTasks", "WarmupTasks")}
    first = cluster.node(1).address
    patiently(lambda: checked(ask(first, "StreamsGroupHeartbeat", 0, **fields)))
    check_warnings(cluster, node, "streams")

    admin.move(OFFSETS, [[3, 1, 2]] * 3)
    admin.elect(OFFSETS)
    admin.wait_for(OFFSETS, lambda it: it.leader == 3, "uringlog to coordinate all groups")
    # A client fails with UnsupportedVersionException when its coordinator lacks the API.
    assert 88 not in [it.ApiKey for it in ask(node.address, "ApiVersions", 3, **SOFTWARE).ApiKeys]
    # The node now finds the group in its own log; ListGroups no longer shows it to the command.
    lib.wait_until(lambda: "Streams groups" in " ".join(status(node)["problems"]), "the warning")
    cluster.restore_internal_topics()
    leave = {"GroupId": GROUP_AT[1], "MemberId": "m", "MemberEpoch": -1}
    patiently(lambda: checked(ask(first, "StreamsGroupHeartbeat", 0, **leave), allowed=[25]))
    cluster.command("group", "delete", GROUP_AT[1], "-b", first)
