"""One broker with a listener of each kind. uringlog and Kafka get the same settings."""

import contextlib
import os
import socket
import ssl
import subprocess
import time
import urllib.request

from system.clients.security.peer import Peer
from system.clients.security.pki import NAMES, Pki
from system.support import lib, nodes, raw, record_batch, server
from system.support.locked import MODULE, PASSWORD

PROTOCOLS = {
    "OPEN": "PLAINTEXT",
    "OTHER": "PLAINTEXT",
    "TLS": "SSL",
    "MUTUAL": "SSL",
    "RENEWED": "SSL",
    "SASL": "SASL_PLAINTEXT",
    "BOTH": "SASL_SSL",
    "SHORT": "SASL_SSL",
    "CONTROLLER": "PLAINTEXT",
}
MECHANISMS = ["OAUTHBEARER", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
SESSION_MS = 3000
PACKAGE = "org.apache.kafka.common.security"
PLAIN = f'{PACKAGE}.plain.PlainLoginModule required user_ada="{PASSWORD}" user_bob="{PASSWORD}";'
BEARER = f"{PACKAGE}.oauthbearer.OAuthBearerLoginModule required"
WAIT_S = 30
RECORDS_DEFAULT = 100_000


def ours(check):
    check.is_ours = True
    return check


def until(what, condition):
    return lib.wait_until(condition, what, WAIT_S)


def record(value=b"x"):
    return record_batch.single(value, int(time.time() * 1000))


class World:
    def __init__(self, report, folder, arguments):
        self.report, self.folder, self.arguments = report, folder, arguments
        self.is_kafka, self.binary = arguments.stock, arguments.binary.resolve()
        self.ports = {name: lib.free_port(1) for name in (*PROTOCOLS, "HTTP")}
        self.pki, self.stack = Pki(folder), contextlib.ExitStack()
        self.contexts = {}

    def sample(self, variants, row):
        """All variants, or in a small run one, so that the rows of a table take them in turn."""
        is_small = self.arguments.records < RECORDS_DEFAULT
        return [variants[row % len(variants)]] if is_small else variants

    def expect(self, what, got, wanted, **other):
        self.report.equal(what, got, other.get("kafka", wanted) if self.is_kafka else wanted)

    def says(self, text, *parts):
        self.report.check(f"it says {parts}", all(part in text for part in parts), text[-2000:])

    def logs(self, part):
        if not self.is_kafka:
            until(f"{part!r} in the log", lambda: part in self.pki.read("main.log"))

    def address(self, listener):
        return f"{'localhost' if listener == 'OTHER' else '127.0.0.1'}:{self.ports[listener]}"

    def settings(self):
        here, told = self.folder, list(PROTOCOLS)[:-1]
        lines = [
            "listeners=" + ",".join(f"{it}://127.0.0.1:{self.ports[it]}" for it in PROTOCOLS),
            "advertised.listeners=" + ",".join(f"{it}://{self.address(it)}" for it in told),
            "listener.security.protocol.map=" + ",".join(map(":".join, PROTOCOLS.items())),
            f"controller.quorum.bootstrap.servers={self.address('CONTROLLER')}",
            "inter.broker.listener.name=OPEN",
            "offsets.topic.num.partitions=2",
            "ssl.keystore.type=PEM",
            "ssl.truststore.type=PEM",
            f"ssl.keystore.location={here}/server.pem",
            f"ssl.truststore.location={here}/trusted.pem",
            "ssl.client.auth=required",
            "listener.name.tls.ssl.client.auth=requested",
            "listener.name.mutual.ssl.principal.mapping.rules=RULE:^CN=(.*?),OU=(.*)$/$1_$2/L",
            "listener.name.renewed.ssl.client.auth=none",
            f"listener.name.renewed.ssl.keystore.location={here}/renewed.pem",
            f"listener.name.short.connections.max.reauth.ms={SESSION_MS}",
            "sasl.enabled.mechanisms=" + ",".join(MECHANISMS),
            f"sasl.oauthbearer.jwks.endpoint.url=file:{here}/jwks",
            "sasl.oauthbearer.expected.issuer=issuer",
            "sasl.oauthbearer.expected.audience=kafka,other",
            "max.connections.per.ip.overrides=127.0.0.2:3",
        ]
        for prefix in ("listener.name.sasl", "listener.name.both", "listener.name.short"):
            handler = f"{PACKAGE}.oauthbearer.OAuthBearerValidatorCallbackHandler"
            lines += [
                f"{prefix}.plain.sasl.jaas.config={PLAIN}",
                f"{prefix}.scram-sha-256.sasl.jaas.config={MODULE} required;",
                f"{prefix}.scram-sha-512.sasl.jaas.config={MODULE} required;",
                f"{prefix}.oauthbearer.sasl.jaas.config={BEARER};",
                f"{prefix}.oauthbearer.sasl.server.callback.handler.class={handler}",
            ]
        return lines

    def start(self):
        pki = self.pki
        pki.authority("ca")
        pki.issue("expired", extensions=NAMES, days=0)
        pki.issue("pinned", by=None)
        pki.issue("rsa", extensions=NAMES, key="rsa:2048")
        for name in ("server", "renewed", "next", "last"):
            pki.issue(name, "/CN=localhost", extensions=NAMES)
        pki.write("trusted.pem", pki.read("ca.crt", "pinned.crt"))
        pki.write("jwks", pki.jwks("rsa", "server"))
        os.environ["KAFKA_FORMAT"] = " ".join(
            f"--add-scram {it}=[name=admin,password={PASSWORD}]" for it in MECHANISMS[2:]
        )
        if self.is_kafka:
            allowed = "-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls"
            os.environ["JAVA_TOOL_OPTIONS"] = f"{allowed}=file:{self.folder}/jwks"
            kafka = server.StockKafka(self.folder / "kafka", 1, self.settings())
            kafka.port = self.ports["OPEN"]
            self.stack.callback(kafka.kill)
            kafka.start()
            return
        own = ["uringlog.first.user=admin", f"uringlog.first.password={PASSWORD}"]
        own += [f"uringlog.http={self.address('HTTP')}", "uringlog.metrics.tls=true"]
        self.process = self.stack.enter_context(self.serving("main", *self.settings(), *own))

    def end(self):
        self.stack.close()

    @contextlib.contextmanager
    def serving(self, name, *lines):
        """A uringlog with these settings; the name then stands for its first listener."""
        file = self.pki.write(f"{name}.properties", "\n".join(["shards=2", *lines]))
        flags = {"engine": self.arguments.engine, "durability": self.arguments.durability}
        with nodes.Uringlog(self.folder / name, self.binary, {"config": file, **flags}) as node:
            node.cwd, node.log, node.verbosity = self.folder, self.folder / f"{name}.log", 2
            node.log.unlink(missing_ok=True)
            self.ports[name] = node.start().port
            yield node.process
            self.expect(f"exit status of {name}", node.stop(WAIT_S), 0)

    def uringlog(self, *words, stdin="", **variables):
        """Exit status and all output."""
        done = subprocess.run(
            [self.binary, *words],
            input=stdin,
            text=True,
            capture_output=True,
            cwd=self.folder,
            env=os.environ | variables,
            timeout=2 * WAIT_S,
            check=False,
        )
        assert PASSWORD not in done.stdout + done.stderr, done
        return done.returncode, done.stdout + done.stderr

    def refuses(self, lines, *parts):
        """Neither a check nor a start takes these settings."""
        file = self.pki.write("bad.properties", "\n".join(lines))
        for words in (("config", "check"), ("serve", "--dir", "unmade", "--config")):
            status, text = self.uringlog(*words, file)
            self.expect(f"{words} with {lines}", status, 1)
            self.says(text, *parts)
        assert not (self.folder / "unmade").exists()

    def context(self, certificate=None, version=None, trusted="ca.crt"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.folder / trusted)
        if version:
            context.set_ciphers("DEFAULT:@SECLEVEL=0")
            context.minimum_version = context.maximum_version = version
        if certificate:
            context.load_cert_chain(self.folder / f"{certificate}.pem")
        return context

    def tcp(self, listener, source="127.0.0.1"):
        made = socket.create_connection(("127.0.0.1", self.ports[listener]), WAIT_S, (source, 0))
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return Peer(made)

    def tls(self, listener, certificate=None, version=None, trusted="ca.crt"):
        # A context takes milliseconds to make. Its key has the files' text, which checks replace.
        key = certificate and self.pki.read(f"{certificate}.pem"), version, self.pki.read(trusted)
        if key not in self.contexts:
            self.contexts[key] = self.context(certificate, version, trusted)
        context = self.contexts[key]
        return Peer(context.wrap_socket(self.tcp(listener).socket, server_hostname="localhost"))

    def topic(self, name, partitions=1):
        """Each partition has one record afterwards."""
        peer = self.tcp("OPEN")
        raw.create_topics(peer, [(name, partitions)])
        for number in range(partitions):
            until(name, lambda it=number: raw.produce(peer, name, it, record())[0] == 0)

    def metric(self, start):
        handlers = (
            urllib.request.ProxyHandler({}),
            urllib.request.HTTPSHandler(context=self.context()),
        )
        with urllib.request.build_opener(*handlers).open(
            f"https://{self.address('HTTP')}/metrics"
        ) as page:
            lines = page.read().decode().splitlines()
        return sum(float(it.split()[-1]) for it in lines if it.startswith(f"uringlog_{start}"))
