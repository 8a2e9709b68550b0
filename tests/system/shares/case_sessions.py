"""Share sessions: their epochs, their partitions and their connections."""

import itertools
import re
import time
import urllib.request

from system.shares.checks import counts, has_nothing, start_waiting, wait_until_stored
from system.shares.trial import now_ms
from system.support import lib, raw, record_batch, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import Error, acks_of


@case
def requests_need_a_session_and_its_next_epoch(trial):
    queue = trial.common().queue(1)
    session, acks = queue.session(), {queue.partition: [(0, 0, sharing.ACCEPT)]}

    def refuses(error, *epochs):
        for epoch in epochs:
            for request in (session.fetch, session.acknowledge):
                equal((epoch, request(acks, ShareSessionEpoch=epoch).error), (epoch, error))

    refuses(Error.SHARE_SESSION_NOT_FOUND, 1, -1)
    equal(session.fetch(acks).error, Error.INVALID_REQUEST)
    equal(session.acknowledge(acks).error, Error.INVALID_SHARE_SESSION_EPOCH)
    session.take(1)
    session.acknowledge({}).ok()
    refuses(Error.INVALID_SHARE_SESSION_EPOCH, session.epoch - 1, session.epoch + 1, -2, 2**31 - 1)
    equal(queue.stored(), (0, 0))
    session.close(acks).ok()
    equal(queue.stored(), (1, 0))
    refuses(Error.SHARE_SESSION_NOT_FOUND, 1, -1)


@case
def a_member_id_has_1_to_36_characters(trial):
    queue = trial.common().queue(2)
    session = queue.session()
    for fields in ({"MemberId": None}, {"MemberId": ""}, {"MemberId": "m" * 37}, {"GroupId": None}):
        equal(session.fetch(**fields).error, Error.INVALID_REQUEST)
        equal(session.acknowledge({}, ShareSessionEpoch=1, **fields).error, Error.INVALID_REQUEST)
    for offset, member_id in enumerate(("m", "é" * 36)):
        equal(counts(queue.session(member_id=member_id).take(1)), [(offset, 1)])


@case
def the_last_request_acknowledges_and_releases_the_rest(trial):
    for request in (sharing.Session.fetch, sharing.Session.acknowledge):
        queue = trial.common().queue(3)
        session = queue.session()
        acks = acks_of(session.take(2)[:1])
        equal(request(session, acks, ShareSessionEpoch=-1).ok().deliveries, [])
        equal(sorted(counts(queue.session().take(2))), [(1, 2), (2, 1)])


@case
def a_fetch_adds_and_forgets_partitions_and_lists_only_those_with_news(trial):
    server = trial.common()
    queue = server.queue(1, partitions=server.topic(2))
    first, second = queue.partitions
    session = sharing.Session(server.connect(), queue.group, [first])
    held = session.poll()
    equal(session.fetch().ok().partitions, {})
    queue.append(1)
    equal([it[:2] for it in session.poll(add=[second], forget=[first])], [(second, 0)])
    has_nothing(session)
    # The lock outlives the partition's place in the session.
    session.settle(held)
    equal([it[:3] for it in session.poll(add=[first])], [(first, 1, 1)])


@case
def locks_outlive_the_membership(trial):
    queue = trial.common().queue(1)
    member = queue.member().join()
    session = queue.session(member_id=member.id)
    held = session.take(1)
    equal(member.leave().ErrorCode, 0)
    has_nothing(queue.session())
    session.settle(held)


@case
def a_disconnect_releases_records_until_the_delivery_limit(trial):
    queue = trial.common().queue(2, delivery_count_limit=2)
    for count in (1, 2):
        session = queue.session()
        equal(counts(session.take(2)), [(0, count), (1, count)])
        session.connection.close()
    wait_until_stored(queue, 2)


@case
def a_disconnect_ends_a_waiting_fetch_and_its_session(trial):
    queue = trial.common().queue(1)
    gone, other = queue.session(), queue.session()
    gone.take(1)
    start_waiting(gone).connection.close()
    equal(counts(other.poll()), [(0, 2)])
    queue.append(1)
    equal(counts(other.poll()), [(1, 1)])
    gone.connection = queue.server.connect()
    equal(gone.fetch().error, Error.SHARE_SESSION_NOT_FOUND)


@case
def a_session_ends_only_with_the_connection_that_opened_it(trial):
    queue = trial.common().queue(3)
    old = queue.session()
    held = old.take(2)
    # The release of the witness's record shows that the server has seen the connection end.
    witness = sharing.Session(old.connection, queue.group, queue.partitions)
    witness.take(1)
    new = queue.session(member_id=old.id)
    has_nothing(new)
    opener, new.connection = new.connection, old.connection
    new.settle(held[:1])
    old.connection.close()
    new.connection = opener
    equal(counts(new.poll()), [(2, 2)])
    new.settle(held[1:])
    opener.close()
    equal(counts(queue.session().poll()), [(2, 3)])


@full_case
def a_session_survives_when_its_connection_moves_among_four_shards(trial):
    server, page = trial.server(shards=4), f"127.0.0.1:{lib.free_port(1)}"
    server.flags |= {"http": page, "durability": "page-cache"}
    queue = server.start().queue(2, partitions=server.topic(4))
    session, batch = queue.session(), record_batch.single(b"x", now_ms())
    held, elsewhere = session.take(8), itertools.cycle(server.topic(4))

    def has_moved():
        partition = next(elsewhere)
        for _ in range(100):
            raw.produce(session.connection, partition.topic, partition.index, batch)
        with urllib.request.urlopen(f"http://{page}/metrics") as metrics:
            return re.search(rb"(?m)^uringlog_connections_moved_total\S* [1-9]", metrics.read())

    lib.wait_until(has_moved, "the connection to move")
    other = queue.session()
    has_nothing(other)
    session.settle([it for it in held if it.offset == 0])
    session.connection.close()
    equal(sorted(it[:3] for it in other.take(4)), [(it, 1, 2) for it in queue.partitions])


@full_case
def the_number_of_sessions_is_limited_over_all_shards(trial):
    settings = ("group.share.max.share.sessions=5", "group.share.max.size=5")
    queue = trial.server(*settings, shards=4).start().queue()
    *sessions, late, later = (queue.session() for _ in range(7))
    for session in sessions:
        has_nothing(session)
    began = time.monotonic()
    equal(late.fetch(MaxWaitMs=300).error, Error.SHARE_SESSION_LIMIT_REACHED)
    assert time.monotonic() - began > 0.25, "a refused client would ask again at once"
    sessions[0].fetch(ShareSessionEpoch=0).ok()
    sessions[0].close().ok()
    has_nothing(late)
    equal(later.fetch().error, Error.SHARE_SESSION_LIMIT_REACHED)
    sessions[1].connection.close()
    lib.wait_until(lambda: later.fetch().error == 0, "a free session")
