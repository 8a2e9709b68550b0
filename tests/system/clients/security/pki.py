"""Certificates, keys and tokens, made by OpenSSL and keytool as operators make them."""

import base64
import json
import os
import shlex
import subprocess
import time

EC = "ec -pkeyopt ec_paramgen_curve:P-256"
NAMES = "subjectAltName=DNS:localhost,IP:127.0.0.1"
LEAF = "basicConstraints=CA:FALSE"


def encoded(data):
    data = data if isinstance(data, bytes) else json.dumps(data).encode()
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Pki:
    def __init__(self, folder):
        self.folder = folder

    def run(self, line, data=b""):
        # `openssl x509` would spend most of its time on reading the system's authorities.
        where = {"cwd": self.folder, "env": os.environ | {"SSL_CERT_FILE": os.devnull}}
        words = shlex.split(line)
        done = subprocess.run(words, input=data, capture_output=True, check=False, **where)
        assert done.returncode == 0, done
        return done.stdout

    def read(self, *names):
        return "".join((self.folder / name).read_text() for name in names)

    def write(self, name, text):
        """At once, so that no server sees half of it."""
        (self.folder / "new").write_bytes(text if isinstance(text, bytes) else text.encode())
        return (self.folder / "new").replace(self.folder / name)

    def issue(self, name, subject=None, by="ca", extensions=LEAF, days=99, key=EC, signing=""):
        """NAME.key, NAME.crt, and both in NAME.pem. Without extensions it has version 1."""
        subject = shlex.quote(subject or f"/CN={name}")
        request = self.run(
            f"openssl req -new -newkey {key} -nodes -keyout {name}.key -utf8 -subj {subject}"
        )
        signer = f"-CA {by}.crt -CAkey {by}.key -CAcreateserial" if by else f"-signkey {name}.key"
        more = f"-extfile {self.write('extensions', extensions)}" if extensions else ""
        more += f" {signing} -days {days}"
        self.run(f"openssl x509 -req {signer} {more} -out {name}.crt", request)
        self.write(f"{name}.pem", self.read(f"{name}.key", f"{name}.crt"))

    def authority(self, name, by=None):
        uses = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign"
        self.issue(name, by=by, extensions=uses)

    def jwks(self, *names):
        keys = []
        for name in names:
            public = self.run(f"openssl pkey -in {name}.key -pubout -outform DER")
            if name.startswith("rsa"):
                key = {"kty": "RSA", "n": encoded(public[-261:-5]), "e": "AQAB"}
            else:
                x, y = encoded(public[-64:-32]), encoded(public[-32:])
                key = {"kty": "EC", "crv": "P-256", "x": x, "y": y}
            keys.append(key | {"kid": name, "use": "sig"})
        return json.dumps({"keys": keys})

    def token(self, key="rsa", header=None, sign=None, **claims):
        now = int(time.time())
        usual = {"sub": "ada", "iss": "issuer", "aud": "kafka", "iat": now, "exp": now + 600}
        claims = {name: value for name, value in (usual | claims).items() if value is not None}
        is_rsa = key.startswith("rsa")
        header = {"alg": "RS256" if is_rsa else "ES256", "kid": key} | (header or {})
        signed = f"{encoded(header)}.{encoded(claims)}"
        made = self.run(f"openssl dgst -sha256 -sign {key}.key", signed.encode())
        if not is_rsa:
            halves = made[4 : 4 + made[3]], made[6 + made[3] :]
            made = b"".join(half[-32:].rjust(32, b"\0") for half in halves)
        return f"{signed}.{encoded(sign(signed.encode()) if sign else made)}"
