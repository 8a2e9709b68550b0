"""Starts and ends the servers of every suite: uringlog, and Apache Kafka's nodes."""

import copy
import os
import re
import signal
import subprocess
import tempfile
from pathlib import Path

from system.support import lib

# With this environment, an Apache node has the JVM options of kafka-server-start.sh.
PRODUCTION_JVM = {
    "KAFKA_HEAP": "-Xmx1G -Xms1G",
    "KAFKA_JVM": "-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:MaxInlineLevel=15 "
    "-XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent",
}


def kafka(*arguments, **environment):
    """Runs scripts/kafka, and returns what it has printed."""
    command = [lib.KAFKA, *map(str, arguments)]
    # A broker that the script starts could keep a pipe open.
    with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as err:
        streams = {"stdin": subprocess.DEVNULL, "stdout": out, "stderr": err}
        status = subprocess.call(
            command, env=os.environ | environment, timeout=5 * lib.DEADLINE_S, **streams
        )
        out.seek(0), err.seek(0)
        if status:
            raise RuntimeError(f"{command}: {(out.read() + err.read())[-3000:]}")
        return out.read()


class Node:
    """`work` holds `data`, the log directory, and `server.log`, which all starts append to."""

    # What it says when it serves, and its exit status after an orderly stop.
    READY, STOPPED = "", 0
    POLL_S = 0.1

    def __init__(self, work, node_id, address):
        self.work = Path(work)
        self.id = node_id
        self.address = address
        self.port = lib.split_address(address)[1]
        self.data = self.work / "data"
        self.log = self.work / "server.log"
        self.wrapper, self.command = [], []
        self.environment, self.cwd = {}, None
        self.process = None
        self.is_ready = self.is_paused = False
        # The last process that was told to end.
        self.ended = None
        self.log_start = 0

    def __repr__(self):
        return f"{type(self).__name__} {self.id}"

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def folder(self, topic, partition=0):
        return self.data / f"{topic}-{partition}"

    def launch(self):
        """Starts the process without waiting. The kernel kills the node when the thread that
        called this ends, however that happens."""
        assert not self.is_running(), f"{self} runs already"
        self.work.mkdir(parents=True, exist_ok=True)
        with open(self.log, "ab") as log:
            self.log_start, self.is_ready = log.tell(), False
            self.process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *self.wrapper, *map(str, self.command)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.cwd,
                env=os.environ | self.environment,
                start_new_session=True,
            )
        return self

    def start(self):
        return self.launch().wait_until_ready()

    def wait_until_ready(self):
        self.wait_to_say(self.READY)
        assert self.is_running(), f"{self} has ended: {self.said()[-2000:]}"
        self.is_ready = True
        return self

    def has_started(self):
        self.is_ready = self.is_ready or self.READY in self.said()
        return self.is_ready

    def has_ended_by_itself(self):
        process = self.process
        return process.poll() is not None and process is not self.ended

    def wait_to_say(self, text):
        def has_said():
            was_running = self.is_running()
            is_said = text in self.said()
            assert is_said or was_running, f"{self} has ended: {self.said()[-2000:]}"
            return is_said

        lib.wait_until(has_said, f"{self} to say {text!r}", pause=self.POLL_S)
        return self

    def said(self, since=None):
        """What it has logged since its last start, or from a position in the file."""
        with open(self.log, "rb") as log:
            log.seek(self.log_start if since is None else since)
            return log.read().decode(errors="replace")

    def is_running(self):
        return self.process is not None and self.process.poll() is None

    def can_answer(self):
        return self.is_ready and self.is_running() and not self.is_paused

    def cpu_seconds(self):
        fields = Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self, field):
        """`field` is VmRSS for the resident memory, or VmHWM for its peak."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(re.search(rf"{field}:\s+(\d+)", status)[1]) << 10

    def wait_for_end(self, seconds=None):
        """The exit status."""
        return self.process.wait(seconds or lib.DEADLINE_S)

    def terminate(self):
        self.is_ready, self.ended = False, self.process
        self.resume()
        self.process.terminate()

    def stop(self, seconds=None):
        """An orderly stop; returns the exit status."""
        self.terminate()
        return self.wait_for_end(seconds)

    def kill(self):
        if self.is_running():
            self.ended = self.process
            self.process.kill()
            self.wait_for_end()
        self.is_paused = False

    def pause(self):
        """Returns when all threads have stopped: on a busy machine some outlast the signal."""
        self.process.send_signal(signal.SIGSTOP)
        self.is_paused = True

        def has_stopped():
            flags = os.WSTOPPED | os.WEXITED | os.WNOHANG | os.WNOWAIT
            return self.process.poll() is not None or os.waitid(os.P_PID, self.process.pid, flags)

        lib.wait_until(has_stopped, f"{self} to pause", pause=0.002)

    def resume(self):
        if self.is_paused:
            self.process.send_signal(signal.SIGCONT)
        self.is_paused = False


class Apache(Node):
    """A controller or a broker in a folder that scripts/kafka has formatted."""

    READY, STOPPED = "Kafka Server started", 128 + signal.SIGTERM

    def __init__(self, work, environment=None):
        lines = (Path(work) / "server.properties").read_text().splitlines()
        self.settings = dict(line.split("=", 1) for line in lines if line)
        address = self.settings["listeners"].split(",")[0].partition("://")[2]
        super().__init__(work, int(self.settings["node.id"]), address)
        self.rack = self.settings.get("broker.rack")
        self.command = [lib.KAFKA, "run", self.work]
        self.environment = environment or {}

    def prepare_directory(self, controller):
        """What `kafka-storage format` leaves in a broker's empty directory."""
        lines = (controller.data / "meta.properties").read_text().splitlines()
        cluster = next(it for it in lines if it.startswith("cluster.id="))
        (self.data / "meta.properties").write_text(f"version=1\n{cluster}\nnode.id={self.id}\n")


class Attached(Apache):
    """A node that somebody else runs."""

    def is_running(self):
        return True

    def can_answer(self):
        return True

    def kill(self):
        pass


class Uringlog(Node):
    """`uringlog serve`. `flags` and `settings` may be changed between starts, and a flag whose value
    is None is left out."""

    READY = "ready: broker"

    def __init__(self, work, binary, flags, settings=()):
        super().__init__(work, flags.get("node-id", 1), flags.get("listen") or "127.0.0.1:0")
        self.binary, self.flags, self.settings = binary, flags, list(settings)
        self.verbosity = 0
        self.checked = None

    def check_for_panic(self):
        """Fails once for a process that has ended in a panic."""
        if self.process is self.checked or self.is_running() or not self.log.exists():
            return
        self.checked = self.process
        said = self.said()
        assert "panicked" not in said, f"{self} has panicked: {said[-2000:]}"

    def wait_for_end(self, seconds=None):
        status = super().wait_for_end(seconds)
        self.check_for_panic()
        return status

    def kill(self):
        super().kill()
        self.check_for_panic()

    def launch(self):
        self.check_for_panic()
        flags = {"dir": self.data, **self.flags}
        self.command = [self.binary, "serve", *["-v"] * self.verbosity]
        self.command += [f"--{name}={value}" for name, value in flags.items() if value is not None]
        # As in Apache Kafka's file, the last value of a name counts.
        settings = {it.partition("=")[0]: it for it in self.settings}.values()
        self.command += [f"--set={it}".replace("{port}", str(self.port)) for it in settings]
        return super().launch()

    def wait_until_ready(self):
        """A server without the flag `listen` has its port from then on."""
        super().wait_until_ready()
        if not self.port:
            self.port = int(re.search(rf"{self.READY} .*?:(\d+),", self.said())[1])
            self.address = f"127.0.0.1:{self.port}"
        return self


class Member(Uringlog):
    """`uringlog serve --join`."""

    def __init__(self, work, node_id, binary, flags, settings):
        address = flags.get("listen") or f"127.0.0.1:{lib.free_port(8)}"
        self.rack = f"rack-{node_id}"
        usual = {"node-id": node_id, "listen": address, "rack": self.rack, "shards": 1}
        super().__init__(work, binary, usual, settings)
        self.flags |= flags
        self.first = dict(self.flags), list(settings), {}

    def prepare_directory(self, _):
        """An empty one needs nothing."""

    def configure_by_file(self, properties):
        """Passwords are refused on the command line. The file takes the place of two flags."""
        roles = (
            "process.roles=broker",
            f"controller.quorum.bootstrap.servers={self.flags['join']}",
        )
        self.work.mkdir(parents=True, exist_ok=True)
        file = self.work / "server.properties"
        file.write_text("\n".join((*roles, *properties)).replace("{address}", self.address))
        self.flags |= {"config": file, "listen": None, "join": None}
        self.first = dict(self.flags), list(self.settings), {}
        return self

    def reset(self):
        """Ends the process if its flags, settings or environment were changed, and undoes that."""
        if (self.flags, self.settings, self.environment) != self.first:
            self.kill()
            self.flags, self.settings, self.environment = copy.deepcopy(self.first)

    def refusal(self):
        """Starts, expects the start to fail, and returns what it has said."""
        status = self.launch().wait_for_end()
        assert status > 0, f"{self} has ended with status {status}: {self.said()}"
        return self.said()
