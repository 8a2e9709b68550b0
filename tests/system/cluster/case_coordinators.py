"""Coordinators of groups that move between brokers, and the topics that they live in."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from confluent_kafka import Consumer, KafkaException

from system.cluster.admin import TOPIC, checked, patiently
from system.cluster.cases import LEADING, MIXED, case
from system.cluster.cluster import OFFSETS, TRANSACTIONS
from system.cluster.coordination import (
    COORDINATOR_NOT_AVAILABLE,
    NOT_COORDINATOR,
    Group,
    ask_coordinator,
    first_partition,
    make_leader,
    new_key,
)
from system.support import lib
from system.support.protocol import ask

INCONSISTENT_GROUP_PROTOCOL, NON_EMPTY_GROUP, GROUP_ID_NOT_FOUND = 23, 68, 69


def listed_at(node):
    answer = patiently(lambda: checked(ask(node.address, "ListGroups", 5)))
    return {it.GroupId: it.GroupType for it in answer.Groups}


def rebalancing(pool, group, node):
    """The JoinGroup of a second member, which waits for the first. Only memory knows of it."""
    patiently(lambda: checked(group.join(node)))
    second = pool.submit(group.join, node)
    lib.wait_until(lambda: group.state() == "PreparingRebalance", "a rebalance")
    return second


class Members:
    """Two of librdkafka's consumers in one group."""

    def __init__(self, cluster, protocol, subscription):
        self.id, self.values, self.losses = new_key(), [], 0
        settings = {"bootstrap.servers": cluster.bootstrap, "group.id": self.id, "log_level": 0}
        settings |= {"group.protocol": protocol, "auto.offset.reset": "earliest"}
        self.consumers = [Consumer(settings | {"enable.auto.commit": False}) for _ in range(2)]
        for consumer in self.consumers:
            consumer.subscribe([subscription], on_revoke=self.lose, on_lost=self.lose)

    def lose(self, _, partitions):
        self.losses += len(partitions)

    def poll(self):
        for consumer in self.consumers:
            found = consumer.consume(100, 0.02)
            self.values += [it.value() for it in found if not it.error()]
        return self

    def is_balanced(self):
        return [len(it.assignment()) for it in self.poll().consumers] == [1, 1]

    def commits(self):
        try:
            for consumer in self.poll().consumers:
                consumer.commit(
                    offsets=consumer.position(consumer.assignment()), asynchronous=False
                )
        except KafkaException:
            return False
        return True

    def close(self):
        for consumer in self.consumers:
            consumer.close()


@case(needs=MIXED)
def groups_of_both_protocols_move_between_apache_and_uringlog_without_a_rebalance(cluster):
    topic, sent = cluster.topic([[1, 2, 3], [3, 1, 2]]), []

    def go_on(groups):
        for partition in range(2):
            sent.append(b"%d" % len(sent))
            cluster.admin.produce(topic, partition, sent[-1:])
        for group in groups:
            lib.wait_until(lambda it=group: set(it.poll().values) == set(sent), "new records")
            lib.wait_until(group.commits, f"a commit of {group.id}")

    for first, second in ((1, 3), (3, 2)):
        make_leader(cluster, OFFSETS, first)
        kinds = ("classic", topic), ("consumer", topic), ("consumer", f"^{topic}.*")
        with ExitStack() as stack:
            groups = [Members(cluster, *it) for it in kinds]
            for group in groups:
                stack.callback(group.close)
            lib.wait_until(lambda it=groups: {one.is_balanced() for one in it} == {True}, "members")
            go_on(groups)
            losses = [it.losses for it in groups]
            for broker in (second, first):
                make_leader(cluster, OFFSETS, broker)
                types = listed_at(cluster.node(broker))
                assert [types[it.id].lower() for it in groups] == [it[0] for it in kinds], types
                go_on(groups)
            assert [it.losses for it in groups] == losses


@case(needs=MIXED)
def share_groups_and_streams_groups_outlast_a_time_at_uringlog(cluster):
    topic = cluster.topic([[1, 2]])
    share, streams, node = Group(cluster, topic), Group(cluster, topic), cluster.node(3)

    def beat(group, api, version, **fields):
        fields |= {"GroupId": group.id, "MemberId": "m"}
        return ask_coordinator(cluster, OFFSETS, lambda it: it, api, version, **fields)

    beat(share, "ShareGroupHeartbeat", 1, SubscribedTopicNames=["absent"])
    topology = {"Subtopologies": [{"SubtopologyId": "0", "SourceTopics": [topic]}]}
    tasks = {"ActiveTasks": [], "StandbyTasks": [], "WarmupTasks": [], "ProcessId": "p"}
    beat(streams, "StreamsGroupHeartbeat", 0, RebalanceTimeoutMs=9000, Topology=topology, **tasks)
    beat(streams, "StreamsGroupHeartbeat", 0, MemberEpoch=-1)
    streams.commit(7)
    make_leader(cluster, OFFSETS, 3)
    assert streams.committed() == 7
    for group in (share, streams):
        assert group.join(node).ErrorCode == INCONSISTENT_GROUP_PROTOCOL
        assert group.try_to_commit(node, 9) == GROUP_ID_NOT_FOUND
    for group, refusal in ((share, NON_EMPTY_GROUP), (streams, GROUP_ID_NOT_FOUND)):
        deleted = ask(node.address, "DeleteGroups", 2, GroupsNames=[group.id])
        assert deleted.Results[0].ErrorCode == refusal
    make_leader(cluster, OFFSETS, 1)
    assert streams.committed() == 7
    types = listed_at(cluster.node(1))
    assert [types[it.id].lower() for it in (share, streams)] == ["share", "streams"]
    # Later cases count such groups.
    beat(share, "ShareGroupHeartbeat", 1, MemberEpoch=-1)
    for group in (share, streams):
        names = {"GroupsNames": [group.id]}
        ask_coordinator(cluster, OFFSETS, lambda it: it.Results[0], "DeleteGroups", 2, **names)


@case(quick=True, needs=LEADING)
def an_offset_is_deleted_although_the_coordinator_lacks_its_partition(cluster):
    group = Group(cluster, cluster.topic([[2, 3]]))
    group.commit(5)
    ask_coordinator(cluster, OFFSETS, first_partition, "OffsetDelete", 0, **group.partition())
    assert group.committed() == -1


@case(quick=True, needs=LEADING)
def a_group_moves_with_its_offsets_and_who_waits_is_sent_on(cluster):
    group, old, new = Group(cluster, cluster.topic([[1, 2, 3]])), cluster.node(1), cluster.node(2)
    group.commit(5)
    lib.wait_until(lambda: group.topic in cluster.admin.through(new.address).topics(), "the topic")
    assert group.try_to_commit(new, 6) == NOT_COORDINATOR
    with ThreadPoolExecutor() as pool:
        waiting = rebalancing(pool, group, old)
        make_leader(cluster, OFFSETS, 2)
        assert waiting.result().ErrorCode == NOT_COORDINATOR
    assert group.committed() == 5
    assert group.fetch(old).ErrorCode == NOT_COORDINATOR
    assert [group.id in listed_at(it) for it in cluster.brokers] == [False, True, False]


@case(needs=LEADING)
def a_new_replica_loads_no_coordinator_again_and_a_removed_one_is_unloaded(cluster):
    group, node = Group(cluster, cluster.topic([[1, 2, 3]])), cluster.node(1)
    make_leader(cluster, OFFSETS, 1, [2])
    with ThreadPoolExecutor() as pool:
        waiting = rebalancing(pool, group, node)
        make_leader(cluster, OFFSETS, 1, [2, 3])
        state = group.state()
        make_leader(cluster, OFFSETS, 2, [3])
        assert (state, waiting.result().ErrorCode) == ("PreparingRebalance", NOT_COORDINATOR)
    assert group.id not in listed_at(node)


@case(needs=LEADING)
def after_elections_in_a_row_a_coordinator_has_what_the_others_wrote(cluster):
    topic = cluster.topic([[1, 2, 3]])
    group, ballast = Group(cluster, topic), Group(cluster, topic).offsets(1)
    # Enough that a load is still under way at the next election.
    ballast["Topics"][0]["Partitions"] *= 5000
    for _ in range(20):
        ask_coordinator(cluster, OFFSETS, first_partition, "OffsetCommit", 9, **ballast)
    for offset, brokers in enumerate(([2, 1, 2], [1, 3, 1], [2, 3, 2])):
        group.commit(offset)
        for broker in brokers:
            make_leader(cluster, OFFSETS, broker)
        assert group.committed() == offset


@case(needs=LEADING)
def a_commit_is_neither_answered_nor_shown_before_it_is_replicated(cluster):
    group, (node, *followers) = Group(cluster, cluster.topic([[1, 2, 3]])), cluster.brokers
    group.commit(5)
    for follower in followers:
        follower.pause()
    assert group.try_to_commit(node, 6) == COORDINATOR_NOT_AVAILABLE
    assert group.fetch(node).ErrorCode == COORDINATOR_NOT_AVAILABLE
    assert group.id in listed_at(node)
    for follower in followers:
        follower.resume()
    assert group.committed() == 6


@case(needs=LEADING)
def offsets_go_with_their_topic_wherever_that_was(cluster):
    topic = cluster.topic([[2, 3]])
    group = Group(cluster, topic)
    group.commit(5)
    cluster.admin.delete_topic(topic)
    lib.wait_until(lambda: group.committed() == -1, "the offset to be gone")
    make_leader(cluster, OFFSETS, 2)
    assert group.committed() == -1


def find(node, key_type):
    return ask(node.address, "FindCoordinator", 3, Key="any", KeyType=key_type).ErrorCode


def delete_internal_topics(cluster):
    for topic in (OFFSETS, TRANSACTIONS):
        cluster.admin.delete_topic(topic)
    for view in (cluster.admin.through(it.address) for it in cluster.brokers):
        lib.wait_until(lambda it=view: not {OFFSETS, TRANSACTIONS} & it.topics(), "the deletion")


@case(needs=LEADING)
def internal_topics_are_created_again_with_three_replicas_and_no_old_state(cluster):
    group, node = Group(cluster, cluster.topic([[1, 2, 3]])), cluster.node(1)
    group.commit(5)
    delete_internal_topics(cluster)
    try:
        assert group.id not in listed_at(node)
        for key_type, topic in enumerate((OFFSETS, TRANSACTIONS)):
            lib.wait_until(lambda it=key_type: find(node, it) == 0, "a coordinator")
            assert {len(it.replicas) for it in cluster.admin.partitions(topic)} == {3}
        asked = {"ResourceType": TOPIC, "ResourceName": TRANSACTIONS}
        asked["ConfigurationKeys"] = ["min.insync.replicas"]
        described = ask(node.address, "DescribeConfigs", 4, Resources=[asked])
        assert described.Results[0].Configs[0].Value == "2"
        make_leader(cluster, OFFSETS, 1)
        assert group.committed() == -1
    finally:
        delete_internal_topics(cluster)
        cluster.place_internal_topics()


@case(needs=LEADING)
def more_replicas_than_brokers_are_refused_and_the_remedy_is_said_once(cluster):
    settings = "offsets.topic.replication.factor=9", "transaction.state.log.num.partitions=1"
    node = cluster.join(*settings, shards=2)
    wanted = {"Name": lib.topic_name("wide"), "NumPartitions": 1, "ReplicationFactor": 9}
    created = ask(node.address, "CreateTopics", 7, Topics=[wanted]).Topics[0]
    assert created.ErrorCode == lib.INVALID_REPLICATION_FACTOR
    remedy = "start 9 brokers or lower offsets.topic.replication.factor"
    delete_internal_topics(cluster)
    try:
        lib.wait_until(lambda: find(node, 0) and remedy in node.said(), "the remedy")
        # The other topic takes further requests to the controller, and so does this one meanwhile.
        lib.wait_until(lambda: find(node, 0) and find(node, 1) == 0, "the other coordinator")
        assert find(node, 0) == COORDINATOR_NOT_AVAILABLE
        assert node.said().count(remedy) == 1
        found = ask(node.address, "FindCoordinator", 6, CoordinatorKeys=["any"], KeyType=0)
        assert "needs 9 brokers" in found.Coordinators[0].ErrorMessage
    finally:
        delete_internal_topics(cluster)
        cluster.place_internal_topics()
