"""Slow names, addresses that drop packets, and controllers that change their role."""

import contextlib
import re
import socket
import subprocess
import tempfile
from pathlib import Path

from system.cluster.admin import checked, patiently
from system.cluster.cases import LEADING, NOTHING, case
from system.support import lib

METADATA_LOG = {"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}


class Names:
    """The name service of the nodes that are given to `serve`."""

    def __init__(self, cluster):
        self.folder = Path(tempfile.mkdtemp(dir=cluster.work))
        self.library, source = self.folder / "names.so", Path(__file__).with_name("name_service.c")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", self.library, source, "-ldl"], check=True)

    def set(self, name, *addresses, seconds=0):
        (self.folder / name).write_text(" ".join([str(seconds), *addresses]))

    def serve(self, node):
        node.environment = {"LD_PRELOAD": str(self.library), "TEST_NAMES": str(self.folder)}
        return node


@contextlib.contextmanager
def dropping(host, port):
    """A listener whose queue is full drops further packets, as a firewall does."""
    with socket.create_server((host, port), backlog=0), socket.create_connection((host, port)):
        yield


@case(needs=LEADING)
def a_controller_is_found_behind_slow_lookups_and_dead_addresses(cluster):
    names, port = Names(cluster), cluster.controllers[0].port
    names.set("hanging.test", seconds=3600)
    names.set("controller.test", "127.0.0.2", "127.0.0.3", "127.0.0.1", seconds=5)
    quorum = ",".join(f"{it}.test:{port}" for it in ("unknown", "hanging", "controller"))
    # The second address accepts connections, and never answers.
    with dropping("127.0.0.2", port), socket.create_server(("127.0.0.3", port)):
        node = names.serve(cluster.uringlog(join=quorum)).start()
        assert "name service" in node.said()
        assert node.stop() == 0


@case(needs=LEADING)
def a_follower_finds_a_leader_whose_slow_name_gets_other_addresses(cluster):
    names, leader, follower = Names(cluster), cluster.uringlog(), cluster.uringlog()
    leader.flags["advertise"] = f"leader.test:{leader.port}"
    names.set("leader.test", "127.0.0.3")
    for node in (leader, follower):
        names.serve(node).start()
    topic = cluster.topic([[leader.id]])
    cluster.admin.reassign(topic, [[leader.id, follower.id]])
    follower.wait_to_say(f"cannot fetch from broker {leader.id}")
    with dropping("127.0.0.2", leader.port):
        names.set("leader.test", "127.0.0.2", "127.0.0.1", seconds=11)
        cluster.admin.wait_for_isr(topic, [leader.id, follower.id])


@case(needs=NOTHING)
def the_given_address_of_a_controller_serves_if_its_own_drops_packets(cluster):
    port = lib.free_port()
    settings = (f"advertised.listeners=CONTROLLER://127.0.0.1:{port}",)
    own = cluster.another("firewall", brokers=0, controller_settings=settings)
    with dropping("127.0.0.1", port), own:
        controller = own.start().controllers[0]
        for join in (f"{controller.id}@{controller.address}", controller.address):
            node = own.uringlog(join=join).start()
            admin = own.admin.through(node.address)
            admin.create_topic(f"on-{node.id}", [[node.id]])
            advertised = admin.ask("DescribeQuorum", 2, Topics=[METADATA_LOG]).Nodes[0].Listeners
            assert [it.Port for it in advertised] == [port]


@case(needs=NOTHING)
def a_broker_waits_for_the_first_election_and_may_take_a_former_voters_id(cluster):
    with cluster.another("former", controllers=2, brokers=0) as own:
        own.format()
        own.controllers[0].launch()
        node = own.uringlog("initial.broker.registration.timeout.ms=300000").launch()
        node.wait_to_say("waiting for an election")
        own.controllers[1].start()
        admin = own.admin.through(node.wait_until_ready().address)
        assert "metadata.version" not in node.said()

        quorum = admin.quorum()
        voter = next(it for it in quorum.CurrentVoters if it.ReplicaId != quorum.LeaderId)
        successor = own.uringlog(**{"node-id": voter.ReplicaId})
        assert "taken by a controller" in successor.refusal()
        cluster_id = admin.ask("DescribeCluster", 2).ClusterId
        named = {"VoterId": voter.ReplicaId, "VoterDirectoryId": voter.ReplicaDirectoryId}
        patiently(lambda: checked(admin.ask("RemoveRaftVoter", 0, ClusterId=cluster_id, **named)))
        own.node(voter.ReplicaId).kill()
        successor.start()


@case(quick=True, needs=LEADING)
def two_brokers_with_one_address_are_named_once(cluster):
    first = cluster.node(1)
    second = cluster.join(advertise=first.address)
    cluster.topic([[1]])
    line = f"brokers 1 and {second.id} advertise the same address {first.address}"
    for node in (first, second):
        assert len(re.findall(f"WARN.*{line}", node.wait_to_say(line).said())) == 1
