"""Reads whole partitions with librdkafka, for the history checker."""

import time
from contextlib import closing

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, TopicPartition

from system.support import lib, locked

SETTINGS = {
    "group.id": "checker",
    "enable.auto.commit": False,
    "enable.partition.eof": True,
    "isolation.level": "read_committed",
    "check.crcs": True,
    "fetch.wait.max.ms": 10,
    "fetch.queue.backoff.ms": 10,
    "reconnect.backoff.max.ms": 500,
    "log_level": 0,
}


def committed(bootstrap, topics, seconds=None, is_strict=False):
    """Yields the committed messages. `topics` has the number of partitions of each name, or None to
    ask the broker. A strict reader fails at an error after which librdkafka would go on."""
    deadline = time.monotonic() + (seconds or lib.DEADLINE_S)
    with closing(Consumer({"bootstrap.servers": bootstrap} | SETTINGS | locked.rdkafka())) as reader:
        unread = set()
        for topic, count in topics.items():
            count = count or len(reader.list_topics(topic, lib.DEADLINE_S).topics[topic].partitions)
            unread |= {(topic, it) for it in range(count)}
        reader.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in unread])
        while unread:
            if time.monotonic() > deadline:
                raise TimeoutError(f"{sorted(unread)} could not be read to the end")
            for it in reader.consume(5000, 0.05):
                if it.error() is None:
                    yield it
                elif it.error().code() == KafkaError._PARTITION_EOF:
                    unread.discard((it.topic(), it.partition()))
                elif is_strict:
                    raise RuntimeError(f"reading {it.topic()}-{it.partition()}: {it.error()}")
