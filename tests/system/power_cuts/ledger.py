"""The history of the topic that takes transactions. Producers and markers share its partitions, so
an offset is known only from the answer, and a record goes by its key."""

from dataclasses import dataclass, field

from system.power_cuts.rising import Rising, settled

LEDGER = "ledger"
PLACES = [(LEDGER, it) for it in range(3)]


@dataclass
class Transaction:
    # By place and key.
    records: dict = field(default_factory=dict)
    # It rises to 1. A transaction that is aborted or abandoned never asks for that.
    commit: Rising = field(default_factory=Rising)


@dataclass
class Ledger:
    # It rises to 1.
    created: Rising = field(default_factory=Rising)
    transactions: list = field(default_factory=list)
    # Of acknowledged records, by place and key.
    offsets: dict = field(default_factory=dict)
    ends: dict = field(default_factory=lambda: {it: Rising() for it in PLACES})
    # By transactional id; the values are pairs of producer id and epoch.
    producers: dict = field(default_factory=dict)
    # The offsets that an earlier cut took, by place.
    gaps: dict = field(default_factory=dict)

    def reduced_to(self, views, acks_are_promises):
        """What readers got after a cut counts as one commit, and what they did not as one abort."""
        shown, hidden = Transaction(), Transaction()
        after = Ledger(settled(int(bool(views))), [shown, hidden])
        after.producers = {name: settled((-1, -1)) for name in self.producers}
        shown.commit.ask(1)
        shown.commit.answer(1, acks_are_promises)
        for place, view in views.items():
            for offset, record in view.records.items():
                (shown if offset in view.visible else hidden).records[place, record.key] = record
                after.offsets[place, record.key] = offset
            after.ends[place] = settled(view.end if acks_are_promises else view.records_end())
            after.gaps[place] = view.missing()
        return after
