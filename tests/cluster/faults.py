"""Kills, pauses, restarts and elections under load, and then the check of the history.

uringlog does not lead, so it must never be left as the only complete replica. Hence a round harms
one Apache node at most, and begins only when both Apache brokers are in every ISR.
"""

import contextlib
import random
import re
import time
from collections import Counter

import history
import replicas
from cluster import SESSION_MS
from workload import Workload, name_of

BELOW_HIGH_WATERMARK = "below the high watermark"
# As uringlog says it, and as Apache Kafka does.
TRUNCATED = "to match its leader|Truncating to offset"
# Most of these faults make the follower truncate. A run in which so many did not has tested little.
DIVERGENCES_WITHOUT_TRUNCATION_MAX = 10
# The controller looks for silent brokers about once a second.
PAUSE_S = SESSION_MS / 1000 + 1.5
# What happens to an Apache node, and what to the follower meanwhile. Every run begins with these.
FIRST_ROUNDS = (("diverge", None), ("kill", "kill"), ("elect", None), ("diverge", "pause"))
TO_APACHE = ("kill", "pause", "restart", "diverge", "diverge", "elect", "controller", None)
TO_FOLLOWER = ("kill", "kill", "pause", "restart", None, None)


class Loop:
    """A fault is a method that does the harm, and returns the function that ends it."""

    def __init__(self, cluster, node, seed):
        self.cluster, self.admin, self.node = cluster, cluster.admin, node
        self.chance = random.Random(seed)
        # In the last partition the follower is elected when broker 1 fails.
        self.assignment = [[1, 2, node.id], [2, 1, node.id], [1, node.id, 2]]
        self.topic = cluster.topic(self.assignment, {"segment.bytes": 1 << 20})
        self.workload = Workload(cluster, self.topic, node, seed)
        self.counts = Counter()

    def rounds(self, seconds):
        deadline = time.monotonic() + seconds
        yield from FIRST_ROUNDS
        while time.monotonic() < deadline:
            yield self.chance.choice(TO_APACHE), self.chance.choice(TO_FOLLOWER)

    def play(self, to_apache, to_follower):
        victim = self.chance.choice(self.cluster.brokers)
        if to_apache == "controller":
            victim, to_apache = self.cluster.controllers[0], self.chance.choice(["kill", "pause"])
        ends = []
        for fault, node in ((to_apache, victim), (to_follower, self.node)):
            delay = self.chance.random()
            if fault:
                time.sleep(delay)
                harmed = self.node if fault == "elect" else node
                print(f"  {time.strftime('%T')} {fault}: {harmed}", flush=True)
                self.counts[fault] += 1
                ends.append(getattr(self, fault)(node))
        time.sleep(self.chance.random())
        for end in ends:
            end()
        self.heal(is_whole=self.chance.random() < 0.7)

    def heal(self, is_whole):
        """Unless it `is_whole`, the next fault may hit the follower while it catches up."""
        self.cluster.restore()
        self.node.wait_until_ready()
        members = {1, 2, self.node.id} if is_whole else {1, 2}
        for broker in self.cluster.brokers:
            view = self.admin.through(broker.address)
            view.wait_for(self.topic, lambda it: members <= set(it.isr), f"{members} in the ISR")

    def kill(self, node):
        assert node.is_running(), f"{node} has ended by itself"
        node.kill()
        return node.launch

    def pause(self, node):
        node.pause()
        until = time.monotonic() + PAUSE_S

        def end():
            time.sleep(max(0, until - time.monotonic()))
            node.resume()

        return end

    def restart(self, node):
        node.terminate()

        def end():
            assert node.wait_for_end() == node.STOPPED, f"{node} has not stopped in order"
            node.launch()

        return end

    def diverge(self, node):
        """Elects a broker that has just missed some records, which the other two must give up."""
        self.prefer(3 - node.id)
        self.workload.wait_for_progress()
        node.pause()
        # The first records may still reach it, as the answer to a fetch that it has left behind.
        with contextlib.suppress(TimeoutError):
            for _ in range(3):
                self.workload.wait_for_progress(["unsafe"], seconds=1)
        self.prefer(node.id)
        time.sleep(0.2)
        node.resume()
        return self.reorder

    def elect(self, _):
        """Elects the follower, which has to give the partitions up."""
        self.prefer(self.node.id)
        return self.reorder

    def prefer(self, first):
        orders = [sorted(ids, key=lambda it: it != first) for ids in self.assignment]
        self.admin.reassign(self.topic, orders)
        self.admin.try_to_elect(self.topic)

    def reorder(self):
        self.admin.reassign(self.topic, self.assignment)
        self.admin.try_to_elect(self.topic)


def join(cluster, **flags):
    """A node that logs its truncations."""
    return cluster.join(**flags, **{"log-level": "info"})


def run(cluster, node, seconds, seed):
    """`node` has joined the cluster. Raises an error if anything does not hold."""
    loop = Loop(cluster, node, seed)
    with loop.workload as workload:
        workload.wait_for_progress()
        for faults in loop.rounds(seconds):
            loop.play(*faults)
            workload.wait_for_progress()
        loop.heal(is_whole=True)
    cluster.wait_until_equal(loop.topic, node)
    folders = [node.folder(loop.topic, index) for index in workload.indexes]
    workload.read_to_the_end([replicas.batches(it)[-1].last + 1 for it in folders])
    for broker in cluster.brokers:
        cluster.wait_until_equal(loop.topic, broker)
    assert node.stop() == node.STOPPED, f"{node} has not stopped in order"
    found, logs = [], {}
    for index, folder in enumerate(folders):
        log = replicas.batches(folder)
        found += replicas.epoch_faults(log, replicas.epoch_entries(folder))
        records = (it for batch in log if not batch.is_control for it in batch.records())
        logs[index] = {offset: name_of(value) for offset, _, value in records}
    found += history.violations(workload.history, logs)
    found += [line for line in node.said(0).splitlines() if BELOW_HIGH_WATERMARK in line]
    truncations = len(re.findall(TRUNCATED, node.said(0)))
    report(loop, workload.history, truncations)
    assert truncations or loop.counts["diverge"] <= DIVERGENCES_WITHOUT_TRUNCATION_MAX
    assert not found, "\n".join([f"{len(found)} violations, seed {seed}:", *found[:20]])


def report(loop, seen, truncations):
    faults = ", ".join(f"{count} {name}" for name, count in sorted(loop.counts.items()))
    outcomes = Counter(it.outcome for it in seen.transactions)
    print(
        f"  {loop.counts.total()} faults ({faults}), {truncations} truncations at {loop.node}\n"
        f"  {sum(it.acked_at is not None for it in seen.writes)} records acknowledged, "
        f"{outcomes[history.COMMITTED]} commits, {outcomes[history.ABORTED]} aborts, "
        f"{sum(map(len, seen.reads.values()))} records read by {len(seen.reads)} readers"
    )
