"""What clients saw while faults were injected, and the rules that it must obey.

A value is named by its first word. `logs` maps each partition to its final log, as a dictionary
from offset to name. Every rule yields one line for each violation.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import pairwise

COMMITTED, ABORTED, UNKNOWN = "committed", "aborted", "unknown"
# Of offsets only: a commit that got no answer and may take effect at any time, and what was read.
LATE, FETCHED = "late", "fetched"


@dataclass(slots=True)
class Write:
    """`acked_at` and `offset` stay None unless it is acknowledged with acks=all."""

    partition: int
    name: bytes
    is_idempotent: bool
    sent_at: float
    acked_at: float | None = None
    offset: int | None = None


@dataclass(slots=True)
class Transaction:
    names: list
    outcome: str


@dataclass
class History:
    writes: list = field(default_factory=list)
    transactions: list = field(default_factory=list)
    # By reader: (partition, offset, name) of every record that it was given.
    reads: dict = field(default_factory=lambda: defaultdict(list))
    # The readers that asked for committed records only, and have read to the end.
    committed_readers: list = field(default_factory=list)
    # By source and partition: the high watermarks that it gave, in order.
    watermarks: dict = field(default_factory=lambda: defaultdict(list))
    # By group: the outcome and the offset of each commit, and each offset that was fetched.
    offsets: dict = field(default_factory=lambda: defaultdict(list))


def text_of(history):
    lines = [*history.writes, *history.transactions]
    for part in (history.reads, history.watermarks, history.offsets):
        lines += [f"{source}: {it}" for source, events in list(part.items()) for it in events]
    return "".join(f"{it}\n" for it in lines)


def violations(history, logs):
    rules = (lost_or_repeated, reordered, changed_offsets, fallen_watermarks, torn_transactions)
    return [line for rule in (*rules, wrong_group_offsets) for line in rule(history, logs)]


def lost_or_repeated(history, logs):
    counts = {partition: Counter(log.values()) for partition, log in logs.items()}
    for write in history.writes:
        count = counts[write.partition][write.name]
        if write.acked_at is not None and count == 0:
            yield f"lost: {write}"
        elif write.is_idempotent and count > 1:
            yield f"stored {count} times: {write}"
        elif write.offset is not None and logs[write.partition].get(write.offset) != write.name:
            yield f"not at its acknowledged offset: {write}"
    sent = {it.name for it in history.writes}
    sent.update(name for it in history.transactions for name in it.names)
    for partition, names in counts.items():
        yield from (f"never sent: {name} in partition {partition}" for name in names.keys() - sent)


def reordered(history, logs):
    """A value that was acknowledged before another was sent has the smaller offset."""
    for partition in logs:
        placed = [
            it for it in history.writes if it.partition == partition and it.offset is not None
        ]
        acked = sorted(placed, key=lambda it: it.acked_at, reverse=True)
        highest = None
        for write in sorted(placed, key=lambda it: it.sent_at):
            while acked and acked[-1].acked_at < write.sent_at:
                earlier = acked.pop()
                highest = max(highest or earlier, earlier, key=lambda it: it.offset)
            if highest and highest.offset >= write.offset:
                yield f"reordered: {write} is before {highest}"


def changed_offsets(history, logs):
    """What any reader saw at an offset is there for ever, and it skipped nothing."""
    for reader, reads in history.reads.items():
        for partition, offset, name in reads:
            if (final := logs[partition].get(offset)) != name:
                yield f"changed: {reader} read {name} at {partition}/{offset}, now {final}"
        if reader not in history.committed_readers and len(reads) != sum(map(len, logs.values())):
            yield f"skipped: {reader} read {len(reads)} of {sum(map(len, logs.values()))} records"


def fallen_watermarks(history, _):
    for source, marks in history.watermarks.items():
        yield from (f"fell: {source} gave {a}, then {b}" for a, b in pairwise(marks) if b < a)


def torn_transactions(history, _):
    allowed = {COMMITTED: [{1}], ABORTED: [{0}], UNKNOWN: [{0}, {1}]}
    for reader in history.committed_readers:
        counts = Counter(name for _, _, name in history.reads[reader])
        for transaction in history.transactions:
            seen = {counts[name] for name in transaction.names}
            if seen not in allowed[transaction.outcome]:
                yield f"torn: {reader} has the records of {transaction} {sorted(seen)} times"


def wrong_group_offsets(history, _):
    """A group has the offset of its last acknowledged commit, or of one whose outcome is open."""
    for group, events in history.offsets.items():
        possible, late = {-1}, set()
        for kind, offset in events:
            if kind == FETCHED and offset not in possible | late:
                yield f"wrong offset: {group} has {offset}, not one of {sorted(possible)}"
            elif kind == COMMITTED:
                possible = {offset}
            elif kind in (UNKNOWN, LATE):
                (late if kind == LATE else possible).add(offset)
