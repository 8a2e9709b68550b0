"""A bucket for a cluster's uringlog brokers, and reads of replicas whose records it has."""

import contextlib
import shutil
from collections import Counter
from pathlib import Path

from system.bucket import proxy, tiered
from system.bucket.store import BUCKET, Store
from system.cluster.admin import checked, fetch, patiently
from system.support import lib, record_batch

URL = f"s3://{BUCKET}/cluster"
RESTARTED = "the earlier records are in the bucket"
NO_MINIO = "neither minio nor micromamba is installed"


class HostProxy(proxy.Proxy):
    """Listens on a socket of a node's own network namespace."""

    def __init__(self, store, listener):
        self.listener = listener
        super().__init__(store, keeps_requests=False)

    def server_bind(self):
        self.socket.close()
        self.socket = self.listener
        super().server_bind()


class Bucket(contextlib.ExitStack):
    """MinIO, with a proxy for each broker in `proxies`."""

    def __init__(self, work):
        super().__init__()
        minio = shutil.which("minio")
        assert minio, NO_MINIO
        self.store = self.enter_context(Store(work / lib.topic_name("store"), Path(minio))).start()
        self.proxies = {}

    def serve(self, node, settings=tiered.SETTINGS, listener=None):
        """Gives the bucket to a broker that has not started yet."""
        own = HostProxy(self.store, listener) if listener else proxy.Proxy(self.store)
        self.proxies[node] = self.enter_context(own)
        node.wrapper = [*node.wrapper, *tiered.wrapper(own.url())]
        node.flags["remote"] = URL
        node.settings += settings
        return node

    def requests(self):
        """Counts the requests of all brokers by their kinds."""
        return sum((it.kinds.copy() for it in self.proxies.values()), Counter())


def bases(node, topic, index=0):
    """The base offsets of a replica's local segments."""
    return sorted(int(it.stem) for it in node.folder(topic, index).glob("*.log"))


def served_batches(node, topic, index, end):
    """The batches from offset 0 to `end`, as that broker serves them."""
    found = []

    def position():
        return found[-1].last + 1 if found else 0

    def call():
        return checked(fetch(node.address, topic, index, position(), MinBytes=1, MaxWaitMs=500))

    def is_at_end():
        found.extend(record_batch.split(patiently(call).Records or b""))
        return position() >= end

    lib.wait_until(is_at_end, f"offset {end} of {topic}-{index} at {node}", pause=0)
    return [it for it in found if it.base < end]
