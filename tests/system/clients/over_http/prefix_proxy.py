"""A reverse proxy that serves a local port below a path prefix, and can delay chosen requests."""

import contextlib
import http.client
import http.server
import socket
import threading

PREFIX = "/tools/log"


class Forwarder(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if not self.path.startswith(f"{PREFIX}/"):
            self.send_error(404)
            return
        if self.server.holds(self.path):
            self.server.released.wait()
        self.server.clients.append(self.connection)
        upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream_port)
        with contextlib.closing(upstream), contextlib.suppress(OSError, http.client.HTTPException):
            upstream.request("GET", self.path.removeprefix(PREFIX), headers=dict(self.headers))
            response = upstream.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            while data := response.read1(1 << 16):
                self.wfile.write(data)

    def log_message(self, *_):
        pass


class PrefixProxy(http.server.ThreadingHTTPServer):
    """A request waits for the event `released` if `holds` is true of the request's path."""

    request_queue_size = 32

    def __init__(self, upstream_port, holds=lambda _: False):
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.upstream_port, self.holds, self.released = upstream_port, holds, threading.Event()
        self.clients = []
        self.url = f"http://localhost:{self.server_port}{PREFIX}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()

    @contextlib.contextmanager
    def outage(self):
        """Cuts the running responses, and holds all requests until the block ends."""
        self.released.clear()
        self.holds = lambda _: True
        while self.clients:
            with contextlib.suppress(OSError):
                self.clients.pop().shutdown(socket.SHUT_RDWR)
        yield
        self.released.set()

    def __exit__(self, *_):
        self.released.set()
        self.shutdown()
        self.server_close()
