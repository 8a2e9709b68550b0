"""`--command-config` and `uringlog user`; last, that no secret has got out."""

import json

from system.clients.security.peer import outcome
from system.clients.security.world import SESSION_MS, ours, until
from system.support import lib
from system.support.locked import MODULE, PASSWORD

ADMIN = [
    "security.protocol=SASL_SSL",
    "sasl.mechanism=SCRAM-SHA-256",
    f'sasl.jaas.config={MODULE} required \\\n  username="admin" password="{PASSWORD}";',
    "ssl.truststore.type=PEM",
]


def properties(world, *lines):
    trust = f"ssl.truststore.location={world.folder}/ca.crt"
    return world.pki.write("client", "\n".join([trust, *lines]))


def run(world, words, listener="BOTH", lines=ADMIN, **more):
    where = "-b", world.address(listener), "--command-config", properties(world, *lines)
    return world.uringlog(*words.split(), *where, **more)


def check_files_of_clients(world):
    pki, ssl = world.pki, "security.protocol=SSL"
    pki.issue("client", "/OU=Ops/CN=Ada")
    pki.write("token", pki.token() + "\n")
    bearer = ["sasl.mechanism=OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url=file:token"]
    provided = [it.replace(PASSWORD, "${env:MY_SECRET}") for it in ADMIN]
    provider = "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
    declared = ["config.providers=env", f"config.providers.env.class={provider}"]
    world.says(run(world, "health", lines=provided + declared, MY_SECRET=PASSWORD)[1], "healthy")
    for listener, lines, words in (
        ("BOTH", provided, "name env in config.providers"),
        ("MUTUAL", [ssl, f"ssl.key.location=-----BEGIN PRIVATE KEY----- {PASSWORD}"], "PEM text"),
        ("BOTH", ["\ufeff\r", *(f"{it} \r" for it in ADMIN)], "healthy"),
        (
            "BOTH",
            ["security.protocol=sasl_ssl", "sasl.mechanisms=PLAIN", "sasl.username=ada"],
            "healthy",
        ),
        ("BOTH", [ADMIN[0], *bearer], "healthy"),
        ("MUTUAL", [ssl, "ssl.keystore.location=client.pem"], "healthy"),
        ("TLS", [ssl, "ssl.truststore.location=server.crt"], "healthy"),
        ("TLS", [ssl, "ssl.truststore.location=next.crt"], "ssl.truststore.location?"),
        ("BOTH", [it.replace("admin", "eve") for it in ADMIN], "SASL_AUTHENTICATION_FAILED"),
        ("TLS", ADMIN, "takes no login"),
        ("OPEN", ADMIN, "does the port speak TLS?"),
        ("OPEN", ADMIN[1:], "security.protocol"),
    ):
        _, text = run(world, "health", listener, lines, URINGLOG_SASL_PASSWORD=PASSWORD)
        world.says(text, words)
    world.says(run(world, "topic list", "BOTH", [ssl])[1], "--command-config")


@ours
def check_the_common_name_counts_without_a_dns_name(world):
    port = lib.free_port(1)
    lines = [f"listeners=SSL://127.0.0.1:{port}", f"advertised.listeners=SSL://localhost:{port}"]
    for subject, extensions, words in (
        ("/CN=localhost", "subjectAltName=IP:127.0.0.9\nbasicConstraints=CA:TRUE", "healthy"),
        ("/CN=localhost", "subjectAltName=DNS:other", "invalid peer certificate"),
        ("/CN=other", "subjectAltName=IP:127.0.0.1", "invalid peer certificate"),
    ):
        world.pki.issue("common", subject, extensions=extensions)
        with world.serving("common", *lines, "ssl.keystore.location=common.pem"):
            options = "--command-config", properties(world, "security.protocol=SSL")
            world.says(world.uringlog("health", "-b", f"localhost:{port}", *options)[1], words)


def check_the_name_in_a_certificate(world):
    ssl = "security.protocol=SSL"
    for subject, extensions in (
        (None, "subjectAltName=DNS:other"),
        (None, ""),
        ("/CN=127.0.0.1", ""),
    ):
        world.pki.issue("other", subject, extensions=extensions)
        with world.serving(
            "named", "listeners=SSL://127.0.0.1:0", "ssl.keystore.location=other.pem"
        ):
            world.says(run(world, "health", "named", [ssl])[1], "invalid peer certificate")
            unchecked = [ssl, "ssl.endpoint.identification.algorithm="]
            world.says(run(world, "health", "named", unchecked)[1], "healthy")


def check_a_command_outlives_its_session(world):
    world.topic("long")
    status, text = run(
        world, f"bench produce long --rate 100 --duration {SESSION_MS + 700}ms", "SHORT"
    )
    world.report.check("it logs in again", status == 0, text)


@ours
def check_top_over_https(world):
    for where in ("", f"--http https://{world.address('HTTP')}"):
        status, text = run(world, f"top --once {where}")
        world.report.check(f"top {where}", status == 0 and "No latencies" not in text, text)


def check_users(world):
    def logs_in(user, password):
        return outcome(world.tcp("SASL").scram, user, password=password) == user

    world.pki.write("password", "\ufeff pä ss \r\n")
    for password, words, more in (
        (" pä ss ", "--password-file password", {}),
        ("two", "--iterations 8192", {"URINGLOG_NEW_PASSWORD": "two"}),
        ("three", "--mechanism scram-sha-512", {"stdin": "three\n"}),
    ):
        world.expect(words, run(world, f"user add cy {words}", **more)[0], 0)
        until(password, lambda it=password: logs_in("cy", it))
    listed = json.loads(run(world, "user list --json")[1])
    world.expect("listed", [it["iterations"] for it in listed if it["user"] == "cy"], [8192, 4096])
    world.expect("no password", run(world, "user add cy")[0], 1)
    world.expect("as an argument", run(world, "user add cy --password x")[0], 2)
    world.expect("deleted twice", [run(world, "user delete cy")[0] for _ in "12"], [0, 1])
    until("no way in", lambda: not logs_in("cy", "three"))
    for verb in ("set", "deleted"):
        world.logs(f"User:admin from host = 127.0.0.1 {verb} the SCRAM-SHA-512 password of User:cy")
    where = (
        "--bootstrap-server",
        world.address("BOTH"),
        "--command-config",
        properties(world, *ADMIN),
    )
    change = "--alter", "--user", "di", "--add-config", "SCRAM-SHA-512=[password=four]"
    world.expect("kafka-configs", lib.run([lib.KAFKA, "configs", *where, *change]).returncode, 0)
    until("its user", lambda: logs_in("di", "four"))


def check_no_secret_is_shown(world):
    peer = world.tcp("OPEN")
    name = "listener.name.renewed.ssl.key.password"
    world.says(run(world, f"config set broker/1 {name}={PASSWORD}")[1], "--file")
    run(world, "config set broker/1 --file /dev/stdin", stdin=f"{name}={PASSWORD}")
    settings, everything = peer.settings()
    world.expect("sensitive", settings["listener.name.sasl.plain.sasl.jaas.config"], (None, True))
    shown = everything.decode(errors="ignore")
    if not world.is_kafka:
        world.expect("set at run time", settings[name], (None, True))
        world.expect("config check", world.uringlog("config", "check", "main.properties")[0], 0)
        log = world.pki.read("main.log")
        world.expect("a name stays text", ["\x1b" in log, "\nbody" in log], [False] * 2)
        shown += log
    world.expect("passwords and tokens", [PASSWORD in shown, "eyJhbGci" in shown], [False] * 2)
