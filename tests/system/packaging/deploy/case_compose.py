"""The compose files, unchanged, under docker-compose with Podman's API."""

import contextlib
import urllib.request
from pathlib import Path

from .commands import PACKAGING, Records, attempt, run, serving, until
from .podman import log_of


@contextlib.contextmanager
def project(file):
    socket = Path("podman.sock").absolute()
    socket.unlink(missing_ok=True)
    with serving("podman", "system", "service", "--time=0", f"unix://{socket}"):
        until("Podman listens", socket.exists)
        yield lambda *words: run("docker-compose", "-f", PACKAGING / "compose" / file, *words)


def page(port, path):
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=10) as answer:
            return answer.read().decode()
    except OSError:
        return ""


def start(compose, *brokers):
    compose("up", "--detach", "--pull=never")
    for port, broker in enumerate(brokers, 9644):
        until(f"{broker} is in sync", lambda port=port: page(port, "/readyz?in_sync"))
        # Without systemd, Podman runs no health check by itself.
        run("podman", "healthcheck", "run", compose("ps", "--quiet", broker).strip())


def voters():
    """The directory id of each voter that has caught up, by node id."""
    table = attempt("podman", "exec", "uringlog-cluster-controller-2-1", "java", "-cp", "/opt/kafka/libs/*",
                    "org.apache.kafka.tools.MetadataQuorumCommand", "--bootstrap-controller", "controller-2:9093",
                    "describe", "--replication").stdout
    rows = [it.split() for it in table.splitlines() if "Leader" in it or "Follower" in it]
    return {row[0]: row[1] for row in rows if int(row[3]) < 5}


def case_standalone(binary):
    with project("standalone.yaml") as compose:
        start(compose, "broker")
        records = Records(binary)
        records.write()
        compose("down")
        start(compose, "broker")
        assert "not clean" not in compose("logs")
        records.write()
        compose("kill")
        start(compose, "broker")
        assert "not clean" in compose("logs")
        records.check()
        assert "numbers" in page(9644, "/status")
        read = run("podman", "run", "--rm", "--pull=never", "--network=uringlog_default", "uringlog",
                   "consume", "numbers", "-b", "broker:19092")
        assert len(read.split()) == records.count


def case_cluster(binary):
    brokers = ("broker-1", "broker-2", "broker-3")
    with project("cluster.yaml") as compose:
        start(compose, *brokers)
        records = Records(binary)
        records.write()
        records.check_replication()
        assert "broker-3:19092" in compose("exec", "-T", "broker-2", "uringlog", "cluster")
        assert "Kafka Server started\n" in log_of("uringlog-cluster-controller-1-1")
        compose("stop", "broker-3")
        records.write()
        until("three controllers vote", lambda: len(voters()) == 3)
        lost = voters()["101"]

        compose("down")
        run("podman", "volume", "rm", "uringlog-cluster_controller-1", "uringlog-cluster_broker-3")
        start(compose, *brokers)
        until("the empty controller votes", lambda: voters().get("101", lost) != lost)
        records.write()
        records.check()

        compose("down")
        run("podman", "volume", "rm", *(f"uringlog-cluster_controller-{it}" for it in (1, 2, 3)))
        compose("up", "--detach", "--pull=never", "controller-1")
        until("the first controller has decided", lambda: "Formatting" in log_of("uringlog-cluster-controller-1-1"))
        assert "Founding" not in compose("logs")
