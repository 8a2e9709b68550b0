"""Ordinary events leave no warnings in the brokers' logs."""

import contextlib
import re
import threading
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Producer

from system.cluster.admin import fetch_request
from system.cluster.cases import NOTHING, case
from system.cluster.steady import SteadyLoad
from system.cluster.writers import Writer
from system.support import lib

FETCH_SESSION_ID_NOT_FOUND = 70


def warnings(text):
    return re.findall(r"\b(?:WARN|ERROR)\b.*", text)


def kind(warning):
    return re.sub(r"\d+", "", warning)


@contextlib.contextmanager
def repeating(step):
    is_over = threading.Event()

    def run():
        while not is_over.wait(0.01):
            step()

    with ThreadPoolExecutor() as pool:
        running = pool.submit(run)
        try:
            yield
        finally:
            is_over.set()
        running.result()


def transactions(admin, topic):
    writer = Writer(admin, topic, lambda it: admin.address(admin.partitions(topic)[it].leader))
    writer.become_idempotent(topic)

    def commit():
        for partition in range(3):
            writer.write(partition, [b"value"])
        writer.end_transaction(commits=True)

    return repeating(commit)


def bursts(cluster, topic):
    """An idempotent producer with several batches of a partition in flight."""
    settings = {"enable.idempotence": True, "batch.num.messages": 1, "log_level": 0}
    producer = Producer({"bootstrap.servers": cluster.bootstrap, **settings})

    def send():
        for number in range(30):
            producer.produce(topic, b"value", partition=number % 3)
        assert producer.flush(lib.DEADLINE_S) == 0

    return repeating(send)


@case(needs=NOTHING)
def a_rolling_restart_under_load_leaves_no_warning(cluster):
    """The common cluster rightly warns of other cases' brokers that never told their retention."""
    with cluster.another("quiet", brokers=0, uringlogs=3) as quiet:
        quiet.start().place_internal_topics()
        restart_without_warnings(quiet)


def restart_without_warnings(cluster):
    # A start may warn of the machine, for example of its file system.
    started = cluster.join(shards=2)
    of_machine = set(map(kind, warnings(started.said())))
    assert started.stop() == 0
    admin, assignment = cluster.admin, [[1, 2, 3], [2, 3, 1], [3, 1, 2]]
    since = {it: it.log.stat().st_size for it in cluster.brokers}
    topics = steady, pipelined, transactional = [cluster.topic(assignment) for _ in range(3)]
    with (
        SteadyLoad(cluster, steady) as load,
        bursts(cluster, pipelined),
        transactions(admin, transactional),
    ):
        for node in cluster.brokers:
            assert node.stop() == 0
            load.wait_for_progress()
            view = admin.through(node.start().address)
            stale = {**fetch_request(steady, 0, 0), "SessionId": 7, "SessionEpoch": 9}
            assert view.ask("Fetch", 12, **stale).ErrorCode == FETCH_SESSION_ID_NOT_FOUND
            for topic in topics:
                admin.wait_for_isr(topic)
                admin.elect(topic)
            cluster.restore_internal_topics()
            admin.delete_topic(cluster.topic(assignment))
            load.wait_for_progress()
    said = [it for node, start in since.items() for it in warnings(node.said(start))]
    alarming = [it for it in said if kind(it) not in of_machine]
    assert not alarming, "\n".join(alarming)
