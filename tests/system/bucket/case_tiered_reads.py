"""Every client reads the same records before and after they leave the disk."""

import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection, IncompleteRead

from confluent_kafka import Producer

from system.bucket import proxy
from system.bucket.tiered import KEPT, TieredServer, evicted, records, time_of, value
from system.support import lib, raw, reading, record_batch
from system.support.cases import case, equal, full_case

ALL = list(range(13))
# The options of `consume`, which are also parameters of the REST port, and the offsets they select.
SELECTIONS = (
    ({}, ALL),
    ({"from": 5}, ALL[5:]),
    ({"from": 2, "until": 9}, ALL[2:9]),
    ({"from": -7}, ALL[-7:]),
    ({"from": f"@{time_of(6) - 1}"}, ALL[6:]),
    ({"from": f"@{time_of(3)}", "until": f"@{time_of(10)}"}, ALL[3:10]),
)


def compare_codecs(trial, **flags):
    server = TieredServer(trial, **flags).start()
    server.create_tiered(configs=KEPT | {"internal.segment.bytes": 8000}, partitions=3)
    sent = []
    # Without the last round, all batches of the last codec could fit the active segment.
    for seed, codec in enumerate((*lib.CODECS, "none")):
        settings = {"compression.type": codec, "batch.num.messages": 20, "log_level": 0}
        producer = Producer({"bootstrap.servers": server.address, "max.in.flight": 1} | settings)
        producer.list_topics("events", lib.DEADLINE_S)
        for it in lib.make_records(600, 3, seed):
            producer.produce("events", **it._asdict())
            sent.append(it)
        equal(producer.flush(lib.DEADLINE_S), 0)

    def check():
        found = [
            lib.Record(it.partition(), it.key(), it.value(), it.headers() or [], it.timestamp()[1])
            for it in reading.committed(server.address, {"events": 3}, is_strict=True)
        ]
        equal(lib.by_partition(found), lib.by_partition(sent))
        first = lib.by_partition(sent)[0]
        for it in first[:: len(first) // 20]:
            equal(server.offset(it.timestamp), lib.first_at_or_after(first, it.timestamp))

    server.wait_until_uploaded()
    sealed = [it.read_bytes() for it in server.segments()[:-1]]
    equal(list(map(trial.store.get, server.objects("log"))), sealed)
    equal({it.attributes & 7 for it in record_batch.split(b"".join(sealed))}, set(range(5)))
    check()
    equal(server.proxy.kinds["GET log"], 0)
    server.evict(partitions=3)
    check()
    server.restart()
    check()
    equal(server.stop(), 0)


@case
def batches_of_each_codec_are_stored_and_read_unchanged(trial):
    compare_codecs(trial, shards=2)


@full_case
def each_engine_and_durability_tiers_with_one_and_with_several_shards(trial):
    hosts = itertools.product(("auto", "plain-file"), ("device", "page-cache"), (1, 3))
    for engine, durability, shards in hosts:
        trial.prefix += "x"
        compare_codecs(trial, engine=engine, durability=durability, shards=shards)


@case
def batches_larger_than_a_block_and_than_the_fetch_are_read_whole(trial):
    server = TieredServer(trial).start()
    server.create_tiered(configs={"internal.segment.bytes": 9 << 20, "max.message.bytes": 8 << 20})
    sizes = (100, 1_100_000, 100, 100, 5_500_000, 1 << 20, 100, 2_000_000)
    for size in sizes:
        server.fill(1, size=size)
    equal(server.wait_until_evicted().starts(), (0, 7))
    for offset in reversed(range(7)):
        answer = server.fetch(offset, bytes_max=10, partition_bytes_max=10)
        equal([it.base for it in record_batch.split(answer.records)], [offset])
        equal(server.offset(time_of(offset)), offset)
    equal(server.read_all(), [(at, value(at, size)) for at, size in enumerate(sizes)])


@case
def a_lookup_by_time_finds_the_first_offset_when_times_go_back(trial):
    server = TieredServer(trial).start().create_tiered()
    times = (5, 3, 9, 1, 2, 4, 2, 8, 7, 20, 11, 6, 15, 25)
    for it in times:
        server.insist(raw.produce, "events", 0, record_batch.single(value(it), time_of(it)))
    server.wait_until_evicted()
    for asked in range(27):
        wanted = next((at for at, it in enumerate(times) if it >= asked), -1)
        equal((asked, server.offset(time_of(asked))), (asked, wanted))


def get(server, path, **headers):
    with closing(HTTPConnection(server.flags["rest"], timeout=lib.DEADLINE_S)) as link:
        link.request("GET", f"/topics/events/{path}", headers=headers)
        response = link.getresponse()
        return response.status, response.read()


def body_of(server, path, **headers):
    status, body = get(server, path, **headers)
    assert status == 200, f"{path}: {status} {body}"
    return body


def lines_of(offsets):
    return b"".join(value(it) + b"\n" for it in offsets)


def consume(server, options, offsets):
    flags = [f"--{name}={it}" for name, it in options.items()]
    done = lib.run([server.binary, "consume", "events", "-b", server.address, *flags])
    assert (done.returncode, done.stdout) == (0, lines_of(offsets)), (flags, done.stderr)


def read_ndjson(server, options, offsets):
    query = "&".join(f"{name}={it}" for name, it in options.items())
    found = map(json.loads, body_of(server, f"records?{query}").splitlines())
    equal([(it["offset"], it["value"].encode()) for it in found], [(i, value(i)) for i in offsets])


def read_events(server):
    def fields(name, **headers):
        lines = body_of(server, "records?format=sse", **headers).decode().splitlines()
        assert "event: end" in lines, lines[-4:]
        return [it.partition(": ")[2] for it in lines if it.startswith(name) or '"offset"' in it]

    found = fields("id: ")
    equal([json.loads(it)["offset"] for it in found if '"offset"' in it], ALL)
    fifth = next(at for at, it in enumerate(found) if '"offset":4' in it)
    rest = fields("no field", **{"Last-Event-ID": found[fifth - 1]})
    equal([json.loads(it)["offset"] for it in rest], ALL[5:])


def read_statelessly(server):
    found = []
    while len(found) < len(ALL):
        path = f"partitions/0/records?offset={len(found)}&timeout=60000&max_bytes=3000"
        page = json.loads(body_of(server, path, Accept="application/vnd.kafka.binary.v2+json"))
        assert page, f"offset {len(found)} looks like the end"
        found += [it["offset"] for it in page]
    equal(found, ALL)


def readers(server):
    """Functions that each check one way to read the topic."""
    for selection in SELECTIONS:
        yield partial(consume, server, *selection)
        yield partial(read_ndjson, server, *selection)
    yield partial(consume, server, {"group": "readers", "isolation": "read-committed"}, ALL)
    yield partial(read_ndjson, server, {"isolation": "read_committed", "from": "0:1"}, ALL[1:])
    yield partial(read_ndjson, server, {"follow": "true", "limit": 13}, ALL)
    yield lambda: equal(body_of(server, "partitions/0/records?format=raw"), lines_of(ALL))
    yield lambda: equal(body_of(server, "records?format=binary&limit=1&from=3"), value(3))
    yield lambda: equal(json.loads(body_of(server, "partitions/0/offsets"))["beginning_offset"], 0)
    yield partial(read_events, server)
    yield partial(read_statelessly, server)
    yield lambda: equal(server.read_all(), records(0, 13))


def with_rest_port(trial, **more):
    rest = f"127.0.0.1:{lib.free_port(1)}"
    return evicted(trial, "group.initial.rebalance.delay.ms=0", rest=rest, **more)


def read_at_once(server):
    with ThreadPoolExecutor(32) as pool:
        errors = [it.exception() for it in list(map(pool.submit, readers(server)))]
    if any(errors):
        raise ExceptionGroup("readers have failed", list(filter(None, errors)))


@case
def the_command_line_and_each_http_route_read_from_the_bucket(trial):
    server = with_rest_port(trial)
    server.proxy.rule = proxy.delay(0.2)
    read_at_once(server)


@full_case
def each_reader_works_as_the_first_after_a_start(trial):
    server = with_rest_port(trial, shards=2)
    server.proxy.rule = proxy.delay(0.05)
    for reader in readers(server):
        server.restart()
        reader()


@full_case
def no_reader_ends_early_when_the_store_is_slower_than_its_fetches(trial):
    server = with_rest_port(trial)
    server.proxy.rule = proxy.delay(6)
    read_at_once(server)


@full_case
def no_reader_notices_an_outage_of_two_seconds(trial):
    server = with_rest_port(trial)
    server.proxy.rule = proxy.away
    threading.Timer(2, setattr, (server.proxy, "rule", proxy.forward)).start()
    read_at_once(server)


@full_case
def no_reader_reports_success_while_a_segment_cannot_be_read(trial):
    server = with_rest_port(trial, attempts=1)
    key = server.objects("log")[1]
    server.proxy.rule = lambda it: (proxy.away if it.key == key else proxy.forward)(it)

    def over_http(start):
        try:
            status, body = get(server, f"records?format=raw&from={start}")
            assert status >= 500, (start, status, body[:200])
        except IncompleteRead as cut:
            assert lines_of(range(4)).startswith(cut.partial), start

    def by_command(start):
        done = lib.run([server.binary, "consume", "events", "-b", server.address, f"-f{start}"])
        assert done.returncode and lines_of(range(4)).startswith(done.stdout), (start, done.stderr)

    starts = ("earliest", 5, -7, f"@{time_of(6)}")
    with ThreadPoolExecutor(8) as pool:
        list(itertools.chain(pool.map(over_http, starts), pool.map(by_command, starts)))
