"""Kubernetes' own etcd, API server and controller manager, on loopback."""

import contextlib
import json
import secrets
import ssl
import tempfile
import urllib.request
from pathlib import Path

from .commands import attempt, run, serving, until

ADDRESS = "https://127.0.0.1:6443"
TOKEN = secrets.token_hex(16)
CONTROLLERS = "statefulset,disruption,endpointslice,garbagecollector,serviceaccount,pvc-protection"


@contextlib.contextmanager
def control_plane():
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=api",
        "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", "api.key", "-out", "api.crt")
    Path("tokens").write_text(f"{TOKEN},admin,admin,system:masters\n")
    Path("kubeconfig").write_text(json.dumps({
        "clusters": [{"name": "test", "cluster": {"server": ADDRESS, "certificate-authority": "api.crt"}}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }))
    with (
        serving("etcd", f"--data-dir={tempfile.mkdtemp(dir='/run')}"),
        serving("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1",
                "--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--token-auth-file=tokens",
                "--tls-cert-file=api.crt", "--tls-private-key-file=api.key", f"--service-account-issuer={ADDRESS}",
                "--service-account-key-file=api.key", "--service-account-signing-key-file=api.key"),
    ):
        until("the API server is ready", lambda: attempt("kubectl", "get", "--raw=/readyz").returncode == 0)
        with serving("kube-controller-manager", "--kubeconfig=kubeconfig", "--leader-elect=false", "--secure-port=0",
                     f"--controllers={CONTROLLERS}"):
            until("pods can be created", lambda: api("serviceaccounts")["items"])
            yield


def api(path, method="GET", body=None, group="api/v1"):
    """Sends a request about the default namespace. kubectl costs too much CPU time for polling."""
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    request = urllib.request.Request(
        f"{ADDRESS}/{group}/namespaces/default/{path}", body and json.dumps(body).encode(),
        {"Authorization": f"Bearer {TOKEN}", "Content-Type": kind}, method=method)
    with urllib.request.urlopen(request, timeout=60, context=ssl.create_default_context(cafile="api.crt")) as answer:
        return json.load(answer)
