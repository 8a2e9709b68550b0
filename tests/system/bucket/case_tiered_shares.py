"""Share groups over records that are only in the bucket."""

from contextlib import closing

from system.bucket import proxy
from system.bucket.case_tiered_transactions import Transaction
from system.bucket.tiered import TieredServer, evicted, records, time_of
from system.shares.trial import SETTINGS, now_ms
from system.support import raw, sharing
from system.support.cases import case, equal, full_case


def session_of(server, settings=None, topics=("events",)):
    ask = sharing.at(server.address)
    settings = {"share.auto.offset.reset": "earliest"} | (settings or {})
    equal(sharing.configure(ask, "workers", settings).ErrorCode, 0)
    sharing.Member(ask, "workers", topics).join(len(topics))
    connection = server.trial.enter_context(closing(raw.Connection(server.address)))
    partitions = [sharing.partitions_of(ask, it)[0] for it in topics]
    return sharing.Session(connection, "workers", partitions)


def check(deliveries, wanted, count=1):
    equal([it[1:] for it in deliveries], [(offset, count, value) for offset, value in wanted])


@case
def committed_records_are_delivered_and_redelivered_from_the_bucket(trial):
    server = TieredServer(trial, *SETTINGS).start().create_tiered(configs={"segment.ms": 1 << 60})
    Transaction(server.fill(3), "aborted").write(6).end(commits=False)
    server.fill(8).wait_until_evicted()
    session = session_of(server, {"share.isolation.level": "read_committed"})
    held = session.take(11)
    check(held, records(0, 3) + records(10, 18))
    session.settle([held[1], held[3], held[10]], sharing.RELEASE)
    check(session.take(3), records(1, 2) + records(10, 11) + records(17, 18), count=2)


@full_case
def by_duration_finds_its_start_in_the_bucket(trial):
    server = evicted(trial, *SETTINGS)
    days = (now_ms() - time_of(0)) // 86_400_000 + 2
    session = session_of(server, {"share.auto.offset.reset": f"by_duration:P{days}D"})
    check(session.take(13), records(0, 13))


@full_case
def a_hanging_download_holds_up_no_other_partition(trial):
    server = evicted(trial, *SETTINGS)
    server.create("local")
    session, hold = session_of(server, topics=("events", "local")), server.hold("GET log")
    server.wait_until(lambda: session.fetch().ok() and hold.reached.is_set(), "a download")
    server.fill(2, "local")
    equal({it.partition.topic for it in session.take(2)}, {"local"})
    hold.released.set()
    check(session.take(13), records(0, 13))


@full_case
def a_store_that_is_away_costs_no_record_and_no_attempt(trial):
    server = evicted(trial, *SETTINGS, attempts=1)
    session, server.proxy.rule = session_of(server), proxy.away
    for _ in range(6):
        equal(session.fetch(MaxWaitMs=200).deliveries, [])
    server.proxy.rule = proxy.forward
    first = server.wait_until(lambda: session.fetch(MaxWaitMs=500).deliveries, "records")
    check(first + session.take(13 - len(first)), records(0, 13))
