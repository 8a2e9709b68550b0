"""A bad acknowledgement gets Kafka's error and changes nothing."""

from system.shares.checks import counts, has_nothing
from system.support.cases import case, equal
from system.support.sharing import ACCEPT, REJECT, RELEASE, RENEW, Error, acks_of

LOWEST, HIGHEST = -(2**63), 2**63 - 1
# The member holds the offsets 0 to 5, of which it has accepted 4. Another member holds 6, offset 7
# is released, and offset 8 has not been handed out.
MALFORMED = (
    [(1, 0, ACCEPT)],
    [(0, 1)],
    [(0, 2, ACCEPT, ACCEPT)],
    [(0, 0, ACCEPT, ACCEPT)],
    [(0, 1, ACCEPT, 5)],
    [(0, 0, -1)],
    [(0, 0, RENEW)],
    [(2, 3, ACCEPT), (0, 1, ACCEPT)],
    [(0, 2, ACCEPT), (1, 3, RELEASE)],
    [(-2, 1, ACCEPT)],
    [(LOWEST, HIGHEST, ACCEPT)],
    [(HIGHEST, LOWEST, ACCEPT)],
    [(-1, HIGHEST, ACCEPT, ACCEPT)],
    [(0, HIGHEST, ACCEPT)],
    [(0, 2**32 + 1, ACCEPT, ACCEPT)],
    [(0, 1, ACCEPT), (HIGHEST, HIGHEST, ACCEPT)],
    [(0, 1, ACCEPT), (8, 8, ACCEPT)],
)
NOT_HELD = (
    [(0, 5, ACCEPT)],
    [(4, 4, RELEASE)],
    [(0, 1, REJECT), (6, 6, ACCEPT)],
    [(0, 1, RELEASE), (7, 7, ACCEPT)],
    # Kafka's check of the order lets ranges share one offset, which the first range then settles.
    [(0, 1, ACCEPT), (1, 2, RELEASE)],
)


@case
def a_bad_acknowledgement_changes_nothing(trial):
    for version in (1, 2):
        queue = trial.common().queue(6, 2, 1)
        session, other = queue.session(version=version), queue.session()
        held, others = session.take(6), other.take(2)
        session.settle([held.pop(4)])
        other.settle([others.pop()], RELEASE)
        for ranges in MALFORMED + NOT_HELD:
            error = Error.INVALID_REQUEST if ranges in MALFORMED else Error.INVALID_RECORD_STATE
            outcome = session.acknowledge({queue.partition: ranges})
            equal((ranges, outcome.ack_errors), (ranges, {queue.partition: error}))
        equal((queue.stored(), counts(other.take(2))), ((0, 1), [(7, 2), (8, 1)]))
        session.settle(held)
        other.settle(others)
        equal(queue.stored(), (7, 0))


@case
def a_bad_acknowledgement_spares_the_fetch_and_other_partitions(trial):
    server = trial.common()
    queue = server.queue(2, partitions=server.topic(2))
    session, (bad, good) = queue.session(), queue.partitions
    session.take(4)
    queue.append(1)
    outcome = session.fetch({bad: [(1, 0, ACCEPT)], good: [(0, 1, ACCEPT)]})
    equal((outcome.ack_errors, outcome.fetch_errors), ({bad: Error.INVALID_REQUEST}, {}))
    equal((set(outcome.partitions), counts(outcome.deliveries)), ({bad, good}, [(2, 1)]))
    equal((queue.stored(bad), queue.stored(good)), ((0, 0), (2, 0)))


@case
def offsets_below_the_start_offset_are_ignored(trial):
    queue = trial.common().queue(4)
    session = queue.session()
    held = session.take(4)
    session.settle(held[:2])
    session.settle(held[:2], RELEASE)
    has_nothing(session)
    session.acknowledge({queue.partition: [(0, 3, RELEASE, RELEASE, ACCEPT, RELEASE)]}).ok()
    equal((counts(session.poll()), queue.stored()), ([(3, 2)], (3, 0)))


@case
def unknown_partitions_have_their_own_errors(trial):
    queue = trial.common().queue(1)
    session, known = queue.session(), queue.partition
    held = session.take(1)
    errors = {known._replace(index=it): Error.UNKNOWN_TOPIC_OR_PARTITION for it in (-1, 2**31 - 1)}
    errors[known._replace(topic_id=b"x" * 16)] = Error.UNKNOWN_TOPIC_ID
    acks = {it: [(0, 0, ACCEPT)] for it in errors}
    equal(session.acknowledge(acks | acks_of(held)).ack_errors, errors)
    equal(queue.stored(), (1, 0))
    outcome = session.fetch(acks)
    equal((outcome.ack_errors, outcome.fetch_errors), (errors, errors))
