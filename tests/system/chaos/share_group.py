"""A share group that reads the committed records of two partitions of `out`."""

from contextlib import suppress

from system.support import lib, reading, share_history, sharing
from system.support.share_load import GROUP_SETTINGS, ShareLoad

GROUP, TOPIC, LOCK_S = "workers", "out", 2
# The history of all six partitions would take too much memory after an hour.
PARTITIONS = 2
SETTINGS = (
    "share.coordinator.state.topic.num.partitions=4",
    "share.coordinator.state.topic.prune.interval.ms=5000",
    "group.share.min.record.lock.duration.ms=1000",
    f"group.share.record.lock.duration.ms={1000 * LOCK_S}",
)


class ShareGroup:
    def __init__(self, bootstrap, seed, undo):
        self.bootstrap, self.ask = bootstrap, sharing.at(bootstrap)
        assert sharing.configure(self.ask, GROUP, GROUP_SETTINGS).ErrorCode == 0
        sharing.Member(self.ask, GROUP, [TOPIC]).join(PARTITIONS)
        self.partitions = sharing.partitions_of(self.ask, TOPIC)[:PARTITIONS]
        self.load = undo.enter_context(ShareLoad(GROUP, lambda: (bootstrap, self.partitions), seed))

    def check(self, report, outages, seconds):
        """The copiers have committed their last transaction."""
        logs = {it: {} for it in self.partitions}
        for it in reading.committed(self.bootstrap, {TOPIC: PARTITIONS}, seconds):
            logs[self.partitions[it.partition()]][it.offset()] = it.value()
        attempts = self.load.attempts
        # The rules name the records that are still missing after the wait.
        with suppress(TimeoutError):
            lib.wait_until(
                lambda: not any(share_history.skipped(attempts, logs)), GROUP, seconds, 1
            )
        again = sum(it.count > 1 for it in attempts)
        errors = dict(self.load.errors)
        report.step(f"share group: {len(attempts)} deliveries, {again} again; errors: {errors}")
        report.holds("the share group", share_history.violations(attempts, logs, LOCK_S, outages))
