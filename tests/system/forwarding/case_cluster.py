"""The hub is a cluster of Apache Kafka whose leaders move and die."""

from system.forwarding.brokers import KafkaBroker, free_address, link_settings
from system.forwarding.relay import Relay
from system.forwarding.trial import assert_forwarded
from system.support import lib
from system.support.cases import equal, full_case
from system.support.nodes import Apache, kafka

CONTROLLER_ID, PREFERRED = 100, 0
SETTINGS = (
    "default.replication.factor=3",
    "min.insync.replicas=2",
    "auto.leader.rebalance.enable=false",
    "broker.heartbeat.interval.ms=1000",
    "initial.broker.registration.timeout.ms=300000",
)


def start_cluster(trial):
    """Returns three brokers by their ids. Each has a relay of its own."""
    top = trial.work / "cluster"
    kafka("format-controllers", top, f"{CONTROLLER_ID}@{free_address()}", *SETTINGS)
    controller = trial.enter_context(Apache(top / str(CONTROLLER_ID))).start()
    brokers = {}
    for node_id in (1, 2, 3):
        address = free_address()
        relay = Relay(free_address())
        settings = [*link_settings(address, relay), *SETTINGS]
        kafka(
            "format-broker", top / str(node_id), f"{node_id}@{address}", controller.work, *settings
        )
        brokers[node_id] = trial.enter_context(KafkaBroker(top / str(node_id), relay)).launch()
    for broker in brokers.values():
        broker.wait_until_ready()
    return brokers


def leader(broker, topic):
    """The id of the first partition's leader, as this broker knows it."""
    return broker.partitions(topic)[0].LeaderId


def wait_until_in_sync(brokers, topic):
    def is_in_sync():
        views = [broker.partitions(topic) for broker in brokers.values()]
        return all(view and all(len(it.IsrNodes) == 3 for it in view) for view in views)

    lib.wait_until(is_in_sync, "all replicas to be in sync", pause=0.5)


def move_leader(broker, topic, successor):
    replicas = [successor, *({1, 2, 3} - {successor})]
    moved = {"Name": topic, "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}
    answer = broker.ask("AlterPartitionReassignments", 0, Topics=[moved])
    equal(answer.Responses[0].Partitions[0].ErrorCode, 0)

    def is_elected():
        asked = [{"Topic": topic, "Partitions": [0]}]
        broker.ask("ElectLeaders", 2, ElectionType=PREFERRED, TopicPartitions=asked)
        return leader(broker, topic) == successor

    lib.wait_until(is_elected, "the new leader", pause=0.5)


@full_case
def leaders_that_move_stop_and_die_lose_and_repeat_nothing(trial):
    brokers = start_cluster(trial)
    bootstrap = ",".join(broker.relay.address for broker in brokers.values())
    gateway = trial.gateway(bootstrap).start()
    writer = trial.writer(gateway, trial.topic(brokers[1], gateway, partitions=6))
    topic = writer.topic
    for fault in ("move", "move with a lost response", "stop", "kill"):
        wait_until_in_sync(brokers, topic)
        writer.write(500)
        gateway.drain(topic)
        old = brokers[leader(brokers[1], topic)]
        other = brokers[old.id % 3 + 1]
        if fault != "move":
            old.relay.lose_response(lambda: writer.write(100, partition=0))
        if fault == "stop":
            equal(old.stop(), old.STOPPED)
        elif fault == "kill":
            old.kill()
        else:
            move_leader(old, topic, other.id)
        writer.write(500)
        if fault != "move":
            old.relay.reconnect()
        # The forwarder must find the new leaders while the old one is away.
        gateway.drain(topic)
        if not old.is_running():
            old.start()
    wait_until_in_sync(brokers, topic)
    assert_forwarded(writer, brokers[1])
    equal(gateway.alarms(), [0, 0, 0])
