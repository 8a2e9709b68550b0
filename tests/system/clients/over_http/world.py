"""What the checks of the HTTP port share: a server, a browser, and web pages of two origins."""

import contextlib
import functools
import http.server
import re
import subprocess
import tempfile
import threading
from pathlib import Path

from system.clients import suite
from system.clients.confluent import Confluent
from system.support import lib, locked, server
from system.support.browser import Browser

SHARDS = 2
MANUAL = lib.ROOT / "docs" / "rest.md"
# The address in the manual's examples.
EXAMPLE_ADDRESS = "localhost:8082"


class EmptyPage(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<!doctype html><body>")

    def log_message(self, *_):
        pass


class Server(server.Broker):
    """With `--rest` at `address`. `kafka` reads through the Kafka port what HTTP has written."""

    def __init__(self, work, arguments, settings):
        kind = (arguments.binary.resolve(), arguments.engine, arguments.durability)
        # Each start after a kill would recover fifty partitions that no check uses.
        super().__init__(work, *kind, SHARDS, ["offsets.topic.num.partitions=1", *settings])
        self.rest_port = lib.free_port(1)
        self.address = f"localhost:{self.rest_port}"
        self.certificate = locked.path("cert.pem") if locked.is_on() else None
        self.url = f"{'https' if self.certificate else 'http'}://{self.address}"
        self.flags["rest"] = f"127.0.0.1:{self.rest_port}"

    def start(self):
        super().start()
        self.wait_until_ready()
        self.kafka = Confluent(self.bootstrap)

    def create(self, topic, partitions=1):
        suite.ready_topic(self.kafka, topic, partitions)

    def ends(self, topic):
        partitions = self.kafka.admin.list_topics(topic, lib.DEADLINE_S).topics[topic].partitions
        return {it: self.kafka.bounds(topic, it)[1] for it in partitions}

    def stored(self, topic):
        """The records by partition and offset."""
        ends = self.ends(topic)
        found = self.kafka.read(topic, dict.fromkeys(ends, "earliest"), ends)
        return {(record.partition, offset): record for record, offset in found}


class World(contextlib.ExitStack):
    def __init__(self, report, arguments):
        super().__init__()
        self.report, self.arguments = report, arguments
        self.work = Path(tempfile.mkdtemp(dir=arguments.work))

    @functools.cached_property
    def allowed_origin(self):
        return self.serve_page()

    @functools.cached_property
    def server(self):
        settings = [f"uringlog.rest.origins={self.allowed_origin}"]
        return self.enter_context(self.serving("open", settings))

    @functools.cached_property
    def locked_server(self):
        """With TLS, users and ACLs, and the topic `events`."""
        locked.turn_on(self.work / "lock")
        try:
            running = self.enter_context(self.serving("locked"))
            running.create("events")
            return running
        finally:
            locked.turn_off()

    @functools.cached_property
    def browser(self):
        return self.enter_context(Browser())

    @contextlib.contextmanager
    def serving(self, name, settings=()):
        running = Server(self.work / name, self.arguments, settings)
        try:
            running.start()
            yield running
            self.report.equal(f"{name}: the exit status after SIGTERM", running.stop(), 0)
        finally:
            # Its clients would go on trying to connect.
            running.kafka = None
            running.kill()

    def serve_page(self):
        """Returns its origin."""
        pages = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), EmptyPage))
        threading.Thread(target=pages.serve_forever, args=[0.05], daemon=True).start()
        self.callback(pages.shutdown)
        return f"http://localhost:{pages.server_port}"


@contextlib.contextmanager
def process(command, log, **options):
    with (
        open(log, "ab") as output,
        subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options
        ) as running,
    ):
        try:
            yield running
        finally:
            running.kill()


def examples(language, address):
    """The manual's code blocks in that language, for the server at that address."""
    blocks = re.findall(rf"(?ms)^```{language}\n(.*?)^```", MANUAL.read_text())
    return [block.replace(EXAMPLE_ADDRESS, address) for block in blocks]
