"""A cluster whose nodes each have a network namespace, and whose brokers may have a file system.

This process is in a network and a mount namespace of its own, with the bridge and the clients. So
the host sees no link, rule or mount, and the kernel takes all away with the last process.
"""

import contextlib
import ctypes
import itertools
import os
import random
import shutil
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

from system.cluster.admin import Admin
from system.cluster.cluster import Cluster
from system.support.protocol import Connections

INSIDE = "URINGLOG_TEST_NAMESPACES"
UNSHARE = ["unshare", "--net", "--mount", *([] if os.geteuid() == 0 else ["--map-root-user"])]
PORT, CLIENTS = 9092, 254
DISK_BYTES = 400 << 20
ADMIN_TIMEOUT_S = 10
COMMAND_TIMEOUT_S = 120


def host_of(node_id):
    """In a range that is reserved for examples. No namespace has a route out of it."""
    return f"192.0.2.{node_id}"


def run(*command, stdin=None):
    command = [*map(str, command)]
    # Unlike `subprocess.run`, this does not wait for a process that is stuck in the kernel.
    pipe = subprocess.PIPE
    process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
    try:
        said = process.communicate(stdin, COMMAND_TIMEOUT_S)[1]
    finally:
        process.kill()
    assert process.returncode == 0, f"{command}: {said}"


def obstacle():
    """Why this machine cannot run such a cluster, or None."""
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    probe = "ip link add name a type bridge && ip link add name b type veth && nft add table ip c"
    done = subprocess.run([*UNSHARE, "sh", "-c", probe], capture_output=True, check=False)
    return f"no network namespaces: {done.stderr.decode().strip()}" if done.returncode else None


def enter_namespaces():
    """Starts this program anew in them, unless that is where it runs."""
    if os.environ.get(INSIDE) != str(os.getpid()):
        if found := obstacle():
            sys.exit(found)
        os.environ[INSIDE] = str(os.getpid())
        os.execvp("unshare", [*UNSHARE, sys.executable, *sys.orig_argv[1:]])


class Network:
    def __init__(self, folder):
        assert os.environ.get(INSIDE) == str(os.getpid()), "this is the host's own network"
        self.folder = folder
        self.tables = itertools.count()
        bridge = f"""link set lo up
            link add name hub type bridge
            address add {host_of(CLIENTS)}/24 dev hub
            link set hub up"""
        run("ip", "-batch", "-", stdin=bridge)

    def inside(self, node_id):
        """What a command begins with to run on that node's host."""
        return [] if node_id == CLIENTS else ["nsenter", f"--net={self.folder}/net-{node_id}"]

    def socket(self, node_id):
        """A new socket on that node's host."""

        def make():
            with open(self.folder / f"net-{node_id}") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.socket()

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(make).result()

    def add_host(self, node_id):
        file = self.folder / f"net-{node_id}"
        file.touch()
        run("unshare", f"--net={file}", "true")
        cable = f"""link add name node{node_id} type veth peer name eth0 netns {file}
            link set node{node_id} master hub up"""
        run("ip", "-batch", "-", stdin=cable)
        own = f"link set lo up\naddress add {host_of(node_id)}/24 dev eth0\nlink set eth0 up"
        run(*self.inside(node_id), "ip", "-batch", "-", stdin=own)

    @contextlib.contextmanager
    def dropping(self, senders, receivers, only_requests=False):
        """Drops the packets between these ids without a word. With `only_requests`, the connections
        that the receivers have opened go on."""
        # nft refuses an empty set, such as the peers of a single controller.
        receivers = receivers if senders else []
        table = f"ip cut{next(self.tables)}"
        sources = ", ".join(map(host_of, senders))
        rule = f"ip saddr {{ {sources} }} {f'tcp dport {PORT}' if only_requests else ''} drop"
        chain = f"chain arriving {{ type filter hook input priority 0; {rule}; }}"
        for receiver in receivers:
            run(*self.inside(receiver), "nft", f"table {table} {{ {chain}; }}")
        yield
        for receiver in receivers:
            run(*self.inside(receiver), "nft", f"delete table {table}")

    @contextlib.contextmanager
    def cut(self, ones, others):
        with self.dropping(ones, others), self.dropping(others, ones):
            yield


class Folder:
    kind = "plain folders"

    def __init__(self, folder):
        self.folder = folder
        folder.mkdir(parents=True)

    def wipe(self):
        for path in self.folder.iterdir():
            shutil.rmtree(path) if path.is_dir() else path.unlink()

    def release(self, is_kept):
        pass


class Disk(Folder):
    """ext4 in memory, which can be filled. Without the right to a loop device it is a tmpfs."""

    def __init__(self, image, folder):
        super().__init__(folder)
        try:
            run("mkfs.ext4", "-q", "-m0", "-b4096", "-Ohas_journal", image, f"{DISK_BYTES >> 10}k")
            run("mount", "-o", "loop", image, folder)
            self.kind = "ext4"
        except (AssertionError, FileNotFoundError):
            run("mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES}", "tmpfs", folder)
            self.kind = "tmpfs"
        self.wipe()

    @contextlib.contextmanager
    def full(self):
        filler, end = self.folder / "filler", 0
        with open(filler, "wb") as file:
            for size in (16 << 20, 1 << 20, 64 << 10, 4096):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(file.fileno(), end, size)
                        end += size
        yield
        filler.unlink()

    def release(self, is_kept):
        """Unmounts it. The folder then has a copy of the files, or is gone."""
        copy = self.folder.with_name("copy")
        if is_kept:
            (self.folder / "filler").unlink(missing_ok=True)
            run("cp", "-a", "--sparse=always", self.folder, copy)
        run("umount", "--lazy", self.folder)
        self.folder.rmdir()
        if is_kept:
            copy.rename(self.folder)


class HostedCluster(Cluster):
    """Loop devices are the host's, and `mount` waits for every one that hangs. So only a run that
    `fills_disks` has any."""

    def __init__(self, work, binary, layout, fills_disks):
        super().__init__(work, binary, layout)
        self.fills_disks = fills_disks
        self.memory = self.work / "memory"
        self.memory.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "tmpfs", self.memory)
        self.network = Network(self.memory)
        self.disks = {}
        self.prepare_broker = lambda _: None
        self.threads = threading.local()
        self.admin = Admin(self.any_broker, self.send)

    def any_broker(self):
        """One that is starting or cut off holds up a call only until its next try."""
        addresses = [it.address for it in self.brokers if it.is_running() and not it.is_paused]
        return random.sample(addresses, len(addresses))

    def send(self, address, api, version, **fields):
        if not hasattr(self.threads, "connections"):
            self.threads.connections = Connections(ADMIN_TIMEOUT_S)
        return self.threads.connections.ask(address, api, version, **fields)

    def new_address(self, node_id):
        self.network.add_host(node_id)
        return f"{host_of(node_id)}:{PORT}"

    def format(self):
        super().format()
        for node in self.controllers + self.brokers:
            node.wrapper = self.network.inside(node.id)
        for node in self.brokers:
            shutil.rmtree(node.data, ignore_errors=True)
            image = self.memory / f"disk-{node.id}"
            self.disks[node] = Disk(image, node.data) if self.fills_disks else Folder(node.data)
            self.wipe(node)
            self.prepare_broker(node)

    def wipe(self, node):
        """As an operator replaces a disk."""
        self.disks[node].wipe()
        node.prepare_directory(self.controllers[0])

    def release(self, is_kept):
        for disk in self.disks.values():
            disk.release(is_kept)
        run("umount", "--lazy", self.memory)
