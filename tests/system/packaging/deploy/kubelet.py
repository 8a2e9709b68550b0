"""A stand-in for the scheduler, the kubelet and the cluster's DNS, which runs pods with `podman kube play`.

A real kubelet would change the host's kernel settings. Podman 4.3 lacks fsGroup, $(NAME) in variables and most
probes, so this module supplies those. No container is restarted: one that ends by itself fails the test.
"""

import base64
import contextlib
import copy
import json
import os
import re
import socket
import threading
import time
import traceback
import urllib.request
from pathlib import Path

from .commands import PACKAGING, attempt, run
from .control_plane import api

# This network exists only in the run's own namespace.
NETWORK = "10.99.0"
HOSTS_BYTES = 4096
SECCOMP_ANNOTATION = "container.seccomp.security.alpha.kubernetes.io"


class Kubelet(contextlib.AbstractContextManager):
    def __init__(self):
        self.pods = {}
        # Pods with these names stay pending, as if their node were down.
        self.held = set()
        self.failures = []
        self.ended = threading.Event()
        self.threads = []
        run("podman", "network", "create", "--disable-dns", f"--subnet={NETWORK}.0/24", "pods")
        run("kubectl", "create", "-f-", stdin='{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "node"}}')
        Path("hosts").touch()
        self.spawn(self.watch)

    def __exit__(self, *_):
        self.ended.set()
        for thread in self.threads:
            thread.join()

    def spawn(self, work):
        def guarded():
            try:
                work()
            except (AssertionError, OSError):
                self.failures.append(traceback.format_exc())

        self.threads.append(threading.Thread(target=guarded))
        self.threads[-1].start()

    def watch(self):
        while not self.ended.wait(0.5):
            for manifest in api("pods")["items"]:
                uid = manifest["metadata"]["uid"]
                if uid in self.pods:
                    self.pods[uid].is_deleted = "deletionTimestamp" in manifest["metadata"]
                elif manifest["metadata"]["name"] not in self.held:
                    # As in Kubernetes, a pod that is created again gets another address.
                    self.pods[uid] = Pod(manifest, len(self.pods) + 2, self.ended)
                    self.spawn(self.pods[uid].supervise)
            lines = ["127.0.0.1 localhost", *(f"{address} {name}" for name, address in dns_records())]
            # The containers have this file mounted, so it is neither replaced nor truncated.
            with open("hosts", "r+") as hosts:
                hosts.write("\n".join(lines).ljust(HOSTS_BYTES, "\n"))


def dns_records():
    """The names that a cluster's DNS derives from the endpoints of headless Services, with their addresses."""
    for piece in api("endpointslices", group="apis/discovery.k8s.io/v1")["items"]:
        service = piece["metadata"]["labels"]["kubernetes.io/service-name"] + ".default.svc.cluster.local"
        for endpoint in piece["endpoints"] or []:
            if endpoint["conditions"]["ready"]:
                for name in (f"{endpoint['hostname']}.{service}", service, endpoint["hostname"]):
                    yield name, endpoint["addresses"][0]


class Pod:
    def __init__(self, manifest, number, ended):
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        self.name = self.metadata["name"]
        self.number = number
        self.address = f"{NETWORK}.{number}"
        self.ended = ended
        self.is_deleted = False
        self.is_ready = None
        self.probes = 0
        self.process = None

    def supervise(self):
        api(f"pods/{self.name}/binding", "POST", {"metadata": {"name": self.name}, "target": {"name": "node"}})
        run("podman", "kube", "play", "--start=false", "--network=pods", f"--ip={self.address}", "--no-hosts",
            f"--mac-address=02:00:00:00:00:{self.number:02x}", f"--seccomp-profile-root={PACKAGING}", "-",
            stdin=json.dumps(self.for_podman()))
        self.report(False)
        for container in self.spec.get("initContainers", []) + self.spec["containers"]:
            if not self.is_deleted and not self.ended.is_set():
                self.run_container(container)
        if self.is_deleted:
            run("podman", "pod", "rm", "--force", "--time=0", self.name)
            api(f"pods/{self.name}", "DELETE", {"gracePeriodSeconds": 0})

    def run_container(self, container):
        name = f"{self.name}-{container['name']}"
        is_init = container not in self.spec["containers"]
        run("podman", "start", name)
        self.process = Path("/proc", run("podman", "inspect", "--format={{.State.Pid}}", name).strip())
        has_started = "startupProbe" not in container
        while self.process.exists() and not self.is_deleted:
            if self.ended.wait(1 if has_started else 4):
                return
            if not is_init:
                has_started = has_started or self.probe(container, "startupProbe")
                # A wrong liveness probe thus shows as a pod that never gets ready.
                is_alive = has_started and self.probe(container, "livenessProbe")
                self.report(is_alive and self.probe(container, "readinessProbe"))
        run("podman", "stop", f"--time={self.spec['terminationGracePeriodSeconds']}", name)
        status = int(run("podman", "wait", name))
        assert status in (0, 143) if self.is_deleted else is_init and status == 0, f"{name} has ended with {status}"

    def probe(self, container, kind):
        probe = container[kind]
        self.probes += 1
        if "exec" in probe:
            name = f"{self.name}-{container['name']}"
            return attempt("podman", "exec", name, *probe["exec"]["command"]).returncode == 0
        ports = {it["name"]: it["containerPort"] for it in container["ports"]}
        try:
            if get := probe.get("httpGet"):
                url = f"http://{self.address}:{ports[get['port']]}{get['path']}"
                urllib.request.urlopen(url, timeout=probe["timeoutSeconds"]).close()
            else:
                port = ports[probe["tcpSocket"]["port"]]
                socket.create_connection((self.address, port), probe["timeoutSeconds"]).close()
        except OSError:
            return False
        return True

    def iptables(self, *words):
        run("nsenter", f"--net={self.process}/ns/net", "iptables", *words)

    def report(self, is_ready):
        if is_ready != self.is_ready:
            self.is_ready = is_ready
            now = time.strftime("%FT%TZ", time.gmtime())
            conditions = [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": now}]
            status = {"phase": "Running", "podIP": self.address, "conditions": conditions}
            api(f"pods/{self.name}/status", "PATCH", {"status": status})

    def for_podman(self):
        """Init containers become ordinary ones, because Podman locks a pod while it waits for one."""
        containers = copy.deepcopy(self.spec.get("initContainers", []) + self.spec["containers"])
        annotations = {}
        for container in containers:
            for field in ("startupProbe", "livenessProbe", "readinessProbe", "ports"):
                container.pop(field, None)
            container["imagePullPolicy"] = "Never"
            container["env"] = self.expand(container["env"])
            container["volumeMounts"].append({"name": "hosts", "mountPath": "/etc/hosts", "readOnly": True})
            if profile := container["securityContext"]["seccompProfile"].get("localhostProfile"):
                annotations[f"{SECCOMP_ANNOTATION}/{container['name']}"] = f"localhost/{profile}"
        paths = {it["name"]: self.prepare(it) for it in self.spec["volumes"]} | {"hosts": Path("hosts")}
        volumes = [{"name": name, "hostPath": {"path": str(path.absolute())}} for name, path in paths.items()]
        changes = {"initContainers": [], "containers": containers, "volumes": volumes, "restartPolicy": "Never"}
        metadata = {"name": self.name, "annotations": annotations}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": self.spec | changes}

    def expand(self, variables):
        fields = {f"metadata.labels['{name}']": value for name, value in self.metadata["labels"].items()}
        fields["metadata.name"] = self.name
        values = {}
        for variable in variables:
            text = variable.get("value") or fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            values[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda it: values.get(it[1], it[0]), text)
        return [{"name": name, "value": value} for name, value in values.items()]

    def prepare(self, volume):
        """Makes a volume's folder, which belongs to root and the pod's fsGroup."""
        folder, files = Path("volumes", self.metadata["uid"], volume["name"]), {}
        if source := volume.get("persistentVolumeClaim"):
            folder = claim_folder(source["claimName"])
            (folder / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
        elif source := volume.get("configMap"):
            files = api(f"configmaps/{source['name']}")["data"]
        elif source := volume.get("secret"):
            encoded = api(f"secrets/{source['secretName']}")["data"]
            files = {name: base64.b64decode(it).decode() for name, it in encoded.items()}
        folder.mkdir(parents=True, exist_ok=True)
        os.chown(folder, 0, self.spec["securityContext"]["fsGroup"])
        folder.chmod(0o2775)
        for name, text in files.items():
            (folder / name).write_text(text)
            (folder / name).chmod(source["defaultMode"])
        return folder


def claim_folder(name):
    return Path("volumes", api(f"persistentvolumeclaims/{name}")["metadata"]["uid"])
