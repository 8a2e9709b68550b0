"""Kafka's Java producer and librdkafka, sending as fast as they can while servers stop in order.

Each producer is a process that takes numbered lines, and retries without a limit. Afterwards the
topic must have every number once. As a program, this file is librdkafka's producer:

  full_load.py BOOTSTRAP TOPIC idempotent|plain
"""

import itertools
import subprocess
import sys
import tempfile
import threading
from collections import defaultdict

from confluent_kafka import (
    KafkaException,
    Producer,
)

from system.support import history, lib, locked, reading

JAVA, IDEMPOTENT, PLAIN = "java", "idempotent", "plain"
IDEMPOTENT_KINDS, ALL_KINDS = (JAVA, IDEMPOTENT), (JAVA, IDEMPOTENT, PLAIN)
PADDING = b"x" * 1000
# Small batches keep all five requests in flight.
COMMON = {"acks": "all", "linger.ms": 0, "batch.size": 16384, "reconnect.backoff.max.ms": 200}
OF_JAVA = {"retries": 2**31 - 1, "buffer.memory": 1 << 20, "request.timeout.ms": 60_000}
OF_JAVA |= {"delivery.timeout.ms": 900_000, "max.block.ms": 900_000}
OF_LIBRDKAFKA = {"message.timeout.ms": 900_000, "queue.buffering.max.kbytes": 1024, "log_level": 3}


def command_of(kind, bootstrap, topic):
    if kind != JAVA:
        return lib.python("support.full_load", bootstrap, topic, kind)
    settings = [f"--command-property={name}={it}" for name, it in (COMMON | OF_JAVA).items()]
    where = ["--bootstrap-server", bootstrap, "--topic", topic, *locked.java()]
    return [lib.KAFKA, "console-producer", *where, *settings]


class Sender:
    """One producer, and the thread that feeds it."""

    def __init__(self, kind, bootstrap, topic):
        self.kind, self.sent, self.is_over = kind, 0, False
        self.log = tempfile.TemporaryFile()  # noqa: SIM115 - it lives as long as the process
        command = ["setpriv", "--pdeathsig", "KILL", *command_of(kind, bootstrap, topic)]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=self.log, stderr=self.log
        )
        self.thread = threading.Thread(target=self.feed, daemon=True)
        self.thread.start()

    def feed(self):
        try:
            with self.process.stdin as lines:
                while not self.is_over:
                    lines.write(b"%s %d %s\n" % (self.kind.encode(), self.sent, PADDING))
                    self.sent += 1
        except BrokenPipeError:
            pass

    def failure(self):
        """Java's console producer only logs a record that has failed."""
        self.log.seek(0)
        said = self.log.read().decode(errors="replace")
        if self.process.poll() or (self.kind == JAVA and "ERROR" in said):
            return f"the {self.kind} producer has failed: {said[-2000:]}"
        return None


class FullLoad:
    """For a `with` statement, at whose end the topic is checked. `kinds` may leave out PLAIN, the
    producer without idempotence: Apache Kafka makes no promise for it."""

    # More lines than a pipe and a producer's buffer hold, so some have been acknowledged.
    PROGRESS = 3000

    def __init__(self, bootstrap, topic, kinds=ALL_KINDS):
        self.bootstrap, self.topic = bootstrap, topic
        self.senders = [Sender(it, bootstrap, topic) for it in kinds]

    def __enter__(self):
        return self

    def __exit__(self, failure, *_):
        try:
            if not failure:
                self.finish()
        finally:
            for it in self.senders:
                it.process.kill()
                it.process.wait()

    def require_no_failure(self):
        for it in self.senders:
            assert not (failure := it.failure()), failure

    def wait_for_progress(self):
        wanted = [(it, it.sent + self.PROGRESS) for it in self.senders]

        def have_gone_on():
            self.require_no_failure()
            return all(count <= it.sent for it, count in wanted)

        lib.wait_until(have_gone_on, "the producers to go on")

    def finish(self):
        for it in self.senders:
            it.is_over = True
        for it in self.senders:
            it.process.wait(lib.DEADLINE_S)
            it.thread.join()
        self.require_no_failure()
        stored = self.read()
        faults = [line for it in self.senders for line in violations(it, stored[it.kind])]
        assert not faults, "\n".join([f"{len(faults)} violations", *faults[:20]])

    def read(self):
        """By producer and partition: the numbers in the order of their offsets."""
        stored = defaultdict(lambda: defaultdict(list))
        for message in reading.committed(self.bootstrap, {self.topic: None}):
            kind, number, _ = message.value().split()
            stored[kind.decode()][message.partition()].append(int(number))
        return stored


def violations(sender, partitions):
    numbers = sorted(itertools.chain.from_iterable(partitions.values()))
    yield from history.wrong_sequence(sender.kind, numbers, range(sender.sent))
    for found in partitions.values() if sender.kind != PLAIN else []:
        yield from history.wrong_sequence(sender.kind, found, sorted(found))


def produce(bootstrap, topic, kind):
    def delivered(error, _):
        if error:
            raise KafkaException(error)

    settings = {"bootstrap.servers": bootstrap, "enable.idempotence": kind == IDEMPOTENT}
    settings |= {"on_delivery": delivered, "delivery.report.only.error": True}
    producer = Producer(settings | COMMON | OF_LIBRDKAFKA | locked.rdkafka())
    for line in sys.stdin.buffer:
        while True:
            try:
                producer.produce(topic, line.rstrip())
                break
            except BufferError:
                producer.poll(0.005)
    return producer.flush()


if __name__ == "__main__":
    lib.main(lambda: produce(*sys.argv[1:]))
