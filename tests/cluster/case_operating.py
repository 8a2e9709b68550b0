"""What an operator uses beside the server: the HTTP port, and the tools for its directory."""

import json
import re
import shutil
import subprocess
import urllib.request
from pathlib import Path

import lib
import replicas
from cases import case

ALERTS = Path(__file__).parents[2] / "packaging/monitoring/cluster-alerts.yml"
MARKER = ".kafka_cleanshutdown"


def get(port, path):
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=lib.DEADLINE_S) as answer:
        return answer.read().decode()


def refusal(cluster, *arguments):
    done = subprocess.run([cluster.binary, *arguments], capture_output=True, text=True, check=False)
    assert done.returncode != 0, done.stdout
    return done.stderr


def with_a_replica(cluster):
    node = cluster.join()
    topic = cluster.topic([[1, 2, node.id]])
    cluster.admin.produce(topic, 0, [b"one", b"two"])
    cluster.wait_until_equal(topic, node)
    return node, topic


@case(quick=True)
def monitoring_counts_only_the_replicas_that_are_here(cluster):
    port = lib.free_port(1)
    node = cluster.join(http=f"127.0.0.1:{port}", shards=2)
    topic = cluster.topic([[1, 2], [2, node.id], [1, node.id]])
    cluster.topic([[1, 2]])
    cluster.admin.produce(topic, 2, [b"one"])

    def is_healthy():
        status = json.loads(get(port, "/status"))
        ends = {it["partition"]: it["high_watermark"] for it in status["partitions"]}
        return ends == {1: 0, 2: 1} and not status["problems"]

    lib.wait_until(is_healthy, "a healthy status with two replicas")
    assert get(port, "/readyz") == "ready\n"
    lines = [it for it in get(port, "/metrics").splitlines() if not it.startswith("#")]
    metrics = dict(it.rsplit(" ", 1) for it in lines)
    assert metrics['uringlog_replicas{state="in_sync"}'] == "2"
    assert metrics['uringlog_partitions{state="offline"}'] == "0"
    assert (metrics["uringlog_topics"], metrics["uringlog_cluster_fenced"]) == ("1", "0")
    assert (
        metrics[f'uringlog_partition_replica_lag_records{{topic="{topic}",partition="2"}}'] == "0"
    )
    exported = {it.split("{")[0] for it in metrics}
    assert set(re.findall(r"uringlog_\w+", ALERTS.read_text())) <= exported
    shown = json.loads(cluster.command("top", "--json", "--bootstrap", node.address))
    assert (shown["broker"], shown["cluster"]["replica_count"]) == (node.id, 2)
    cluster.command("health", "--bootstrap", node.address)


@case(quick=True)
def no_copy_and_no_repair_claims_a_clean_stop(cluster):
    node, topic = with_a_replica(cluster)
    copy = node.work / "copy"
    assert "stop in order" in refusal(cluster, "backup", node.data, copy)
    assert node.stop() == 0
    marker = (node.data / MARKER).read_text()
    assert json.loads(marker)["brokerEpoch"] >= 0
    cluster.command("verify", node.data)
    cluster.command("explain", node.folder(topic))
    for _ in range(2):
        cluster.command("backup", "--quiet", node.data, copy)
    assert json.loads((copy / MARKER).read_text())["brokerEpoch"] == -1
    assert replicas.batches(copy / f"{topic}-0") == replicas.batches(node.folder(topic))
    cluster.command("verify", copy)
    cluster.command("recover", node.data)
    assert not (node.data / MARKER).exists()
    (node.data / MARKER).write_text(marker)
    assert "no record was changed" in refusal(cluster, "repair", "--in-place", node.folder(topic))
    assert not (node.data / MARKER).exists()
    cluster.command("repair", node.data, "--to", node.work / "repaired")
    node.flags["dir"] = node.work / "repaired"
    assert "standalone" in node.refusal()


@case(quick=True)
def recover_after_a_kill_only_empties_the_journals(cluster):
    node, topic = with_a_replica(cluster)
    cluster.admin.produce(topic, 0, [b"three"])
    node.kill()
    metadata = replicas.tree_hash(node.folder("__cluster_metadata"))
    assert "stop in order" in refusal(cluster, "backup", node.data, node.work / "copy")
    assert "cluster member" in cluster.command("recover", node.data)
    assert replicas.batches(node.folder(topic)) == replicas.batches(cluster.node(1).folder(topic))
    assert replicas.tree_hash(node.folder("__cluster_metadata")) == metadata
    assert not (node.data / MARKER).exists()
    assert {it.name for it in node.data.iterdir() if it.is_dir()} == {
        f"{topic}-0",
        "__cluster_metadata-0",
    }


def left_alone_in_the_isr(cluster, node, apache):
    """A topic with one record, whose only Apache replica has stopped."""
    topic = cluster.topic([[apache.id, node.id]])
    cluster.admin.produce(topic, 0, [b"one"])
    apache.stop()
    cluster.admin.wait_for(topic, lambda it: it.leader == -1, "no leader")
    return topic


@case()
def the_manuals_ways_out_of_being_the_last_replica_lose_nothing(cluster):
    admin, port = cluster.admin, lib.free_port(1)
    node = cluster.join(http=f"127.0.0.1:{port}")
    other, heir = cluster.format_broker(next(cluster.ids)), cluster.format_broker(node.id)
    cluster.added += [other, heir]
    topic = left_alone_in_the_isr(cluster, node, other.start())
    lib.wait_until(lambda: f"Given up: {topic}-0" in get(port, "/status"), "the status to say so")
    other.start()
    admin.wait_for_isr(topic)
    assert admin.offset(topic, 0) == 1

    topic = left_alone_in_the_isr(cluster, node, other)
    assert node.stop() == 0
    shutil.rmtree(heir.data)
    node.data.rename(heir.data)
    heir.start()
    admin.wait_for(topic, lambda it: it.leader == heir.id, "Apache Kafka to lead")
    assert replicas.batches(heir.folder(topic)) == replicas.batches(other.folder(topic))
