"""The history checker finds what it is there for, and a short run gives it nothing."""

import copy
import subprocess

from system.cluster import hosts, replicas
from system.cluster.cases import NOTHING, case
from system.support import history, lib
from system.support.history import (
    ABORTED,
    COMMITTED,
    FETCHED,
    LATE,
    UNKNOWN,
    History,
    Transaction,
    Write,
)

LOG = [b"a", b"b", b"b", b"c", b"t1", b"t2", b"u1"]


def sound_history():
    seen = History()
    seen.writes = [
        Write(0, b"a", True, sent_at=0, acked_at=1, offset=0),
        Write(0, b"b", False, sent_at=2, acked_at=4, offset=2),
        Write(0, b"c", True, sent_at=3),
        Write(0, b"d", True, sent_at=5),
    ]
    seen.transactions = [Transaction([b"t1", b"t2"], COMMITTED), Transaction([b"u1"], ABORTED)]
    seen.reads["all"] = [(0, offset, name) for offset, name in enumerate(LOG)]
    seen.reads["committed"] = seen.reads["all"][:-1]
    seen.committed_readers = ["committed"]
    seen.watermarks["leader", 0] = [0, 3, 3, 7]
    seen.offsets["group"] = [(FETCHED, -1), (LATE, 0), (COMMITTED, 1), (FETCHED, 0), (COMMITTED, 2)]
    seen.offsets["group"] += [(UNKNOWN, 3), (FETCHED, 3), (COMMITTED, 4), (ABORTED, 5)]
    return seen, {0: dict(enumerate(LOG))}


PLANTED = (
    ("lost", lambda _, log: log.pop(0)),
    ("stored 2 times", lambda _, log: log.update({7: b"a"})),
    ("stored 2 times", lambda _, log: log.update({7: b"c"})),
    ("not at its acknowledged offset", lambda _, log: log.pop(2)),
    ("never sent", lambda _, log: log.update({7: b"e"})),
    ("reordered", lambda seen, _: seen.writes.append(Write(0, b"b", False, 5, 6, offset=1))),
    ("changed", lambda seen, _: seen.reads["committed"].append((0, 3, b"d"))),
    ("changed", lambda seen, _: seen.reads["committed"].append((0, 7, b"d"))),
    ("skipped", lambda seen, _: seen.reads["all"].pop(1)),
    ("fell", lambda seen, _: seen.watermarks["leader", 0].append(6)),
    ("torn", lambda seen, _: seen.reads["committed"].pop()),
    ("torn", lambda seen, _: seen.reads["committed"].append((0, 6, b"u1"))),
    ("torn", lambda seen, _: seen.transactions.append(Transaction([b"d"], COMMITTED))),
    ("torn", lambda seen, _: seen.transactions.append(Transaction([b"t1", b"d"], UNKNOWN))),
    *(
        ("wrong offset", lambda seen, _, it=offset: seen.offsets["group"].append((FETCHED, it)))
        for offset in (-1, 2, 3, 5)
    ),
)


@case(quick=True, needs=NOTHING)
def the_checker_finds_each_planted_violation(_):
    sound = sound_history()
    assert history.violations(*sound) == []
    for expected, plant in PLANTED:
        seen, logs = copy.deepcopy(sound)
        plant(seen, logs[0])
        found = history.violations(seen, logs)
        assert any(line.startswith(expected) for line in found), (expected, found)


@case(quick=True)
def the_comparison_finds_a_dropped_batch_and_a_wrong_epoch(cluster):
    topic = cluster.topic([[1, 2]])
    for value in (b"one", b"two", b"three"):
        cluster.admin.produce(topic, 0, [value])
    folder = cluster.brokers[0].folder(topic)
    log, entries = replicas.batches(folder), replicas.epoch_entries(folder)
    assert len(log) >= 3
    planted = cluster.work / "planted"
    planted.mkdir(parents=True)

    def difference(parts):
        (planted / "0.log").write_bytes(b"".join(parts) + bytes(100))
        return replicas.difference(replicas.batches(planted), log)

    parts = [batch.data for batch in log]
    assert difference(parts) is None
    for dropped in range(len(parts)):
        assert difference(parts[:dropped] + parts[dropped + 1 :])
    assert difference([*parts[:-1], parts[-1][:-2] + b"?\0"])
    assert not replicas.epoch_faults(log, entries)
    assert replicas.epoch_faults(log, [*entries, (99, 2)])
    assert replicas.epoch_faults(log[::-1], entries)


def run_checker(cluster, arguments):
    """As a program of its own, because it leaves this one's namespaces."""
    if obstacle := hosts.obstacle():
        print(f"  SKIPPED: {obstacle}")
        return
    command = lib.python("cluster.main", "--binary", cluster.binary)
    command += f"--history uringlog --controllers 1 --minutes 0.001 {arguments}".split()
    command += ["--cores", "0", "--patience", str(lib.DEADLINE_S)]
    command = ["setpriv", "--pdeathsig", "KILL", *command]
    subprocess.run(command, check=True, timeout=5 * lib.DEADLINE_S)


@case(quick=True, needs=NOTHING)
def nothing_is_lost_in_a_short_history(cluster):
    run_checker(cluster, "--rounds 2 --seed 1 --faults isolate,diverge,kill")


@case(needs=NOTHING)
def the_checker_finds_a_loss_that_is_planted_in_a_cluster(cluster):
    run_checker(cluster, "--seed 1 --faults elect --plant")
