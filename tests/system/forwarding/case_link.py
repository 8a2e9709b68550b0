"""What the forwarder costs on the link, and how it uses a slow one."""

import time

from system.forwarding.records import now_ms
from system.forwarding.trial import assert_forwarded
from system.support import lib, raw
from system.support.cases import case, equal, full_case

JSON_BYTES, LINK_BYTES_MAX = 112, 30
SLOW_BYTES_PER_S, SLOW_ROUND_TRIP_S = 64_000 // 8, 0.6


@case
def an_idle_forwarder_sends_and_commits_nothing(trial):
    hub, gateway, writer = trial.route(partitions=2)
    writer.write(20)
    assert_forwarded(writer, hub)

    def activity():
        return hub.relay.traffic(), hub.relay.accepted, gateway.ends("__consumer_offsets")

    before = activity()
    time.sleep(trial.sized(3, 70))
    equal(activity(), before)
    writer.write(20)
    assert_forwarded(writer, hub)


@case
def a_steady_batch_is_one_request_and_a_flapping_link_takes_no_producer_id(trial):
    hub, gateway, writer = trial.route()
    writer.write(1, "single")
    gateway.drain(writer.topic)
    before = hub.relay.requests.copy()
    for _ in range(10):
        writer.write(1, "single")
        gateway.drain(writer.topic)
    equal(hub.relay.requests - before, {raw.PRODUCE: 10})
    for lose in (hub.relay.lose_request, hub.relay.lose_response) * 2:
        lose(lambda: writer.write(1, "single"))
        hub.relay.reconnect()
        gateway.drain(writer.topic)
    equal((hub.relay.requests - before)[raw.INIT_PRODUCER_ID], 0)
    assert_forwarded(writer, hub)


def sensor_reading(random, number, time_ms):
    text = (
        f'{{"sensor":"pump-{random.randrange(20):02}","seq":{100_000 + number},"time":{time_ms},'
        f'"temperature":{random.uniform(18, 26):.2f},"pressure":{random.uniform(1000, 1030):.1f},'
        f'"status":"running"}}'
    )
    return text.encode().ljust(JSON_BYTES)


@case
def a_backlog_of_single_json_records_costs_under_30_bytes_each(trial):
    count = 3000
    hub, gateway, writer = trial.route()
    hub.relay.go_down()
    records = []
    for number in range(count):
        time_ms = now_ms() - 1000 * (count - number) + trial.random.randrange(20)
        value = sensor_reading(trial.random, number, time_ms)
        equal(len(value), JSON_BYTES)
        records.append(lib.Record(0, None, value, [], time_ms))
    writer.send(records, "single")
    # The restart spares the case the wait for the forwarder's next attempt.
    gateway.kill()
    before = hub.relay.traffic()
    hub.relay.restore()
    gateway.start()
    assert_forwarded(writer, hub)
    each = (hub.relay.traffic() - before) / count
    print(f"{each:.1f} bytes on the link for each record")
    assert each < LINK_BYTES_MAX


def slow_route(trial):
    trial.hub().relay.limit(SLOW_BYTES_PER_S, SLOW_ROUND_TRIP_S)
    return trial.route(linger_ms=1000)


@full_case
def a_record_of_1_mb_crosses_64_kbit_once(trial):
    hub, _, writer = slow_route(trial)
    size = 1_000_000
    before = hub.relay.traffic()
    writer.write(1, value=trial.random.randbytes(size))
    assert_forwarded(writer, hub, 3 * size / SLOW_BYTES_PER_S)
    sent = hub.relay.traffic() - before
    assert sent < 1.1 * size, f"the link has carried {sent} bytes"


@full_case
def alarms_pass_a_backlog_at_64_kbit(trial):
    check_that_alarms_pass(trial, *slow_route(trial))


@full_case
def alarms_pass_a_backlog_under_a_quota_of_64_kbit(trial):
    hub, gateway, bulk = trial.route(client_id="throttled", linger_ms=1000)
    quota = ("--client-id", "throttled", "-b", hub.address)
    gateway.run("quota", "set", *quota, f"producer_byte_rate={SLOW_BYTES_PER_S}")

    def lift():
        gateway.run("quota", "set", *quota, "producer_byte_rate=1000000000")

    check_that_alarms_pass(trial, hub, gateway, bulk, lift)


def check_that_alarms_pass(trial, hub, gateway, bulk, lift=None):
    alarms = trial.writer(gateway, trial.topic(hub, gateway))
    # librdkafka packs these records into batches of 1 MB, which each take two minutes.
    bulk.send([bulk.record(value=trial.random.randbytes(1000)) for _ in range(3000)], "zstd")
    lib.wait_until(lambda: hub.ends(bulk.topic)[0], "the first records", 3 * lib.DEADLINE_S)
    for _ in range(3):
        [before] = hub.ends(bulk.topic)
        alarms.write(1)
        alarms.gateway.drain(alarms.topic, 3 * lib.DEADLINE_S)
        [after] = hub.ends(bulk.topic)
        print(f"an alarm has waited for {after - before} kB of the backlog")
        assert after - before < 200
        assert after < len(bulk.committed)
    (lift or hub.relay.reconnect)()
    assert_forwarded(alarms, hub)
    assert_forwarded(bulk, hub)


@full_case
def a_backlog_moves_while_trickling_partitions_fill_64_kbit(trial):
    count = 300
    hub, gateway, bulk = slow_route(trial)
    sensors = trial.writer(gateway, trial.topic(hub, gateway, partitions=count))

    def trickle_until(condition, what):
        def is_met_after_a_round():
            sensors.send([sensors.record(partition=partition) for partition in range(count)])
            return condition()

        lib.wait_until(is_met_after_a_round, what, 3 * lib.DEADLINE_S, pause=1)

    trickle_until(lambda: all(gateway.positions(sensors.topic)), "a batch of each partition")
    bulk.send([bulk.record(value=trial.random.randbytes(1000)) for _ in range(3000)], "zstd")
    # A partition counts as one with a backlog only after its first batch.
    for _ in range(3):
        before = hub.ends(bulk.topic)
        trickle_until(lambda before=before: hub.ends(bulk.topic) > before, "the backlog to move")
    hub.relay.reconnect()
    assert_forwarded(sensors, hub)
    assert_forwarded(bulk, hub)


@full_case
def a_quota_on_reads_does_not_stop_forwarding(trial):
    hub, gateway, writer = trial.route(client_id="slow-reader")
    quota = ("--client-id", "slow-reader", "consumer_byte_rate=10000")
    gateway.run("quota", "set", *quota, "-b", hub.address)
    writer.write(1, value=trial.random.randbytes(300_000))
    gateway.drain(writer.topic)
    gateway.restart()
    writer.write(1)
    assert_forwarded(writer, hub)
