"""Writes without a pause while a case moves leaders, and checks afterwards what they left."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

from system.cluster.readers import Reader
from system.cluster.writers import Writer
from system.support import lib


class SteadyLoad:
    """One idempotent writer with acks=all for each partition of a new topic. Any error but those
    that clients retry fails the case."""

    def __init__(self, cluster, topic, pause_s=0.005):
        self.cluster, self.admin, self.topic = cluster, cluster.admin, topic
        self.pause_s = pause_s
        self.acknowledged = [[] for _ in self.admin.partitions(topic)]
        self.is_over = threading.Event()
        self.pool = ThreadPoolExecutor(len(self.acknowledged))
        self.jobs = []

    def __enter__(self):
        self.jobs = [self.pool.submit(self.write, it) for it in range(len(self.acknowledged))]
        self.wait_for_progress()
        return self

    def __exit__(self, failure, *_):
        self.is_over.set()
        self.pool.shutdown(wait=not failure)
        if not failure:
            self.check()

    def leader(self, index):
        return self.admin.address(self.admin.partitions(self.topic)[index].leader)

    def write(self, index):
        writer = Writer(self.admin, self.topic, self.leader)
        writer.become_idempotent()
        for number in itertools.takewhile(
            lambda _: not self.is_over.wait(self.pause_s), itertools.count()
        ):
            value = b"%d" % number
            self.acknowledged[index].append((writer.write(index, [value]), value))

    def wait_for_progress(self):
        """Until each writer has had a batch acknowledged that it sent after this call."""
        wanted = [len(it) + 2 for it in self.acknowledged]

        def have_gone_on():
            for job in (it for it in self.jobs if it.done()):
                job.result()
            return all(len(it) >= n for it, n in zip(self.acknowledged, wanted, strict=True))

        lib.wait_until(have_gone_on, "the writers to go on")

    def check(self):
        """The log is what was acknowledged, at these offsets, and is the same everywhere."""
        for job in self.jobs:
            job.result()
        partitions = self.admin.wait_for_isr(self.topic)
        for index, written in enumerate(self.acknowledged):
            leader = self.cluster.leader(partitions[index])
            end = self.admin.offset(self.topic, index)
            assert Reader(self.topic, index).read_to(leader, end) == written, f"partition {index}"
        self.cluster.wait_until_equal(self.topic)
