"""Tiered topics on a file system that is smaller than they are."""

import random
import shutil
import time

from confluent_kafka import Producer

from system.bucket import proxy
from system.bucket.tiered import KEPT, TieredServer, time_of
from system.support import fetching, lib, raw, reading, record_batch
from system.support.cases import equal, full_case
from system.support.disks import small_disk

RECORD_BYTES = 50_000
NOISE = random.Random(0).randbytes(1 << 20)


def numbered(number):
    at = number * 7919 % (len(NOISE) - RECORD_BYTES)
    return number.to_bytes(8) + NOISE[at : at + RECORD_BYTES - 8]


def send(server, numbers, partitions=1):
    """Sends as fast as the server takes records. The client retries while the disk is full."""
    settings = {"bootstrap.servers": server.address, "enable.idempotence": True, "log_level": 0}
    errors = set()
    producer = Producer(settings | {"on_delivery": lambda error, _: errors.add(str(error or ""))})
    for number in numbers:
        producer.produce("events", numbered(number), partition=number % partitions)
        while len(producer) > 500:
            producer.poll(1)
        equal(errors - {""}, set())
    equal((producer.flush(lib.DEADLINE_S), errors), (0, {""}))


def compare(server, numbers):
    seconds = lib.DEADLINE_S + len(numbers) / 100
    found = reading.committed(server.address, {"events": 1}, seconds, is_strict=True)
    for offset, (number, it) in enumerate(zip(numbers, found, strict=True)):
        assert (it.offset(), it.value()) == (offset, numbered(number)), f"offset {offset} differs"


def fill_and_drain(trial, configs, restarts, **flags):
    server = TieredServer(trial, attempts=1, **flags)
    defaults = ("uringlog.reserve.bytes", "log.segment.delete.delay.ms")
    server.settings = [it for it in server.settings if not it.startswith(defaults)]
    server.proxy.rule, server.proxy.keeps_requests, count = proxy.away, False, 0
    with small_disk(server, 48 << 20):
        server.start().create_tiered(configs=configs | {"internal.segment.bytes": 2 << 20})
        while True:
            batch = record_batch.single(numbered(count), time_of(count))
            if error := server.ask(raw.produce, "events", 0, batch)[0]:
                break
            count += 1
        equal(error, fetching.KAFKA_STORAGE_ERROR)
        assert shutil.disk_usage(server.data).free < 12 << 20, "the disk is not full"
        if restarts:
            # The batch that has failed may be complete on the disk.
            count += server.restart().offset(fetching.LATEST) > count
        equal(server.starts(), (0, 0))
        compare(server, range(count))
        server.proxy.rule = proxy.forward
        send(server, range(count, 2 * count))
        compare(server.restart(), range(2 * count))


@full_case
def a_disk_fills_while_the_store_is_away_and_drains_when_it_is_back(trial):
    fill_and_drain(trial, {}, restarts=False)


@full_case
def a_full_disk_drains_after_a_kill(trial):
    for engine, durability in (("auto", "device"), ("plain-file", "page-cache")):
        trial.prefix += "x"
        fill_and_drain(trial, {}, restarts=True, engine=engine, durability=durability)


@full_case
def a_full_disk_drains_although_the_local_retention_is_larger(trial):
    fill_and_drain(trial, KEPT, restarts=False)


@full_case
def active_segments_that_together_exceed_the_disk_are_rolled_and_evicted(trial):
    server, partitions, count = TieredServer(trial, is_direct=True, shards=2), 20, 6000
    server.settings = ["journal.bytes=4194304"]
    with small_disk(server, 128 << 20):
        server.start().cli(
            "topic", "create", "events", f"-p{partitions}", "-cremote.storage.enable=true"
        )
        send(server, range(count), partitions)
        found = []
        for it in reading.committed(server.address, {"events": partitions}, is_strict=True):
            found.append(it.offset() * partitions + it.partition())
            assert it.value() == numbered(found[-1]), f"record {found[-1]} differs"
        equal(sorted(found), list(range(count)))


@full_case
def a_small_disk_takes_a_large_topic_and_is_restored_after_its_loss(trial):
    """Both servers have the default settings."""
    began, sizes = time.monotonic(), trial.options
    segment, count = sizes.segment_mib << 20, sizes.total_mb * 10**6 // RECORD_BYTES
    more = 5 * segment // RECORD_BYTES
    first, second = (TieredServer(trial, is_direct=True) for _ in range(2))
    first.settings, second.settings = [], []

    def step(text):
        print(f"  {time.monotonic() - began:6.1f} s  {text}", flush=True)

    with small_disk(first, sizes.disk_mb * 10**6):
        configs = (f"-csegment.bytes={segment}", f"-clocal.retention.bytes={2 * segment}")
        first.start().cli("topic", "create", "events", "-cremote.storage.enable=true", *configs)
        send(first, range(count))
        step(f"{sizes.total_mb} MB are written to a disk of {sizes.disk_mb} MB")
        compare(first, range(count))
        step("all records are read and compared")
        trial.backup(first)
        send(first, range(count, count + more))
        first.wait_until_uploaded()
        step("the backup is made, and later records are uploaded")
    with small_disk(second, sizes.disk_mb * 10**6):
        trial.try_restore(second).ends(0)
        trial.run("remote", "claim", second.data).ends(0)
        equal(second.start().offset(fetching.LATEST), count)
        step("a new disk is restored to the backup's instant")
        # The bucket has the lost server's records at the offsets that these get.
        others = range(count + more, count + 2 * more)
        send(second, others)
        second.wait_until(lambda: second.starts()[1] > count, "the eviction of new records")
        compare(second, [*range(count), *others])
        step("all records are compared again")
