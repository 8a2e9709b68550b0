"""A gateway's month, with 128 MiB and a disk of 300 MB. A day lasts ten seconds or more.

Each day has short-lived clients, slow links and an outage of the bucket, in which the server is
stopped or killed. Every fifth outage fills the disk. Restarts would hide what leaks in the process,
so further days follow without them.
"""

import contextlib
import os
import shutil
import statistics
import time
from collections import namedtuple

from system.bucket import month_load, proxy
from system.bucket.tiered import NO_DELAY, TieredServer
from system.support import lib
from system.support.cases import equal, full_case
from system.support.cgroups import MemoryGroup
from system.support.disks import small_disk
from system.support.skips import Skipped

DAYS_WITH_RESTARTS, DAYS_WITHOUT = 30, 20
# Each stretch of this many days has two outages that fill the disk.
COMPARED_DAYS = 10
DAY_MS = 10_000
WEEK_MS = 60_000
SETTINGS = (
    "uringlog.memory.bytes.max=128MiB",
    "log.retention.ms=-1",
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=500",
    "log.segment.delete.delay.ms=0",
    "log.cleaner.backoff.ms=1000",
    f"log.cleaner.delete.retention.ms={DAY_MS}",
    f"log.roll.ms={WEEK_MS}",
    f"producer.id.expiration.ms={DAY_MS}",
    f"offsets.retention.minutes={WEEK_MS // 60_000}",
    "offsets.retention.check.interval.ms=1000",
    f"transactional.id.expiration.ms={WEEK_MS}",
    "transaction.remove.expired.transaction.cleanup.interval.ms=1000",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms=500",
    "group.min.session.timeout.ms=1000",
    "group.initial.rebalance.delay.ms=0",
    "remote.log.manager.task.interval.ms=200",
    NO_DELAY,
)
TOPICS = {
    "alarms": ("retention.bytes=5MB",),
    "settings": (),
    "events": ("retention.bytes=20MB",),
    "archive": (
        "remote.storage.enable=true",
        "retention.bytes=400MB",
        "local.retention.bytes=20MB",
        "segment.bytes=8MiB",
    ),
}

Usage = namedtuple("Usage", "memory_bytes descriptors files disk_bytes log_bytes")
# The growth from one stretch of days to the next that still counts as level.
GROWTH_MAX = Usage(8 << 20, 30, 100, 15_000_000, 5000)
LOG_BYTES_A_DAY_MAX = 30_000


def usage(server, log_start):
    return Usage(
        memory_bytes=server.memory_bytes("RssAnon"),
        descriptors=len(os.listdir(f"/proc/{server.process.pid}/fd")),
        files=sum(len(files) for _, _, files in os.walk(server.data)),
        disk_bytes=shutil.disk_usage(server.data).used,
        log_bytes=server.log.stat().st_size - log_start,
    )


def local_bytes(server):
    """The size of the tiered topic on the disk."""
    total = 0
    for segment in server.folder("archive").glob("*.log"):
        with contextlib.suppress(FileNotFoundError):
            total += segment.stat().st_size
    return total


def live_through(server, day):
    """Returns what the server uses in the evening."""
    midnight = time.monotonic() + DAY_MS / 1000
    log_start = server.log.stat().st_size
    server.proxy.rule = proxy.away
    month_load.visit(server, day)
    is_long_outage = day % 5 == 0
    is_full = month_load.archive(server, 1000 if is_long_outage else 10)
    equal(is_full, is_long_outage)
    if day <= DAYS_WITH_RESTARTS:
        if day % 2:
            equal(server.stop(), 0)
        server.restart()
    # The producers go on trying, and take whatever space a restart has left them.
    month_load.archive(server, 100 if is_long_outage else 10)
    server.proxy.rule = proxy.forward
    server.wait_until(lambda: not month_load.archive(server, 1), "writes to resume")
    server.wait_until(lambda: local_bytes(server) < 40_000_000, "the backlog to leave the disk")
    # Rolls and expiries follow the clock, so shorter days would postpone the steady state.
    time.sleep(max(0, midnight - time.monotonic()))
    return usage(server, log_start)


def check_level(days):
    """Compares the medians of the last two stretches of days. Single days vary with the time
    since the last start or cleaning."""
    earlier = days[-2 * COMPARED_DAYS : -COMPARED_DAYS]
    later = days[-COMPARED_DAYS:]
    for name, growth_max in GROWTH_MAX._asdict().items():
        before = statistics.median(getattr(day, name) for day in earlier)
        after = statistics.median(getattr(day, name) for day in later)
        assert after <= before + growth_max, f"{name} has grown from {before} to {after}"


def limit_memory(trial, server):
    try:
        group = MemoryGroup(128)
    except OSError as error:
        raise Skipped("a limit on memory needs root and a memory cgroup") from error
    trial.callback(group.remove)
    server.wrapper = [*group.wrapper, *server.wrapper]
    return group


@full_case
def what_a_gateway_uses_levels_off(trial):
    server = TieredServer(trial, attempts=1, shards=2)
    server.settings = list(SETTINGS)
    server.proxy.keeps_requests = False
    group = limit_memory(trial, server)
    days = []
    with small_disk(server, 300_000_000):
        server.start()
        for topic, configs in TOPICS.items():
            server.cli("topic", "create", topic, "-p1", *(f"--config={it}" for it in configs))
        lib.wait_until(trial.objects, "the server to claim its prefix")
        for day in range(1, DAYS_WITH_RESTARTS + DAYS_WITHOUT + 1):
            days.append(live_through(server, day))
            print(f"  day {day}: {days[-1]}", flush=True)
        equal(server.stop(), 0)
    equal(group.kills(), 0)
    check_level(days[:DAYS_WITH_RESTARTS])
    check_level(days)
    equal([day for day in days[1:] if day.log_bytes > LOG_BYTES_A_DAY_MAX], [])
