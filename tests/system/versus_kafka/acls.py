"""ACLs go from Kafka 4.3.1 to uringlog and back in the data directory, by way of a snapshot too.
kafka-acls and `uringlog acl` change them on both servers, and both servers enforce them.
"""

import argparse
import json
import subprocess
import tempfile
from pathlib import Path

from system.support import lib, server

AUTHORIZER = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
)
# Kafka drops the front of its metadata log within a minute: only a snapshot has the first ACLs.
SNAPSHOTS = (
    "metadata.log.max.record.bytes.between.snapshots=500",
    "metadata.log.segment.ms=2000",
    "metadata.max.retention.bytes=1",
    "broker.session.timeout.ms=60000",
)


class Tools:
    """Both command lines, against one server."""

    def __init__(self, binary, broker):
        self.binary, self.address = binary, ["--bootstrap-server", broker.bootstrap]

    def kafkas(self, line):
        command = [lib.KAFKA, "acls", *line.split(), *self.address]
        return subprocess.check_output(command, text=True, stdin=subprocess.DEVNULL)

    def ours(self, line):
        command = [self.binary, "acl", *line.split(), "--json", *self.address]
        return json.loads(subprocess.check_output(command))

    def listed(self, count):
        lib.wait_until(lambda: len(self.ours("list")) == count, f"{count} ACLs")
        return self.ours("list"), sorted(self.kafkas("--list").splitlines())

    def denied(self):
        """Of three topics, those that can't be written to."""

        def is_denied(topic):
            done = lib.run([self.binary, "produce", topic, *self.address], b"a\n")
            return done.returncode != 0 and b"TOPIC_AUTHORIZATION_FAILED" in done.stderr

        return [it for it in ("old-1", "new-1", "open") if is_denied(it)]


def drop_front(kafka):
    def bases():
        return [int(it.stem) for it in kafka.data.glob("__cluster_metadata-0/*.log")]

    last = max(bases())
    lib.wait_until(lambda: last < min(bases()), "a snapshot in place of the log", 240, 0.5)


def hand_over(report, binary, kafka, uringlog):
    theirs, ours = Tools(binary, kafka), Tools(binary, uringlog)
    role = "--allow-principal User:CN=a,O=b --producer --consumer --group g --transactional-id x"
    old, new = (f"{role} --resource-pattern-type prefixed --topic {it}-" for it in ("old", "new"))
    kafka.start()
    theirs.kafkas(f"--add {old}")
    report.equal(
        "both tools mean the same", theirs.ours(f"add --dry-run {old}"), theirs.listed(7)[0]
    )
    theirs.ours("add --deny-principal User:ü --deny-host ::1 --group é --group gone")
    drop_front(kafka)
    theirs.ours("remove --group gone --force")
    theirs.ours("add --allow-principal User:b --user-principal User:c --operation create-tokens")
    before = theirs.listed(9)
    kafka.stop()

    uringlog.work.mkdir()
    kafka.data.rename(uringlog.data)
    uringlog.start()
    report.equal("uringlog lists Kafka's ACLs", ours.listed(9), before)
    report.equal("uringlog enforces them", ours.denied(), ["old-1"])
    ours.kafkas(f"--remove --force {old}")
    ours.kafkas(f"--add {new}")
    report.equal("kafka-acls changes them", ours.denied(), ["new-1"])
    before = ours.listed(9)
    uringlog.stop()

    uringlog.data.rename(kafka.data)
    kafka.start()
    report.equal("Kafka lists uringlog's ACLs", theirs.listed(9), before)
    report.equal("Kafka enforces them", theirs.denied(), ["new-1"])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True, help="uringlog's binary")
    binary, report = parser.parse_args().binary, lib.Report("acls")
    with tempfile.TemporaryDirectory() as work:
        kafka = server.StockKafka(Path(work) / "kafka", 1, AUTHORIZER + SNAPSHOTS)
        uringlog = server.Broker(Path(work) / "ours", binary, "auto", "device", 2, AUTHORIZER)
        try:
            hand_over(report, binary, kafka, uringlog)
        finally:
            uringlog.kill()
            kafka.kill()
    return report.finish()


if __name__ == "__main__":
    lib.main(main)
