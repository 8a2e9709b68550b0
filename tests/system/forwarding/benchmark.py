"""Compares the forwarder with MirrorMaker 2 on a backlog of 1 kB records, on loopback."""

import re
import statistics
import time
from collections import namedtuple

from system.clients.more import tools
from system.forwarding.brokers import GROUP, free_address, single_kafka
from system.support import lib
from system.support.cases import equal
from system.support.nodes import PRODUCTION_JVM, Node

MANUAL = lib.ROOT / "docs/cluster-operations.md"
TOPIC, RECORD_BYTES, CHUNK_RECORDS = "events", 1000, 10_000
# These are the options of connect-mirror-maker.sh.
MIRROR_JVM = f"-Xms256M -Xmx2G {PRODUCTION_JVM['KAFKA_JVM']}".split()

# `own_mb` is the peak of the process that forwards, and `source_mb` that of a separate source.
Turn = namedtuple("Turn", "mb_per_s own_mb source_mb")


def write_backlog(trial, source):
    """The values are hexadecimal digits, which compress to a half."""
    source.start().create(TOPIC)
    with trial.writer(source, TOPIC) as writer:
        for first in range(0, trial.options.records, CHUNK_RECORDS):
            count = min(CHUNK_RECORDS, trial.options.records - first)
            values = (trial.random.randbytes(RECORD_BYTES // 2).hex() for _ in range(count))
            writer.send([lib.Record(0, None, value.encode(), [], 0) for value in values])
            writer.committed.clear()
    equal(source.stop(), 0)


def measure(hub, topic, records, forwarder):
    """Returns MB/s from the arrival of the first records to that of the last, so without the time
    for the start."""

    def arrived():
        assert forwarder.is_running(), f"{forwarder} has ended: {forwarder.said()[-2000:]}"
        return hub.ends(topic)[0]

    first = lib.wait_until(arrived, "the first records", 5 * lib.DEADLINE_S)
    began = time.monotonic()
    assert first < records, "the backlog is too small to measure"
    # MirrorMaker's transaction markers also take offsets, but only one a minute.
    lib.wait_until(lambda: arrived() >= records, "the last records", 30 * lib.DEADLINE_S)
    return (records - first) * RECORD_BYTES / 1e6 / (time.monotonic() - began)


def peak_mb(node):
    return node.memory_bytes("VmHWM") / 1e6


def forwarder_turn(trial, source, hub, name):
    source.flags["forward"] = hub.address
    source.settings = [f"uringlog.forward.topic.prefix={name}."]
    rate = measure(hub, f"{name}.{TOPIC}", trial.options.records, source.start())
    turn = Turn(rate, peak_mb(source), 0)
    source.drain(TOPIC)
    equal(source.stop(), 0)
    source.flags["forward"] = None
    source.settings = ["uringlog.forward.bootstrap.servers="]
    source.start().run("group", "delete", GROUP)
    equal(source.stop(), 0)
    return turn


def mirror_maker(work, source, hub, name):
    """Returns MirrorMaker with the manual's file. Under a new name, it copies all records again."""
    [properties] = re.findall(r"```properties\n(clusters = .*?)```", MANUAL.read_text(), re.DOTALL)
    properties = properties.replace("edge.example:9092", source.address)
    properties = properties.replace("hub.example:9092", hub.address)
    properties = properties.replace("127.0.0.1:8083", free_address())
    properties = re.sub(r"\bedge\b", name, properties).replace("factor = 3", "factor = 1")
    node = Node(work, 0, "127.0.0.1:0")
    work.mkdir()
    (work / "mm2.properties").write_text(properties)
    logging = f"-Dlog4j2.configurationFile={tools.HERE / 'java/log4j2.properties'}"
    node.command = ["java", *MIRROR_JVM, logging, "-cp", f"{tools.jars()}/*"]
    node.command += ["org.apache.kafka.connect.mirror.MirrorMaker", work / "mm2.properties"]
    node.command += ["--clusters", "hub"]
    return node


def mirror_maker_turn(trial, source, hub, name):
    with mirror_maker(trial.work / name, source.start(), hub, name) as mirror:
        rate = measure(hub, f"{name}.{TOPIC}", trial.options.records, mirror.launch())
        turn = Turn(rate, peak_mb(mirror), peak_mb(source))
    equal(source.stop(), 0)
    return turn


def run(trial):
    hub = trial.enter_context(single_kafka(trial.work / "hub", environment=PRODUCTION_JVM)).start()
    source = trial.server()
    source.settings = []
    write_backlog(trial, source)
    plays = {"forwarder": forwarder_turn, "mirror-maker": mirror_maker_turn}
    turns = {kind: [] for kind in plays}
    # Round 0 warms up the hub, and does not count.
    for number in range(trial.options.rounds + 1):
        for kind, play in plays.items():
            name = f"{kind}-{number}"
            hub.create(f"{name}.{TOPIC}")
            turn = play(trial, source, hub, name)
            hub.delete(f"{name}.{TOPIC}")
            print(f"{name}: {turn.mb_per_s:.1f} MB/s, {turn.own_mb:.0f} MB", flush=True)
            if number:
                turns[kind].append(turn)
    ours, theirs = (Turn(*map(statistics.median, zip(*turns[kind]))) for kind in plays)
    print(f"medians of {trial.options.rounds} rounds, with the peaks of resident memory:")
    print(f"  forwarder    {ours.mb_per_s:6.1f} MB/s, {ours.own_mb:.0f} MB with its server")
    print(f"  MirrorMaker  {theirs.mb_per_s:6.1f} MB/s, {theirs.own_mb:.0f} MB", end="")
    print(f" beside {theirs.source_mb:.0f} MB of the server")
