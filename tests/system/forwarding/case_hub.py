"""The hub loses records or forgets producers, and the gateway may or may not read there."""

import itertools
import os
import shutil
import tarfile

from system.forwarding.brokers import HUB_SETTINGS, single_kafka
from system.forwarding.records import now_ms
from system.forwarding.trial import assert_forwarded, assert_same
from system.support import lib
from system.support.cases import case, equal, full_case

DAY_MS = 86_400_000
RELEASED = lib.ROOT / "tests/data/samples/forwarding-1.tar.zst"


class Site:
    """A gateway's topic. If it is shared, another producer writes to it at the hub."""

    def __init__(self, trial, hub, gateway, may_read, is_shared):
        self.hub = hub
        self.writer = trial.writer(gateway, trial.topic(hub, gateway))
        self.topic = self.writer.topic
        self.other = trial.writer(hub, self.topic) if is_shared else None
        if not may_read:
            hub.deny_reading(self.topic)

    def write_at_hub(self, count):
        if self.other:
            self.other.write(count)

    def forward(self):
        """The marker of a transaction and an aborted record keep offsets from counting records."""
        for commits in (False, True):
            self.writer.begin(3)
            self.writer.end(commits)
        self.writer.gateway.drain(self.topic)
        self.write_at_hub(2)

    def assert_complete(self):
        others = self.other.committed if self.other else []
        arrived = [record for record in self.hub.read(self.topic) if record not in others]
        assert_same(arrived, self.writer.committed)


@case
def records_that_a_crash_of_the_hub_takes_are_sent_again_once(trial):
    """One gateway is killed too, and has only the receipts of its positions."""
    hub = trial.hub()
    running, killed, control = (trial.gateway(hub.relay.address).start() for _ in range(3))
    kinds = itertools.product((running, killed), (True, False), (True, False))
    # Without receipts and without the right to read, a shared partition can get repeats.
    sites = [Site(trial, hub, *kind) for kind in kinds if kind != (killed, False, True)]
    untouched = [Site(trial, hub, control, may_read, True) for may_read in (True, False)]
    sizes = {}
    for number in range(6):
        for site in sites + untouched:
            if number == 2:
                [segment] = hub.folder(site.topic).glob("*.log")
                sizes[segment] = segment.stat().st_size if site in sites else None
            site.forward()
            # A restart of the hub would make the producer send its last batches again.
            if site.other:
                site.other.disconnect()

    hub.relay.go_down()
    hub.kill()
    killed.restart()
    for segment, size in sizes.items():
        if size:
            os.truncate(segment, size)
    hub.start()
    for site in sites + untouched:
        # Others fill the lost offsets before the gateway is back.
        site.write_at_hub(100)
    for site in untouched:
        hub.trim(site.topic, hub.ends(site.topic)[0])
        site.writer.committed.clear()
    hub.relay.restore()
    for gateway in (running, killed, control):
        gateway.run("forward", "drain")
    for site in sites + untouched:
        site.assert_complete()
    equal([running.alarms(), killed.alarms(), control.alarms()], [[48, 0, 0], [36, 0, 0], [0] * 3])


@case
def an_old_batch_in_doubt_is_looked_for_or_counted_as_a_possible_repeat(trial):
    for may_read in (True, False):
        hub, gateway, writer = trial.route(may_read=may_read)
        old = [writer.record(timestamp=now_ms() - 2 * DAY_MS) for _ in range(10)]
        hub.relay.lose_response(lambda writer=writer, old=old: writer.send(old))
        asked = [{"Name": writer.topic, "PartitionIndexes": [0]}]

        def is_forgotten(hub=hub, asked=asked):
            answer = hub.ask("DescribeProducers", 0, Topics=asked)
            return not answer.Topics[0].Partitions[0].ActiveProducers

        lib.wait_until(is_forgotten, "the hub to forget the producer")
        hub.relay.reconnect()
        gateway.drain(writer.topic)
        assert_same(hub.read(writer.topic), old if may_read else old * 2)
        equal(gateway.alarms(), [0, 0, 0 if may_read else 10])
        equal("twice" in gateway.said(), not may_read)


@case
def a_trim_under_a_batch_in_doubt_repeats_nothing(trial):
    for may_read, is_stored in itertools.product((True, False), repeat=2):
        hub, gateway, writer = trial.route(may_read=may_read)
        lose = hub.relay.lose_response if is_stored else hub.relay.lose_request
        lose(lambda writer=writer: writer.write(10))
        gateway.trim(writer.topic, 4)
        hub.relay.reconnect()
        if not is_stored:
            writer.forget(writer.committed[:4])
        writer.write(5)
        assert_forwarded(writer, hub)


def check_restore(trial, hub, address, copy, restore):
    """Two gateways write batches of one size to one partition, which invites false duplicates."""
    gateways = [trial.gateway(address).start() for _ in range(2)]
    topic = trial.topic(hub, *gateways)
    writers = [trial.writer(gateway, topic) for gateway in gateways]
    copy()
    for writer in writers:
        writer.write(5)
        writer.gateway.drain(topic)
        writer.gateway.pause()
    restore()
    for writer in reversed(writers):
        writer.gateway.resume()
        writer.write(5)
        writer.gateway.run("forward", "drain")
    assert_same(hub.read(topic), writers[1].committed + writers[0].committed)


@case
def a_hub_that_is_restored_from_a_backup_gets_all_records(trial):
    hub = trial.server().start()
    backup = trial.work / "backup"

    def restore():
        hub.kill()
        shutil.rmtree(hub.data)
        hub.run("restore", backup, hub.data)
        hub.start()

    check_restore(trial, hub, hub.address, lambda: hub.run("backup", hub.data, backup), restore)


@full_case
def a_kafka_that_is_restored_from_a_copy_gets_all_records(trial):
    hub = trial.enter_context(single_kafka(trial.work / "hub", HUB_SETTINGS)).start()

    def copy():
        equal(hub.stop(), hub.STOPPED)
        shutil.copytree(hub.data, trial.work / "copy")
        hub.start()

    def restore():
        hub.kill()
        shutil.rmtree(hub.data)
        (trial.work / "copy").rename(hub.data)
        hub.start()

    check_restore(trial, hub, hub.relay.address, copy, restore)


@full_case
def a_kafka_that_is_rebuilt_under_its_cluster_id_gets_the_new_records(trial):
    hub = trial.enter_context(single_kafka(trial.work / "hub", HUB_SETTINGS))
    shutil.copytree(hub.data, trial.work / "empty")
    gateway = trial.gateway(hub.relay.address).start()
    writer = trial.writer(gateway, trial.topic(hub.start(), gateway))
    writer.forget(writer.write(5))
    gateway.drain(writer.topic)
    hub.kill()
    shutil.rmtree(hub.data)
    (trial.work / "empty").rename(hub.data)
    hub.start().create(writer.topic)
    writer.write(5)
    assert_forwarded(writer, hub)


@case
def the_released_gateway_with_unanswered_batches_goes_on(trial):
    settings = ("log.retention.ms=-1", "offsets.topic.num.partitions=4")
    hub = trial.server(*settings)
    gateway = trial.gateway(hub.address, *settings, client_id="site1")
    with tarfile.open(RELEASED) as archive:
        archive.extractall(trial.work)
    for server, name in ((hub, "hub"), (gateway, "gateway")):
        server.work.mkdir()
        (trial.work / name).rename(server.data)
        server.start()
    gateway.drain("readings")
    equal(sorted(int(record.value) for record in hub.read("readings")), list(range(1, 6001)))
