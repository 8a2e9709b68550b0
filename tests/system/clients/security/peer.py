"""A connection that takes a login step by step."""

from system.support import lib, locked, raw
from system.support.raw import (
    array,
    blob,
    compact,
    compact_array,
    i8,
    i16,
    i32,
    i64,
    text,
)

API_VERSIONS, DESCRIBE_CONFIGS, CREATE_TOKEN, ALTER_CONFIGS, ALTER_QUOTAS = 18, 32, 38, 44, 49
BROKER = 4
CLOSED = "closed"


def outcome(call, *arguments, **more):
    """What the call gives, the code and words of a refusal, or CLOSED."""
    try:
        return call(*arguments, **more)
    except lib.Refused as refusal:
        return str(refusal)
    except TimeoutError:
        raise
    except OSError:
        return CLOSED


class Peer(raw.Connection):
    def __init__(self, connection):
        self.socket, self.number, self.is_flexible = connection, 0, False

    def rest(self):
        """All that comes until the server closes."""
        found = b""
        while (part := outcome(self.socket.recv, 4096)) not in (b"", CLOSED):
            found += part
        return found

    def versions(self, version=0):
        return self.ask(API_VERSIONS, version, b"\0" if version > 2 else b"").i16()

    def bare(self, token):
        self.socket.sendall(blob(token))
        return self.exactly(raw.Answer(self.exactly(4)).i32())

    def plain(self, user="ada", password=locked.PASSWORD, acts_as=""):
        self.handshake("PLAIN")
        self.authenticate(f"{acts_as}\0{user}\0{password}".encode())
        return self.user()

    def scram(self, user="admin", bits=512, **more):
        self.handshake(f"SCRAM-SHA-{bits}")
        locked.scram(self.authenticate, user, bits=bits, **more)
        return self.user()

    def bearer(self, token, acts_as=""):
        self.handshake("OAUTHBEARER")
        if self.authenticate(f"n,{acts_as},\1auth=Bearer {token}\1\1".encode()):
            self.authenticate(b"\1")
        return self.user()

    def user(self):
        """Whom the server takes this connection for: a refused token still names its owner."""
        answer = self.ask(CREATE_TOKEN, 1, array([]) + i64(-1))
        return (answer.i16(), answer.text(), answer.text())[2]

    def configure(self, name, value):
        """Sets a setting of the broker, or takes it away; the error."""
        change = text(name) + i8(value is None) + text(value if value is None else str(value))
        body = array([i8(BROKER) + text("1") + array([change])]) + i8(0)
        answer = self.ask(ALTER_CONFIGS, 0, body)
        return (answer.i32(), answer.i32(), answer.i16())[2]

    def settings(self):
        """Name: value, and whether it is sensitive; beside them the answer's bytes."""
        answer = self.ask(DESCRIBE_CONFIGS, 1, array([i8(BROKER) + text("1") + i32(-1)]) + i8(1))
        answer.bytes(10), answer.text(), answer.bytes(1), answer.text()
        found = {}
        for _ in range(answer.i32()):
            name = answer.text()
            found[name] = answer.text(), bool(answer.bytes(3)[2])
            for _ in range(answer.i32()):
                answer.text(), answer.text(), answer.bytes(1)
        return found, answer.data

    def cluster(self):
        answer = self.ask(60, 0, b"\0\0", is_flexible=True)
        answer.bytes(6), answer.compact(), answer.compact(), answer.bytes(9)
        return f"{answer.compact()}:{answer.i32()}"

    def tokens(self):
        """The bodies of the answers of keys 38 to 41."""
        create = compact(None) * 2 + compact_array([]) + i64(-1) + b"\0"
        change = blob(b"hmac") + i64(1)
        requests = (38, 3, create, True), (39, 1, change), (40, 1, change), (41, 1, i32(-1))
        return [self.ask(*request).data[4:] for request in requests]

    def send_records(self, topic, partition, records):
        topics = array([text(topic) + array([i32(partition) + blob(records)])])
        self.send(raw.PRODUCE, 7, text(None) + i16(-1) + i32(30_000) + topics)

    def produced(self):
        """Error, base offset and throttle time."""
        answer = self.receive()
        answer.i32(), answer.text(), answer.bytes(8)
        return answer.i16(), answer.i64(), int.from_bytes(answer.data[-4:], "big")

    def fetch(self, topic, partitions, offset, size):
        """The records of each partition."""
        wanted = array([i32(number) + i64(offset) + i32(size) for number in partitions])
        head = i32(-1) + i32(0) + i32(0) + i32(50 << 20) + i8(0)
        answer = self.ask(1, 4, head + array([text(topic) + wanted]))
        answer.bytes(8), answer.text()
        return [(answer.bytes(26), answer.blob())[1] for _ in range(answer.i32())]
