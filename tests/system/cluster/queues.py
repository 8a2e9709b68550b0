"""A share group whose three roles a case can place: group coordinator, share coordinator, leader.

Each role goes with the leadership of one topic, so a role is named by that topic.
"""

from functools import partial

from system.cluster.admin import checked, patiently
from system.cluster.cluster import OFFSETS
from system.cluster.coordination import new_key
from system.support import lib, raw, sharing
from system.support.sharing import GROUP_RESOURCE, STATE_TOPIC, Error

# No lock and no member times out in a case, however slow the machine is.
PATIENT = {"share.auto.offset.reset": "earliest", "share.record.lock.duration.ms": 3_600_000}
PATIENT |= {"share.session.timeout.ms": 3_600_000, "share.assignment.interval.ms": 0}
# Java's consumer repeats a fetch after these errors of a partition, and throws on most others.
RETRIED_BY_JAVA = {3, 6, 9, 56, 74, 75, 78, 100, 103}


def create_state_topic(cluster):
    """The topic lasts until the end of the case."""
    if STATE_TOPIC not in cluster.topics:
        cluster.topics.insert(0, STATE_TOPIC)
        configs = {"retention.ms": -1, "min.insync.replicas": 2}
        cluster.admin.create_topic(STATE_TOPIC, cluster.internal_assignment, configs)


def configure_group(cluster, group, settings):
    """Returns when every broker has the settings."""
    cluster.admin.configure(GROUP_RESOURCE, group, settings)
    asked = [{"ResourceType": GROUP_RESOURCE, "ResourceName": group, "ConfigurationKeys": None}]

    def has_them(view):
        configs = checked(view.ask("DescribeConfigs", 4, Resources=asked).Results[0]).Configs
        return {(name, str(it)) for name, it in settings.items()} <= {
            (it.Name, it.Value) for it in configs
        }

    for view in views(cluster):
        lib.wait_until(partial(has_them, view), f"the settings of {group}")


def views(cluster):
    return [cluster.admin.through(it.address) for it in cluster.brokers if it.can_answer()]


def place(cluster, topic, broker, followers=None):
    """Has `broker` lead all partitions of the topic. By default all other brokers follow."""
    if followers is None:
        followers = [it.id for it in cluster.brokers if it.id != broker]
    cluster.admin.move(topic, [[broker, *followers]] * len(cluster.admin.partitions(topic)))

    def leads():
        cluster.admin.try_to_elect(topic)
        return all(it.leader == broker for view in views(cluster) for it in view.partitions(topic))

    lib.wait_until(leads, f"broker {broker} to lead {topic}", pause=0.1)


def counts_of(deliveries):
    return {it.offset: it.count for it in deliveries}


class Queue:
    """A new share group with a new topic, which by default has a replica on every broker."""

    def __init__(self, cluster, partitions=1, settings=PATIENT, replicas=None):
        create_state_topic(cluster)
        self.cluster, self.admin, self.group = cluster, cluster.admin, new_key()
        self.topic = cluster.topic([replicas or [it.id for it in cluster.brokers]] * partitions)
        configure_group(cluster, self.group, settings)
        self.partitions = sharing.partitions_of(self.admin.ask, self.topic)
        self.roles = OFFSETS, STATE_TOPIC, self.topic
        self.member = sharing.Member(self.ask, self.group, [self.topic])

    def place(self, *brokers):
        """Takes the brokers of the group coordinator, the share coordinator and the leader."""
        for role, broker in zip(self.roles, brokers, strict=True):
            place(self.cluster, role, broker)
        return self

    def ask(self, *request, **fields):
        """Sends a request to the group coordinator."""
        return patiently(lambda: self.admin.ask_leader(OFFSETS, 0, *request, **fields))

    def require(self, request, *arguments):
        """Repeats a request of `sharing` about the group until no part of the answer has an error."""

        def call():
            answer = checked(request(self.ask, self.group, *arguments))
            for topic in getattr(answer, "Responses", getattr(answer, "Topics", [])):
                for part in getattr(topic, "Partitions", [topic]):
                    checked(part)
            return answer

        return patiently(call)

    def join(self):
        self.member.assigned = set()
        self.member.join(len(self.partitions))
        return self

    def leave(self):
        patiently(lambda: checked(self.member.leave(), [Error.UNKNOWN_MEMBER_ID]))
        self.member.epoch = 0

    def delete(self):
        patiently(
            lambda: checked(sharing.delete_group(self.ask, self.group), [Error.GROUP_ID_NOT_FOUND])
        )

    def fill(self, count, index=0):
        self.admin.produce(self.topic, index, [b"%d" % it for it in range(count)])

    def session(self, index=0):
        """Opens a session at the leader of one partition, once that broker serves the partition."""
        self.admin.offset(self.topic, index)
        leader = self.cluster.leader(self.admin.partitions(self.topic)[index])
        connection = raw.Connection(leader.address, lib.DEADLINE_S)
        return sharing.Session(connection, self.group, [self.partitions[index]])

    def accept(self, count, index=0):
        """Accepts so many records in a new session, and returns their delivery counts by offset."""
        session = self.session(index)
        taken = session.take(count)
        session.close(sharing.acks_of(taken)).ok()
        return counts_of(taken)

    def lags(self):
        topics = self.require(sharing.describe_offsets).Topics
        return {it.PartitionIndex: it.Lag for topic in topics for it in topic.Partitions}

    def stored_start(self, index=0):
        """Asks the share coordinator, which gives -1 if it has no state."""
        partition = self.partitions[index]
        key = sharing.state_key(self.group, partition)

        def call():
            at = checked(sharing.find_coordinator(self.admin.ask, key, sharing.SHARE_COORDINATOR))
            ask = sharing.at(f"{at.Host}:{at.Port}")
            return checked(sharing.summarize_state(ask, self.group, partition)).StartOffset

        return patiently(call)
