"""Share consumers that note every delivery for share_history.py.

They send single requests, because a client library hides when a fetch was sent. They accept most
records, release or reject some, leave some to the lock's time-out, and drop their connections.
"""

import random
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

from system.support import raw, sharing
from system.support.share_history import ACCEPTED, REJECTED, RELEASED, Attempt

TYPES = {ACCEPTED: sharing.ACCEPT, RELEASED: sharing.RELEASE, REJECTED: sharing.REJECT}
WEIGHTS = {ACCEPTED: 900, RELEASED: 70, REJECTED: 28, None: 2}
# A record is accepted from this delivery on, so it stays far from the limit of `GROUP_SETTINGS`.
ACCEPTED_FROM = 3
GROUP_SETTINGS = {
    "share.auto.offset.reset": "earliest",
    "share.isolation.level": "read_committed",
    "share.delivery.count.limit": 10,
}
DROP_SHARE = 0.02


class ShareLoad:
    """Runs within `with`, on a group whose partitions are initialized. For each new session,
    `route()` returns a broker's address and the partitions to fetch there, or raises OSError."""

    def __init__(self, group, route, seed, consumers=3):
        self.group, self.route = group, route
        self.seeds = [f"{seed}-{it}" for it in range(consumers)]
        self.attempts, self.errors, self.ends = [], Counter(), threading.Event()

    def __enter__(self):
        self.pool = ThreadPoolExecutor(len(self.seeds))
        self.consumers = [self.pool.submit(self.consume, random.Random(it)) for it in self.seeds]
        return self

    def __exit__(self, *_):
        self.ends.set()
        self.pool.shutdown()
        for it in self.consumers:
            it.result()

    def consume(self, chance):
        while not self.ends.wait(0.05):
            with suppress(OSError):
                address, partitions = self.route()
                with closing(raw.Connection(address, timeout=30)) as connection:
                    version = chance.choice((1, 2))
                    session = sharing.Session(connection, self.group, partitions, version=version)
                    self.run_session(session, chance)

    def run_session(self, session, chance):
        held = []
        while not self.ends.is_set():
            asked_at = time.monotonic()
            if chance.random() < DROP_SHARE and all(it.count < ACCEPTED_FROM for it in held):
                return
            acks = decide(held, asked_at, chance)
            if acks and chance.random() < 0.5:
                outcome = session.acknowledge(acks)
            else:
                size, mode = chance.choice((3, 30, 300)), chance.randrange(2)
                outcome = session.fetch(acks, MaxWaitMs=200, MaxRecords=size, ShareAcquireMode=mode)
            held = self.note(session, held, outcome, asked_at)
            if outcome.error or outcome.fetch_errors and not held:
                return
            # Two owners of one record show only if the records are kept for a while.
            time.sleep(chance.uniform(0, 0.04))

    def note(self, session, acknowledged, outcome, asked_at):
        """Returns the new attempts, with those at offsets that have no record."""
        now = time.monotonic()
        codes = (outcome.error, *outcome.fetch_errors.values(), *outcome.ack_errors.values())
        self.errors.update(filter(None, codes))
        confirmed = () if outcome.error else outcome.partitions.keys() - outcome.ack_errors.keys()
        for it in acknowledged:
            if it.verdict and it.partition in confirmed:
                it.confirmed_at = now
        new = [
            Attempt(session.id, it.partition, it.offset, it.value, it.count, asked_at, now, now)
            for it in outcome.deliveries
        ]
        self.attempts.extend([it for it in new if it.name is not None])
        return new


def decide(held, now, chance):
    """Gives each attempt its verdict, and returns the acknowledgements."""
    acks = {}
    for it in held:
        [drawn] = chance.choices(list(WEIGHTS), WEIGHTS.values())
        it.verdict, it.kept_until = drawn if it.count < ACCEPTED_FROM else ACCEPTED, now
        if it.verdict:
            ranges = acks.setdefault(it.partition, [])
            if not ranges or ranges[-1][1] != it.offset - 1:
                ranges.append([it.offset, it.offset])
            ranges[-1][1] = it.offset
            ranges[-1].append(sharing.GAP if it.name is None else TYPES[it.verdict])
    return acks
