"""Client certificates of every kind for the table in trust.py, and whom each broker admits."""

import ssl
from typing import NamedTuple

from system.clients.security.pki import EC, LEAF, Pki

CA = "basicConstraints=critical,CA:TRUE"
P384, P521 = (EC.replace("P-256", it) for it in ("P-384", "P-521"))
PSS = "-sigopt rsa_padding_mode:pss"
PSS_KEY = "rsa-pss -pkeyopt rsa_keygen_bits:2048"
PSS_LIMITS = "-pkeyopt rsa_pss_keygen_md:sha256 -pkeyopt rsa_pss_keygen_mgf1_md:sha256"
POLICY = "certificatePolicies=critical,1.2.3.4"
QUALIFIED = "certificatePolicies=critical,@policy\n[policy]\npolicyIdentifier=1.2.3.4\nCPS=http://x"
DOMAIN = "nameConstraints=critical,permitted;DNS:example.com"
DIRECTORY = "nameConstraints=critical,permitted;dirName:names\n[names]\nO=ours"

# In the trust store.
ROOTS = {
    "root": {},
    "root384": {"key": P384},
    "root521": {"key": P521},
    "rootrsa": {"key": "rsa:2048"},
    "rootpss": {"key": f"{PSS_KEY} {PSS_LIMITS}"},
    "rooted": {"key": "ed25519"},
    "root1024": {"key": "rsa:1024"},
    "rootdomain": {"extensions": f"{CA}\n{DOMAIN}"},
    "rootdirectory": {"extensions": f"{CA}\n{DIRECTORY}"},
}
# With a trusted name and another key.
TWINS = {
    "twin256": {"subject": "/CN=root"},
    "twin384": {"subject": "/CN=root384", "key": P384},
    "twin521": {"subject": "/CN=root521", "key": P521},
    "twinrsa": {"subject": "/CN=rootrsa", "key": "rsa:2048"},
}
# Sent by the client.
INTERMEDIATES = {
    "final": {"extensions": f"{CA},pathlen:0"},
    "toodeep": {"by": "final"},
    "policies": {"extensions": f"{CA}\n{POLICY}\nextendedKeyUsage=anyExtendedKeyUsage"},
    "domain": {"extensions": f"{CA}\n{DOMAIN}"},
    "servers": {"extensions": f"{CA}\nextendedKeyUsage=serverAuth"},
    "explicit": {"extensions": f"{CA}\npolicyConstraints=requireExplicitPolicy:0"},
    "nomapping": {"extensions": f"{CA}\npolicyConstraints=critical,inhibitPolicyMapping:0"},
    "over": {"days": -1},
    "noauthority": {"extensions": LEAF},
    "ancient": {"extensions": ""},
    "forged": {"by": "twin256"},
}

BOTH, NEITHER, KAFKA_ONLY = "both", "neither", "only Kafka"


class Kind(NamedTuple):
    admitted_by: str
    choices: dict
    # What uringlog's log says of the refusal.
    cause: str = ""


KINDS = {
    "catrue": Kind(BOTH, {"extensions": CA}),
    "catrueoffinal": Kind(BOTH, {"by": "final", "extensions": CA}),
    "criticalpolicy": Kind(BOTH, {"extensions": POLICY}),
    "anyusage": Kind(BOTH, {"extensions": "extendedKeyUsage=critical,anyExtendedKeyUsage"}),
    "ofpolicies": Kind(BOTH, {"by": "policies"}),
    "ofnomapping": Kind(BOTH, {"by": "nomapping"}),
    "version1offinal": Kind(BOTH, {"by": "final", "extensions": ""}),
    "p384": Kind(BOTH, {"key": P384}),
    "p521": Kind(BOTH, {"key": P521}),
    "ed25519": Kind(BOTH, {"key": "ed25519", "by": "rooted"}),
    "sha512": Kind(BOTH, {"signing": "-sha512"}),
    "sha512of384": Kind(BOTH, {"by": "root384", "signing": "-sha512"}),
    "of521": Kind(BOTH, {"by": "root521"}),
    "sha384of521": Kind(BOTH, {"by": "root521", "signing": "-sha384"}),
    "sha512of521": Kind(BOTH, {"by": "root521", "signing": "-sha512", "extensions": ""}),
    "rsa2048": Kind(BOTH, {"by": "rootrsa", "key": "rsa:2048"}),
    "pss": Kind(BOTH, {"by": "rootrsa", "signing": PSS}),
    "pss0": Kind(BOTH, {"by": "rootrsa", "signing": f"-sha384 {PSS} -sigopt rsa_pss_saltlen:0"}),
    "pss20": Kind(BOTH, {"by": "rootrsa", "signing": f"-sha512 {PSS} -sigopt rsa_pss_saltlen:20"}),
    "pss32": Kind(BOTH, {"by": "rootrsa", "signing": f"{PSS} -sigopt rsa_pss_saltlen:32"}),
    "ofpss": Kind(BOTH, {"by": "rootpss"}),
    "psskey": Kind(BOTH, {"key": PSS_KEY}),
    "in.example.com": Kind(BOTH, {"by": "domain"}),
    "ofrootdomain": Kind(BOTH, {"by": "rootdomain"}),
    "outside": Kind(NEITHER, {"by": "domain"}, "is outside the nameConstraints"),
    "san.example.com": Kind(NEITHER, {"by": "domain", "extensions": "subjectAltName=DNS:other"}),
    "oftoodeep": Kind(NEITHER, {"by": "toodeep", "extensions": CA}, "has more intermediate"),
    "ofover": Kind(NEITHER, {"by": "over"}, "has an intermediate authority that has expired"),
    "ofnoauthority": Kind(NEITHER, {"by": "noauthority"}),
    "ofancient": Kind(NEITHER, {"by": "ancient"}),
    "offorged": Kind(NEITHER, {"by": "forged"}),
    "oftwin256": Kind(NEITHER, {"by": "twin256", "signing": "-sha512", "extensions": CA}),
    "oftwin384": Kind(NEITHER, {"by": "twin384", "signing": "-sha512"}),
    "oftwin521": Kind(NEITHER, {"by": "twin521"}),
    "oftwinrsa": Kind(NEITHER, {"by": "twinrsa", "signing": PSS}),
    "signsonlycertificates": Kind(NEITHER, {"extensions": f"{CA}\nkeyUsage=keyCertSign"}),
    "explicit": Kind(NEITHER, INTERMEDIATES["explicit"], "has requireExplicitPolicy"),
    "qualified": Kind(NEITHER, {"extensions": QUALIFIED}, "has critical certificatePolicies"),
    "unknown": Kind(NEITHER, {"extensions": "1.2.3=critical,DER:0500"}, "has the critical"),
    "points": Kind(NEITHER, {"extensions": "crlDistributionPoints=critical,URI:http://x"}),
    "ed448": Kind(NEITHER, {"key": "ed448"}),
    "md5": Kind(NEITHER, {"by": "rootrsa", "signing": "-md5"}, "is signed with MD5"),
    "sha1": Kind(KAFKA_ONLY, {"signing": "-sha1"}, "is signed with SHA-1"),
    "sha224": Kind(KAFKA_ONLY, {"signing": "-sha224"}, "is signed with SHA-224"),
    "rsa1024": Kind(KAFKA_ONLY, {"key": "rsa:1024"}, "has an RSA key of 1024 bits"),
    "of1024": Kind(KAFKA_ONLY, {"by": "root1024"}, 'is issued by "CN=root1024", who has an RSA'),
    "ofservers": Kind(KAFKA_ONLY, {"by": "servers"}, "or an intermediate authority has"),
    "ofdirectory": Kind(KAFKA_ONLY, {"by": "rootdirectory"}),
    "beyond": Kind(KAFKA_ONLY, {"by": "rootdomain", "extensions": "subjectAltName=DNS:other"}),
}


def make(pki: Pki) -> None:
    """kinds.pem trusts the roots. many.pem adds more than 64 KiB of subjects."""
    for name, choices in (ROOTS | TWINS).items():
        pki.issue(name, **{"by": None, "extensions": CA} | choices)
    issued = {name: {"extensions": CA} | it for name, it in INTERMEDIATES.items()}
    for name, choices in (issued | {name: it.choices for name, it in KINDS.items()}).items():
        by = choices.get("by", "root")
        pki.issue(name, **choices | {"by": by})
        if by in INTERMEDIATES:
            pki.write(f"{name}.crt", pki.read(f"{name}.crt", f"{by}.crt"))
            pki.write(f"{name}.pem", pki.read(f"{name}.key", f"{name}.crt"))
    pki.write("kinds.pem", pki.read(*(f"{it}.crt" for it in ROOTS)))
    pki.issue("device", f"/OU={'x' * 60}" * 12 + "/CN=device-000", by=None)
    device = ssl.PEM_cert_to_DER_cert(pki.read("device.crt"))
    devices = (device.replace(b"device-000", b"device-%03d" % it) for it in range(90))
    pki.write("many.pem", pki.read("root.crt") + "".join(map(ssl.DER_cert_to_PEM_cert, devices)))


def admitted(is_kafka: bool, version: ssl.TLSVersion) -> dict[str, str]:
    wanted = (BOTH, KAFKA_ONLY) if is_kafka else (BOTH,)
    names = [name for name, it in KINDS.items() if it.admitted_by in wanted]
    if not is_kafka and version == ssl.TLSVersion.TLSv1_2:
        names.remove("psskey")
    if is_kafka and version == ssl.TLSVersion.TLSv1_3:
        names.remove("sha224")
    return {it: f"CN={it}" for it in names}


def warnings_at_the_start() -> list[str]:
    return [
        '"CN=root1024" in the trust store vouches for nobody: it has an RSA key of 1024 bits',
        '"CN=rootdirectory" in the trust store vouches for nobody: it has nameConstraints',
    ]
