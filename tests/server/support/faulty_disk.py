"""A FUSE file system that passes through to a folder, and fails or stalls on order.

    faulty_disk.py FOLDER MOUNTPOINT

Each line of input is answered by how often the rule in force has struck. A line that isn't empty
is the next rule: `ERRNO|stall OPERATION,... PATH-PATTERN SPARED`, which spares so many matching
calls first. Stalled calls are judged anew by it. The operation `marked-write` is a write whose
bytes contain MARK: below a file system on a loop device, it hits records and spares the metadata.

It speaks the kernel's protocol (linux/fuse.h, 7.31) itself, so that `cargo test` needs no libfuse.
"""

import ctypes
import errno
import os
import re
import select
import struct
import sys

OPERATIONS = {
    1: "lookup", 3: "getattr", 4: "setattr", 9: "mkdir", 10: "unlink", 11: "rmdir", 12: "rename",
    14: "open", 15: "read", 16: "write", 17: "statfs", 18: "release", 20: "sync", 26: "init",
    27: "opendir", 28: "readdir", 29: "releasedir", 30: "syncdir", 35: "create",
}
UNANSWERED = {2, 36, 42}  # FORGET, INTERRUPT, BATCH_FORGET
NAME_AT = {"lookup": 0, "unlink": 0, "rmdir": 0, "mkdir": 8, "rename": 8, "create": 16}
SET_SIZE, SET_MTIME, BIG_WRITES, PARALLEL_DIROPS = 1 << 3, 1 << 5, 1 << 5, 1 << 18
WRITE_BYTES_MAX = 128 << 10
CACHE_SECONDS = 3600
MARK = b"[marked]"


class Files:
    """A node is a descriptor that is never closed. Each method answers the call of its name."""

    def __init__(self, folder):
        self.root = os.open(folder, os.O_RDONLY)
        self.nodes = {}
        self.listings = []
        self.unsynced = {}

    def path(self, node):
        return os.readlink(f"/proc/self/fd/{self.root if node == 1 else node}")

    def attributes(self, node):
        it = os.fstat(self.root if node == 1 else node)
        seconds, nanos = divmod(it.st_mtime_ns, 10**9)
        times = [seconds] * 3 + [nanos] * 3
        sizes = (it.st_ino, it.st_size, it.st_blocks)
        return struct.pack("6Q5I20x", *sizes, *times, it.st_mode, it.st_nlink)

    def init(self, *_):
        flags = BIG_WRITES | PARALLEL_DIROPS
        return struct.pack("4I4xI40x", 7, 31, WRITE_BYTES_MAX, flags, WRITE_BYTES_MAX)

    def lookup(self, path, *_):
        inode = os.stat(path).st_ino
        if inode not in self.nodes:
            self.nodes[inode] = os.open(path, os.O_RDONLY if os.path.isdir(path) else os.O_RDWR)
        node = self.nodes[inode]
        return struct.pack("4Q8x", node, 0, CACHE_SECONDS, CACHE_SECONDS) + self.attributes(node)

    def getattr(self, _path, node, _body):
        return struct.pack("Q8x", CACHE_SECONDS) + self.attributes(node)

    def setattr(self, path, node, body):
        valid, size, seconds, nanos = struct.unpack_from("I12xQ16xQ12xI", body)
        if valid & SET_SIZE:
            os.ftruncate(node, size)
        elif valid & SET_MTIME:
            os.utime(node, ns=(0, seconds * 10**9 + nanos))
        return self.getattr(path, node, body)

    def mkdir(self, path, *_):
        os.mkdir(path)
        return self.lookup(path)

    def create(self, path, *_):
        os.close(os.open(path, os.O_CREAT))
        return self.lookup(path) + self.open()

    def unlink(self, path, *_):
        os.unlink(path)

    def rmdir(self, path, *_):
        os.rmdir(path)

    def rename(self, path, _node, body):
        folder = self.path(struct.unpack_from("Q", body)[0])
        os.rename(path, os.path.join(folder, body[8:].split(b"\0")[1].decode()))

    def open(self, *_):
        return bytes(16)

    def read(self, _path, node, body):
        at, size = struct.unpack_from("8xQI", body)
        return os.pread(node, size, at)

    def write(self, _path, node, body):
        at, size = struct.unpack_from("8xQI", body)
        self.unsynced.setdefault(node, []).append((at, os.pread(node, size, at).ljust(size, b"\0")))
        return struct.pack("I4x", os.pwrite(node, body[40:], at))

    def sync(self, _path, node, _body):
        self.unsynced.pop(node, None)

    def lose_unsynced(self, node):
        """As after a failed writeback: the next sync succeeds, and the bytes are not there."""
        for at, before in reversed(self.unsynced.pop(node, [])):
            os.pwrite(node, before[: max(0, os.fstat(node).st_size - at)], at)

    def statfs(self, path, *_):
        it = os.statvfs(path)
        return struct.pack("5Q3I28x", *it[2:7], it.f_bsize, it.f_namemax, it.f_frsize)

    def opendir(self, path, *_):
        self.listings.append(os.listdir(os.fsencode(path)))
        return struct.pack("Q8x", len(self.listings) - 1)

    def readdir(self, _path, _node, body):
        handle, first, size = struct.unpack_from("QQI", body)
        answer = b""
        for number, name in enumerate(self.listings[handle][first:], first + 1):
            entry = struct.pack("QQI4x", 1, number, len(name)) + name + bytes(-len(name) % 8)
            if size < len(answer) + len(entry):
                break
            answer += entry
        return answer

    def release(self, *_):
        pass

    releasedir = syncdir = release


class Disk:
    def __init__(self, folder, mountpoint):
        self.files = Files(folder)
        self.device = os.open("/dev/fuse", os.O_RDWR | os.O_NONBLOCK)
        options = f"fd={self.device},rootmode=40000,user_id=0,group_id=0".encode()
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.mount(b"faulty", os.fsencode(mountpoint), b"fuse", 0, options):
            sys.exit(f"mount: {os.strerror(ctypes.get_errno())}")
        self.stalled = []
        self.follow("EIO none . 0")

    def follow(self, rule):
        self.fault, operations, self.pattern, spared = rule.split()
        self.operations, self.strikes = operations.split(","), -int(spared)
        stalled, self.stalled = self.stalled, []
        for call in stalled:
            self.answer(call)

    def is_struck(self, operation, path, body):
        if operation == "write" and "marked-write" in self.operations and MARK in body:
            operation = "marked-write"
        matches = operation in self.operations and re.search(self.pattern, path) is not None
        self.strikes += matches
        return matches and self.strikes > 0

    def answer(self, call):
        code, unique, node = struct.unpack_from("4xIQQ", call)
        if code in UNANSWERED:
            return
        operation, path, body = OPERATIONS.get(code), self.files.path(node), call[40:]
        if operation in NAME_AT:
            path = os.path.join(path, body[NAME_AT[operation] :].split(b"\0")[0].decode())
        error, answer = 0, b""
        if operation is None:
            error = errno.ENOSYS
        elif not self.is_struck(operation, path, body):
            try:
                answer = getattr(self.files, operation)(path, node, body) or b""
            except OSError as failure:
                error = failure.errno
        elif self.fault == "stall":
            self.stalled.append(call)
            return
        else:
            error = getattr(errno, self.fault)
            if operation == "sync" and error == errno.EIO:
                self.files.lose_unsynced(node)
        os.write(self.device, struct.pack("IiQ", 16 + len(answer), -error, unique) + answer)

    def serve(self):
        print("mounted", flush=True)
        while True:
            if sys.stdin in select.select([sys.stdin, self.device], [], [])[0]:
                if not (line := sys.stdin.readline()):
                    # The exit unmounts a file system on top, which must not wait for answers.
                    os.close(self.device)
                    return
                print(max(0, self.strikes), flush=True)
                if line.strip():
                    self.follow(line)
                continue
            try:
                self.answer(os.read(self.device, WRITE_BYTES_MAX + 4096))
            except (BlockingIOError, FileNotFoundError):
                continue  # The caller was killed, and took its call back.


if __name__ == "__main__":
    Disk(*sys.argv[1:]).serve()
