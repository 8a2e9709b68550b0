"""The history checker with its plain topic tiered, behind proxies that disturb the requests."""

from system.bucket.proxy import Faulty
from system.cluster import checker, replicas, tiering
from system.cluster.clients import Consumer
from system.support import lib

SETTINGS = (
    "remote.log.manager.task.interval.ms=200",
    "log.retention.check.interval.ms=1000",
    "uringlog.remote.delete.delay.ms=3000",
)
CONFIGS = {"remote.storage.enable": "true", "segment.ms": 5000, "local.retention.ms": 1500}
COLD_READS = "records read from the bucket during faults"
EVICTED = "offsets evicted on all replicas"
FAULTY = "faults of the store"


class ColdConsumer(Consumer):
    """Reads committed records at changing replicas, but only those that have left the disk."""

    PAUSE_S = 0.8

    def step(self):
        for index, reader in enumerate(self.readers):
            source = self.source(index)
            try:
                if reader.offset < min(tiering.bases(source, self.topic, index), default=0):
                    self.note(index, reader.poll(source, wait_ms=1000))
            except (OSError, lib.Refused) as error:
                self.last_error = f"Fetch at {source}: {error!r}"


class TieredRun(checker.Run):
    def __init__(self, cluster, given):
        super().__init__(cluster, given)
        self.rule, self.cold = Faulty(given.seed), None
        self.configs |= CONFIGS

    def go(self):
        with tiering.Bucket(self.cluster.work) as bucket:

            def prepare(node):
                bucket.serve(node, SETTINGS, self.cluster.network.socket(node.id))
                bucket.proxies[node].rule = self.rule

            self.cluster.prepare_broker = prepare
            super().go()
            print(f"  The requests to the store: {dict(bucket.requests())}")
            assert bucket.requests()["GET log"], "no broker has downloaded records"
        for it in (COLD_READS, EVICTED, FAULTY):
            assert self.counts[it], f"the run is too short: it has no {it}"

    def new_workload(self, topic, compacted):
        workload = super().new_workload(topic, compacted)
        self.cold = ColdConsumer(workload, "cold, committed")
        workload.add_consumer(self.cold)
        return workload

    def check(self):
        topic = self.workload.topic
        self.counts[COLD_READS] += len(self.workload.history.reads[self.cold.name])
        self.counts[FAULTY] = self.rule.faults.total()
        for index, partition in enumerate(self.admin.partitions(topic)):
            end = self.admin.offset(topic, index, IsolationLevel=1)
            for node in map(self.cluster.node, partition.replicas):
                is_evicted = lambda it=(node, topic, index), end=end: tiering.bases(*it)[0] >= end
                self.until(is_evicted, f"{node} to evict {topic}-{index} up to {end}")
            self.counts[EVICTED] += end
        super().check()

    def batches_at(self, node, index):
        topic = self.workload.topic
        return tiering.served_batches(node, topic, index, self.admin.offset(topic, index))

    def compare_plain(self):
        self.settle(self.differences)

    def differences(self):
        topic = self.workload.topic
        for index, partition in enumerate(self.admin.partitions(topic)):
            nodes = list(map(self.cluster.node, partition.replicas))
            logs = list(self.threads.map(self.batches_at, nodes, [index] * len(nodes)))
            for node, log in zip(nodes, logs):
                entries = replicas.epoch_entries(node.folder(topic, index))
                found = [replicas.difference(log, logs[0]), *replicas.epoch_faults(log, entries)]
                yield from (f"{topic}-{index} has at {node} {it}" for it in found if it)
