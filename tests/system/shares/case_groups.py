"""The group coordinator: members, assignments, resets, deletions and lag."""

from concurrent.futures import ThreadPoolExecutor

from system.support import lib, sharing
from system.support.cases import case, equal, full_case
from system.support.sharing import Error, Member

UPGRADE, SAFE_DOWNGRADE = 1, 2


def offsets(queue, partitions=None):
    """Returns the start offset and the lag of each partition."""
    found = sharing.describe_offsets(queue.server.ask, queue.group, partitions)
    equal(found.ErrorCode, 0)
    return [(it.StartOffset, it.Lag) for topic in found.Topics for it in topic.Partitions]


def reset(queue, starts):
    """Returns the error of the whole request, or else that of each partition."""
    answer = sharing.alter_offsets(queue.server.ask, queue.group, starts)
    return answer.ErrorCode or [it.ErrorCode for t in answer.Responses for it in t.Partitions]


def commit(ask, group, topic):
    topics = [{"Name": topic, "Partitions": [{"CommittedOffset": 1}]}]
    return ask("OffsetCommit", 9, GroupId=group, Topics=topics).Topics[0].Partitions[0]


@case
def members_are_listed_and_described(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(3))
    first, second = queue.member().join(3), queue.member().join()
    equal(first.heartbeat().HeartbeatIntervalMs, 5000)
    equal(sorted(it for _, it in (*first.assigned, *second.assigned)), [0, 1, 2])
    group = sharing.describe(server.ask, queue.group)
    equal((group.GroupState, group.GroupEpoch), ("Stable", first.epoch))
    equal({it.MemberId for it in group.Members}, {first.id, second.id})
    listed = sharing.when_loaded(lambda: server.ask("ListGroups", 5, TypesFilter=["Share"]))
    equal([it.ProtocolType for it in listed.Groups if it.GroupId == queue.group], ["share"])
    equal(reset(queue, {queue.partition: 0}), Error.NON_EMPTY_GROUP)
    for delete in sharing.delete_offsets, sharing.delete_group:
        equal(delete(server.ask, queue.group).ErrorCode, Error.NON_EMPTY_GROUP)


@case
def bad_heartbeats_change_nothing(trial):
    queue = trial.common().queue()
    member = queue.member().join()
    for fields, error in [
        ({"MemberId": ""}, Error.INVALID_REQUEST),
        ({"MemberId": "m" * 37}, Error.INVALID_REQUEST),
        ({"GroupId": " "}, Error.INVALID_REQUEST),
        ({"RackId": ""}, Error.INVALID_REQUEST),
        ({"MemberEpoch": 0}, Error.INVALID_REQUEST),
        ({"MemberEpoch": -2}, Error.INVALID_REQUEST),
        ({"MemberEpoch": 1000}, Error.FENCED_MEMBER_EPOCH),
        ({"MemberId": "stranger"}, Error.UNKNOWN_MEMBER_ID),
        ({"GroupId": "no such group"}, Error.GROUP_ID_NOT_FOUND),
    ]:
        answer = sharing.when_loaded(lambda it=fields: member.heartbeat(**it))
        equal((fields, answer.ErrorCode), (fields, error))
    equal(sharing.describe(member.ask, queue.group).GroupEpoch, member.epoch)


@case
def a_reset_fences_older_writes_and_sets_the_lag(trial):
    queue = trial.common().queue(10)
    key = queue.server.ask, queue.group, queue.partition
    missing = queue.partition._replace(index=1)
    equal(offsets(queue), [(-1, -1)])
    equal(reset(queue, {queue.partition: 2, missing: 0}), [0, Error.UNKNOWN_TOPIC_OR_PARTITION])
    old_epoch = sharing.summarize_state(*key).StateEpoch
    equal(reset(queue, {queue.partition: 4}), [0])
    late = sharing.write_state(*key, StateEpoch=old_epoch, StartOffset=9)
    equal(late.ErrorCode, Error.FENCED_STATE_EPOCH)
    equal(offsets(queue, [queue.partition, missing]), [(4, 6), (-1, -1)])
    session = queue.session()
    session.settle(session.take(3)[1:])
    equal(offsets(queue), [(4, 4)])
    [topic] = sharing.describe_offsets(*key[:2], version=0).Topics
    equal(topic.Partitions[0].StartOffset, 4)


@case
def a_recreated_group_fences_writes_for_the_deleted_one(trial):
    queue = trial.common().queue(10)
    key = queue.server.ask, queue.group, queue.partition
    old_epoch = sharing.summarize_state(*key).StateEpoch
    equal(sharing.delete_group(*key[:2]).ErrorCode, 0)
    equal(reset(queue, {queue.partition: 2}), [0])
    late = sharing.write_state(*key, StateEpoch=old_epoch, StartOffset=9)
    equal((late.ErrorCode, offsets(queue)), (Error.FENCED_STATE_EPOCH, [(2, 8)]))


@case
def deleting_removes_the_state_and_frees_the_id(trial):
    queue = trial.common().queue()
    ask, group = queue.server.ask, queue.group
    equal(reset(queue, {queue.partition: 0}), [0])
    for error in 0, Error.UNKNOWN_TOPIC_OR_PARTITION:
        equal(sharing.delete_offsets(ask, group, queue.topic).Responses[0].ErrorCode, error)
        equal((offsets(queue), queue.stored()), ([], (-1, -1)))
    equal(reset(queue, {queue.partition: 0}), [0])
    equal(commit(ask, group, queue.topic).ErrorCode, Error.GROUP_ID_NOT_FOUND)
    equal((sharing.delete_group(ask, group).ErrorCode, queue.stored()), (0, (-1, -1)))
    equal(commit(ask, group, queue.topic).ErrorCode, 0)
    equal(queue.member().heartbeat().ErrorCode, Error.GROUP_ID_NOT_FOUND)
    equal(reset(queue, {queue.partition: 0}), Error.GROUP_ID_NOT_FOUND)


@case
def added_partitions_begin_at_their_first_record(trial):
    server = trial.common()
    queue = server.queue(auto_offset_reset="latest")
    grown = [{"Name": queue.topic, "Count": 2, "Assignments": None}]
    equal(server.ask("CreatePartitions", 3, Topics=grown).Results[0].ErrorCode, 0)
    server.append(queue.partition._replace(index=1), [b"early"])
    queue.member().join(2)
    equal(offsets(queue), [(-1, -1), (0, 1)])


@case
def a_recreated_topic_is_assigned_by_its_new_id(trial):
    server = trial.common()
    queue = server.queue()
    member = queue.member().join()
    equal(server.ask("DeleteTopics", 5, TopicNames=[queue.topic]).Responses[0].ErrorCode, 0)
    lib.wait_until(lambda: member.heartbeat() and not member.assigned, "no assignment")
    equal(offsets(queue), [])
    [new] = server.topic(name=queue.topic)
    equal(member.join().assigned, {(new.topic_id, 0)})


@full_case
def members_and_their_limit_outlive_a_kill(trial):
    server = trial.server("group.share.max.size=2").start()
    queue = server.queue()
    member = [queue.member().join() for _ in range(2)][-1]
    epoch = member.epoch
    server.restart()
    answer = sharing.when_loaded(member.heartbeat)
    equal((answer.ErrorCode, answer.MemberEpoch, answer.Assignment), (0, epoch, None))
    refused = queue.member().heartbeat()
    equal(refused.ErrorCode, Error.GROUP_MAX_SIZE_REACHED)
    assert "group.share.max.size" in refused.ErrorMessage, refused


@full_case
def a_member_that_joins_during_a_deletion_gets_state(trial):
    queue = trial.common().queue()
    key = queue.server.ask, queue.group, queue.partition
    with ThreadPoolExecutor() as pool:
        for _ in range(30):
            deleted = pool.submit(sharing.delete_group, *key[:2])
            member = queue.member().join()
            assert deleted.result().ErrorCode in (0, Error.NON_EMPTY_GROUP)
            equal(sharing.read_state(*key).ErrorCode, 0)
            equal(member.leave().ErrorCode, 0)


@case
def state_that_has_outlived_its_group_is_kept_until_a_reset(trial):
    queue = trial.common().queue(5)
    key = queue.server.ask, queue.group, queue.partition
    equal(sharing.delete_group(*key[:2]).ErrorCode, 0)
    equal(sharing.initialize_state(*key, StateEpoch=1000, StartOffset=3).ErrorCode, 0)
    queue.member().join().leave()
    equal(offsets(queue), [(3, 2)])
    equal(reset(queue, {queue.partition: 1}), [0])
    equal((offsets(queue), sharing.summarize_state(*key).StateEpoch), ([(1, 4)], 1001))
    equal(sharing.initialize_state(*key, StateEpoch=2**31 - 1, StartOffset=3).ErrorCode, 0)
    equal(reset(queue, {queue.partition: 0}), [Error.FENCED_STATE_EPOCH])
    sharing.delete_offsets(*key[:2], queue.topic)
    equal(reset(queue, {queue.partition: 0}), [0])


@case
def state_of_a_low_epoch_is_kept_when_its_group_is_created_again(trial):
    for start in (0, 3):
        queue = trial.common().queue(5, auto_offset_reset="latest")
        key = queue.server.ask, queue.group, queue.partition
        equal(sharing.delete_group(*key[:2]).ErrorCode, 0)
        equal(sharing.initialize_state(*key, StateEpoch=2, StartOffset=start).ErrorCode, 0)
        queue.member().join().leave()
        equal(offsets(queue), [(start, 5 - start)])


@full_case
def long_subscriptions_stay_within_the_memory_budget(trial):
    server = trial.server(f"uringlog.memory.bytes.max={32 << 20}").start()
    group, topics = server.queue().group, [f"absent-{it}" for it in range(2000)]
    members = [Member(server.ask, group, topics) for _ in range(20)]
    refused = [it.heartbeat() for it in members][-1]
    equal(refused.ErrorCode, Error.GROUP_MAX_SIZE_REACHED)
    assert "uringlog.memory.bytes.max" in refused.ErrorMessage, refused
    members[0].leave()
    equal(members[-1].heartbeat().ErrorCode, 0)


@full_case
def a_group_is_refused_but_kept_while_the_feature_is_off(trial):
    queue = trial.server().start().queue(5)
    ask, group = queue.server.ask, queue.group

    def set_level(level, upgrade_type):
        update = {"Feature": "share.version", "MaxVersionLevel": level, "UpgradeType": upgrade_type}
        equal(ask("UpdateFeatures", 2, FeatureUpdates=[update]).ErrorCode, 0)

    equal(reset(queue, {queue.partition: 3}), [0])
    set_level(0, SAFE_DOWNGRADE)
    equal(queue.member().heartbeat().ErrorCode, Error.UNSUPPORTED_VERSION)
    equal(reset(queue, {queue.partition: 0}), Error.UNSUPPORTED_VERSION)
    for request in sharing.describe, sharing.describe_offsets, sharing.delete_offsets:
        equal(request(ask, group).ErrorCode, Error.UNSUPPORTED_VERSION)
    set_level(1, UPGRADE)
    equal(offsets(queue), [(3, 2)])
