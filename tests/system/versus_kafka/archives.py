"""The archives of tests/data/golden/kafka: what producers sent to Kafka, to be sent to another server.

Each batch goes as one Produce request, as it stands in the archive's log.
Batches of transactions are left out: their markers come from a coordinator.
"""

import subprocess
import tempfile
import tomllib
from collections import namedtuple
from pathlib import Path

from system.support import lib, raw
from system.support.record_batch import (
    CONTROL,
    CRC_END,
    LOG_APPEND_TIME,
    TRANSACTIONAL,
    split,
    with_crc,
)

ROOT = lib.ROOT / "tests" / "data" / "golden" / "kafka"
# Cases with one folder of batches that nothing has been taken out of.
CASES = (
    "codecs",
    "idempotent",
    "index-interval",
    "leader-epoch",
    "log-append-time",
    "shapes",
    "size-roll",
    "size-roll-exact",
    "time-roll",
    "timestamps",
    "timestamps-shared",
)
FOLDERS = {"idempotent": "dir-4-stopped"}

Topic = namedtuple("Topic", "name config batches")


def topics():
    """Every topic of every case."""
    found = []
    for case in CASES:
        with tempfile.TemporaryDirectory() as work:
            archive = ROOT / f"{case}.tar.zst"
            unpack = f"zstd -dc --long=25 '{archive}' | tar -xf - -C '{work}'"
            subprocess.run(["sh", "-c", unpack], check=True)
            found += of_case(Path(work) / case)
    return found


def of_case(root):
    table = tomllib.loads((root / "case.toml").read_text())
    declared = {topic["name"]: topic.get("config", {}) for topic in table.get("topic", [])}
    for step in table.get("step", []):
        if step["kind"] == "create-topic":
            declared[step["topic"]] = step.get("config", {})
    folder = root / FOLDERS.get(root.name, "dir")
    for name, config in declared.items():
        logs = sorted((folder / f"{name}-0").glob("*.log"))
        batches = [batch for log in logs for batch in split(log.read_bytes())]
        if not batches or any(batch.attributes & (TRANSACTIONAL | CONTROL) for batch in batches):
            continue
        config = {key: value for key, value in config.items() if value != "-1"}
        # Their records are old.
        yield Topic(name, {**config, "retention.ms": "-1"}, [as_sent(it) for it in batches])


def as_sent(batch):
    """Without the flag that the broker set."""
    attributes = raw.i16(batch.attributes & ~LOG_APPEND_TIME)
    return with_crc(attributes + batch.data[CRC_END + len(attributes) :], batch.epoch)
