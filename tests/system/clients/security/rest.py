"""The REST port has the certificates, users and tokens of a listener."""

import contextlib
import http.client
import json
import re
import ssl
import time
from base64 import b64encode

from system.clients.security.world import BEARER, MECHANISMS, PLAIN, WAIT_S, ours, until
from system.support.locked import PASSWORD

FOLLOW = "/topics/t/records?follow=true"


def basic(user, password=PASSWORD):
    return "Basic " + b64encode(f"{user}:{password}".encode()).decode()


@contextlib.contextmanager
def serving(world, name, *lines):
    """A server whose first listener is open to all; gives its REST port."""
    world.pki.write(f"{name}.pem", world.pki.read("server.pem"))
    common = [
        "uringlog.rest=0",
        f"ssl.keystore.location={name}.pem",
        "ssl.truststore.location=ca.crt",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "connection.failed.authentication.delay.ms=0",
    ]
    with world.serving(name, *common, *lines):
        yield int(re.search(r"over HTTP at https://.*?:(\d+)/", world.pki.read(f"{name}.log"))[1])


def connect(world, port, certificate=None):
    context = world.context(certificate)
    return http.client.HTTPSConnection("localhost", port, timeout=WAIT_S, context=context)


def send(connection, login, path="/", body=None):
    headers = {"Content-Type": "text/plain"} | ({"Authorization": login} if login else {})
    connection.request("POST" if body else "GET", path, body, headers)
    return connection.getresponse()


def status(connection, login, path="/", body=None):
    with send(connection, login, path, body) as answer:
        answer.read()
        return answer.status


def rest_of(stream):
    """What a stream gives until it is cut short; None if it ends as if it were complete."""
    try:
        stream.read()
    except http.client.IncompleteRead as cut:
        return cut.partial
    return None


def with_logins(world, name):
    return serving(
        world,
        name,
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_SSL://127.0.0.1:0",
        "sasl.enabled.mechanisms=" + ",".join(MECHANISMS),
        f"listener.name.sasl_ssl.plain.sasl.jaas.config={PLAIN}",
        f"listener.name.sasl_ssl.oauthbearer.sasl.jaas.config={BEARER};",
        f"sasl.oauthbearer.jwks.endpoint.url=file:{world.folder}/jwks",
        "sasl.oauthbearer.expected.issuer=issuer",
        "sasl.oauthbearer.expected.audience=kafka",
        "super.users=User:ANONYMOUS;User:ada;User:eve",
    )


@ours
def check_rest_logins(world):
    token, now = world.pki.token, int(time.time())
    with with_logins(world, "logins") as port:
        kept = connect(world, port)
        with send(kept, None) as answer:
            world.expect("no login", json.load(answer)["error_code"], 40101)
            world.says(answer.getheader("WWW-Authenticate"), "Basic realm", "Bearer realm")
        for what, login, wanted in (
            ("PLAIN", basic("ada"), 200),
            ("none after one", None, 401),
            ("another user's rights", basic("bob"), 403),
            ("a wrong password", basic("ada", "wrong"), 401),
            ("an unknown user", basic("ANONYMOUS", ""), 401),
            ("no base64", "Basic !", 401),
            ("a token", f"Bearer {token()}", 200),
            ("another subject", f"Bearer {token(sub='bob')}", 403),
            ("another audience", f"Bearer {token(aud='else')}", 401),
            ("expired within the skew", f"Bearer {token(exp=now - 1, iat=now - 9)}", 401),
        ):
            world.expect(what, status(kept, login, "/topics/t", "a"), wanted)
        plain = http.client.HTTPConnection("localhost", port, timeout=WAIT_S)
        world.says(send(plain, None).read().decode(), "use https://")
        log = world.pki.read("logins.log")
        world.says(log, 'login failed at the REST port: user "ada"', "listener SASL_SSL")
        world.expect("secrets in the log", PASSWORD in log or "wrong" in log, False)


@ours
def check_rest_logins_that_end(world):
    with with_logins(world, "ends") as port:
        kept, broker = connect(world, port), ("-b", f"127.0.0.1:{world.ports['ends']}")
        for password in ("first", "second:ü"):
            world.uringlog("user", "add", "eve", *broker, URINGLOG_NEW_PASSWORD=password)
            world.expect(password, status(kept, basic("eve", password), "/topics/t", "a"), 200)
        world.expect("the old password", status(kept, basic("eve", "first")), 401)
        stream = send(connect(world, port), basic("eve", "second:ü"), FOLLOW)
        world.uringlog("user", "delete", "eve", *broker)
        kept = connect(world, port)
        world.expect("a deleted user", status(kept, basic("eve", "second:ü")), 401)
        world.expect("another", status(kept, basic("ada"), "/topics/t", "afterwards"), 200)
        world.expect("the deleted user's stream", b"afterwards" in rest_of(stream), False)
        short = f"Bearer {world.pki.token(exp=int(time.time()) + 3)}"
        stream = send(connect(world, port), short, FOLLOW)
        # A machine that is slow enough is too late for the token.
        if stream.status != 401:
            world.expect("a stream ends with its token", rest_of(stream) is None, False)
        world.expect("an expired token", status(kept, short), 401)


@ours
def check_rest_certificates(world):
    for name in ("writer", "stranger"):
        world.pki.issue(name)
    lines = ["listeners=PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0", "ssl.client.auth=required"]
    with serving(world, "mutual", *lines, "super.users=User:ANONYMOUS;User:CN=writer") as port:
        for name, wanted in (("writer", 200), ("stranger", 403)):
            got = status(connect(world, port, name), basic("CN=writer"), "/topics/t", "a")
            world.expect(name, got, wanted)
        try:
            got = status(connect(world, port), None)
        except OSError:
            got = "refused"
        world.expect("no certificate", got, "refused")

        def shown():
            with contextlib.closing(connect(world, port, "writer")) as connection:
                connection.connect()
                return connection.sock.getpeercert(binary_form=True)

        world.pki.write("mutual.pem", world.pki.read("last.pem"))
        renewed = ssl.PEM_cert_to_DER_cert(world.pki.read("last.crt"))
        until("the new certificate", lambda: shown() == renewed)
