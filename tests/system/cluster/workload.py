"""The clients of a plain and a compacted topic, each on a thread, and their history."""

import contextlib
import math
import threading
import time
import traceback
from collections import namedtuple

from system.cluster import share_consumers
from system.cluster.clients import (
    ClassicMember,
    Consumer,
    ConsumerMember,
    Producer,
    Transactor,
    Updater,
    Watcher,
)
from system.cluster.queues import configure_group
from system.support.history import FETCHED, History

Known = namedtuple("Known", "leader epoch replicas")
# What a client's pauses shrink to while a fault begins, so that the fault meets requests in flight.
HURRIED = 0.04
# What they grow to while the run saves CPU time.
RESTING = 5
LARGE_ONE_IN = 500
# How long a broker may need to learn what the controllers have decided without it.
CATCHING_UP_S = 15


class Workload:
    # Where there are ACLs, they decide each request of this user.
    USER = "guest"

    def __init__(self, cluster, topic, compacted, seed):
        self.cluster, self.topic, self.compacted, self.seed = cluster, topic, compacted, seed
        self.history = History()
        self.known = {
            name: [Known(it.replicas[0], 0, it.replicas) for it in cluster.admin.partitions(name)]
            for name in (topic, compacted)
        }
        self.indexes = range(len(self.known[topic]))
        self.large_one_in = LARGE_ONE_IN
        self.hurries_until, self.scale = 0, 1
        self.stale_until = {}
        self.is_over = False
        self.changed = threading.Condition()
        self.failures = []
        kinds = ("idempotent", "plain", "unsafe")
        self.writers = [Producer(self, kind, index) for kind in kinds for index in self.indexes]
        self.updater, self.watcher = Updater(self), Watcher(self)
        self.transactors = [Transactor(self, 1), Transactor(self, 2)]
        members = [ClassicMember(self, "classic"), ConsumerMember(self, "consumer")]
        self.committers = [*self.transactors, *members]
        self.consumers = [Consumer(self, it) for it in ("leader", "replica", "replica, committed")]
        self.share_group, self.attempts = f"{topic}-share", []
        configure_group(cluster, self.share_group, share_consumers.SETTINGS)
        self.share_consumers = [share_consumers.ShareConsumer(self, it) for it in (1, 2)]
        self.clients = [*self.writers, *self.committers, *self.consumers, *self.share_consumers]
        self.clients += [self.updater, self.watcher]
        self.threads = []

    def add_consumer(self, consumer):
        self.consumers.append(consumer)
        self.clients.append(consumer)

    def start(self):
        self.threads = [
            threading.Thread(target=self.drive, args=[it], daemon=True) for it in self.clients
        ]
        for thread in self.threads:
            thread.start()

    def drive(self, client):
        try:
            while not self.is_over:
                began = time.monotonic()
                client.step()
                client.done_at = began
                self.pause(client)
        except Exception:  # noqa: BLE001 - the main thread reports it
            self.failures.append(f"{client.name}, {client.last_request}: {traceback.format_exc()}")

    def pause(self, client, share=1):
        scale = HURRIED if time.monotonic() < self.hurries_until else self.scale
        with self.changed:
            if not self.is_over:
                self.changed.wait(client.chance.uniform(0, 2) * client.PAUSE_S * scale * share)

    def rest(self):
        self.scale = RESTING

    def hurry(self, seconds):
        with self.changed:
            self.hurries_until, self.scale = time.monotonic() + seconds, 1
            self.changed.notify_all()

    @contextlib.contextmanager
    def stale(self, node):
        """While the node hears nothing from the controllers."""
        self.stale_until[node.address] = math.inf
        yield
        self.stale_until[node.address] = time.monotonic() + CATCHING_UP_S

    def may_be_stale(self, address):
        return time.monotonic() < self.stale_until.get(address, 0)

    def end(self):
        with self.changed:
            self.is_over = True
            self.changed.notify_all()

    def has_ended(self):
        return not any(it.is_alive() for it in self.threads)

    def have_gone_on(self, since):
        """Whether every client has completed a step that it began after that time."""
        return all(it.done_at > since for it in self.clients)

    def learn(self, topic, index, leader, epoch, replicas):
        if epoch >= self.known[topic][index].epoch and leader >= 0:
            self.known[topic][index] = Known(leader, epoch, replicas)

    def leader(self, topic, index):
        return self.cluster.node(self.known[topic][index].leader)

    def replicas(self, index):
        return self.known[self.topic][index].replicas

    def read_to_the_end(self, ends):
        """The consumers catch up, and new ones read the committed records of every replica."""
        for index, partition in enumerate(self.cluster.admin.partitions(self.topic)):
            self.learn(self.topic, index, partition.leader, partition.epoch, partition.replicas)
        for consumer in self.consumers:
            for index, end in enumerate(ends):
                consumer.read_to(index, consumer.source(index), end)
        for place in range(max(len(it.replicas) for it in self.known[self.topic])):
            consumer = Consumer(self, f"replica {place} in the list, committed, afterwards")
            for index, end in enumerate(ends):
                ids = self.replicas(index)
                consumer.read_to(index, self.cluster.node(ids[place % len(ids)]), end)

    def fetch_last_offsets(self, patiently):
        for client in self.committers:

            def fetch(client=client):
                client.addresses.clear()
                return client.fetch_offset(client.group)

            client.offsets.append((FETCHED, patiently(fetch)))

    def describe(self):
        now = time.monotonic()
        for it in self.clients:
            done = f"began {now - it.done_at:.0f} s ago" if it.done_at else "has not ended"
            yield f"{it.name}: its last whole step {done}; last error: {it.last_error}"
