"""Compares the upload and the cold read of a tiered topic with rclone's for the same objects.

The contenders take turns in each round. All files are in the page cache, and the server is started
anew before each read, so that its own cache is empty.
"""

import contextlib
import fcntl
import os
import shutil
import socket
import socketserver
import statistics
import threading
import time
from collections import defaultdict

from system.bucket.store import BUCKET
from system.bucket.tiered import TieredServer, wrapper
from system.support import fetching, lib
from system.support.cases import equal

DELAY_S, RECORD_BYTES, PIPE_BYTES = 0.03, 1000, 1 << 20


class Delaying(socketserver.ThreadingTCPServer):
    """Delays each request. The kernel moves the responses, so they cost little CPU time."""

    daemon_threads, request_queue_size = True, 128

    def __init__(self, store):
        super().__init__(("127.0.0.1", 0), None)
        self.store, self.url = store, f"http://127.0.0.1:{self.server_address[1]}"
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client, _):
        with socket.create_connection(("127.0.0.1", self.store.port)) as store:
            for it in (client, store):
                it.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=splice, args=(store, client), daemon=True)
            responses.start()
            with contextlib.suppress(OSError):
                while data := client.recv(PIPE_BYTES):
                    if data.startswith((b"GET /", b"HEAD /", b"PUT /", b"DELETE /")):
                        time.sleep(DELAY_S)
                    store.sendall(data)
            with contextlib.suppress(OSError):
                store.shutdown(socket.SHUT_RDWR)
            responses.join()


def splice(source, target):
    reader, writer = os.pipe()
    fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
    with contextlib.suppress(OSError):
        while left := os.splice(source.fileno(), writer, PIPE_BYTES):
            while left:
                left -= os.splice(reader, target.fileno(), left)
        target.shutdown(socket.SHUT_WR)
    os.close(reader)
    os.close(writer)


def must(*command):
    done = lib.run(list(map(str, command)))
    assert done.returncode == 0, done.stderr.decode()


class Round:
    """One server with one topic. `rates` has the MB/s of each contender in all rounds."""

    def __init__(self, trial, rates):
        self.trial, self.rates, self.direct = (trial, rates, f"http://{trial.store.address}")
        self.server = server = TieredServer(trial, is_direct=True, shards=2)
        self.objects = f":s3:{BUCKET}/{trial.prefix}"
        sizes = trial.options
        server.start().cli("topic", "create", "events", f"-csegment.bytes={sizes.segment_mib}MiB")
        count = sizes.total_mb * 10**6 // RECORD_BYTES
        server.cli("bench", "produce", "events", f"-n{count}", f"--size={RECORD_BYTES}")
        equal(server.stop(), 0)
        self.count = server.start().bases()[-1]
        assert self.count, "--total-mb must be more than one segment"
        self.bytes = sum(len(it.read_bytes()) for it in server.segments()[:-1])

    @contextlib.contextmanager
    def timed(self, job, contender):
        os.sync()
        began = time.monotonic()
        yield
        self.rates[job][contender].append(self.bytes / 1e6 / (time.monotonic() - began))

    def rclone(self, endpoint, *arguments):
        store = ["--s3-provider=Minio", "--s3-env-auth", f"--s3-endpoint={endpoint}"]
        must(*wrapper(endpoint), "rclone", "--config=", *store, "--s3-no-check-bucket", *arguments)

    def upload(self):
        server, copy = self.server, self.server.work / "objects"
        with self.timed("upload", "uringlog"):
            server.alter({"remote.storage.enable": "true"})
            server.wait_until_uploaded()
        with self.timed("cold read", "rclone copy"):
            self.rclone(self.direct, "copy", self.objects, copy)
        with self.timed("upload", "rclone copy"):
            self.rclone(self.direct, "copy", copy, f"{self.objects}-rclone")
        self.consume("cold read", "uringlog before the eviction")
        equal(server.evict().offset(fetching.EARLIEST_LOCAL), self.count)

    def read(self, job, endpoint):
        server = self.server
        server.wrapper = wrapper(endpoint)
        with self.timed(job, "rclone cat"):
            self.rclone(endpoint, "cat", "--discard", "--include=*.log", self.objects)
        server.restart().starts()
        self.consume(job, "uringlog bench consume")
        if shutil.which("kcat"):
            server.restart().starts()
            kcat = ["kcat", "-C", "-b", server.address, "-tevents", f"-c{self.count}", "-f", ""]
            # librdkafka would pause for a second each time that its queue is full.
            kcat += ["-Xqueued.min.messages=10000000", "-Xqueued.max.messages.kbytes=2000000"]
            with self.timed(job, "uringlog with kcat"):
                must(*kcat)

    def consume(self, job, contender):
        with self.timed(job, contender):
            summary = self.server.cli("bench", "consume", "events", f"-n{self.count}")
        assert summary["records"] >= self.count, summary

    def close(self):
        self.server.kill()
        shutil.rmtree(self.server.work)
        for key in self.trial.store.objects(self.trial.prefix):
            self.trial.store.delete(key)


def run(trial):
    rates, delaying = defaultdict(lambda: defaultdict(list)), Delaying(trial.store)
    for _ in range(trial.options.rounds):
        one = Round(trial, rates)
        one.upload()
        one.read("cold read", one.direct)
        one.read(f"cold read, +{DELAY_S * 1000:.0f} ms", delaying.url)
        one.close()
    print("| job | contender | median MB/s | least | most | of rclone's best |")
    print("|---|---|--:|--:|--:|--:|")
    for job, contenders in rates.items():
        medians = {name: statistics.median(it) for name, it in contenders.items()}
        best = max(it for name, it in medians.items() if name.startswith("rclone"))
        for name, it in contenders.items():
            figures = f"{medians[name]:.0f} | {min(it):.0f} | {max(it):.0f}"
            print(f"| {job} | {name} | {figures} | {medians[name] / best:.2f} |")
