"""What producers and administrators hear from a leader: acks, offsets, epochs and deletions."""

from concurrent.futures import ThreadPoolExecutor

from system.cluster import replicas
from system.cluster.admin import EARLIEST, LATEST, NOT_LEADER_OR_FOLLOWER, fetch
from system.cluster.cases import LEADING, case
from system.cluster.cluster import LAG_MS
from system.cluster.readers import values_at
from system.cluster.writers import Writer
from system.support import lib
from system.support.protocol import Connections, ask

LEADER_NOT_AVAILABLE, REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS = 5, 7, 19
FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, OFFSET_NOT_AVAILABLE = 74, 75, 78
CONSUMER, DEBUGGING = -1, -2
# A paused follower is out of the ISR once it is fenced, which a busy machine may see happen.
UNREPLICATED = (REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS)


def produce(node, topic, batch, acks=-1, timeout_ms=30_000, send=ask):
    """One attempt: the partition's part of the answer."""
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": batch}]}]
    answer = send(node.address, "Produce", 9, Acks=acks, TimeoutMs=timeout_ms, TopicData=data)
    return answer.Responses[0].PartitionResponses[0]


def listed(node, topic, time=LATEST, replica=CONSUMER, version=7):
    """Error code and offset."""
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Timestamp": time}]}]
    answer = ask(node.address, "ListOffsets", version, ReplicaId=replica, Topics=topics)
    return answer.Topics[0].Partitions[0].ErrorCode, answer.Topics[0].Partitions[0].Offset


def await_records(node, topic, offset, believed):
    """A Fetch that would wait for longer than its connection does."""
    asked = {"FetchOffset": offset, "CurrentLeaderEpoch": believed, "PartitionMaxBytes": 1 << 20}
    topics = [{"Topic": topic, "Partitions": [asked]}]
    answer = ask(node.address, "Fetch", 12, MinBytes=1, MaxWaitMs=120_000, Topics=topics)
    return answer.Responses[0].Partitions[0]


def end_of_epoch(node, topic, epoch, believed=-1):
    asked = [{"Partition": 0, "LeaderEpoch": epoch, "CurrentLeaderEpoch": believed}]
    topics = [{"Topic": topic, "Partitions": asked}]
    [end] = ask(node.address, "OffsetForLeaderEpoch", 4, Topics=topics).Topics[0].Partitions
    return end.ErrorCode, end.LeaderEpoch, end.EndOffset


def delete_records(node, topic, offset, timeout_ms):
    topics = [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
    answer = ask(node.address, "DeleteRecords", 2, Topics=topics, TimeoutMs=timeout_ms)
    return answer.Topics[0].Partitions[0].ErrorCode, answer.Topics[0].Partitions[0].LowWatermark


def wait_until_stored(node, topic, end):
    lib.wait_until(lambda: listed(node, topic, replica=DEBUGGING) == (0, end), f"offset {end}")


def prefer_second(cluster, topic):
    """Broker 1 goes on leading until an election."""
    cluster.admin.move(topic, [[2, 1, 3]])


def elect_second(cluster, topic):
    """Returns the new leader epoch."""
    cluster.admin.elect(topic)
    for node in cluster.brokers[:2]:
        view = cluster.admin.through(node.address)
        [partition] = view.wait_for(topic, lambda it: it.leader == 2, "broker 2 to lead")
    return partition.epoch


@case(quick=True, needs=LEADING)
def with_too_few_replicas_in_sync_only_acks_all_is_refused(cluster):
    admin, (leader, _, absent) = cluster.admin, cluster.brokers
    topic = cluster.topic([[leader.id]])
    admin.produce(topic, 0, [b"committed"])
    absent.pause()
    admin.reassign(topic, [[leader.id, absent.id]])
    admin.wait_for(topic, lambda it: len(it.replicas) == 2, "a second replica")

    def is_refused():
        refused = produce(leader, topic, b"no batch" * 10)
        return refused.ErrorCode == NOT_ENOUGH_REPLICAS and "min.insync" in refused.ErrorMessage

    lib.wait_until(is_refused, "every shard to know")
    assert produce(leader, topic, replicas.batch_of([b"refused"])).ErrorCode == NOT_ENOUGH_REPLICAS
    assert admin.produce(topic, 0, [b"taken"], acks=1) == 1
    assert listed(leader, topic) == (0, 1)
    assert listed(leader, topic, replica=absent.id) == (0, 2)
    assert not fetch(leader.address, topic, 0, 1).Records
    absent.resume()
    assert values_at(leader, topic, 2) == [b"committed", b"taken"]
    assert admin.produce(topic, 0, [b"again"]) == 2


@case(quick=True, needs=LEADING)
def acks_all_waits_for_the_followers_also_for_a_duplicate(cluster):
    admin, (leader, _, follower) = cluster.admin, cluster.brokers
    topic = cluster.topic([[leader.id, follower.id]])
    admin.produce(topic, 0, [b"first"])
    lib.wait_until(lambda: listed(follower, topic, replica=DEBUGGING)[0] == 0, "the topic")
    assert listed(follower, topic, replica=DEBUGGING) == (0, 1)
    follower.pause()
    batch = replicas.batch_of([b"once"], producer=(7, 0, 0))
    assert produce(leader, topic, batch, acks=1).BaseOffset == 1
    assert produce(leader, topic, batch, timeout_ms=200).ErrorCode in UNREPLICATED
    assert listed(leader, topic) == (0, 1)
    follower.resume()
    admin.wait_for_isr(topic)
    lib.wait_until(lambda: produce(leader, topic, batch).BaseOffset == 1, "the duplicate")
    assert listed(leader, topic) == (0, 2)


@case(needs=LEADING)
def requests_that_have_timed_out_give_their_memory_back(cluster):
    """A connection may hold 8 MiB."""
    leader, _, follower = cluster.brokers
    topic = cluster.topic([[leader.id, follower.id]])
    batch, send = replicas.batch_of([bytes(900_000)]), Connections().ask
    cluster.admin.produce(topic, 0, [b"first"])
    follower.pause()
    for _ in range(12):
        assert produce(leader, topic, batch, timeout_ms=20, send=send).ErrorCode in UNREPLICATED
    assert produce(leader, topic, batch, acks=1, send=send).ErrorCode == 0
    follower.resume()
    cluster.admin.wait_for_isr(topic)
    cluster.wait_until_equal(topic)


@case(needs=LEADING)
def a_smaller_isr_answers_waiting_producers_if_it_is_large_enough(cluster):
    admin, (leader, _, absent) = cluster.admin, cluster.brokers
    enough, too_few = cluster.topic([[1, 2, 3]]), cluster.topic([[1, 3]])
    for topic in (enough, too_few):
        admin.produce(topic, 0, [b"first"])
    absent.pause()
    batch = replicas.batch_of([b"second"])
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(produce, leader, too_few, batch, timeout_ms=2 * LAG_MS)
        assert produce(leader, enough, batch).BaseOffset == 1
        admin.wait_for_isr(enough, [1, 2])
        assert waiting.result().ErrorCode == REQUEST_TIMED_OUT
    assert listed(leader, too_few) == (0, 1)
    absent.resume()
    assert values_at(leader, too_few, 2) == [b"first", b"second"]


@case(needs=LEADING)
def a_leader_that_reaches_nobody_acknowledges_nothing(cluster):
    leader, *followers = cluster.brokers
    topic = cluster.topic([[1, 2, 3]], {"min.insync.replicas": 1})
    cluster.admin.produce(topic, 0, [b"first"])
    for node in cluster.controllers + followers:
        node.pause()
    answer = produce(leader, topic, replicas.batch_of([b"alone"]), timeout_ms=2 * LAG_MS)
    assert answer.ErrorCode == REQUEST_TIMED_OUT
    assert listed(leader, topic) == (0, 1)


@case(needs=LEADING)
def an_election_answers_who_waits_and_never_lowers_the_latest_offset(cluster):
    admin, (old, new, absent) = cluster.admin, cluster.brokers
    topic = cluster.topic([[1, 2, 3]], {"min.insync.replicas": 3})
    admin.produce(topic, 0, [b"committed"])
    prefer_second(cluster, topic)
    before = admin.partitions(topic)[0].epoch
    absent.pause()
    with ThreadPoolExecutor() as pool:
        consumer = pool.submit(await_records, old, topic, 1, before)
        producer = pool.submit(produce, old, topic, replicas.batch_of([b"waiting"]))
        wait_until_stored(new, topic, 2)
        epoch = elect_second(cluster, topic)
        assert producer.result().ErrorCode == NOT_LEADER_OR_FOLLOWER
        assert consumer.result().ErrorCode == FENCED_LEADER_EPOCH

    lib.wait_until(lambda: listed(new, topic)[0] == OFFSET_NOT_AVAILABLE, "the new leader")
    assert listed(new, topic, version=4)[0] == LEADER_NOT_AVAILABLE
    assert listed(new, topic, time=1 << 60)[0] == OFFSET_NOT_AVAILABLE
    assert listed(new, topic, time=EARLIEST) == (0, 0)
    assert listed(new, topic, replica=old.id) == (0, 2)
    assert listed(old, topic)[0] == NOT_LEADER_OR_FOLLOWER

    assert admin.produce(topic, 0, [b"after"], acks=1) == 2
    assert replicas.epoch_entries(new.folder(topic))[-1] == (epoch, 2)
    assert end_of_epoch(new, topic, before)[::2] == (0, 2)
    assert end_of_epoch(new, topic, epoch, believed=epoch) == (0, epoch, 3)
    assert end_of_epoch(new, topic, before, believed=before)[0] == FENCED_LEADER_EPOCH
    assert end_of_epoch(new, topic, before, believed=epoch + 9)[0] == UNKNOWN_LEADER_EPOCH
    assert end_of_epoch(old, topic, before)[0] == NOT_LEADER_OR_FOLLOWER
    absent.resume()
    assert values_at(new, topic, 3) == [b"committed", b"waiting", b"after"]
    assert listed(new, topic) == (0, 3)


@case(quick=True, needs=LEADING)
def sequences_and_transactions_go_on_at_a_new_leader(cluster):
    admin, (old, new, _) = cluster.admin, cluster.brokers
    topic = cluster.topic([[1, 2, 3]])
    plain, transactional = writers = [
        Writer(admin, topic, lambda _: admin.address(admin.partitions(topic)[0].leader))
        for _ in range(2)
    ]
    for writer, name in zip(writers, [None, topic], strict=True):
        writer.become_idempotent(name)
    transactional.write(0, [b"aborted"])
    transactional.end_transaction(commits=False)
    first_open = transactional.write(0, [b"open"])
    retried = plain.write(0, [b"retried"])

    def state_at(node):
        read = fetch(node.address, topic, 0, 0, IsolationLevel=1)
        asked = [{"Name": topic, "PartitionIndexes": [0]}]
        [known] = ask(node.address, "DescribeProducers", 0, Topics=asked).Topics[0].Partitions
        producers = sorted(known.ActiveProducers, key=lambda it: it.ProducerId)
        return read.LastStableOffset, read.AbortedTransactions, producers

    before = state_at(old)
    assert before[0] == first_open and len(before[1]) == 1
    prefer_second(cluster, topic)
    elect_second(cluster, topic)
    assert admin.offset(topic, 0) == retried + 1
    assert state_at(new) == before
    plain.sequences[0] -= 1
    assert plain.write(0, [b"retried"]) == retried
    assert plain.write(0, [b"next"]) == retried + 1
    transactional.end_transaction(commits=True)
    assert values_at(new, topic, retried + 3, is_committed=True) == [b"open", b"retried", b"next"]


@case(quick=True, needs=LEADING)
def no_batch_overtakes_a_first_one_that_was_refused(cluster):
    """A log takes any sequence from a producer that it does not know."""
    admin, (leader, _, absent) = cluster.admin, cluster.brokers
    batches = [replicas.batch_of([b"%d" % it], producer=(7, 0, it)) for it in range(3)]
    send = Connections().ask

    def refuse_first(topic, code):
        def is_refused():
            return produce(leader, topic, b"no batch" * 10, send=send).ErrorCode == code

        lib.wait_until(is_refused, f"error {code}")
        assert produce(leader, topic, batches[0], send=send).ErrorCode == code
        return topic

    # Enough topics that some are on another shard than the connection.
    followed, too_few = cluster.topic([[2, 1]]), [cluster.topic([[1]]) for _ in range(4)]
    unknown = refuse_first(lib.topic_name("unknown"), lib.UNKNOWN_TOPIC_OR_PARTITION)
    cluster.topics.append(unknown)
    admin.create_topic(unknown, [[1, 2]], {})
    admin.move(refuse_first(followed, NOT_LEADER_OR_FOLLOWER), [[1, 2]])
    admin.elect(followed)
    absent.pause()
    for topic in too_few:
        admin.reassign(topic, [[leader.id, absent.id]])
        refuse_first(topic, NOT_ENOUGH_REPLICAS)
    absent.resume()
    for topic in (unknown, followed, *too_few):
        admin.wait_for(topic, lambda it: it.leader == 1 and len(it.isr) == 2, "two in sync")
        admin.produce(topic, 0, [b"ready"])
        later = [produce(leader, topic, it, send=send).ErrorCode for it in batches[1:]]
        assert later == [REQUEST_TIMED_OUT] * 2
        for batch in batches:
            assert produce(leader, topic, batch, send=send).ErrorCode == 0
        assert values_at(leader, topic, 4) == [b"ready", b"0", b"1", b"2"]


@case(needs=LEADING)
def deleting_records_waits_for_the_replicas_that_are_online(cluster):
    admin, (leader, _, absent) = cluster.admin, cluster.brokers
    topic = cluster.topic([[1, 2, 3]])
    for _ in range(3):
        admin.produce(topic, 0, [b"value"] * 2)
    assert admin.delete_records(topic, 0, 3) == 3
    assert {listed(it, topic, EARLIEST, DEBUGGING) for it in cluster.brokers} == {(0, 3)}
    assert delete_records(leader, topic, 7, 1000) == (1, -1)
    assert delete_records(absent, topic, 4, 1000) == (NOT_LEADER_OR_FOLLOWER, -1)
    absent.pause()
    assert delete_records(leader, topic, 4, 300)[0] == REQUEST_TIMED_OUT
    assert listed(leader, topic, EARLIEST) == (0, 4)
    assert delete_records(leader, topic, 5, 25_000) == (0, 5)
    assert not admin.is_unfenced(absent.id)
