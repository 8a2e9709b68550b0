"""Transactions whose coordinator, partitions and group are on different brokers."""

import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer

from system.cluster.admin import NOT_LEADER_OR_FOLLOWER, checked, patiently
from system.cluster.cases import LEADING, MIXED, case
from system.cluster.cluster import OFFSETS, TRANSACTIONS
from system.cluster.coordination import (
    COORDINATOR_NOT_AVAILABLE,
    Group,
    Transactor,
    make_leader,
    new_key,
)
from system.cluster.readers import Reader
from system.support import lib
from system.support.protocol import Connections, ask

NOT_ENOUGH_REPLICAS, TRANSACTION_COORDINATOR_FENCED, TRANSACTION_ABORTABLE = 19, 52, 120
OUT_OF_ORDER_SEQUENCE = 45
ON_EACH_BROKER = [[1, 2, 3], [2, 3, 1], [3, 1, 2]]


def committed_values(cluster, topic, partition=0):
    """Waits for the end of the log, which a transaction that hangs keeps from coming."""
    leader = cluster.leader(cluster.admin.partitions(topic)[partition])
    reader = Reader(topic, partition, is_committed=True)
    return [it for _, it in reader.read_to(leader, cluster.admin.offset(topic, partition))]


def refusal(call, *arguments, **more):
    try:
        call(*arguments, **more)
    except lib.Refused as refused:
        return refused.code
    return None


def across_moves(cluster, moves):
    """In each step the coordinators move while a transaction of each version is open. Then it is
    committed, and one more is aborted."""
    topic, expected = cluster.topic(ON_EACH_BROKER), []
    clients = [(Transactor(cluster, it), Group(cluster, topic)) for it in (True, False)]

    def write(producer, group, value, offset):
        for partition in range(3):
            producer.write(topic, partition, value)
        producer.commit_offset(group, offset)

    for step, (of_transactions, of_groups) in enumerate(moves):
        for producer, group in clients:
            expected.append(b"%d" % len(expected))
            write(producer, group, expected[-1], step)
        make_leader(cluster, TRANSACTIONS, of_transactions)
        make_leader(cluster, OFFSETS, of_groups)
        for producer, group in clients:
            producer.end(True)
            write(producer, group, b"aborted", 99)
            producer.end(False)
            producer.wait_until_complete()
            assert group.committed() == step
        producer, group = clients[1]
        for partition in range(3):
            stray = refusal(producer.write, topic, partition, b"not added", adds=False)
            assert stray == TRANSACTION_ABORTABLE
        assert refusal(producer.commit_offset, group, 99, adds=False) == TRANSACTION_ABORTABLE
    for partition in range(3):
        assert committed_values(cluster, topic, partition) == expected


@case(quick=True, needs=LEADING)
def open_transactions_end_after_their_coordinators_have_moved(cluster):
    across_moves(cluster, [(2, 3)])


@case(needs=MIXED)
def open_transactions_move_between_apache_and_uringlog_in_both_directions(cluster):
    across_moves(cluster, [(3, 1), (2, 3), (3, 3), (1, 2)])


@case(needs=MIXED)
def markers_wait_for_a_leader_through_moves_and_end_with_their_topic(cluster):
    node = cluster.join()
    usual, lone, doomed = (cluster.topic([it]) for it in ([1, 2, 3], [node.id], [node.id]))
    make_leader(cluster, TRANSACTIONS, 3)
    waiting, orphaned, other = (Transactor(cluster) for _ in range(3))
    for producer, topic in ((waiting, usual), (waiting, lone), (orphaned, doomed)):
        producer.write(topic, 0, b"first")
    node.pause()
    waiting.end(True)
    orphaned.end(True)
    other.write(usual, 0, b"second")
    other.end(True)
    assert committed_values(cluster, usual) == [b"first", b"second"]
    for broker in (1, 3):
        make_leader(cluster, TRANSACTIONS, broker)
        states = {it.described().TransactionState for it in (waiting, orphaned)}
        assert states == {"PrepareCommit"}
    cluster.admin.delete_topic(doomed)
    orphaned.wait_until_complete()
    node.resume()
    waiting.wait_until_complete()
    assert committed_values(cluster, lone) == [b"first"]


@case(quick=True, needs=LEADING)
def two_tries_of_a_commit_that_are_verified_together_both_succeed(cluster):
    make_leader(cluster, TRANSACTIONS, 2)
    group, producer = Group(cluster, cluster.topic([[1, 2, 3]])), Transactor(cluster, False)
    group.commit(1)
    producer.ask("AddOffsetsToTxn", 4, GroupId=group.id, **producer.producer)
    cluster.node(2).pause()
    with ThreadPoolExecutor(2) as pool:
        tries = [pool.submit(producer.commit_offset, group, 2, adds=False) for _ in range(2)]
        # Nothing tells that both are waiting for the coordinator; if not, the case shows less.
        time.sleep(0.5)
        cluster.node(2).resume()
    for it in tries:
        it.result()
    producer.end(True)
    assert group.committed() == 2


@case(needs=LEADING)
def a_partition_that_is_elected_during_a_verification_asks_for_a_retry(cluster):
    make_leader(cluster, TRANSACTIONS, 3)
    topics, producer = [cluster.topic([[1, 2]]), cluster.topic([[2, 1]])], Transactor(cluster)
    leader, _, coordinator = cluster.brokers
    for topic in topics:
        cluster.admin.produce(topic, 0, [b"ready"])
    cluster.admin.move(topics[1], [[1, 2]])
    coordinator.pause()
    with ThreadPoolExecutor() as pool:
        fields = producer.request(topics, 0, b"first")
        answer = pool.submit(ask, leader.address, "Produce", 12, **fields)
        # Nothing tells that the request is waiting for the coordinator.
        time.sleep(0.5)
        cluster.admin.elect(topics[1])
        view = cluster.admin.through(leader.address)
        view.wait_for(topics[1], lambda it: it.leader == leader.id, "the election")
        coordinator.resume()
    code = answer.result().Responses[1].PartitionResponses[0].ErrorCode
    # It is taken if the request has come only after the election.
    assert code in (NOT_LEADER_OR_FOLLOWER, 0), code


@case(quick=True, needs=LEADING)
def a_transaction_of_version_2_begins_with_its_first_batch_at_any_leader(cluster):
    topic, producer = cluster.topic([[1, 2, 3]]), Transactor(cluster)
    producer.sequences[topic, 0] = 1
    assert refusal(producer.write, topic, 0, b"second") == OUT_OF_ORDER_SEQUENCE
    producer.sequences.clear()
    for value in (b"first", b"second"):
        producer.write(topic, 0, value)
    producer.end(True)
    assert committed_values(cluster, topic) == [b"first", b"second"]


@case(needs=LEADING)
def a_marker_goes_to_the_next_leader_when_the_first_hangs(cluster):
    topic, producer = cluster.topic([[3, 2, 1]]), Transactor(cluster)
    make_leader(cluster, TRANSACTIONS, 1, [2])
    producer.write(topic, 0, b"value")
    cluster.node(3).pause()
    producer.end(True)
    producer.wait_until_complete()
    assert committed_values(cluster, topic) == [b"value"]


def mark(node, topic, producer, coordinator_epoch):
    """The error code of an abort marker."""
    topics = [{"Name": topic, "PartitionIndexes": [0]}]
    marker = {**producer.producer, "Topics": topics, "CoordinatorEpoch": coordinator_epoch}
    answer = ask(node.address, "WriteTxnMarkers", 2, Markers=[marker])
    return answer.Markers[0].Topics[0].Partitions[0].ErrorCode


@case(needs=LEADING)
def the_coordinator_epoch_is_the_leader_epoch_and_an_older_one_is_refused(cluster):
    topic = cluster.topic([[1, 2, 3]])
    make_leader(cluster, TRANSACTIONS, 2)
    epoch = cluster.admin.partitions(TRANSACTIONS)[0].epoch
    producer = Transactor(cluster, is_version_2=False)
    producer.write(topic, 0, b"value")
    producer.commit_offset(Group(cluster, topic), 1)
    producer.end(True)
    producer.wait_until_complete()
    for marked in (topic, OFFSETS):
        make_leader(cluster, marked, 3)
        node = cluster.node(3)
        lib.wait_until(
            lambda it=marked, at=node: mark(at, it, producer, epoch - 1) != NOT_LEADER_OR_FOLLOWER,
            "the new leader",
        )
        assert mark(node, marked, producer, epoch - 1) == TRANSACTION_COORDINATOR_FENCED
        assert mark(node, marked, producer, epoch) == 0
        assert mark(cluster.node(1), marked, producer, epoch) == NOT_LEADER_OR_FOLLOWER


@case(needs=LEADING)
def neither_a_decision_nor_a_marker_is_written_with_too_few_replicas(cluster):
    topic, producer, node = cluster.topic([[1, 2]]), Transactor(cluster), cluster.node(1)
    make_leader(cluster, TRANSACTIONS, 1, [2])
    producer.write(topic, 0, b"value")
    cluster.node(2).stop()
    cluster.admin.wait_for_isr(topic, [1])
    lib.wait_until(lambda: cluster.admin.partitions(TRANSACTIONS)[0].isr == [1], "an ISR of one")
    ended = ask(node.address, "EndTxn", 5, TransactionalId=producer.id, **producer.producer)
    assert ended.ErrorCode == COORDINATOR_NOT_AVAILABLE
    assert mark(node, topic, producer, 0) == NOT_ENOUGH_REPLICAS
    cluster.node(2).start()
    producer.end(True)
    assert committed_values(cluster, topic) == [b"value"]


def draw_producer_ids(node, count):
    connections = Connections()

    def draw():
        answer = connections.ask(node.address, "InitProducerId", 5, TransactionalId=None)
        return checked(answer).ProducerId

    return [patiently(draw) for _ in range(count)]


@case(needs=LEADING)
def producer_ids_never_repeat_and_the_next_block_is_at_hand_without_a_controller(cluster):
    with ThreadPoolExecutor() as pool:
        drawn = pool.map(draw_producer_ids, cluster.brokers * 2, [600] * 6)
    ids, node = [it for some in drawn for it in some], cluster.node(1)
    while ids[-1] % 1000 != 950:
        ids += draw_producer_ids(node, 1)
    # The controller answers this after the request for the next block, which has left before.
    cluster.topic([[1, 2]])
    cluster.controllers[0].pause()
    ids += draw_producer_ids(node, 100)
    cluster.controllers[0].resume()
    node.kill()
    ids += draw_producer_ids(node.start(), 10)
    assert len(set(ids)) == len(ids)


class Copier:
    """Consumes, and produces the same values in transactions that commit its offsets."""

    def __init__(self, cluster, source, target):
        self.settings = {"bootstrap.servers": cluster.bootstrap, "log_level": 0}
        # After a coordinator's death librdkafka can wait until any of its connections closes.
        self.settings["connections.max.idle.ms"] = 10_000
        self.source, self.target, self.id = source, target, new_key()
        self.copied = set()
        self.is_stopped = threading.Event()

    def run(self):
        """Begins anew after any error, as a process would after a crash."""
        while not self.is_stopped.is_set():
            settings = {"group.id": self.id, "group.instance.id": "only"}
            settings |= {"enable.auto.commit": False, "auto.offset.reset": "earliest"}
            consumer = Consumer(self.settings | settings)
            try:
                self.copy(consumer, Producer(self.settings | {"transactional.id": self.id}))
            except KafkaException:
                continue
            finally:
                consumer.close()

    def copy(self, consumer, producer):
        producer.init_transactions(30)
        consumer.subscribe([self.source])
        while not self.is_stopped.is_set():
            records = [it for it in consumer.consume(60, 0.1) if not it.error()]
            if not records:
                continue
            producer.begin_transaction()
            for record in records:
                producer.produce(self.target, record.value(), partition=record.partition())
            offsets = [it for it in consumer.position(consumer.assignment()) if it.offset >= 0]
            producer.send_offsets_to_transaction(offsets, consumer.consumer_group_metadata(), 30)
            producer.commit_transaction(30)
            self.copied.update(it.value() for it in records)


@case(needs=MIXED)
def a_copier_copies_each_record_once_while_coordinators_move_and_are_killed(cluster):
    source, target = cluster.topic(ON_EACH_BROKER), cluster.topic(ON_EACH_BROKER)
    copier, dice, sent = Copier(cluster, source, target), random.Random(1), [[], [], []]

    def feed():
        for partition, values in enumerate(sent):
            fresh = [b"%d-%d" % (partition, len(values) + it) for it in range(100)]
            cluster.admin.produce(source, partition, fresh)
            values += fresh

    def copy_some():
        count = len(copier.copied)
        feed()
        lib.wait_until(lambda: count < len(copier.copied), "the copier to go on", pause=0.01)
        time.sleep(dice.random() / 20)

    thread = threading.Thread(target=copier.run)
    thread.start()
    try:
        for of_transactions, of_groups, victim in ((3, 1, 3), (2, 3, 3), (1, 1, 1), (3, 3, 3)):
            for topic, broker in ((TRANSACTIONS, of_transactions), (OFFSETS, of_groups)):
                copy_some()
                make_leader(cluster, topic, broker)
            copy_some()
            cluster.node(victim).kill()
            cluster.restore()
        for partition, values in enumerate(sent):
            lib.wait_until(
                lambda at=partition, it=values: it[-1] in committed_values(cluster, target, at),
                "the last copy",
                pause=0.5,
            )
    finally:
        copier.is_stopped.set()
        thread.join()
    for partition in range(3):
        copies = committed_values(cluster, target, partition)
        assert copies == committed_values(cluster, source, partition)
        stable = cluster.admin.offset(OFFSETS, partition, IsolationLevel=1)
        assert stable == cluster.admin.offset(OFFSETS, partition), "a transaction hangs"
