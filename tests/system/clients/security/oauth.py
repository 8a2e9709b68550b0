"""OAUTHBEARER, with keys from a file and from a provider."""

import contextlib
import hmac
import json
import ssl
import threading
import time
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import confluent_kafka

from system.clients.security.peer import CLOSED, outcome
from system.clients.security.world import BEARER, WAIT_S, ours, until
from system.support.locked import PASSWORD

INVALID = 'error 58 {"status":"invalid_token"}'


def user(world, token, listener="SASL", **more):
    return outcome(world.tcp(listener).bearer, token, **more)


def check_tokens(world):
    token, now = world.pki.token, int(time.time())
    for good in ({}, {"key": "server"}, {"aud": ["x", "other"]}, {"padding": "x" * 300_000}):
        world.expect(list(good), user(world, token(**good)), "ada")
    public = world.pki.run("openssl pkey -in rsa.key -pubout")
    for bad in (
        {"exp": now - 60, "iat": now - 90},
        {"nbf": now + 300},
        {"iss": "else"},
        {"aud": "else"},
        *({name: None} for name in ("exp", "iat", "iss", "aud", "sub")),
        {"key": "next", "header": {"kid": "server"}},
        {"header": {"kid": "unknown"}},
        {"header": {"alg": "none"}, "sign": lambda _: b""},
        {"header": {"alg": "HS256"}, "sign": lambda it: hmac.digest(public, it, "sha256")},
    ):
        world.expect(bad, user(world, token(**bad)), INVALID)
    world.says(user(world, token(), acts_as="a=bob"), "error 58", "authorization id (bob)")
    world.expect("600 KB", user(world, "x" * 600_000), CLOSED)
    peer = world.tcp("SASL")
    peer.bearer(token())
    world.expect("the session ends with the token", round(peer.lifetime_ms / 60_000), 10)


def check_a_token_of_librdkafka(world):
    settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "OAUTHBEARER"}
    settings["oauth_cb"] = lambda _: (world.pki.token(), time.time() + 600, "ada", {"more": "x"})
    client = confluent_kafka.Producer(settings | {"bootstrap.servers": world.address("SASL")})
    client.poll(0)
    world.expect("brokers", len(client.list_topics(timeout=WAIT_S).brokers), 1)


def check_a_replaced_file_of_keys(world):
    new, old = world.pki.token("next"), world.pki.token("server")
    world.pki.write("jwks", world.pki.jwks("rsa", "next"))
    world.expect("new key, old key", [user(world, new), user(world, old)], ["ada", INVALID])


@contextlib.contextmanager
def provider(world, state):
    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            state["asked"] += 1
            state["awake"].wait()
            self.answer(200, state["keys"])

        def do_POST(self):
            self.rfile.read(int(self.headers["Content-Length"]))
            if self.path == "/down":
                location = f"http://127.0.0.1:{self.server.server_port}/"
                self.wfile.write(f"HTTP/1.0 307 X\r\nLocation: {location}\r\n\r\n".encode())
                return
            login = "Basic " + b64encode(f"id:{PASSWORD}".encode()).decode()
            granted = json.dumps({"access_token": world.pki.token("next")})
            self.answer(200 if self.headers["Authorization"] == login else 401, granted)

        def answer(self, status, text):
            self.wfile.write(f"HTTP/1.0 {status} X\r\n\r\n{text}".encode())

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(world.folder / "server.pem")
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as http:
        http.socket = context.wrap_socket(http.socket, server_side=True)
        threading.Thread(target=http.serve_forever, args=[0.05], daemon=True).start()
        yield f"https://127.0.0.1:{http.server_port}/"
        http.shutdown()


@ours
def check_a_provider(world):
    pki, jaas = world.pki, f'sasl.jaas.config={BEARER} ssl.truststore.location="ca.crt"'
    state = {"keys": pki.jwks("rsa"), "asked": 0, "awake": threading.Event()}
    state["awake"].set()
    lines = ["listeners=SASL_PLAINTEXT://127.0.0.1:0", "sasl.enabled.mechanisms=OAUTHBEARER"]
    lines += [f"listener.name.sasl_plaintext.oauthbearer.{jaas};"]
    lines += ["sasl.oauthbearer.expected.audience=kafka"]
    with (
        provider(world, state) as url,
        world.serving("oidc", *lines, f"sasl.oauthbearer.jwks.endpoint.url={url}"),
    ):
        user(world, pki.token(aud="else"), "oidc")
        state["awake"].clear()
        state["keys"], new = pki.jwks("next"), pki.token("next")
        until("a fetch", lambda: user(world, new, "oidc") == INVALID and state["asked"] == 2)
        world.expect("while the provider hangs", user(world, pki.token(), "oidc"), "ada")
        state["awake"].set()
        until("the new key", lambda: user(world, new, "oidc") == "ada")
        world.expect("fetches", state["asked"], 2)
        untrusting = f"sasl.jaas.config={BEARER}"
        for path, module, secret, words in (
            ("", jaas, PASSWORD, "healthy"),
            ("", jaas, "wrong", "HTTP status 401"),
            ("down", jaas, PASSWORD, "redirects to another scheme"),
            ("", untrusting, PASSWORD, "only as an option in sasl.jaas.config"),
            ("", f"https.ca.location=ca.crt\n{untrusting}", PASSWORD, "healthy"),
        ):
            lines = ["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=OAUTHBEARER"]
            lines += [f"sasl.oauthbearer.token.endpoint.url={url}{path}"]
            file = pki.write(
                "client", "\n".join([*lines, f"{module} clientId=id clientSecret={secret};"])
            )
            _, text = world.uringlog(
                "health", "-b", world.address("oidc"), "--command-config", file
            )
            world.says(text, words)
    world.says(pki.read("oidc.log"), "claim aud")
