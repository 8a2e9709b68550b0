"""The controller's quota of created and deleted partitions."""

import time

from system.cluster.admin import checked
from system.cluster.cases import LEADING, case
from system.support import lib
from system.support.protocol import Connections


def set_rate(admin, rate):
    change = {"Key": "controller_mutation_rate", "Value": rate or 0.0, "Remove": rate is None}
    entry = {"Entity": [{"EntityType": "user", "EntityName": None}], "Ops": [change]}
    checked(admin.ask("AlterClientQuotas", 1, Entries=[entry]).Entries[0])


def check_muted(cluster, version):
    connection, address = Connections(timeout=lib.DEADLINE_S), cluster.node(1).address
    for _ in range(100):
        name = lib.topic_name("topic")
        topic = {"Name": name, "NumPartitions": 3, "ReplicationFactor": 1}
        sent = time.monotonic()
        answer = connection.ask(address, "CreateTopics", version, Topics=[topic])
        checked(answer.Topics[0])
        cluster.topics.append(name)
        if answer.ThrottleTimeMs >= 1000:
            connection.ask(address, "DescribeCluster", 0)
            assert time.monotonic() - sent >= answer.ThrottleTimeMs / 1000
            return
    raise AssertionError("the controller does not throttle")


@case(needs=LEADING)
def a_client_that_ignores_the_throttle_time_is_muted(cluster):
    """The controller refuses neither version, and only the second has tagged fields."""
    set_rate(cluster.admin, 1.0)
    try:
        for version in (4, 5):
            check_muted(cluster, version)
    finally:
        set_rate(cluster.admin, None)
