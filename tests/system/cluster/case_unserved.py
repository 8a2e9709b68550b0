"""Streams groups in a mixed cluster: an error or a warning, wherever they meet uringlog."""

from system.cluster.admin import checked, patiently
from system.cluster.cases import MIXED, case
from system.cluster.cluster import OFFSETS
from system.cluster.observing import described, metrics, serve_http, status
from system.support import lib
from system.support.protocol import ask

SOFTWARE = {"ClientSoftwareName": "test", "ClientSoftwareVersion": "1"}
# Its hash puts it into the partition of __consumer_offsets that broker 1 leads.
GROUP = "c"


def check_warnings(cluster, node):
    sentence = "Streams groups are in use"
    metric = 'uringlog_cluster_unserved_groups{kind="streams"}'
    lib.wait_until(lambda: metrics(node)[metric] == 1, "the metric", pause=0.5)
    assert node.said().count(sentence) == 1
    for look in (lambda: status(node), lambda: described(cluster, node)):
        lib.wait_until(lambda look=look: sentence in " ".join(look()["problems"]), "the warning")


@case(needs=MIXED)
def a_streams_group_is_named_wherever_its_coordinator_is(cluster):
    admin, node = cluster.admin, serve_http(cluster.node(3))
    cluster.restore_internal_topics()
    part = {"SubtopologyId": "0", "SourceTopics": [cluster.topic([[3, 1]])]}
    fields = {"GroupId": GROUP, "MemberId": "m", "ProcessId": "p", "RebalanceTimeoutMs": 9000}
    fields |= {"Topology": {"Subtopologies": [part]}}
    fields |= {it: [] for it in ("ActiveTasks", "StandbyTasks", "WarmupTasks")}
    first = cluster.node(1).address
    patiently(lambda: checked(ask(first, "StreamsGroupHeartbeat", 0, **fields)))
    check_warnings(cluster, node)

    admin.move(OFFSETS, [[3, 1, 2]] * 3)
    admin.elect(OFFSETS)
    admin.wait_for(OFFSETS, lambda it: it.leader == 3, "uringlog to coordinate all groups")
    # A client fails with UnsupportedVersionException when its coordinator lacks the API.
    assert 88 not in [it.ApiKey for it in ask(node.address, "ApiVersions", 3, **SOFTWARE).ApiKeys]
    # The node now finds the group in its own log; ListGroups no longer shows it to the command.
    lib.wait_until(lambda: "Streams groups" in " ".join(status(node)["problems"]), "the warning")
    cluster.restore_internal_topics()
    leave = {"GroupId": GROUP, "MemberId": "m", "MemberEpoch": -1}
    patiently(lambda: checked(ask(first, "StreamsGroupHeartbeat", 0, **leave), allowed=[25]))
    cluster.command("group", "delete", GROUP, "-b", first)
