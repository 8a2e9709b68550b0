"""The history checker: the rules by which every suite compares what was promised with what is stored.

A log is a dictionary from offset to a record's name, which is any value that tells it from the
others. Every rule yields one line for each violation, and the line begins with the kind: "lost"
means that less is there than was promised. `violations` applies the rules to a whole `History`.
"""

import math
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from itertools import pairwise, zip_longest

from system.support.lib import shorten

COMMITTED, ABORTED, UNKNOWN = "committed", "aborted", "unknown"
# Only offsets have these: a commit that got no answer and may take effect later, and a read.
LATE, FETCHED = "late", "fetched"


class Wrong(Exception):
    """The server broke a promise."""


class Lost(Wrong):
    """Less is there than was promised."""


def expect(condition, message):
    if not condition:
        raise Wrong(message)


def require(lines):
    """Raises the first violation that a rule yields."""
    for line in lines:
        raise (Lost if line.startswith("lost") else Wrong)(line)


@dataclass(slots=True)
class Write:
    """With `acked_at` the record must be stored. With `offset` it must be there, if anywhere."""

    partition: object
    name: object
    is_idempotent: bool = True
    sent_at: float = 0
    acked_at: float | None = None
    offset: int | None = None


@dataclass(slots=True)
class Transaction:
    names: list
    outcome: str


@dataclass(slots=True)
class Update:
    """An acknowledged record of a compacted topic. The value of a tombstone is None."""

    offset: int
    key: bytes
    value: bytes | None
    transaction: Transaction | None = None

    @property
    def outcome(self):
        return self.transaction.outcome if self.transaction else COMMITTED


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
    # By partition of a compacted topic: its updates, in any order.
    updates: dict = field(default_factory=lambda: defaultdict(list))


def text_of(history):
    lines = [*history.writes, *history.transactions]
    for part in (history.reads, history.watermarks, history.offsets, history.updates):
        lines += [f"{source}: {it}" for source, events in list(part.items()) for it in events]
    return "".join(f"{it}\n" for it in lines)


# Rules for one log or one number.


def wrong_records(where, log, writes, also_sent=()):
    """The log has each acknowledged write, no idempotent one twice, and nothing that was not sent."""
    counts = Counter(log.values())
    for write in writes:
        count = counts[write.name]
        if write.acked_at is not None and count == 0:
            yield f"lost: {shorten(write)}"
        elif write.is_idempotent and count > 1:
            yield f"stored {count} times: {shorten(write)}"
        elif count and write.offset is not None and log.get(write.offset) != write.name:
            yield f"not at its acknowledged offset {write.offset}: {shorten(write)}"
    for name in counts.keys() - {it.name for it in writes}.union(also_sent):
        yield f"never sent: {shorten(name)} in {where}"


def wrong_sequence(where, found, sent):
    """`found` has exactly the names that were sent, in their order."""
    if list(found) != list(sent):
        writes = [Write(where, it, acked_at=0) for it in sent]
        yield from list(wrong_records(where, dict(enumerate(found)), writes)) or [
            f"reordered: {where} has {a} in place of {b}"
            for a, b in zip_longest(found, sent)
            if a != b
        ]


def changed_records(where, seen, log):
    """Each pair of offset and name that was seen is in the log."""
    for offset, name in seen:
        if log.get(offset) != name:
            yield f"changed: {where} at {offset}: {shorten(name)}, not {shorten(log.get(offset))}"


def lost_keys(where, log, written, promised_end):
    """Compaction leaves each key its newest record before `promised_end`, or a later one, unless a
    tombstone has deleted the key. The records of both logs have `key` and `value`."""
    newest = {it.key: offset for offset, it in written.items() if offset < promised_end}
    found = {it.key: offset for offset, it in written.items() if it.value is None}
    found |= {it.key: offset for offset, it in log.items()}
    for key, offset in newest.items():
        if found.get(key, -1) < offset:
            yield f"lost: {where} lacks offset {offset}, the newest of its key"


def wrong_gaps(where, missing, promised_end, reported):
    """No offset before `promised_end` is missing, and the first offset of each gap is reported."""
    if missing and min(missing) < promised_end:
        yield f"lost: {where} lacks the offsets {sorted(missing)}"
    elif any(it - 1 not in missing and it not in reported for it in missing):
        yield f"silent gap: {where} lacks {sorted(missing)}, and does not report it"


def out_of_bounds(what, value, promised, sent=math.inf):
    if value < promised:
        yield f"lost: {what} is {value}, but {promised} was promised"
    elif value > sent:
        yield f"never sent: {what} is {value}, but only {sent} was sent"


def wrong_outcome(what, outcome, counts):
    """A transaction is atomic. `counts` says how often a committed read gave each of its records."""
    share = f"{what} ({outcome}) shows {sum(counts)} of {len(counts)} records"
    allowed = {COMMITTED: [{1}], ABORTED: [{0}], UNKNOWN: [{0}, {1}]}[outcome]
    if outcome == COMMITTED and 0 in counts:
        yield f"lost: {share}"
    elif counts and set(counts) not in allowed:
        yield f"torn: {share}"


# Rules for the replicas of one partition.


def wrong_stable_offsets(where, found, least, most=math.inf):
    """`found` has each replica's last stable offset."""
    for replica, offset in found.items():
        if offset < least:
            yield f"hanging: {where} is stable before {offset} at {replica}, not before {least}"
        elif offset > most:
            yield f"forgotten: {where} is stable before {offset} at {replica}, but {most} is open"


def table_of(records):
    """The offset and the value of each key that is not deleted."""
    newest = {key: (offset, value) for offset, key, value in records}
    return {key: it for key, it in newest.items() if it[1] is not None}


def wrong_contents(where, found, updates):
    """`found` has, for each replica, (offset, key, value) of the committed records that it serves.
    Replicas are cleaned at different times, so only the keys' newest values have to be equal."""
    for replica, records in found.items():
        yield from wrong_table(f"{where} at {replica}", records, updates)
    tables = [(replica, table_of(records)) for replica, records in found.items()]
    for (one, ours), (other, theirs) in pairwise(tables):
        if keys := sorted({key for key, _ in ours.items() ^ theirs.items()}):
            yield f"diverged: {where} differs between {one} and {other} in {shorten(keys)}"


def wrong_table(where, records, updates):
    """Each key is as its last committed update left it, or a later one whose outcome is open."""
    outcomes = {(it.offset, it.key, it.value): it.outcome for it in updates}
    for record in records:
        if (outcome := outcomes.get(record, "never sent")) not in (COMMITTED, UNKNOWN):
            yield f"{outcome}: {where} shows {shorten(record)}"
    table, possible = table_of(records), defaultdict(lambda: [None])
    for it in sorted(updates, key=lambda it: it.offset):
        state = None if it.value is None else (it.offset, it.value)
        if it.outcome == COMMITTED:
            possible[it.key] = [state]
        elif it.outcome == UNKNOWN:
            possible[it.key].append(state)
    for key, states in possible.items():
        if table.get(key) not in states:
            kind = "lost" if states[0] else "not deleted"
            yield f"{kind}: {where} has {shorten(table.get(key))} for {key}, not {shorten(states)}"


# Rules for a history. `logs` has the final log of each partition.


def violations(history, logs):
    rules = (lost_or_repeated, reordered, changed_offsets, fallen_watermarks, torn_transactions)
    return [line for rule in (*rules, wrong_group_offsets) for line in rule(history, logs)]


def lost_or_repeated(history, logs):
    in_transactions = [name for it in history.transactions for name in it.names]
    for partition in logs.keys() | {it.partition for it in history.writes}:
        writes = [it for it in history.writes if it.partition == partition]
        yield from wrong_records(f"partition {partition}", logs[partition], writes, in_transactions)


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
            where = f"{reader} read partition {partition}"
            yield from changed_records(where, [(offset, name)], logs[partition])
        if reader not in history.committed_readers and len(reads) != sum(map(len, logs.values())):
            yield f"skipped: {reader} read {len(reads)} of {sum(map(len, logs.values()))} records"


def fallen_watermarks(history, _):
    for source, marks in history.watermarks.items():
        yield from (f"fell: {source} gave {a}, then {b}" for a, b in pairwise(marks) if b < a)


def torn_transactions(history, _):
    for reader in history.committed_readers:
        counts = Counter(name for _, _, name in history.reads[reader])
        for transaction in history.transactions:
            seen = [counts[name] for name in transaction.names]
            yield from wrong_outcome(f"{transaction.names} at {reader}", transaction.outcome, seen)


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
