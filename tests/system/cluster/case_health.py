"""`uringlog cluster health`, and the same verdict on the status page."""

import json
import re
import shutil
import subprocess
import sys

from system.cluster import hosts
from system.cluster.cases import LEADING, MIXED, NOTHING, case
from system.cluster.cluster import Layout
from system.cluster.observing import described, metrics, serve_http, status
from system.support import lib
from system.support.skips import Skipped

DEGRADED, REFUSING_WRITES = 3, 4
WAIT = f"--wait={lib.DEADLINE_S}s"


def health(cluster, expected, *options):
    """The command's JSON, once its exit status is checked."""
    command = [cluster.binary, "cluster", "health", "--json", "-b", cluster.bootstrap, *options]
    done = lib.run(command)
    assert done.returncode == expected, (done.returncode, done.stdout, done.stderr)
    return json.loads(done.stdout)


def own_warnings(report):
    """The common cluster may be waiting for the retention of an earlier case's broker."""
    return [text for text in report["warnings"] if not text.startswith("Default retention is")]


def wait_for_banner(node, pattern):
    def is_shown():
        return re.match(pattern, " ".join(status(node)["problems"]))

    lib.wait_until(is_shown, f"the page to say {pattern}", pause=0.5)


@case(needs=MIXED)
def a_killed_broker_counts_before_it_is_fenced(cluster):
    node = serve_http(cluster.node(3))
    cluster.topic([[1, 2, 3]])
    health(cluster, 0, WAIT)
    health(cluster, 0, "--safe-to-restart=2", WAIT)
    cluster.node(1).kill()
    assert not health(cluster, DEGRADED, "--safe-to-restart=2")["safe_to_restart"]
    wait_for_banner(node, r"Broker 1 is down; \d+ partitions have 2 of 3 replicas\.$")
    assert health(cluster, DEGRADED)["problems"] == status(node)["problems"]
    health(cluster, 0, "--safe-to-restart=1")
    cluster.node(2).pause()
    assert "1 of 3 replicas" in health(cluster, REFUSING_WRITES)["problems"][0]


@case(needs=LEADING)
def the_command_for_partitions_with_one_replica_works(cluster):
    first, second = serve_http(cluster.node(1)), serve_http(cluster.node(2))
    topic = cluster.topic([[1], [2]])
    (warning,) = own_warnings(health(cluster, 0, WAIT))
    assert warning.startswith("2 partitions have one replica")
    warning += f" -b {first.address}"
    assert own_warnings(status(first)) == [warning]
    assert metrics(first)["uringlog_cluster_single_replica_partitions"] == 2
    assert f"{topic}-0" in health(cluster, DEGRADED, "--safe-to-restart=1")["objections"][0]
    cluster.command(*warning.partition("run: uringlog ")[2].split())
    assert own_warnings(health(cluster, 0, "--safe-to-restart=1", WAIT)) == []
    pages = [it["page"] for it in status(first)["cluster"]["brokers"]]
    assert pages == [None, f"http://{second.flags['http']}/", None]


@case(needs=LEADING, quick=True)
def two_brokers_with_one_address_are_named(cluster):
    first = cluster.node(1)
    node = serve_http(cluster.uringlog(advertise=first.address))
    sentence = f"Brokers 1 and {node.id} advertise the same address, {first.address}."
    wait_for_banner(node, re.escape(sentence))
    lib.wait_until(lambda: sentence in described(cluster, first)["problems"], "the same sentence")


@case(needs=NOTHING)
def a_dead_controller_a_wiped_one_and_a_lost_quorum_are_named(cluster):
    with cluster.another("voters", controllers=3, brokers=0, uringlogs=1) as own:
        node = serve_http(own.start().node(1))
        voters = health(own, 0, WAIT)["quorum"]["voters"]
        lost, other = (own.node(it["id"]) for it in voters if it["state"] == "follower")
        identity = (lost.data / "meta.properties").read_text()
        directory = re.search(r"directory\.id=(\S+)", identity)[1]
        health(own, 0, f"--safe-to-restart={other.id}", WAIT)

        lost.kill()
        health(own, DEGRADED, f"--safe-to-restart={other.id}")
        wait_for_banner(node, f"Controller {lost.id} is down; the quorum has 2 of 3 voters")
        values = metrics(node)
        up = [values[f'uringlog_cluster_voter_up{{voter="{it.id}"}}'] for it in (lost, other)]
        assert (up, values["uringlog_cluster_quorum_up"]) == ([0, 1], 1)
        assert values[f'uringlog_cluster_voter_lag_records{{voter="{lost.id}"}}'] > 0
        text = own.command("cluster", "-b", node.address)
        assert re.search(rf"{lost.id} +{lost.address} +{directory} +down +\d+", text), text

        shutil.rmtree(lost.data)
        cluster_id = re.search(r"cluster\.id=(\S+)", identity)[1]
        options = (f"--cluster-id={cluster_id}", "--no-initial-controllers")
        own.script("storage", "format", "--config", lost.work / "server.properties", *options)
        lost.start()
        wait_for_banner(node, f"Controller {lost.id} has lost its directory.*{directory}")
        (observer,) = health(own, DEGRADED)["quorum"]["observers"]
        assert observer["directory_id"] in (lost.data / "meta.properties").read_text()

        other.kill()
        health(own, REFUSING_WRITES, "--safe-to-restart=1")
        wait_for_banner(node, "No active controller answers")
        assert metrics(node)["uringlog_cluster_quorum_up"] == 0
        assert described(own, node)["quorum"]["up"] is False
        other.launch()
        health(own, 0, "--safe-to-restart=1", WAIT)


@case(needs=NOTHING)
def a_broker_that_is_cut_off_is_not_believed(cluster):
    """Runs this file as a program, because it needs network namespaces."""
    if obstacle := hosts.obstacle():
        raise Skipped(obstacle)
    command = lib.python("cluster.case_health", cluster.work / "cut", cluster.binary)
    subprocess.run(["setpriv", "--pdeathsig", "KILL", *command], check=True)


def check_a_broker_that_is_cut_off(cluster):
    topic = cluster.topic([[2, 3, 1]])
    health(cluster, 0, WAIT)
    with cluster.network.cut([1], [cluster.controllers[0].id]):
        health(cluster, DEGRADED, "--safe-to-restart=2")
        for node in cluster.brokers[1:]:
            cluster.admin.through(node.address).wait_for_isr(topic, [2, 3])
        problems = described(cluster, cluster.node(1))["problems"]
        assert problems == ["Broker 1 is down; 1 partition has 2 of 3 replicas."], problems
    health(cluster, 0, WAIT)


if __name__ == "__main__":
    hosts.enter_namespaces()
    layout = Layout(brokers=0, uringlogs=3)
    with hosts.HostedCluster(sys.argv[1], sys.argv[2], layout, fills_disks=False) as hosted:
        check_a_broker_that_is_cut_off(hosted.start())
