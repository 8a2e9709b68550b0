"""The history checker's rules for share groups. As in history.py, a rule yields one line for each
violation, and the line begins with the kind. All times are of one monotonic clock.
"""

import math
from collections import defaultdict
from dataclasses import dataclass
from itertools import permutations

ACCEPTED, RELEASED, REJECTED = "accepted", "released", "rejected"


@dataclass(slots=True)
class Attempt:
    """One delivery of one record. The broker took the lock between the first two times."""

    consumer: str
    partition: object
    offset: int
    name: object
    count: int
    asked_at: float
    received_at: float
    # The consumer neither acknowledged the record nor ended its session before this time.
    kept_until: float
    # The acknowledgement that was sent, and the time of its answer if that had no error.
    verdict: str | None = None
    confirmed_at: float = math.inf

    @property
    def is_final(self):
        return self.verdict in (ACCEPTED, REJECTED)


def violations(attempts, logs, lock_s, faults):
    """`logs` maps each partition to the offsets and names that the group must get. `faults` has the
    start and the end of each period in which a leader may have forgotten its locks."""
    yield from invented(attempts, logs)
    yield from skipped(attempts, logs)
    yield from repeated(attempts)
    yield from miscounted(attempts)
    yield from shared(attempts, lock_s, faults)


def invented(attempts, logs):
    for it in attempts:
        if logs[it.partition].get(it.offset) != it.name:
            yield f"invented: {it} is not in the log"


def skipped(attempts, logs):
    """The group has finished, and its consumers have let no record reach the delivery limit."""
    done = {(it.partition, it.offset) for it in attempts if it.is_final}
    for partition, log in logs.items():
        for offset in log:
            if (partition, offset) not in done:
                yield f"lost: nobody accepted or rejected offset {offset} of {partition}"


def repeated(attempts):
    for first, second in pairs(attempts):
        if first.is_final and first.confirmed_at < second.asked_at:
            yield f"repeated: {second} after {first}"


def miscounted(attempts):
    for first, second in pairs(attempts):
        is_stored = first.verdict == RELEASED and first.confirmed_at < second.asked_at
        if is_stored and second.count <= first.count:
            yield f"miscounted: {second} after {first}"


def shared(attempts, lock_s, faults):
    for first, second in pairs(attempts):
        since, moment = min(first.asked_at, second.asked_at), second.received_at
        are_both_held = first.received_at <= moment < min(first.kept_until, since + lock_s)
        if are_both_held and not meets(faults, since, moment):
            yield f"shared: {second} during {first}"


def meets(faults, since, until):
    """Whether a fault lasted at any time between the two."""
    return any(start <= until and since <= end for start, end in faults)


def pairs(attempts):
    """Yields every two attempts at one record, in both orders."""
    by_record = defaultdict(list)
    for it in attempts:
        by_record[it.partition, it.offset].append(it)
    for same in by_record.values():
        yield from permutations(same, 2)
