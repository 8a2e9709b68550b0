"""The procedures of the manual: from nothing to three hosts, from a standalone server to three
brokers and back, and `scripts/cluster`."""

import json
import os
import re
import shutil
import signal
import subprocess
import threading

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from system.cluster import replicas
from system.cluster.admin import Admin, checked
from system.cluster.cases import LEADING, NOTHING, case
from system.cluster.writers import Writer
from system.support import lib
from system.support.nodes import Apache, Node

AUTHORIZER = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
)
FOUNDING = "cluster-founding.checkpoint"
PROTOCOLS = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT"
PASSWORD = "ada-secret"
QUOTA = {"Key": "producer_byte_rate", "Value": 1e9}
TOPIC_AUTHORIZATION_FAILED = 29


def say(cluster, node, line, stdin=None):
    """One of uringlog's client commands."""
    done = lib.run([cluster.binary, *line.split(), "--bootstrap", node.address], stdin)
    assert done.returncode == 0, f"{line}: {done.stderr.decode()}"
    return done.stdout.decode()


def refusal(cluster, *arguments):
    done = lib.run([cluster.binary, *map(str, arguments)])
    assert done.returncode == 1, f"{arguments}: {done.stdout.decode()}"
    return done.stderr.decode()


def values(cluster, node, topic):
    return say(cluster, node, f"consume {topic} --from earliest --isolation read-committed").split()


def with_logins(node):
    """Brokers and the operator use the first listener, and users log in at the second."""
    node.flags["listen"] = None
    node.settings += [
        f"listeners=PLAINTEXT://{node.address},SASL_PLAINTEXT://127.0.0.1:{node.port + 4}",
        f"listener.security.protocol.map={PROTOCOLS}",
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        *AUTHORIZER,
    ]
    return node


def as_ada(node, **more):
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "SCRAM-SHA-512"}
    login |= {"sasl.username": "ada", "sasl.password": PASSWORD}
    return {"bootstrap.servers": f"127.0.0.1:{node.port + 4}", "log_level": 0, **login, **more}


def make_standalone(node):
    node.flags |= {"join": None, "rack": None}
    node.settings = [it for it in node.settings if not re.match("broker|initial|replica", it)]
    return node


def fill(cluster, node):
    """Returns a writer whose transaction is still open."""
    admin = Admin(lambda: [node.address])
    say(cluster, node, "topic create orders --partitions 3")
    say(cluster, node, "topic create secret --config retention.ms=-1")
    (node.work / "password").write_text(PASSWORD)
    say(cluster, node, f"user add ada --password-file {node.work}/password")
    say(cluster, node, "acl add --allow-principal User:ada --producer --consumer -t orders -g shop")
    entry = {"Entity": [{"EntityType": "user", "EntityName": "ada"}], "Ops": [QUOTA]}
    checked(admin.ask("AlterClientQuotas", 1, Entries=[entry]).Entries[0])
    admin.produce("orders", 0, [b"one", b"two", b"three"])
    consumer = Consumer(as_ada(node, **{"group.id": "shop"}))
    consumer.commit(offsets=[TopicPartition("orders", 0, 2)], asynchronous=False)
    consumer.close()
    writer = Writer(admin, "orders", lambda _: node.address)
    writer.become_idempotent("billing")
    writer.write(1, [b"aborted"])
    writer.end_transaction(commits=False)
    writer.write(1, [b"pending"])
    return writer


def check_what_was_there(cluster, node, wanted, old_producer):
    admin = Admin(lambda: [node.address])
    assert sorted(values(cluster, node, "orders")) == sorted(wanted)
    assert "-1" in say(cluster, node, "config describe topic/secret")
    quotas = admin.ask("DescribeClientQuotas", 1, Components=[]).Entries
    assert [(it.Key, it.Value) for it in quotas[0].Values] == [tuple(QUOTA.values())]
    consumer = Consumer(as_ada(node, **{"group.id": "shop"}))
    assert consumer.committed([TopicPartition("orders", 0)], lib.DEADLINE_S)[0].offset == 2
    refused = consumer.list_topics("secret", lib.DEADLINE_S).topics["secret"].error
    assert refused.code() == TOPIC_AUTHORIZATION_FAILED
    consumer.close()
    writer = Writer(admin, "orders", lambda _: node.address)
    writer.become_idempotent()
    assert writer.producer[0] > old_producer
    return writer.producer[0]


class Trickle(threading.Thread):
    """Ada's producer, which writes with acks=all until the `with` block ends."""

    def __init__(self, node):
        super().__init__()
        self.producer = Producer(as_ada(node, **{"enable.idempotence": True}))
        self.values, self.errors, self.is_over = [], [], threading.Event()

    def __enter__(self):
        self.start()
        lib.wait_until(lambda: self.values, "a first record")
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.join()

    def delivered(self, error, message):
        self.errors += [error] if error else []
        self.values.append(message.value().decode())

    def run(self):
        try:
            while not self.is_over.wait(0.05):
                value = f"value-{len(self.values)}"
                self.producer.produce("orders", value, partition=2, on_delivery=self.delivered)
                self.producer.flush(lib.DEADLINE_S)
        except KafkaException as error:
            self.errors.append(error)


def found(cluster, first):
    """With the mistakes that the procedure invites."""
    (controller,) = cluster.controllers
    assert "uringlog recover" in refusal(cluster, "cluster", "found", first.data)
    cluster.command("recover", first.data)
    assert cluster.layout.environment["KAFKA_CLUSTER_ID"] in cluster.command(
        "cluster", "found", first.data
    )
    seed = ("cluster", "seed", first.data / FOUNDING, controller.data)
    shutil.copytree(controller.data, controller.work / "formatted")
    controller.start()
    before = replicas.tree_hash(first.data)
    assert "uringlog cluster seed" in first.refusal(), first.said()
    assert replicas.tree_hash(first.data) == before
    controller.kill()
    assert "has been started" in refusal(cluster, *seed)
    shutil.rmtree(controller.data)
    (controller.work / "formatted").rename(controller.data)
    cluster.command(*seed)
    cluster.brokers.append(first)
    cluster.restore()
    assert not (first.data / FOUNDING).exists()


def add_brokers(cluster, *ids):
    cluster.brokers += [with_logins(cluster.uringlog_broker(it)) for it in ids]
    cluster.restore()


def grow(cluster, first):
    """Returns what was written meanwhile."""
    add_brokers(cluster, 2, 3)
    arguments = ("cluster", "reassign", "--replicas", 3, "-b", first.address)
    assert "add --min-isr 2" in refusal(cluster, *arguments)
    with Trickle(first) as trickle:
        cluster.command(*arguments, "--min-isr", 2)
    assert not trickle.errors
    for topic in cluster.admin.topics():
        partitions = cluster.admin.partitions(topic)
        assert all(sorted(it.isr) == [1, 2, 3] for it in partitions), topic
        assert len({it.leader for it in partitions}) == len(partitions), topic
        described = say(cluster, first, f"config describe topic/{topic} --all")
        assert re.search(r"min\.insync\.replicas +2 ", described), described
    assert json.loads(cluster.command(*arguments, "--dry-run", "--json"))["partitions"] == []
    return trickle.values


def replace_the_first(cluster):
    first = cluster.brokers.pop(0)
    first.kill()
    shutil.rmtree(first.data)
    lib.wait_until(lambda: not cluster.admin.is_unfenced(1), "broker 1 to be fenced")
    add_brokers(cluster, 4)
    second = cluster.node(2)
    assert "broker 1 is down" in refusal(cluster, "cluster", "reassign", "-b", second.address)
    say(cluster, second, "cluster reassign --without 1")
    assert all(sorted(it.isr) == [2, 3, 4] for it in cluster.admin.partitions("orders"))


def cluster_id_of(node):
    return re.search("cluster.id=(.*)", (node.data / "meta.properties").read_text())[1]


@case(needs=NOTHING)
def a_standalone_server_grows_to_three_brokers_and_goes_back(cluster):
    settings = (*AUTHORIZER, "min.insync.replicas=2")
    with cluster.another("grown", brokers=0, controller_settings=settings) as other:
        first = with_logins(other.uringlog_broker(1))
        other.added.append(first)
        as_member = dict(first.flags), list(first.settings)
        writer = fill(other, make_standalone(first).start())
        first.kill()
        other.layout.environment["KAFKA_CLUSTER_ID"] = cluster_id_of(first)
        other.format()
        first.flags, first.settings = as_member
        first.flags["join"] = other.quorum
        found(other, first)
        wanted = ["one", "two", "three"]
        producer = check_what_was_there(other, first, wanted, writer.producer[0])
        wanted += grow(other, first)
        replace_the_first(other)
        writer.admin = other.admin
        writer.end_transaction(commits=True)
        wanted.append("pending")
        last = other.node(4)
        lib.wait_until(lambda: "pending" in values(other, last, "orders"), "the commit's marker")
        producer = check_what_was_there(other, last, wanted, producer)

        assert last.stop() == 0
        assert "may have newer records" in refusal(other, "cluster", "leave", last.data)
        other.restore()
        say(other, last, "cluster reassign --to 4 --replicas 1")
        assert [it.stop() for it in other.brokers] == [0, 0, 0]
        other.controllers[0].kill()
        assert "left out" not in other.command("cluster", "leave", last.data)
        check_what_was_there(other, make_standalone(last).start(), wanted, producer)
        say(other, last, "config set topic/__transaction_state segment.ms=600000")
        say(other, last, "produce orders", b"again\n")
        assert last.stop() == 0
        other.command("verify", last.data)


@case(needs=NOTHING)
def three_controllers_of_kafka_4_4_begin_with_more_records_than_a_batch_takes(cluster):
    environment = {"KAFKA_VERSION": "4.4.0"}
    with cluster.another("newer", controllers=3, brokers=0, environment=environment) as other:
        first = make_standalone(other.uringlog_broker(1))
        other.added.append(first)
        admin = Admin(lambda: [first.address])
        first.start()
        admin.create_topic("orders", [[1]])
        admin.produce("orders", 0, [b"one"])
        for part in range(4):
            users = [{"EntityType": "user", "EntityName": f"{part}-{it}"} for it in range(1500)]
            both = [QUOTA, QUOTA | {"Key": "consumer_byte_rate"}]
            entries = [{"Entity": [it], "Ops": both} for it in users]
            checked(admin.ask("AlterClientQuotas", 1, Entries=entries).Entries[-1])
        assert first.stop() == 0
        other.format()
        options = [f"--controller={it.data}" for it in other.controllers]
        options += ["--node-id=7", f"--cluster-id={cluster_id_of(other.controllers[0])}"]
        assert "12000 quotas" in other.command("cluster", "found", first.data, *options)
        seventh = other.uringlog_broker(7)
        seventh.data = first.data
        other.brokers.append(seventh)
        other.restore()
        assert values(other, seventh, "orders") == ["one"]
        assert len(other.admin.ask("DescribeClientQuotas", 1, Components=[]).Entries) == 6000


@case(quick=True, needs=LEADING)
def the_backup_of_a_running_broker_has_what_is_committed_there(cluster):
    node, follower = cluster.node(1), cluster.node(2)
    here, elsewhere = cluster.topic([[1, 2], [3, 1]]), cluster.topic([[2, 3]])
    cluster.admin.produce(here, 0, [b"led"])
    cluster.admin.produce(here, 1, [b"followed"])
    copy = cluster.work / f"backup-of-{here}"

    def has_both():
        assert "no backup of the cluster" in cluster.command("backup", "--quiet", node.data, copy)
        return all(replicas.batches(copy / f"{here}-{it}") for it in (0, 1))

    follower.pause()
    cluster.admin.produce(here, 0, [b"uncommitted"], acks=1)
    lib.wait_until(has_both, "the follower's high watermark")
    follower.resume()
    assert not (copy / f"{elsewhere}-0").exists()
    assert "of broker 1" in refusal(cluster, "backup", follower.data, copy)
    cluster.command("verify", copy)
    assert "uringlog restore" in refusal(cluster, "cluster", "leave", copy, "--accept-loss")
    backup, copy = copy, cluster.work / f"restored-{here}"
    cluster.command("restore", "--quiet", backup, copy)
    assert "--accept-loss" in refusal(cluster, "cluster", "leave", copy)
    assert f"left out: {elsewhere}" in cluster.command("cluster", "leave", copy, "--accept-loss")
    restored = make_standalone(cluster.uringlog_broker(1))
    restored.log, restored.data = cluster.work / f"{here}.log", copy
    try:
        assert sorted(values(cluster, restored.start(), here)) == ["followed", "led"]
    finally:
        restored.kill()


def manual_block(first_line):
    page = (lib.ROOT / "docs" / "cluster.md").read_text()
    return re.search(f"```[a-z]+\n({re.escape(first_line)}.*?)```", page, re.DOTALL)[1]


def on_this_host(text, ports, work):
    """The manual's hosts become ports of this one, and its paths lie below `work`."""
    text = re.sub(r"k([123]):(\d+)", lambda it: f"127.0.0.1:{ports[it[1]] + int(it[2]) % 4}", text)
    text = text.replace("/opt/kafka/bin/kafka-storage.sh", f"{lib.KAFKA} storage")
    text = text.replace("/etc/kafka/controller.properties", f"{work}/server.properties")
    text = text.replace("/etc/uringlog/http-", f"{work}/http-").replace(" -g uringlog", "")
    return text.replace("sudo -u kafka ", "").replace("/var/lib", str(work))


def shell(script):
    done = lib.run(["bash", "-euc", script])
    assert done.returncode == 0, f"{script}: {(done.stdout + done.stderr).decode()}"
    return done.stdout.decode()


@case(needs=NOTHING)
def the_files_of_the_manual_make_a_cluster_that_survives_a_host(cluster):
    ports = {it: lib.free_port(4) for it in "123"}
    ids = shell(on_this_host(manual_block("# once"), ports, cluster.work))
    for host in "123":
        work = cluster.work / host

        def own(first_line, host=host, work=work):
            text = manual_block(first_line).replace("//k1:", f"//k{host}:")
            text = re.sub(r"(node\.id ?= ?\d*)1\b", rf"\g<1>{host}", text)
            text = text.replace("k1:9644", f"127.0.0.1:{ports[host] + 2}")
            return on_this_host(text, ports, work)

        work.mkdir(parents=True)
        properties = own("# /etc/kafka/controller.properties").split("\n", 1)[1]
        (work / "server.properties").write_text(properties)
        (work / "uringlog.toml").write_text(own("# /etc/uringlog/uringlog.toml"))
        shell("TOKEN=example\n" + own("# with the token"))
        shell(ids + own("# on each host").split("systemctl")[0])
        cluster.controllers.append(Apache(work))
        broker = Node(work / "broker", int(host), f"127.0.0.1:{ports[host]}")
        broker.READY = "ready:"
        broker.command = [cluster.binary, "serve", "--config", work / "uringlog.toml", "--shards=1"]
        cluster.brokers.append(broker)
    cluster.restore()
    first, second = cluster.brokers[:2]
    token = cluster.work / "2" / "http-token"
    cluster.command("top", "--http", f"127.0.0.1:{ports['1'] + 2}", "--http-token-file", token)
    say(cluster, first, "topic create flights --partitions 3")
    say(cluster, first, "produce flights", b"before\n")
    for node in (first, cluster.controllers[0]):
        node.kill()
    for partition in range(3):
        cluster.admin.produce("flights", partition, [b"after"])
    assert set(values(cluster, second, "flights")) == {"before", "after"}


@case(needs=NOTHING)
def the_script_runs_a_cluster_and_keeps_its_data(cluster):
    port = lib.free_port(8)
    script = [lib.ROOT / "scripts" / "cluster", "--dir", cluster.work / "try out"]
    options = ["--binary", cluster.binary, "--port", str(port), "--http-port", str(port + 4)]
    options += ["--set", "num.partitions=2"]
    runner = Node(cluster.work / "runner", 0, f"127.0.0.1:{port}")
    second = Node(cluster.work, 2, f"127.0.0.1:{port + 1}")
    runner.READY, runner.command = "Ctrl-C stops everything", script + options
    admin = Admin(lambda: [second.address])

    def on(*words):
        return subprocess.run([*script, *words], check=True, capture_output=True, text=True).stdout

    def press_ctrl_c():
        os.killpg(runner.process.pid, signal.SIGINT)
        assert runner.wait_for_end() == 0
        assert "runs" not in on("status")

    try:
        runner.start()
        assert b"another scripts/cluster runs" in lib.run(runner.command).stderr
        say(cluster, second, "produce flights", b"hello\n")
        assert [len(it.isr) for it in admin.wait_for_isr("flights")] == [3, 3]
        on("kill", "1")
        assert "1 is stopped" in on("status")
        admin.wait_for_isr("flights", [2, 3])
        on("start", "1")
        admin.wait_for_isr("flights")
        press_ctrl_c()
        runner.start()
        assert values(cluster, second, "flights") == ["hello"]
    finally:
        if runner.is_running():
            press_ctrl_c()
