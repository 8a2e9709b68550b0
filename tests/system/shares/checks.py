"""Steps and checks that the cases of a partition's leader have in common."""

import select

from system.shares.trial import HOUR_MS
from system.support import lib
from system.support.cases import equal


def offsets(deliveries):
    return [it.offset for it in deliveries]


def counts(deliveries):
    return [(it.offset, it.count) for it in deliveries]


def has_nothing(session):
    equal(session.fetch().ok().deliveries, [])


def is_unanswered(session, seconds=0.05):
    return not select.select([session.connection.socket], [], [], seconds)[0]


def start_waiting(session, acks=None, **fields):
    """Sends a fetch that only an event can end, and gives the server time to take it."""
    session.send_fetch(acks, MaxWaitMs=HOUR_MS, **fields)
    assert is_unanswered(session), session.receive().answer
    return session


def wait_until_stored(queue, start, done=0):
    lib.wait_until(lambda: queue.stored() == (start, done), f"the stored state {start, done}")


def drain(queue, end, session=None, **fields):
    """Accepts records until the stored start offset is `end`, and returns them."""
    session, taken = session or queue.session(), []

    def is_drained():
        while deliveries := session.fetch(**fields).ok().deliveries:
            taken.extend(deliveries)
            session.settle(deliveries)
        return all(queue.stored(it)[0] == end for it in queue.partitions)

    lib.wait_until(is_drained, f"the start offset {end}", pause=0.02)
    return taken
