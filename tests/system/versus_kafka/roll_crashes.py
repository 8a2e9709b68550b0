"""Kafka 4.3.1 starts on every state that a kill or a power cut leaves during a roll.

tests/log/rolls/crashes.rs makes the states on the simulated disk. Each becomes a partition of one
topic, with the recovery point that the log had reached. Kafka gets them unrepaired. After a pass
of its retention it has to serve every promised record, hide the aborted ones and find a time.
"""

import argparse
import os
import shutil
import subprocess
import tempfile
import time
from collections import namedtuple
from pathlib import Path

from system.clients.confluent import Confluent
from system.support import fetching, lib, raw, record_batch, server
from system.versus_kafka.take_back import Kafka

TOPIC = "rolled"
# Retention deletes this topic's only record, which shows that a pass has run.
EXPIRED = "expired"
# The time of the first record, and the producer and offset of the first aborted transaction.
START_MS = 1_700_000_000_000
ABORTED = (7, 1)
RETENTION = ("log.initial.task.delay.ms=1000", "log.retention.check.interval.ms=1000")

State = namedtuple("State", "folder recovery_point promised_end")


def make_states(folder):
    command = ["cargo", "test", "-p", "uringlog", "--test", "log", "rolls::crashes::"]
    environment = {**os.environ, "ROLL_CRASHES_KEEP": str(folder)}
    subprocess.run(command, cwd=lib.ROOT, env=environment, check=True)


def read_states(folder):
    states = []
    for number in range(len(list(folder.glob("*.offsets")))):
        offsets = (folder / f"{number}.offsets").read_text().split()
        states.append(State(folder / str(number), *map(int, offsets)))
    return states


def make_topics(uringlog, partitions):
    """Only a segment that Kafka dates long before its records expires."""
    retention_ms = int(time.time() * 1000) - START_MS // 2
    uringlog.start()
    client = Confluent(uringlog.bootstrap)
    client.create(TOPIC, partitions, {"retention.ms": str(retention_ms)})
    client.create(EXPIRED, 1, {"retention.ms": "1"})
    client.produce_one(EXPIRED, b"old")
    last = uringlog.data / f"{TOPIC}-{partitions - 1}"
    lib.wait_until(last.exists, "the last partition")
    assert uringlog.stop() == 0, "uringlog did not stop in order"


def install(data, states):
    for number, state in enumerate(states):
        partition = data / f"{TOPIC}-{number}"
        for path in partition.iterdir():
            if path.name != "partition.metadata":
                path.unlink()
        for path in state.folder.iterdir():
            if path.name != "partition.metadata":
                shutil.copy(path, partition)
    lines = [f"{TOPIC} {number} {state.recovery_point}" for number, state in enumerate(states)]
    text = "\n".join(["0", str(len(lines)), *lines]) + "\n"
    (data / "recovery-point-offset-checkpoint").write_text(text)
    (data / ".kafka_cleanshutdown").unlink()


def wait_for_retention(connection, bootstrap):
    """Waits for two passes, because the first may not have reached all partitions yet."""

    def start():
        return fetching.list_offset(connection, EXPIRED, 0, fetching.EARLIEST).offset

    lib.wait_until(lambda: start() == 1, "a pass of retention")
    Confluent(bootstrap).produce_one(EXPIRED, b"old")
    lib.wait_until(lambda: start() == 2, "a second pass of retention")


def violation(connection, number, state):
    """Says what Kafka serves wrongly of a partition, or returns None."""
    served = b""
    offset = 0
    while offset < state.promised_end:
        asked = {(TOPIC, number): offset}
        fetched = fetching.fetch(connection, asked, wait_ms=0, is_committed=True)[TOPIC, number]
        if fetched.error or not fetched.records:
            return f"error {fetched.error} and no record at offset {offset}"
        if offset == 0 and ABORTED not in fetched.aborted:
            return f"the aborted transactions are {fetched.aborted}"
        for batch in record_batch.split(fetched.records):
            if batch.base != offset or not batch.has_valid_crc():
                return f"{batch} is served for offset {offset}"
            served += batch.data
            offset = batch.last + 1
    stored = b"".join(path.read_bytes() for path in sorted(state.folder.glob("*.log")))
    if not stored.startswith(served):
        return "the batches differ from those in the files"
    if state.promised_end:
        found = fetching.list_offset(connection, TOPIC, number, START_MS + 1).offset
        if found != 3:
            return f"the search by time finds offset {found}"
    return None


def body(arguments):
    report = lib.Report("take-back --rolls")
    work = Path(tempfile.mkdtemp(prefix="uringlog-roll-crashes-", dir=arguments.work))
    if not arguments.states:
        make_states(work / "states")
    states = read_states(arguments.states or work / "states")
    report.check(f"there are {len(states)} states", len(states) > 100)
    uringlog = server.Broker(work / "u", arguments.binary, "auto", "device", 1)
    kafka = Kafka(work / "kafka", uringlog.data)
    try:
        make_topics(uringlog, len(states))
        install(uringlog.data, states)
        kafka.prepare()
        with (kafka.work / "server.properties").open("a") as properties:
            properties.write("\n".join(RETENTION) + "\n")
        kafka.start()
        connection = raw.Connection(kafka.bootstrap)
        wait_for_retention(connection, kafka.bootstrap)
        found = [violation(connection, number, state) for number, state in enumerate(states)]
        wrong = [f"state {number}: {text}" for number, text in enumerate(found) if text]
        report.holds("Kafka serves all promised records of every state", wrong)
    finally:
        uringlog.kill()
        if kafka.is_up():
            kafka.end("kill")
    if report.failed:
        print(f"kept: {work}")
    else:
        shutil.rmtree(work)
    return report.finish()


if __name__ == "__main__":
    PARSER = argparse.ArgumentParser(prog="scripts/test take-back --rolls", description=__doc__)
    PARSER.add_argument("--binary", required=True, help="uringlog's binary")
    PARSER.add_argument("--work", help="where the directory is made")
    PARSER.add_argument("--states", type=Path, help="a folder that ROLL_CRASHES_KEEP has filled")
    ARGUMENTS = PARSER.parse_args()
    lib.main(lambda: body(ARGUMENTS))
