"""Real clients against the real server: clients x engines x durability modes x shard counts.

Each cell starts a server of its own on a new directory, runs one client script against it, stops
the server with SIGTERM (exit status 0 is required), and lets kafka-dump-log, in one JVM for all
cells, read every segment and index of the directory. Auto-creation of topics is off in the cells with the plain-file
engine, so both answers are checked. Cells mostly wait for timeouts and rebalances, so several run
side by side; each prints its lines when it is over.
"""

import argparse
import contextlib
import functools
import io
import itertools
import multiprocessing
import os
import select
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import namedtuple
from pathlib import Path

from system.support import dump, lib, locked, server

ENGINES, MODES, SHARDS = ("uring", "plain-file"), ("device", "page-cache"), (1, 2, 4)
# In the place of an engine.
CLUSTER = "cluster"
# What a cell runs: module and arguments.
CLIENTS = {
    "confluent": ["clients.confluent"],
    "kafka-python": ["clients.kafka_python"],
    "kcat": ["clients.kcat"],
    "java": ["clients.java"],
    "flights": ["clients.flights", "--producer", "confluent", "--consumer", "kafka-python"],
    "flights-back": ["clients.flights", "--producer", "kafka-python", "--consumer", "confluent"],
    "kills": ["clients.kills"],
    "groups": ["clients.groups"],
    "transactions": ["clients.transactions"],
    "java-transactions": ["clients.java_transactions"],
    "takeover": ["clients.kafka_takes_over"],
    "command-line": ["clients.command_line"],
    "bad-input": ["clients.bad_input"],
    "topic-changes": ["clients.topic_changes"],
    "doors": ["clients.doors"],
    "backups": ["backups.backups"],
    "rest": ["clients.rest"],
    "status-page": ["clients.status_page"],
    "tour": ["clients.tour"],
}
# These start their servers themselves.
OWN_SERVER = ("takeover", "doors", "backups", "rest", "status-page", "tour")
# These try what only uringlog has, with listeners and users of their own.
OURS_ONLY = ("backups", "rest", "status-page", "tour")
# Thousands of groups, each of which would wait for more members, and none of which may expire while
# the others join; transactions of the dead. Kafka's dump of a time index reads the rest of the
# segment for each entry, which takes long with the batches of 32,767 epochs.
SETTINGS = {
    "bad-input": [
        "group.initial.rebalance.delay.ms=0",
        "group.consumer.session.timeout.ms=1800000",
        "group.consumer.max.session.timeout.ms=1800000",
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=1000",
        "log.index.interval.bytes=65536",
    ]
}
Cell = namedtuple("Cell", "client engine mode shards is_locked", defaults=[False])
Ran = namedtuple("Ran", "cell passed minutes folder directories printed")
# Every client, engine, mode and shard count, and every pair of the last three, at least once.
QUICK = (
    Cell("confluent", "uring", "device", 2),
    Cell("kafka-python", "plain-file", "page-cache", 2),
    Cell("kcat", "uring", "page-cache", 1),
    Cell("java", "plain-file", "device", 1),
    Cell("flights", "uring", "device", 2, is_locked=True),
    Cell("flights-back", "plain-file", "page-cache", 1),
    Cell("kills", "uring", "device", 4),
    Cell("groups", "uring", "device", 2),
    Cell("transactions", "uring", "device", 4),
    Cell("java-transactions", "plain-file", "page-cache", 2),
    Cell("takeover", "uring", "device", 2),
    Cell("command-line", "uring", "device", 2, is_locked=True),
    Cell("bad-input", "uring", "page-cache", 2),
    Cell("topic-changes", "uring", "device", 2),
    Cell("doors", "uring", "page-cache", 2),
    Cell("backups", "uring", "device", 2),
    Cell("rest", "uring", "device", 2),
    Cell("status-page", "uring", "device", 2),
    Cell("tour", "uring", "device", 2),
)
CELL_S = 1200
# These begin first, so that none of them is left to run alone at the end.
LONG = ("groups", "transactions", "bad-input", "java", "command-line")


def full():
    cells = [Cell(*cell) for cell in itertools.product(CLIENTS, ENGINES, MODES, SHARDS)]
    return [cell for cell in cells if cell.client not in OWN_SERVER or cell.shards == 2]


def name_of(cell):
    shards = "1 shard" if cell.shards == 1 else f"{cell.shards} shards"
    return f"{cell.client}{' locked' * cell.is_locked} {cell.engine} {cell.mode} {shards}"


def build_server(cell, work, arguments):
    auto_create = "auto.create.topics.enable=" + (
        "false" if cell.engine == "plain-file" else "true"
    )
    if cell.engine == "stock":
        return server.StockKafka(work / "server", cell.shards, arguments.set)
    if cell.engine == CLUSTER:
        settings = [*SETTINGS.get(cell.client, []), *arguments.set]
        return server.ThreeBrokers(work / "server", arguments.binary, cell.shards, settings)
    return server.Broker(
        work / "server",
        arguments.binary,
        cell.engine,
        cell.mode,
        cell.shards,
        [auto_create, *SETTINGS.get(cell.client, []), *arguments.set],
    )


class Restarter(contextlib.ExitStack):
    """Lets a client have the server killed and started again. The shell's `command` asks for that
    through one named pipe and waits on another, because the server is a child of this process."""

    def __init__(self, work, under_test):
        super().__init__()
        self.under_test = under_test
        paths = work / "restart", work / "restarted"
        self.requests, self.answers = map(self.named_pipe, paths)
        self.command = "echo >{} && read -r _ <{}".format(*(shlex.quote(str(it)) for it in paths))

    def named_pipe(self, path):
        os.mkfifo(path)
        descriptor = os.open(path, os.O_RDWR)
        self.callback(os.close, descriptor)
        self.callback(path.unlink)
        return descriptor

    def serve(self, seconds):
        if select.select([self.requests], [], [], seconds)[0]:
            os.read(self.requests, 1)
            self.under_test.restart()
            os.write(self.answers, b"\n")


def client_command(cell, arguments, bootstrap=None, restart=None):
    command = lib.python(*CLIENTS[cell.client], "--records", arguments.records)
    if cell.client in OWN_SERVER:
        origin = (
            ["--stock", "--binary", str(arguments.binary)]
            if cell.engine == "stock"
            else [
                "--binary",
                str(arguments.binary),
                "--engine",
                cell.engine,
                "--durability",
                cell.mode,
            ]
        )
        return command + origin
    command += ["--bootstrap", bootstrap]
    if cell.client == "command-line":
        command += ["--binary", str(arguments.binary)]
    if cell.client == "kills":
        command += ["--midway", restart, "--kills", str(arguments.kills)]
    if cell.client == "groups":
        command += ["--midway", restart]
    if cell.client.endswith("transactions") and cell.engine != "stock":
        command += ["--midway", restart]
    if cell.client.startswith("flights"):
        command += ["--midway", restart]
        command += ["--at-least-once"] if cell.engine == "stock" else []
    return command


def run_client(command, log, wait=time.sleep):
    """Its exit status; 124 when it took too long and was ended."""
    with open(log, "wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output, stdin=subprocess.DEVNULL)
    deadline = time.monotonic() + CELL_S
    try:
        while process.poll() is None and time.monotonic() < deadline:
            wait(0.2)
        return 124 if process.returncode is None else process.returncode
    finally:
        process.terminate()
        try:
            process.wait(server.STOP_S * 3)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def run_cell(cell, work, arguments):
    """Returns whether everything in the cell held, and the data directories that are to be dumped.
    Prints what did not hold."""
    work.mkdir(parents=True)
    report = lib.Report(name_of(cell))
    log = work / "client.log"
    locked.turn_off()
    os.environ["TEST_REPLICAS"] = "3" if cell.engine == CLUSTER else "1"
    if cell.is_locked:
        beside = f"127.0.0.1:{lib.free_port(1)}" if cell.client == "java-transactions" else ""
        locked.turn_on(work / "lock", beside)
    if cell.client in OWN_SERVER:
        command = client_command(cell, arguments) + ["--work", str(work)]
        report.equal("the client's exit status", run_client(command, log), 0)
        return conclude(report, log, None), []
    under_test, directories = build_server(cell, work, arguments), []
    try:
        under_test.start()
        with Restarter(work, under_test) as restarter:
            command = client_command(cell, arguments, under_test.bootstrap, restarter.command)
            report.equal("the client's exit status", run_client(command, log, restarter.serve), 0)
        began = time.monotonic()
        report.equal("the server's exit status after SIGTERM", under_test.stop(), 0)
        report.step(f"orderly stop in {time.monotonic() - began:.2f} s")
        directories = under_test.data_dirs
    except (AssertionError, RuntimeError, OSError, subprocess.SubprocessError) as error:
        report.check("the cell ran", False, error)
    finally:
        under_test.kill()
    return conclude(report, log, getattr(under_test, "log", None)), directories


def run_captured(cell, work, arguments):
    """Runs a cell in a process of the pool."""
    # After Ctrl-C the pool sends SIGTERM, which must run the `finally` that ends the server.
    signal.signal(signal.SIGINT, lambda *_: None)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))
    folder = work / name_of(cell).replace(" ", "-")
    started, cpu_before = time.monotonic(), sum(os.times()[:4])
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        print(f"== {name_of(cell)}")
        passed, directories = run_cell(cell, folder, arguments)
        print(f"{sum(os.times()[:4]) - cpu_before:.0f} s of CPU")
    minutes = (time.monotonic() - started) / 60
    return Ran(cell, passed, minutes, folder, directories, printed.getvalue())


def finish(ran, arguments):
    """Dumps a cell's directories in the main process, and returns the cell's row of the summary."""
    print(ran.printed, end="", flush=True)
    report = lib.Report(name_of(ran.cell))
    for directory in ran.directories:
        try:
            dump.check(report, directory)
        except OSError as error:
            report.check("the dump ran", False, error)
    passed = ran.passed and not report.failed
    if passed and not arguments.keep:
        shutil.rmtree(ran.folder)
    return ran.cell, passed, ran.minutes


def conclude(report, log, server_log):
    if report.failed:
        for path in filter(None, (log, server_log)):
            if path.exists():
                print(f"---- the end of {path}\n{path.read_text(errors='replace')[-4000:]}")
    else:
        print(log.read_text(errors="replace").strip().splitlines()[-1])
    return not report.failed


def choose(arguments):
    if arguments.stock:
        # Without replicas Kafka's mode promises nothing after a kill in the middle of a write.
        others = [client for client in CLIENTS if client not in ("kills", *OURS_ONLY)]
        return [Cell(client, "stock", "page-cache", 2) for client in arguments.clients or others]
    if arguments.cluster:
        others = [client for client in CLIENTS if client not in OWN_SERVER]
        return [Cell(client, CLUSTER, "device", 2) for client in arguments.clients or others]
    cells = full() if arguments.full else list(QUICK)
    if arguments.locked:
        cells = [cell for cell in cells if cell.client not in ("doors", *OURS_ONLY)]
        cells = [cell._replace(is_locked=True) for cell in cells]
    for field, wanted in (
        ("client", arguments.clients),
        ("engine", arguments.engines),
        ("mode", arguments.modes),
        ("shards", arguments.shards),
    ):
        cells = [cell for cell in cells if not wanted or getattr(cell, field) in wanted]
    return cells


def default_binary():
    return Path(os.environ.get("CARGO_TARGET_DIR", lib.ROOT / "target")) / "release" / "uringlog"


def parse():
    parser = argparse.ArgumentParser(
        prog="scripts/test matrix",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--quick", action="store_true", help="a covering subset (the default)")
    parser.add_argument("--full", action="store_true", help="every cell")
    parser.add_argument(
        "--stock", action="store_true", help="two stock Kafka brokers instead of uringlog"
    )
    parser.add_argument(
        "--cluster", action="store_true", help="three uringlog brokers, and three replicas"
    )
    parser.add_argument(
        "--locked", action="store_true", help="all over SASL_SSL, with SCRAM and the authorizer"
    )
    parser.add_argument("--jobs", type=int, default=3, help="cells side by side (3)")
    parser.add_argument("--list", action="store_true", help="print the cells and end")
    parser.add_argument("--binary", type=Path, default=default_binary(), help="uringlog's binary")
    parser.add_argument("--records", type=int, default=100_000, help="records per cell at least")
    parser.add_argument(
        "--set", action="append", default=[], metavar="NAME=VALUE", help="a setting of the server"
    )
    parser.add_argument("--kills", type=int, default=20, help="kills in the cell of that name (20)")
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, help="only these")
    parser.add_argument("--engines", nargs="+", choices=ENGINES, help="only these")
    parser.add_argument("--modes", "--tiers", nargs="+", choices=MODES, help="only these")
    parser.add_argument("--shards", nargs="+", type=int, choices=SHARDS, help="only these")
    parser.add_argument(
        "--work", help="where directories are made (the system's temporary directory)"
    )
    parser.add_argument("--keep", action="store_true", help="keep directories of passed cells too")
    return parser.parse_args()


def main():
    arguments = parse()
    cells = choose(arguments)
    if arguments.list:
        print("\n".join(map(name_of, cells)))
        return 0
    needs_binary = any(it.engine != "stock" or it.client in ("command-line", "doors") for it in cells)
    if needs_binary and not os.access(arguments.binary, os.X_OK):
        print(
            f"{arguments.binary} is missing: run `cargo build --release`, or name one with --binary"
        )
        return 2
    work = Path(tempfile.mkdtemp(prefix="uringlog-matrix-", dir=arguments.work))
    run = functools.partial(run_captured, work=work, arguments=arguments)
    cells.sort(key=lambda cell: cell.client not in LONG)
    with multiprocessing.Pool(arguments.jobs) as pool:
        results = [finish(ran, arguments) for ran in pool.imap_unordered(run, cells)]
        # Leaving the block signals the workers, and waits for ever for one that misses the signal.
        pool.close()
        pool.join()
    return summary(results, work)


def summary(results, work):
    print("\nminutes  cell")
    for cell, passed, minutes in results:
        print(f"{minutes:7.1f}  {name_of(cell)}{'' if passed else '  FAILED'}")
    print(f"{sum(minutes for _, _, minutes in results):7.1f}  in all")
    failed = sum(not passed for _, passed, _ in results)
    if failed or any(work.iterdir()):
        print(f"kept: {work}")
    else:
        work.rmdir()
    print(f"{len(results) - failed} passed, {failed} failed")
    return 1 if failed or not results else 0


if __name__ == "__main__":
    sys.exit(main())
