"""Stores in Java's formats and in BER, for the checks that read them."""

from collections.abc import Iterator

from system.clients.security.pki import Pki
from system.support.locked import PASSWORD

CONSTRUCTED, OCTETS, ENCRYPTED_CONTENT = 0x20, 0x04, 0x80
CHUNK_BYTES = 100
# Both keytool and the server pay for each iteration. The store java.p12 has Java's own 10,000.
FEW_ITERATIONS = " ".join(
    f"-J-Dkeystore.pkcs12.{it}IterationCount=200" for it in ("keyPbe", "certPbe", "mac")
)


def keytool(pki: Pki, words: str, password: str = PASSWORD) -> None:
    quick = "-J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -J-Djdk.jceks.iterationCount=10000"
    pki.run(f"env LC_ALL=C.UTF-8 keytool {quick} -noprompt -storepass {password} {words}")


def add_key(pki: Pki, pem: str, alias: str, store: str, more: str = "", **password: str) -> None:
    """The ending of the store's name is its type."""
    export = f"openssl pkcs12 -export -passout pass:{PASSWORD} -iter 200 -out source.p12"
    pki.run(f"{export} -in {pem} -name {alias}")
    source = f"-srckeystore source.p12 -srcstorepass {PASSWORD} -srcalias {alias}"
    kind = store.split(".")[-1].replace("p12", "pkcs12")
    target = f"-destkeystore {store} -deststoretype {kind}"
    keytool(pki, f"{FEW_ITERATIONS} -importkeystore {source} {target} {more}", **password)


def binary(pki: Pki, name: str) -> bytes:
    return (pki.folder / name).read_bytes()


def elements(der: bytes) -> Iterator[tuple[int, bytes, bytes]]:
    """Tag, content, and the whole of each."""
    while der:
        start = 2 + (der[1] & 0x7F if der[1] & 0x80 else 0)
        end = start + (int.from_bytes(der[2:start], "big") if der[1] & 0x80 else der[1])
        yield der[0], der[start:end], der[:end]
        der = der[end:]


def as_ber(der: bytes, levels: int = 0) -> bytes:
    """With indefinite lengths and long strings in chunks, in `levels` of nested strings too.

    A MAC covers what is in the outermost string, so only a store without one can have levels.
    """
    ber = b""
    for tag, content, whole in elements(der):
        if tag & CONSTRUCTED:
            ber += bytes([tag, 0x80]) + as_ber(content, levels) + b"\0\0"
        elif tag in (OCTETS, ENCRYPTED_CONTENT) and len(content) > CHUNK_BYTES:
            inner = as_ber(content, levels - 1) if levels and tag == OCTETS else content
            chunks = (inner[at : at + CHUNK_BYTES] for at in range(0, len(inner), CHUNK_BYTES))
            ber += bytes([tag | CONSTRUCTED, 0x80])
            ber += b"".join(bytes([OCTETS, len(it)]) + it for it in chunks) + b"\0\0"
        else:
            ber += whole
    return ber
