"""TLS: stores, versions, client certificates, renewal, and the bytes that go through it."""

import contextlib
import random
import signal
import ssl
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.clients.security.formats import keytool
from system.clients.security.peer import CLOSED, Peer, outcome
from system.clients.security.pki import NAMES
from system.clients.security.world import WAIT_S, ours, record, until
from system.support import lib, raw
from system.support.locked import PASSWORD

SSL = "listeners=SSL://127.0.0.1:0"
VERSIONS = ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3


def user(world, *choices):
    return outcome(lambda: world.tls(*choices).user())


def shows(world, name):
    shown = world.tls("RENEWED").socket.getpeercert(binary_form=True)
    return shown == ssl.PEM_cert_to_DER_cert(world.pki.read(f"{name}.crt"))


@ours
def check_stores_of_every_kind(world):
    pki, secret = world.pki, f"pass:{PASSWORD}"
    pki.authority("middle", by="ca")
    pki.issue("deep", by="middle", extensions=NAMES)
    pki.issue("ed", extensions=NAMES, key="ed25519")
    pki.write("shuffled", "\ufeff" + pki.read("middle.crt", "deep.pem").replace("\n", "\r\n"))
    export = f"openssl pkcs12 -export -in deep.pem -certfile middle.crt -passout {secret} -out"
    pki.run(f"{export} new.p12")
    pki.run(f"{export} old.p12 -legacy")
    encrypt = f"openssl pkcs8 -topk8 -in rsa.key -passout {secret} -out"
    pki.run(f"{encrypt} aes.key")
    pki.run(f"{encrypt} des.key -v1 PBE-SHA1-3DES")
    pki.run("openssl rsa -in rsa.key -traditional -out pkcs1.key")
    keytool(pki, "-genkeypair -keyalg EC -dname CN=localhost -keystore java.p12")
    java = pki.run(f"openssl pkcs12 -in java.p12 -nokeys -passin {secret}").decode()
    pki.write("all.crt", pki.read("ca.crt") + java)
    files = ["shuffled", "ed.pem", "new.p12", "old.p12", "java.p12"]
    stores = [{"keystore.location": it, "keystore.password": PASSWORD} for it in files]
    for key in ("aes.key", "des.key", "pkcs1.key"):
        stores.append(
            {"keystore.location": "rsa.crt", "key.location": key, "key.password": PASSWORD}
        )
    key, chain = (pki.read(it).strip().replace("\n", " \\\n") for it in ("rsa.key", "rsa.crt"))
    stores.append({"keystore.key": key, "keystore.certificate.chain": chain})
    for store in stores:
        with world.serving("store", SSL, *(f"ssl.{name}={it}" for name, it in store.items())):
            world.expect(store, world.tls("store", trusted="all.crt").versions(), 0)


@ours
def check_stores_that_are_wrong(world):
    pki = world.pki
    store = pki.run("openssl pkcs12 -export -in rsa.pem -passout pass:other")
    secret = pki.run("openssl pkcs8 -topk8 -in rsa.key -passout pass:other").decode()
    for content, cause in (
        (b"\xfe\xed\xfe\xed\0\0\0\2", "cut off"),
        (store, "password is wrong"),
        (store[:-9], "damaged"),
        (secret + pki.read("rsa.crt"), "ssl.key.password"),
        (pki.read("next.key", "server.crt"), "does not fit"),
        (pki.read("server.crt"), "no private key"),
        (pki.read("server.key"), "no certificate"),
        (pki.read("server.pem")[:-40], "cut off"),
        (pki.read("expired.pem"), "has expired"),
        ("", "no key or certificate"),
    ):
        pki.write("wrong", content)
        lines = [SSL, "ssl.keystore.location=wrong", f"ssl.keystore.password={PASSWORD}"]
        world.refuses(lines, "bad.properties:2: ssl.keystore.location", cause)
    for line, cause in (
        ("ssl.client.auth=required", "ssl.truststore.location"),
        ("ssl.enabled.protocols=TLSv1.1", "TLSv1.2"),
        ("ssl.cipher.suites=TLS_RSA_WITH_RC4_128_MD5", "TLS_AES_256_GCM_SHA384"),
        ("ssl.cipher.suites=TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", "ECDSA key"),
        ("ssl.principal.mapping.rules=RULE:(?!a).*/b/", "look-around"),
    ):
        world.refuses([SSL, "ssl.keystore.location=server.pem", line], cause)


def check_versions(world):
    warnings.simplefilter("ignore", DeprecationWarning)
    found = [user(world, "TLS", None, it) for it in (ssl.TLSVersion.TLSv1_1, *VERSIONS)]
    world.expect("TLS 1.1 to 1.3", found, [CLOSED, "ANONYMOUS", "ANONYMOUS"])


def check_server_names_that_are_no_dns_names(world):
    def user_asking_for(name, version, certificate="server"):
        context = world.context(certificate, version)
        context.check_hostname = False
        return Peer(context.wrap_socket(world.tcp("TLS").socket, server_hostname=name)).user()

    for name in ("123456789012", "kafka.0", "-odd-"):
        found = [outcome(user_asking_for, name, it) for it in VERSIONS]
        kafka = [CLOSED if name == "-odd-" else "CN=localhost"] * 2
        world.expect(name, found, ["CN=localhost"] * 2, kafka=kafka)
    world.pki.issue("stranger", by=None)
    found = [outcome(user_asking_for, "kafka.0", it, "stranger") for it in VERSIONS]
    world.expect("a stranger", found, [CLOSED] * 2)
    # The server has no use for the first group's key, and asks for a second hello.
    client = f"openssl s_client -connect {world.address('RENEWED')} -servername kafka.0 -tls1_3"
    world.says(world.pki.run(f"{client} -groups ffdhe2048:X25519").decode(), "New, TLSv1.3")


@ours
def check_a_cipher_suite_that_is_missing_among_usable_ones(world):
    cbc, gcm = (f"TLS_ECDHE_ECDSA_WITH_AES_256_{it}_SHA384" for it in ("CBC", "GCM"))
    lines = [SSL, "ssl.keystore.location=server.pem", f"ssl.cipher.suites={cbc}, {gcm}"]
    with world.serving("suites", *lines):
        chosen = world.tls("suites").socket.cipher()[0]
        world.expect("the usable one", chosen, "ECDHE-ECDSA-AES256-GCM-SHA384")
    world.says(world.pki.read("suites.log"), f"{cbc} left out")


def check_the_wrong_protocol(world):
    peer = world.tcp("TLS")
    peer.send(raw.METADATA, 1, raw.array([]))
    world.expect("plain text on a TLS port", peer.rest()[:3], b"", kafka=b"\x15\3\3")
    world.logs("plain text on a TLS port")
    world.expect("TLS on plain ports", [user(world, "OPEN"), user(world, "SASL")], [CLOSED] * 2)
    world.logs("TLS on a plaintext port")


def check_client_certificates(world):
    pki = world.pki
    pki.authority("rogue")
    pki.issue("twin", "/CN=ca", by=None, extensions="basicConstraints=CA:TRUE")
    pki.issue("good", "/OU=Ops/CN=Ada")
    pki.issue("old", extensions="")
    pki.issue("odd", '/DC=org/C=DE/O=A, B/OU=x/OU=y=#"/CN=Zoë /emailAddress=a@b')
    pki.issue("for-servers", extensions="extendedKeyUsage=serverAuth")
    bad = ["expired", "for-servers"]
    for by in ("rogue", "twin", "pinned"):
        pki.issue(f"{by}-3", by=by)
        pki.issue(f"{by}-1", by=by, extensions="")
        bad += [f"{by}-3", f"{by}-1"]
    odd = r"1.2.840.113549.1.9.1=#1603614062,CN=Zoë\ ,OU=y\=\#\",OU=x,O=A\, B,C=DE,DC=org"
    for listener, certificate, expected in (
        ("TLS", "good", "CN=Ada,OU=Ops"),
        ("TLS", "old", "CN=old"),
        ("TLS", "pinned", "CN=pinned"),
        ("TLS", "odd", odd),
        ("MUTUAL", "good", "ada_ops"),
        ("MUTUAL", "old", CLOSED),
        ("MUTUAL", None, CLOSED),
        *(("TLS", it, CLOSED) for it in bad),
    ):
        found = [user(world, listener, certificate, it) for it in VERSIONS]
        world.expect(f"{certificate} on {listener}", found, [expected] * 2)
    world.expect("with SASL the user counts", world.tls("BOTH", "good").plain("bob"), "bob")


def check_renewal_by_request(world):
    name, old = "listener.name.renewed.ssl.keystore.location", world.tls("RENEWED")
    world.expect("a broken file", old.configure(name, world.folder / "ca.key"), 42)
    world.expect("changes nothing", shows(world, "renewed"), True)
    for certificate in ("next", "last"):
        path = world.pki.write("second.pem", world.pki.read(f"{certificate}.pem"))
        world.expect("a new file, then the same path", old.configure(name, path), 0)
        until(certificate, lambda it=certificate: shows(world, it))
    old.configure(name, None)


@ours
def check_renewal_by_itself_under_load(world):
    pki, old = world.pki, world.tls("RENEWED")
    world.topic("renewal")

    def is_served_and_shows(name):
        assert raw.produce(old, "renewal", 0, record())[0] == 0
        return shows(world, name)

    pki.write("renewed.pem", pki.read("last.key", "next.crt"))
    world.logs("RENEWED keeps its certificates")
    world.expect("a key that doesn't fit changes nothing", is_served_and_shows("renewed"), True)
    pki.authority("second")
    pki.issue("newcomer", by="second")
    pki.write("trusted.pem", pki.read("trusted.pem", "second.crt"))
    pki.write("renewed.pem", pki.read("next.pem"))
    world.process.send_signal(signal.SIGHUP)
    until("the new certificate", lambda: is_served_and_shows("next"))
    until("the new authority", lambda: user(world, "TLS", "newcomer") == "CN=newcomer")
    world.expect("complaints", pki.read("main.log").count("keeps its certificates"), 1)
    expiry = world.metric('certificate_expiry_timestamp_seconds{listener="RENEWED"')
    world.expect("days left", round((expiry - time.time()) / 86400), 99)


@ours
def check_trust_that_was_withdrawn_does_not_return_during_a_start(world):
    port = lib.free_port(1)
    lines = [f"listeners=SSL://127.0.0.1:{port}", "ssl.keystore.location=server.pem"]
    lines += ["ssl.client.auth=required", "ssl.truststore.location=trusted.pem"]
    with world.serving("early", *lines):
        name = "listener.name.ssl.ssl.truststore.location"
        world.expect("withdrawn", world.tls("early", "pinned").configure(name, "ca.crt"), 0)
    wrap, end = world.context("pinned").wrap_socket, time.monotonic() + WAIT_S

    def first_client():
        while (peer := outcome(world.tcp, "early")) == CLOSED:
            assert time.monotonic() < end
        return outcome(lambda: Peer(wrap(peer.socket, server_hostname="localhost")).user())

    with ThreadPoolExecutor() as pool:
        first = pool.submit(first_client)
        with world.serving("early", *lines):
            world.expect("as soon as the port is bound", first.result(), CLOSED)
            world.expect("who is still trusted", user(world, "early", "next"), "CN=localhost")


@ours
def check_half_a_handshake_and_half_a_login(world):
    lines = ["ssl.keystore.location=server.pem", "sasl.enabled.mechanisms=SCRAM-SHA-256"]
    lines += ["uringlog.login.timeout.ms=1000", "ssl.enabled.protocols=TLSv1.2"]
    with world.serving("half", "listeners=SASL_SSL://127.0.0.1:0", *lines):
        peers = [world.tcp("half"), world.tcp("half"), world.tls("half")]
        peers[1].socket.sendall(b"\x16\3\1\2\0\1")
        peers[2].handshake("SCRAM-SHA-256")
        world.expect("the one version", peers[2].socket.version(), "TLSv1.2")
        world.expect("closed at the deadline", [it.rest() for it in peers], [b""] * 3)


class Trickle:
    """TLS whose records hold `step` bytes, and leave in pieces of that size."""

    def __init__(self, world, step):
        self.socket, self.step = world.tcp("TLS").socket, step
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = world.context().wrap_bio(self.incoming, self.outgoing, False, "localhost")
        self.pump(self.tls.do_handshake)

    def pump(self, call):
        while True:
            with contextlib.suppress(ssl.SSLWantReadError):
                return call()
            while piece := self.outgoing.read(self.step):
                self.socket.sendall(piece)
            assert self.incoming.write(self.socket.recv(1 << 16))

    def sendall(self, data):
        for at in range(0, len(data), self.step):
            self.tls.write(data[at : at + self.step])

    def recv(self, size):
        return self.pump(lambda: self.tls.read(size))


def check_records_split_anywhere(world):
    world.topic("split")
    for step in (1, 3, 511, 1002, 1024):
        peer = Peer(Trickle(world, step))
        for size in (0, 400, 1100):
            peer.send_records("split", 0, record(bytes(size)))
        world.expect(f"pieces of {step}", [peer.produced()[0] for _ in range(3)], [0] * 3)
    peer.socket.socket.sendall(b"\x17\3\3\0\x20" + bytes(32))
    world.expect("a forged record", outcome(peer.versions), CLOSED)


def check_a_stream_equals_the_plain_one(world):
    """Each partition pulls the connection to its shard while requests are under way.

    Pitfall F6: a file changes while the kernel encrypts it. There is no kTLS here, and so no zero copy.
    """
    world.topic("stream", 2)
    peer, plain = world.tls("BOTH"), world.tcp("OPEN")
    peer.scram()
    batch, count = record(random.Random(1).randbytes(100_000)), world.arguments.records // 200
    for partition in (0, 1):
        for _ in range(count):
            peer.send_records("stream", partition, batch)
        offsets = [peer.produced()[1] for _ in range(count)]
        world.expect("offsets of pipelined requests", offsets, list(range(1, count + 1)))
    for offset in range(1, count + 1, 5):
        found, expected = (
            it.fetch("stream", (0, 1), offset, 5 * len(batch)) for it in (peer, plain)
        )
        assert found == expected and all(it.endswith(batch[16:]) for it in found), offset
    told = peer.user(), raw.brokers(peer)
    world.expect("user and listener afterwards", told, ("admin", [world.address("BOTH")]))
    if not world.is_kafka and count > 64:
        until("a move to be counted", lambda: world.metric("connections_moved"))


@ours
def check_idle_connections_are_small(world):
    count = 900
    with world.serving("idle", SSL, "ssl.keystore.location=server.pem") as process:

        def kibibytes():
            return int(
                Path(f"/proc/{process.pid}/status").read_text().split("RssAnon:")[1].split()[0]
            )

        before, wrap = kibibytes(), world.context().wrap_socket
        sockets = (world.tcp("idle").socket for _ in range(count))
        peers = [Peer(wrap(it, server_hostname="localhost")) for it in sockets]
        assert all(it.versions() == 0 for it in peers)
        each = (kibibytes() - before) / count
        world.report.step(f"{each:.0f} KiB for each of {count} idle TLS connections")
        world.report.check("memory of an idle connection", each < 32, each)
