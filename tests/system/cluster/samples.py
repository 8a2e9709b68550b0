"""Makes tests/data/samples/metadata-VERSION: a controller's log, and what Kafka's tools say of it."""

import shutil

from system.cluster.admin import BROKER, TOPIC, checked
from system.cluster.cluster import Cluster, Layout
from system.support import lib
from system.support.protocol import ask

AUTHORIZER = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
)
SNAPSHOTS = "metadata.log.max.record.bytes.between.snapshots=4096"
TOOLS = {
    "topics.txt": "topics --describe",
    "features.txt": "features describe",
    "brokers.txt": "cluster list-endpoints --include-fenced-brokers",
}


def make(work, version):
    layout = Layout(
        controller_settings=(*AUTHORIZER, SNAPSHOTS, "metadata.max.idle.interval.ms=3000"),
        broker_settings=AUTHORIZER,
        environment={"KAFKA_VERSION": version},
    )
    with Cluster(work, None, layout) as cluster:
        change(cluster.start(), version)
        out = lib.ROOT / "tests" / "data" / "samples" / f"metadata-{version}"
        shutil.rmtree(out, ignore_errors=True)
        out.mkdir()
        for name, line in TOOLS.items():
            tool, *rest = line.split()
            server = ["--bootstrap-server", cluster.brokers[0].address]
            arguments = [*rest, *server] if tool == "cluster" else [*server, *rest]
            (out / name).write_text(cluster.script(tool, *arguments))
        controller = cluster.controllers[0]
        controller.stop()
        unwanted = shutil.ignore_patterns(".lock", "*.index", "*.timeindex", "*.snapshot")
        shutil.copytree(controller.data, out / "data", ignore=unwanted)


def change(cluster, version):
    """Creates, moves, deletes and fences."""
    admin = cluster.admin
    admin.create_topic("orders", [[1, 2], [2, 1], [1, 2]], {"min.insync.replicas": 2})
    admin.create_topic("moved", [[1], [1]], {"cleanup.policy": "compact"})
    admin.create_topic("again", [[1]], {"retention.ms": 1000})
    admin.create_topic("deleted", [[2]])
    admin.create_topic("offline", [[2]])
    admin.create_topic("moving", [[1]])
    admin.move("moved", [[2, 1], [1]])
    admin.elect("moved")
    admin.delete_topic("deleted")
    admin.delete_topic("again")
    admin.create_topic("again", [[2, 1], [1, 2]])
    admin.configure(TOPIC, "orders", {"retention.ms": 86_400_000})
    admin.configure(BROKER, "", {"log.retention.ms": 172_800_000})
    is_new = version != "4.3.1"
    for host in ["*", "10.1.2.3", *(["10.0.0.0/8", "2001:db8::/32"] if is_new else [])]:
        acl = {"ResourceType": TOPIC, "ResourceName": "orders", "Principal": "User:alice"}
        acl |= {"Host": host, "Operation": 3, "PermissionType": 3}
        checked(admin.ask("CreateAcls", 3, Creations=[acl]).Results[0])
    if is_new:
        unregister_a_controller(cluster)
    cluster.brokers[1].kill()
    lib.wait_until(lambda: not admin.is_unfenced(2), "broker 2 to be fenced")
    admin.reassign("moving", [[2]])


def unregister_a_controller(cluster):
    """Registers a controller that does not exist and removes it, for a record of type 29."""
    address = cluster.controllers[0].address
    listener = {"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 1}
    feature = {"Name": "metadata.version", "MinSupportedVersion": 7, "MaxSupportedVersion": 33}
    fields = {"IncarnationId": bytes(range(16)), "Listeners": [listener], "Features": [feature]}
    checked(ask(address, "ControllerRegistration", 0, ControllerId=101, **fields))
    checked(ask(address, "UnregisterController", 0, ControllerId=101))
