"""The history checker: rounds of faults under load in a cluster of hosts, and then the rules.

A long run is a series of laps, each with new topics and a check at its end. So a violation shows
within minutes, and memory and disks stay small.
"""

import contextlib
import itertools
import math
import os
import re
import time
import traceback
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.cluster import (
    compaction,
    faults,
    queues,
    replicas,
    secured,
    share_consumers,
    tiering,
)
from system.cluster.admin import checked, patiently
from system.cluster.clients import RETRIABLE, name_of
from system.cluster.cluster import FIRST_CONTROLLER, OFFSETS, TRANSACTIONS, Layout
from system.cluster.hosts import HostedCluster, host_of
from system.cluster.readers import stable_offsets
from system.cluster.workload import Workload
from system.support import history, lib, share_history
from system.support.nodes import Uringlog
from system.support.sharing import STATE_TOPIC

# Apache brokers and uringlog brokers. With four, a reassignment has somewhere to go.
KINDS = {"uringlog": (0, 4), "mixed": (2, 2), "secured": (1, 3), "stock": (4, 0)}
LAP_S = 300
REST_S_MAX = 60
POLL_S = 0.5
# In the words of uringlog and of Apache Kafka.
ALARMING = re.compile(f"{faults.BELOW_HIGH_WATERMARK}|panicked|below high watermark")
COUNTED = {
    "truncations": re.compile(r"to match its leader|Truncating to offset"),
    "replicas given up": re.compile("leaves the ISR"),
    "restarts from the bucket": re.compile(tiering.RESTARTED),
}
SKIPPED_MARKER = re.compile(r"^.*Couldn't find leader endpoint for partitions.*$", re.MULTILINE)
CLEANED = "cleaned from"
ENDING_STATES = ["PrepareCommit", "PrepareAbort"]


class Violations(Exception):
    def __init__(self, lines):
        super().__init__("\n".join([f"{len(lines)} of them", *lines[:20]]))
        self.lines = lines


def require_none(lines):
    if lines := list(lines):
        raise Violations(lines)


def layout_of(given):
    brokers, uringlogs = KINDS[given.history]
    patient = f"initial.broker.registration.timeout.ms={2000 * given.patience}"
    # Brokers have to log in to each other again several times in a lap.
    common = (patient, "log.segment.delete.delay.ms=1000", "connections.max.reauth.ms=90000")
    # Kafka's default. It is also the time that an answer may take.
    common += ("broker.heartbeat.interval.ms=2000",)
    common += (
        "log.cleaner.backoff.ms=1500",
        "share.coordinator.state.topic.prune.interval.ms=7000",
    )
    quorum = ("controller.quorum.fetch.timeout.ms=4000", "metadata.max.idle.interval.ms=2000")
    layout = Layout(
        controllers=given.controllers,
        brokers=brokers,
        uringlogs=uringlogs,
        controller_settings=quorum,
        broker_settings=(
            *common,
            "replica.lag.time.max.ms=6000",
            "log.flush.offset.checkpoint.interval.ms=2000",
        ),
        uringlog_settings=(
            *common,
            "uringlog.sync.interval.ms=2000",
            "log.initial.task.delay.ms=1000",
            "uringlog.scrub.interval.ms=8000",
            "uringlog.scrub.bytes.per.second=50000000",
        ),
        uringlog_flags={"shards": given.shards, "durability": given.durability},
    )
    return secured.secure(layout) if given.history == "secured" else layout


class Run:
    def __init__(self, cluster, given):
        self.cluster, self.admin, self.given = cluster, cluster.admin, given
        self.began = time.monotonic()
        self.workload = self.rounds = None
        self.configs = {"segment.bytes": 1 << 20}
        self.counts = Counter()
        self.scanned = Counter()
        self.across_rolls = set()
        # The start and the end of each period from a fault until the cluster was whole again.
        self.disturbed = []
        self.has_apache_brokers = cluster.layout.brokers > 0
        # A node ends with the thread that started it, and these last as long as the process.
        self.threads = ThreadPoolExecutor(3)

    @property
    def nodes(self):
        return self.cluster.controllers + self.cluster.brokers

    @property
    def unpruned_topics(self):
        return [self.workload.topic, self.workload.compacted, OFFSETS, TRANSACTIONS]

    @property
    def topics(self):
        return [*self.unpruned_topics, STATE_TOPIC]

    def until(self, condition, what):
        def holds():
            require_none(self.workload.failures if self.workload else [])
            require_none(
                f"{it} has ended by itself" for it in self.nodes if it.has_ended_by_itself()
            )
            return condition()

        lib.wait_until(holds, what, pause=POLL_S)

    def settle(self, rule):
        """Waits until the rule yields no violation, for states that replicas reach with a delay."""
        try:
            self.until(lambda: not list(rule()), "the replicas to agree")
        except TimeoutError:
            require_none(rule())

    def go(self):
        self.cluster.start()
        # Before the topics, so that a broker that knows those has the ACLs too.
        if self.given.history == "secured":
            secured.allow_guest_as_client(self.admin)
        self.cluster.place_internal_topics()
        queues.create_state_topic(self.cluster)
        self.rounds = faults.rounds(self.cluster.brokers, self.given.seed, self.given.faults)
        print(f"  {self.cluster.brokers} on {self.cluster.disks[self.cluster.brokers[0]].kind}")
        end = time.monotonic() + self.given.minutes * 60
        while self.workload is None or time.monotonic() < end:
            self.lap(min(end, time.monotonic() + LAP_S))
        self.stop_and_verify()

    def lap(self, end):
        ids = itertools.cycle(it.id for it in self.cluster.brokers)
        assignment = [list(itertools.islice(ids, faults.FACTOR)) for _ in range(3)]
        topic = self.cluster.topic(assignment, self.configs)
        compacted = self.cluster.topic(assignment, compaction.CONFIGS)
        self.workload = self.new_workload(topic, compacted)
        self.heal()
        if faults.LOSSES.intersection(self.given.faults):
            self.age()
        self.workload.start()
        self.wait_for_progress()
        for played in itertools.count():
            if played >= self.given.rounds and time.monotonic() > end:
                break
            self.play(next(self.rounds))
            self.rest(end)
        if self.given.plant:
            self.side_by_side([faults.Step("plant", self.cluster.brokers[0], 0, 0)])
        self.heal()
        self.workload.end()
        self.until(self.workload.has_ended, "the clients to end")
        self.check()
        self.admin.delete_topic(topic)
        self.admin.delete_topic(compacted)

    def new_workload(self, topic, compacted):
        return Workload(self.cluster, topic, compacted, self.given.seed)

    def age(self):
        """It takes some seconds, and matters only to replicas that are cut or copied."""
        ageing = self.threads.submit(compaction.Ageing(self.workload).run)

        def is_done():
            self.workload.watcher.step()
            return ageing.done()

        self.until(is_done, "every replica to remove old markers and tombstones")
        ageing.result()
        self.counts["partitions with expired markers and tombstones"] += len(self.workload.indexes)

    def play(self, steps):
        """Unless a replica loses its data, the next round may meet others that catch up."""
        is_lossy = steps[0].fault in faults.LOSSES
        if is_lossy or steps[0].fault in faults.ALONE:
            self.heal()
        sizes = {it: it.log.stat().st_size for it in self.cluster.brokers}
        may_skip_markers = self.has_apache_brokers and steps[0].fault == "kill_all"
        with self.without_markers() if may_skip_markers else contextlib.nullcontext():
            self.side_by_side(steps)
        self.count_compaction(sizes)
        self.counts.update(it.fault for it in steps)
        for node in self.nodes:
            self.until(node.has_started, f"{node} to start")
        self.wait_for_progress()
        if is_lossy or steps[0].seed % 3:
            self.heal()
        if is_lossy:
            self.compare_stable_offsets()
        self.scan_logs()

    @contextlib.contextmanager
    def without_markers(self):
        """Transactions stay open, and end only when the cluster is whole again. An Apache
        coordinator skips the marker of a partition without a leader (KAFKA-20734)."""
        locks = [it.ending for it in self.workload.transactors]
        for lock in locks:
            self.until(lambda it=lock: it.acquire(blocking=False), "a transaction to end")
        self.until(lambda: not self.has_transactions(ENDING_STATES), "the markers")
        yield
        self.heal()
        for lock in locks:
            lock.release()

    def count_compaction(self, log_sizes):
        for node, since in log_sizes.items():
            self.counts["cleanings during faults"] += node.said(since).count(CLEANED)
        topic = self.workload.compacted
        for index in self.workload.indexes:
            folder = self.workload.leader(topic, index).folder(topic, index)
            firsts = compaction.transactions_across_rolls(folder)
            self.across_rolls.update((folder.name, it) for it in firsts)
        self.counts["transactions seen across rolls"] = len(self.across_rolls)

    def compare_stable_offsets(self):
        """Each replica's must reach the high watermark that its leader has now."""
        places = itertools.product(self.unpruned_topics, self.workload.indexes)
        ends = {place: self.admin.offset(*place) for place in places}

        def rule():
            for (topic, index), end in ends.items():
                found = stable_offsets(self.cluster, topic, index, end)
                yield from history.wrong_stable_offsets(f"{topic}-{index}", found, end)

        self.settle(rule)
        self.counts["comparisons of last stable offsets"] += len(ends)

    def compare_compacted(self):
        topic = self.workload.compacted
        for index in self.workload.indexes:
            found = compaction.contents(self.cluster, topic, index)
            updates = self.workload.history.updates[index]
            require_none(history.wrong_contents(f"{topic}-{index}", found, updates))
            committed = [it for it in updates if it.outcome == history.COMMITTED]
            served = {offset for records in found.values() for offset, _, _ in records}
            keys, table = {it.key for it in committed}, history.table_of(found.popitem()[1])
            self.counts["keys compared"] += len(keys)
            self.counts["deleted keys compared"] += len(keys - table.keys())
            removed = sum(it.offset not in served for it in committed)
            self.counts["records compacted away on all replicas"] += removed
        self.counts["short-lived producers"] += self.workload.updater.producers

    def side_by_side(self, steps):
        self.disturbed.append((time.monotonic(), math.inf))
        running = [self.threads.submit(faults.Fault(self, it).play) for it in steps]
        # Each fault has its own time limits.
        while running:
            self.until(lambda: True, "nothing")
            time.sleep(POLL_S)
            for done in [it for it in running if it.done()]:
                running.remove(done)
                done.result()

    def wait_for_progress(self):
        since = time.monotonic()
        self.workload.hurry(0)
        self.until(lambda: self.workload.have_gone_on(since), "every client to go on")

    def heal(self):
        for node in self.nodes:
            self.until(node.has_started, f"{node} to start")
        self.until(self.is_whole, "every replica to be in sync, and reassignments to end")
        now = time.monotonic()
        self.disturbed = [(start, min(end, now)) for start, end in self.disturbed]

    def is_whole(self):
        """In the view of every broker, because one view may be old."""
        for view in (self.admin.through(it.address) for it in self.cluster.brokers):
            for it in itertools.chain.from_iterable(map(view.partitions, self.topics)):
                if it.leader < 0 or it.offline or set(it.isr) != set(it.replicas):
                    return False
        return not self.admin.has_reassignments()

    def cores(self):
        """The average so far, of this process and all that it has started."""
        seconds = sum(os.times()[:4])
        for node in (it for it in self.nodes if it.process):
            with contextlib.suppress(OSError):
                fields = Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")")[-1].split()
                seconds += (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
        return seconds / (time.monotonic() - self.began)

    def rest(self, end):
        end = min(end, time.monotonic() + REST_S_MAX)
        while self.given.cores and self.cores() > self.given.cores and time.monotonic() < end:
            self.workload.rest()
            time.sleep(2)

    def scan_logs(self):
        for node in self.cluster.brokers:
            since, self.scanned[node] = self.scanned[node], node.log.stat().st_size
            said = node.said(since)
            self.counts.update({name: len(it.findall(said)) for name, it in COUNTED.items()})
            if not self.given.plant:
                require_none(f"{node}: {it}" for it in said.splitlines() if ALARMING.search(it))

    def check(self):
        """What needs no waiting comes first, so that a loss is not reported as a time limit."""
        seen, topic = self.workload.history, self.workload.topic
        self.compare_plain()
        require_none(history.lost_or_repeated(seen, self.final_logs()[0]))
        is_open = lambda: self.has_transactions(["Ongoing", *ENDING_STATES])
        self.until(lambda: not is_open(), "every transaction to end")
        self.compare_stable_offsets()
        self.compare_compacted()
        self.compare_plain()
        for it in (OFFSETS, TRANSACTIONS):
            self.cluster.wait_until_equal(it)
        logs, ends = self.final_logs()
        self.workload.read_to_the_end(ends)
        self.workload.fetch_last_offsets(lambda call: patiently(call, RETRIABLE))
        require_none(history.violations(seen, logs))
        self.check_share_group()
        # The cleaner may replace segments while they are read.
        self.settle(self.epoch_faults)
        self.scan_logs()
        self.counts["records acknowledged"] += sum(it.acked_at is not None for it in seen.writes)
        self.counts["records read"] += sum(map(len, seen.reads.values()))
        self.counts["transactions"] += len(seen.transactions)
        events = itertools.chain.from_iterable(seen.offsets.values())
        self.counts["offsets committed"] += sum(kind == history.COMMITTED for kind, _ in events)
        self.counts["leader epochs"] += sum(it.epoch for it in self.workload.known[topic])
        print(f"  {time.strftime('%T')} all rules hold; so far {self.summary()}", flush=True)

    def check_share_group(self):
        """The group must finish the records that a `read_committed` consumer has read."""
        seen, attempts = self.workload.history, self.workload.attempts
        consumer = self.workload.share_consumers[0]
        logs = {it: {} for it in consumer.partitions}
        for index, offset, name in seen.reads[seen.committed_readers[0]]:
            logs[consumer.partitions[index]][offset] = name
        self.counts["shared deliveries during faults"] += len(attempts)

        def unfinished():
            self.workload.watcher.step()
            for partition in logs:
                with contextlib.suppress(OSError):
                    consumer.consume(partition)
            return share_history.skipped(attempts, logs)

        self.settle(unfinished)
        require_none(
            share_consumers.violations(self.cluster, consumer.group, attempts, logs, self.disturbed)
        )

    def compare_plain(self):
        self.cluster.wait_until_equal(self.workload.topic)

    def batches_at(self, node, index):
        return replicas.batches(node.folder(self.workload.topic, index))

    def final_logs(self):
        logs, ends, topic = {}, [], self.workload.topic
        for index, partition in enumerate(self.admin.partitions(topic)):
            log = self.batches_at(self.cluster.node(partition.isr[0]), index)
            records = (it for batch in log if not batch.is_control for it in batch.records())
            logs[index] = {offset: name_of(value) for offset, _, value in records}
            ends.append(log[-1].last + 1 if log else 0)
        return logs, ends

    def has_transactions(self, states):
        """At any coordinator."""
        for broker in self.cluster.brokers:
            view = self.admin.through(broker.address)
            ask = lambda it=view: checked(it.ask("ListTransactions", 0, StateFilters=states))
            if patiently(ask).TransactionStates:
                return True
        return False

    def epoch_faults(self):
        for topic in self.unpruned_topics:
            for _, folder in compaction.folders(self.cluster, topic):
                if log := replicas.batches(folder):
                    found = replicas.epoch_faults(log, replicas.epoch_entries(folder))
                    yield from (f"{folder}: {it}" for it in found)

    def stop_and_verify(self):
        for node in (it for it in self.cluster.brokers if isinstance(it, Uringlog)):
            assert node.stop() == node.STOPPED, f"{node} has not stopped in order"
            self.cluster.command("verify", node.data)
        self.scan_logs()

    def summary(self):
        done = ", ".join(f"{self.counts[it]} {it}" for it in faults.ALL if self.counts[it])
        rest = ", ".join(
            f"{count} {it}" for it, count in self.counts.items() if it not in faults.ALL
        )
        return (
            f"{(time.monotonic() - self.began) / 60:.1f} minutes on {self.cores():.2f} cores\n"
            f"    {sum(self.counts[it] for it in faults.ALL)} faults: {done}\n    {rest}"
        )

    def views(self):
        """Of the brokers that answer at once."""
        lib.DEADLINE_S, found = 1, defaultdict(list)
        for broker, topic in itertools.product(self.cluster.brokers, self.topics):
            with contextlib.suppress(OSError, lib.Refused):
                for index, it in enumerate(self.admin.through(broker.address).partitions(topic)):
                    found[f"{topic}-{index}", str(it)].append(broker.id)
        lib.DEADLINE_S = self.given.patience
        return found

    def explain(self):
        """What the logs do not tell: the clients' last errors, and each broker's view."""
        if self.workload:
            print("\n".join(self.workload.describe()))
            text = history.text_of(self.workload.history)
            text += "".join(f"{it}\n" for it in self.workload.attempts)
            (self.cluster.work / "history.txt").write_text(text)
            for (name, view), ids in sorted(self.views().items()):
                print(f"{name} is {view} for the brokers {ids}")
        for node in self.nodes:
            if node.process and (isinstance(node, Uringlog) or not node.is_running()):
                print(f"The end of {node.log}:\n{node.said(0)[-2000:]}")
            for line in SKIPPED_MARKER.findall(node.said(0)) if node.process else []:
                print(f"{node} has left out a transaction's marker (KAFKA-20734): {line}")


def is_planted_loss(error, given):
    lines = error.lines if given.plant and isinstance(error, Violations) else []
    lost = [it for it in lines if it.startswith("lost")]
    if lost:
        print(f"  The planted loss is found: {len(lost)} records, the first {lost[0]}")
    return bool(lost)


def passes(given, work, kind):
    lib.DEADLINE_S = given.patience
    print(f"The history of a cluster: {given.history}, seed {given.seed}, in {work}", flush=True)
    ids = [*range(1, 5), *range(FIRST_CONTROLLER, FIRST_CONTROLLER + given.controllers)]
    with contextlib.ExitStack() as stack:
        if given.history == "secured":
            stack.enter_context(secured.certificates(work / "lock", list(map(host_of, ids))))
        cluster = HostedCluster(work, given.binary, layout_of(given), "full_disk" in given.faults)
        is_passed = False
        stack.callback(lambda: cluster.release(is_kept=given.keep or not is_passed))
        run = kind(stack.enter_context(cluster), given)
        try:
            run.go()
            assert not given.plant, "the planted loss was not found"
            is_passed = True
        except Exception as error:  # noqa: BLE001 - the trace is the report
            if not (is_passed := is_planted_loss(error, given)):
                failure = f"{time.strftime('%T')} {traceback.format_exc()}"
                run.explain()
                print(f"{failure}FAILED with seed {given.seed} after {run.summary()}")
    return is_passed
