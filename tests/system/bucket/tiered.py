"""A server with tiered topics, and the records and objects of those topics."""

import os
import random
import re
import time
from contextlib import closing

from system.bucket.proxy import Hold, Proxy
from system.bucket.source import FIRST_DAY_MS, Server
from system.bucket.store import ACCESS_KEY, BUCKET, REGION, SECRET_KEY
from system.bucket.trial import SECRETS
from system.support import fetching, lib, raw, record_batch
from system.support.cases import equal

CATALOG = "uringlog-remote"
SETTINGS = (
    "remote.log.manager.task.interval.ms=50",
    "log.retention.check.interval.ms=100",
    "log.initial.task.delay.ms=0",
    "log.segment.delete.delay.ms=0",
)
NO_DELAY = "uringlog.remote.delete.delay.ms=0"
# A segment holds four records of `value`, and every sealed segment is due for eviction.
PER_SEGMENT = 4
TIERED = {
    "remote.storage.enable": "true",
    "internal.segment.bytes": 4500,
    "local.retention.bytes": 1,
}
# With this config, segments are uploaded and stay on the disk.
KEPT = {"local.retention.bytes": -2}
# With this config, nothing is uploaded until `evict`.
LOCAL = {"remote.storage.enable": "false"}
# This prefix of a command keeps the developer's credentials from it.
WITHOUT_AWS = ["env", *(f"--unset={it}" for it in os.environ if it.startswith("AWS_"))]


def wrapper(endpoint):
    """The prefix of a command that gives it the test's keys, and `endpoint` for every request."""
    names = ("ENDPOINT_URL", "ENDPOINT_URL_STS", "EC2_METADATA_SERVICE_ENDPOINT")
    values = dict.fromkeys(names, endpoint) | {"REGION": REGION}
    values |= {"ACCESS_KEY_ID": ACCESS_KEY, "SECRET_ACCESS_KEY": SECRET_KEY}
    values |= {"CONFIG_FILE": os.devnull, "SHARED_CREDENTIALS_FILE": os.devnull}
    return [*WITHOUT_AWS, *(f"AWS_{name}={it}" for name, it in values.items())]


def value(offset, size=1000):
    return (b"%d:" % offset + random.Random(offset).randbytes(size // 2).hex().encode())[:size]


def time_of(offset):
    return FIRST_DAY_MS + 1000 * offset


def records(start, end):
    """The offsets and values that `fill` writes in this range."""
    return [(it, value(it)) for it in range(start, end)]


class TieredServer(Server):
    """Has no data directory yet, and ends with the trial. Its requests go through a `proxy` of its
    own, so the trial's commands neither see them nor change its rule. `attempts` limits its
    attempts at each request."""

    def __init__(self, trial, *settings, is_direct=False, attempts=None, **flags):
        super().__init__(trial.work / str(next(trial.numbers)), trial.binary)
        self.trial, self.store, self.prefix = trial, trial.store, trial.prefix
        self.proxy = None if is_direct else trial.enter_context(Proxy(trial.store))
        self.wrapper = wrapper(f"http://{self.store.address}" if is_direct else self.proxy.url())
        if attempts:
            self.wrapper.append(f"AWS_MAX_ATTEMPTS={attempts}")
        self.flags |= {"remote": trial.url} | flags
        self.settings += [*SETTINGS, *settings]
        trial.enter_context(self)

    def __exit__(self, *_):
        self.kill()
        said = self.said(0) if self.log.exists() else ""
        equal([it for it in (*SECRETS, "panicked") if it in said], [])

    def restart(self):
        self.kill()
        return self.start()

    def wait_until(self, condition, what):
        def holds():
            assert self.is_running(), f"the server has ended: {self.said()[-2000:]}"
            return condition()

        return lib.wait_until(holds, what)

    def create_tiered(self, topic="events", configs=None, partitions=1):
        self.cli("topic", "create", topic, f"-p{partitions}", *options(TIERED | (configs or {})))
        return self

    def alter(self, configs, topic="events"):
        self.cli("topic", "alter", topic, *options(configs))

    def fill(self, count, topic="events", partition=0, size=1000):
        """Appends one batch for each record. Its offset determines its value and its time."""
        end = self.offset(fetching.LATEST, topic, partition)
        with closing(raw.Connection(self.address)) as connection:
            for offset in range(end, end + count):
                batch = record_batch.single(value(offset, size), time_of(offset))
                equal(raw.produce(connection, topic, partition, batch), (0, offset))
        return self

    def offset(self, timestamp, topic="events", partition=0):
        return self.insist(fetching.list_offset, topic, partition, timestamp)[1]

    def starts(self, topic="events", partition=0):
        """The log start and the local start."""
        both = (fetching.EARLIEST, fetching.EARLIEST_LOCAL)
        return tuple(self.offset(it, topic, partition) for it in both)

    def bases(self, topic="events", partition=0):
        """The base offsets of the local segments."""
        return sorted(int(it.stem) for it in self.folder(topic, partition).glob("*.log"))

    def wait_until_uploaded(self, topic="events", partition=0):
        def is_uploaded():
            last = self.offset(fetching.LATEST_TIERED, topic, partition)
            return last + 1 >= self.bases(topic, partition)[-1]

        self.wait_until(is_uploaded, f"the upload of {topic}-{partition}")
        return self

    def wait_until_evicted(self, topic="events", partition=0):
        """Waits until only the active segment is on the disk."""
        what = f"the eviction of {topic}-{partition}"
        self.wait_until(lambda: len(self.bases(topic, partition)) == 1, what)
        return self

    def evict(self, partitions=1):
        """Undoes `KEPT` or `LOCAL`, and waits for the effect."""
        self.alter({"remote.storage.enable": "true", "local.retention.bytes": 1})
        for partition in range(partitions):
            self.wait_until_evicted(partition=partition)
        return self

    def check_evicted(self, end):
        """Checks all records, and that each sealed segment has three objects and no others."""
        equal(self.wait_until_evicted().read_all(), records(0, end))
        bases = range(0, self.bases()[0], PER_SEGMENT)
        equal(list(map(base_of, self.objects())), sorted(3 * list(bases)))

    def hold(self, kind, is_applied=True):
        self.proxy.rule = hold = Hold(kind, is_applied)
        self.trial.callback(hold.released.set)
        return hold

    def wait_for_requests(self, kind, count):
        total = self.proxy.kinds[kind] + count
        self.wait_until(lambda: self.proxy.kinds[kind] >= total, f"{count} more of {kind}")

    def wait_for_rounds(self):
        """Returns after a new topic was uploaded and evicted. By then the server has had the
        chance to do what a case expects it not to do."""
        topic = f"probe{time.monotonic_ns()}"
        self.create_tiered(topic).fill(PER_SEGMENT + 1, topic).wait_until_evicted(topic)

    def fetch(self, offset, topic="events", partition=0, **limits):
        """Repeats a fetch until it has records or an error."""

        def attempt():
            [it] = self.ask(
                lambda link: fetching.fetch(link, {(topic, partition): offset}, **limits)
            ).values()
            return (it.error or it.records) and it

        return self.wait_until(attempt, f"an answer at offset {offset}")

    def read_all(self, topic="events"):
        """The offsets and values of the committed records in partition 0, read by librdkafka."""
        return self.read(topic)[topic]

    def objects(self, extension="", topic="events", partition=0):
        """The sorted keys of a partition's objects, also those of earlier topics of that name."""
        start = f"{self.prefix}/{topic}-"
        pattern = re.compile(rf"{re.escape(start)}[\w-]{{22}}/{partition}/.*{extension}")
        return sorted(filter(pattern.fullmatch, self.store.objects(start)))

    def remote_bases(self, topic="events", partition=0):
        return [base_of(it) for it in self.objects("rsm-manifest", topic, partition)]


def evicted(trial, *settings, count=13, **flags):
    """Returns a running server whose topic `events` has `records(0, count)`. By default, the
    segments 0, 4 and 8 are only in the bucket, and offset 12 is only on the disk."""
    server = TieredServer(trial, *settings, **flags).start()
    return server.create_tiered().fill(count).wait_until_evicted()


def copy_objects(trial, target, folder="", source=None):
    """Copies a folder of the prefix `source`, by default the trial's, and returns the new URL."""
    source = source or trial.prefix
    for key in trial.store.objects(f"{source}/{folder}"):
        trial.store.put(target + key.removeprefix(source), trial.store.get(key))
    return f"s3://{BUCKET}/{target}"


def base_of(key):
    return int(key.rpartition("/")[2][:20])


def options(configs):
    return [f"--config={name}={it}" for name, it in configs.items()]
