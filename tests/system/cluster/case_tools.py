"""Kafka's own tools and a client suite, with uringlog as the only bootstrap server."""

import json
import re

from system.cluster.cases import case
from system.support import lib


def tool(cluster, node, name, arguments):
    return cluster.script(name, "--bootstrap-server", node.address, *arguments.split())


@case()
def kafkas_tools_administer_the_cluster_through_it(cluster):
    node, topic = cluster.join(), lib.topic_name("tools")
    cluster.topics.append(topic)

    def run(name, arguments=""):
        return tool(cluster, node, name, arguments)

    run("topics", f"--create --topic {topic} --partitions 1 --replication-factor 2")
    cluster.admin.move(topic, [[1, 2]])
    plan = cluster.work / "plan.json"
    move = {"topic": topic, "partition": 0, "replicas": [1, 2, node.id]}
    plan.write_text(json.dumps({"version": 1, "partitions": [move]}))
    run("reassign", f"--execute --reassignment-json-file {plan} --throttle 10000000")
    cluster.admin.wait_for_isr(topic, [1, 2, node.id])
    assert "is completed" in run("reassign", f"--verify --reassignment-json-file {plan}")
    run("leader-election", f"--election-type preferred --topic {topic} --partition 0")
    run("configs", f"--alter --topic {topic} --add-config retention.ms=123456789")
    described = run("topics", f"--describe --topic {topic}")
    assert f"Leader: 1\tReplicas: 1,2,{node.id}" in described, described
    assert "retention.ms=123456789" in described, described
    run("verifiable-producer", f"--topic {topic} --max-messages 10")
    consume = f"--topic {topic} --group {topic} --from-beginning --max-messages 10"
    consume += f" --command-property client.rack={node.rack}"
    assert run("console-consumer", consume).split() == [str(it) for it in range(10)]
    assert re.search(rf"{topic} +0 +10 +10 +0", run("groups", f"--describe --group {topic}"))
    assert run("get-offsets", f"--topic {topic}").strip() == f"{topic}:0:10"
    sizes = json.loads(run("log-dirs", f"--describe --topic-list {topic}").splitlines()[-1])
    sizes = {it["broker"]: it["logDirs"][0]["partitions"][0]["size"] for it in sizes["brokers"]}
    assert sizes[node.id] == sizes[1] > 0, sizes
    run("topics", f"--delete --topic {topic}")
    lib.wait_until(lambda: not node.folder(topic).exists(), "the replica to be deleted")


@case()
def kafkas_tools_show_it_like_any_broker(cluster):
    node = cluster.join()

    def endpoints(through):
        server = ["--bootstrap-server", through.address]
        return cluster.script("cluster", "list-endpoints", "--include-fenced-brokers", *server)

    def features(through):
        """The supported ranges differ, since uringlog also joins clusters of Kafka 4.4."""
        said = tool(cluster, through, "features", "describe")
        return re.findall(r"Feature: (\S+) .* FinalizedVersionLevel: (\S+)", said)

    row = rf"(?m)^{node.id} +127.0.0.1 +{node.port} +{node.rack} +"
    assert re.search(row + "unfenced", endpoints(node))
    levels = features(node)
    assert levels and levels == features(cluster.brokers[0])
    quorum = tool(cluster, node, "metadata-quorum", "describe --replication")
    assert re.search(rf"(?m)^{node.id}\s.*Observer", quorum), quorum
    assert f"{node.address} (id: {node.id} rack: {node.rack}" in tool(
        cluster, node, "api-versions", ""
    )
    assert node.stop() == 0
    assert re.search(row + "fenced", endpoints(cluster.brokers[0]))


@case()
def a_client_suite_passes_through_it(cluster):
    node, before = cluster.join(), cluster.admin.topics()
    done = lib.run(lib.python("clients.confluent", "--bootstrap", node.address, "--records", 2000))
    cluster.topics += [it for it in cluster.admin.topics() - before if not it.startswith("__")]
    assert done.returncode == 0, (done.stdout + done.stderr).decode()[-3000:]
