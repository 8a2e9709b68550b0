"""ACLs and quotas of ShareFetch and ShareAcknowledge."""

from contextlib import contextmanager

from system.shares.checks import counts, drain
from system.support import lib
from system.support.cases import case, equal
from system.support.sharing import Error, acks_of

AUTHORIZER = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found=true",
)
TOPIC, GROUP = 2, 3
READ, DESCRIBE, ALLOW = 3, 8, 3


@contextmanager
def allowing_only(server, operation, kind, name):
    rule = {"Operation": operation, "PermissionType": ALLOW}
    whose = {"ResourceType": kind, "ResourceName": name, "Principal": "User:*", "Host": "*"}
    equal(server.ask("CreateAcls", 3, Creations=[rule | whose]).Results[0].ErrorCode, 0)
    yield
    filters = [rule | {f"{field}Filter": it for field, it in whose.items()}]
    equal(len(server.ask("DeleteAcls", 3, Filters=filters).FilterResults[0].MatchingAcls), 1)


@case
def each_request_needs_the_right_to_read_the_group_and_the_topic(trial):
    server = trial.server(*AUTHORIZER).start()
    queue = server.queue(1, partitions=server.topic() + server.topic())
    session, (secret, public) = queue.session(), queue.partitions
    held = session.take(2)
    acks, denied = acks_of(held), {secret: Error.TOPIC_AUTHORIZATION_FAILED}
    for partition in queue.partitions:
        queue.append(1, partition=partition)
    with allowing_only(server, DESCRIBE, GROUP, queue.group):
        for outcome in (session.fetch(acks), session.close(acks), queue.session().fetch()):
            equal((outcome.error, outcome.partitions), (Error.GROUP_AUTHORIZATION_FAILED, {}))
    with allowing_only(server, DESCRIBE, TOPIC, secret.topic):
        # Only the session names the topic in this fetch.
        outcome = session.fetch()
        equal((outcome.fetch_errors, outcome.deliveries), (denied, [(public, 1, 1, b"1")]))
        assert not outcome.partitions[secret].Records
        equal(session.acknowledge(acks).ack_errors, denied)
        equal(session.fetch(acks).ack_errors, denied)
        equal((queue.stored(secret), queue.stored(public)), ((0, 0), (1, 0)))
    with (
        allowing_only(server, READ, GROUP, queue.group),
        allowing_only(server, READ, TOPIC, secret.topic),
    ):
        equal(session.fetch(acks).ok().deliveries, [(secret, 1, 1, b"1")])


@case
def a_byte_quota_throttles_without_using_up_attempts(trial):
    server = trial.server().start()
    queue = server.queue()

    def set_quota(**operation):
        entity = [{"EntityType": "client-id", "EntityName": "raw"}]
        entry = {"Entity": entity, "Ops": [{"Key": "consumer_byte_rate", **operation}]}
        equal(server.ask("AlterClientQuotas", 1, Entries=[entry]).Entries[0].ErrorCode, 0)

    session, appended, taken = queue.session(), [], []

    def is_throttled():
        appended.append(server.append(queue.partition, [bytes(100_000)]))
        outcome = session.fetch().ok()
        taken.extend(outcome.deliveries)
        return outcome.answer.ThrottleTimeMs and not outcome.deliveries

    set_quota(Value=1000)
    lib.wait_until(is_throttled, "a throttled fetch")
    set_quota(Remove=True)
    # The server does not read the throttled connection for a while.
    session.connection = server.connect()
    session.settle(taken)
    equal(counts(taken + drain(queue, len(appended))), [(it, 1) for it in appended])
