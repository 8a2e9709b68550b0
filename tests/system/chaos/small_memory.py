"""`scripts/test chaos --memory MIB`: the same load in a memory cgroup, with more on top.

The data lies on an ext4 of its own, which is frozen again and again, so that writes stall. Sixteen
further producers send batches of nearly 1 MB, and one writes a compacted topic with more keys than
the cleaner's map holds. The kernel must never kill the server, and each key must keep its last value.
Needs root and loop devices.
"""

import multiprocessing
import os
import random
import re
import subprocess
import threading

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from system.support import reading
from system.support.cgroups import MemoryGroup, patiently

DISK_BYTES = 4 << 30
# Seconds that the disk works, and that it stalls.
WORKING_S, STALLED_S = (10, 25), (4, 10)
BULK_PRODUCERS, BULK_BYTES = 16, 900_000
KEYS, KEYS_PER_SECOND = 300_000, 5_000
DRAIN_S = 180
CLIENT = {"log_level": 0, "reconnect.backoff.max.ms": 500}
PRODUCER = {**CLIENT, "enable.idempotence": True, "message.timeout.ms": 600_000}
SETTINGS = ("log.cleaner.backoff.ms=500", "log.retention.check.interval.ms=1000",
            "log.initial.task.delay.ms=0", "log.segment.delete.delay.ms=0")
TOPICS = [
    ("bulk", 4, {"segment.bytes": "20000000", "retention.bytes": "40000000"}),
    ("compacted", 1, {"cleanup.policy": "compact", "segment.bytes": "4000000"}),
]


def produce(bootstrap, ends, sent):
    """Writes both topics until `ends` is set. `sent` gets the number of keyed records, if all
    records were acknowledged."""
    *bulk, keyed = (Producer({"bootstrap.servers": bootstrap, **PRODUCER})
                    for _ in range(BULK_PRODUCERS + 1))
    value, count, failures = os.urandom(BULK_BYTES), 0, []

    def delivered(error, _):
        if error is not None:
            failures.append(error)

    while not ends.wait(1):
        for producer in bulk:
            if len(producer) < 8:
                producer.produce("bulk", value, on_delivery=delivered)
            producer.poll(0)
        for _ in range(KEYS_PER_SECOND if len(keyed) < 10 * KEYS_PER_SECOND else 0):
            keyed.produce("compacted", str(count), str(count % KEYS), on_delivery=delivered)
            count += 1
        keyed.poll(0)
    left = sum(producer.flush(DRAIN_S) for producer in [keyed, *bulk])
    if left or failures:
        print(f"  {left} records were not acknowledged; failures: {failures[:3]}")
    else:
        sent.value = count


class Pressure:
    """The cgroup, the disk and the further load."""

    def __init__(self, broker, mib, undo):
        self.broker, self.undo, self.stalls = broker, undo, 0
        self.ends, self.sent = multiprocessing.Event(), multiprocessing.Value("q", -1)
        self.group = MemoryGroup(mib)
        undo.callback(self.group.remove)
        broker.data.mkdir(parents=True)
        image = broker.work / "disk"
        with image.open("wb") as file:
            file.truncate(DISK_BYTES)
        subprocess.run(["mkfs.ext4", "-qF", image], check=True)
        subprocess.run(["mount", "-o", "loop", image, broker.data], check=True)
        undo.callback(patiently, ["umount", broker.data])
        undo.callback(broker.kill)
        broker.wrapper, broker.verbosity = self.group.wrapper, 1
        broker.settings += SETTINGS
        self.producer = multiprocessing.Process(
            target=produce, args=(broker.bootstrap, self.ends, self.sent))
        self.staller = threading.Thread(target=self.stall)

    def start(self):
        admin = AdminClient({"bootstrap.servers": self.broker.bootstrap, **CLIENT})
        topics = [NewTopic(name, count, 1, config=config) for name, count, config in TOPICS]
        for made in admin.create_topics(topics).values():
            made.result(30)
        self.producer.start()
        self.undo.callback(self.producer.kill)
        self.staller.start()
        self.undo.callback(self.staller.join)
        self.undo.callback(self.ends.set)

    def stall(self):
        while not self.ends.wait(random.uniform(*WORKING_S)):
            subprocess.run(["fsfreeze", "--freeze", self.broker.data], check=True)
            self.ends.wait(random.uniform(*STALLED_S))
            subprocess.run(["fsfreeze", "--unfreeze", self.broker.data], check=True)
            self.stalls += 1

    def check(self, report):
        """Ends the stalls and the further load, and checks what became of them."""
        self.ends.set()
        self.staller.join()
        self.producer.join()
        report.equal("kills for lack of memory", self.group.kills(), 0)
        sent = self.sent.value
        if report.check("all further records acknowledged", sent >= 0):
            wanted = {it % KEYS: it for it in range(max(sent - KEYS, 0), sent)}
            messages = reading.committed(self.broker.bootstrap, {"compacted": 1}, DRAIN_S)
            newest = {int(it.key()): int(it.value()) for it in messages}
            report.check("each key has its last value", newest == wanted)
        rounds = len(re.findall(r"cleaned from .*compacted-0", self.broker.log.read_text()))
        report.step(f"{self.stalls} stalls, {sent} keyed records, {rounds} rounds of compaction")
        report.check("the disk stalled and the cleaner worked", self.stalls > 0 and rounds > 0,
                     "run it for longer")
