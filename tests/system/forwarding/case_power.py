"""Power cuts below the gateway, while the hub keeps all that it has received."""

import itertools
import os
import shutil
import threading
import time
from collections import namedtuple
from contextlib import closing, suppress

from system.forwarding.records import now_ms
from system.forwarding.trial import assert_same
from system.power_cuts import cuts, images
from system.power_cuts.process import reboot
from system.support import lib, raw, record_batch
from system.support.cases import equal, full_case
from system.support.skips import Skipped

CUTS, PARTITIONS = 20, 3

Acknowledged = namedtuple("Acknowledged", "value moment")


class Sensor(threading.Thread):
    """Writes single records until the gateway is killed."""

    def __init__(self, gateway, topic, name):
        super().__init__(name=name, daemon=True)
        self.address = gateway.address
        self.topic = topic
        self.acknowledged = []

    def run(self):
        with suppress(OSError), closing(raw.Connection(self.address)) as connection:
            for number in itertools.count():
                value = f"{self.name}: {number}".encode()
                batch = record_batch.single(value, now_ms())
                error, _ = raw.produce(connection, self.topic, number % PARTITIONS, batch)
                if not error:
                    self.acknowledged.append(Acknowledged(value, time.monotonic()))


def record_until_the_cut(trial, gateway, relay, sensor):
    """Returns the disk's writes. Half of the runs end at a batch that the hub has just stored."""
    work = trial.work
    images.copy(work / "disk", work / "live")
    with (
        images.recorded(work / "live", work / "trace", work / "fuse") as disk,
        images.mounted(disk, "ext4", gateway.data.parent),
        gateway,
    ):
        reboot(gateway.data)
        relay.restore()
        gateway.start()
        began = time.monotonic()
        sensor.start()
        lib.wait_until(lambda: relay.last_produce_at > began and sensor.acknowledged, "a batch")
        time.sleep(trial.random.uniform(0, 0.5))
        if trial.random.random() < 0.5:
            relay.lose_response(lambda: None)
        relay.go_down()
        gateway.kill()
        sensor.join()
    return cuts.intervals((work / "trace").read_bytes())


def cut_power(trial, intervals, last_sent_at):
    """Leaves the disk as after the earliest cut that the hub's records allow, or one of the next
    two. Returns the time of the cut."""
    earliest = next(number for number, it in enumerate(intervals) if it.end > last_sent_at)
    number = min(earliest + trial.random.choice((0, 0, 1, 2)), len(intervals) - 1)
    cut = cuts.cut(intervals, number, trial.random)
    images.apply(trial.work / "disk", cuts.flatten(intervals[:number]) + cut.survivors)
    return intervals[number].end


@full_case
def power_cuts_lose_and_repeat_nothing(trial):
    has_tools = all(map(shutil.which, ("mkfs.ext4", "fusermount3")))
    if os.geteuid() or not has_tools or not all(map(os.path.exists, images.DEVICES)):
        raise Skipped("power cuts need root, mkfs.ext4, FUSE and loop devices")
    hub = trial.hub()
    gateway = trial.gateway(hub.relay.address)
    gateway.data = trial.work / "mount" / "data"
    images.make(trial.work / "first", "ext4")
    with images.mounted(trial.work / "first", "ext4", gateway.data.parent) as top, gateway:
        topic = trial.topic(hub, gateway.start(), partitions=PARTITIONS)
        equal(gateway.stop(), 0)
        # The unmount is lazy and may write later, so the disk is a copy made at rest.
        with images.frozen(top):
            images.copy(trial.work / "first", trial.work / "disk")
    promised = set()
    for number in range(CUTS):
        sensor = Sensor(gateway, topic, f"run {number}")
        intervals = record_until_the_cut(trial, gateway, hub.relay, sensor)
        moment = cut_power(trial, intervals, hub.relay.last_produce_at)
        promised |= {it.value for it in sensor.acknowledged if it.moment < moment}
    with images.mounted(trial.work / "disk", "ext4", gateway.data.parent), gateway:
        reboot(gateway.data)
        hub.relay.restore()
        gateway.start().drain(topic)
        arrived = hub.read(topic)
        assert_same(arrived, gateway.read(topic))
    equal(promised - {record.value for record in arrived}, set())
    print(f"{len(arrived)} records have crossed {CUTS} power cuts")
