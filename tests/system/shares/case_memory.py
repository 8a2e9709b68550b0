"""Sessions, locks and answers stay within a memory budget of 128 MiB."""

import random
import socket

from system.shares.checks import drain, has_nothing, is_unanswered, offsets
from system.support import lib, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import Error, acks_of

BUDGET = 128 << 20
# A shard may lend a sixteenth of the process's descriptors.
OPEN_FILES = 128
LENT_FILES = OPEN_FILES // 16
BATCH_BYTES = 900_000


def small_server(trial):
    return trial.server(f"uringlog.memory.bytes.max={BUDGET}", shards=2).start()


def check_peak(server):
    peak = server.memory_bytes("VmHWM")
    print(f"  the server took at most {peak >> 20} MiB")
    assert peak < BUDGET


def server_with_few_files(trial, *settings):
    server = trial.server(*settings)
    server.wrapper = ["prlimit", f"--nofile={OPEN_FILES}"]
    return server.start()


def session_with_backlog(server, partitions):
    """Returns a queue with one large batch in each partition, and a session that has loaded it."""
    queue = server.queue(partitions=server.topic(partitions))
    session = queue.session()
    has_nothing(session)
    for partition in queue.partitions:
        server.append(partition, [bytes(BATCH_BYTES)])
    return queue, session


@case
def consumers_go_on_while_stalled_ones_hold_all_lent_files_and_copies(trial):
    server = server_with_few_files(trial, f"uringlog.memory.bytes.max={BUDGET}")
    for _ in range(4):
        _, stalled = session_with_backlog(server, 12)
        stalled.connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        stalled.send_fetch()
        assert not is_unanswered(stalled, lib.DEADLINE_S)
    queue, session = session_with_backlog(server, 3)
    taken = [session.fetch().ok().deliveries for _ in queue.partitions]
    equal([len(deliveries) for deliveries in taken], [1, 1, 1])


@case
def an_answer_holds_no_more_copies_than_its_allowance(trial):
    allowance = 16 << 20
    queue, session = session_with_backlog(server_with_few_files(trial), 40)
    first = session.fetch().ok().deliveries
    assert 0 < len(first) <= LENT_FILES + allowance // BATCH_BYTES, len(first)
    session.settle(first)
    taken = first + drain(queue, 1, session)
    equal(sorted(delivery.partition for delivery in taken), queue.partitions)
    assert all(delivery.value == bytes(BATCH_BYTES) for delivery in taken)


@full_case
def stalled_consumers_neither_fill_the_memory_nor_stop_others(trial):
    server, value = small_server(trial), random.Random(1).randbytes(900_000)
    partitions = server.topic()
    for _ in range(100):
        server.append(partitions[0], [value])
    queues = [server.queue(partitions=partitions) for _ in range(30)]
    stalled = [queue.session() for queue in queues for _ in range(10)]
    for session in stalled:
        session.connection.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        # The kernel's buffers take the first few answers.
        for epoch in range(8):
            session.send_fetch(MaxWaitMs=500, ShareSessionEpoch=epoch)
    equal(offsets(drain(server.queue(partitions=partitions), 100)), list(range(100)))
    for session in stalled:
        session.connection.close()
    equal(sorted(offsets(drain(queues[0], 100))), list(range(100)))
    check_peak(server)


@full_case
def the_partitions_of_all_sessions_are_limited(trial):
    server = small_server(trial)
    queue, connection = server.queue(1), server.connect()
    unknown = [queue.partition._replace(index=it) for it in range(1, 5000)]
    for _ in range(400):
        if error := sharing.Session(connection, queue.group, unknown).fetch().error:
            break
    equal(error, Error.SHARE_SESSION_LIMIT_REACHED)
    connection.close()
    session = sharing.Session(server.connect(), queue.group, unknown)
    lib.wait_until(lambda: session.fetch().error == 0, "room for a session")
    check_peak(server)


@full_case
def locks_are_limited_and_become_free_again(trial):
    server = small_server(trial)
    partitions, holders = server.queue(*[1000] * 4).partitions, []
    for _ in range(100):
        queue = server.queue(partitions=partitions, partition_max_record_locks=4000)
        session = queue.session()
        held = session.fetch(MaxRecords=4000, MaxWaitMs=500).ok().deliveries
        if len(held) < 4000:
            break
        # Alternating states are the most expensive ones to keep.
        session.settle(held[1::2])
        holders.append((session, acks_of(held[::2])))
    assert 0 < len(holders) < 100, "no limit was reached"
    for holder, acks in holders:
        holder.acknowledge(acks).ok()
    session.settle(held)
    equal(offsets(held + drain(queue, 4000)), list(range(4000)))
    has_nothing(session)
    check_peak(server)
