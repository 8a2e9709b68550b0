"""What an operator uses beside the server: the HTTP port, the commands, and the tools for its
directory."""

import json
import re
import shutil
import subprocess

from system.cluster import replicas
from system.cluster.admin import BROKER, TOPIC
from system.cluster.cases import LEADING, MIXED, case
from system.cluster.observing import (
    described,
    get,
    metrics,
    refusal_of,
    serve_http,
    status,
)
from system.support import lib

SHIPPED = lib.ROOT / "packaging/monitoring"
MARKER = ".kafka_cleanshutdown"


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
    node = serve_http(cluster.uringlog(shards=2))
    topic = cluster.topic([[1, 2], [2, node.id], [1, node.id]])
    cluster.topic([[1, 2]])
    cluster.admin.produce(topic, 2, [b"one"])

    def is_healthy():
        shown = status(node)
        ends = {it["partition"]: it["high_watermark"] for it in shown["partitions"]}
        return ends == {1: 0, 2: 1} and not shown["problems"]

    lib.wait_until(is_healthy, "a healthy status with two replicas")
    assert get(node, "/readyz") == get(node, "/readyz?in_sync") == "ready\n"
    values = metrics(node)
    assert values['uringlog_replicas{state="in_sync"}'] == 2
    assert values['uringlog_partitions{state="offline"}'] == 0
    assert (values["uringlog_topics"], values["uringlog_cluster_fenced"]) == (1, 0)
    assert values[f'uringlog_partition_replica_lag_records{{topic="{topic}",partition="2"}}'] == 0
    exported = set(re.findall(r"# TYPE (\w+)", get(node, "/metrics")))
    for name in ("cluster-alerts.yml", "cluster-dashboard.json"):
        assert set(re.findall(r"uringlog_\w+", (SHIPPED / name).read_text())) - exported == set()
    shown = json.loads(cluster.command("top", "--json", "--bootstrap", node.address))
    assert (shown["broker"], shown["cluster"]["replica_count"]) == (node.id, 2)
    cluster.command("health", "--bootstrap", node.address)


@case(quick=True)
def no_copy_and_no_repair_claims_a_clean_stop(cluster):
    node, topic = with_a_replica(cluster)
    copy = node.work / "copy"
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
def a_backup_follows_reassignments_and_outlasts_a_lost_replica(cluster):
    node, topic = with_a_replica(cluster)
    moved = cluster.topic([[1, node.id]])
    cluster.admin.produce(moved, 0, [b"one"])
    cluster.wait_until_equal(moved, node)
    copy, old = node.work / "copy", node.work / "old"
    back_up = ("backup", "--quiet", node.data, copy)
    cluster.command(*back_up)
    assert node.stop() == 0
    cluster.command(*back_up)
    shutil.copytree(node.data, old)
    node.start()
    cluster.admin.move(moved, [[1, 2]])
    lib.wait_until(lambda: not node.folder(moved).exists(), "the replica to go")
    cluster.command(*back_up)
    assert not (copy / f"{moved}-0").exists()
    assert node.stop() == 0
    before = replicas.tree_hash(copy)
    assert "__cluster_metadata-0 ends at" in refusal(cluster, "backup", old, copy)
    shutil.rmtree(node.folder(topic))
    assert f"{topic}-0 is missing" in refusal(cluster, *back_up)
    assert replicas.tree_hash(copy) == before
    assert "cluster leave" in cluster.command("restore", copy, node.work / "restored")
    node.start()
    cluster.wait_until_equal(topic, node)
    assert node.stop() == 0
    cluster.command(*back_up)
    assert replicas.batches(copy / f"{topic}-0") == replicas.batches(node.folder(topic))


@case(quick=True)
def recover_after_a_kill_only_empties_the_journals(cluster):
    node, topic = with_a_replica(cluster)
    cluster.admin.produce(topic, 0, [b"three"])
    node.kill()
    metadata = replicas.tree_hash(node.folder("__cluster_metadata"))
    assert "start it first" in refusal(cluster, "backup", node.data, node.work / "copy")
    assert "cluster member" in cluster.command("recover", node.data)
    assert replicas.batches(node.folder(topic)) == replicas.batches(cluster.node(1).folder(topic))
    assert replicas.tree_hash(node.folder("__cluster_metadata")) == metadata
    assert not (node.data / MARKER).exists()
    assert {it.name for it in node.data.iterdir() if it.is_dir()} == {
        f"{topic}-0",
        "__cluster_metadata-0",
    }


def placed(shown, topic):
    """The first partition of a topic, with its replicas by broker."""
    found = next(it for it in shown["partitions"] if it["topic"] == topic)
    return found | {"replicas": {it["broker"]: it for it in found["replicas"]}}


def wait_for_both(cluster, node, topic, condition, what):
    """Until the condition holds for the partition on the node's page, and by the command."""
    for look in (lambda: status(node, match=topic)["cluster"], lambda: described(cluster, node)):
        lib.wait_until(lambda look=look: condition(placed(look(), topic)), what, pause=0.2)


@case(needs=LEADING, quick=True)
def the_cluster_command_names_leaders_and_the_active_controller(cluster):
    topic = cluster.topic([[2, 3, 1]])
    cluster.admin.produce(topic, 0, [b"one"])
    node, controller = cluster.node(1), cluster.controllers[0].id
    shown = described(cluster, node)
    found = placed(shown, topic)
    assert (shown["controller"], shown["problems"]) == (controller, [])
    assert (found["leader"], found["condition"]) == (2, "healthy")
    assert [it["lag"] for it in found["replicas"].values()] == [0, 0, 0]
    assert [it["state"] for it in shown["brokers"]] == ["up"] * 3
    assert re.search(rf"{topic}-0 +2 +2,3,1 ", cluster.command("cluster", "-b", node.address))
    heading = cluster.command("cluster", "describe", "-b", node.address).splitlines()[0]
    assert heading.endswith(f"controller {controller}")


@case(needs=LEADING)
def failing_brokers_are_named_until_the_partition_is_offline(cluster):
    node = serve_http(cluster.uringlog())
    leader, second = cluster.join(), cluster.join()
    topic = cluster.topic([[node.id, second.id]])
    lost = cluster.topic([[leader.id, second.id]])
    for it in (topic, lost):
        cluster.admin.produce(it, 0, [b"one"])
    assert metrics(node)["uringlog_leaders"] == 1
    assert second.stop() == 0

    def is_short(it):
        return (it["condition"], it["replicas"][second.id]["reason"]) == ("under_min_isr", "fenced")

    wait_for_both(cluster, node, topic, is_short, "the stopped follower to be named")
    cluster.admin.produce(topic, 0, [b"two", b"three"], acks=1)
    assert leader.stop() == 0

    def is_offline(it):
        return it["leader"] is None and it["replicas"][leader.id]["eligible"]

    wait_for_both(cluster, node, lost, is_offline, "an offline partition with its ELR")
    values = metrics(node)
    for name in ("under_replicated", "under_min_isr", "cluster_offline"):
        assert values[f"uringlog_{name}_partitions"] == 1, name
    assert values["uringlog_max_follower_lag_records"] == 2
    text = cluster.command("cluster", "-b", node.address)
    for problems in (text, " ".join(status(node)["problems"])):
        assert f"No leader: {lost}-0" in problems
        assert f"Below min.insync.replicas: {topic}-0 (broker {second.id}: its broker" in problems
    cluster.command("cluster", "log-dirs", "-b", node.address)

    for it in (second, leader):
        it.start()
    lib.wait_until(lambda: not status(node)["problems"], "a healthy status")
    values = metrics(node)
    assert values["uringlog_isr_shrinks_total"] >= 1 <= values["uringlog_isr_expands_total"]


@case(needs=MIXED)
def a_new_replica_is_named_as_throttled_by_either_side(cluster):
    admin, node = cluster.admin, serve_http(cluster.uringlog())
    topic = cluster.topic([[node.id, 1]], {"leader.replication.throttled.replicas": "*"})
    for _ in range(8):
        admin.produce(topic, 0, [b"x" * 500_000])
    admin.through(node.address).configure(BROKER, node.id, {"leader.replication.throttled.rate": 1000})
    admin.reassign(topic, [[node.id, 1, 2]])

    def is_throttled(it):
        new = it["replicas"].get(2, {})
        return it["condition"] == "reassigning" and new["adding"] and new["reason"] == "throttled"

    wait_for_both(cluster, node, topic, is_throttled, "the throttle to be named")
    admin.configure(TOPIC, topic, {"leader.replication.throttled.replicas": None})
    admin.wait_for_isr(topic)

    follower = serve_http(cluster.uringlog())
    slow = cluster.topic([[1, 2]], {"follower.replication.throttled.replicas": "*"})
    for _ in range(8):
        admin.produce(slow, 0, [b"x" * 500_000])
    admin.through(follower.address).configure(BROKER, follower.id, {"follower.replication.throttled.rate": 1000})
    admin.reassign(slow, [[1, 2, follower.id]])

    def is_held_back(it):
        return it["replicas"].get(follower.id, {}).get("reason") == "throttled"

    wait_for_both(cluster, follower, slow, is_held_back, "the follower's throttle to be named")
    assert "not in sync: 1" in refusal_of(follower, "/readyz?in_sync")
    assert get(follower, "/readyz") == "ready\n"


@case(needs=MIXED)
def a_groups_lag_counts_partitions_at_other_brokers(cluster):
    node = serve_http(cluster.node(3))
    cluster.restore_internal_topics()
    topic = cluster.topic([[1, 2], [2, 3], [3, 1]])
    for partition in range(3):
        cluster.admin.produce(topic, partition, [b"x"] * 10**partition)
    server = ("-b", node.address)
    # One of these belongs to each partition of __consumer_offsets.
    for group in "abc":
        cluster.command(
            "group", "reset", group, "--topic", topic, "--to-earliest", "--execute", *server
        )

    def lags():
        return [it["lag"] for it in status(node, match=topic)["groups"]]

    lib.wait_until(lambda: lags() == [111], "the lag of the group that is coordinated here")
    assert metrics(node)["uringlog_committed_offsets_beyond_end"] == 0
    listed = json.loads(cluster.command("group", "list", "--json", *server))
    own = [it for it in listed if it["group"] in "abc"]
    assert sorted((it["coordinator"], it["lag"]) for it in own) == [(1, 111), (2, 111), (3, 111)]
    elsewhere = next(it["group"] for it in own if it["coordinator"] == 1)
    shown = json.loads(cluster.command("top", "--group", elsewhere, "--json", *server))
    assert shown["group"]["lag"] == 111
    cluster.command("group", "delete", *"abc", *server)


def start(cluster, *arguments, **pipes):
    return subprocess.Popen([cluster.binary, *arguments], text=True, **pipes)


def stream_through(cluster, topic, faults):
    """`produce` and `consume --group` begin at broker 1, and get 100 lines after each fault."""
    server, out = ("-b", cluster.node(1).address), cluster.work / f"{topic}.txt"
    sent = []
    with open(out, "w") as file:
        consumer = start(cluster, "consume", topic, "--follow", "--group", "c", *server, stdout=file)
    producer = start(cluster, "produce", topic, "--key-separator=:", *server, stdin=subprocess.PIPE)

    def has_all():
        assert (producer.poll(), consumer.poll()) == (None, None)
        return set(out.read_text().split()) == set(sent)

    try:
        for fault in (lambda: None, *faults):
            fault()
            lines = [str(it) for it in range(len(sent), len(sent) + 100)]
            producer.stdin.write("".join(f"{it}:{it}\n" for it in lines))
            producer.stdin.flush()
            sent.extend(lines)
            lib.wait_until(has_all, f"{len(sent)} lines")
        producer.stdin.close()
        consumer.terminate()
        assert (producer.wait(lib.DEADLINE_S), consumer.wait(lib.DEADLINE_S)) == (0, 0)
    finally:
        producer.kill()
        consumer.kill()
    return sent


@case(needs=LEADING)
def the_commands_go_on_when_leaders_move_and_a_broker_hangs(cluster):
    admin, topic = cluster.admin, cluster.topic([[1, 2, 3], [2, 3, 1], [3, 1, 2]])

    def rotate():
        admin.move(topic, [[2, 3, 1], [3, 1, 2], [1, 2, 3]])
        admin.elect(topic)

    sent = stream_through(cluster, topic, [rotate, cluster.node(1).pause])
    cluster.node(1).kill()
    stored = cluster.command("consume", topic, "-b", cluster.bootstrap).split()
    assert sorted(stored) == sorted(sent)
    described_group = cluster.command("group", "describe", "c", "--json", "-b", cluster.bootstrap)
    assert json.loads(described_group)[0]["lag"] == 0
    cluster.command("group", "delete", "c", "-b", cluster.bootstrap)


@case(needs=LEADING)
def every_command_works_from_the_moment_that_a_broker_dies(cluster):
    topic, new = cluster.topic([[1, 2, 3], [2, 3, 1], [3, 1, 2]]), lib.topic_name("new")
    cluster.topics.append(new)
    for partition in range(3):
        cluster.admin.produce(topic, partition, [b"one"])
    lines = [
        "cluster",
        "cluster log-dirs",
        "health",
        "top --once",
        "group list",
        "transaction list",
        "user list",
        f"topic describe {topic}",
        f"offsets {topic}",
        f"consume {topic}",
        f"config set topic/{topic} retention.ms=86400000",
        f"group reset d --topic {topic} --to-latest --execute",
        f"topic trim {topic} --before earliest",
        f"bench produce {topic} --records 100",
        f"bench consume {topic}",
    ]
    cluster.node(1).kill()
    server = ("-b", cluster.bootstrap)
    running = [start(cluster, *it.split(), *server, stdout=subprocess.DEVNULL) for it in lines]
    assert [line for line, it in zip(lines, running, strict=True) if it.wait(lib.DEADLINE_S)] == []
    cluster.command("group", "delete", "d", *server)
    cluster.command("topic", "create", new, "--partitions=4", "--replication-factor=2", *server)
    cluster.command("topic", "add-partitions", new, "--total=6", *server)
    for node in (cluster.node(2), cluster.node(3)):
        shown = json.loads(cluster.command("topic", "describe", new, "--json", "-b", node.address))
        assert [it["high_watermark"] for it in shown[0]["partitions"]] == [0] * 6
    too_many = refusal(cluster, "topic", "create", "x", "--replication-factor=9", *server)
    assert "INVALID_REPLICATION_FACTOR" in too_many
