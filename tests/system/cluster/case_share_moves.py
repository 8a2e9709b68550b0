"""The group coordinator, the share coordinator and the leader of a share group move under load."""

import os

from system.cluster.cases import LEADING, MIXED, NOTHING, case
from system.cluster.queue_load import QueueLoad
from system.cluster.queues import place
from system.support import lib
from system.support.sharing import STATE_TOPIC, Error
from system.support.skips import Skipped

# The broker that takes a role over, and has no other.
SUCCESSOR = 2


def elect(cluster, role, _node):
    place(cluster, role, SUCCESSOR)


def reassign(cluster, role, node):
    others = [it.id for it in cluster.brokers if it.id not in (node.id, SUCCESSOR)]
    place(cluster, role, SUCCESSOR, others)


def stop(_cluster, _role, node):
    assert node.stop() == node.STOPPED


def kill(_cluster, _role, node):
    node.kill()


def move_each_role(cluster, holder, rest, ways):
    """In each way, each role leaves broker `holder`, while broker `rest` has the other two."""
    load = QueueLoad(cluster)
    load.queue.place(rest, rest, rest)
    with load.running():
        for role in load.queue.roles:
            for way in ways:
                print(f"  {way.__name__}: {role}")
                with load.fault():
                    place(cluster, role, holder, [SUCCESSOR, rest])
                load.wait_for_progress()
                with load.fault():
                    way(cluster, role, cluster.node(holder))
                load.wait_for_progress()
                cluster.restore()
            with load.fault():
                place(cluster, role, rest)


@case(needs=LEADING)
def each_role_moves_among_uringlog_brokers(cluster):
    move_each_role(cluster, holder=3, rest=1, ways=(elect, reassign, stop, kill))


@case(needs=MIXED)
def each_role_moves_between_uringlog_and_apache(cluster):
    move_each_role(cluster, holder=3, rest=1, ways=(elect, reassign, stop, kill))


@case(needs=MIXED)
def uringlog_follows_each_role_among_apache_brokers(cluster):
    move_each_role(cluster, holder=1, rest=3, ways=(elect, reassign))


@case(needs=MIXED)
def uringlog_takes_all_roles_from_a_killed_apache_broker(cluster):
    load = QueueLoad(cluster)
    for role in load.queue.roles:
        place(cluster, role, 2, [3, 1])
    with load.running():
        cluster.node(2).kill()
        load.wait_for_progress()
        cluster.restore()


@case(needs=NOTHING)
def a_release_without_share_groups_is_upgraded_broker_by_broker(cluster):
    if not (released := os.environ.get("TEST_RELEASED_BINARY")):
        raise Skipped("TEST_RELEASED_BINARY does not name a build of uringlog 0.3.0")
    with cluster.another("old", brokers=1, uringlogs=2) as old:
        old.binary = released
        old.start().place_internal_topics()
        upgrade_under_load(old, cluster.binary)


def upgrade_under_load(cluster, binary):
    load = QueueLoad(cluster)

    def upgrade(node):
        assert node.stop() == node.STOPPED
        node.binary = binary
        cluster.restore()
        load.wait_for_progress()

    load.queue.place(1, 1, 1)
    with load.running():
        upgrade(cluster.node(2))
        load.queue.place(2, 2, 2)
        load.wait_for_progress()
        # The old release cannot store acknowledgements, so the consumers wait for its upgrade.
        refusals = lambda: load.consumers.errors[Error.NOT_LEADER_OR_FOLLOWER]
        before = refusals()
        place(cluster, STATE_TOPIC, 3)
        lib.wait_until(lambda: before < refusals(), "an acknowledgement to fail")
        upgrade(cluster.node(3))
        for broker in (3, 1):
            load.queue.place(broker, broker, broker)
            load.wait_for_progress()
