"""The commands of docs/cluster-recovery.md, as written, on the three hosts of docs/cluster.md."""

import functools
import re
import subprocess
import sys
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from system.cluster import hosts, machines
from system.cluster.admin import Admin
from system.cluster.cases import NOTHING, case
from system.cluster.machines import Machine, blocks, recipe
from system.cluster.readers import Reader
from system.support import lib
from system.support.protocol import ask
from system.support.skips import Skipped

PAGE = "cluster-recovery.md"
CONTROLLERS_LOST = "Most or all controllers lost"
BROKER, CONTROLLER = ("uringlog", "uringlog"), ("kafka-controller", "kafka")
EVERYWHERE = {"flights": [[1, 2, 3], [2, 3, 1], [3, 1, 2]]}
PAIRS = {"pairs": [[1, 2], [2, 3], [3, 1]]}
SINGLES = {"singles": [[1], [2], [3]]}


class Site:
    """The hosts, and the records that their brokers have acknowledged."""

    def __init__(self, work, binary):
        (work / "memory").mkdir(parents=True)
        hosts.run("mount", "-t", "tmpfs", "tmpfs", work / "memory")
        network = hosts.Network(work / "memory")
        self.hosts = {it: Machine(work, it, network, binary) for it in machines.NUMBERS}
        self.three = [self.hosts[it].install() for it in (1, 2, 3)]
        self.admin = Admin(lambda: ["k1:9092"], self.send)
        (self.profile,) = blocks(PAGE, "Recovering a cluster")
        self.ids = self.hosts[1].run(recipe("# once"))
        self.topics, self.written, self.kept = {}, defaultdict(dict), None

    def send(self, address, *request, **fields):
        """Only the hosts can resolve their names."""
        return ask(self.hosts[int(address[1])].address, *request, **fields)

    def run(self, block):
        """Runs it where its first line says, and returns what each host has printed."""
        number = re.match(r"# on (?:each host|k(\d))", block)[1]
        chosen = [self.hosts[int(number)]] if number else self.three
        with ThreadPoolExecutor() as pool:
            return list(pool.map(lambda it: it.run(self.profile + block), chosen))

    def follow(self, heading):
        for block in blocks(PAGE, heading):
            self.run(block)

    def uringlog(self, line):
        return self.hosts[1].run(f"{self.profile}uringlog {line}")

    def format_and_start(self):
        self.run(recipe("# on each host").replace("\n", f"\n{self.ids}", 1))

    def start(self, topics):
        self.format_and_start()
        self.run("# on each host\nsystemctl start uringlog")
        self.fill(topics)

    def fill(self, topics):
        self.topics = topics
        for name, assignment in topics.items():
            self.admin.create_topic(name, assignment, {"retention.ms": 123456789})
        self.write()
        self.uringlog("group reset readers --topic flights --to-latest --execute")
        self.kept = self.offsets_and_configs()
        assert "123456789" in self.kept[1] and len(self.kept[0]) == 3, self.kept

    def offsets_and_configs(self):
        rows = re.findall(r"flights +(\d+) +(\d+)", self.uringlog("group describe readers"))
        configs = self.uringlog("config describe topic/flights")
        return rows, re.findall(r"retention.ms\W+(\d+)", configs)

    def write(self, topics=None):
        for name in topics or self.topics:
            for index in range(3):
                written = self.written[name, index]
                values = [f"{name}-{index}-{len(written) + it}".encode() for it in range(50)]
                written.update(enumerate(values, self.admin.produce(name, index, values)))

    def check(self):
        """The cluster takes records, and every replica serves all that were ever acknowledged."""
        self.uringlog("cluster health --wait 3m")
        self.write()
        for (name, index), written in self.written.items():
            for number in self.admin.partitions(name)[index].replicas:
                found = Reader(name, index).read_to(self.hosts[number], max(written) + 1)
                assert written.items() <= set(found), f"k{number} lacks records of {name}-{index}"
        assert self.offsets_and_configs() == self.kept, self.offsets_and_configs()
        strays = [it for host in self.three for it in host.work.glob("lib/uringlog/data/*-stray")]
        # `cluster found` renames the standalone server's metadata log.
        assert all(it.name.startswith("__cluster_metadata") for it in strays), strays

    def check_quorum_without(self, number):
        """A topic can be created only if both other controllers vote."""
        self.hosts[number].run("systemctl stop kafka-controller")
        self.admin.create_topic(lib.topic_name("new"), [[1]])
        self.hosts[number].run("systemctl start kafka-controller")

    def replace_controller(self):
        self.run("".join(blocks(PAGE, "A lost controller")))

    def restore_controllers(self, folder):
        """From the newest copy in such a folder. Step 2 gets that host and folder, as it says."""
        compare, pack, *rest = blocks(PAGE, CONTROLLERS_LOST)
        ends = map(re.compile(rf"{folder}: metadata before offset (\d+)").search, self.run(compare))
        _, best = max((int(it[1]), f"k{at}") for at, it in enumerate(ends, 1) if it)
        pack = re.sub(r"\bk\d\b", lambda it: {"k1": best, best: "k1"}.get(it[0], it[0]), pack)
        for block in [re.sub("FROM=.*", f"FROM={folder}", pack), *rest]:
            self.run(block)


def on_hosts(function):
    """Makes a case that runs as a program of its own, because it leaves this one's namespaces."""

    @functools.wraps(function)
    def run(cluster):
        if obstacle := machines.obstacle():
            raise Skipped(obstacle)
        arguments = function.__name__, cluster.work, cluster.binary
        command = lib.python("cluster.case_recovery", *arguments)
        subprocess.run(["setpriv", "--pdeathsig", "KILL", *command], check=True)

    case(needs=NOTHING)(run)
    return function


@on_hosts
def a_lost_broker_is_started_empty_and_later_retired(site):
    site.start(EVERYWHERE | PAIRS)
    site.hosts[2].lose_disk(*BROKER)
    site.write(EVERYWHERE)
    site.follow("A lost broker")
    site.admin.wait_for("flights", lambda it: it.leader == it.replicas[0], "the preferred leaders")
    site.check()
    site.hosts[4].install()
    site.follow("Retire a broker")
    lib.wait_until(lambda: set(site.admin.brokers()) == {1, 3, 4}, "broker 2 to be gone")
    site.check()


@on_hosts
def a_lost_host_gets_its_controller_and_its_broker_back(site):
    site.start(EVERYWHERE | PAIRS)
    site.hosts[2].install()
    site.write(EVERYWHERE)
    site.replace_controller()
    site.follow("A lost broker")
    site.check()
    site.check_quorum_without(1)


@on_hosts
def all_controllers_are_restored_from_a_broker(site):
    """The voters are no longer the first ones, and no broker has every partition. The restart puts
    the topics into the brokers' own snapshots."""
    site.start(EVERYWHERE | PAIRS | SINGLES)
    site.hosts[2].lose_disk(*CONTROLLER)
    site.run("# on each host\nsystemctl stop uringlog\nsystemctl start uringlog")
    site.replace_controller()
    site.check()
    for host in site.three:
        host.lose_disk(*CONTROLLER)
    site.write()
    site.restore_controllers("/var/lib/uringlog/data")
    site.check()
    site.check_quorum_without(1)


@on_hosts
def controllers_that_were_formatted_anew_are_restored(site):
    site.start(EVERYWHERE | PAIRS | SINGLES)
    for host in site.three:
        host.lose_disk(*CONTROLLER)
        host.run("install -d -o kafka -g kafka /var/lib/kafka")
    site.format_and_start()
    for host in site.three:
        has_ended = lambda it=host: it.attempt("systemctl is-active uringlog").returncode
        lib.wait_until(has_ended, f"the broker of {host.name} to stop by itself", pause=0.5)
        said = host.attempt("systemctl start uringlog").stderr.decode()
        assert "cluster accept" in said, said
    site.restore_controllers("/var/lib/uringlog/data")
    site.check()


@on_hosts
def two_lost_hosts_are_restored_from_the_third(site):
    site.start(EVERYWHERE)
    site.check()
    for host in site.three[1:]:
        host.kill()
    for host in site.three[1:]:
        host.install()
    site.restore_controllers("/var/lib/kafka/metadata")
    site.follow("Partitions without a leader")
    (block,) = blocks(PAGE, "A lost broker")
    with ThreadPoolExecutor() as pool:
        list(pool.map(site.run, [block, block.replace("k2", "k3")]))
    site.check()
    site.check_quorum_without(1)


@on_hosts
def a_standalone_server_founds_the_three_hosts(site):
    """By the commands of docs/cluster.md."""
    convert, seed, replicate = blocks("cluster.md", "From a standalone server")
    first, file = site.hosts[1], "/etc/uringlog/uringlog.toml"
    first.run(f"sed -i 's/^uringlog.join/#&/' {file}\nsystemctl start uringlog")
    site.fill({"flights": [[1]] * 3})
    (said,) = site.run(convert)
    cluster_id = re.search(r"--cluster-id=(\S+)", said)[1]
    site.run(seed.replace("\n", f"\n{site.ids}", 1).replace("...", cluster_id))
    first.run(f"sed -i 's/^#uringlog.join/uringlog.join/' {file}")
    site.run("# on each host\nsystemctl start kafka-controller uringlog")
    first.run(site.profile + replicate)
    assert all(len(it.replicas) == 3 for it in site.admin.partitions("flights"))
    site.check()


def main():
    hosts.enter_namespaces()
    name, work, binary = sys.argv[1:]
    site = Site(Path(work), binary)
    for host in site.hosts.values():
        lib.AT_EXIT.callback(host.kill)
    globals()[name](site)
    return 0


if __name__ == "__main__":
    lib.main(main)
