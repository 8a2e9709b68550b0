"""The settings of the broker and of a group, and the feature `share.version`."""

from system.support import sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import GROUP_RESOURCE, Error

SAFE_DOWNGRADE = 2
INVALID_UPDATE_VERSION = 95
LOCKS = "share.partition.max.record.locks"


def described(server, group):
    asked = {"ResourceType": GROUP_RESOURCE, "ResourceName": group, "ConfigurationKeys": None}
    [result] = server.ask("DescribeConfigs", 4, Resources=[asked]).Results
    return {it.Name: it.Value for it in result.Configs}


@case
def a_refused_config_changes_nothing(trial):
    server = trial.common()
    before = described(server, "refused")
    equal(before["share.record.lock.duration.ms"], "3600000")
    for wrong in {LOCKS: 4001}, {"share.auto.offset.reset": "by_duration:1h"}:
        answer = sharing.configure(server.ask, "refused", {"share.delivery.count.limit": 3} | wrong)
        equal(answer.ErrorCode, Error.INVALID_CONFIG)
    equal(described(server, "refused"), before)


@full_case
def a_stored_config_counts_as_the_nearest_within_new_bounds(trial):
    server = trial.server().start()
    queue = server.queue(500, partition_max_record_locks=100)
    server.settings.append("group.share.min.partition.max.record.locks=150")
    server.restart()
    queue.configure(delivery_count_limit=3)
    equal(len(queue.session().poll(ShareAcquireMode=1)), 150)


@full_case
def a_small_server_with_a_clusters_settings_serves_a_queue(trial):
    topic = "share.coordinator.state.topic"
    copied = f"{topic}.num.partitions=50", f"{topic}.replication.factor=3", f"{topic}.min.isr=2"
    server = trial.server(*copied, f"uringlog.memory.bytes.max={32 << 20}").start()
    assert "replication.factor: Value must be no more than 1" in server.said(), server.said()
    session = server.queue(2000, partitions=server.topic(8)).session()
    session.settle(session.take(16_000))


@full_case
def the_feature_stays_off_after_a_restart(trial):
    server = trial.server().start()

    def update(**fields):
        asked = [{"Feature": "share.version", **fields}]
        return server.ask("UpdateFeatures", 2, FeatureUpdates=asked).ErrorCode

    equal(update(MaxVersionLevel=2), INVALID_UPDATE_VERSION)
    equal(update(MaxVersionLevel=0, UpgradeType=SAFE_DOWNGRADE), 0)
    equal(sharing.describe(server.restart().ask, "any").ErrorCode, Error.UNSUPPORTED_VERSION)
    equal(update(MaxVersionLevel=1), 0)
    server.queue(1).session().take(1)
