"""The server under test, with everything that takes minutes by default set to milliseconds."""

import os
import re
import select
import subprocess
import uuid
from collections import namedtuple
from contextlib import closing

from system.power_cuts.protocol import PATIENCE_S, Client, expect

Setup = namedtuple("Setup", "binary file_system tier engine shards has_journal")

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


class Server:
    def __init__(self, setup, data, log, settings):
        command = [setup.binary, "serve", "-v", "--dir", data, "--port", "0"]
        command += ["--engine", setup.engine, "--durability", setup.tier]
        command += ["--shards", str(setup.shards)]
        journal = {"journal.enable": str(setup.has_journal).lower()}
        for name, value in (SETTINGS | journal | settings).items():
            command += ["--set", f"{name}={value}"]
        with open(log, "ab") as out:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=out, bufsize=0)
        self.address, self.log = None, log

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()
        self.process.stdout.close()

    def wait_until_ready(self):
        while not self.address:
            is_readable = select.select([self.process.stdout], [], [], PATIENCE_S)[0]
            line = is_readable and self.process.stdout.readline()
            expect(line, "the server does not start")
            if found := re.match(r"ready: .*?(127\.0\.0\.1:\d+)", line.decode()):
                self.address = found[1]

    def client(self):
        self.wait_until_ready()
        return closing(Client(self.address))

    def kill(self):
        self.process.kill()
        self.process.wait()

    def stop(self):
        self.process.terminate()
        status = self.process.wait(PATIENCE_S)
        said = self.log.read_text(errors="replace").splitlines()[-1:]
        expect(status == 0, f"an orderly stop ends with status {status}: {said}")
