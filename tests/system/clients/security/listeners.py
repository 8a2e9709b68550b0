"""Several listeners, and the settings that can't be served."""

from system.clients.security.world import BEARER, PLAIN, ours, until
from system.support import raw

SASL = "listeners=SASL_PLAINTEXT://127.0.0.1:0"


def check_a_client_sees_its_own_listener(world):
    for name, connect in (("OPEN", world.tcp), ("OTHER", world.tcp), ("TLS", world.tls)):
        peer = connect(name)
        coordinator = until("a coordinator", lambda it=peer: raw.coordinator(it, "g"))
        told = [*raw.brokers(peer), coordinator, peer.cluster()]
        world.expect(f"addresses on {name}", told, [world.address(name)] * 3)


@ours
def check_listeners_that_cannot_be(world):
    protocols = "listener.security.protocol.map=A:PLAINTEXT,B:PLAINTEXT"
    a, b = "A://127.0.0.1:0", "B://127.0.0.1:0"
    port = world.ports["CONTROLLER"]
    for listened, told, cause in (
        (f"A://127.0.0.1:{port},B://127.0.0.2:{port}", "", "A and B both have port"),
        (f"{a},a://127.0.0.1:0", "", "A stands twice"),
        (f"{a},SSL://127.0.0.1:0", "", "listener.security.protocol.map"),
        (f"{a},{b}", f"{a},B://0.0.0.0:1", "every interface"),
        (f"{a},{b}", f"A://0.0.0.0:1,{b}", "every interface"),
        (f"{a},{b}", a, "advertised.listeners lacks B"),
        (a, f"{a},{b}", "names B"),
    ):
        world.refuses([protocols, f"listeners={listened}", f"advertised.listeners={told}"], cause)


@ours
def check_logins_that_cannot_be(world):
    own = "listener.name.sasl_plaintext"
    for mechanisms, line, cause in (
        ("", "", "SCRAM-SHA-512"),
        ("GSSAPI,PLAIN", "", 'no "GSSAPI"'),
        ("PLAIN", f"sasl.jaas.config={PLAIN}", "PLAIN has no users"),
        ("PLAIN", f"{own}.plain.sasl.jaas.config={PLAIN[:-1]}", "semicolon"),
        ("PLAIN", f"{own}.plain.sasl.jaas.config=my.{PLAIN}", "plugins"),
        ("PLAIN", f"{own}.plain.sasl.server.callback.handler.class=my.Ldap", "plugins"),
        ("OAUTHBEARER", "", "unsigned tokens"),
        ("OAUTHBEARER", "sasl.oauthbearer.jwks.endpoint.url=file:ca.crt", "no JWKS"),
        ("OAUTHBEARER", f"{own}.oauthbearer.sasl.jaas.config={BEARER} oauth.x=y;", "not be obeyed"),
        ("SCRAM-SHA-512", "listener.name.slip.ssl.client.auth=required", "no listener"),
        ("SCRAM-SHA-512", f"{own}.ssl.client.aut=required", "ssl.client.auth?"),
        ("SCRAM-SHA-512", "max.connections.per.ip.overrides=127.0.0.1", "HOST:NUMBER"),
    ):
        world.refuses([SASL, f"sasl.enabled.mechanisms={mechanisms}", line], cause)


@ours
def check_an_option_moves_a_listener_and_leaves_its_lock(world):
    file = world.pki.write("moved", f"{SASL}\nsasl.enabled.mechanisms=SCRAM-SHA-256")
    _, text = world.uringlog("config", "check", file, URINGLOG_LISTEN="localhost:1")
    world.says(text, "localhost:1 (SASL_PLAINTEXT)")
    _, text = world.uringlog("config", "check", "--set", "ssl.keystore.location=server.pem")
    world.says(text, "no effect without an SSL")
