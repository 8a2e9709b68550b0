"""The hosts `k1`, `k2`, ... of the manual, on which its commands run unchanged.

Each host has a network, a mount and a process namespace, with its own /etc, /opt, /var/lib and
users. The scripts in host_commands/ stand in for systemd, sudo and scp.
"""

import os
import re
import shutil
from pathlib import Path

from system.cluster import hosts
from system.support import lib
from system.support.nodes import Node, kafka

NUMBERS = range(1, 5)
KAFKA_SCRIPTS = {
    "kafka-server-start.sh": "-Dlog4j2.level=INFO kafka.Kafka",
    "kafka-storage.sh": "kafka.tools.StorageTool",
    "kafka-metadata-quorum.sh": "org.apache.kafka.tools.MetadataQuorumCommand",
}
JAVA = "java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData"
# The arguments are the host's folder, Kafka's jars and uringlog. As process 1, the shell reaps
# the services.
BOOT = """cd "$1"
mount -t tmpfs tmpfs layers
for it in etc opt usr/bin; do
    mkdir -p "layers/$it/upper" "layers/$it/work"
    mount -t overlay -o "lowerdir=/$it,upperdir=layers/$it/upper,workdir=layers/$it/work" it "/$it"
done
mount --bind lib /var/lib
mount --bind log /var/log
mount -t tmpfs tmpfs /run
mkdir -p /opt/kafka/libs
mount --bind -o ro "$2" /opt/kafka/libs
install "$3" /usr/bin/uringlog
cp -r --remove-destination files/* /
echo booted
sleep infinity & wait"""


def obstacle():
    """Why this machine cannot run such hosts, or None."""
    if os.geteuid():
        return "only root can become the manual's users"
    return hosts.obstacle() if shutil.which("jq") else "jq is missing"


def blocks(page, heading):
    """The code blocks between a heading of a page in docs/ and the next heading."""
    text = (lib.ROOT / "docs" / page).read_text()
    section = text.split(f"# {heading}\n", 1)[1].split("\n## ")[0]
    return re.findall(r"```[a-z]+\n(.*?)```", section, re.DOTALL)


def recipe(beginning):
    return next(it for it in blocks("cluster.md", "Three hosts") if it.startswith(beginning))


class Machine(Node):
    """Its process is the parent of the host's process 1, so `kill` ends all that runs there."""

    READY = "booted"

    def __init__(self, work, number, network, binary):
        self.name = f"k{number}"
        super().__init__(work / self.name, number, f"{hosts.host_of(number)}:{hosts.PORT}")
        network.add_host(number)
        self.wrapper = [*network.inside(number), "unshare", "--pid", "--kill-child", "--mount-proc"]
        self.command = ["bash", "-euc", BOOT, "boot", self.work, kafka("jars").strip(), binary]

    def install(self):
        """A new host with empty disks, after steps 1 and 2 of the recipe."""
        self.kill()
        if self.work.exists():
            self.work.rename(self.work.with_suffix(f".lost-{self.process.pid}"))
        for name in ("layers", "lib", "log", "home"):
            (self.work / name).mkdir(parents=True)
        for name, text in self.files():
            path = self.work / "files" / name.lstrip("/")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755 if text.startswith("#!") else 0o644)
        self.start()
        # The kernel counts locked memory by user id, across all namespaces.
        self.run("id uringlog || useradd --system --user-group uringlog")
        self.run(f"usermod --non-unique --uid {20_000 + self.process.pid % 40_000} uringlog")
        self.run(recipe("apt install").splitlines()[-1])
        for text in (it for it in blocks("cluster.md", "Three hosts") if "$TOKEN" in it):
            self.run(f"TOKEN={'0123456789abcdef' * 4}\n{text}")
        return self

    def files(self):
        names = "".join(f"{hosts.host_of(it)} k{it}\n" for it in NUMBERS)
        yield "/etc/hosts", f"127.0.0.1 localhost {os.uname().nodename}\n{names}"
        unit = lib.ROOT / "packaging" / "uringlog.service"
        yield f"/etc/systemd/system/{unit.name}", unit.read_text()
        for script in Path(__file__).with_name("host_commands").iterdir():
            yield f"/usr/bin/{script.name}", script.read_text()
        for name, main in KAFKA_SCRIPTS.items():
            command = f'{JAVA} -cp "/opt/kafka/libs/*" {main} "$@"'
            yield f"/opt/kafka/bin/{name}", f"#!/bin/sh\nexec {command}\n"
        for text in blocks("cluster.md", "Three hosts"):
            if text.startswith("# /etc/"):
                own = re.sub(r"(node\.id ?= ?\d*)1\b", rf"\g<1>{self.id}", text)
                yield text.split()[1], re.sub(r"(?<=//)k1|k1(?=:9644)", self.name, own)

    def attempt(self, script):
        """Runs the commands as root, up to the first that fails."""
        spaces = f"/proc/{self.process.pid}/ns"
        command = ["nsenter", f"--net={spaces}/net", f"--mount={spaces}/mnt"]
        command += [f"--pid={spaces}/pid_for_children", "env", "-i", f"HOME={self.work}/home"]
        command += [f"PATH=/usr/bin:{os.environ['PATH']}", "bash", "-euo", "pipefail", "-c"]
        return lib.run([*command, f"cd\n{script}"])

    def run(self, script):
        done = self.attempt(script)
        said = (done.stdout + done.stderr).decode()
        assert done.returncode == 0, f"status {done.returncode} on {self.name}:\n{script}\n{said}"
        return done.stdout.decode()

    def lose_disk(self, unit, folder):
        self.run(f"kill -9 $(cat /run/{unit}.pid)")
        has_ended = lambda: self.attempt(f"systemctl is-active {unit}").returncode
        lib.wait_until(has_ended, f"{unit} to end on {self.name}", pause=0.5)
        shutil.rmtree(self.work / "lib" / folder)
