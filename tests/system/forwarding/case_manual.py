"""Runs the manual's page on gateways from top to bottom, on the disk that it names."""

import os
import re

from system.forwarding import outage
from system.forwarding.brokers import free_address
from system.forwarding.case_security import SecuredHub
from system.support import lib
from system.support.cases import case, equal, full_case
from system.support.disks import small_disk
from system.support.nodes import Node

MANUAL = lib.ROOT / "docs/gateway.md"
# The first story ends at this heading, and the second where the page begins to change the host.
FLEET, INSTALLATION = "## A fleet", "## Put it on a board"
COMMANDS = "### Commands and reports"
DISK_BYTES, LIMIT_BYTES = 300_000_000, 50_000_000
# `doctor` exits with 3 on a host that refuses io_uring.
WITHOUT_IO_URING = 3


class Reader:
    """Follows the page. Only its hosts and ports are replaced."""

    def __init__(self, trial, hub_address, gateway):
        self.trial = trial
        self.folder = gateway.data.parent
        self.server = None
        self.addresses = {
            "hub.example:9092": hub_address,
            "hub.example:9093": hub_address,
            "gateway.example:9092": gateway.address,
            "0.0.0.0:9092": gateway.address,
            "127.0.0.1:9644": free_address(),
        }
        self.environment = {
            "PATH": f"{trial.binary.parent}:{os.environ['PATH']}",
            "URINGLOG_LISTEN": gateway.address,
            "URINGLOG_BOOTSTRAP": gateway.address,
            "URINGLOG_SHARDS": "4",
            "URINGLOG_PROFILE": "",
        }

    def follow(self, first, end):
        """Follows the text between two headings, and returns what the commands have printed."""
        page = MANUAL.read_text()
        story = page[page.index(first) : page.index(end)]
        for printed, real in self.addresses.items():
            story = story.replace(printed, real)
        output = ""
        for language, block in re.findall(r"```(\w+)\n(.*?)```", story, re.DOTALL):
            if language == "toml":
                name = re.findall(r"`(\w+\.toml)`", story)[0]
                (self.folder / name).write_text(block)
                if self.server:
                    equal(self.server.stop(), 0)
            elif "--follow" in block:
                output += self.run(block.replace("--follow", "--from earliest"))
            elif block.startswith("uringlog serve"):
                self.serve(block)
            else:
                output += self.run(block)
        return output

    def serve(self, command):
        self.server = self.trial.enter_context(Node(self.trial.work, 1, "127.0.0.1:0"))
        self.server.command = ["sh", "-c", f"exec {command}"]
        self.server.environment = self.environment
        self.server.cwd = self.folder
        self.server.launch().wait_to_say("ready: broker")

    def run(self, block):
        command = ["timeout", str(lib.DEADLINE_S), "env", "-C", self.folder, "sh", "-ec", block]
        done = lib.run(command, env=os.environ | self.environment)
        allowed = (0, WITHOUT_IO_URING) if block.startswith("uringlog doctor") else (0,)
        assert done.returncode in allowed, done
        return done.stdout.decode()


@case
def the_story_works_as_printed_and_outlasts_an_outage(trial):
    hub = trial.hub()
    hub.create("events")
    hub.create("alarms")
    # The page's commands start the server, so this one only sends requests.
    gateway = trial.server()
    trial.enter_context(small_disk(gateway, DISK_BYTES))
    reader = Reader(trial, hub.relay.address, gateway)
    output = reader.follow("# On a gateway", FLEET)
    gateway.log = reader.server.log
    assert "valve opened" in output, output
    assert hub.relay.address in output, f"doctor does not name the hub: {output}"
    assert re.search(r"events-0 +events-0 +1 ", output), output

    hub.relay.loses_requests = True
    outage.fill(gateway, "events", 1.1 * LIMIT_BYTES)
    assert gateway.ends("events")[0] * outage.VALUE_BYTES > 0.9 * LIMIT_BYTES
    reader.run("echo 'still hot' | uringlog produce alarms")
    hub.relay.reconnect()
    outage.write(gateway, "events", trial.sized(2_000_000, DISK_BYTES))
    outage.assert_arrived(gateway, hub, "events", first_offset=1)
    gateway.drain("alarms")
    equal([record.value for record in hub.read("alarms")], [b"too hot", b"still hot"])
    said = reader.server.said()
    assert "4 shards" in said, said
    assert not re.search("cannot fit|panicked", said), said


def follow_the_fleet(trial, secured):
    hub = secured.broker
    gateway = trial.server()
    reader = Reader(trial, secured.addresses["SASL_SSL"], gateway)
    reader.addresses["PASSWORD"] = "the-first-password"
    reader.environment["XDG_CONFIG_HOME"] = str(reader.folder)
    reader.folder.mkdir()
    (reader.folder / "north.password").write_text("the-first-password\n")
    (reader.folder / "hub-ca.crt").write_bytes((secured.pki.folder / "ca.crt").read_bytes())
    reader.run(f"uringlog profile create hub -b {hub.address}")
    reader.follow(FLEET, COMMANDS)
    login = "--tls-ca hub-ca.crt --user north --password-file north.password"
    reader.run(f"uringlog profile create north -b {secured.addresses['SASL_SSL']} {login}")
    reader.run("echo open | uringlog produce north.commands --profile hub")
    assert "open" in reader.follow(COMMANDS, INSTALLATION)

    def write_and_drain(value):
        for topic in ("readings", "alarms", "debug-1"):
            reader.run(f"echo {value} | uringlog produce {topic}")
        reader.run("uringlog forward drain")

    write_and_drain("first")
    reader.run("echo the-second-password | uringlog user add north --profile hub")
    reader.run("sed -i s/the-first-password/the-second-password/ north.toml")
    equal(reader.server.stop(), 0)
    reader.serve("uringlog serve --config north.toml")
    write_and_drain("second")
    for topic in ("north.readings", "alarms"):
        equal([record.value for record in hub.read(topic)], [b"first", b"second"])
    equal([len(hub.read("north.status")), hub.partitions("north.debug-1")], [1, []])
    reader.run("uringlog user delete north --profile hub")
    reader.run("uringlog acl remove --principal User:north --profile hub")


@case
def the_fleet_works_as_printed(trial):
    follow_the_fleet(trial, SecuredHub(trial).start_uringlog())


@full_case
def the_fleet_works_as_printed_with_kafka_as_its_hub(trial):
    follow_the_fleet(trial, SecuredHub(trial).start_kafka())
