"""A gateway with 128 MiB of memory and a disk of 300 MB, which an outage fills."""

import shutil

from system.forwarding import outage
from system.support import fetching
from system.support.cases import equal, full_case
from system.support.cgroups import MemoryGroup
from system.support.disks import small_disk
from system.support.skips import Skipped

DISK_BYTES = 300_000_000


@full_case
def a_full_disk_drains_within_128_mib(trial):
    try:
        memory = MemoryGroup(128)
    except OSError as error:
        raise Skipped("a limit on memory needs root and a memory cgroup") from error
    trial.callback(memory.remove)
    hub = trial.hub()
    gateway = trial.gateway(hub.relay.address)
    # The journals and the reserve have their default sizes. Records expire once they are forwarded.
    gateway.settings = [
        "log.retention.ms=1000",
        "log.initial.task.delay.ms=0",
        "log.retention.check.interval.ms=1000",
    ]
    gateway.wrapper = memory.wrapper
    trial.enter_context(small_disk(gateway, DISK_BYTES))
    hub.relay.go_down()
    topic = trial.topic(hub, gateway.start())
    # The forwarder has committed nothing before the first outage. In the second, it is killed.
    for is_killed in (False, True):
        hub.relay.go_down()
        [first] = gateway.positions(topic) or [0]
        outage.fill(gateway, topic, first * outage.VALUE_BYTES + DISK_BYTES)
        [end] = gateway.ends(topic)
        free = shutil.disk_usage(gateway.data).free
        print(f"{(end - first) * outage.VALUE_BYTES // 10**6} MB wait, {free // 10**6} MB are free")
        if is_killed:
            gateway.restart()
        assert gateway.offset(topic, 0, fetching.EARLIEST) <= first
        hub.relay.restore()
        gateway.drain(topic, 600)
        outage.write(gateway, topic, 20_000_000)
        gateway.drain(topic)
    outage.assert_arrived(gateway, hub, topic)
    print(f"the peak of resident memory is {gateway.memory_bytes('VmHWM') >> 20} MiB")
    equal(memory.kills(), 0)
