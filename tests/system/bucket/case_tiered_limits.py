"""Cold reads keep the limits of their requests and of the server's memory."""

import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from system.bucket import proxy
from system.bucket.tiered import TieredServer, evicted, records, value
from system.support import fetching, lib, raw, record_batch
from system.support.cases import case, equal, full_case

BUDGET = 128 << 20
READERS, STALLED, RECORD_BYTES = 100, 30, 250_000


@case
def a_fetch_serves_all_its_cold_partitions_within_its_limits(trial):
    server = TieredServer(trial, shards=2).start().create_tiered(partitions=6)
    for partition in range(6):
        server.fill(5, partition=partition)
    server.evict(partitions=6)
    link = trial.enter_context(closing(raw.Connection(server.address)))

    def sizes(**limits):
        answers = fetching.fetch(link, {("events", it): 0 for it in range(6)}, **limits).values()
        equal({it.error for it in answers}, {0})
        return [len(it.records) for it in answers]

    lib.wait_until(lambda: all(sizes()), "records of all partitions in one answer")
    for _ in range(5):
        assert 0 < sum(found := sizes(bytes_max=6000, wait_ms=60_000)) <= 6000, found
        assert 0 < max(found := sizes(partition_bytes_max=2500, wait_ms=60_000)) <= 2500, found
        equal(sum(map(bool, sizes(bytes_max=1, wait_ms=60_000))), 1)


@case
def a_hanging_download_holds_up_no_local_partition_and_no_stop(trial):
    server = evicted(trial)
    server.create("local")
    server.fill(1, "local")
    hold = server.hold("GET log")
    both = {("events", 0): 0, ("local", 0): 0}
    with closing(raw.Connection(server.address)) as link:

        def fetch_and_look():
            cold, local = fetching.fetch(link, both, wait_ms=600_000).values()
            equal((cold.error, cold.records, bool(local.records)), (0, b"", True))
            return hold.reached.is_set()

        # Only a fetch that finds the segment's table downloaded asks for a block.
        server.wait_until(fetch_and_look, "the download")
        for _ in range(20):
            fetch_and_look()
        server.fill(4).wait_until_evicted()
        downloads = [it.key for it in server.proxy.requests if it.kind == "GET log"]
        equal(len(downloads), len(set(downloads)))
        fetching.send_fetch(link, {("events", 0): 0}, wait_ms=600_000)
        equal(server.stop(), 0)


@full_case
def a_download_wakes_the_fetch_that_waits_for_it(trial):
    server = evicted(trial, shards=2)
    hold = server.hold("GET log")
    links = [trial.enter_context(closing(raw.Connection(server.address))) for _ in range(4)]
    for link in links:
        fetching.send_fetch(link, {("events", 0): 5}, wait_ms=600_000)
    server.wait_until(hold.reached.is_set, "the download")
    hold.released.set()
    for link in links:
        [answer] = fetching.receive_fetch(link).values()
        equal(next(record_batch.split(answer.records)).base, 5)


@full_case
def a_fetch_for_more_bytes_than_a_cold_segment_has_does_not_wait(trial):
    assert evicted(trial).fetch(3, bytes_min=5000, wait_ms=600_000).records


@full_case
def consumers_that_retry_at_once_do_not_flood_a_failing_store(trial):
    server = evicted(trial, attempts=1)
    server.proxy.rule, before = (proxy.error(500, "InternalError"), len(server.proxy.requests))
    links = [trial.enter_context(closing(raw.Connection(server.address))) for _ in range(50)]
    equal(server.fetch(0).error, fetching.KAFKA_STORAGE_ERROR)
    for _ in range(3):
        for link in links:
            fetching.send_fetch(link, {("events", 0): 0}, wait_ms=0)
        for link in links:
            equal(fetching.receive_fetch(link)["events", 0].error, fetching.KAFKA_STORAGE_ERROR)
    reads = [it for it in server.proxy.requests[before:] if it.kind in ("GET log", "GET indexes")]
    assert len(reads) < len(links), f"{len(reads)} requests"
    server.proxy.rule = proxy.forward
    equal(server.read_all(), records(0, 13))


@full_case
def a_hundred_cold_readers_stay_within_the_memory_budget(trial):
    """Each reader has 4 MB of its own, and the first ones never read their sockets."""
    server = TieredServer(trial, f"uringlog.memory.bytes.max={BUDGET}", is_direct=True, shards=2)
    server.start().create_tiered(configs={"internal.segment.bytes": 16 << 20})
    server.fill(16 * READERS + 70, size=RECORD_BYTES).wait_until_evicted().restart()
    server.create("local")
    for number in range(STALLED):
        link = trial.enter_context(closing(raw.Connection(server.address)))
        link.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        for offset in range(16 * number, 16 * number + 16):
            limits = {"wait_ms": 60_000, "partition_bytes_max": 50 << 20}
            fetching.send_fetch(link, {("events", 0): offset}, **limits)

    def read(number):
        offset = 16 * number
        while offset < 16 * number + 16:
            answer = server.fetch(offset)
            assert not answer.error and len(answer.records) <= 1 << 20, answer[:5]
            for batch in record_batch.split(answer.records):
                equal(list(batch.records()), [(offset, None, value(offset, RECORD_BYTES))])
                offset += 1

    began = time.monotonic()
    with ThreadPoolExecutor(READERS) as pool:
        results = pool.map(read, range(STALLED, READERS))
        equal(server.fill(20, "local").read_all("local"), records(0, 20))
        list(results)
    peak = server.memory_bytes("VmHWM")
    print(f"  the reads took {time.monotonic() - began:.0f} s, and at most {peak >> 20} MiB")
    assert peak < BUDGET
