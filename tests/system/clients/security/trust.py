"""A table of trust stores and client certificates: who gets in, and as which principal."""

import contextlib
from collections.abc import Iterator

from system.clients.security import kinds
from system.clients.security.formats import (
    FEW_ITERATIONS,
    add_key,
    as_ber,
    binary,
    keytool,
)
from system.clients.security.peer import CLOSED
from system.clients.security.pki import LEAF, Pki
from system.clients.security.tls import SSL, VERSIONS, user
from system.clients.security.world import World, ours, until
from system.support import lib, server
from system.support.locked import PASSWORD

AUTHORITY = "basicConstraints=critical,CA:TRUE"

# The server's certificate is issued by `ca`, that of a client by `clients`, unless it says so here.
CLIENTS = {
    "ada": {},
    "zoe": {"subject": "/CN=Zoë"},
    "version1": {"extensions": ""},
    "signs": {"extensions": "keyUsage=digitalSignature\nnsCertType=client"},
    "agrees": {"extensions": "keyUsage=keyAgreement"},
    "nsserver": {"extensions": "nsCertType=server"},
    "sibling": {"by": "ca"},
    "single": {"by": None, "extensions": "keyUsage=keyAgreement"},
    "ofsingle": {"by": "single"},
    "ofmiddle": {"by": "middle"},
    "ofbadroot": {"by": "badroot"},
    "ofbadmiddle": {"by": "badmiddle"},
    "ofpolicy": {"by": "policy"},
}
OF_CLIENTS = {it: f"CN={it}" for it in ("ada", "version1", "signs", "ofmiddle")} | {"zoe": "CN=Zoë"}
OWN = {"server": "CN=localhost"}

# Listener: its trust store, and the principals of those who get in. All others are refused.
TABLE = {
    "PEM": ("several.pem", OF_CLIENTS | {"single": "CN=single"}),
    "PEMKEY": ("chain.pem", OWN | {"sibling": "CN=sibling"}),
    "IMPORTED": ("imported.p12", OF_CLIENTS),
    "CHAIN": ("chain.p12", OWN),
    "SHARED": ("shared.p12", OWN | OF_CLIENTS),
    "TWOKEYS": ("two.p12", OWN | {"ada": "CN=ada"}),
    "BER": ("ber.p12", OWN | OF_CLIENTS),
    "JKSCHAIN": ("chain.jks", OWN),
    "JKSSHARED": ("shared.jks", OWN | OF_CLIENTS),
    "JKSOPEN": ("nopassword.jks", OWN | OF_CLIENTS),
    "JKSCAPITALS": ("nopassword-capitals.jks", OWN),
    "JKSASPKCS": ("jks.p12", OWN),
    "PKCSASJKS": ("pkcs12.jks", OWN),
    "JCEKS": ("chain.jceks", OWN),
    "OPENSSL": ("uses.pem", OF_CLIENTS),
    "RULES": ("clients.crt", {it: it for it in OF_CLIENTS if it != "zoe"}),
}
# Kafka starts with these and refuses every client. uringlog does not start.
WITHOUT_TRUST = {"BARE": ("bare.p12", {}), "PLAINKEY": ("plainkey.p12", {})}


def make_certificates(pki: Pki) -> None:
    pki.authority("clients")
    pki.authority("middle", by="clients")
    pki.issue("badroot", by=None, extensions=f"{AUTHORITY}\nkeyUsage=digitalSignature")
    pki.issue("badmiddle", by="clients", extensions=f"{AUTHORITY}\nkeyUsage=digitalSignature")
    policy = f"{AUTHORITY}\npolicyConstraints=requireExplicitPolicy:0"
    pki.issue("policy", by="clients", extensions=policy)
    for name, choices in CLIENTS.items():
        choices = {"by": "clients", "extensions": LEAF} | choices
        pki.issue(name, **choices)
        if choices["by"] in ("middle", "badmiddle", "policy"):
            pki.write(f"{name}.pem", pki.read(f"{name}.pem", f"{choices['by']}.crt"))


def make_stores(pki: Pki) -> None:
    pki.write("several.pem", pki.read("clients.crt", "single.crt", "badroot.crt"))
    pki.write("chain.pem", pki.read("server.pem", "ca.crt"))
    export = f"openssl pkcs12 -export -passout pass:{PASSWORD}"
    for store in ("chain", "shared", "two"):
        pki.run(f"{export} -in chain.pem -out {store}.p12")
    pki.run(f"{export} -in chain.pem -keypbe NONE -out plainkey.p12")
    pki.run(f"{export} -in clients.crt -nokeys -out bare.p12")
    pki.write("ada-chain.pem", pki.read("ada.pem", "clients.crt"))
    for store in ("imported", "shared"):
        words = f"-importcert -alias clients -file clients.crt -keystore {store}.p12"
        keytool(pki, f"{FEW_ITERATIONS} {words}")
    add_key(pki, "ada-chain.pem", "ada", "two.p12")
    pki.write("ber.p12", as_ber(binary(pki, "shared.p12")))
    pki.run("openssl x509 -in clients.crt -addtrust clientAuth -out uses.pem")
    add_key(pki, "chain.pem", "server", "chain.jks")
    add_key(pki, "chain.pem", "server", "chain.jceks")
    pki.write("jks.p12", binary(pki, "chain.jks"))
    pki.write("pkcs12.jks", binary(pki, "chain.p12"))
    pki.write("shared.jks", binary(pki, "chain.jks"))
    keytool(pki, "-importcert -alias imported -file clients.crt -keystore shared.jks")
    shared = binary(pki, "shared.jks")
    pki.write("nopassword.jks", shared)
    pki.write("nopassword-capitals.jks", shared.replace(b"imported", b"IMPORTED"))


def store_settings(world: World, prefix: str, file: str) -> list[str]:
    kind = {"p12": "PKCS12", "jks": "JKS", "jceks": "JCEKS"}.get(file.split(".")[-1], "PEM")
    lines = [f"{prefix}.location={world.folder / file}", f"{prefix}.type={kind}"]
    return lines + [f"{prefix}.password={PASSWORD}"] * (kind != "PEM" and "nopassword" not in file)


@contextlib.contextmanager
def serving(world: World, stores: dict[str, str]) -> Iterator[None]:
    """A broker with a listener for each trust store."""
    protocols = {"INNER": "PLAINTEXT"} | dict.fromkeys(stores, "SSL") | {"QUORUM": "PLAINTEXT"}
    world.ports |= {name: lib.free_port(1) for name in protocols}
    listeners = [f"{name}://{world.address(name)}" for name in protocols]
    lines = [
        "listeners=" + ",".join(listeners),
        "advertised.listeners=" + ",".join(listeners[:-1]),
        "listener.security.protocol.map=" + ",".join(map(":".join, protocols.items())),
        "controller.listener.names=QUORUM",
        f"controller.quorum.bootstrap.servers={world.address('QUORUM')}",
        "inter.broker.listener.name=INNER",
        "ssl.client.auth=required",
        r"listener.name.rules.ssl.principal.mapping.rules=RULE:^CN=([\\w-.]+)$/$1/",
        r"listener.name.many.ssl.principal.mapping.rules=RULE:\\QCN=\\E\\p{Lower}|.*/<$0>/",
        *store_settings(world, "ssl.keystore", "server.pem"),
        *store_settings(world, "listener.name.shared.ssl.keystore", "shared.p12"),
        *store_settings(world, "listener.name.jksshared.ssl.keystore", "shared.jks"),
    ]
    for name, file in stores.items():
        lines += store_settings(world, f"listener.name.{name.lower()}.ssl.truststore", file)
    with contextlib.ExitStack() as stack:
        if world.is_kafka:
            kafka = server.StockKafka(world.folder / "trusting-kafka", 1, lines)
            kafka.port = world.ports["INNER"]
            stack.callback(kafka.kill)
            kafka.start()
        else:
            stack.enter_context(world.serving("trusting", *lines))
        yield


def check_trust_stores_against_client_certificates(world: World) -> None:
    make_certificates(world.pki)
    make_stores(world.pki)
    kinds.make(world.pki)
    table = TABLE | (WITHOUT_TRUST if world.is_kafka else {})
    stores = {name: row[0] for name, row in table.items()}
    with serving(world, stores | {"KINDS": "kinds.pem", "MANY": "many.pem"}):
        expect_kinds_of_certificates(world)
        for row, (listener, (file, admitted)) in enumerate(table.items()):
            for version in world.sample(VERSIONS, row):
                found = {it: user(world, listener, it, version) for it in (*CLIENTS, *OWN, None)}
                found = {name: it for name, it in found.items() if it != CLOSED}
                world.expect(f"who gets in with {file} and {version.name}", found, admitted)
    if not world.is_kafka:
        expect_causes_and_remedies(world)


def expect_kinds_of_certificates(world: World) -> None:
    for row, (name, kind) in enumerate(kinds.KINDS.items()):
        # The versions differ in how the client's key signs, and share the check of the chain.
        for version in VERSIONS if "key" in kind.choices else world.sample(VERSIONS, row):
            admitted = kinds.admitted(world.is_kafka, version)
            found = user(world, "KINDS", name, version)
            world.expect(f"{name} with {version.name}", found, admitted.get(name, CLOSED))
    found = [user(world, "MANY", "catrue", it) for it in VERSIONS]
    # Java replaces every match, the empty one at the end too.
    mapped = "<CN=c><atrue><>"
    world.expect("a large trust store", found, [mapped] * 2, kafka=[CLOSED, mapped])
    if not world.is_kafka:
        expect_cause(world, "signsonlycertificates", "keyUsage lacks digitalSignature")
        for name, kind in kinds.KINDS.items():
            if kind.cause:
                expect_cause(world, name, f'"CN={name}" {kind.cause}')


def expect_cause(world: World, name: str, words: str) -> None:
    """The log takes only so many refusals a second, so the client tries until its own is there."""

    def is_logged() -> bool:
        user(world, "KINDS", name, VERSIONS[-1])
        return words in world.pki.read("trusting.log")

    until(f"{words!r} in the log", is_logged)


def expect_causes_and_remedies(world: World) -> None:
    world.says(
        world.pki.read("trusting.log"),
        '"CN=ca" vouches for nobody: it is no trusted entry',
        '"CN=badroot" vouches for nobody: its keyUsage lacks keyCertSign',
        *kinds.warnings_at_the_start(),
    )
    for file, _ in WITHOUT_TRUST.values():
        lines = [SSL, "ssl.keystore.location=server.pem", "ssl.client.auth=required"]
        lines += store_settings(world, "ssl.truststore", file)
        world.refuses(lines, "none of its certificates is a trusted entry", "keytool -importcert")
    # The commands trust a server by the same rules. RENEWED has another certificate of `ca`.
    lines = ["security.protocol=SSL", *store_settings(world, "ssl.truststore", "chain.p12")]
    client = world.pki.write("chain.properties", "\n".join(lines))
    for listener, words in (("TLS", "healthy"), ("RENEWED", "must be a trusted entry")):
        options = "--bootstrap", world.address(listener), "--command-config", client
        world.says(world.uringlog("health", *options)[1], words)


@ours
def check_trust_that_was_withdrawn_does_not_return_when_its_file_is_lost(world: World) -> None:
    lines = [SSL, "ssl.keystore.location=server.pem", "ssl.client.auth=required"]
    lines += ["ssl.truststore.location=trusted.pem"]
    narrow = world.pki.write("narrow.pem", world.pki.read("ca.crt"))
    with world.serving("lost", *lines):
        name = "listener.name.ssl.ssl.truststore.location"
        world.expect("withdrawn", world.tls("lost", "pinned").configure(name, narrow), 0)
    narrow.unlink()
    status, text = world.uringlog("serve", "--config", "lost.properties", "--dir", "lost/data")
    world.expect("a start without the file", status, 1)
    world.says(text, "narrow.pem", "replaced at run time")
    world.pki.write("narrow.pem", world.pki.read("ca.crt"))
    with world.serving("lost", *lines):
        world.expect("with the file", user(world, "lost", "server"), "CN=localhost")
