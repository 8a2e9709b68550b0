"""The cases for two brokers with StandardAuthorizer: each request is sent by clients with different
rights. All are User:ANONYMOUS, told apart by their loopback address; 127.0.0.1 may do anything.
"""

from system.versus_kafka.differ import program, shares
from system.versus_kafka.differ.program import GROUP, TOPIC, TXN, case, step

SETTINGS = (
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    # Until the first case has made ACLs that cover everything.
    "allow.everyone.if.no.acl.found=true",
)
TYPES = {"topic": 2, "group": 3, "cluster": 4, "id": 5}
OPERATIONS = [
    "unknown",
    "any",
    "all",
    "read",
    "write",
    "create",
    "delete",
    "alter",
    "describe",
    "cluster-action",
    "describe-configs",
    "alter-configs",
    "idempotent-write",
]
ANY, MATCH, LITERAL, PREFIXED = 1, 2, 3, 4
DENY, ALLOW = 2, 3
EVERYTHING = "topic:all group:all cluster:all id:all"
SINGLE = {
    "topic": "describe describe-configs read write create alter alter-configs delete",
    "group": "describe describe-configs read alter-configs delete",
    "id": "describe write",
    "cluster": "describe describe-configs idempotent-write create cluster-action alter "
    "alter-configs delete",
}
# TYPE:OPERATION[:PREFIX], denied with a "!" before it.
CLIENTS = (
    "",
    "topic:all:t- !topic:all:t group:all:other- id:all:other-",
    *(f"{kind}:{it}" for kind, operations in SINGLE.items() for it in operations.split()),
    "group:describe:g- topic:describe:t-",
    "group:read:g- topic:describe:t-",
    "group:read:g- topic:read:t-",
    "group:delete:g- topic:read:t-",
    "id:write:x- topic:write:t-",
    "id:write:x- group:read:g-",
    "id:write:x- group:read:g- topic:read:t-",
    "topic:create topic:describe",
    f"{EVERYTHING} !topic:describe !group:describe !cluster:describe !id:describe",
    f"{EVERYTHING} !topic:read !group:read !topic:write",
)
SOURCES = {it or "no rights": f"127.0.1.{number}" for number, it in enumerate(CLIENTS, 1)}
BORROWED = [
    "a new topic",
    "a topic that is there",
    "a name with a blank",
    "deletion of a topic",
    "deletion of an unknown topic",
    "metadata of a topic",
    "metadata of an unknown topic",
    "metadata of an invalid name",
    "a topic made by metadata",
    "a batch",
    "a batch to an unknown topic",
    "a fetch",
    "a new session",
    "offset of time -1",
    "end of epoch 0",
    "deletion of records",
    "some configs of a topic",
    "configs of an unknown topic",
    "configs of another broker",
    "configs of a group",
    "changed configs",
    "a change of an unknown topic",
    "configs replaced",
    "partitions only looked at",
    "more partitions of an unknown topic",
    "log directories",
    "an election that isn't needed",
    "a move to where it is",
    "moves under way",
    "a quota",
    "quotas of a user",
    "the cluster, endpoints of type 1",
    "partitions, page by page",
    "producers",
    "an unknown feature",
    "the quorum",
    "credentials",
    "resources with configs",
    "a group's coordinator",
    "a transaction's coordinator",
    "an unknown member",
    "an assignment",
    "a heartbeat",
    "a member leaves",
    "a group",
    "an unknown group",
    "deletion of an empty group",
    "a commit without a group",
    "a commit for an unknown topic",
    "committed offsets",
    "deletion of an offset",
    "a consumer joins",
    "a consumer group",
    "a producer id",
    "a transactional producer",
    "a partition joins",
    "an unknown partition joins",
    "the end of nothing",
    "a transaction",
    "a group joins",
    "offsets in a transaction",
    "markers by hand",
]


def acl(right, host="*", **fields):
    kind, operation, *prefix = right.lstrip("!").split(":")
    return {
        "resourceType": TYPES[kind],
        "resourceName": prefix[0] if prefix else "kafka-cluster" if kind == "cluster" else "*",
        "resourcePatternType": PREFIXED if prefix else LITERAL,
        "principal": "User:ANONYMOUS",
        "host": host,
        "operation": OPERATIONS.index(operation),
        "permissionType": DENY if right.startswith("!") else ALLOW,
        **fields,
    }


def create(*acls):
    return step("CREATE_ACLS", {"creations": acls})


def matching(name=None, pattern=ANY, principal=None):
    resource = {"resourceTypeFilter": ANY, "resourceNameFilter": name, "patternTypeFilter": pattern}
    entry = {"principalFilter": principal, "hostFilter": None, "operation": ANY}
    return {**resource, **entry, "permissionType": ANY}


def first():
    hosts = [(EVERYTHING, "127.0.0.1"), *zip(CLIENTS, SOURCES.values(), strict=True)]
    acls = [acl(right, host) for rights, host in hosts for right in rights.split()]
    return case("all ACLs", step("DESCRIBE_ACLS", matching()), [create(*acls)])


def lists():
    """Early, while there are few topics to list."""
    made = [*program.open_transaction(), program.find_coordinator(0, GROUP)]
    made.append(program.offset_commit())
    every = {"stateFilters": [], "producerIdFilters": [], "durationFilter": -1}
    every["transactionalIdPattern"] = None
    yield case("all transactions", step("LIST_TRANSACTIONS", every), made)
    yield case("all topics", changed(program.metadata(None), 1))
    every = {"topics": [], "responsePartitionLimit": 100, "cursor": None}
    yield case("all partitions", step("DESCRIBE_TOPIC_PARTITIONS", every))
    yield case("all groups", step("LIST_GROUPS", {"statesFilter": [], "typesFilter": []}))
    group = {"groupId": GROUP, "memberId": None, "memberEpoch": -1, "topics": None}
    every = {**group, "groups": [group], "requireStable": False}
    yield case("all offsets", step("OFFSET_FETCH", every) | {"from": 2}, made)


def changed(asked, since=0, **fields):
    return {**asked, "request": asked["request"] | fields, "from": since}


def others():
    made = [program.create_topic()]
    by_id = [{"name": None, "topicId": "$topicId"}]
    yield case("metadata by id", changed(program.metadata([]), 12, topics=by_id), made)
    deletion = step("DELETE_TOPICS", {"timeoutMs": 5000})
    yield case("deletion by id", changed(deletion, 6, topics=by_id), made)
    both = [{"name": TOPIC, "topicId": "$topicId"}]
    yield case("deletion by name and id", changed(deletion, 6, topics=both), made)
    batch = program.produce("2,pid,epoch,2,txn", transactional_id=TXN)
    yield case("a transaction's batch", batch, program.open_transaction())
    replica = {"replicaId": 2, "replicaState": {"replicaId": 2, "replicaEpoch": 1}}
    # Kafka would go on to find out that it has no such replica.
    clients = {it: SOURCES[it] for it in ("no rights", "topic:read", "cluster:alter")}
    yield case("as a replica", changed(program.fetch(), **replica), made) | {"sources": clients}
    yield case("an offset twice", program.list_offsets(-1, -2), made)
    asked = {"topics": [{"name": "no-such-topic"}], "responsePartitionLimit": 9, "cursor": None}
    yield case("partitions of an unknown topic", step("DESCRIBE_TOPIC_PARTITIONS", asked))
    for kind, name, change in (
        (4, "1", ("log.retention.ms", 0, "100000")),
        (8, "1", ("root", 0, "INFO")),
        (16, "metrics", ("interval.ms", 0, "1000")),
        (32, GROUP, ("consumer.session.timeout.ms", 0, "50000")),
    ):
        yield case(f"configs of type {kind}", program.configs(kind, name, ["no.such"]))
        yield case(f"a change of type {kind}", program.alter(kind, name, change, validate=True))
    moved = {"path": "/no-such-directory", "topics": [{"name": TOPIC, "partitions": [0]}]}
    yield case("another directory", step("ALTER_REPLICA_LOG_DIRS", {"dirs": [moved]}), made)
    gone = {"deletions": [{"name": "nobody", "mechanism": 1}], "upsertions": []}
    yield case("a credential less", step("ALTER_USER_SCRAM_CREDENTIALS", gone))
    yield case("a broker less", step("UNREGISTER_BROKER", {"brokerId": 9}))


def acl_calls():
    user = "User:u-{n}"
    good = acl("topic:read", principal=user)
    faults = ({"resourceName": ""}, {"resourceType": TYPES["cluster"]}, {"principal": "u"})
    yield case("ACLs, some invalid", create(good, good, *(good | it for it in faults)))
    kinds = [
        good | {"resourceName": name, "resourcePatternType": pattern}
        for name in ("*", "a", "ab", "abc")
        for pattern in (LITERAL, PREFIXED)
    ]
    for pattern in (ANY, MATCH, LITERAL, PREFIXED):
        for name in ("ab", "*", None):
            wanted, title = matching(name, pattern, user), f"ACLs of {name}, pattern {pattern}"
            yield case(title, step("DESCRIBE_ACLS", wanted), [create(*kinds)])
            yield case(title, step("DELETE_ACLS", {"filters": [wanted] * 2}), [create(*kinds)])


def cases():
    known = {it["case"]: it for it in program.CASES}
    asked = [*lists(), *(known[it] for it in BORROWED), *others(), *acl_calls()]
    asked += shares.cases_for_acls()
    return [first(), *({"sources": SOURCES} | it for it in asked)]
