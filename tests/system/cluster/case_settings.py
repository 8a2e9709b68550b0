"""Settings that cross between the two kinds of broker."""

import json
import re
import time

from system.cluster import replicas
from system.cluster.admin import BROKER, EARLIEST, checked, patiently
from system.cluster.cases import NOTHING, case
from system.cluster.observing import metrics, serve_http, status
from system.support import lib, record_batch
from system.support.protocol import ask

SET, APPEND, SUBTRACT = 0, 2, 3
EAGER = ("log.initial.task.delay.ms=0", "log.retention.check.interval.ms=100")
CHANGES = """
    num.io.threads=16 num.io.threads=32 num.network.threads=1 num.network.threads=7
    num.replica.fetchers=3 background.threads=4 num.recovery.threads.per.data.dir=4
    num.recovery.threads.per.data.dir=5 log.cleaner.threads=0 log.cleaner.threads=2
    log.cleaner.threads=3 log.cleaner.threads=2&log.cleaner.dedupe.buffer.size=2000000
    log.cleaner.enable=false log.cleaner.backoff.ms=9 log.cleaner.io.buffer.size=0
    log.retention.ms=0 log.retention.ms=-7 log.retention.ms=\u00a09 log.retention.hours=1
    log.cleanup.policy=compact, log.cleanup.policy= log.segment.bytes=1048576 message.max.bytes=0
    log.local.retention.ms=-1 metric.reporters=no.Such max.connections=0 max.connections.per.ip=0
    max.connection.creation.rate=0 max.connections.per.ip.overrides=[::1]:5
    max.connections.per.ip.overrides=127.0.0.1:3000000000 connections.max.reauth.ms=9
    listener.name.plaintext.max.connections=900 listener.name.plaintext.num.network.threads=99
    advertised.listeners=PLAINTEXT://localhost:1 ssl.keystore.type=PEM cordoned.log.dirs=/nowhere
    group.consumer.assignment.interval.ms=500 group.consumer.assignment.interval.ms=99999
    delete.topic.enable=false leader.replication.throttled.rate=0 producer.id.expiration.ms=1
    replica.alter.log.dirs.io.max.bytes.per.second=0 sasl.kerberos.min.time.before.relogin=9
"""
CHANGES_OF_DEFAULTS = """
    remote.fetch.max.wait.ms=600 log.local.retention.ms=9000 a.plugin=1 cordoned.log.dirs=*
    listener.name.plaintext.ssl.truststore.location=/nowhere
"""


def accepts(node, name, change, api="IncrementalAlterConfigs", operation=SET):
    more = {} if api == "AlterConfigs" else {"ConfigOperation": operation}
    pairs = [it.split("=") for it in change.split("&")]
    configs = [{"Name": key, "Value": value, **more} for key, value in pairs]
    asked = [{"ResourceType": BROKER, "ResourceName": str(name), "Configs": configs}]
    return not ask(node.address, api, 1, Resources=asked, ValidateOnly=True).Responses[0].ErrorCode


def shown(node, key):
    asked = [{"ResourceType": BROKER, "ResourceName": str(node.id), "ConfigurationKeys": [key]}]
    result = checked(ask(node.address, "DescribeConfigs", 4, Resources=asked).Results[0])
    return next((it.Value for it in result.Configs), None)


def words(text):
    """Unlike `split`, this keeps a no-break space."""
    return [it for it in text.replace("\n", " ").split(" ") if it]


@case()
def changes_are_refused_as_by_an_apache_broker(cluster):
    both, differences = (cluster.brokers[0], cluster.join()), []

    def compare(change, *how, is_own=False):
        theirs, ours = (accepts(it, it.id if is_own else "", change, *how) for it in both)
        if theirs != ours:
            differences.append((change, how, is_own, f"Apache Kafka accepts it: {theirs}"))

    for change in words(CHANGES):
        compare(change, is_own=True)
    for change in words(CHANGES + CHANGES_OF_DEFAULTS):
        compare(change)
        compare(f"{change}&min.insync.replicas=1", "AlterConfigs")
    for change in ("log.cleanup.policy=compact", "log.cleanup.policy=x", "metric.reporters=no.Such"):
        compare(change, "IncrementalAlterConfigs", APPEND)
        compare(change, "IncrementalAlterConfigs", SUBTRACT)
    assert not differences, differences


@case()
def bad_stored_defaults_can_be_deleted_one_by_one(cluster):
    node, bad = cluster.join(), {"num.replica.fetchers": 50, "background.threads": 500}
    unchecked = cluster.admin.through(cluster.controllers[0].address)
    unchecked.configure(BROKER, "", bad)
    try:
        for broker in cluster.brokers:
            lib.wait_until(lambda it=broker: not accepts(it, "", "log.roll.ms=9"), "the bad values")
        for key in bad:
            cluster.admin.through(node.address).configure(BROKER, "", {key: None})
        lib.wait_until(lambda: accepts(node, "", "log.roll.ms=9"), "sound defaults")
    finally:
        unchecked.configure(BROKER, "", dict.fromkeys(bad))


@case(quick=True)
def a_default_that_is_shown_is_obeyed(cluster):
    admin, node = cluster.admin, cluster.join("log.cleaner.backoff.ms=3600000")
    compacted = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
    topic = cluster.topic([[node.id]], compacted)
    defaults = {"log.cleaner.backoff.ms": 100, "remote.fetch.max.wait.ms": 600}
    admin.configure(BROKER, "", defaults)
    try:
        lib.wait_until(lambda: shown(node, "log.cleaner.backoff.ms") == "100", "the new value")
        assert shown(node, "remote.fetch.max.wait.ms") is None

        def is_compacted(offset):
            admin.produce(topic, 0, [(b"key", b"value")], acks=1)
            return any(offset < it.last for it in replicas.batches(node.folder(topic))[:1])

        # The opening of the partition may have caused one round.
        for _ in range(2):
            end = admin.offset(topic, 0)
            lib.wait_until(lambda it=end: is_compacted(it), "compaction", pause=0.1)
    finally:
        admin.configure(BROKER, "", dict.fromkeys(defaults))


def deletes_old_records(cluster, node):
    """Whether a record of 30 days' age is gone once retention has passed twice."""
    admin = cluster.admin.through(node.address)
    topic, witness = lib.topic_name("topic"), lib.topic_name("topic")
    admin.create_topic(topic, [[node.id]])
    admin.create_topic(witness, [[node.id]], {"retention.ms": 1})
    record = record_batch.Record(int(time.time() - 30 * 86_400) * 1000, None, b"old")
    data = [{"Index": 0, "Records": record_batch.encode([record], (-1, -1, -1), False)}]

    def produce():
        topics = [{"Name": topic, "PartitionData": data}]
        answer = ask(node.address, "Produce", 9, Acks=-1, TimeoutMs=20_000, TopicData=topics)
        checked(answer.Responses[0].PartitionResponses[0])

    patiently(produce)
    for _ in range(2):
        offset = admin.produce(witness, 0, [b"new"])
        lib.wait_until(lambda it=offset: it < admin.offset(witness, 0, EARLIEST), "retention")
    return admin.offset(topic, 0, EARLIEST) != 0


@case(quick=True)
def brokers_with_the_default_retention_delete_after_a_week(cluster):
    node = cluster.join(*EAGER)
    lib.wait_until(lambda: deletes_old_records(cluster, node), "the deletion")
    assert "would delete records" not in node.said()


@case(quick=True)
def a_forwarded_deletion_is_logged_with_who_asked(cluster):
    asked, other = cluster.join(), cluster.join()
    topic = cluster.topic([[other.id]])
    cluster.admin.through(asked.address).delete_topic(topic)
    asked.wait_to_say(f"Principal = User:ANONYMOUS from host = 127.0.0.1 deleted topic {topic}")
    other.wait_to_say(f"the cluster has deleted topic {topic}")


@case(needs=NOTHING)
def a_member_keeps_the_retention_of_its_last_start(outer):
    with outer.another("forgetful", brokers=0, uringlogs=1) as cluster:
        node = cluster.start().node(1)
        node.stop()
        node.settings += [*EAGER, "log.retention.hours=-1"]
        node.start().kill()
        node.settings.remove("log.retention.hours=-1")
        node.start().wait_to_say("these values apply: log.retention.ms=-1")
        assert not deletes_old_records(cluster, node)


@case(needs=NOTHING)
def a_default_never_deletes_what_other_brokers_keep(outer):
    settings = ("log.retention.hours=-1", "offsets.retention.minutes=99999")
    with outer.another("keeping", brokers=1, broker_settings=settings) as cluster:
        apache = cluster.start().brokers[0]
        cluster.topic([[apache.id]])
        apache.stop()
        first = cluster.uringlog(*EAGER).start()
        first.wait_to_say("the retention of broker 1 is unknown")
        assert not deletes_old_records(cluster, first)

        apache.start()
        first.wait_to_say("log.retention.ms=-1").wait_to_say("offsets.retention.minutes=99999")
        apache.stop()
        admin = cluster.admin.through(first.address)
        admin.unregister(apache.id)
        first.stop()
        first.start().wait_to_say("log.retention.ms=-1")
        later = cluster.uringlog(*EAGER).start().wait_to_say("log.retention.ms=-1")
        assert not any(deletes_old_records(cluster, it) for it in (first, later))
        assert shown(later, "log.retention.ms") == "-1"

        admin.configure(BROKER, "", {"log.retention.ms": 604_800_000})
        assert all(deletes_old_records(cluster, it) for it in (first, later))


@case(needs=NOTHING)
def a_pause_of_retention_is_named_with_the_settings_that_end_it(outer):
    with outer.another("retired", brokers=0, uringlogs=1) as cluster:
        node = serve_http(cluster.start().uringlog(*EAGER))
        # Nothing listens on this port of the other node, which has no HTTP port.
        silent = cluster.join(advertise=f"127.0.0.1:{cluster.node(1).port + 7}")
        topic = cluster.topic([[node.id, silent.id]])
        node.wait_to_say(f"the retention of broker {silent.id} is unknown")
        silent.stop()
        cluster.admin.delete_topic(topic)
        asked = ("--json", "-b", node.address)
        said = json.loads(cluster.command("cluster", "unregister", silent.id, "--force", *asked))
        (pause,) = said["warnings"]
        assert f"paused, because broker {silent.id} had replicas" in pause
        assert pause in json.loads(cluster.command("cluster", "health", *asked))["warnings"]
        shown = pause.replace("=VALUE`", f"=VALUE -b {node.address}`")
        lib.wait_until(lambda: shown in status(node)["warnings"], "the page's warning")
        assert metrics(node)["uringlog_retention_paused"] == 1
        assert not deletes_old_records(cluster, node)

        values = {"log.retention.ms": 604_800_000, "log.cleanup.policy": "delete"}
        changes = [f"{name}={values.get(name, 0)}" for name in re.findall(r"(\S+)=VALUE", pause)]
        cluster.command("config", "set", "brokers", *changes, "-b", node.address)
        assert deletes_old_records(cluster, node)
        assert "Put offsets.retention.minutes into" in pause
        node.stop()
        node.settings.append("offsets.retention.minutes=10080")
        assert metrics(node.start())["uringlog_retention_paused"] == 0


@case(needs=NOTHING)
def another_minimum_isr_is_named(outer):
    """With eligible leader replicas the cluster has a default, which beats every file."""
    environment = {"KAFKA_FORMAT": "--feature eligible.leader.replicas.version=0"}
    with outer.another("minimum", brokers=0, uringlogs=1, environment=environment) as cluster:
        node = cluster.start().join("min.insync.replicas=2")
        node.wait_to_say("min.insync.replicas is 2 here and 1 on broker 1")
