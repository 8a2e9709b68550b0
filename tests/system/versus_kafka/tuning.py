"""Sends requests with the usual tuning of consumers and producers to Kafka and to uringlog, and
compares whether each has waited out its time."""

import argparse
import itertools
import socket
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.support import fetching, lib, raw, record_batch, server

KIB, MIB = 1 << 10, 1 << 20
# A request that is answered at once takes a small part of this, even on a busy machine.
WAIT_MS = 5000
# Each topic has two partitions, each with this many batches of this many bytes.
TOPICS = {
    "empty": (0, 0),
    "trickle": (3, 200),
    "backlog": (100, 16 * KIB),
    "large": (4, 700 * KIB),
    "rolled": (8, 700 * KIB),
}
SEGMENT_BYTES = 4 * MIB
MINIMUMS = (1, KIB, 64 * KIB, MIB, 2 * MIB, 10 * MIB)
# The limit for each partition, and that for the request.
MAXIMUMS = ((MIB, 50 * MIB), (32 * KIB, 50 * MIB), (MIB, MIB), (10 * MIB, 50 * MIB))
SOCKET_BUFFERS = (None, 32 * KIB)
IN_FLIGHT = (1, 5, 50)
BATCH_BYTES = (200, 16 * KIB, 700 * KIB)
BATCHES = {size: record_batch.single(bytes(size), int(time.time() * 1000)) for size in BATCH_BYTES}
CONNECTIONS_MAX = 128


def connect(address, buffer_bytes):
    connection = raw.Connection(address)
    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF) if buffer_bytes else ():
        connection.socket.setsockopt(socket.SOL_SOCKET, option, buffer_bytes)
    return connection


def fill(address):
    connection = raw.Connection(address)
    names = [*TOPICS, "written"]
    assert not any(raw.create_topics(connection, [(name, 2) for name in names]))
    for topic, partition in itertools.product(names, (0, 1)):

        def is_led(topic=topic, partition=partition):
            found = fetching.fetch(connection, {(topic, partition): 0}, wait_ms=0)
            return found[topic, partition].error == 0

        lib.wait_until(is_led, f"a leader of {topic}")
        count, size = TOPICS.get(topic, (0, 0))
        for _ in range(count):
            assert raw.produce(connection, topic, partition, BATCHES[size])[0] == 0


def has_waited(began):
    return time.monotonic() - began >= 0.95 * WAIT_MS / 1000


def fetch_waits(address, topic, partitions, limits, buffer_bytes=None, in_flight=1):
    """Whether the first of the requests in flight waits. The others follow it without a wait."""
    connection = connect(address, buffer_bytes)
    offsets = {(topic, partition): 0 for partition in range(partitions)}
    began = time.monotonic()
    for wait_ms in [WAIT_MS] + [0] * (in_flight - 1):
        fetching.send_fetch(connection, offsets, wait_ms=wait_ms, **limits)
    # The clock stops at the response's first byte, so that a small buffer is not taken for a wait.
    connection.socket.recv(1, socket.MSG_PEEK)
    waited = has_waited(began)
    for _ in range(in_flight):
        assert not any(found.error for found in fetching.receive_fetch(connection).values())
    connection.close()
    return waited


def produce_waits(address, size, buffer_bytes, in_flight):
    """Whether any of the requests in flight has timed out."""
    connection = connect(address, buffer_bytes)
    topics = raw.array([raw.text("written") + raw.array([raw.i32(0) + raw.blob(BATCHES[size])])])
    for _ in range(in_flight):
        connection.send(raw.PRODUCE, 7, raw.text(None) + raw.i16(-1) + raw.i32(WAIT_MS) + topics)
    errors = []
    for _ in range(in_flight):
        answer = connection.receive()
        answer.i32(), answer.text(), answer.i32(), answer.i32()
        errors.append(answer.i16())
    connection.close()
    return any(errors)


def groups_of_cases():
    """Each case is a function with its arguments after the address. A group runs side by side."""
    limited = []
    for topic, partitions, bytes_min, maximums, is_committed in itertools.product(
        TOPICS, (1, 2), MINIMUMS, MAXIMUMS, (False, True)
    ):
        limits = dict(zip(("partition_bytes_max", "bytes_max"), maximums, strict=True))
        limits |= {"bytes_min": bytes_min, "is_committed": is_committed}
        limited.append((fetch_waits, topic, partitions, limits))
    sockets = list(itertools.product(SOCKET_BUFFERS, IN_FLIGHT))
    fetches = itertools.product(("trickle", "backlog"), sockets)
    return [
        limited,
        [(fetch_waits, topic, 1, {"bytes_min": MIB}, *tuning) for topic, tuning in fetches],
        [(produce_waits, size, *tuning) for size in BATCH_BYTES for tuning in sockets],
    ]


def outcomes_of(broker):
    try:
        broker.start()
        fill(broker.bootstrap)
        outcomes = []
        for cases in groups_of_cases():
            with ThreadPoolExecutor(CONNECTIONS_MAX) as pool:
                outcomes += pool.map(lambda case: case[0](broker.bootstrap, *case[1:]), cases)
        return outcomes
    finally:
        broker.kill()


def main():
    parser = argparse.ArgumentParser("scripts/test tuning", description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, help="uringlog's binary")
    binary = parser.parse_args().binary
    settings = (f"log.segment.bytes={SEGMENT_BYTES}",)
    cases = list(itertools.chain(*groups_of_cases()))
    failed = 0
    with tempfile.TemporaryDirectory() as work:
        expected = outcomes_of(server.StockKafka(Path(work, "kafka"), 1, settings))
        assert any(expected) and not all(expected), "some of Kafka's requests wait, and some do not"
        for shards in (1, 2):
            ours = server.Broker(Path(work, str(shards)), binary, "auto", "device", shards, settings)
            for case, kafka, found in zip(cases, expected, outcomes_of(ours), strict=True):
                if found != kafka:
                    failed += 1
                    waiter = "uringlog" if found else "Kafka"
                    print(f"FAILED: only {waiter} waits: {shards} shards, {case[1:]}")
    print(f"{2 * len(cases) - failed} passed, {failed} failed")
    return int(failed > 0)


if __name__ == "__main__":
    lib.main(main)
