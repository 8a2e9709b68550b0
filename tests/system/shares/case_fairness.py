"""Work is spread evenly over members, topics and partitions."""

from collections import Counter

from system.support.cases import case, equal
from system.support.sharing import Member


def settled(members):
    """Returns the assignments after each member has heard of the others."""
    for member in members:
        equal(member.heartbeat().ErrorCode, 0)
    return [set(member.assigned) for member in members]


@case
def partitions_have_equally_many_members(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(2))
    members = [queue.member().join() for _ in range(3)]
    readers = Counter(partition for own in settled(members) for partition in own)
    equal(sorted(readers.values()), [2, 2])


@case
def members_share_small_topics_equally(trial):
    server = trial.common()
    queue = server.queue(partitions=[partition for _ in range(8) for partition in server.topic(3)])
    members = [queue.member().join() for _ in range(2)]
    for own in settled(members):
        by_topic = Counter(topic for topic, _ in own)
        equal(sorted(by_topic.values()), [1] * 4 + [2] * 4)


@case
def a_topic_of_one_member_counts_for_its_load(trial):
    server = trial.common()
    shared, private = server.topic(3), server.topic(1)
    queue = server.queue(partitions=shared + private)
    both = queue.member().join(4)
    other = Member(server.ask, queue.group, [shared[0].topic]).join()
    equal([len(own) for own in settled([both, other])], [2, 2])


@case
def a_visitor_moves_only_its_own_partitions(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(20))
    members = [queue.member().join() for _ in range(4)]
    before = settled(members)
    visitor = queue.member().join(4)
    during = settled(members)
    equal([len(old - new) for old, new in zip(before, during, strict=True)], [1] * 4)
    visitor.leave()
    after = settled(members)
    equal([len(old - new) for old, new in zip(during, after, strict=True)], [0] * 4)


@case
def partitions_with_a_backlog_take_turns_among_empty_ones(trial):
    server = trial.common()
    queue = server.queue(partitions=server.topic(12))
    session = queue.session()
    session.fetch(MaxWaitMs=1).ok()
    busy = queue.partitions[:3]
    for partition in busy:
        queue.append(50, partition=partition)
    served = Counter()
    for _ in range(30):
        taken = session.take(1)
        session.settle(taken)
        served[taken[0].partition] += 1
    equal(served, dict.fromkeys(busy, 10))
