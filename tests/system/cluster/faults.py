"""The faults of the history checker, and which of them may overlap.

A fault is a method that does the harm, waits, and undoes it. Those of one round run side by side.
"""

import contextlib
import random
import shutil
import time
from collections import namedtuple

from system.cluster.admin import checked, patiently
from system.cluster.cluster import LAG_MS, OFFSETS, SESSION_MS, TRANSACTIONS
from system.cluster.hosts import CLIENTS
from system.cluster.workload import LARGE_ONE_IN
from system.support import lib
from system.support.full_load import ALL_KINDS, IDEMPOTENT_KINDS, FullLoad
from system.support.nodes import Uringlog

BELOW_HIGH_WATERMARK = "below the high watermark"
# A leader looks for slow followers twice in the lag time, the controller for silent brokers about
# once a second.
LONG_S = max(1.5 * LAG_MS, SESSION_MS + 1000) / 1000 + 1
FACTOR = 3
# A cancelled reassignment that has ended already, or whose end would need an unclean election.
NOT_CANCELLED = (85, 39)

OF_ALL_BROKERS = ("kill_all", "rolling_restart", "restart_under_load")
OF_A_PROCESS = ("kill", "restart", "pause", "wipe", "lose_folders", "full_disk")
OF_THE_NETWORK = ("isolate", "unplug", "cut_from_brokers", "cut_from_controllers", "one_way")
OF_THE_ROLES = ("reassign", "cancel", "elect", "diverge")
OF_THE_CONTROLLER = ("failover",)
ALL = (*OF_ALL_BROKERS, *OF_A_PROCESS, *OF_THE_NETWORK, *OF_THE_ROLES, *OF_THE_CONTROLLER)
# With min.insync.replicas=2 one replica may lose its data. The controller takes every broker that
# was killed for such a one, and if none is left it elects the last leader, even an empty one.
LOSSES, KILLS = {"wipe", "lose_folders"}, {"kill", "kill_all"}

Step = namedtuple("Step", "fault broker delay seed")


def may_overlap(one, other):
    # After a timeout, which other faults cause, client libraries may send a stored batch anew.
    if "restart_under_load" in (one, other):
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
    names = [it for it in names if it != "full_disk" or uringlogs]
    while True:
        for first in chance.sample(names, len(names)):
            steps = []
            others = [it for it in names if it not in (*OF_ALL_BROKERS, *LOSSES)]
            for fault in [first, *chance.choices(others, k=chance.randrange(3) if others else 0)]:
                # A full disk ends an Apache broker.
                pool = uringlogs if fault == "full_disk" else brokers + uringlogs * 2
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
        self.topics = [run.workload.topic, OFFSETS, TRANSACTIONS]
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

    def restart(self, node=None):
        node = node or self.broker
        self.until(node.has_started, f"{node} to start")
        self.say(node)
        node.terminate()
        self.until(lambda: not node.is_running(), f"{node} to stop")
        assert node.wait_for_end() == node.STOPPED, f"{node} has not stopped in order"
        node.launch()

    def rolling_restart(self):
        for node in self.cluster.brokers:
            self.workload.hurry(0.3)
            self.restart(node)
            self.until(node.has_started, f"{node} to start")

    def restart_under_load(self):
        """Client libraries write to a topic of their own, whose partitions the broker leads."""
        topic = self.cluster.topic(self.first_everywhere())
        self.admin.wait_for_isr(topic)
        is_ours = all(isinstance(it, Uringlog) for it in self.cluster.brokers)
        kinds = ALL_KINDS if is_ours else IDEMPOTENT_KINDS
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
