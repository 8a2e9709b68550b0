"""The key and trust stores of a broker's own connections change while it runs."""

import subprocess
import time

from system.cluster.admin import BROKER
from system.cluster.cases import NOTHING, case
from system.cluster.observing import metrics, serve_http
from system.support import lib

LISTENERS = ("CONTROLLER", "SSL")


def issue(folder, name, days):
    """A self-signed certificate. Returns the key store, and the trust store that accepts it."""
    folder.mkdir(parents=True, exist_ok=True)
    keys, trusted = folder / f"{name}.pem", folder / f"{name}.crt"
    request = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days {days}"
    request += f" -subj /CN={name} -addext subjectAltName=IP:127.0.0.1"
    command = ["openssl", *request.split(), "-keyout", keys, "-out", trusted]
    subprocess.run(command, check=True, capture_output=True)
    keys.write_text(keys.read_text() + trusted.read_text())
    return keys, trusted


def settings(keys, trusted):
    return (
        "listener.security.protocol.map=CONTROLLER:SSL,SSL:SSL,PLAINTEXT:PLAINTEXT",
        "controller.listener.names=CONTROLLER",
        "ssl.client.auth=required",
        "ssl.keystore.type=PEM",
        "ssl.truststore.type=PEM",
        f"ssl.keystore.location={keys}",
        f"ssl.truststore.location={trusted}",
    )


def broker(cluster, stores):
    node = cluster.uringlog()
    listeners = f"listeners=PLAINTEXT://{node.address},SSL://127.0.0.1:{node.port + 1}"
    lines = (*settings(*stores), listeners, "inter.broker.listener.name=SSL")
    return serve_http(node.configure_by_file(lines))


def replace(stores, sources):
    for store, source in zip(stores, sources, strict=True):
        store.write_text(source.read_text())


def days_left(node):
    name = 'uringlog_certificate_expiry_timestamp_seconds{{listener="{}"}}'
    return {round((metrics(node)[name.format(it)] - time.time()) / 86400) for it in LISTENERS}


def check_reach(cluster, node, days, stores, of_controller):
    """A restarted controller and a new leader know only the new certificate."""
    lib.wait_until(lambda: days_left(node) == {days}, "the new expiry")
    controller, admin = cluster.controllers[0], cluster.admin.through(node.address)
    controller.kill()
    replace(of_controller, stores)
    controller.start()
    leader, topic = broker(cluster, stores), f"after-{days}"
    lib.wait_until(lambda: admin.is_unfenced(leader.id), "new metadata")
    admin.create_topic(topic, [[leader.id]])
    admin.move(topic, [[leader.id, node.id]])
    leader.kill()


@case(needs=NOTHING)
def new_stores_are_used_towards_controllers_and_leaders(cluster):
    folder = cluster.work / "stores"
    of_controller, of_node = issue(folder, "first", 100), (folder / "keys", folder / "trusted")
    replace(of_node, of_controller)
    with cluster.another("renewal", brokers=0, controller_settings=settings(*of_controller)) as own:
        node = broker(own.start(), of_node)
        admin = own.admin.through(node.address)
        assert days_left(node) == {100}
        second = issue(folder, "second", 200)
        replace(of_node, second)
        check_reach(own, node, 200, second, of_controller)

        try:
            missing = {"listener.name.controller.ssl.keystore.location": folder / "missing"}
            admin.configure(BROKER, node.id, missing)
            raise AssertionError("a missing store was accepted")
        except lib.Refused:
            assert days_left(node) == {200}
        third = issue(folder, "third", 300)
        changes = {
            f"listener.name.{listener.lower()}.ssl.{kind}store.location": path
            for listener in LISTENERS
            for kind, path in zip(("key", "trust"), third, strict=True)
        }
        admin.configure(BROKER, node.id, changes)
        check_reach(own, node, 300, third, of_controller)
