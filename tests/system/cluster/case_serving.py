"""What a leader answers to the fetches of followers, and to consumers that name a rack.

Most cases fetch in the name of a broker that they have stopped, so that every request is theirs.
"""

from concurrent.futures import ThreadPoolExecutor

from system.cluster.admin import BROKER, checked, fetch, patiently
from system.cluster.cases import LEADING, MIXED, NOTHING, case
from system.support import lib, raw, record_batch
from system.support.protocol import ask, exchange

OUT_OF_RANGE, NOT_LEADER, DENIED, FENCED_EPOCH, UNKNOWN_EPOCH = 1, 6, 29, 74, 75
# Longer than a connection waits, so a case fails unless something else ends the fetch.
FOR_EVER = {"MaxWaitMs": 600_000, "MinBytes": 1}


class Follower:
    """Sends the requests of broker `replica` to `node`, on one connection for their session."""

    def __init__(self, node, replica):
        self.node = node
        self.replica = replica
        self.connection = raw.Connection(node.address, 30)

    def topic_id(self, topic):
        fields = {"Topics": [{"Name": topic}], "AllowAutoTopicCreation": False}
        answer = patiently(
            lambda: checked(ask(self.node.address, "Metadata", 12, **fields).Topics[0])
        )
        return answer.TopicId

    def ask(self, wanted, broker_epoch=-1, **more):
        """`wanted` has the fields of each (topic, partition)."""
        topics = [
            {
                "TopicId": self.topic_id(topic),
                "Partitions": [{"Partition": index, "PartitionMaxBytes": 1 << 20, **fields}],
            }
            for (topic, index), fields in wanted.items()
        ]
        state = {"ReplicaId": self.replica, "ReplicaEpoch": broker_epoch}
        fields = {"ReplicaState": state, "Topics": topics, **more}
        return checked(exchange(self.connection, "Fetch", 17, **fields))

    def parts(self, wanted, **more):
        return [it for topic in self.ask(wanted, **more).Responses for it in topic.Partitions]

    def at(self, topic, offset, **more):
        """Partition 0, once its leadership has begun."""
        return patiently(
            lambda: checked(self.parts({(topic, 0): {"FetchOffset": offset}}, **more)[0])
        )


def absent_broker(cluster):
    """The id of a registered broker that is in no ISR and fetches nothing."""
    node = cluster.join()
    node.stop()
    return node.id


def bases(part):
    return [it.base for it in record_batch.split(part.Records or b"")]


def led_in_second_epoch(cluster, leader, follower):
    """A topic with the offsets 0 to 2 from epoch 0 and 3 from a later one; its log starts at 1."""
    admin, topic = cluster.admin, cluster.topic([[follower, leader]])
    for value in (b"a", b"b", b"c"):
        admin.produce(topic, 0, [value])
    admin.move(topic, [[leader, follower]])
    admin.elect(topic)
    admin.wait_for(topic, lambda it: it.leader == leader, "the new leader")
    assert admin.produce(topic, 0, [b"d"]) == 3
    admin.delete_records(topic, 0, 1)
    return topic, admin.partitions(topic)[0].epoch


def answers_to_bad_input(cluster, leader):
    topic, epoch = led_in_second_epoch(cluster, leader.id, 2)

    def outcome(replica=2, node=leader, broker_epoch=-1, **fields):
        fields = {"FetchOffset": 4, "CurrentLeaderEpoch": epoch, "LogStartOffset": 1, **fields}
        [part] = Follower(node, replica).parts({(topic, 0): fields}, broker_epoch=broker_epoch)
        parting, hint = getattr(part, "DivergingEpoch", None), getattr(part, "CurrentLeader", None)
        return (
            part.ErrorCode,
            parting and (parting.Epoch, parting.EndOffset),
            part.ErrorCode == FENCED_EPOCH
            and (hint.LeaderId, hint.LeaderEpoch) == (leader.id, epoch),
            (part.HighWatermark, part.LogStartOffset, part.AbortedTransactions, bases(part)),
        )

    found = {
        "at the end": outcome(LastFetchedEpoch=epoch),
        "beyond the end": outcome(FetchOffset=5),
        "before the start": outcome(FetchOffset=0),
        "a negative offset": outcome(FetchOffset=-1, LastFetchedEpoch=0),
        "before the start, diverging": outcome(FetchOffset=0, LastFetchedEpoch=0),
        "diverging": outcome(LastFetchedEpoch=0),
        "an unknown last epoch": outcome(LastFetchedEpoch=epoch + 1),
        "an old epoch": outcome(CurrentLeaderEpoch=0, FetchOffset=5),
        "a future epoch": outcome(CurrentLeaderEpoch=epoch + 1, FetchOffset=5),
        "no replica": outcome(replica=77, FetchOffset=5),
        "no replica, no epoch": outcome(replica=77, CurrentLeaderEpoch=-1),
        "the leader's own id": outcome(replica=leader.id),
        "an old broker epoch": outcome(broker_epoch=0),
    }
    longer = outcome(FetchOffset=9, LastFetchedEpoch=epoch)
    assert longer[:2] == (0, (epoch, 4)), longer
    # None of them has cost the follower its place, or the log a record.
    assert cluster.admin.produce(topic, 0, [b"e"]) == 4
    cluster.wait_until_equal(topic, start=1)
    return found


@case(quick=True, needs=MIXED)
def a_followers_bad_input_is_answered_as_by_apache_kafka(cluster):
    theirs, ours = (answers_to_bad_input(cluster, cluster.node(it)) for it in (1, 3))
    different = {it: (ours[it], theirs[it]) for it in ours if ours[it] != theirs[it]}
    assert not different, different
    codes = {it[0] for it in ours.values()}
    assert codes == {0, OUT_OF_RANGE, NOT_LEADER, FENCED_EPOCH, UNKNOWN_EPOCH}, ours


@case(quick=True, needs=LEADING)
def one_fetch_gets_the_uncommitted_records_of_all_shards(cluster):
    leader, absent = cluster.node(1), absent_broker(cluster)
    topic = cluster.topic([[1, absent]] * 8)
    # Below and above the size from which a slice would be spliced.
    values = [bytes([index]) * (200_000 if index % 4 < 2 else 100) for index in range(8)]
    for index, value in enumerate(values):
        cluster.admin.produce(topic, index, [value], acks=1)
    parts = Follower(leader, absent).parts({(topic, it): {} for it in range(8)}, IsolationLevel=1)
    for part, value in zip(parts, values, strict=True):
        [batch] = record_batch.split(checked(part).Records)
        assert [it[2] for it in batch.records()] == [value]
        assert (part.HighWatermark, part.AbortedTransactions) == (0, None)
        assert bases(checked(fetch(leader.address, topic, part.PartitionIndex, 0))) == []


@case(quick=True, needs=LEADING)
def a_waiting_follower_hears_of_records_commits_and_the_next_leader(cluster):
    admin, absent = cluster.admin, absent_broker(cluster)
    topic = cluster.topic([[1, 2, absent]])
    follower = Follower(cluster.node(1), absent)
    follower.at(topic, 0)
    session = follower.ask({(topic, 0): {}}, SessionEpoch=0).SessionId

    def wait(epoch, wanted):
        [part] = follower.parts(wanted, SessionId=session, SessionEpoch=epoch, **FOR_EVER)
        return part

    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(wait, 1, {})
        cluster.node(2).pause()
        admin.produce(topic, 0, [b"one"], acks=1)
        assert (bases(waiting.result()), waiting.result().HighWatermark) == ([0], 0)
        waiting = pool.submit(wait, 2, {(topic, 0): {"FetchOffset": 1}})
        cluster.node(2).resume()
        assert (bases(waiting.result()), waiting.result().HighWatermark) == ([], 1)
        admin.wait_for_isr(topic, [1, 2])
        waiting = pool.submit(wait, 3, {})
        admin.reassign(topic, [[2, 1, absent]])
        admin.elect(topic)
        assert waiting.result().ErrorCode == NOT_LEADER
        assert waiting.result().CurrentLeader.LeaderId == 2


@case(needs=LEADING)
def a_partition_that_a_request_leaves_to_its_session_counts_as_fetched(cluster):
    topic = cluster.topic([[1, 2, 3]])
    cluster.admin.produce(topic, 0, [b"one"])
    second, third = (Follower(cluster.node(1), it) for it in (2, 3))
    for it in (2, 3):
        cluster.node(it).pause()
    cluster.admin.produce(topic, 0, [b"two"], acks=1)
    session = second.ask({(topic, 0): {"FetchOffset": 2}}, SessionEpoch=0).SessionId
    second.at(topic, 1)
    assert third.at(topic, 2).HighWatermark == 1
    [part] = second.parts({}, SessionId=session, SessionEpoch=1)
    assert part.HighWatermark == 2


@case(needs=LEADING)
def the_leaders_throttle_holds_back_only_listed_replicas_outside_the_isr(cluster):
    admin, leader, absent = cluster.admin, cluster.join(), absent_broker(cluster)
    own = admin.through(leader.address)
    own.configure(BROKER, leader.id, {"leader.replication.throttled.rate": 1})
    listed = {"leader.replication.throttled.replicas": f"0:{leader.id}"}
    topic = cluster.topic([[leader.id, 1, absent]] * 2, listed)
    for index in (0, 0, 0, 1):
        admin.produce(topic, index, [bytes(100_000)])
    follower = Follower(leader, absent)
    parts = follower.parts({(topic, 0): {}, (topic, 1): {}})
    assert [(it.ErrorCode, it.HighWatermark, bases(it)) for it in parts] == [
        (0, 3, []),
        (0, 1, [0]),
    ]
    admin.wait_for_isr(topic, [leader.id, 1])
    own.configure(BROKER, leader.id, {"leader.replication.throttled.rate": None})
    lib.wait_until(lambda: bases(follower.at(topic, 0)) == [0, 1, 2], "the throttle to be lifted")


@case(needs=LEADING)
def a_follower_has_no_client_quota(cluster):
    leader, absent = cluster.node(1), absent_broker(cluster)
    topic = cluster.topic([[1, 2, absent]])
    cluster.admin.produce(topic, 0, [bytes(100_000)])

    def set_rate(**change):
        entry = {"Entity": [{"EntityType": "client-id", "EntityName": None}]}
        entry["Ops"] = [{"Key": "consumer_byte_rate", **change}]
        checked(cluster.admin.ask("AlterClientQuotas", 1, Entries=[entry]).Entries[0])

    def consumers_throttle():
        return Follower(leader, -1).ask({(topic, 0): {}}).ThrottleTimeMs

    set_rate(Value=1000)
    try:
        lib.wait_until(consumers_throttle, "the quota to take effect")
        answer = Follower(leader, absent).ask({(topic, 0): {}})
        assert (answer.ThrottleTimeMs, bases(answer.Responses[0].Partitions[0])) == (0, [0])
    finally:
        set_rate(Remove=True)
        lib.wait_until(lambda: not consumers_throttle(), "the quota to be lifted")


@case(quick=True, needs=LEADING)
def only_the_leader_sends_consumers_to_a_member_of_the_isr_in_their_rack(cluster):
    absent = absent_broker(cluster)
    topic = cluster.topic([[1, 2, 3, absent]])
    cluster.admin.produce(topic, 0, [b"one"])
    Follower(cluster.node(1), absent).at(topic, 1)

    def answer(broker, rack, **more):
        part = fetch(cluster.node(broker).address, topic, 0, 0, RackId=rack, **FOR_EVER, **more)
        return checked(part).PreferredReadReplica, bases(part)

    assert answer(1, "rack-2") == (2, [])
    for rack in ("rack-1", f"rack-{absent}", "elsewhere", ""):
        assert answer(1, rack) == (-1, [0]), rack
    assert answer(1, "rack-2", ReplicaId=absent) == (-1, [0])
    assert answer(3, "rack-2") == (-1, [0])
    assert fetch(cluster.node(3).address, topic, 0, 0, ReplicaId=2).ErrorCode == NOT_LEADER


@case(needs=NOTHING)
def a_follower_without_cluster_action_gets_nothing(cluster):
    guard = (
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    )
    # The controller goes on trusting the brokers.
    trusting = (*guard, "super.users=User:ANONYMOUS")
    layout = {"brokers": 1, "controller_settings": trusting, "broker_settings": guard}
    with cluster.another("guarded", **layout) as guarded:
        node = guarded.start().join(*guard)
        led = {
            it: guarded.topic([[it.id, other]])
            for it, other in ((node, 1), (guarded.node(1), node.id))
        }
        for topic in led.values():
            guarded.admin.produce(topic, 0, [b"secret"])
        acl = {"ResourceType": 4, "ResourceName": "kafka-cluster", "Principal": "User:ANONYMOUS"}
        deny_cluster_action = {**acl, "Host": "*", "Operation": 9, "PermissionType": 2}
        checked(guarded.admin.ask("CreateAcls", 3, Creations=[deny_cluster_action]).Results[0])
        answers = [refusal(leader, topic, 1 + node.id - leader.id) for leader, topic in led.items()]
        assert answers[0] == answers[1] and not answers[0].Records, answers


def refusal(leader, topic, replica):
    def answer():
        return fetch(leader.address, topic, 0, 1, ReplicaId=replica)

    lib.wait_until(lambda: answer().ErrorCode == DENIED, f"{leader} to know the ACL")
    assert bases(checked(fetch(leader.address, topic, 0, 0))) == [0]
    return fetch(leader.address, topic, 0, 0, ReplicaId=replica)
