"""Gives each case a prefix and a directory of its own, and runs uringlog's commands on them."""

import itertools
import json
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager

import zstandard

from system.bucket.proxy import forward
from system.bucket.source import Server
from system.bucket.store import ACCESS_KEY, BUCKET, REGION, SECRET_KEY
from system.support import lib
from system.support.cases import equal

# The values in the topic `events` of `Trial.source`.
FIRST = [b"first", b"second"]
# The secret key is searched up to its first sign, which a URL would escape.
SECRETS = (ACCESS_KEY, SECRET_KEY.partition("/")[0], "X-Amz-Signature")


class Run:
    """One command. After `finish`, it has `status`, `out`, `said` and `requests`."""

    def __init__(self, trial, arguments):
        self.proxy, self.arguments = trial.proxy, list(map(str, arguments))
        self.first_request = len(self.proxy.requests)
        url = self.proxy.url()
        environment = trial.environment | {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_STS": url}
        self.process = subprocess.Popen(
            [*trial.wrapper, trial.binary, *self.arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=trial.work,
            env=environment,
            encoding="utf-8",
        )
        trial.callback(self.process.kill)

    def finish(self):
        self.out, errors = self.process.communicate(timeout=2 * lib.DEADLINE_S)
        self.status, self.said = self.process.returncode, self.out + errors
        self.requests = self.proxy.requests[self.first_request :]
        self.check_secrets()
        return self

    def check_secrets(self):
        signatures = filter(None, (it.query.get("X-Amz-Signature") for it in self.requests))
        equal([it for it in (*SECRETS, *signatures) if it in self.said], [])
        for request in self.requests:
            body = unpack(request.body) if request.kind == "PUT lists" else request.body
            equal([(request, it) for it in SECRETS if it.encode() in body], [])

    def ends(self, status, *words):
        is_right = self.status == status and all(it in self.said for it in words)
        assert is_right, f"{self.arguments}: wanted {status, *words}, got {self.status} {self.said}"
        return self

    def json(self):
        return json.loads(self.ends(0).out)

    def keys(self, kind):
        return {it.key for it in self.requests if it.kind == kind}


class Trial(ExitStack):
    def __init__(self, work, options, proxy):
        super().__init__()
        self.options, self.binary = options, options.binary.resolve()
        self.work, self.proxy, self.store = work, proxy, proxy.store
        self.prefix, self.wrapper, self.numbers = f"cases/{work.name}", [], itertools.count()
        self.tmp = work / "tmp"
        self.tmp.mkdir(parents=True)
        self.environment = {
            "HOME": str(work),
            "TMPDIR": str(self.tmp),
            "AWS_ACCESS_KEY_ID": ACCESS_KEY,
            "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
            "AWS_REGION": REGION,
        }
        proxy.requests, proxy.tls = [], None

    @property
    def url(self):
        return f"s3://{BUCKET}/{self.prefix}"

    def objects(self, folder=None):
        below = f"uringlog-backup/{folder}/" if folder else ""
        return self.store.objects(f"{self.prefix}/{below}")

    def server(self):
        """Returns a server that has no data directory yet."""
        return self.enter_context(Server(self.work / str(next(self.numbers)), self.binary))

    def source(self, *settings):
        """Returns a running server with the records `FIRST`."""
        server = self.server()
        server.settings += settings
        server.start().create("events")
        server.append(*FIRST)
        return server

    def change_host(self):
        """Later commands find no work directory of earlier ones."""
        self.environment["TMPDIR"] = tempfile.mkdtemp(dir=self.work)

    def run(self, *arguments, rule=forward):
        self.proxy.rule = rule
        run = Run(self, arguments).finish()
        self.proxy.drain()
        return run

    @contextmanager
    def held(self, hold, *arguments):
        """Yields a command that waits for a response, and finishes the command afterwards."""
        self.proxy.rule = hold
        run = Run(self, arguments)
        try:
            lib.wait_until(
                lambda: hold.reached.is_set() or run.process.poll() is not None, hold.kind
            )
            assert hold.reached.is_set(), f"there was no {hold.kind}: {run.finish().said}"
            yield run
        finally:
            hold.released.set()
        run.finish()
        self.proxy.drain()

    def kill_at(self, hold, *arguments):
        with self.held(hold, *arguments) as run:
            run.process.kill()
            run.process.wait()
        return run

    def try_backup(self, source, *options, rule=forward):
        return self.run("backup", source.data, self.url, "--json", *options, rule=rule)

    def backup(self, source, *options, rule=forward):
        return self.try_backup(source, *options, rule=rule).json()

    def refuses(self, source, *words):
        """Checks that a backup fails with these words, and leaves the same objects."""
        before = self.objects()
        self.try_backup(source).ends(1, *words)
        equal(set(self.objects().items()) ^ set(before.items()), set())

    def try_restore(self, target, *options, rule=forward):
        run = self.run("restore", self.url, target.data, "--json", *options, rule=rule)
        equal([it for it in run.requests if it.method != "GET"], [])
        return run

    def restore(self, *options, rule=forward):
        target = self.server()
        equal(self.try_restore(target, *options, rule=rule).json()["warnings"], [])
        return target

    def restore_fails(self, *words, options=(), rule=forward):
        target = self.server()
        self.try_restore(target, *options, rule=rule).ends(1, *words)
        equal(list(target.work.iterdir()), [])

    @contextmanager
    def serving_restored(self):
        target = self.restore()
        self.run("verify", "--deep", target.data).ends(0)
        with target.running():
            yield target
        equal([it for it in target.said().splitlines() if "ERROR" in it or "not clean" in it], [])

    def listed(self):
        return self.run("restore", self.url, "--list", "--json").json()

    def has_only(self, backups):
        """Checks the values in each numbered backup, and that the prefix has no object that their
        restores do not read."""
        read = set()
        for number, values in backups.items():
            target = self.server()
            run = self.try_restore(target, "--backup", number).ends(0)
            equal(target.stored(), values)
            read |= run.keys("GET data") | {self.list_key(number)}
        equal(set(self.objects()) ^ read, set())

    def list_key(self, number):
        return f"{self.prefix}/uringlog-backup/lists/{number:010}.json.zst"


def unpack(data):
    return zstandard.ZstdDecompressor().decompressobj().decompress(data)


def flipped(data, at=-2):
    changed = bytearray(data)
    changed[at] ^= 1
    return bytes(changed)
