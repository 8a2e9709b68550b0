"""Transactions and idempotence across the border between the bucket and the disk."""

import random
import time

from system.bucket import proxy
from system.bucket.tiered import (
    KEPT,
    LOCAL,
    TieredServer,
    base_of,
    evicted,
    records,
    time_of,
    value,
)
from system.bucket.trial import flipped
from system.support import fetching, lib, raw, record_batch
from system.support.cases import case, equal, full_case

OUT_OF_ORDER_SEQUENCE_NUMBER = 45


class Transaction:
    def __init__(self, server, name):
        self.server, self.name, self.offsets = server, name, []
        lib.wait_until(lambda: server.ask(raw.coordinator, name, 1), "a coordinator")
        self.producer = server.insist(raw.init_producer, name, 900_000)
        server.insist(raw.add_partition, name, *self.producer, "events", 0)

    def write(self, count=1):
        for _ in range(count):
            at = self.server.offset(fetching.LATEST)
            sender = (*self.producer, len(self.offsets))
            batch = record_batch.single(value(at), time_of(at), *sender, is_transactional=True)
            self.offsets += self.server.insist(raw.produce, "events", 0, batch, self.name)
        return self

    def end(self, commits):
        self.server.insist(raw.end_transaction, self.name, *self.producer, commits)
        # The coordinator gives out the next epoch only after it has written the marker.
        self.server.insist(raw.init_producer, self.name)
        return self


def started(trial, configs=None):
    # Markers carry the present time, which must not roll a segment.
    configs = {"segment.ms": 1 << 60} | (configs or {})
    return TieredServer(trial).start().create_tiered(configs=configs)


def check_aborted(server, aborted):
    """A fetch from each offset of these transactions must name the transaction."""
    start = server.starts()[0]
    for it in aborted:
        for offset in (at for at in it.offsets if at >= start):
            answer = server.fetch(offset, is_committed=True, partition_bytes_max=1)
            assert (it.producer[0], it.offsets[0]) in answer.aborted, (offset, answer[:5])


@case
def an_open_transaction_holds_uploads_back_and_its_abort_spans_the_border(trial):
    server = started(trial).fill(5)
    aborted = Transaction(server, "aborted").write(4)
    server.fill(1)
    aborted.write(3)
    server.wait_until(lambda: server.bases()[0] == 4, "the eviction before the transaction")
    server.wait_for_rounds()
    equal((server.remote_bases(), server.read_all()), ([0], records(0, 5)))
    aborted.end(commits=False)
    wanted = records(0, 5) + records(9, 10)
    # The marker is first on the disk, and then in the bucket.
    for more in (0, 8):
        server.fill(more).wait_until_evicted()
        for _ in range(2):
            equal(server.read_all(), wanted + records(14, 14 + more))
            check_aborted(server, [aborted])
            server.restart()
    server.insist(raw.delete_records, "events", 0, 8)
    check_aborted(server.restart(), [aborted])


@case
def no_record_is_served_while_the_outcome_of_its_transaction_cannot_be_read(trial):
    server = started(trial)
    Transaction(server, "aborted").write(9).end(commits=False)
    key = server.fill(8).wait_until_evicted().objects("indexes")[2]
    refuse = proxy.error(403, "AccessDenied")
    server.proxy.rule = lambda it: (refuse if it.key == key else proxy.forward)(it)
    equal(server.fetch(0, is_committed=True).error, fetching.KAFKA_STORAGE_ERROR)
    assert server.fetch(0).records


@full_case
def a_committed_read_does_not_download_the_indexes_of_all_later_segments(trial):
    server = started(trial)
    for _ in range(20):
        Transaction(server, "aborted").write(5).end(commits=False)
    assert server.wait_until_evicted().fetch(0, is_committed=True, partition_bytes_max=1).aborted
    bases = {base_of(it.key) for it in server.proxy.requests if it.kind == "GET indexes"}
    assert len(bases) < len(server.remote_bases()) / 2, sorted(bases)


@full_case
def interleaved_transactions_read_the_same_wherever_the_border_is(trial):
    server, chance = started(trial, KEPT), random.Random(1)
    running, ended = {}, {True: [], False: []}
    for name in chance.choices("abcd", (8, 4, 2, 1), k=150):
        running[name] = (running.get(name) or Transaction(server, name)).write()
        if chance.random() < 0.3:
            commits = chance.random() < 0.5
            ended[commits].append(running.pop(name).end(commits))
    ended[False] += [it.end(commits=False) for it in running.values()]
    wanted = sorted((at, value(at)) for it in ended[True] for at in it.offsets)
    for local_bytes in range(150_001, 0, -15_000):
        before = server.bases()[0]
        server.alter({"local.retention.bytes": local_bytes})
        server.wait_until(lambda before=before: server.bases()[0] > before, "an eviction")
        equal(server.read_all(), wanted)
        check_aborted(server.restart(), ended[False])


@full_case
def lost_snapshots_and_a_damaged_transaction_index_are_rebuilt_for_the_upload(trial):
    server = started(trial, LOCAL)
    aborted = [Transaction(server, "aborted").write(6).end(commits=False) for _ in range(2)]
    equal(server.fill(9).stop(), 0)
    for path in sorted(server.folder("events").glob("*.snapshot"))[:-1]:
        path.unlink()
    first, second = sorted(server.folder("events").glob("*.txnindex"))
    first.write_bytes(flipped(first.read_bytes(), 9))
    second.unlink()
    equal(server.start().evict().restart().read_all(), records(14, 23))
    check_aborted(server, aborted)


@case
def a_producer_whose_batches_are_all_remote_is_deduplicated(trial):
    server = evicted(trial, count=0)
    producer, now = server.insist(raw.init_producer, None), int(time.time() * 1000)

    def send(sequence):
        batch = record_batch.single(value(sequence), now, *producer, sequence)
        return server.ask(raw.produce, "events", 0, batch)

    equal([send(0), send(1)], [(0, 0), (0, 1)])
    server.fill(11).wait_until_evicted()
    equal(send(0), (0, 0))
    # As in Kafka, a snapshot has only the last batch of each producer.
    for end in (server.kill, server.stop, server.kill):
        equal([send(1), send(5)[0]], [(0, 1), OUT_OF_ORDER_SEQUENCE_NUMBER])
        end()
        equal(server.start().starts(), (0, 12))
    equal([send(1), send(2)], [(0, 1), (0, 13)])
