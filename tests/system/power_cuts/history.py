"""What clients asked for and what they were promised, each with its time."""

import math
from collections import namedtuple
from dataclasses import dataclass, field

from system.power_cuts.ledger import Ledger
from system.power_cuts.rising import Rising, settled

GROUP, GROUP_TOPIC = "readers", "small"

Batch = namedtuple("Batch", "base end data")


@dataclass
class Partition:
    """It has one idempotent producer, so offsets are known before they are acknowledged."""

    place: tuple
    batches: list = field(default_factory=list)
    # By offset; None for those that were gone after an earlier cut.
    records: list = field(default_factory=list)
    start: Rising = field(default_factory=Rising)
    end: Rising = field(default_factory=Rising)

    def reduced_to(self, log):
        batches = [it for it in self.batches if it.end <= log.end]
        records = [log.records.get(offset) for offset in range(log.end)]
        return Partition(self.place, batches, records, settled(log.start), settled(log.end))


ABSENT, CREATED, DELETED = range(3)


@dataclass
class Topic:
    name: str
    configs: dict
    partitions: list
    stage: Rising = field(default_factory=Rising)


@dataclass
class History:
    # In the order of creation. A name comes again only after its deletion was acknowledged.
    topics: list = field(default_factory=list)
    committed: Rising = field(default_factory=lambda: settled(-1))
    producer: Rising = field(default_factory=lambda: settled(-1))
    ledger: Ledger = field(default_factory=Ledger)

    def current(self, moment=math.inf):
        return {it.name: it for it in self.topics if it.stage.asked(moment) != ABSENT}

    def promise_everything(self):
        self.committed.promise(self.committed.answered)
        for end in self.ledger.ends.values():
            end.promise(end.answered)
        for topic in self.topics:
            for partition in topic.partitions:
                partition.end.promise(partition.end.answered)

    def reduced_to(self, served, moment):
        """The history to go on with after a cut. What survived one must survive the next. The
        producer is a new one, since a gap would break the old one's sequence."""
        producer = Rising(self.producer.promised(moment), answered=-1)
        after = History([], settled(served.committed), producer)
        for name, logs in served.topics.items():
            topic = self.current(moment)[name]
            partitions = [it.reduced_to(log) for it, log in zip(topic.partitions, logs)]
            after.topics.append(Topic(name, topic.configs, partitions, settled(CREATED)))
        return after
