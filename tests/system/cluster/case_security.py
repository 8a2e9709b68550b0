"""A cluster with TLS, SASL and an authorizer on every listener."""

import contextlib
import re
from functools import partial

from system.cluster import secured
from system.cluster.admin import TOPIC, fetch, fetch_request
from system.cluster.cases import NOTHING, case
from system.cluster.cluster import TRANSACTIONS, Cluster, Layout
from system.cluster.queues import Queue, place
from system.cluster.readers import values_at
from system.cluster.secured import (
    CLUSTER,
    CLUSTER_ACTION,
    READ,
    allow_guest,
    broker_settings,
)
from system.cluster.writers import Writer
from system.support import lib, locked, raw, sharing
from system.support.protocol import exchange

TOPIC_AUTHORIZATION_FAILED, CLUSTER_AUTHORIZATION_FAILED, INVALID_TXN_STATE = 29, 31, 48


@contextlib.contextmanager
def secured_cluster(cluster, **layout):
    with secured.certificates(cluster.work / "lock"):
        layout = secured.secure(Layout(brokers=1, **layout))
        with Cluster(cluster.work / "locked", cluster.binary, layout) as other:
            yield other.start()


@case(needs=NOTHING)
def it_follows_over_sasl_ssl_and_obeys_the_acls(cluster):
    with secured_cluster(cluster) as other:
        check_rights(other)


@case(needs=NOTHING)
def it_leads_over_sasl_ssl_for_those_with_cluster_action(cluster):
    with secured_cluster(cluster, uringlogs=1) as other:
        check_that_a_client_is_no_broker(other)
        check_a_broker_without_the_right(other)


@case(needs=NOTHING)
def share_state_travels_over_sasl_ssl_for_those_with_cluster_action(cluster):
    with secured_cluster(cluster, uringlogs=1) as other:
        other.place_internal_topics()
        for brokers in ((2, 1, 1), (2, 1, 2), (1, 2, 1)):
            queue = Queue(other).place(*brokers).join()
            queue.fill(3)
            assert (queue.accept(1), queue.lags()) == ({0: 1}, {0: 2})
        check_rights_to_share_state(other, queue)


def check_rights_to_share_state(cluster, queue):
    """The queue's first record is accepted, and uringlog is its share coordinator."""
    guest = partial(exchange, raw.Connection(cluster.node(2).address, user="guest"))
    changes = sharing.initialize_state, sharing.write_state, sharing.delete_state
    for request in (*changes, sharing.read_state, sharing.summarize_state):
        refused = request(guest, queue.group, queue.partitions[0])
        assert refused.ErrorCode == CLUSTER_AUTHORIZATION_FAILED, request

    # The other brokers take this leader for a guest.
    weak = node_of(cluster, "guest", controller_user="broker").start()
    stalled = Queue(cluster, replicas=[weak.id]).join()
    stalled.fill(1)
    session = stalled.session()

    def has_complained():
        assert not session.fetch(MaxWaitMs=500).ok().deliveries
        return "CLUSTER_ACTION" in weak.said()

    lib.wait_until(has_complained, "a complaint")
    allow_guest(cluster.admin, CLUSTER, "kafka-cluster", CLUSTER_ACTION)
    session.settle(session.take(1))
    place(cluster, queue.topic, weak.id)
    assert queue.accept(2) == {1: 1, 2: 1}


def node_of(cluster, user, without=(), controller_user=None):
    lines = [it for it in broker_settings(user, controller_user) if not it.startswith(without)]
    return cluster.uringlog().configure_by_file(lines)


def check_rights(cluster):
    # No ACL exists yet, so only the controller knows that it has an authorizer.
    unguarded = node_of(cluster, "broker", without=("authorizer.", "super.users"))
    assert "has an authorizer" in unguarded.refusal()

    node = node_of(cluster, "broker").start()
    topic = cluster.topic([[1, node.id]])
    cluster.admin.produce(topic, 0, [b"secret"])
    cluster.wait_until_equal(topic, node)
    assert values_at(node, topic, 1) == [b"secret"]
    guest = raw.Connection(node.address, user="guest")

    def read(**more):
        answer = exchange(guest, "Fetch", 12, **fetch_request(topic, 0, 0), **more)
        return answer.Responses[0].Partitions[0]

    assert read().ErrorCode == TOPIC_AUTHORIZATION_FAILED
    # The controller decides on a relayed request by the client's principal.
    deleted = exchange(guest, "DeleteTopics", 5, TopicNames=[topic], TimeoutMs=30_000)
    assert deleted.Responses[0].ErrorCode == TOPIC_AUTHORIZATION_FAILED
    allow_guest(cluster.admin.through(node.address), TOPIC, topic, READ)
    lib.wait_until(lambda: b"secret" in (read().Records or b""), "the ACL to take effect")
    assert read(ReplicaId=1).ErrorCode == TOPIC_AUTHORIZATION_FAILED

    stranger = node_of(cluster, "guest").launch()
    stranger.wait_to_say("CLUSTER_ACTION")
    assert stranger.id not in cluster.admin.brokers()
    for it in (node, stranger):
        assert locked.PASSWORD not in it.said()


def check_that_a_client_is_no_broker(cluster):
    admin, (follower, leader) = cluster.admin, cluster.brokers
    topic = cluster.topic([[leader.id, follower.id]])
    admin.produce(topic, 0, [b"secret"])
    cluster.wait_until_equal(topic)
    allow_guest(admin, TOPIC, topic, READ)
    guest = raw.Connection(leader.address, user="guest")

    def read(offset, **more):
        answer = exchange(guest, "Fetch", 12, **fetch_request(topic, 0, offset), **more)
        return answer.Responses[0].Partitions[0]

    lib.wait_until(lambda: b"secret" in (read(0).Records or b""), "the ACL to take effect")
    follower.pause()
    end = admin.produce(topic, 0, [b"uncommitted"], acks=1) + 1
    for offset in (0, end):
        refused = read(offset, ReplicaId=follower.id)
        assert (refused.ErrorCode, refused.Records or b"") == (TOPIC_AUTHORIZATION_FAILED, b"")
    assert fetch(leader.address, topic, 0, 0).HighWatermark < end, "a guest counted as a follower"
    follower.resume()

    marker = {"ProducerId": 1, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]}
    written = exchange(guest, "WriteTxnMarkers", 1, Markers=[marker]).Markers[0]
    assert written.Topics[0].Partitions[0].ErrorCode == CLUSTER_AUTHORIZATION_FAILED
    asked = {"TransactionalId": "a", "Topics": [{"Name": topic, "Partitions": [0]}]}
    added = exchange(guest, "AddPartitionsToTxn", 4, Transactions=[asked])
    assert added.ErrorCode == CLUSTER_AUTHORIZATION_FAILED
    cluster.restore()


def transaction(cluster, transactional_id, leader):
    """A writer, and a new topic of that leader for it."""
    topic = cluster.topic([[leader.id]])
    writer = Writer(cluster.admin, topic, lambda _: leader.address)
    writer.become_idempotent(transactional_id)
    return writer, topic


def check_a_broker_without_the_right(cluster):
    """The controllers take it for a broker, but the other brokers for a guest."""
    admin, other = cluster.admin, cluster.brokers[1]
    weak = node_of(cluster, "guest", controller_user="broker").start()
    # By their hashes, the transactional ids "c" and "a" belong to the first two partitions.
    admin.create_topic(TRANSACTIONS, [[weak.id], [other.id], [1]], {"min.insync.replicas": 1})

    def complaints():
        return re.findall(".*(?:CLUSTER_ACTION|ClusterAction).*", weak.said())

    def wait_for_complaint(number, about):
        lib.wait_until(lambda: len(complaints()) >= number, f"a complaint about {about}")

    followed = cluster.topic([[other.id, weak.id]])
    admin.produce(followed, 0, [b"followed"], acks=1)
    wait_for_complaint(1, "fetching")

    coordinated, marked = transaction(cluster, "c", other)
    coordinated.write(0, [b"marked"])
    coordinated.end_transaction(commits=True)
    wait_for_complaint(2, "markers")

    verified, led = transaction(cluster, "a", weak)
    for _ in range(3):
        try:
            verified.write(0, [b"refused"])
            raise AssertionError("a record was taken without its coordinator")
        except lib.Refused as error:
            assert error.code == INVALID_TXN_STATE, error
    wait_for_complaint(3, "adding a partition")
    admin.wait_for_isr(followed, [other.id])
    assert admin.offset(marked, 0, IsolationLevel=1) == 0
    assert len(complaints()) == 3, complaints()

    allow_guest(admin, CLUSTER, "kafka-cluster", CLUSTER_ACTION)
    admin.wait_for_isr(followed)
    cluster.wait_until_equal(followed)
    assert values_at(other, marked, 2, is_committed=True) == [b"marked"]
    verified.write(0, [b"verified"])
    verified.end_transaction(commits=True)
    assert values_at(weak, led, 2, is_committed=True) == [b"verified"]
    assert locked.PASSWORD not in weak.said() + other.said()
