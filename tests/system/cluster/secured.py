"""The settings of a cluster with TLS, SASL and an authorizer on every listener."""

import contextlib

from system.cluster.admin import TOPIC, checked, patiently
from system.cluster.cluster import Layout
from system.support import locked

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
# The first two are super users.
USERS = ("broker", locked.USER, "guest")
GROUP, CLUSTER, TRANSACTIONAL_ID = 3, 4, 5
READ, WRITE, CLUSTER_ACTION = 3, 4, 9
LITERAL, ALLOW = 3, 3


@contextlib.contextmanager
def certificates(folder, hosts=()):
    """Meanwhile every connection of this process logs in."""
    locked.turn_on(folder, hosts=hosts)
    try:
        both = (folder / "key.pem").read_text() + (folder / "cert.pem").read_text()
        (folder / "both.pem").write_text(both)
        yield
    finally:
        locked.turn_off()


def login(module, user):
    return f'{module} required username="{user}" password="{locked.PASSWORD}"'


def common_settings(user="broker"):
    """Controllers are reached with PLAIN, because SCRAM's secrets are in their log."""
    known = " ".join(f'user_{it}="{locked.PASSWORD}"' for it in USERS)
    return (
        "listener.security.protocol.map=CONTROLLER:SASL_SSL,SASL_SSL:SASL_SSL",
        "controller.listener.names=CONTROLLER",
        "ssl.keystore.type=PEM",
        f"ssl.keystore.location={locked.path('both.pem')}",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={locked.path('cert.pem')}",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.sasl.enabled.mechanisms=PLAIN",
        f"listener.name.controller.plain.sasl.jaas.config={login(PLAIN, user)} {known};",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        f"super.users=User:broker;User:{locked.USER}",
    )


def broker_settings(user="broker", controller_user=None):
    scram = f"listener.name.sasl_ssl.{locked.MECHANISM.lower()}.sasl.jaas.config"
    return (
        *common_settings(controller_user or user),
        "listeners=SASL_SSL://{address}",
        "advertised.listeners=SASL_SSL://{address}",
        "inter.broker.listener.name=SASL_SSL",
        f"sasl.enabled.mechanisms={locked.MECHANISM}",
        f"sasl.mechanism.inter.broker.protocol={locked.MECHANISM}",
        f"{scram}={login(locked.MODULE, user)};",
    )


def secure(layout: Layout):
    users = [f"-S {locked.MECHANISM}=[name={it},password={locked.PASSWORD}]" for it in USERS]
    layout.environment["KAFKA_FORMAT"] = " ".join(users)
    layout.controller_settings += common_settings()
    layout.broker_settings += broker_settings()
    layout.uringlog_properties += broker_settings()
    return layout


def allow_guest(admin, kind, name, operation):
    acl = {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": LITERAL}
    acl |= {"Principal": "User:guest", "Host": "*", "Operation": operation, "PermissionType": ALLOW}
    patiently(lambda: checked(admin.ask("CreateAcls", 3, Creations=[acl]).Results[0]))


def allow_guest_as_client(admin):
    for kind, operation in (
        (TOPIC, READ),
        (TOPIC, WRITE),
        (GROUP, READ),
        (TRANSACTIONAL_ID, WRITE),
    ):
        allow_guest(admin, kind, "*", operation)
