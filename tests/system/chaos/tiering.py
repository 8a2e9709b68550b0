"""`scripts/test chaos --tiered`: the topics go to MinIO, behind a proxy that disturbs requests.

Segments leave the disk after seconds. A further reader reads both topics from their start again and
again, so that kills also meet reads from the bucket.
"""

import multiprocessing
import shutil
from collections import Counter
from contextlib import closing
from pathlib import Path

from confluent_kafka import Consumer, KafkaError, TopicPartition

from system.bucket import proxy, tiered
from system.bucket.store import BUCKET, Store
from system.support import reading

CONFIGS = {"remote.storage.enable": "true", "segment.ms": "3000", "local.retention.bytes": "1"}
PAUSE_S = 1


def reread(bootstrap, places, ends, passes):
    """Fails unless each key has its numbers from 0 in order, or if an offset is out of range."""
    settings = reading.SETTINGS | {"bootstrap.servers": bootstrap, "auto.offset.reset": "error"}
    while not ends.wait(PAUSE_S):
        place, counts = places[passes.value % len(places)], Counter()
        with closing(Consumer(settings)) as reader:
            reader.assign([TopicPartition(*place, 0)])
            while not ends.is_set():
                if (it := reader.poll(1)) is None:
                    continue
                if not it.error():
                    assert int(it.value()) == counts[it.key()], f"offset {it.offset()} of {place}"
                    counts[it.key()] += 1
                elif it.error().code() == KafkaError._PARTITION_EOF:
                    passes.value += 1
                    break
                else:
                    assert it.error().code() != KafkaError._AUTO_OFFSET_RESET, (place, it.error())


class Tiering:
    """The store, the proxy and the further reader. `places` has each topic and partition."""

    def __init__(self, broker, places, seed, undo):
        self.broker, self.places, self.undo = broker, places, undo
        store = undo.enter_context(Store(broker.work / "store", Path(shutil.which("minio"))))
        self.proxy = undo.enter_context(proxy.Proxy(store.start(), keeps_requests=False))
        self.proxy.rule = proxy.Faulty(seed, share=0.1)
        broker.wrapper += tiered.wrapper(self.proxy.url())
        broker.flags["remote"] = f"s3://{BUCKET}/chaos"
        # Without the delay, the deletion of a needed object shows within the run.
        broker.settings += [*tiered.SETTINGS, tiered.NO_DELAY]
        self.ends, self.passes = multiprocessing.Event(), multiprocessing.Value("q", 0)
        arguments = (broker.bootstrap, places, self.ends, self.passes)
        self.reader = multiprocessing.Process(target=reread, args=arguments)

    def start(self):
        self.reader.start()
        self.undo.callback(self.reader.kill)

    def check(self, report):
        """Ends the further reader, and checks that the run has used the bucket."""
        self.ends.set()
        self.reader.join()
        kinds, faults = self.proxy.kinds, self.proxy.rule.faults
        report.step(f"{self.passes.value} partitions read again; {dict(kinds)}; {dict(faults)}")
        report.equal("the exit status of the further reader", self.reader.exitcode, 0)
        whole = [it for it in self.places if (self.broker.folder(*it) / f"{0:020}.log").exists()]
        report.equal("partitions without an eviction", whole, [])
        report.check("records were read from the bucket", self.passes.value and kinds["GET log"])
        report.check("requests were disturbed", faults.total())
        signs = ("panicked", "lost or damaged", "is missing", "has changed", "being rebuilt")
        lines = self.broker.said(0).splitlines()
        report.holds("the server's log", (it for it in lines if any(s in it for s in signs)))
