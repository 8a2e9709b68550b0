"""Share groups whose group coordinator, share coordinator and leader are on different brokers."""

import itertools

from system.cluster import share_consumers
from system.cluster.admin import EARLIEST, TOPIC, checked, fetch, patiently
from system.cluster.cases import LEADING, MIXED, case
from system.cluster.cluster import INTERNAL_PARTITIONS, OFFSETS
from system.cluster.queues import Queue, counts_of, place, views
from system.support import lib, share_starts, sharing
from system.support.cases import equal
from system.support.sharing import REJECT, RELEASE, STATE_TOPIC, Error

# The delivery counts of the records that `leave_holes` has not finished, when they come next.
HOLES = {2: 2, 5: 2, 8: 1, 9: 1}


def leave_holes(queue):
    queue.fill(10)
    session = queue.session()
    taken = session.take(8)
    equal([it[1:] for it in taken], [(it, 1, b"%d" % it) for it in range(8)])
    session.settle([taken[it] for it in (0, 1, 3, 6, 7)])
    session.settle([taken[4]], REJECT)
    session.settle([taken[2], taken[5]], RELEASE)
    session.close().ok()


def reset_and_delete(queue):
    equal(sharing.delete_group(queue.ask, queue.group).ErrorCode, Error.NON_EMPTY_GROUP)
    queue.leave()
    queue.require(sharing.alter_offsets, {queue.partitions[0]: 7})
    equal((queue.stored_start(), queue.lags()), (7, {0: 3}))
    equal(queue.join().accept(3), {7: 1, 8: 1, 9: 1})
    queue.leave()
    queue.require(sharing.delete_offsets, queue.topic)
    equal((queue.stored_start(), queue.lags()), (-1, {}))
    equal(queue.join().accept(2), {0: 1, 1: 1})
    queue.leave()
    queue.delete()
    equal(queue.stored_start(), -1)
    equal(sharing.describe(queue.ask, queue.group).ErrorCode, Error.GROUP_ID_NOT_FOUND)


def live_through(cluster, first, second):
    """Begins a group on the brokers `first`, and ends it on the brokers `second`."""
    queue = Queue(cluster).place(*first).join()
    leave_holes(queue)
    equal(queue.lags(), {0: len(HOLES)})
    queue.place(*second)
    [member] = queue.require(sharing.describe).Members
    equal((member.MemberId, member.MemberEpoch), (queue.member.id, queue.member.epoch))
    equal(queue.lags(), {0: len(HOLES)})
    equal(queue.accept(len(HOLES)), HOLES)
    equal(queue.lags(), {0: 0})
    reset_and_delete(queue)


@case(needs=MIXED)
def a_group_lives_in_all_eight_placements_and_goes_on_in_the_opposite_one(cluster):
    for roles in itertools.product(((1, 3), (3, 1)), repeat=3):
        first, second = zip(*roles, strict=True)
        print(f"  from {first} to {second}")
        live_through(cluster, first, second)


@case(needs=LEADING)
def a_group_lives_on_three_brokers_that_swap_their_roles(cluster):
    live_through(cluster, (1, 2, 3), (2, 3, 1))


@case(needs=LEADING)
def an_open_session_sees_a_reset_that_another_broker_has_coordinated(cluster):
    queue = Queue(cluster).place(1, 2, 3).join()
    queue.fill(3)
    session = queue.session()
    session.settle(session.take(3))
    queue.leave()
    queue.require(sharing.alter_offsets, {queue.partitions[0]: 1})
    equal([delivery.offset for delivery in session.take(2)], [1, 2])


@case(quick=True, needs=LEADING)
def an_acceptance_outlasts_a_move_of_all_roles(cluster):
    """Each step is repeated after a time-out or an election, which a busy machine can cause."""
    queue = Queue(cluster).place(1, 2, 3).join()

    def accept_one():
        session = queue.session()
        taken = session.fetch(MaxWaitMs=1000, MaxRecords=1, ShareAcquireMode=1).deliveries
        closed = session.close(sharing.acks_of(taken))
        if taken and (closed.error or closed.ack_errors):
            # The record may be accepted all the same, so another one takes its place.
            queue.fill(1)
            return None
        return taken

    queue.fill(2)
    [first] = lib.wait_until(accept_one, "an acceptance")
    queue.place(2, 3, 1)
    [second] = lib.wait_until(accept_one, "an acceptance after the move")
    assert first.offset != second.offset, f"{first} has come again"
    equal([it.MemberId for it in queue.require(sharing.describe).Members], [queue.member.id])
    queue.leave()
    queue.delete()


@case(needs=MIXED)
def lag_and_reset_reach_partitions_on_all_brokers(cluster):
    queue, indexes = Queue(cluster, partitions=12), range(12)
    cluster.admin.move(queue.topic, cluster.internal_assignment * 4)
    cluster.admin.elect(queue.topic)
    for index in indexes:
        queue.fill(20, index)
    for start, coordinator in enumerate((3, 1, 3)):
        place(cluster, OFFSETS, coordinator)
        queue.require(sharing.alter_offsets, {it: start + it.index for it in queue.partitions})
        equal([queue.accept(1, it) for it in indexes], [{start + it: 1} for it in indexes])
        equal(queue.lags(), {it: 19 - start - it for it in indexes})
    options = "--bootstrap-server", cluster.bootstrap, "--describe", "--group", queue.group
    rows = [it.split() for it in cluster.script("share-groups", *options).splitlines()]
    equal({int(it[2]): int(it[-1]) for it in rows if queue.topic in it}, queue.lags())
    cluster.command("group", "delete", queue.group, "-b", cluster.node(1).address)
    equal(set(map(queue.stored_start, indexes)), {-1})


@case(needs=MIXED)
def each_assignor_continues_from_the_assignment_of_the_other(cluster):
    queue, members = Queue(cluster, partitions=5), []
    other = cluster.topic([[1, 2]] * 2)

    def is_covered():
        for member in members:
            patiently(lambda it=member: checked(it.heartbeat()))
        topics = {topic for it in members for topic in it.topics}
        wanted = {it[1:] for topic in topics for it in sharing.partitions_of(queue.ask, topic)}
        assigned = [it.assigned for it in members]
        is_current = {it.epoch for it in members} == {queue.require(sharing.describe).GroupEpoch}
        return is_current and all(assigned) and set().union(*assigned) == wanted

    subscriptions = [[queue.topic]] * 7 + [[other], [queue.topic, other], [other]]
    coordinators = itertools.cycle((3, 1))
    for topics in subscriptions:
        place(cluster, OFFSETS, next(coordinators))
        members.append(sharing.Member(queue.ask, queue.group, topics).join())
        lib.wait_until(is_covered, f"assignments for {len(members)} members")
    while members[1:]:
        place(cluster, OFFSETS, next(coordinators))
        checked(sharing.when_loaded(members.pop(0).leave))
        lib.wait_until(is_covered, f"assignments for {len(members)} members")


@case(needs=LEADING)
def a_waiting_fetch_hears_of_the_new_leader(cluster):
    queue = Queue(cluster).place(1, 1, 1).join()
    [partition] = queue.partitions
    queue.fill(1)
    # The first leader stays a replica, and the second one does not.
    for leader, followers in ((2, [1, 3]), (3, [1])):
        holder, waiter = queue.session(), queue.session()
        held = holder.take(1)
        waiter.send_fetch(MaxWaitMs=3_600_000)
        place(cluster, queue.topic, leader, followers)
        for outcome in (waiter.receive(), holder.acknowledge(sharing.acks_of(held))):
            found = outcome.partitions[partition]
            equal(found.ErrorCode, Error.NOT_LEADER_OR_FOLLOWER)
            equal(found.CurrentLeader.LeaderId, leader)
            endpoints = {it.NodeId: f"{it.Host}:{it.Port}" for it in outcome.answer.NodeEndpoints}
            equal(endpoints, {leader: cluster.node(leader).address})
    equal(queue.accept(1), {0: 1})


@case(needs=LEADING)
def a_leader_that_returns_has_what_was_accepted_meanwhile(cluster):
    queue = Queue(cluster).place(1, 1, 2).join()
    queue.fill(3)
    idle = queue.session()
    idle.settle(idle.take(1))
    place(cluster, queue.topic, 3)
    equal(queue.accept(1), {1: 1})
    place(cluster, queue.topic, 2)
    cluster.admin.offset(queue.topic, 0)
    equal(counts_of(idle.take(1)), {2: 1})


@case(needs=LEADING)
def neither_a_record_nor_an_acceptance_counts_before_it_is_replicated(cluster):
    queue, followers = Queue(cluster).place(1, 1, 1).join(), cluster.brokers[1:]
    queue.fill(1)
    session = queue.session()
    held = session.take(1)
    for follower in followers:
        follower.pause()
    cluster.admin.produce(queue.topic, 0, [b"uncommitted"], acks=1)
    equal(session.fetch(MaxWaitMs=200).ok().deliveries, [])
    refused = session.acknowledge(sharing.acks_of(held))
    equal(list(refused.ack_errors.values()), [Error.NOT_LEADER_OR_FOLLOWER])
    equal(session.fetch(MaxWaitMs=200).ok().deliveries, [])
    cluster.restore()
    lib.wait_until(lambda: 1 in counts_of(session.poll()), "the replicated record")


@case(needs=MIXED)
def followers_are_pruned_with_the_share_coordinator_and_can_take_over(cluster):
    node = cluster.node(3)
    assert node.stop() == node.STOPPED
    node.settings.append("share.coordinator.state.topic.prune.interval.ms=300")
    cluster.restore()
    successors = [cluster.node(1), cluster.join(), cluster.node(2)]
    queues = [Queue(cluster).place(3, 3, 3).join() for _ in successors]
    # The last successor gets its replica only after the pruning.
    place(cluster, STATE_TOPIC, 3, [it.id for it in successors[:2]])
    before = [cluster.admin.offset(STATE_TOPIC, it) for it in range(INTERNAL_PARTITIONS)]
    for queue in queues:
        leave_holes(queue)
    for follower, (index, end) in itertools.product(successors[:2], enumerate(before)):

        def is_pruned(follower=follower, index=index, end=end):
            start = cluster.admin.offset(STATE_TOPIC, index, EARLIEST)
            return end <= fetch(follower.address, STATE_TOPIC, index, start).LogStartOffset

        lib.wait_until(is_pruned, f"{follower} to prune {STATE_TOPIC}-{index} up to {end}")
    for queue, successor in zip(queues, successors, strict=True):
        place(cluster, STATE_TOPIC, successor.id, [3, *{successors[1].id} - {successor.id}])
        equal(queue.accept(len(HOLES)), HOLES)


@case(needs=MIXED)
def uringlog_creates_the_state_topic_with_three_replicas(cluster):
    cluster.admin.delete_topic(STATE_TOPIC)
    lib.wait_until(lambda: all(STATE_TOPIC not in it.topics() for it in views(cluster)), "no topic")
    cluster.topics.append(STATE_TOPIC)
    queue = Queue(cluster)
    place(cluster, OFFSETS, 3)
    leave_holes(queue.join())
    equal([len(it.replicas) for it in cluster.admin.partitions(STATE_TOPIC)], [3, 3, 3])
    wanted = {"min.insync.replicas": "2", "cleanup.policy": "delete", "retention.ms": "-1"}
    asked = [{"ResourceType": TOPIC, "ResourceName": STATE_TOPIC, "ConfigurationKeys": [*wanted]}]
    describe = lambda: checked(cluster.admin.ask("DescribeConfigs", 4, Resources=asked).Results[0])
    equal({it.Name: it.Value for it in patiently(describe).Configs}, wanted)


@case(needs=LEADING)
def records_that_follow_an_unclean_election_are_delivered(cluster):
    admin, first, second = cluster.admin, cluster.join(), cluster.join()
    queue = Queue(cluster, replicas=[first.id, second.id]).join()
    admin.configure(TOPIC, queue.topic, {"min.insync.replicas": 1})
    queue.fill(4)
    second.stop()
    queue.fill(4)
    queue.accept(8)
    first.stop()
    second.start()
    admin.elect(queue.topic, is_unclean=True)
    queue.fill(6)
    equal(queue.accept(6), dict.fromkeys(range(4, 10), 1))

    def lowered(cuts):
        histories = share_consumers.stored_starts(cluster, queue.group)
        return [line for records in histories for line in share_starts.lowered(records, cuts)]

    lib.wait_until(lambda: lowered(cuts=[]), "the lowered start offset in a segment", pause=0.3)
    equal(lowered(cuts=[(0, 4)]), [])
