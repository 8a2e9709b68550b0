"""The server under test, with everything that takes minutes by default set to milliseconds."""

import os
import re
import uuid
from collections import namedtuple
from contextlib import closing

from system.power_cuts.protocol import PATIENCE_S, Client
from system.support import nodes
from system.support.history import Wrong, expect

Setup = namedtuple("Setup", "binary file_system mode engine shards has_journal")

SETTINGS = {
    "auto.create.topics.enable": "false",
    "journal.bytes": 1 << 20,
    "journal.plan.bytes.max": 16 << 10,
    "log.cleaner.dedupe.buffer.size": 2 << 20,
    "log.index.interval.bytes": 1024,
    "log.index.size.max.bytes": 16 << 10,
    "log.retention.ms": -1,
    "log.segment.bytes": 1 << 20,
    "offsets.topic.num.partitions": 1,
    "producer.id.expiration.ms": 2**31 - 1,
    "transaction.state.log.num.partitions": 2,
    "uringlog.ring.entries": 256,
    "uringlog.ring.files.max": 1024,
}
BUSY = {
    "log.cleaner.backoff.ms": 100,
    # The directory would keep the value of STILL.
    "log.cleaner.enable": "true",
    "log.flush.offset.checkpoint.interval.ms": 700,
    "log.flush.start.offset.checkpoint.interval.ms": 900,
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 150,
    "log.segment.delete.delay.ms": 100,
    "uringlog.sync.interval.ms": 100,
}
# Logs hold still while they are judged.
STILL = {"log.cleaner.enable": "false", "log.initial.task.delay.ms": 3_600_000}


def reboot(data):
    """Changes the boot id that the last server has noted, since this machine's stays the same.
    Returns whether there was one."""
    path = data / "boot-id"
    if not path.exists() or not re.fullmatch(r"[0-9a-f-]{36}\n", path.read_text()):
        return False
    with open(path, "r+") as file:
        file.write(str(uuid.uuid4()))
        file.flush()
        os.fsync(file.fileno())
    return True


class Server(nodes.Uringlog):
    """It is launched at once, and a start or stop that fails is a broken promise."""

    POLL_S = 0.01

    def __init__(self, setup, data, log, settings):
        flags = {"port": 0, "engine": setup.engine, "durability": setup.mode, "shards": setup.shards}
        settings = SETTINGS | {"journal.enable": str(setup.has_journal).lower()} | settings
        super().__init__(log.parent, setup.binary, flags, [f"{a}={b}" for a, b in settings.items()])
        self.data, self.log, self.verbosity = data, log, 1
        self.launch()

    def client(self):
        if not self.port:
            try:
                self.wait_until_ready()
            except AssertionError as error:
                raise Wrong(f"the server does not start: {error}") from error
        return closing(Client(self.address))

    def stop(self):
        status = super().stop(PATIENCE_S)
        said = self.said().splitlines()[-1:]
        expect(status == 0, f"an orderly stop ends with status {status}: {said}")
