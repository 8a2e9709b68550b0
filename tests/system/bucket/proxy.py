"""A proxy between uringlog and the store, which notes every request and can disturb it.

A rule is a function that gets a `Request` and returns the bytes of the HTTP response, or a `Cut`.
"""

import contextlib
import http.server
import random
import socket
import threading
import time
from collections import Counter, namedtuple
from urllib.parse import parse_qsl, unquote, urlsplit

from system.bucket.store import Response
from system.support import lib

# The connection ends after these bytes.
Cut = namedtuple("Cut", "sent")


class Request:
    def __init__(self, store, head, body):
        self.store, self.body = store, body
        self.method, self.target, self.headers = head.command, head.path, dict(head.headers)
        url = urlsplit(self.target)
        self.query = dict(parse_qsl(url.query, keep_blank_values=True))
        self.key = unquote(url.path)[1:].partition("/")[2]
        folder = self.key.partition("uringlog-backup/")[2].partition("/")[0]
        what = folder or self.key.rpartition("/")[2].rpartition(".")[2]
        # "LIST", or a method and a backup's folder or a key's extension: "PUT data", "GET log".
        self.kind = "LIST" if "list-type" in self.query else f"{self.method} {what}"
        # An eviction reads one byte of each object, which is no download.
        if head.headers.get("Range") == "bytes=0-0":
            self.kind = f"PROBE {what}"

    def __repr__(self):
        return f"{self.method} {self.key or self.query.get('prefix')}"

    def forward(self):
        return self.store.exchange(self.method, self.target, self.headers, self.body)


def encode(response):
    framing = ("content-length", "transfer-encoding", "connection")
    lines = [f"HTTP/1.1 {response.status} {http.HTTPStatus(response.status).phrase}"]
    lines += [f"{name}: {value}" for name, value in response.headers if name.lower() not in framing]
    lines += [f"Content-Length: {len(response.body)}", "", ""]
    return "\r\n".join(lines).encode() + response.body


def forward(request):
    return encode(request.forward())


def error(status, code, message="The test says so."):
    body = f"<Error><Code>{code}</Code><Message>{message}</Message></Error>".encode()
    return lambda _: encode(Response(status, [("Content-Type", "application/xml")], body))


def away(_):
    return Cut(b"")


def delay(seconds):
    def rule(request):
        time.sleep(seconds)
        return forward(request)

    return rule


def lose_response(request):
    request.forward()
    return Cut(b"")


def cut_body(request):
    """Cuts an upload on its way to the store, or a response in the middle of its body."""
    if request.body:
        return Cut(b"")
    response = request.forward()
    return Cut(encode(response)[: -1 - len(response.body) // 2])


def small_page(request):
    """Answers a listing with two keys at most. The changed query needs a new signature."""
    query = {name: value for name, value in request.query.items() if not name.startswith("X-Amz-")}
    return encode(request.store.ask("GET", query=query | {"max-keys": "2"}))


def only(kinds, rule):
    return lambda request: (rule if request.kind in kinds else forward)(request)


def first_of_each_kind(rule):
    first = {}
    return lambda it: (rule if first.setdefault(it.kind, it) is it else forward)(it)


class Faulty:
    """Delays, cuts or fails a `share` of the requests. `faults` counts them by name."""

    def __init__(self, seed, share=0.2):
        self.chance, self.share, self.faults = random.Random(seed), share, Counter()

    def __call__(self, request):
        if self.chance.random() >= self.share:
            return forward(request)
        rules = {
            "delayed": delay(self.chance.expovariate(4)),
            "dropped": away,
            "cut": cut_body,
            "unanswered": lose_response,
            "throttled": error(503, "SlowDown"),
            "failed": error(500, "InternalError"),
            "denied": error(403, "AccessDenied"),
        }
        name = self.chance.choice(list(rules))
        self.faults[name] += 1
        return rules[name](request)


class Hold:
    """Holds the responses of one kind until `released` is set. An `is_applied` request reaches the
    store before that, and any other never does."""

    def __init__(self, kind, is_applied=True):
        self.kind, self.is_applied = kind, is_applied
        self.reached, self.released = threading.Event(), threading.Event()

    def __call__(self, request):
        if request.kind != self.kind:
            return forward(request)
        response = forward(request) if self.is_applied else Cut(b"")
        self.reached.set()
        self.released.wait()
        return response


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def relay(self):
        assert "Transfer-Encoding" not in self.headers, "S3 refuses a body of unknown length"
        length = int(self.headers.get("Content-Length", 0))
        request = Request(self.server.store, self, self.rfile.read(length))
        if len(request.body) < length:
            raise ConnectionError("the client has ended")
        self.server.kinds[request.kind] += 1
        if self.server.keeps_requests:
            self.server.requests.append(request)
        response = self.server.rule(request)
        if isinstance(response, Cut):
            self.close_connection, response = True, response.sent
        self.wfile.write(response)

    do_GET = do_PUT = do_DELETE = relay

    def log_message(self, *_):
        pass


class Proxy(http.server.ThreadingHTTPServer):
    """Speaks HTTPS while `tls` is an SSL context. `kinds` counts the requests, also in a long run
    that cannot keep them in memory."""

    request_queue_size = 128

    def __init__(self, store, keeps_requests=True):
        super().__init__(("127.0.0.1", 0), Handler)
        self.store, self.rule, self.tls = store, forward, None
        self.requests, self.connections = [], set()
        self.kinds, self.keeps_requests = Counter(), keeps_requests
        threading.Thread(target=self.serve_forever, args=(0.1,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def url(self):
        return f"{'https' if self.tls else 'http'}://127.0.0.1:{self.server_port}"

    def process_request(self, request, client_address):
        self.connections.add(request)
        super().process_request(request, client_address)

    def finish_request(self, request, client_address):
        try:
            # Clients are killed, and refuse certificates.
            with contextlib.suppress(OSError), self.stream(request) as stream:
                super().finish_request(stream, client_address)
        finally:
            self.connections.remove(request)

    def stream(self, connection):
        return self.tls.wrap_socket(connection, server_side=True) if self.tls else connection

    def drain(self):
        """Waits until no request of an ended client can still reach the store."""
        # Connections are accepted in order, so the client's are all counted when this one ends.
        with socket.create_connection(self.server_address, lib.DEADLINE_S) as last:
            last.shutdown(socket.SHUT_WR)
            last.recv(1024)
        lib.wait_until(lambda: not self.connections, "the proxy's connections to end", pause=0.01)
