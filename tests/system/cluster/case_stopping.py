"""A controlled shutdown or a change of leader doubles no record, and loses none."""

import time
from concurrent.futures import ThreadPoolExecutor

from system.cluster import replicas
from system.cluster.admin import NOT_LEADER_OR_FOLLOWER, checked, patiently
from system.cluster.case_gateway import Caller, join_with_port
from system.cluster.case_leading import prefer
from system.cluster.case_producing import DEBUGGING, listed, produce, wait_until_stored
from system.cluster.cases import LEADING, case
from system.cluster.readers import values_at
from system.support.full_load import FullLoad


@case(quick=True, needs=LEADING)
def a_stop_lets_the_followers_catch_up_and_stores_nothing_more(cluster):
    leader, follower = cluster.join(shards=2, **{"log-level": "info"}), cluster.node(3)
    topic = cluster.topic([[leader.id, follower.id]], {"min.insync.replicas": 1})
    cluster.admin.produce(topic, 0, [b"committed"])
    follower.pause()
    with ThreadPoolExecutor() as pool:
        # The first is the answer to the fetch that the follower has waiting.
        for value in (b"fetched", b"unfetched"):
            checked(produce(leader, topic, replicas.batch_of([value]), acks=1))
        waiting = pool.submit(produce, leader, topic, replicas.batch_of([b"waits"]))
        wait_until_stored(leader, topic, 4)
        leader.terminate()
        leader.wait_to_say("stopping")
        time.sleep(0.5)
        late = pool.submit(produce, leader, topic, replicas.batch_of([b"late"]), acks=1)
        time.sleep(0.2)
        follower.resume()
        assert (waiting.result().ErrorCode, waiting.result().BaseOffset) == (0, 3)
        # The connection may close before the refusal.
        assert late.exception() or late.result().ErrorCode == NOT_LEADER_OR_FOLLOWER
    assert leader.wait_for_end() == 0
    assert cluster.admin.produce(topic, 0, [b"next"]) == 4
    wanted = [b"committed", b"fetched", b"unfetched", b"waits", b"next"]
    assert values_at(follower, topic, 5) == wanted


@case(quick=True, needs=LEADING)
def a_write_over_http_is_stored_once_although_its_leader_changes(cluster):
    admin, (first, second, slow) = cluster.admin, cluster.brokers
    gateway = join_with_port(cluster)
    caller, topic = Caller(gateway), cluster.topic([[1, 2, 3]])
    admin.move(topic, [[2, 1, 3]])
    admin.through(gateway.address).wait_for(topic, lambda it: it.replicas[0] == 2, "the move")
    assert caller.write(topic, 0, 0) == 200
    slow.pause()
    with ThreadPoolExecutor() as pool:
        # The caller sends its body again after a 503, as log shippers do.
        written = pool.submit(caller.write, topic, 0, 1)
        wait_until_stored(second, topic, 2)
        admin.elect(topic)
        for node in (first, second):
            admin.through(node.address).wait_for(topic, lambda it: it.leader == 2, "the election")
        slow.resume()
        assert written.result() == 200
    assert caller.write(topic, 0, 2) == 200
    assert caller.read(topic) == [0, 1, 2]


def knows_the_last_five(cluster, topic, batches):
    """Each is acknowledged with the offset that it has, and not stored again."""
    leader = cluster.leader(cluster.admin.partitions(topic)[0])
    for offset, batch in list(enumerate(batches))[-5:]:
        again = patiently(lambda batch=batch: checked(produce(leader, topic, batch)))
        assert again.BaseOffset == offset
    assert listed(leader, topic, replica=DEBUGGING) == (0, len(batches))


@case(needs=LEADING)
def a_new_leader_knows_the_last_five_batches_of_a_producer(cluster):
    """As a follower, after a stop, and after a truncation. In the second topic each batch has a
    segment of its own, so the newest snapshot has only the last."""
    admin = cluster.admin
    node, other = cluster.join(), cluster.node(1)
    padding, common = bytes(600_000), {"min.insync.replicas": 1}
    for value, configs in ((b"small", common), (padding, {**common, "segment.bytes": 1 << 20})):
        topic = cluster.topic([[other.id, node.id]], configs)
        batches = [replicas.batch_of([value], producer=(7, 0, it)) for it in range(7)]
        for batch in batches:
            patiently(lambda batch=batch, topic=topic: checked(produce(other, topic, batch)))
        prefer(cluster, topic, [[node.id, other.id]])
        knows_the_last_five(cluster, topic, batches)

        assert node.stop() == 0
        knows_the_last_five(cluster, topic, batches)
        node.start()
        prefer(cluster, topic, [[node.id, other.id]])
        knows_the_last_five(cluster, topic, batches)

        # The follower's waiting fetch ends empty, so only the node has the next batch.
        admin.move(topic, [[other.id, node.id]])
        other.pause()
        time.sleep(1)
        checked(produce(node, topic, replicas.batch_of([value], (7, 0, 7)), acks=1))
        view = admin.through(cluster.node(2).address)
        view.elect(topic)
        admin.through(node.address).wait_for(topic, lambda it: it.leader == other.id, "an election")
        other.resume()
        wait_until_stored(node, topic, 7)
        prefer(cluster, topic, [[node.id, other.id]])
        knows_the_last_five(cluster, topic, batches)


@case(needs=LEADING)
def a_stop_under_full_load_doubles_nothing_for_java_and_librdkafka(cluster):
    node = cluster.join(shards=2)
    topic = cluster.topic([[node.id, 1, 2], [node.id, 2, 3]])
    cluster.admin.produce(topic, 0, [b"first 0 x"])
    with FullLoad(cluster.bootstrap, topic) as load:
        load.wait_for_progress()
        assert node.stop() == 0
        load.wait_for_progress()
