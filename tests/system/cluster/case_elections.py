"""Elections: uringlog truncates what a new leader lacks, and leads when it is elected."""

from system.cluster import replicas
from system.cluster.admin import NOT_LEADER_OR_FOLLOWER, fetch
from system.cluster.cases import OWN, case
from system.cluster.faults import BELOW_HIGH_WATERMARK
from system.cluster.readers import values_at
from system.support import lib
from system.support.protocol import ask


def stored(node, topic):
    log = replicas.batches(node.folder(topic))
    return [value for batch in log for _, _, value in batch.records()]


def leads(broker, topic):
    asked = [{"Name": topic, "Partitions": [{"Timestamp": -1}]}]
    answer = ask(broker.address, "ListOffsets", 7, ReplicaId=-1, Topics=asked)
    return answer.Topics[0].Partitions[0].ErrorCode != NOT_LEADER_OR_FOLLOWER


def diverge(cluster, node, meanwhile):
    """A topic whose new leader, broker 2, lacks records that the node has. None if the machine was
    so slow that broker 2 was fenced before it could be elected."""
    admin, (first, second) = cluster.admin, cluster.brokers
    cluster.restore()
    topic = cluster.topic([[1, 2, node.id]])
    admin.produce(topic, 0, [b"committed"])
    admin.move(topic, [[2, 1, node.id]])
    second.pause()
    # The first may be the answer to a fetch that broker 2 has left at the leader.
    for value in (b"perhaps", b"uncommitted", b"uncommitted too"):
        admin.produce(topic, 0, [value], acks=1)
        lib.wait_until(lambda value=value: value in stored(node, topic), "the follower to fetch")
    served = fetch(node.address, topic, 0, 0).Records
    meanwhile()
    is_elected = admin.try_to_elect(topic)
    if is_elected:
        lib.wait_until(lambda: not leads(first, topic), "broker 1 to resign")
        assert b"uncommitted" not in served
    second.resume()
    return topic if is_elected else None


def check_truncation(cluster, node, topic):
    end = cluster.admin.produce(topic, 0, [b"new"]) + 1
    cluster.wait_until_equal(topic, node)
    cluster.admin.wait_for_isr(topic)
    values = values_at(node, topic, end)
    assert values == stored(node, topic)
    assert values in ([b"committed", b"new"], [b"committed", b"perhaps", b"new"]), values
    assert BELOW_HIGH_WATERMARK not in node.said(0)


@case(quick=True, needs=OWN)
def records_that_the_new_leader_lacks_are_truncated(cluster):
    node = cluster.join()
    topic = lib.wait_until(lambda: diverge(cluster, node, lambda: None), "a divergence")
    check_truncation(cluster, node, topic)


@case(needs=OWN)
def truncated_records_do_not_return_after_a_kill(cluster):
    """They are in the commit journal, before the first kill and before the second."""
    node = cluster.join()

    def attempt():
        node.is_running() or node.start()
        return diverge(cluster, node, node.kill)

    topic = lib.wait_until(attempt, "a divergence")
    for _ in range(2):
        node.start()
        cluster.wait_until_equal(topic, node)
        node.kill()
    check_truncation(cluster, node.start(), topic)


@case(needs=OWN)
def an_unclean_election_truncates_committed_records_and_is_reported(cluster):
    admin, (first, second), node = cluster.admin, cluster.brokers, cluster.join()
    topic = cluster.topic([[1, 2, node.id]])
    admin.produce(topic, 0, [b"everywhere"])
    second.stop()
    admin.wait_for_isr(topic, [1, node.id])
    admin.produce(topic, 0, [b"lost"] * 3)
    assert values_at(node, topic, 4) == [b"everywhere", b"lost", b"lost", b"lost"]
    back_up = ("backup", "--quiet", node.data, node.work / "copy")
    cluster.command(*back_up)
    node.stop()
    first.stop()
    second.start()
    assert b"lost" in stored(node, topic)
    admin.elect(topic, is_unclean=True)
    node.start()
    admin.wait_for_isr(topic, [2, node.id])
    admin.produce(topic, 0, [b"new"])
    cluster.wait_until_equal(topic, node)
    assert values_at(node, topic, 2) == [b"everywhere", b"new"]
    assert BELOW_HIGH_WATERMARK in node.said()
    cluster.command(*back_up)


@case(quick=True)
def a_node_leads_the_topics_that_are_created_with_it_first(cluster):
    node = cluster.join(shards=2)
    topic = cluster.topic([[node.id, 1, 2], [node.id, 2, 1]])
    for index in range(2):
        cluster.admin.produce(topic, index, [b"value"])
    assert [it.leader for it in cluster.admin.wait_for_isr(topic)] == [node.id] * 2
    cluster.wait_until_equal(topic)


@case(needs=OWN)
def apache_brokers_truncate_what_the_node_lacks_when_it_is_elected(cluster):
    admin, node = cluster.admin, cluster.join()

    def attempt():
        lib.wait_until(lambda: admin.is_unfenced(node.id), "the node to be unfenced")
        topic = cluster.topic([[1, 2, node.id]])
        admin.produce(topic, 0, [b"committed"])
        admin.move(topic, [[node.id, 1, 2]])
        node.pause()
        for value in (b"perhaps", b"uncommitted"):
            admin.produce(topic, 0, [value], acks=1)
        is_elected = admin.try_to_elect(topic)
        if is_elected:
            lib.wait_until(lambda: not leads(cluster.node(1), topic), "broker 1 to resign")
        node.resume()
        return is_elected and topic

    topic = lib.wait_until(attempt, "a divergence")
    admin.produce(topic, 0, [b"new"])
    cluster.wait_until_equal(topic)
    assert stored(node, topic) in ([b"committed", b"new"], [b"committed", b"perhaps", b"new"])


@case()
def a_pause_beyond_the_session_fences_it_until_it_is_back(cluster):
    admin, node = cluster.admin, cluster.join()
    topic = cluster.topic([[1, 2, node.id], [2, 1, node.id]])
    node.pause()
    admin.wait_for_isr(topic, [1, 2])
    assert not admin.is_unfenced(node.id)
    admin.produce(topic, 0, [b"meanwhile"])
    node.resume()
    admin.wait_for_isr(topic)
    cluster.wait_until_equal(topic, node)
    assert node.stop() == 0
