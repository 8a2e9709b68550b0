"""The history checker finds what it is there for, and a short run gives it nothing."""

import subprocess

from system.cluster import hosts, replicas
from system.cluster.cases import NOTHING, case
from system.support import lib
from system.support.skips import Skipped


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
        raise Skipped(obstacle)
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
