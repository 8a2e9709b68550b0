"""SASL: the order of frames, PLAIN, SCRAM, and sessions that end."""

import time
from concurrent.futures import ThreadPoolExecutor

from system.clients.security.peer import CLOSED, outcome
from system.clients.security.world import (
    MECHANISMS,
    PLAIN,
    SESSION_MS,
    ours,
    record,
    until,
)
from system.support import lib, locked, raw
from system.support.locked import PASSWORD
from system.support.raw import compact, i16, i32, i64

FAILED = "error 58 Authentication failed"
INVALID = (
    f"{FAILED} during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512"
)
ADA = f"\0ada\0{PASSWORD}".encode()
ALONE = "listeners=SASL_PLAINTEXT://127.0.0.1:0"


def refusal(world, attempt, *arguments, **more):
    """What a client hears, after the delay and before the end."""
    peer, began = world.tcp("SASL"), time.monotonic()
    heard = outcome(getattr(peer, attempt), *arguments, **more)
    assert time.monotonic() - began > 0.095 and peer.rest() == b"", heard
    return heard


def check_nothing_is_served_before_the_login(world):
    world.topic("shut")
    for key in {*range(93)} - {17, 18}:
        peer = world.tcp("SASL")
        peer.send(key, 1, i32(0))
        world.expect(f"key {key} first", peer.rest(), b"")
    world.logs("wants a SASL login first")
    for tokens in ([], [b"\0ada\0wrong"], [b"\0ada\0wrong", ADA]):
        peer = world.tcp("SASL")
        peer.handshake("PLAIN")
        for token in tokens:
            outcome(peer.send, raw.SASL_AUTHENTICATE, 1, raw.blob(token))
        outcome(peer.send_records, "shut", 0, record())
        peer.rest()
    world.expect(
        "nothing was appended", raw.produce(world.tcp("OPEN"), "shut", 0, record()), (0, 1)
    )


def check_the_order_of_frames(world):
    peer = world.tcp("SASL")
    world.expect(
        "v99, v0, login", [peer.versions(99), peer.versions(), peer.plain()], [35, 0, "ada"]
    )
    world.expect("no end of the session", peer.lifetime_ms, 0)
    world.expect("a second handshake", peer.handshake("PLAIN"), (34, []))
    world.expect("a second token", outcome(peer.authenticate, ADA)[:8], "error 34")
    world.expect("do no harm", peer.user(), "ada")
    peer = world.tcp("SASL")
    world.expect("ApiVersions twice", [peer.versions(), outcome(peer.versions)], [0, CLOSED])
    for name in ("GSSAPI", "plain", ""):
        world.expect(f"mechanism {name}", refusal(world, "handshake", name), (33, MECHANISMS))
    for ask, here, there in (
        (lambda it: it.versions(), 34, 34),
        (lambda it: it.handshake("PLAIN")[0], 34, 34),
        (raw.brokers, [], []),
        (lambda it: raw.heartbeat(it, "g", 1, "m"), CLOSED, 34),
    ):
        peer = world.tcp("SASL")
        peer.handshake("PLAIN")
        world.expect("no token", (outcome(ask, peer), peer.rest()), (here, b""), kafka=(there, b""))


def check_plain(world):
    world.expect("as oneself", world.tcp("SASL").plain(acts_as="ada"), "ada")
    other = "Client requested an authorization id that is different from username"
    for login, words in (
        (("ada", "wrong"), f"{FAILED}: Invalid username or password"),
        (("no\nbody\x1b[31m",), f"{FAILED}: Invalid username or password"),
        (("",), f"{FAILED}: username not specified"),
        (("ada", ""), f"{FAILED}: password not specified"),
        (("ada", PASSWORD, "bob"), f"{FAILED}: {other}"),
        (("a\0b",), "error 58 Invalid SASL/PLAIN response: expected 3 tokens, got 4"),
    ):
        world.expect(login, refusal(world, "plain", *login), words)


def check_scram(world):
    for bits in (256, 512):
        world.expect(f"SHA-{bits}", world.tcp("SASL").scram(bits=bits), "admin")
    nonces = [{"last": f"c=biws,r={it}"} for it in ("own", "x{nonce}", "{nonce}x")]
    for change in ({"password": "wrong"}, {"user": "nobody"}, *nonces):
        world.expect(change, refusal(world, "scram", **change), INVALID)
    for what, last, here, there in (
        ("another channel binding", "c=eSws,r={nonce}", INVALID, "admin"),
        ("the nonce of librdkafka 2.0", "c=biws,r=own{nonce}", "admin", INVALID),
    ):
        world.expect(what, outcome(world.tcp("SASL").scram, last=last), here, kafka=there)
    for first in (b"", b"y,,n=admin,r=x", b"n,,n=admin,r=x,tokenauth=true", b"n,,n=a=b,r=x"):
        peer = world.tcp("SASL")
        peer.handshake("SCRAM-SHA-512")
        world.expect(first, outcome(peer.authenticate, first), INVALID)
    for name in ("ü", "a,b=c"):
        world.uringlog("user", "add", name, "-b", world.address("OPEN"), stdin=PASSWORD)
    until("a,b=c", lambda: outcome(world.tcp("SASL").scram, "a,b=c") == "a,b=c")
    world.expect("beyond ASCII", outcome(world.tcp("SASL").scram, "ü"), "ü", kafka=INVALID)


@ours
def check_a_challenge_does_not_tell_who_exists(world):
    def challenge(user):
        peer = world.tcp("SASL")
        peer.handshake("SCRAM-SHA-256")
        return peer.authenticate(f"n,,n={user},r=x".encode()).split(b",", 1)[1]

    real, one, again, other = map(challenge, ("admin", "eve", "eve", "mallory"))
    world.report.check("alike and steady", len(real) == len(one) and one == again != other)


def check_bare_tokens(world):
    for mechanism, log_in, expected in (
        ("PLAIN", lambda it: (it.bare(ADA), it.user()), (b"", "ada")),
        ("PLAIN", lambda it: it.bare(b"\0ada\0wrong"), CLOSED),
        ("SCRAM-SHA-512", lambda it: locked.scram(it.bare, "admin") or it.user(), "admin"),
    ):
        peer = world.tcp("SASL")
        peer.handshake(mechanism, version=0)
        world.expect(f"{mechanism} after version 0", outcome(log_in, peer), expected)


def check_sessions(world):
    world.topic("session", 2)
    peers = [world.tls("SHORT") for _ in range(4)]
    for peer in peers[:2]:
        peer.plain()
    world.expect("the lifetime", peers[0].lifetime_ms, SESSION_MS)
    other = "error 58 Cannot change principals during re-authentication from User.ada: User.bob"
    world.expect("another user", outcome(peers[0].plain, "bob"), other)
    world.expect("another mechanism", outcome(peers[1].scram), CLOSED)
    # So many that the connection has been on both shards.
    busy, bare = peers[2:]
    busy.plain()
    for partition in [0] * 80 + [1] * 80:
        busy.send_records("session", partition, record())
    busy.send(raw.SASL_HANDSHAKE, 1, raw.text("PLAIN"))
    world.expect("requests in flight", {busy.produced()[0] for _ in range(160)}, {0})
    began = time.monotonic()
    world.expect("a new login", (busy.receive().i16(), busy.authenticate(ADA)), (0, b""))
    world.expect("and one too soon", busy.handshake("PLAIN")[0], 34)
    for _ in range(80):
        raw.produce(busy, "session", 0, record())
    bare.handshake("PLAIN", version=0)
    bare.bare(ADA)
    for peer in (busy, bare):
        until("the session's end", lambda it=peer: outcome(it.versions) == CLOSED)
        assert time.monotonic() - began > SESSION_MS / 1000


@ours
def check_refusals_hold_up_nobody(world):
    lines = [ALONE, "sasl.enabled.mechanisms=PLAIN", "shards=1"]
    large = "x" * 9000
    users = PLAIN.removesuffix(";") + f' user_big="{large}";'
    lines += [f"listener.name.sasl_plaintext.plain.sasl.jaas.config={users}"]
    lines += ["connection.failed.authentication.delay.ms=99000", "uringlog.login.timeout.ms=99000"]
    lines += ["socket.request.max.bytes=1048576", "uringlog.frames.bytes.max=1048576"]
    with world.serving("slow", *lines):
        waiting = [world.tcp("slow") for _ in range(300)]
        for peer in waiting[:100]:
            peer.handshake("PLAIN")
            peer.send(raw.SASL_AUTHENTICATE, 1, raw.blob(b"\0ada\0wrong"))
        for peer in waiting[100:]:
            peer.socket.sendall(i32(500_000) + bytes(50_000))
        peer = world.tcp("slow")
        world.expect("a login meanwhile", peer.plain(), "ada")
        world.expect("a login as large as a token", world.tcp("slow").plain("big", large), "big")
        world.expect("a large request", raw.produce(peer, "t", 0, record(bytes(9000)))[0], 3)
    before = world.metric("login_failures")
    with ThreadPoolExecutor(100) as pool:
        list(pool.map(lambda _: refusal(world, "plain", "ada", "wrong"), range(1000)))
    world.expect("all are counted", world.metric("login_failures") - before, 1000)
    world.report.check("few are logged", world.pki.read("main.log").count("login failed") < 800)


def check_delegation_tokens(world):
    known = world.tcp("SASL")
    known.plain()
    for peer, name, code, when in ((world.tcp("OPEN"), "ANONYMOUS", 64, -1), (known, "ada", 61, 0)):
        created = i16(code) + (compact("User") + compact(name)) * 2 + i64(when) * 3
        changed = i16(code) + i64(when) + i32(0)
        expected = [b"\0" + created + b"\1\1" + bytes(5), changed, changed, i16(code) + bytes(8)]
        for found, wanted in zip(peer.tokens(), expected, strict=True):
            world.expect(f"tokens of {name}", found.hex(), wanted.hex())


@ours
def check_users_of_kafka_storage_format(world):
    # Without an id the script would start a second JVM to get one.
    kafka = "env", "KAFKA_CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qg", lib.KAFKA
    made = lib.run([*kafka, "format", world.folder / "formatted", str(lib.free_port(11))])
    assert made.returncode == 0, made
    lines = [ALONE, "sasl.enabled.mechanisms=SCRAM-SHA-512", "uringlog.first.user=admin"]
    for start in ("first", "second"):
        with world.serving("formatted", *lines, "uringlog.first.password=ignored"):
            world.expect(f"at the {start} start", outcome(world.tcp("formatted").scram), "admin")
