"""A refusal by the hub stops only its partition, and its remedy works."""

import re
import shlex

from system.forwarding.brokers import GROUP
from system.forwarding.records import now_ms
from system.forwarding.trial import assert_forwarded, assert_same
from system.support import lib, raw, record_batch
from system.support.cases import case, equal, full_case

STRICT = {
    "max.message.bytes": 20_000,
    "message.timestamp.before.max.ms": 86_400_000,
    "cleanup.policy": "compact",
}
ADVICE = re.compile(r"uringlog (forward skip .* -b \S+)")


def strict_route(trial, partitions, **forward):
    hub = trial.hub()
    gateway = trial.gateway(hub.relay.address, **forward).start()
    topic = trial.topic(gateway, partitions=partitions)
    hub.create(topic, partitions, STRICT)
    return hub, gateway, trial.writer(gateway, topic)


def good_records(writer, partition, count):
    keys = (writer.random.randbytes(8) for _ in range(count))
    return [writer.record(partition=partition, key=key) for key in keys]


def bad_records(writer):
    """Returns a record that is too large, one that is too old, and one without a key."""
    return [
        writer.record(key=b"large", value=writer.random.randbytes(30_000)),
        writer.record(key=b"old", timestamp=now_ms() - 2 * 86_400_000),
        writer.record(key=None, value=b"no key"),
    ]


def write_amid_good_records(writer, bad, partition):
    """The bad record is the sixth of a batch of eleven."""
    bad = bad._replace(partition=partition)
    writer.send(
        [*good_records(writer, partition, 5), bad, *good_records(writer, partition, 5)], "zstd"
    )
    writer.forget([bad])


@case
def a_refused_record_stops_its_partition_until_the_printed_command_skips_it(trial):
    hub, gateway, writer = strict_route(trial, 4)
    for partition, bad in enumerate(bad_records(writer)):
        write_amid_good_records(writer, bad, partition)

    def advice():
        commands = set(ADVICE.findall(gateway.said()))
        return len(commands) == 3 and commands

    commands = lib.wait_until(advice, "a remedy for each refused record")
    writer.send(good_records(writer, 3, 20))
    gateway.wait_for_positions(writer.topic, [5, 5, 5, 20])
    equal(hub.ends(writer.topic), [5, 5, 5, 20])
    gateway.wait_for_metric("forward_problems", 3)
    gateway.page("/readyz")
    for command in commands:
        gateway.run(*shlex.split(command))
    assert_forwarded(writer, hub)
    gateway.wait_for_metric("forward_problems", 0)
    gateway.wait_for_metric("forward_skipped_records_total", 3)
    for command in commands:
        equal(lib.run([gateway.binary, *shlex.split(command)]).returncode, 1)
    assert_forwarded(writer, hub)


@full_case
def a_reset_amid_the_commits_of_a_drain_is_never_overwritten(trial):
    _, gateway, writer = trial.route(max_request_size=1000)
    topic = writer.topic
    for _ in range(400):
        values = (trial.random.randbytes(100) for _ in range(500))
        records = [record_batch.Record(now_ms(), None, value) for value in values]
        batch = record_batch.encode(records, (-1, -1, -1), False)
        [first] = raw.insist(gateway.address, raw.produce, topic, 0, batch)
        lib.wait_until(lambda first=first: gateway.positions(topic) > [first], "a commit", pause=0)
        target = first + len(records) - 5
        raw.insist(gateway.address, raw.commit, GROUP, topic, target)

        def is_drained(target=target):
            [position] = gateway.positions(topic)
            assert position >= target, f"the reset to {target} is overwritten with {position}"
            return position > target

        lib.wait_until(is_drained, "the records after the reset", pause=0.002)


@case
def tolerance_skips_and_counts_only_the_refused_records(trial):
    hub, gateway, writer = strict_route(trial, 1, errors_tolerance="all")
    for bad in bad_records(writer):
        write_amid_good_records(writer, bad, 0)
    assert_forwarded(writer, hub)
    gateway.wait_for_metric("forward_skipped_records_total", 3)
    gateway.wait_for_metric("forward_records_total", 30)


@case
def a_timestamp_before_1970_is_skipped_although_kafka_names_no_reason(trial):
    hub, gateway, writer = trial.route(errors_tolerance="all")
    hub.configure(writer.topic, "compression.type", "lz4")
    hub.relay.go_down()
    writer.write(5)
    batch = record_batch.encode([record_batch.Record(-5000, None, b"x")], (-1, -1, -1), False)
    raw.insist(gateway.address, raw.produce, writer.topic, 0, batch)
    writer.write(5)
    hub.relay.restore()
    assert_forwarded(writer, hub)
    gateway.wait_for_metric("forward_skipped_records_total", 1)


@case
def the_largest_record_of_a_client_is_not_made_larger(trial):
    hub, _, writer = trial.route()
    writer.write(1, key=None, headers=[], value=trial.random.randbytes(1_048_500))
    assert_forwarded(writer, hub)


@case
def a_lower_request_size_frees_a_batch_on_which_the_hub_hangs_up(trial):
    hub = trial.server("socket.request.max.bytes=50000").start()
    gateway = trial.gateway(hub.address).start()
    writer = trial.writer(gateway, trial.topic(hub, gateway))
    writer.send([writer.record(value=trial.random.randbytes(1000)) for _ in range(300)])
    gateway.wait_to_say("lower uringlog.forward.max.request.size")
    gateway.settings = [*gateway.settings, "uringlog.forward.max.request.size=40000"]
    gateway.restart()
    assert_forwarded(writer, hub)


@case
def a_batch_above_the_limit_of_the_hub_is_split(trial):
    hub, _, writer = strict_route(trial, 1)
    values = (trial.random.randbytes(3000) for _ in range(100))
    writer.send([writer.record(key=value[:8], value=value) for value in values], "zstd")
    assert_forwarded(writer, hub)


@case
def a_topic_that_the_hub_lacks_waits_while_others_go_on(trial):
    hub, gateway, writer = trial.route()
    waiting = trial.writer(gateway, trial.topic(gateway))
    waiting.write(20)
    gateway.wait_for_metric("forward_problems", 1)
    gateway.wait_to_say(waiting.topic)
    writer.write(20)
    assert_forwarded(writer, hub)
    equal(hub.partitions(waiting.topic), [])
    hub.create(waiting.topic)
    assert_forwarded(waiting, hub)
    gateway.wait_for_metric("forward_problems", 0)


@full_case
def a_refused_record_arrives_when_the_hub_raises_its_limit(trial):
    hub, gateway, writer = strict_route(trial, 1)
    too_large = bad_records(writer)[0]
    writer.send([too_large, *good_records(writer, 0, 5)])
    gateway.wait_for_metric("forward_problems", 1)
    hub.configure(writer.topic, "max.message.bytes", 1_000_000)
    assert_forwarded(writer, hub)


@full_case
def a_hub_that_has_lost_its_topic_gets_the_later_records(trial):
    hub, gateway, writer = trial.route()
    writer.write(20)
    assert_forwarded(writer, hub)
    hub.delete(writer.topic)
    hub.create(writer.topic)
    later = writer.write(20)
    gateway.drain(writer.topic)
    assert_same(hub.read(writer.topic), later)


@case
def a_gateway_does_not_forward_to_itself(trial):
    for prefix in ("", "site."):
        gateway = trial.gateway(None, topics="topic-.*", topic_prefix=prefix)
        gateway.flags["forward"] = f"localhost:{gateway.port}"
        writer = trial.writer(gateway, trial.topic(gateway.start()))
        writer.write(5)
        gateway.wait_to_say("it is this server")
        equal([gateway.ends(writer.topic), gateway.partitions(f"site.{writer.topic}")], [[5], []])


@case
def a_drain_fails_while_the_hub_lacks_a_topic_that_it_had(trial):
    hub = trial.server("auto.create.topics.enable=false").start()
    gateway = trial.gateway(hub.address).start()
    writer = trial.writer(gateway, trial.topic(hub, gateway))
    writer.write(5)
    gateway.run("forward", "drain")
    hub.delete(writer.topic)
    done = lib.run([gateway.binary, "forward", "drain", "--timeout=2s", "-b", gateway.address])
    equal(done.returncode, 1)
    gateway.wait_to_say("create the topic at the hub")
