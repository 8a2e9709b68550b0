"""JKS, JCEKS and PKCS12 in BER as key stores: passwords, damage, renewal, and several keys."""

import ssl

from system.clients.security.formats import add_key, as_ber, binary
from system.clients.security.peer import CLOSED
from system.clients.security.pki import NAMES
from system.clients.security.tls import SSL, user
from system.clients.security.world import World, ours, until
from system.support.locked import PASSWORD

STORE_PASSWORD, KEY_PASSWORD = "störe-€-secret", "ключ-secret"


def settings(file: str, password: str = PASSWORD, key_password: str = "") -> list[str]:
    lines = [SSL, f"ssl.keystore.location={file}", f"ssl.keystore.password={password}"]
    return [*lines, f"ssl.key.password={key_password}"]


def shows(world: World, name: str, ciphers: str | None = None) -> bool:
    """Whether the server `store` shows this certificate."""
    context = world.context(version=ssl.TLSVersion.TLSv1_2 if ciphers else None)
    context.set_ciphers(ciphers or "DEFAULT")
    with context.wrap_socket(world.tcp("store").socket, server_hostname="localhost") as peer:
        shown = peer.getpeercert(binary_form=True)
    return shown == ssl.PEM_cert_to_DER_cert(world.pki.read(f"{name}.crt"))


@ours
def check_java_key_stores_with_two_passwords(world: World) -> None:
    pki = world.pki
    pki.authority("between", by="ca")
    pki.issue("below", by="between", extensions=NAMES)
    pki.write("below.pem", pki.read("below.pem", "between.crt"))
    own = f"-destkeypass {KEY_PASSWORD}"
    add_key(pki, "below.pem", "own", "own.jks", own, password=STORE_PASSWORD)
    add_key(pki, "rsa.pem", "own", "next.jks", own, password=STORE_PASSWORD)
    add_key(pki, "rsa.pem", "own", "own.jceks", "-destkeypass another")
    with world.serving("store", *settings("own.jceks", PASSWORD, "another")):
        world.expect("JCEKS", shows(world, "rsa"), True)
    whole = binary(pki, "own.jks")
    with world.serving("store", *settings("own.jks", STORE_PASSWORD, KEY_PASSWORD)):
        world.expect("JKS with an intermediate", shows(world, "below"), True)
        pki.write("own.jks", binary(pki, "next.jks")[:-1])
        until("a complaint", lambda: "cut off" in pki.read("store.log"))
        world.expect("a cut file changes nothing", shows(world, "below"), True)
        pki.write("own.jks", binary(pki, "next.jks"))
        until("the new certificate", lambda: shows(world, "rsa"))
    world.refuses(settings("own.jks", STORE_PASSWORD), "ssl.key.password is missing or wrong")
    world.refuses(settings("own.jks", PASSWORD, KEY_PASSWORD), "its password is wrong")
    for content, cause in (
        (whole[: len(whole) // 2], "cut off"),
        (whole[:8] + b"\x7f\xff\xff\xff" + whole[12:], "cut off"),
        (whole.replace(b"\0\3own", b"\0\3owm"), "it is damaged"),
        (whole[:7] + b"\3" + whole[8:], "a version of JKS after 2"),
        (b"\xce\xce\xce\xce\0\0\0\2\0\0\0\1\0\0\0\3\0\1a" + bytes(8), "keytool -delete"),
        (whole + bytes(64 << 20), "it has more than"),
    ):
        pki.write("wrong", content)
        world.refuses(settings("wrong", STORE_PASSWORD, KEY_PASSWORD), cause)


@ours
def check_pkcs12_in_ber(world: World) -> None:
    pki = world.pki
    export = f"openssl pkcs12 -export -in server.pem -passout pass:{PASSWORD}"
    nested = as_ber(pki.run(f"{export} -nomac -certpbe AES-256-CBC"), levels=2)
    for content in (as_ber(pki.run(export)), nested):
        pki.write("ber.p12", content)
        with world.serving("store", *settings("ber.p12")):
            world.expect("BER", shows(world, "server"), True)
    for content in (nested[:-2], b"\x30\x80" * 100_000):
        pki.write("wrong", content)
        world.refuses(settings("wrong"), "cut off or damaged")


@ours
def check_a_password_that_was_read_as_latin_1(world: World) -> None:
    misread = STORE_PASSWORD.encode().decode("latin-1")
    export = "openssl pkcs12 -export -in server.pem -passout stdin"
    world.pki.write("latin.p12", world.pki.run(export, misread.encode()))
    with world.serving("store", *settings("latin.p12", STORE_PASSWORD)):
        world.expect("Kafka's reading of UTF-8", shows(world, "server"), True)


@ours
def check_an_authority_that_is_marked_as_rejected(world: World) -> None:
    mark = "openssl x509 -in {}.crt -addreject {}".format
    marked = world.pki.run(mark("ca", "clientAuth")) + world.pki.run(mark("pinned", "codeSigning"))
    world.pki.write("marked.pem", marked)
    lines = ["ssl.client.auth=required", "ssl.truststore.location=marked.pem"]
    with world.serving("store", *settings("server.pem"), *lines):
        found = [user(world, "store", it) for it in ("server", "pinned")]
    world.expect("only a rejection for TLS counts", found, [CLOSED, "CN=pinned"])
    world.says(world.pki.read("store.log"), '"CN=ca" vouches for nobody', "marked as rejected")


@ours
def check_the_choice_among_several_keys(world: World) -> None:
    pki = world.pki
    pki.write("keys.pem", pki.read("expired.pem", "server.pem", "rsa.pem"))
    with world.serving("store", *settings("keys.pem"), "uringlog.allow.less.security=true"):
        world.expect("not the expired one", shows(world, "server"), True)
        world.expect("what the client can verify", shows(world, "rsa", "aRSA+AESGCM"), True)
    pki.write("wrong", pki.read("server.key") * 101 + pki.read("server.crt"))
    world.refuses(settings("wrong"), "more than 100 private keys")
    # Java tries the aliases in the order p, a, b. The server doesn't name the issuer of p.
    pki.authority("foreign")
    pki.issue("p", "/OU=Ops/CN=p", by="foreign")
    pki.issue("a", "/OU=Ops/CN=a")
    pki.issue("b", "/CN=no rule matches")
    for name in "bpa":
        add_key(pki, f"{name}.pem", name, "client.p12")
    lines = ["security.protocol=SSL", "ssl.truststore.location=ca.crt"]
    client = pki.write("keys.properties", "\n".join(lines + settings("client.p12")[1:3]))
    options = "--bootstrap", world.address("MUTUAL"), "--command-config", client
    world.expect("a command's key", world.uringlog("topic", "list", *options)[0], 0)
