"""The link between a gateway and one broker of the hub, with the faults of a bad uplink."""

import queue
import socket
import struct
import threading
import time
from collections import Counter
from contextlib import suppress

from system.support import lib, raw

# A request begins with its size and its API key.
REQUEST_HEAD = struct.Struct(">ih")
PACKET_BYTES, CHUNK_BYTES = 1400, 1 << 16
# The broker sees the gateways at this address, so an ACL can tell them from the cases.
GATEWAY_HOST = "127.0.0.2"


class Direction:
    """The bytes that all connections send one way. They share the rate."""

    def __init__(self):
        self.bytes = 0
        self.free_at = 0
        self.lock = threading.Lock()

    def carry(self, size, bytes_per_s):
        """Counts the bytes, and returns when the link has had the time to send them."""
        with self.lock:
            self.bytes += size
            if not bytes_per_s:
                return
            self.free_at = max(self.free_at, time.monotonic()) + size / bytes_per_s
            sent_at = self.free_at
        sleep_until(sent_at)


def sleep_until(moment):
    remaining_s = moment - time.monotonic()
    if remaining_s > 0:
        time.sleep(remaining_s)


class Relay:
    """Listens at `address`, and passes plaintext connections on to `target`."""

    def __init__(self, target):
        self.target = lib.split_address(target)
        port = lib.free_port(1)
        self.address = f"127.0.0.1:{port}"
        self.listener = socket.create_server(("127.0.0.1", port))
        self.connections = []
        self.lock = threading.Lock()
        self.upstream = Direction()
        self.downstream = Direction()
        self.accepted = 0
        self.lost_responses = 0
        # The number of requests by their API keys.
        self.requests = Counter()
        # The time at which the relay last passed bytes of a Produce request to the broker.
        self.last_produce_at = 0
        self.restore()
        threading.Thread(target=self.accept, daemon=True).start()

    def restore(self):
        """Ends all faults for new connections. A connection that has lost bytes stays silent."""
        self.is_down = False
        self.loses_requests = False
        self.loses_responses = False
        self.limit(None, 0)

    def limit(self, bytes_per_s, round_trip_s):
        """Call this before the gateway connects. On a slow link the receive buffer is small, or the
        kernel would acknowledge a whole request at once."""
        self.bytes_per_s = bytes_per_s
        self.delay_s = round_trip_s / 2
        buffer_bytes = 8 * PACKET_BYTES if bytes_per_s else 1 << 20
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
        self.listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, PACKET_BYTES)

    def cut(self):
        """Closes all connections."""
        with self.lock:
            for connection in self.connections:
                connection.close()
            self.connections.clear()

    def reconnect(self):
        self.restore()
        self.cut()

    def go_down(self):
        """Closes all connections, and each new one until `restore`."""
        self.is_down = True
        self.cut()

    def lose_response(self, write):
        """Calls `write`, and returns when the broker has answered a Produce request in vain."""
        self.loses_responses = True
        before = self.lost_responses
        write()
        lib.wait_until(lambda: self.lost_responses > before, "a response to lose", pause=0.005)

    def lose_request(self, write):
        """Calls `write`, and returns when a connection has gone silent at a Produce request."""
        self.loses_requests = True
        write()

        def is_lost():
            return any(connection.is_silent for connection in list(self.connections))

        lib.wait_until(is_lost, "a request to lose", pause=0.005)

    def traffic(self):
        """The bytes of both directions so far, without the headers of TCP and IP."""
        return self.upstream.bytes + self.downstream.bytes

    def accept(self):
        while True:
            gateway, _ = self.listener.accept()
            self.accepted += 1
            with self.lock:
                broker = self.connect()
                if broker:
                    self.connections.append(Connection(self, gateway, broker))
                else:
                    gateway.close()

    def connect(self):
        if self.is_down:
            return None
        try:
            return socket.create_connection(self.target, source_address=(GATEWAY_HOST, 0))
        except OSError:
            return None


class Connection:
    """A deaf connection passes nothing to the gateway, not even the broker's close. A silent one
    passes nothing either way."""

    def __init__(self, relay, gateway, broker):
        self.relay = relay
        self.gateway = gateway
        self.broker = broker
        self.is_deaf = False
        self.is_silent = False
        for end in (gateway, broker):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        for read, sink in ((self.requests, broker), (self.responses, gateway)):
            in_flight = queue.SimpleQueue()
            threading.Thread(target=self.send, args=(read, in_flight), daemon=True).start()
            threading.Thread(target=self.deliver, args=(in_flight, sink), daemon=True).start()

    def close(self):
        for end in (self.gateway, self.broker):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def send(self, read, in_flight):
        with suppress(OSError):
            for chunk in read():
                in_flight.put((time.monotonic() + self.relay.delay_s, chunk))
        in_flight.put((0, b""))

    def deliver(self, in_flight, sink):
        with suppress(OSError):
            while True:
                due, chunk = in_flight.get()
                if not chunk:
                    break
                sleep_until(due)
                sink.sendall(chunk)
        if sink is self.broker or not self.is_deaf:
            self.close()

    def receive(self, source, direction, size_max=CHUNK_BYTES, flags=0):
        rate = self.relay.bytes_per_s
        chunk = source.recv(min(size_max, PACKET_BYTES if rate else CHUNK_BYTES), flags)
        if not chunk:
            raise ConnectionError("the peer has closed the connection")
        direction.carry(len(chunk), rate)
        return chunk

    def requests(self):
        relay = self.relay
        while True:
            chunk = self.receive(
                self.gateway, relay.upstream, REQUEST_HEAD.size, socket.MSG_WAITALL
            )
            if len(chunk) < REQUEST_HEAD.size:
                return
            size, key = REQUEST_HEAD.unpack(chunk)
            relay.requests[key] += 1
            if key == raw.PRODUCE:
                self.is_silent |= relay.loses_requests
                self.is_deaf |= relay.loses_requests or relay.loses_responses
            remaining = 4 + size
            while True:
                if not self.is_silent:
                    if key == raw.PRODUCE:
                        relay.last_produce_at = time.monotonic()
                    yield chunk
                remaining -= len(chunk)
                if not remaining:
                    break
                chunk = self.receive(self.gateway, relay.upstream, remaining)

    def responses(self):
        while True:
            chunk = self.receive(self.broker, self.relay.downstream)
            if self.is_deaf:
                self.relay.lost_responses += 1
            else:
                yield chunk
