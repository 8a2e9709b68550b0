"""A broker's limits on what clients create through it."""

from system.cluster.cases import case
from system.support import lib

INVALID_PARTITIONS, POLICY_VIOLATION = 37, 44


def try_to_create(admin, name, **fields):
    topic = {"Name": name, "NumPartitions": -1, "ReplicationFactor": -1, **fields}
    return admin.ask("CreateTopics", 7, Topics=[topic], validateOnly=True).Topics[0].ErrorCode


@case(quick=True)
def a_broker_warns_of_its_replicas_and_refuses_more_through_itself(cluster):
    node = cluster.join("uringlog.partitions.max=5")
    admin = cluster.admin.through(node.address)
    elsewhere = cluster.topic([[1, 2]] * 6)
    topic = cluster.topic([[1, node.id]] * 6)
    lib.wait_until(lambda: "the broker has 6 of 5 partitions" in node.said(), "the warning")

    def assigned(broker):
        return [{"PartitionIndex": 0, "BrokerIds": [broker]}]

    assert try_to_create(admin, "new", NumPartitions=3, ReplicationFactor=1) == INVALID_PARTITIONS
    assert try_to_create(admin, "new", Assignments=assigned(node.id)) == INVALID_PARTITIONS
    assert try_to_create(admin, "new", Assignments=assigned(1)) == 0
    assert try_to_create(admin, topic) == lib.TOPIC_ALREADY_EXISTS
    more = {"Name": topic, "Count": 9, "Assignments": None}
    assert admin.ask("CreatePartitions", 3, Topics=[more]).Results[0].ErrorCode == INVALID_PARTITIONS
    moved = {"Name": elsewhere, "Partitions": [{"PartitionIndex": 0, "Replicas": [1, node.id]}]}
    assert admin.ask("AlterPartitionReassignments", 0, Topics=[moved]).ErrorCode == INVALID_PARTITIONS


@case()
def a_broker_refuses_metadata_beyond_its_share(cluster):
    """An eighth of the budget holds 33 such quotas."""
    admin = cluster.admin.through(cluster.join(f"uringlog.memory.bytes.max={32 << 20}").address)

    def try_to_set(count):
        names = (f"{number}-{'x' * 30_000}" for number in range(count))
        change = {"Key": "producer_byte_rate", "Value": 1e6, "Remove": False}
        entities = ([{"EntityType": "client-id", "EntityName": name}] for name in names)
        entries = [{"Entity": entity, "Ops": [change]} for entity in entities]
        answer = admin.ask("AlterClientQuotas", 1, Entries=entries, ValidateOnly=True)
        return answer.Entries[0].ErrorCode

    assert try_to_set(30) == 0
    assert try_to_set(40) == POLICY_VIOLATION
