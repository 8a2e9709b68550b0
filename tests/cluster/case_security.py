"""A cluster with TLS, SASL and an authorizer on every listener."""

import lib
import locked
import raw
from admin import TOPIC, checked, fetch_request
from cases import NOTHING, case
from protocol import exchange
from readers import values_at

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
READ, ALLOW, TOPIC_AUTHORIZATION_FAILED = 3, 3, 29
USERS = ("broker", locked.USER, "guest")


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


def broker_settings(user="broker"):
    scram = f"listener.name.sasl_ssl.{locked.MECHANISM.lower()}.sasl.jaas.config"
    return (
        *common_settings(user),
        "listeners=SASL_SSL://127.0.0.1:{port}",
        "advertised.listeners=SASL_SSL://127.0.0.1:{port}",
        "inter.broker.listener.name=SASL_SSL",
        f"sasl.enabled.mechanisms={locked.MECHANISM}",
        f"sasl.mechanism.inter.broker.protocol={locked.MECHANISM}",
        f"{scram}={login(locked.MODULE, user)};",
    )


@case(needs=NOTHING)
def it_follows_over_sasl_ssl_and_obeys_the_acls(cluster):
    folder = cluster.work / "lock"
    locked.turn_on(folder)
    try:
        both = (folder / "key.pem").read_text() + (folder / "cert.pem").read_text()
        (folder / "both.pem").write_text(both)
        users = [f"-S {locked.MECHANISM}=[name={it},password={locked.PASSWORD}]" for it in USERS]
        with cluster.another(
            "locked",
            brokers=1,
            controller_settings=common_settings(),
            broker_settings=broker_settings(),
            environment={"KAFKA_FORMAT": " ".join(users)},
        ) as secured:
            check_rights(secured.start())
    finally:
        locked.turn_off()


def node_of(cluster, user, without=()):
    """Passwords are refused on the command line, so this node has a server.properties."""
    node = cluster.uringlog(listen=None, join=None)
    roles = ("process.roles=broker", f"controller.quorum.bootstrap.servers={cluster.quorum}")
    node.flags["config"] = file = cluster.work / f"{user}.properties"
    lines = [it for it in roles + broker_settings(user) if not it.startswith(without)]
    file.write_text("\n".join(lines).replace("{port}", str(node.port)))
    return node


def check_rights(cluster):
    # No ACL exists yet, so only the controller knows that it has an authorizer.
    unguarded = node_of(cluster, "broker", without=("authorizer.", "super.users"))
    assert "has an authorizer" in unguarded.refusal()

    node = node_of(cluster, "broker").start()
    topic = cluster.topic([[1, node.id]])
    cluster.admin.produce(topic, 0, [b"secret"])
    cluster.wait_until_equal(topic, node)
    assert values_at(node, topic, 1) == [b"secret"]
    guest = raw.Connection(node.address, user="guest")

    def read(**more):
        answer = exchange(guest, "Fetch", 12, **fetch_request(topic, 0, 0), **more)
        return answer.Responses[0].Partitions[0]

    assert read().ErrorCode == TOPIC_AUTHORIZATION_FAILED
    # The controller decides on a forwarded request by the client's principal.
    deleted = exchange(guest, "DeleteTopics", 5, TopicNames=[topic], TimeoutMs=30_000)
    assert deleted.Responses[0].ErrorCode == TOPIC_AUTHORIZATION_FAILED
    acl = {"ResourceType": TOPIC, "ResourceName": topic, "Principal": "User:guest", "Host": "*"}
    acl |= {"Operation": READ, "PermissionType": ALLOW}
    checked(cluster.admin.through(node.address).ask("CreateAcls", 3, Creations=[acl]).Results[0])
    lib.wait_until(lambda: b"secret" in (read().Records or b""), "the ACL to take effect")
    assert read(ReplicaId=1).ErrorCode == TOPIC_AUTHORIZATION_FAILED

    stranger = node_of(cluster, "guest").launch()
    stranger.wait_to_say("CLUSTER_ACTION")
    assert stranger.id not in cluster.admin.brokers()
    for it in (node, stranger):
        assert locked.PASSWORD not in it.said()
