"""Runs the manual's page on gateways from top to bottom, on the disk that it names."""

import os
import re

from system.forwarding import outage
from system.forwarding.brokers import free_address
from system.support import lib
from system.support.cases import case, equal
from system.support.disks import small_disk
from system.support.nodes import Node

MANUAL = lib.ROOT / "docs/gateway.md"
# From this heading on, the page builds a binary and changes the host.
INSTALLATION = "## Put it on a board"
DISK_BYTES, LIMIT_BYTES = 300_000_000, 50_000_000
# `doctor` exits with 3 on a host that refuses io_uring.
WITHOUT_IO_URING = 3


class Reader:
    """Follows the page. Only its hosts and ports are replaced."""

    def __init__(self, trial, hub, gateway):
        self.trial = trial
        self.folder = gateway.data.parent
        self.server = None
        self.addresses = {
            "hub.example:9092": hub.relay.address,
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

    def follow(self):
        """Returns what the commands have printed."""
        story, found, _ = MANUAL.read_text().partition(INSTALLATION)
        assert found
        for printed, real in self.addresses.items():
            story = story.replace(printed, real)
        output = ""
        for language, block in re.findall(r"```(\w+)\n(.*?)```", story, re.DOTALL):
            if language == "toml":
                (self.folder / "gateway.toml").write_text(block)
                equal(self.server.stop(), 0)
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
    reader = Reader(trial, hub, gateway)
    output = reader.follow()
    gateway.log = reader.server.log
    assert "valve opened" in output, output
    assert hub.relay.address in output, f"doctor does not name the hub: {output}"
    assert re.search(r"uringlog-forward +events +0 +0 +1 ", output), output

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
