"""A restore gives back all that the source had."""

import threading
from concurrent.futures import ThreadPoolExecutor

from system.bucket import proxy, sample
from system.bucket.source import large_values
from system.bucket.trial import FIRST
from system.support import lib
from system.support.cases import case, equal

PART_BYTES = 8 << 20


@case
def a_server_under_load_is_restored_as_of_one_instant(trial):
    source, topics = trial.server().start(), ("even", "odd")
    source.fill()
    for topic in topics:
        source.create(topic)
    acknowledged, is_over = [], threading.Event()

    def write():
        while not is_over.wait(0.01):
            number = len(acknowledged)
            source.append(b"%d" % number, topic=topics[number % 2], day=min(number // 8, 3))
            acknowledged.append(number)

    def await_records(count):
        wanted = len(acknowledged) + count
        lib.wait_until(lambda: len(acknowledged) >= wanted or writer.done(), "the writer")

    def upload_after_more_records(request):
        await_records(3)
        return proxy.forward(request)

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            for _ in range(2):
                await_records(10)
                floor = len(acknowledged)
                rule = proxy.only(["PUT data"], upload_after_more_records)
                equal(trial.backup(source, rule=rule)["source"], "running")
        finally:
            is_over.set()
        writer.result()
    with trial.serving_restored() as restored:
        restored.check_filled()
        found = restored.read(*topics)
    count = sum(map(len, found.values()))
    assert floor <= count < len(acknowledged), (floor, count, len(acknowledged))
    for first, topic in enumerate(topics):
        equal(found[topic], list(enumerate(b"%d" % it for it in range(first, count, 2))))


@case
def a_killed_server_is_restored(trial):
    source = trial.source()
    source.fill()
    source.append(b"last")
    source.kill()
    before = files(source)
    equal(trial.backup(source)["source"], "killed")
    equal(differences(files(source), before), [])
    with trial.serving_restored() as restored:
        restored.check_filled()
    equal(restored.stored(), [*FIRST, b"last"])


@case
def a_stopped_server_is_restored_as_from_a_directory(trial):
    source, twin = trial.source(), trial.server()
    source.fill()
    source.append(*large_values())
    equal(source.stop(), 0)
    summary = trial.backup(source)
    local = trial.run("backup", source.data, "local", "--json").json()
    for field in local.keys() - {"backup", "destination", "time_ms", "seconds", "cloned_bytes"}:
        equal((field, summary[field]), (field, local[field]))
    parts = [size for key, (size, _) in trial.objects("data/events-0").items() if ".log." in key]
    equal(sorted(parts), [source.segments()[0].stat().st_size - PART_BYTES, PART_BYTES])
    trial.run("restore", "local", twin.data).ends(0)
    restored = trial.restore()
    # The manifest has the time of its backup.
    equal(differences(files(restored), files(twin)), ["uringlog-backup.json"])
    trial.run("verify", "--deep", restored.data).ends(0)
    with restored.running():
        restored.check_filled()
        equal(restored.read("events")["events"], list(enumerate(FIRST + large_values())))


@case
def the_sample_of_format_1_is_restored_and_continued(trial):
    sample.upload(trial)
    equal([it["backup"] for it in trial.listed()], [1, 2])
    equal(trial.restore("--backup", 1).stored(), FIRST)
    with trial.serving_restored() as restored:
        restored.check_filled()
        restored.append(b"fourth")
    trial.backup(restored)
    trial.has_only({2: [*FIRST, b"third"], 3: [*FIRST, b"third", b"fourth"]})


def files(server):
    """Includes the times of segments, because retention can depend on them."""
    return {
        str(it.relative_to(server.data)): (
            it.stat().st_mode,
            it.is_file() and it.read_bytes(),
            it.suffix == ".log" and it.stat().st_size and it.stat().st_mtime_ns,
        )
        for it in server.data.rglob("*")
    }


def differences(one, other):
    return sorted(it for it in one | other if one.get(it) != other.get(it))
