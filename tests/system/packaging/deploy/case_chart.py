"""The chart's templates and values, without pods."""

import itertools
import json
import re
import textwrap
import tomllib
from pathlib import Path

from .commands import PACKAGING, refused, run
from .control_plane import control_plane
from .podman import VERSION

CHART = PACKAGING / "helm/uringlog"
TEMPLATE = ("helm", "template", "kafka", CHART)
EXTRAS = {
    "affinity": {"nodeAffinity": {}},
    "nodeSelector": {"disk": "true"},
    "tolerations": [{"key": "storage", "operator": "Exists"}],
    "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {}}],
    "priorityClassName": "high",
    "podAnnotations": {"note": "a: b\n# {{ c }}"},
    "podLabels": {"team": "1", "app.kubernetes.io/name": "other"},
    "env": [{"name": "TZ", "value": "UTC"}],
    "volumes": [{"name": "token", "secret": {"secretName": "token"}}],
    "volumeMounts": [{"name": "token", "mountPath": "/token"}],
    "storage": {"className": "fast"},
    "podSecurityContext": None,
    "resources": None,
    "config": None,
    "replicas": 1,
}


def case_manifests_are_valid_and_restricted(_):
    everything = {"broker": EXTRAS, "controller": EXTRAS, "imagePullSecrets": [{"name": "a"}]}
    Path("extras.json").write_text(json.dumps(everything))
    assert f"\nversion: {VERSION}\n" in run("helm", "show", "chart", CHART)
    with control_plane():
        run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted")
        for mode, secret, extras in itertools.product(("standalone", "cluster"), ("", "tls"), ([], ["-fextras.json"])):
            values = [f"--set=mode={mode},tls.secretName={secret}", *extras]
            run("helm", "lint", "--strict", CHART, *values)
            run("kubectl", "create", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f-",
                stdin=run(*TEMPLATE, *values))


def case_cluster_id_is_stable(_):
    def ids(*options):
        text = run(*TEMPLATE, "--set=mode=cluster", *options)
        return set(re.findall(r'cluster.id.*"([\w-]{22})"', text, re.IGNORECASE))

    assert run(*TEMPLATE, "--set=mode=cluster") == run(*TEMPLATE, "--set=mode=cluster", "--is-upgrade")
    # Installed clusters depend on this value.
    assert ids() == ids("--set=broker.replicas=5") == {"4b7d08d07e54b43dddea0A"}
    assert ids().isdisjoint(ids("--namespace=other"))
    assert ids("--set=clusterId=4L6g3nShT-eMCtK--X86sw") == {"4L6g3nShT-eMCtK--X86sw"}


def case_settings_keep_their_values(binary):
    text = 'é\\, "b" #<c>\nd'
    config = {"log.retention.ms": 6048000000, "auto.create.topics.enable": False, "broker.rack": text}
    rendered = run(*TEMPLATE, "--show-only=templates/configmaps.yaml", f"--set-json=broker.config={json.dumps(config)}")
    file = textwrap.dedent(re.search(r"uringlog.toml: \|\n((    .*\n)*)", rendered)[1])
    assert [tomllib.loads(file)[it] for it in config] == ["6048000000", "false", text]
    Path("rendered.toml").write_text(file)
    run(binary, "config", "check", "rendered.toml")


def case_wrong_values_are_named(_):
    for value, reason in {
        "mode=clustered": "/mode",
        "broker.replica=3": "'replica'",
        "broker.replicas=0": "/broker/replicas",
        "controller.replicas=2": "/controller/replicas",
        "clusterId=mine": "/clusterId",
        "broker.storage.size=20GB": "/broker/storage/size",
        "broker.seccompProfile.type=Localhost": "localhostProfile",
        "broker.config.log.retention.hours=1": "/broker/config/log",
        r"broker.config.log\.retention\.ms=9223372036854775807": "log.retention.ms",
        r"broker.config.log\.dirs=/tmp": "the chart sets log.dirs",
        r"controller.config.node\.id=1": "the chart sets node.id",
        "tls.clientAuth=required": "needs tls.secretName",
    }.items():
        refused(reason, *TEMPLATE, "--set=mode=cluster", f"--set={value}")
    for name in ("a" * 42, "a.b", "1a"):
        refused("release's name", "helm", "template", name, CHART)
