"""Produces to a queue and consumes it without a pause while a case moves its roles.

Raw consumers give the history for the rules. Java's share consumer and librdkafka's each have a
group of their own, and must get every record. As a program, this file is librdkafka's consumer:

  queue_load.py BOOTSTRAP TOPIC GROUP
"""

import math
import random
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager

import confluent_kafka

from system.cluster import share_consumers
from system.cluster.admin import checked, patiently
from system.cluster.coordination import new_key
from system.cluster.queues import PATIENT, Queue, configure_group
from system.cluster.steady import SteadyLoad
from system.support import history, lib, share_history
from system.support.nodes import Apache
from system.support.share_load import ShareLoad

SETTINGS = PATIENT | share_consumers.SETTINGS


class LibraryConsumer:
    """A process that prints the partition and the value of each record."""

    def __init__(self, queue, kind):
        self.kind, cluster, group = kind, queue.cluster, new_key()
        configure_group(cluster, group, share_consumers.SETTINGS)
        command = lib.python("cluster.queue_load", cluster.bootstrap, queue.topic, group)
        if kind == "java":
            command = [lib.KAFKA, "console-share-consumer", "--bootstrap-server", cluster.bootstrap]
            command += ["--topic", queue.topic, "--group", group]
            command += ["--formatter-property", "print.partition=true"]
        self.output, self.log = (cluster.work / f"{group}.{it}" for it in ("out", "log"))
        with self.output.open("wb") as output, self.log.open("wb") as log:
            command = ["setpriv", "--pdeathsig", "KILL", *command]
            self.process = subprocess.Popen(command, stdout=output, stderr=log)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def wait_for(self, logs):
        lines = {b"Partition:%d\t%s" % (at.index, it) for at in logs for it in logs[at].values()}

        def has_all():
            assert self.process.poll() is None, f"{self.kind}: {self.log.read_text()[-2000:]}"
            return lines <= set(self.output.read_bytes().splitlines())

        lib.wait_until(has_all, f"{self.kind} to print all records to {self.output}", pause=0.3)


class QueueLoad:
    def __init__(self, cluster):
        self.queue = Queue(cluster, partitions=2, settings=SETTINGS)
        self.writers = SteadyLoad(cluster, self.queue.topic, pause_s=0.03)
        self.consumers = ShareLoad(self.queue.group, self.route, seed=1)
        self.libraries, self.faults = [], []

    @contextmanager
    def fault(self):
        """Within this block, and until the consumers go on, a leader may forget its locks."""
        began = time.monotonic()
        yield
        self.wait_for_progress()
        self.faults.append((began, time.monotonic()))

    @contextmanager
    def running(self):
        """The rules are checked at the end."""
        queue, attempts = self.queue.join(), self.consumers.attempts
        with ExitStack() as stack:
            stack.enter_context(self.consumers)
            for kind in ("java", "librdkafka"):
                self.libraries.append(stack.enter_context(LibraryConsumer(queue, kind)))
            with self.writers:
                self.wait_for_progress()
                yield
            logs = self.logs()
            for it in self.libraries:
                it.wait_for(logs)
            lib.wait_until(lambda: not any(share_history.skipped(attempts, logs)), "all records")
            # An Apache leader may store a wrong count when acknowledgements overlap.
            if not any(isinstance(it, Apache) for it in queue.cluster.brokers):
                lib.wait_until(lambda: set(queue.lags().values()) == {0}, "a lag of 0", pause=0.3)
        history.require(
            share_consumers.violations(queue.cluster, queue.group, attempts, logs, self.faults)
        )
        print(f"  {len(attempts)} deliveries; error codes: {dict(self.consumers.errors)}")

    def route(self):
        queue = self.queue
        leaders = list(map(queue.cluster.leader, queue.admin.partitions(queue.topic)))
        if not (leader := random.choice(leaders)):
            raise ConnectionError("the partition has no leader")
        return leader.address, [it for it in queue.partitions if leaders[it.index] is leader]

    def logs(self):
        return {it: dict(self.writers.acknowledged[it.index]) for it in self.queue.partitions}

    def wait_for_progress(self):
        """Waits until all consumers have had new records. The member must still be known."""
        since, queue = time.monotonic(), self.queue
        self.writers.wait_for_progress()
        logs = self.logs()

        def have_gone_on():
            new = (it for it in self.consumers.attempts if since < it.asked_at)
            return {it.partition for it in new if it.confirmed_at < math.inf} == logs.keys()

        lib.wait_until(have_gone_on, "an acknowledgement in each partition", pause=0.2)
        for it in self.libraries:
            it.wait_for(logs)
        patiently(lambda: checked(queue.member.heartbeat()))
        assert len(queue.member.assigned) == len(queue.partitions), queue.member.assigned


def consume(bootstrap, topic, group):
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "reconnect.backoff.max.ms": 500}
    consumer = confluent_kafka.ShareConsumer(settings)
    consumer.subscribe([topic])
    while True:
        for it in consumer.poll(0.5):
            if it.error():
                raise confluent_kafka.KafkaException(it.error())
            print(f"Partition:{it.partition()}\t{it.value().decode()}", flush=True)


if __name__ == "__main__":
    lib.main(lambda: consume(*sys.argv[1:]))
