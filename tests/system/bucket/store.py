"""Starts an object store on loopback, and reads and changes its objects without uringlog."""

import hashlib
import hmac
import http.client
import time
from collections import namedtuple
from contextlib import closing
from urllib.parse import quote
from xml.etree import ElementTree

from system.support import lib
from system.support.nodes import Node

BUCKET, REGION = "backups", "us-east-1"
ACCESS_KEY, SECRET_KEY = "ACCESSKEYOFTHETESTS", "SecretKeyOfTheTests/with+signs"

Response = namedtuple("Response", "status headers body")


class Store(Node):
    """MinIO or `rclone serve s3`, with one bucket."""

    def __init__(self, work, program):
        super().__init__(work, program, f"127.0.0.1:{lib.free_port(1)}")
        # The developer's settings of either program must not apply.
        self.wrapper = ["env", "-i", f"HOME={self.work}"]
        # One thread and rare garbage collections save CPU time.
        self.wrapper += ["GOMAXPROCS=1", "GOGC=400"]
        if program.name == "minio":
            self.wrapper += [f"MINIO_ROOT_USER={ACCESS_KEY}", f"MINIO_ROOT_PASSWORD={SECRET_KEY}"]
            self.wrapper += ["MINIO_UPDATE=off", "MINIO_BROWSER=off"]
            self.command = [program, "server", "--address", self.address, self.data]
        else:
            self.command = [program, "serve", "s3", "--addr", self.address, self.data]
            self.command += ["--auth-key", f"{ACCESS_KEY},{SECRET_KEY}"]

    def start(self):
        def has_bucket():
            assert self.is_running(), f"the store has ended: {self.said()[-2000:]}"
            return lib.accepts(self.port) and self.ask("PUT").status == 200

        self.data.mkdir(parents=True)
        self.launch()
        lib.wait_until(has_bucket, "the store to make a bucket", pause=0.2)
        return self

    def exchange(self, method, target, headers, body):
        with closing(http.client.HTTPConnection(self.address, timeout=lib.DEADLINE_S)) as link:
            try:
                link.request(method, target, body or None, headers)
            except (BrokenPipeError, ConnectionResetError):
                # A store may refuse a request before it has read the body.
                pass
            response = link.getresponse()
            return Response(response.status, response.getheaders(), response.read())

    def ask(self, method, key="", query=None, body=b"", bucket=BUCKET):
        path = quote(f"/{bucket}/{key}" if key else f"/{bucket}")
        pairs = sorted((query or {}).items())
        query = "&".join(f"{name}={quote(value, safe='')}" for name, value in pairs)
        headers = signed_headers(self.address, (method, path, query), body)
        return self.exchange(method, f"{path}?{query}", headers, body)

    def must(self, method, key="", **more):
        response = self.ask(method, key, **more)
        assert response.status < 300, f"{method} {key}: {response}"
        return response.body

    def get(self, key):
        return self.must("GET", key)

    def put(self, key, body):
        self.must("PUT", key, body=body)

    def delete(self, key):
        self.must("DELETE", key)

    def objects(self, prefix):
        """Maps each key below `prefix` to its size and entity tag."""
        found, query = {}, {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self.must("GET", query=query))
            for it in page.findall("{*}Contents"):
                found[it.findtext("{*}Key")] = int(it.findtext("{*}Size")), it.findtext("{*}ETag")
            if page.findtext("{*}IsTruncated") != "true":
                return found
            query["continuation-token"] = page.findtext("{*}NextContinuationToken")


def signed_headers(host, request_line, body):
    """Signs with AWS Signature Version 4. `request_line` has the method, path and query."""
    now, digest = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256(body).hexdigest()
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
    lines = [*request_line, *map(":".join, headers.items()), "", names, digest]
    hashed = hashlib.sha256("\n".join(lines).encode()).hexdigest()
    signature = f"AWS4{SECRET_KEY}".encode()
    for text in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashed}"):
        signature = hmac.digest(signature, text.encode(), "sha256")
    fields = f"Credential={ACCESS_KEY}/{scope}, SignedHeaders={names}, Signature={signature.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}
