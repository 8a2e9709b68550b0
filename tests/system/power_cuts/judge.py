"""Mounts an image, lets the server recover it, and holds what it serves against the history."""

import math
import re
import subprocess
from collections import defaultdict, namedtuple

from system.power_cuts import images, protocol, txn_judge
from system.power_cuts.history import CREATED, GROUP, GROUP_TOPIC
from system.power_cuts.ledger import LEDGER
from system.power_cuts.process import STILL, Server, reboot
from system.support.history import (
    Lost,
    changed_records,
    expect,
    lost_keys,
    out_of_bounds,
    require,
    wrong_gaps,
)
from system.support.record_batch import Record

Case = namedtuple("Case", "setup history moment")
# `topics` has the logs of each name.
Served = namedtuple("Served", "topics committed")
# The server's own word, by place: what it had synced before the cut, and where gaps begin.
Claims = namedtuple("Claims", "recovery_points gaps")

# Files that show what a cut has interrupted.
SIGNS = {
    "a compaction under way": ["*/*.cleaned", "*/*.swap"],
    "segments being deleted": ["*/*.deleted"],
    "a topic being deleted": ["*-delete"],
    "durable points": ["durable-points"],
    "the mark of a clean stop": [".kafka_cleanshutdown"],
}


def judge_records(client, case, claims):
    served = read(client)
    seen = compare(served, case, claims())
    go_on(client, served, case)
    return seen


def judge_transactions(client, case, claims):
    return txn_judge.judge(client, case, claims)[1]


# In this order: fencing takes producer ids, which would hide one that is given out twice.
PARTS = (judge_records, judge_transactions)


def judge(image, case, work, parts=PARTS):
    """Raises `Wrong`, or names what the image has exercised."""
    log = work / "server.log"
    log.unlink(missing_ok=True)
    with images.mounted(image, case.setup.file_system, work / "mount") as top:
        data = top / "data"
        seen = {sign for sign, globs in SIGNS.items() if any(any(data.glob(it)) for it in globs)}
        points = recovery_points(data)
        was_cut_off = reboot(data) and not (data / ".kafka_cleanshutdown").exists()
        with Server(case.setup, data, log, STILL) as server:
            with server.client() as client:
                for part in parts:
                    # A gap is reported when its partition opens, which may be at the first read.
                    seen |= part(client, case, lambda: Claims(points, reported_gaps(data, log)))
            server.stop()
        expect(not any(data.glob("*.damaged-*")), "a journal is reported as damaged")
        if any(data.glob("*/*.quarantine*")):
            seen.add("bytes put in quarantine")
        verify(case.setup.binary, data)
    expect("had reached" not in log.read_text(), "a log ends before its durable point")
    if was_cut_off:
        expect("the machine went down" in log.read_text(), "the power cut goes unnoticed")
        seen.add("another boot id")
    if case.setup.mode == "device":
        expect("records are lost" not in log.read_text(), "a loss is reported")
    if re.search(r"journal: \d+ records, [1-9]\d* bytes written", log.read_text()):
        seen.add("records that only the journal had")
    return seen


def verify(binary, data):
    command = [binary, "verify", "--threads", "1", data]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    findings = re.findall(r"^finding .*", done.stdout, re.MULTILINE)
    expect(done.returncode == 0, f"verify: {findings[:3]} {done.stderr}")


def recovery_points(data):
    path = data / "recovery-point-offset-checkpoint"
    rows = map(str.split, path.read_text().splitlines()[2:] if path.exists() else [])
    return {(name, int(number)): int(offset) for name, number, offset in rows}


def reported_gaps(data, log):
    """By the log, and by the files of a recovery that was itself cut short."""
    gaps = defaultdict(set)
    for name, number, line in re.findall(r"(\w+)-(\d+): (.*)", log.read_text()):
        gaps[name, int(number)].update(map(int, re.findall(r"offsets (\d+) to before", line)))
    for path in data.glob("*-[0-9]/*.quarantine"):
        name, number = path.parent.name.rsplit("-", 1)
        gaps[name, int(number)].add(int(path.name[:20]))
    return gaps


def read(client):
    counts = [it for it in client.topics().items() if it[0] != LEDGER]
    topics = {name: [client.log((name, it)) for it in range(count)] for name, count in counts}
    return Served(topics, client.committed(GROUP, GROUP_TOPIC))


def within(what, value, number, moment):
    require(out_of_bounds(what, value, number.promised(moment), number.asked(moment)))


def compare(served, case, claims):
    topics, seen = case.history.current(case.moment), set()
    expect(served.topics.keys() <= topics.keys(), f"unknown topics among {list(served.topics)}")
    for name, topic in topics.items():
        least, most = topic.stage.promised(case.moment), topic.stage.asked(case.moment)
        logs = served.topics.get(name)
        if logs is None:
            if least == most == CREATED:
                raise Lost(f"the topic {name} is gone")
            continue
        expect(least <= CREATED, f"the deleted topic {name} is back")
        expect(len(logs) == len(topic.partitions), f"{name} has {len(logs)} partitions")
        for partition, log in zip(topic.partitions, logs):
            seen.update(compare_log(log, partition, topic.configs, case, claims))
    within("the committed offset", served.committed, case.history.committed, case.moment)
    return seen


def compare_log(log, partition, configs, case, claims):
    place, moment = partition.place, case.moment
    within(f"the end of {place}", log.end, partition.end, moment)
    expect(log.end in [0, *(it.end for it in partition.batches)], f"{place} ends inside a batch")
    if log.end < partition.end.asked(moment):
        yield "the newest records gone"
    require(changed_records(place, log.records.items(), dict(enumerate(partition.records))))
    synced = max(partition.end.promised(moment), claims.recovery_points.get(place, 0))
    expect(synced <= log.end, f"{place} ends at {log.end}, before its recovery point {synced}")
    whole_end = log.end if case.setup.mode == "device" else synced
    deleted = partition.start.promised(moment)
    expect(deleted <= log.start, f"{place} starts at {log.start}, but was trimmed to {deleted}")
    start = min(log.start, start_max(partition, configs, moment))
    if partition.start.initial < start:
        yield "a log shortened by retention or DeleteRecords"
    due = {it: partition.records[it] for it in range(start, log.end) if partition.records[it]}
    missing = due.keys() - log.records.keys()
    if missing and "cleanup.policy" in configs:
        require(lost_keys(place, log.records, due, whole_end))
        yield "a compacted log"
    elif missing:
        require(wrong_gaps(place, missing, whole_end, claims.gaps[place] | {start}))
        yield "a gap in what was not synced"


def start_max(partition, configs, moment):
    """How far DeleteRecords or retention may have moved the log start."""
    start, kept = partition.start.asked(moment), 0
    end = partition.end.asked(moment)
    for batch in reversed(partition.batches):
        kept += len(batch.data) if batch.end <= end else 0
        if kept >= configs.get("retention.bytes", math.inf):
            return max(start, batch.base)
    return start


def look_up_times(client, place, records):
    offsets = list(records)
    late = [offsets[len(offsets) * 3 // 4], offsets[-1]]
    for time, offset in [(0, offsets[0]), *((records[it].timestamp, it) for it in late)]:
        found = client.offset(place, time)
        expect(found == offset, f"{place}: the time {time} leads to {found}, not to {offset}")


def go_on(client, served, case):
    """Indexes find records, a producer's retry is recognized, and the logs take new batches."""
    producer = client.producer_id()
    expect(
        case.history.producer.promised(case.moment) < producer, "a producer id is given out twice"
    )
    for topic in case.history.reduced_to(served, case.moment).topics:
        for partition, log in zip(topic.partitions, served.topics[topic.name]):
            place = partition.place
            if log.records:
                look_up_times(client, place, log.records)
            if log.end - 1 in log.records:
                last = partition.batches[-1]
                base = client.produce(place, last.data)
                expect(base == last.base, f"{place}: a retry of offset {last.base} gets {base}")
            batch = protocol.encode([Record(0, b"key", b"value")], producer, 0)
            base = client.produce(place, batch)
            expect(base == log.end, f"{place} ends at {log.end} and goes on at {base}")
