"""SASL_SSL with SCRAM and the authorizer, for any client script (`scripts/test matrix --locked`).

The variable names the folder with the certificate. Without it every function here adds nothing.
Clients are no super users, so that ACLs decide each of their requests.
"""

import base64
import hashlib
import hmac
import os
import ssl
import subprocess
from pathlib import Path

VARIABLE = "URINGLOG_TEST_LOCK"
MECHANISM, USER, PASSWORD = "SCRAM-SHA-512", "app", "hunter2"
MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"


def is_on():
    return VARIABLE in os.environ


def path(name):
    return str(Path(os.environ[VARIABLE]) / name)


def open_address():
    """A second listener, without a lock: Kafka's TransactionalMessageCopier can't log in."""
    return Path(path("open")).read_text() if is_on() else ""


def turn_on(folder, beside="", hosts=()):
    """Makes the files, for this process and its children."""
    folder.mkdir(parents=True)
    os.environ[VARIABLE] = str(folder)
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 99 -subj /CN=test"
    addresses = ",".join(f"IP:{it}" for it in ("127.0.0.1", *hosts))
    files = f"-addext subjectAltName=DNS:localhost,{addresses} -keyout key.pem -out cert.pem"
    subprocess.run(
        f"openssl {request} {files}".split(), cwd=folder, check=True, capture_output=True
    )
    (folder / "open").write_text(beside)
    (folder / "password").write_text(PASSWORD)
    for user in (USER, "admin"):
        (folder / user).write_text(
            f"security.protocol=SASL_SSL\nsasl.mechanism={MECHANISM}\n"
            f'sasl.jaas.config={MODULE} required username="{user}" password="{PASSWORD}";\n'
            f"ssl.truststore.type=PEM\nssl.truststore.location={path('cert.pem')}\n"
        )
    os.environ["URINGLOG_COMMAND_CONFIG"] = path(USER)


def turn_off():
    for name in (VARIABLE, "URINGLOG_COMMAND_CONFIG"):
        os.environ.pop(name, None)


def server_settings(bootstrap):
    listeners = f"SASL_SSL://{bootstrap}" + (
        f",PLAINTEXT://{open_address()}" if open_address() else ""
    )
    return [
        f"listeners={listeners}",
        f"ssl.keystore.location={path('cert.pem')}",
        f"ssl.key.location={path('key.pem')}",
        f"sasl.enabled.mechanisms={MECHANISM}",
        "uringlog.first.user=admin",
        f"uringlog.first.password.file={path('password')}",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:admin",
    ]


def let_in(binary, bootstrap):
    users = [USER, "ANONYMOUS"] if open_address() else [USER]
    rights = "--operation All --cluster --topic * --group * --transactional-id *"
    lines = [f"acl add --allow-principal User:{user} {rights}" for user in users]
    for line in (f"user add {USER}", *lines):
        command = [binary, *line.split(), "-b", bootstrap, "--command-config", path("admin")]
        subprocess.run(command, input=PASSWORD.encode(), stdout=subprocess.DEVNULL, check=True)


def rdkafka():
    if not is_on():
        return {}
    return {
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": MECHANISM,
        "sasl.username": USER,
        "sasl.password": PASSWORD,
        "ssl.ca.location": path("cert.pem"),
    }


def kcat():
    return [f"-X{name}={value}" for name, value in rdkafka().items()]


def kafka_python():
    if not is_on():
        return {}
    return {
        "security_protocol": "SASL_SSL",
        "sasl_mechanism": MECHANISM,
        "sasl_plain_username": USER,
        "sasl_plain_password": PASSWORD,
        "ssl_cafile": path("cert.pem"),
    }


def java():
    return ["--command-config", path(USER)] if is_on() else []


def encrypted(connection):
    context = ssl.create_default_context(cafile=path("cert.pem"))
    return context.wrap_socket(connection, server_hostname="localhost")


def scram(exchange, user=USER, password=PASSWORD, bits=512, last="c=biws,r={nonce}"):
    """Logs in by `exchange`, which sends a token and gives the reply."""
    name = f"sha{bits}"
    first = f"n={user.replace('=', '=3D').replace(',', '=2C')},r=own"
    challenge = exchange(f"n,,{first}".encode()).decode()
    nonce, salt, rounds = (part[2:] for part in challenge.split(","))
    salted = hashlib.pbkdf2_hmac(name, password.encode(), base64.b64decode(salt), int(rounds))
    last = last.format(nonce=nonce)
    signed = f"{first},{challenge},{last}".encode()
    key = hmac.digest(salted, b"Client Key", name)
    signature = hmac.digest(hashlib.new(name, key).digest(), signed, name)
    proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True)))
    expected = hmac.digest(hmac.digest(salted, b"Server Key", name), signed, name)
    assert exchange(f"{last},p=".encode() + proof) == b"v=" + base64.b64encode(expected)
