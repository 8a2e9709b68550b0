"""The faults of the history checker, and which of them may overlap.

A fault is a method that does the harm, waits, and undoes it. Those of one round run side by side.
"""

import contextlib
import random
import shutil
import time
from collections import namedtuple

from system.cluster import replicas, storm
from system.cluster.admin import checked, patiently
from system.cluster.cluster import LAG_MS, SESSION_MS
from system.cluster.coordination import Transactor
from system.cluster.hosts import CLIENTS
from system.cluster.readers import stable_offsets, values_at
from system.cluster.workload import LARGE_ONE_IN
from system.support import history, lib
from system.support.full_load import ALL_KINDS, IDEMPOTENT_KINDS, FullLoad
from system.support.nodes import Uringlog
from system.support.sharing import STATE_TOPIC

BELOW_HIGH_WATERMARK = "below the high watermark"
# A leader looks for slow followers twice in the lag time, the controller for silent brokers about
# once a second.
LONG_S = max(1.5 * LAG_MS, SESSION_MS + 1000) / 1000 + 1
FACTOR = 3
# A cancelled reassignment that has ended already, or whose end would need an unclean election.
NOT_CANCELLED = (85, 39)

# These begin in a whole cluster, and have a round to themselves. After a timeout, which other
# faults cause, client libraries may send a stored batch anew.
ALONE = ("restart_under_load", "wipe_among_kills", "producer_storm")
OF_ALL_BROKERS = ("kill_all", "rolling_restart", *ALONE)
OF_A_PROCESS = ("kill", "restart", "pause", "wipe", "lose_folders", "damage", "full_disk")
OF_THE_NETWORK = ("isolate", "unplug", "cut_from_brokers", "cut_from_controllers", "one_way")
OF_THE_ROLES = ("reassign", "cancel", "elect", "diverge")
OF_THE_CONTROLLER = ("failover",)
ALL = (*OF_ALL_BROKERS, *OF_A_PROCESS, *OF_THE_NETWORK, *OF_THE_ROLES, *OF_THE_CONTROLLER)
# With min.insync.replicas=2 one replica may lose its data. The controller takes every broker that
# was killed for such a one, and if none is left it elects the last leader, even an empty one.
# So only `wipe_among_kills` has both.
LOSSES, KILLS = {"wipe", "lose_folders", "damage", "wipe_among_kills"}, {"kill", "kill_all"}
# An Apache broker ends on a full disk, serves damage, leads with an empty log, and has no limit on
# producers.
ONLY_OF_URINGLOG = ("full_disk", "damage", "wipe_among_kills", "producer_storm")

Step = namedtuple("Step", "fault broker delay seed")


def may_overlap(one, other):
    if one in ALONE or other in ALONE:
        return False
    if one in OF_ALL_BROKERS or other in OF_ALL_BROKERS:
        return not {one, other} <= {*OF_ALL_BROKERS, *OF_A_PROCESS}
    if one in LOSSES or other in LOSSES:
        return not {one, other} <= LOSSES | KILLS
    return not one == other == "failover"


def rounds(brokers, seed, names=ALL):
    """Lists of steps, each with a broker of its own. Every fault leads a round before any leads a
    second. Apache brokers are seldom the victims, since a start costs ten seconds of CPU."""
    chance = random.Random(seed)
    uringlogs = [it for it in brokers if isinstance(it, Uringlog)]
    names = [it for it in names if it not in ONLY_OF_URINGLOG or uringlogs]
    while True:
        for first in chance.sample(names, len(names)):
            steps = []
            others = [it for it in names if it not in (*OF_ALL_BROKERS, *LOSSES)]
            for fault in [first, *chance.choices(others, k=chance.randrange(3) if others else 0)]:
                pool = uringlogs if fault in ONLY_OF_URINGLOG else brokers + uringlogs * 2
                pool = [it for it in pool if all(it is not step.broker for step in steps)]
                if pool and all(may_overlap(fault, it.fault) for it in steps):
                    delay = chance.uniform(0, 5) if steps else 0
                    steps.append(Step(fault, chance.choice(pool), delay, chance.getrandbits(32)))
            yield steps


class Fault:
    """`run.until` waits for a condition, and fails if anything else has failed meanwhile."""

    def __init__(self, run, step):
        self.cluster, self.workload, self.until = run.cluster, run.workload, run.until
        self.admin, self.network = run.cluster.admin, run.cluster.network
        self.step, self.broker = step, step.broker
        self.chance = random.Random(step.seed)
        self.topics, self.counts, self.settle = run.topics, run.counts, run.settle
        self.has_apache_brokers = run.has_apache_brokers
        self.other_brokers = [it.id for it in run.cluster.brokers if it is not step.broker]
        self.controllers = [it.id for it in run.cluster.controllers]

    def say(self, text):
        print(f"  {time.strftime('%T')} {self.step.fault}: {text}\n", end="", flush=True)

    def play(self):
        time.sleep(self.step.delay)
        self.workload.hurry(0.6)
        time.sleep(0.3)
        getattr(self, self.step.fault)()
        self.say("over")

    def last(self, what):
        """Mostly beyond the session and the lag time, else a time that may end about then."""
        seconds = self.chance.uniform(*self.chance.choice([(0.5, LONG_S), (LONG_S, 1.4 * LONG_S)]))
        self.say(f"{what} for {seconds:.1f} s")
        time.sleep(seconds)

    def kill_and(self, nodes, meanwhile=lambda: None):
        self.say(", ".join(map(str, nodes)))
        for node in nodes:
            node.kill()
        meanwhile()
        for node in self.chance.sample(nodes, len(nodes)):
            time.sleep(self.chance.choice([0, 0, 1, 4]))
            node.launch()

    def kill(self):
        self.kill_and([self.broker])

    def kill_all(self):
        self.kill_and(self.cluster.brokers)

    def wipe(self):
        self.kill_and([self.broker], lambda: self.cluster.wipe(self.broker))

    def lose_folders(self):
        def remove():
            for topic in self.topics:
                shutil.rmtree(self.broker.folder(topic, self.chance.randrange(3)), True)

        self.kill_and([self.broker], remove)

    def damage(self):
        """Flips a bit in each replica of the compacted topic and of another, while the broker runs
        or after a kill. The cleaner or the journal may happen to replace the bit."""
        compacted, planted = self.workload.compacted, {}
        # Damage below the log start of the pruned topic would rightly stay.
        others = [it for it in self.topics if it not in (compacted, STATE_TOPIC)]
        topics = [compacted, self.chance.choice(others)]

        def flip():
            for folder in (self.broker.folder(it, index) for it in topics for index in range(3)):
                if data := replicas.damage(folder, self.chance):
                    planted[folder] = data
            self.say(f"{[it.name for it in planted]} at {self.broker}")

        def remaining():
            for folder, data in planted.items():
                yield from (
                    f"not healed: {it} in {folder}"
                    for it in replicas.batches(folder)
                    if it.data == data
                )

        since = self.broker.log.stat().st_size
        flip() if self.chance.randrange(3) else self.kill_and([self.broker], flip)
        self.settle(remaining)
        said = self.broker.said(since)
        healed = [it.name for it in planted if f"{it.name} leaves the ISR" in said]
        self.counts["replicas damaged"] += len(planted)
        self.counts["replicas healed"] += len(healed)
        self.counts["compacted replicas healed"] += sum(compacted in it for it in healed)

    def wipe_among_kills(self):
        """Other brokers are killed before the wipe, with it, or while the broker fetches its logs
        again. With Apache brokers it is one other, so that each partition keeps a leader: their
        coordinators skip the markers of a partition that has none."""
        count = 1 if self.has_apache_brokers else self.chance.choice([1, 2, 3, 3])
        others = list(map(self.cluster.node, self.chance.sample(self.other_brokers, count)))
        when = self.chance.choice(["before", "before", "with", "after"])
        self.say(f"{others} are killed {when} {self.broker}")
        if when == "after":
            self.wipe()
            self.until(self.broker.has_started, f"{self.broker} to start")
            self.kill_and(others)
        else:
            for node in others if when == "before" else []:
                node.kill()
                time.sleep(self.chance.choice([1, 2, LONG_S]))
            self.kill_and([self.broker, *others], lambda: self.cluster.wipe(self.broker))
        self.until(self.restore_a_leader, "every partition to have a leader")

    def restore_a_leader(self):
        """Whether all partitions have one. Helps only those that wait for the wiped broker."""
        view, brokers = self.admin.through(self.broker.address), self.cluster.brokers
        if not all(it.has_started() for it in brokers):
            return False
        if not all(view.is_unfenced(it.id) for it in brokers):
            return False
        found = [(topic, *it) for topic in self.topics for it in enumerate(view.partitions(topic))]
        for topic, index, it in found:
            if it.leader < 0 and it.offline == [self.broker.id]:
                self.elect_the_longest(topic, index, set(it.replicas) - {self.broker.id})
                return False
        return all(it.leader >= 0 for _, _, it in found)

    def elect_the_longest(self, topic, index, ids):
        """As docs/cluster-operations.md says: stop the brokers that have less, and elect."""
        view, nodes = self.admin.through(self.broker.address), map(self.cluster.node, ids)
        extents = {it: replicas.extent(it.folder(topic, index)) for it in nodes}
        self.say(f"an unclean election for {topic}-{index} among {extents}")
        shorter = [node for node, it in extents.items() if it < max(extents.values())]
        for node in shorter:
            self.stop(node)
            self.until(lambda it=node: not view.is_unfenced(it.id), f"{node} to be fenced")

        def is_led():
            view.try_to_elect(topic, is_unclean=True, only=[index])
            return view.partitions(topic)[index].leader >= 0

        self.until(is_led, f"a leader of {topic}-{index}")
        self.counts["unclean elections after a wipe"] += 1
        for node in shorter:
            node.launch()

    def producer_storm(self):
        """A transaction stays open in a topic of its own while the replicas' tables of producers
        overflow, and is then aborted."""
        topic = self.cluster.topic(self.first_everywhere()[:1])
        self.say(f"{topic} at {self.broker}")
        transactor = Transactor(self.cluster)
        transactor.write(topic, 0, b"aborted")
        storm.send(self.admin, topic)
        end = self.admin.produce(topic, 0, [b"last"]) + 1

        def wrong(*bounds):
            found = stable_offsets(self.cluster, topic, 0, end)
            return history.wrong_stable_offsets(topic, found, *bounds)

        self.settle(lambda: wrong(0, 0))
        transactor.end(commits=False)
        self.settle(lambda: wrong(end))
        for node in map(self.cluster.node, self.admin.partitions(topic)[0].replicas):
            shown = values_at(node, topic, 1, is_committed=True)
            assert b"aborted" not in shown, f"{node} shows the aborted record of {topic}"
        transactor.wait_until_complete()
        self.counts["producers in storms"] += end - 2
        self.admin.delete_topic(topic)

    def restart(self, node=None):
        node = node or self.broker
        self.stop(node)
        node.launch()

    def stop(self, node):
        self.until(node.has_started, f"{node} to start")
        self.say(node)
        node.terminate()
        self.until(lambda: not node.is_running(), f"{node} to stop")
        assert node.wait_for_end() == node.STOPPED, f"{node} has not stopped in order"

    def rolling_restart(self):
        for node in self.cluster.brokers:
            self.workload.hurry(0.3)
            self.restart(node)
            self.until(node.has_started, f"{node} to start")

    def restart_under_load(self):
        """Client libraries write to a topic of their own, whose partitions the broker leads."""
        topic = self.cluster.topic(self.first_everywhere())
        self.admin.wait_for_isr(topic)
        kinds = IDEMPOTENT_KINDS if self.has_apache_brokers else ALL_KINDS
        with FullLoad(self.cluster.bootstrap, topic, kinds) as load:
            load.wait_for_progress()
            self.workload.hurry(1)
            self.restart()
            load.wait_for_progress()
        self.admin.delete_topic(topic)

    def pause(self, node=None):
        node = node or self.broker
        with self.workload.stale(node):
            node.pause()
            self.last(node)
            node.resume()

    def full_disk(self):
        self.workload.large_one_in = 10
        with self.cluster.disks[self.broker].full():
            self.last(self.broker)
        self.workload.large_one_in = LARGE_ONE_IN

    def cut_off(self, others, node=None):
        node = node or self.broker
        with self.network.cut([node.id], others), self.apart_from(others, node):
            self.last(node)

    def apart_from(self, others, node):
        is_stale = set(self.controllers) <= set(others)
        return self.workload.stale(node) if is_stale else contextlib.nullcontext()

    def isolate(self):
        """Clients still reach it, and it does not learn that it leads no more."""
        self.cut_off(self.other_brokers + self.controllers)

    def unplug(self):
        self.cut_off([*self.other_brokers, *self.controllers, CLIENTS])

    def cut_from_brokers(self):
        """Nobody is fenced, so only the leaders can notice."""
        self.cut_off(self.other_brokers)

    def cut_from_controllers(self):
        self.cut_off(self.controllers)

    def one_way(self):
        brokers, everybody = self.other_brokers, self.other_brokers + self.controllers
        ends = [[self.broker.id], self.chance.choice([brokers, brokers[:1], everybody])]
        apart = self.apart_from(ends[1], self.broker)
        self.chance.shuffle(ends)
        only_requests = self.chance.random() < 0.5
        with self.network.dropping(*ends, only_requests), apart:
            self.last(
                f"no {'requests' if only_requests else 'packets'} from {ends[0]} to {ends[1]}"
            )

    def failover(self):
        active = self.cluster.node(self.admin.quorum().LeaderId)
        way = self.chance.choice(["kill", "pause", "pause", "cut", "cut"])
        if way == "kill":
            self.kill_and([active])
        elif way == "pause":
            self.pause(active)
        else:
            self.cut_off([it for it in self.controllers if it != active.id], active)

    def move(self, topic, assignment):
        self.say(f"{topic} to {assignment}")
        self.admin.reassign(topic, assignment)

    def reassign(self):
        ids = [it.id for it in self.cluster.brokers]
        for topic in self.chance.sample(self.topics, self.chance.randint(1, 3)):
            self.move(topic, [self.chance.sample(ids, FACTOR) for _ in range(3)])

    def first_everywhere(self):
        return [[self.broker.id, *self.chance.sample(self.other_brokers, 2)] for _ in range(3)]

    def cancel(self):
        """A new replica cannot fetch, or has just begun to, when the reassignment is cancelled."""
        topic, is_early = self.chance.choice(self.topics), self.chance.random() < 0.5
        with self.network.dropping([self.broker.id], self.other_brokers, only_requests=True):
            self.move(topic, self.first_everywhere())
            time.sleep(2)
            if is_early:
                self.cancel_reassignment(topic)
        if not is_early:
            time.sleep(self.chance.uniform(0, 1))
            self.cancel_reassignment(topic)

    def cancel_reassignment(self, topic):
        asked = [{"PartitionIndex": index, "Replicas": None} for index in range(3)]

        def call():
            topics = [{"Name": topic, "Partitions": asked}]
            answer = checked(self.admin.ask("AlterPartitionReassignments", 0, Topics=topics))
            return [checked(it, NOT_CANCELLED).ErrorCode for it in answer.Responses[0].Partitions]

        self.say(f"{patiently(call).count(0)} of 3 cancelled")

    def prefer(self):
        """Makes the broker the preferred leader of the partitions that it has."""
        self.say(self.broker)
        for topic in self.topics:
            lists = [it.replicas for it in self.admin.partitions(topic)]
            orders = [sorted(ids, key=lambda it: it != self.broker.id)[:FACTOR] for ids in lists]
            self.admin.reassign(topic, orders)

    def elect_preferred(self):
        for topic in self.topics:
            self.admin.try_to_elect(topic)

    def elect(self):
        self.prefer()
        self.workload.hurry(0.5)
        self.elect_preferred()

    def diverge(self):
        """Elects a broker that has just missed some records, which the others must give up."""
        self.prefer()
        with self.network.dropping([self.broker.id], self.other_brokers, only_requests=True):
            self.workload.hurry(0.7)
            time.sleep(1)
            self.elect_preferred()

    def plant(self):
        """Not a fault that the promise allows: an unclean election of a replica that lags."""
        topic, stale = self.topics[0], self.broker

        def has_left():
            return all(stale.id not in it.isr for it in self.admin.partitions(topic))

        others = list(map(self.cluster.node, self.other_brokers))
        stale.kill()
        self.until(has_left, f"{stale} to leave the ISRs")
        since = time.monotonic()
        self.until(lambda: self.workload.have_gone_on(since), "every client to go on")
        self.workload.end()
        self.until(self.workload.has_ended, "the clients to end")
        for node in others:
            node.kill()
        stale.start()

        def leads():
            self.admin.try_to_elect(topic, is_unclean=True)
            partitions = self.admin.partitions(topic)
            return all(it.leader == stale.id for it in partitions if stale.id in it.replicas)

        lib.wait_until(leads, f"the unclean election of {stale}", pause=1)
        for node in others:
            node.launch()
