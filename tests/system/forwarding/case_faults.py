"""Each committed record arrives once, whatever happens to the gateway, the link or the hub."""

import time

from system.forwarding.trial import assert_forwarded, assert_same
from system.support import lib
from system.support.cases import case, equal, full_case

PRODUCERS = ("single", *lib.CODECS)


class History:
    """Each fault writes records, interrupts their forwarding, and leaves the link working."""

    def __init__(self, trial, **forward):
        hub, self.gateway, self.writer = trial.route(partitions=3, **forward)
        self.hub = hub
        self.relay = hub.relay
        self.random = trial.random
        self.writes = 0

    def write(self):
        producer = PRODUCERS[self.writes % len(PRODUCERS)]
        self.writes += 1
        self.writer.write(self.random.randint(1, 20 if producer == "single" else 300), producer)

    def kill(self):
        self.gateway.kill()
        self.relay.reconnect()
        self.gateway.start()

    def stop(self):
        equal(self.gateway.stop(), 0)
        self.relay.reconnect()
        self.gateway.start()

    def cut(self):
        self.relay.reconnect()

    def at_a_random_moment(self, interrupt):
        self.write()
        time.sleep(self.random.uniform(0, 0.03))
        interrupt()

    def after_a_lost_response(self, interrupt):
        """The second write would change the batch of a forwarder that chose its end again."""
        self.relay.lose_response(self.write)
        self.write()
        interrupt()

    def after_a_lost_request(self, interrupt):
        self.relay.lose_request(self.write)
        self.write()
        interrupt()

    def before_a_commit(self, interrupt):
        self.within_a_transaction(interrupt, commits=True)

    def before_an_abort(self, interrupt):
        self.within_a_transaction(interrupt, commits=False)

    def within_a_transaction(self, interrupt, commits):
        self.writer.begin(self.random.randint(10, 100))
        self.at_a_random_moment(interrupt)
        self.writer.end(commits)

    def play(self, rounds):
        """Each round has each interruption at each kind of moment, in a random order."""
        moments = (
            self.at_a_random_moment,
            self.after_a_lost_response,
            self.after_a_lost_request,
            self.before_a_commit,
            self.before_an_abort,
        )
        faults = [(moment, interrupt) for moment in moments for interrupt in (self.kill, self.cut)]
        faults.append((self.after_a_lost_response, self.stop))
        for _ in range(rounds):
            self.random.shuffle(faults)
            for moment, interrupt in faults:
                moment(interrupt)
        assert_forwarded(self.writer, self.hub)
        equal(self.gateway.alarms()[:2], [0, 0])


@case
def kills_and_cut_links_lose_and_repeat_nothing(trial):
    History(trial).play(trial.sized(1, 10))


@case
def the_same_holds_without_the_right_to_read(trial):
    History(trial, may_read=False).play(trial.sized(1, 10))


@full_case
def the_same_holds_with_the_default_linger(trial):
    History(trial, linger_ms=1000).play(2)


@case
def without_idempotence_a_lost_response_repeats_its_batch(trial):
    hub, gateway, writer = trial.route(enable_idempotence="false")
    writer.write(5)
    gateway.drain(writer.topic)
    hub.relay.lose_response(lambda: writer.write(1, "single"))
    hub.relay.reconnect()
    gateway.drain(writer.topic)
    assert_same(hub.read(writer.topic), [*writer.committed, writer.committed[-1]])


@case
def a_restarted_hub_recognises_the_unanswered_batch(trial):
    """After an orderly stop, Kafka remembers only the last batch of each producer."""
    hub, gateway, writer = trial.route(partitions=2)
    for _ in range(3):
        writer.write(50)
        gateway.drain(writer.topic)
    hub.relay.lose_response(lambda: writer.write(50))
    writer.write(50)
    equal(hub.stop(), hub.STOPPED)
    hub.start()
    hub.relay.reconnect()
    assert_forwarded(writer, hub)


@full_case
def the_forwarder_waits_for_a_killed_hub(trial):
    hub, gateway, writer = trial.route(partitions=2)
    hub.relay.lose_response(lambda: writer.write(500))
    hub.kill()
    hub.relay.reconnect()
    writer.write(500)
    gateway.restart()
    writer.write(500)
    gateway.page("/readyz")
    hub.start()
    assert_forwarded(writer, hub)


@full_case
def a_connection_that_stays_silent_is_replaced(trial):
    hub, _, writer = trial.route()
    hub.relay.lose_response(lambda: writer.write(50))
    hub.relay.restore()
    writer.write(50)
    assert_forwarded(writer, hub, 3 * lib.DEADLINE_S)


@full_case
def a_hub_that_hangs_is_a_problem_before_its_request_is_given_up(trial):
    hub, gateway, writer = trial.route()
    hub.relay.lose_request(lambda: writer.write(5))
    gateway.wait_to_say("has not answered for over 35 s")
    hub.relay.reconnect()
    assert_forwarded(writer, hub)


@case
def a_record_that_unpacks_to_13_mb_passes_a_budget_of_128_mib(trial):
    hub = trial.hub()
    gateway = trial.gateway(hub.relay.address, "uringlog.memory.bytes.max=128MiB").start()
    topic = trial.topic(hub)
    gateway.create(topic, configs={"max.message.bytes": 14_000_000})
    writer = trial.writer(gateway, topic)
    writer.write(1, "zstd", value=trial.random.randbytes(1000) * 13_000)
    writer.write(10)
    assert_forwarded(writer, hub)


@case
def records_keep_the_time_of_their_append_to_the_gateway(trial):
    hub, gateway, writer = trial.route()
    gateway.configure(writer.topic, "message.timestamp.type", "LogAppendTime")
    for producer in ("zstd", "none"):
        writer.write(20, producer, timestamp=1000)
        gateway.drain(writer.topic)
    stored = gateway.read(writer.topic)
    assert all(record.timestamp > 1000 for record in stored)
    equal(hub.read(writer.topic), stored)
