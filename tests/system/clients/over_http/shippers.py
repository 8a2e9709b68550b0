"""Real writers and a browser's EventSource, while the server is killed again and again.

syslog-ng and Telegraf are configured as in the manual. They give a line up only for a 200, so every
line has to arrive. curl notes each 200, whose records have to be at the offsets that it names.
"""

import contextlib
import datetime
import gzip
import itertools
import json
import os
import shutil
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import zstandard

from system.clients.over_http.world import examples, process
from system.support import lib, locked, skips

PARTITIONS = 3
# Records that each writer has to add between two kills.
PER_LIFE = 100
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "uringlog"
BODIES = (
    (bytes, []),
    (gzip.compress, ["-H", "Content-Encoding: gzip"]),
    (zstandard.compress, ["-H", "Content-Encoding: zstd", "-H", "Transfer-Encoding: chunked"]),
)
SYSLOG_SOURCE = """@version: current
options {{ time-reopen(1); }};
source s_src {{ file("{lines}" flags({flags}) follow-freq(0.1)); }};
"""
TELEGRAF_INPUT = """[agent]
  flush_interval = "100ms"
  metric_buffer_limit = 1000000
  skip_processors_after_aggregators = true
[[inputs.tail]]
  files = ["{lines}"]
  initial_read_offset = "beginning"
"""


def syslog_ng(folder, configuration, flags="no-parse"):
    """The copy that scripts/dev/client-deps has unpacked, reading `folder`/lines."""
    root, file = CACHE / "syslog-ng", folder / "syslog-ng.conf"
    file.write_text(SYSLOG_SOURCE.format(lines=folder / "lines", flags=flags) + configuration)
    modules = next(root.glob("usr/lib/**/libhttp.so")).parent
    libraries = ":".join({str(it.parent) for it in root.rglob("lib*.so.*")})
    command = [root / "usr/sbin/syslog-ng", "--foreground", "--stderr", "--no-caps"]
    command += [f"--cfgfile={file}", f"--module-path={modules}"]
    command += [f"--{it}={folder / it}" for it in ("persist-file", "pidfile", "control")]
    return process(command, folder / "log", env={"LD_LIBRARY_PATH": libraries})


def telegraf(folder, configuration):
    file = folder / "telegraf.conf"
    file.write_text(TELEGRAF_INPUT.format(lines=folder / "lines") + configuration)
    return process(["telegraf", "--config", file], folder / "log")


class Shipper:
    """A program that follows a file of numbered lines."""

    def __init__(self, world, topic, line, number_of):
        self.topic, self.line, self.number_of = topic, line, number_of
        self.folder, self.count = world.work / topic, 0
        self.folder.mkdir()
        (self.folder / "lines").touch()

    def feed(self, count=10):
        with open(self.folder / "lines", "a") as file:
            file.write("".join(self.line % it for it in range(self.count, self.count + count)))
        self.count += count

    def verify(self, report, server):
        def missing():
            values = [json.loads(it.value) for it in server.stored(self.topic).values()]
            return set(range(self.count)) - set(map(self.number_of, values))

        try:
            lib.wait_until(lambda: not missing(), self.topic, pause=0.5)
            lost = []
        except TimeoutError:
            lost = sorted(missing())
        log = (self.folder / "log").read_text()[-1000:]
        report.check(f"{self.topic}: no line is missing", not lost, f"{lib.shorten(lost)} {log}")
        report.moved += self.count


def syslog_shipper(world, topic):
    return Shipper(world, topic, "line %d\n", lambda it: int(it["message"].split()[1]))


class Curl:
    topic = "curl"

    def __init__(self, url):
        self.command = [
            "curl",
            "-sS",
            "--noproxy",
            "*",
            "-w",
            "%{http_code}",
            "--data-binary",
            "@-",
        ]
        self.command += ["-H", "Content-Type: application/x-ndjson", f"{url}/topics/{self.topic}"]
        self.numbers, self.bodies = itertools.count(), itertools.cycle(BODIES)
        self.acknowledged, self.statuses = {}, set()

    def feed(self):
        lines = [b'{"number":%d}' % next(self.numbers) for _ in range(50)]
        encode, options = next(self.bodies)
        ran = lib.run([*self.command, *options], encode(b"\n".join(lines)))
        answer, status = ran.stdout[:-3], int(ran.stdout[-3:])
        if ran.returncode == 0:
            self.statuses.add(status)
        if ran.returncode == 0 and status == 200:
            (first,) = json.loads(answer)["offsets"]
            for offset, line in enumerate(lines, first["offset"]):
                self.acknowledged[line] = (first["partition"], offset)

    def verify(self, report, server):
        places = {record.value: place for place, record in server.stored(self.topic).items()}
        lost = [line for line, place in self.acknowledged.items() if places.get(line) != place]
        report.equal("curl: records of a 200 that are not at their offsets", lost, [])
        report.equal("curl: the statuses but 503", self.statuses - {503}, {200})
        report.moved += len(self.acknowledged)


@contextlib.contextmanager
def feeding(writers):
    is_over = threading.Event()

    def feed(writer):
        while not is_over.wait(0.03):
            writer.feed()

    with ThreadPoolExecutor(len(writers)) as pool:
        feeders = [pool.submit(feed, writer) for writer in writers]
        try:
            yield
        finally:
            is_over.set()
    for feeder in feeders:
        feeder.result()


def await_progress(world, writers):
    """Of every writer, and of the EventSource, which connects anew after each kill."""

    def counts():
        return [sum(world.server.ends(it.topic).values()) for it in writers]

    before, seen = counts(), world.browser.evaluate("seen.length")
    lib.wait_until(
        lambda: all(now >= then + PER_LIFE for now, then in zip(counts(), before, strict=True)),
        "records of every writer",
        pause=0.2,
    )
    world.browser.wait_for(f"seen.length > {seen}")


def verify_events(world, topic):
    stored = world.server.stored(topic)
    with contextlib.suppress(TimeoutError):
        world.browser.wait_for(f"seen.length >= {len(stored)}")
    seen = world.browser.evaluate("events.close(); seen")
    for partition in range(PARTITIONS):
        world.report.equal(
            f"EventSource: partition {partition} without a gap or a repeat",
            [(it["offset"], it["value"]) for it in seen if it["partition"] == partition],
            [(at[1], it.value.decode()) for at, it in sorted(stored.items()) if at[0] == partition],
        )
    world.report.moved += len(seen)


def check_syslog_ng_with_tls_and_a_password(world):
    server, shipper = world.locked_server, syslog_shipper(world, "locked-syslog")
    server.create(shipper.topic)
    (configuration,) = examples("conf", server.address)
    lock = f'user("{locked.USER}") password("{locked.PASSWORD}") ca-file("{server.certificate}")'
    configuration = configuration.replace('url("http:', f'{lock} url("https:')
    shipper.feed()
    with syslog_ng(shipper.folder, configuration.replace("/syslog?", f"/{shipper.topic}?")):
        shipper.verify(world.report, server)


def check_syslog_ng_with_a_clock_that_is_ahead(world):
    server, now = world.server, datetime.datetime.now(datetime.UTC)
    shipper, dead = syslog_shipper(world, "clocks"), "clocks-rejected"
    shipper.line = f"<13>{now:%FT%TZ} web-1 app: line %d\n"
    for topic in (shipper.topic, dead):
        server.create(topic)
    ahead = now + datetime.timedelta(hours=2)
    (shipper.folder / "lines").write_text(f"<13>{ahead:%FT%TZ} switch-1 app: port up\n")
    shipper.feed(50)
    (configuration,) = examples("conf", server.address)
    configuration = configuration.replace("/syslog?", "/clocks?").replace("=rejected", f"={dead}")
    with syslog_ng(shipper.folder, configuration, flags=""):
        shipper.verify(world.report, server)
    letters = {json.loads(it.value)["message"] for it in server.stored(dead).values()}
    world.report.equal("the dead letters", letters, {"port up"})


def check_kills(world):
    server = world.server
    writers = [Curl(server.url), syslog_shipper(world, "syslog")]
    programs = [syslog_ng(writers[-1].folder, *examples("conf", server.address))]
    if shutil.which("telegraf"):
        writers.append(Shipper(world, "metrics", "m n=%di\n", lambda it: it["fields"]["n"]))
        programs.append(telegraf(writers[-1].folder, *examples("toml", server.address)))
    else:
        skips.report("over_http::telegraf", "Telegraf is not on the PATH")
    for writer in writers:
        server.create(writer.topic, PARTITIONS)
    world.browser.open(world.allowed_origin)
    world.browser.evaluate(f"""
        var seen = [];
        var events = new EventSource("{server.url}/topics/curl/records?from=earliest&follow=true");
        events.onmessage = (event) => seen.push(JSON.parse(event.data));""")
    with contextlib.ExitStack() as running:
        for program in programs:
            running.enter_context(program)
        with feeding(writers):
            for _ in range(world.arguments.kills):
                await_progress(world, writers)
                world.report.step("kill")
                server.kill()
                server.start()
            await_progress(world, writers)
        for writer in writers:
            writer.verify(world.report, server)
    verify_events(world, "curl")
