"""Releases that Helm installs, Kubernetes' controllers manage, and Podman runs."""

import contextlib
import shutil
import urllib.error
from pathlib import Path

from .case_chart import CHART
from .commands import Records, attempt, refused, run, until
from .control_plane import api, control_plane
from .kubelet import Kubelet, claim_folder, dns_records
from .podman import log_of

BROKERS = "kafka-broker.default.svc.cluster.local"
CONTROLLERS = "kafka-controller.default.svc.cluster.local"
URINGLOG = ("podman", "exec", "-i", "kafka-broker-0-broker", "uringlog")
QUORUM = ("podman", "exec", "kafka-controller-0-controller", "bash", "/etc/controller/controller.sh", "quorum")
UPGRADE = ("helm", "upgrade", "kafka", CHART, "--reuse-values")
IO_URING = "broker.seccompProfile.type=Localhost,broker.seccompProfile.localhostProfile=seccomp.json"


class Release:
    def __init__(self, kubelet, values):
        self.kubelet = kubelet
        self.values = f"{values},broker.minReadySeconds=0,controller.minReadySeconds=0"

    def install(self):
        run("helm", "install", "kafka", CHART, f"--set={self.values}")

    def uninstall(self):
        run("helm", "uninstall", "kafka")
        self.until("the pods are gone", lambda: not api("pods")["items"])

    def until(self, what, condition):
        until(what, lambda: self.kubelet.failures or condition())
        assert not self.kubelet.failures, self.kubelet.failures[0]

    def settle(self):
        self.until("all pods are new and ready", is_rolled_out)


@contextlib.contextmanager
def installed(values):
    with control_plane(), Kubelet() as kubelet:
        run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
        request = ("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
        run(*request, "-subj", "/CN=authority", "-keyout", "ca.key", "-out", "ca.crt")
        run(*request, "-subj", "/CN=kafka", "-keyout", "tls.key", "-out", "tls.crt",
            "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE",
            "-addext", f"subjectAltName=DNS:{BROKERS},DNS:*.{BROKERS},DNS:*.{CONTROLLERS}")
        run("kubectl", "create", "secret", "generic", "kafka-tls", "--from-file=tls.crt,tls.key,ca.crt")
        release = Release(kubelet, values)
        release.install()
        release.settle()
        yield release


def stateful_sets():
    return api("statefulsets", group="apis/apps/v1")["items"]


def is_rolled_out():
    return all(
        it["status"].get("observedGeneration") == it["metadata"]["generation"]
        and all(it["status"].get(count) == it["spec"]["replicas"]
                for count in ("replicas", "updatedReplicas", "readyReplicas"))
        for it in stateful_sets())


def may_evict(pod):
    try:
        api(f"pods/{pod}/eviction?dryRun=All", "POST",
            {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
    except urllib.error.HTTPError as error:
        assert error.code == 429, error
        return False
    return True


def voters():
    """The directory id of each voter, by node id."""
    rows = run(*QUORUM, "describe", "--replication").splitlines()
    return dict(it.split()[:2] for it in rows if "Leader" in it or "Follower" in it)


def case_standalone(_):
    with installed("mode=standalone") as release:
        assert "engine plain-file" in log_of("kafka-broker-0-broker")
        assert (claim_folder("data-kafka-broker-0") / "data").stat().st_uid == 65532
        records = Records(*URINGLOG)
        records.write()
        run(*UPGRADE, f"--set={IO_URING},tls.secretName=kafka-tls,tls.clientAuth=required")
        release.settle()
        assert "engine uring" in log_of("kafka-broker-0-broker")
        assert attempt(*URINGLOG, "topic", "list", "--command-config=/dev/null").returncode == 1
        assert "numbers" in run(*URINGLOG, "topic", "list", "-b", BROKERS)
        records.write()
        records.check()
        refused("Set mode=standalone", *UPGRADE, "--set=mode=cluster")


def case_controller_names_a_wrong_volume_or_key(_):
    folder = Path(shutil.copytree(CHART / "files", "mounted")).absolute()
    (folder / "controller.properties").touch()
    (folder / "meta.properties").write_text("cluster.id=old\n")
    run("chmod", "-R", "a+rX", folder)
    mounts = [f"--volume={folder}:{it}" for it in ("/etc/controller", "/etc/tls", "/var/lib/kafka/data/metadata")]
    image = run("podman", "images", "--quiet", "docker.io/apache/kafka").strip()
    start = ("podman", "run", "--pull=never", "--network=none", *mounts, "-ePOD_NAME=a-0", "-ePOD_HOST=a-0",
             "-eCLUSTER_ID=new", image, "bash", "/etc/controller/controller.sh", "start")
    refused("set clusterId=old", *start)
    (folder / "tls.key").write_text(run("openssl", "genrsa", "-traditional"))
    refused("PKCS #8", *start)


def case_cluster_with_tls(_):
    with installed(f"mode=cluster,tls.secretName=kafka-tls,{IO_URING}") as release:
        assert sorted(voters()) == ["1000", "1001", "1002"]
        assert "Kafka Server started\n" in log_of("kafka-controller-0-controller")
        records = Records(*URINGLOG)
        records.write()
        records.check_replication()
        refused("allow.scaleDown", *UPGRADE, "--set=broker.replicas=2")
        refused("Set controller.replicas=3", *UPGRADE, "--set=controller.replicas=1,allow.scaleDown=true")
        refused("Set clusterId=", *UPGRADE, "--set=clusterId=4L6g3nShT-eMCtK--X86sw")
        refused("with and without TLS", *UPGRADE, "--set=tls.secretName=")
        for step in (restart_waits_for_the_isr, founder_loses_its_volume):
            step(release, records)
            records.write()
            records.check()


def restart_waits_for_the_isr(release, records):
    """The first broker that restarts reaches the controllers, but can't fetch from its leaders."""
    release.until("a broker may be evicted", lambda: may_evict("kafka-broker-0"))
    others = [it for it in release.kubelet.pods.values() if it.name in ("kafka-broker-0", "kafka-broker-1")]
    release.kubelet.held = {"kafka-broker-2"}
    run(*UPGRADE, r"--set=broker.config.log\.retention\.hours=200")
    release.until("broker 2 has stopped", lambda: attempt("podman", "pod", "exists", "kafka-broker-2").returncode)
    records.write()
    for pod, peer in (others, others[::-1]):
        pod.iptables("-A", "INPUT", "!", "-s", peer.address, "-p", "tcp", "--dport", "19092", "-j", "REJECT")
    release.kubelet.held = set()
    release.until("broker 2 serves", lambda: "ready: broker" in log_of("kafka-broker-2-broker"))
    restarted = list(release.kubelet.pods.values())[-1]
    probes = restarted.probes
    release.until("broker 2 was probed again", lambda: restarted.probes > probes + 6)
    assert not restarted.is_ready
    assert not any(it.is_deleted for it in others)
    assert not may_evict("kafka-broker-0")
    assert (BROKERS, restarted.address) in dns_records()
    refused("Only 2 of 3 brokers", *UPGRADE)
    for pod in others:
        pod.iptables("-F")

    def one_at_a_time():
        assert all(it["status"]["readyReplicas"] >= 2 for it in stateful_sets())
        return is_rolled_out()

    run(*UPGRADE, r"--set=allow.upgradeWhileDegraded=true,controller.config.num\.partitions=2")
    release.until("brokers and controllers have restarted", one_at_a_time)
    assert all(it.is_deleted for it in others)


def founder_loses_its_volume(release, _):
    """After a full stop the first controller comes up empty, while the other two are down."""
    before = voters()
    release.uninstall()
    run("kubectl", "delete", "pvc", "data-kafka-controller-0")
    release.kubelet.held = {"kafka-controller-1", "kafka-controller-2"}
    release.install()
    founds_nothing(release, f"kafka-controller-1.{CONTROLLERS}")
    release.kubelet.held = set()
    release.settle()
    after = voters()
    assert [it for it in before if before[it] != after[it]] == ["1000"], (before, after)


def founds_nothing(release, pod):
    release.until("the first controller waits", lambda: f"do not run: {pod}" in log_of("kafka-controller-0-controller"))
    assert not (claim_folder("data-kafka-controller-0") / "metadata").exists()


def case_cluster_grows_and_loses_volumes(_):
    with installed("mode=cluster,controller.replicas=1") as release:
        records = Records(*URINGLOG)
        records.write()
        run("kubectl", "delete", "pvc/data-kafka-broker-1", "pod/kafka-broker-1")
        release.settle()
        assert "The volume is empty" in log_of("kafka-broker-1-founding")
        run(*UPGRADE, "--set=broker.replicas=4,controller.replicas=3")
        release.settle()
        assert len(voters()) == 3
        records.write()
        records.check()

        # One broker's data is enough to keep the controllers from founding.
        release.uninstall()
        lost = ("controller-0", "broker-0", "broker-1")
        run("kubectl", "delete", "pvc", *(f"data-kafka-{it}" for it in lost))
        release.install()
        founds_nothing(release, f"kafka-broker-2.{BROKERS}\n")
        release.uninstall()
