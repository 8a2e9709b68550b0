"""Routine tasks with uringlog's own commands: elections, unregistering, throttles, rebalancing
and quotas, through both kinds of broker."""

import json
import os
import subprocess
from collections import Counter

from system.cluster.admin import BROKER, TOPIC
from system.cluster.cases import LEADING, MIXED, case
from system.support import lib

RATE = "leader.replication.throttled.rate"
LEADERS = "leader.replication.throttled.replicas"
FOLLOWERS = "follower.replication.throttled.replicas"


def words(cluster, line, through=3):
    return [cluster.binary, *line.split(), "--bootstrap", cluster.node(through).address]


def run(cluster, line, status=0, through=3):
    """Returns the command's JSON, if it has printed any, and its standard error."""
    done = lib.run(words(cluster, f"{line} --json", through))
    assert done.returncode == status, f"{line}: {done.stdout.decode()}{done.stderr.decode()}"
    return json.loads(done.stdout or "null"), done.stderr.decode()


def throttles(cluster, topic):
    """The settings for throttles that the brokers and the topic have of their own."""
    found = {}
    for node, kind, name in [(3, TOPIC, topic), *((it, BROKER, it) for it in (1, 2, 3))]:
        asked = [{"ResourceType": kind, "ResourceName": str(name), "ConfigurationKeys": None}]
        admin = cluster.admin.through(cluster.node(node).address)
        for it in admin.ask("DescribeConfigs", 4, Resources=asked).Results[0].Configs:
            if it.ConfigSource <= 2 and ("throttled" in it.Name or "reassignment" in it.Name):
                found[name, it.Name] = it.Value
    return found


def wait_until_seen(cluster, topic, condition):
    for node in cluster.brokers:
        cluster.admin.through(node.address).wait_for(topic, condition, f"{node} to see a change")


def whole_topic(cluster, assignment, configs=None):
    topic = cluster.topic(assignment, configs)
    wait_until_seen(cluster, topic, lambda it: len(it.isr) == len(it.replicas))
    return topic


def interrupt_slow_move(cluster, topic, to):
    for _ in range(12):
        cluster.admin.produce(topic, 0, [b"x" * 900_000])
    line = f"cluster reassign --topic {topic} --to {to} --throttle 1kB"
    with subprocess.Popen(words(cluster, line), stderr=subprocess.PIPE, text=True) as command:
        # Progress is first reported after 5 s, by when a move without a throttle has ended.
        has_reported = any("to go" in it for it in command.stderr)
        command.kill()
    assert has_reported and cluster.admin.has_reassignments()


@case(needs=MIXED)
def an_interrupted_throttle_is_undone_and_the_operators_own_is_kept(cluster):
    topic = whole_topic(cluster, [[1, 2]], {LEADERS: "0:1,7:7", FOLLOWERS: "*"})
    for broker in (1, 3):
        run(cluster, f"config set broker/{broker} {RATE}=77000000")
    lib.wait_until(lambda: len(throttles(cluster, topic)) == 4, "the operator's rates")
    own = throttles(cluster, topic)
    interrupt_slow_move(cluster, topic, "1,3")
    assert [throttles(cluster, topic)[it, RATE] for it in (1, 2, 3)] == ["1000"] * 3
    assert run(cluster, f"cluster rebalance --topic {topic} --dry-run")[0]["under_way"] == 1
    cancelled, said = run(cluster, "cluster reassign --cancel")
    assert [it["replicas"] for it in cancelled["partitions"]] == [[1, 2]]
    assert f"broker 1: {RATE}=77000000 holds again" in said, said
    assert throttles(cluster, topic) == own and not cluster.admin.has_reassignments()

    interrupt_slow_move(cluster, topic, "1,3")
    run(cluster, f"cluster reassign --topic {topic} --to 1,3 --throttle 1GB")
    assert throttles(cluster, topic) == own
    wait_until_seen(cluster, topic, lambda it: it.replicas == [1, 3])
    for broker in (1, 3):
        run(cluster, f"config unset broker/{broker} {RATE}")


@case(needs=MIXED)
def a_later_run_removes_the_throttle_of_a_deleted_topic(cluster):
    topic, other = whole_topic(cluster, [[3, 1]]), whole_topic(cluster, [[1, 2]])
    interrupt_slow_move(cluster, topic, "3,2")
    during = throttles(cluster, topic)
    run(cluster, f"cluster rebalance --topic {other}")
    assert throttles(cluster, topic) == during, "the move still needs its throttle"
    run(cluster, f"config set broker/2 {RATE}=5000")
    lib.wait_until(lambda: throttles(cluster, other)[2, RATE] == "5000", "the operator's rate")
    cluster.admin.delete_topic(topic)
    run(cluster, f"cluster rebalance --topic {other}")
    assert throttles(cluster, other) == {(2, RATE): "5000"}
    run(cluster, f"config unset broker/2 {RATE}")


@case(needs=MIXED)
def a_rebalance_fills_a_new_broker_but_no_cordoned_one(cluster):
    admin, cordoned = cluster.admin, cluster.join("cordoned.log.dirs=*")
    topic = whole_topic(cluster, [[1, 2]] * 9)
    for partition in range(6):
        admin.produce(topic, partition, [b"x" * 200_000])
    line = f"cluster rebalance --topic {topic}"
    shown, _ = run(cluster, f"{line} --dry-run", through=1)
    after = {it["id"]: it["after"]["replicas"] for it in shown["brokers"]}
    assert after == {1: 6, 2: 6, 3: 6, cordoned.id: 0} and shown["bytes"] // 200_000 == 4, shown
    assert all(it.replicas == [1, 2] for it in admin.partitions(topic))
    assert run(cluster, f"{line} --throttle 50MB", through=1)[0] == shown | {"dry_run": False}
    assert Counter(it.leader for it in admin.partitions(topic)) == {1: 3, 2: 3, 3: 3}
    cluster.wait_until_equal(topic)
    assert run(cluster, line, through=1)[0]["partitions"] == []
    assert not throttles(cluster, topic)
    run(cluster, f"{line} --without 2", through=1)
    assert all(sorted(it.isr) == [1, 3] for it in admin.partitions(topic))

    # A move would stop the producers of a topic with one replica and a minimum ISR of 2.
    shown, said = run(cluster, f"cluster rebalance --topic {whole_topic(cluster, [[1]] * 3)}")
    assert shown["partitions"] == [] and "would refuse acks=all" in said, said


@case(needs=MIXED)
def leaders_are_elected_and_a_lost_broker_is_unregistered(cluster):
    admin, first, second = cluster.admin, cluster.join(), cluster.join()
    topic = whole_topic(cluster, [[first.id, second.id]], {"min.insync.replicas": 1})
    elect, unregister = f"cluster elect --topic {topic}", f"cluster unregister {second.id}"
    admin.produce(topic, 0, [b"kept"])
    admin.move(topic, [[second.id, first.id]])
    wait_until_seen(cluster, topic, lambda it: it.replicas[0] == second.id)
    assert run(cluster, elect, through=1)[0]["partitions"][0]["to"] == second.id
    assert admin.partitions(topic)[0].leader == second.id
    assert "is running" in run(cluster, unregister, 1)[1]

    first.stop()
    admin.produce(topic, 0, [b"lost"])
    second.stop()
    first.start()
    wait_until_seen(cluster, topic, lambda it: it.leader < 0 and first.id not in it.offline)
    assert "is down" in run(cluster, elect, 1)[0]["partitions"][0]["error"]
    said = run(cluster, f"{elect} --unclean --dry-run")[1]
    assert "from offset 1 on" in said and f"broker {second.id}, which is down" in said, said
    assert run(cluster, f"{elect} --unclean --partition 0")[0]["partitions"][0]["to"] == first.id
    assert admin.offset(topic, 0) == 1

    assert f"reassign --without {second.id}" in run(cluster, unregister, 1)[1]
    run(cluster, f"cluster reassign --without {second.id} --topic {topic}")
    run(cluster, unregister)
    assert "there is no broker" in run(cluster, unregister, 1)[1]
    run(cluster, f"cluster unregister {first.id} --force", through=1)
    assert set(admin.brokers()) == {1, 2, 3}


@case(quick=True, needs=MIXED)
def quotas_are_the_same_through_either_broker(cluster):
    for whom, entity, name in (
        ("--user eve --default-client-id", {"user": "eve", "client-id": None}, "producer_byte_rate"),
        ("--default-ip", {"ip": None}, "connection_creation_rate"),
    ):
        for through in (1, 3):
            run(cluster, f"quota set {whom} {name}={through}000", through=through)
            listed, _ = run(cluster, f"quota list {whom}", through=through)
            assert listed == [{"entity": entity, "quotas": {name: through * 1000}}], listed
        run(cluster, f"quota delete {whom}")
        assert run(cluster, f"quota list {whom}")[0] == []


@case(needs=LEADING)
def a_terminal_is_asked_and_a_large_topic_moves_in_rounds(cluster):
    topic, node = whole_topic(cluster, [[1, 2, 3]] * 410), cluster.join()
    cluster.admin.produce(topic, 0, [b"x" * 200_000])
    keyboard, terminal = os.openpty()
    with open(keyboard, "wb", 0) as keys, open(terminal, "wb") as screen:
        keys.write(b"n\n")
        line = words(cluster, "cluster rebalance", through=1)
        streams = {"stdin": screen, "stderr": screen, "stdout": subprocess.PIPE}
        done = subprocess.run(line, **streams, check=False)
    assert done.returncode == 1 and b"more, which --dry-run lists" in done.stdout
    assert all(it.replicas == [1, 2, 3] for it in cluster.admin.partitions(topic))
    said = run(cluster, "cluster rebalance --without 2 --throttle 50MB", through=1)[1]
    assert "round 2 of 2" in said and not throttles(cluster, topic), said
    assert all(sorted(it.isr) == [1, 3, node.id] for it in cluster.admin.partitions(topic))
