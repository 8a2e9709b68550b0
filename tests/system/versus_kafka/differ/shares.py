"""The cases for share groups: members, sessions, acknowledgements, offsets and stored state."""

from system.versus_kafka.differ import program
from system.versus_kafka.differ.program import GROUP, NO_ID, TOPIC, case, produce, step

SETTINGS = (
    "share.coordinator.state.topic.num.partitions=4",
    "group.share.min.record.lock.duration.ms=1000",
    # Otherwise Kafka's assignments would depend on the time between two requests.
    "group.share.assignment.interval.ms=0",
)
MEMBER, OTHER = "m-{source}", "other"
UNKNOWN_ID, UNKNOWN = "Tm8gc3VjaCB0b3BpYyBpZA", "never-created"
GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
AVAILABLE, ACKNOWLEDGED, ARCHIVED = 0, 2, 4
OFFSET_MAX = (1 << 63) - 1
SINCE_2 = {"from": 2}
# The wait of a fetch that is expected to find no records.
BRIEF = {"maxWaitMs": 300}
RENEWING = {"isRenewAck": True, "maxWaitMs": 0, "minBytes": 0, "maxBytes": 0, "maxRecords": 0}


def heartbeat(epoch=0, topics=(TOPIC,), **fields):
    request = {"groupId": GROUP, "memberId": MEMBER, "memberEpoch": epoch, "rackId": None}
    request |= {"subscribedTopicNames": topics, **fields}
    return step("SHARE_GROUP_HEARTBEAT", request, {"memberEpoch": "/memberEpoch"})


def describe(*groups, operations=True):
    request = {"groupIds": groups or [GROUP], "includeAuthorizedOperations": operations}
    return step("SHARE_GROUP_DESCRIBE", request)


def in_session(epoch, ranges, topic="$topicId", partitions=(0,), **fields):
    """Each range is a first offset, a last offset and the types of acknowledgement."""
    batches = [
        {"firstOffset": first, "lastOffset": last, "acknowledgeTypes": types}
        for first, last, *types in ranges
    ]
    listed = [{"partitionIndex": it, "acknowledgementBatches": batches} for it in partitions]
    request = {"groupId": GROUP, "memberId": MEMBER, "shareSessionEpoch": epoch}
    topics = [{"topicId": topic, "partitions": listed}] if listed else []
    return request | {"isRenewAck": False, "topics": topics} | fields


def fetch(epoch=0, *ranges, **fields):
    usual = {"maxWaitMs": 8000, "minBytes": 1, "maxBytes": 1 << 20, "maxRecords": 500}
    usual |= {"batchSize": 500, "shareAcquireMode": 0, "forgottenTopicsData": []}
    return step("SHARE_FETCH", usual | in_session(epoch, ranges, **fields))


def acknowledge(epoch=1, *ranges, **fields):
    return step("SHARE_ACKNOWLEDGE", in_session(epoch, ranges, **fields))


def offsets(topic=TOPIC, partitions=(0, 1), group=GROUP):
    topics = None if topic is None else [{"topicName": topic, "partitions": partitions}]
    return step("DESCRIBE_SHARE_GROUP_OFFSETS", {"groups": [{"groupId": group, "topics": topics}]})


def reset(offset=0, topic=TOPIC, partitions=(0, 1), group=GROUP):
    listed = [{"partitionIndex": it, "startOffset": offset} for it in partitions]
    topics = [{"topicName": topic, "partitions": listed}]
    return step("ALTER_SHARE_GROUP_OFFSETS", {"groupId": group, "topics": topics})


def delete_offsets(topic=TOPIC, group=GROUP):
    return step("DELETE_SHARE_GROUP_OFFSETS", {"groupId": group, "topics": [{"topicName": topic}]})


def state(api, *ranges, group=GROUP, topic="$topicId", partitions=(0,), **fields):
    """Makes any request to the share coordinator; Differ.java drops the fields that it lacks."""
    names = ("firstOffset", "lastOffset", "deliveryState", "deliveryCount")
    usual = {"stateEpoch": 5, "leaderEpoch": 3, "startOffset": 10, "deliveryCompleteCount": 0}
    usual["stateBatches"] = [dict(zip(names, it, strict=True)) for it in ranges]
    listed = [usual | {"partition": it} | fields for it in partitions]
    return step(api, {"groupId": group, "topics": [{"topicId": topic, "partitions": listed}]})


def configure(name, value):
    return program.alter(32, GROUP, (f"share.{name}", 0, str(value)))


def set_feature(level, upgrade_type, validate=False):
    update = {"feature": "share.version", "maxVersionLevel": level, "upgradeType": upgrade_type}
    update["allowDowngrade"] = upgrade_type != 1
    request = {"timeoutMs": 5000, "featureUpdates": [update], "validateOnly": validate}
    return step("UPDATE_FEATURES", request)


INITIALIZE, READ, WRITE, DELETE = (
    f"{it}_SHARE_GROUP_STATE" for it in ("INITIALIZE", "READ", "WRITE", "DELETE")
)
SUMMARY = f"{READ}_SUMMARY"
STATE_APIS = (INITIALIZE, READ, WRITE, SUMMARY, DELETE)
DELETE_GROUP = step("DELETE_GROUPS", {"groupsNames": [GROUP]})
FIND_STATE = program.find_coordinator(2, f"{GROUP}:{UNKNOWN_ID}:0", **{"from": 1})
# Each of these lists leads to the situation that it is named for. Partition 0 has two batches of
# three records, and partition 1 is empty.
NO_GROUP = [*program.WITH_RECORDS, produce(), program.find_coordinator(0, GROUP), FIND_STATE]
EMPTY = [*NO_GROUP, reset()]
JOINED = [*EMPTY, heartbeat()]
ACQUIRED = [*EMPTY, fetch()]
CLASSIC = [*NO_GROUP, program.offset_commit()]
STORED = [*NO_GROUP, state(INITIALIZE), state(READ)]
ASSIGNMENT = heartbeat("$memberEpoch") | {"until": "/assignment/topicPartitions/0"}
# Kafka can answer without records while it clears up after a group's last session.
LEFT_OVER = fetch(memberId=OTHER) | {"until": "/responses/0"}


def members():
    yield case("a member of a new share group", heartbeat(), NO_GROUP)
    yield case("the first assignment", ASSIGNMENT, [*NO_GROUP, heartbeat()])
    yield case("a member of an empty share group", heartbeat(), EMPTY)
    yield case("a share member of a classic group", heartbeat(), CLASSIC)
    for epoch in (-1, 3):
        yield case(f"epoch {epoch} in no share group", heartbeat(epoch), NO_GROUP)
    for name, asked in {
        "that changes nothing": heartbeat("$memberEpoch", None),
        "that repeats the topics": heartbeat("$memberEpoch"),
        "that drops all topics": heartbeat("$memberEpoch", []),
        "for an unknown topic": heartbeat("$memberEpoch", [UNKNOWN]),
        "that joins again": heartbeat(),
        "that leaves": heartbeat(-1, None),
        "with epoch -2": heartbeat(-2),
        "with a later epoch": heartbeat(99),
        "of a stranger": heartbeat("$memberEpoch", memberId=OTHER),
        "of a stranger who leaves": heartbeat(-1, memberId=OTHER),
        "that joins with null topics": heartbeat(0, None),
        "that joins without topics": heartbeat(0, []),
        "with a blank group id": heartbeat(groupId=" "),
        "with an empty member id": heartbeat(memberId=""),
        "with a long member id": heartbeat(0, [UNKNOWN], memberId="m" * 37),
        "with an empty rack": heartbeat(rackId=""),
    }.items():
        yield case(f"a share heartbeat {name}", asked, JOINED)
    yield case("a member's rack", describe(operations=False), [*EMPTY, heartbeat(rackId="r")])
    yield case("a share group without a name", describe(""), NO_GROUP)


def other_group_apis():
    listed = step("LIST_GROUPS", {"statesFilter": ["empty"], "typesFilter": ["Share"]})
    yield case("share groups", listed | {"from": 5}, EMPTY)
    named = {"groups": [GROUP], "groupIds": [GROUP], "includeAuthorizedOperations": False}
    gone = {"groupId": GROUP, "topics": [{"name": TOPIC, "partitions": [{"partitionIndex": 0}]}]}
    for asked in (
        step("DESCRIBE_GROUPS", named),
        step("CONSUMER_GROUP_DESCRIBE", named),
        step("OFFSET_DELETE", gone),
        program.join(),
        program.heartbeat(MEMBER, 1),
        program.sync(MEMBER, 1),
        program.leave(MEMBER),
        program.consumer_heartbeat(),
        program.offset_commit(),
        program.offset_fetch(),
    ):
        yield case("the id of a share group", asked, EMPTY)


def administration():
    for name, before in {
        "no share group": NO_GROUP,
        "an empty share group": EMPTY,
        "a share group in use": JOINED,
        "an abandoned share group": [*JOINED, heartbeat(-1)],
        "a deleted share group": [*EMPTY, DELETE_GROUP],
        "a share group with deleted offsets": [*EMPTY, delete_offsets()],
        "a group of another type": CLASSIC,
    }.items():
        for asked in (describe(), offsets(), reset(2), delete_offsets(), DELETE_GROUP):
            yield case(name, asked, before)
        yield case(f"all offsets of {name}", offsets(None), before)
    for request in (offsets, reset, delete_offsets):
        yield case("share offsets of an unknown topic", request(topic=UNKNOWN), EMPTY)
        yield case("share offsets without a group id", request(group=""), EMPTY)
    for request in (offsets, reset):
        for partitions in ((), (0, 9), (-1,)):
            yield case(f"share offsets of {list(partitions)}", request(partitions=partitions), EMPTY)
    for offset in (-2, -1, 4, 99):
        yield case(f"a reset to {offset}", reset(offset), EMPTY)
        yield case(f"offsets after a reset to {offset}", offsets(), [*EMPTY, reset(offset)])
    for first in (0, 2):
        accepted = [*ACQUIRED, acknowledge(1, (first, 3, ACCEPT))]
        yield case(f"lag after accepting {first} to 3", offsets(), accepted)


def sessions():
    for request, more in ((fetch, BRIEF), (acknowledge, {})):
        for epoch in (-2, -1, 1):
            yield case(f"epoch {epoch} without a share session", request(epoch, **more), EMPTY)
        for epoch in (-2, -1, 0, 1, 2):
            yield case(f"epoch {epoch} in a share session", request(epoch, **more), ACQUIRED)
        for epoch in (-1, 0):
            asked = request(epoch, (0, 5, ACCEPT), **more)
            yield case(f"an acknowledgement with epoch {epoch}", asked, ACQUIRED)
        for name, fields in {
            "a null group": {"groupId": None},
            "an empty group id": {"groupId": ""},
            "a null member": {"memberId": None},
            "an empty member id": {"memberId": ""},
            "a long member id": {"memberId": "m" * 37},
            "an unknown topic": {"topic": UNKNOWN_ID},
            "an unknown partition": {"partitions": (0, 9)},
            "a partition that was not fetched": {"partitions": (1,)},
        }.items():
            asked = request(1, (0, 5, ACCEPT), **fields, **more)
            yield case(f"an acknowledgement for {name}", asked, ACQUIRED)
        closed = [*ACQUIRED, request(-1, (0, 2, ACCEPT), **more)]
        yield case(f"records after a final {request.__name__}", LEFT_OVER, closed)
    yield case("records after a disconnect", LEFT_OVER | {"reconnect": True}, ACQUIRED)
    more = [*ACQUIRED, produce()]
    yield case("a remembered partition", fetch(1, partitions=()), more)
    forgotten = [{"topicId": "$topicId", "partitions": [0]}]
    asked = fetch(1, partitions=(), forgottenTopicsData=forgotten, **BRIEF)
    yield case("a forgotten partition", asked, more)
    yield case("an added partition", fetch(1, partitions=(1,)), [*ACQUIRED, produce(partition=1)])


def acquiring():
    for name, asked in {
        "of all records": fetch(),
        "of an empty partition": fetch(partitions=(1,), **BRIEF),
        "of no partitions": fetch(partitions=(), **BRIEF),
        "of a partition twice": fetch(partitions=(0, 0)),
        "of an unknown partition": fetch(partitions=(-1, 9)),
        "of an unknown topic": fetch(topic=UNKNOWN_ID),
        "of the zero topic id": fetch(topic=NO_ID),
        "of about two records": fetch(maxRecords=2),
        "of exactly two records": fetch(maxRecords=2, shareAcquireMode=1) | SINCE_2,
        "in an unknown mode": fetch(shareAcquireMode=7) | SINCE_2,
        "of no records": fetch(maxRecords=0, **BRIEF),
        "of -1 records": fetch(maxRecords=-1, **BRIEF),
        "of one byte": fetch(maxBytes=1),
        "of no bytes": fetch(maxBytes=0, maxWaitMs=1000),
        "of more bytes than there are": fetch(minBytes=9999, maxWaitMs=1000),
        "in batches of three": fetch(batchSize=3),
        "that renews and fetches": fetch(isRenewAck=True) | SINCE_2,
    }.items():
        yield case(f"a share fetch {name}", asked, EMPTY)
    yield case("a share fetch without stored state", fetch(maxWaitMs=1000), NO_GROUP)
    yield case("a share fetch of locked records", fetch(memberId=OTHER, **BRIEF), ACQUIRED)
    yield case("a share fetch inside a batch", fetch(), [*NO_GROUP, reset(4)])
    yield case("a share fetch beyond the end", fetch(maxWaitMs=1000), [*NO_GROUP, reset(99)])
    quota = program.quota(1.0, "consumer_byte_rate", entity="client-id", name="slow-{n}")
    slow = {"clientId": "slow-{n}"}
    yield case("a share fetch that uses a quota up", fetch() | slow, [quota, *EMPTY])
    again = fetch(memberId=OTHER) | slow | {"reconnect": True}
    yield case("a share fetch over a quota", again, [quota, *EMPTY, fetch() | slow])
    yield case("an acknowledgement with a quota", acknowledge(1, (0, 5, ACCEPT)) | slow,
               [quota, *ACQUIRED])


def acknowledging():
    for name, ranges in {
        "acceptance": [(0, 5, ACCEPT)],
        "rejection": [(0, 2, REJECT)],
        "a gap": [(0, 1, GAP)],
        "a type for each offset": [(0, 2, ACCEPT, REJECT, GAP)],
        "too few types": [(0, 2, ACCEPT, ACCEPT)],
        "no type": [(0, 2)],
        "type 5": [(0, 2, 5)],
        "type -1": [(0, 2, -1)],
        "an undeclared renewal": [(0, 2, RENEW)],
        "a reversed range": [(2, 0, ACCEPT)],
        "descending ranges": [(3, 5, ACCEPT), (0, 2, ACCEPT)],
        "ranges with a common offset": [(0, 2, ACCEPT), (2, 5, ACCEPT)],
        "a range from -1": [(-1, 2, ACCEPT)],
        "a range from -5": [(-5, 2, ACCEPT)],
        "an endless range": [(0, OFFSET_MAX, ACCEPT)],
        "a range beyond the end": [(0, 2, ACCEPT), (7, 9, ACCEPT)],
    }.items():
        yield case(name, fetch(1, *ranges, maxWaitMs=0), ACQUIRED)
        yield case(name, acknowledge(1, *ranges), ACQUIRED)
        if name != "acceptance":
            closed = [*ACQUIRED, acknowledge(1, *ranges), acknowledge(-1)]
            yield case(f"records after {name}", LEFT_OVER | SINCE_2, closed)
    for first, last in ((0, 2), (3, 5), (0, 5)):
        once = [*ACQUIRED, acknowledge(1, (first, last, ACCEPT))]
        yield case(f"{first} to {last} accepted twice", acknowledge(2, (first, last, ACCEPT)), once)
    asked = acknowledge(1, (0, 5, ACCEPT), memberId=OTHER)
    yield case("another member's records", asked, [*ACQUIRED, fetch(memberId=OTHER, maxWaitMs=0)])
    yield case("a release", fetch(1, (0, 5, RELEASE)), ACQUIRED)
    released = [*ACQUIRED, acknowledge(1, (1, 4, RELEASE))]
    yield case("released records", fetch(2), released)
    yield case("acceptance after a release", acknowledge(2, (0, 5, ACCEPT)), released)
    forbidden = [configure("renew.acknowledge.enable", "false"), *ACQUIRED]
    for request in (fetch, acknowledge):
        yield case("a renewal", request(1, (0, 5, RENEW), **RENEWING), ACQUIRED)
        yield case("a forbidden renewal", request(1, (0, 5, RENEW), **RENEWING), forbidden)


def group_configs():
    for name, values in {
        "record.lock.duration.ms": (999, 1000, 60000, 60001, "soon"),
        "delivery.count.limit": (1, 2, 10, 11),
        "partition.max.record.locks": (99, 100, 4000, 4001),
        "session.timeout.ms": (44999, 60000, 60001),
        "heartbeat.interval.ms": (4999, 15000, 15001),
        "assignment.interval.ms": (-2, -1, 0, 15001),
        "auto.offset.reset": ("none", "EARLIEST", " latest ", "by_duration:P1D", "by_duration:1h",
                              "by_duration:-PT1H", "by_duration"),
        "isolation.level": ("read_committed", "READ_COMMITTED", "serializable"),
        "renew.acknowledge.enable": ("FALSE", "no"),
    }.items():
        for value in values:
            yield case(f"share.{name}={value}", configure(name, value))
    limit = configure("delivery.count.limit", 2)
    yield case("configs of a share group", program.configs(32, GROUP), [limit])
    twice = [limit, *ACQUIRED, fetch(1, (0, 5, RELEASE)), acknowledge(2, (0, 5, RELEASE))]
    yield case("the delivery limit", fetch(3), [*twice, produce()])
    locks = [configure("record.lock.duration.ms", 1000), *ACQUIRED]
    yield case("an expired lock", fetch(memberId=OTHER), locks)
    window = [configure("partition.max.record.locks", 100), *EMPTY, produce("94"), produce()]
    yield case("a small window", fetch(), window)
    yield case("a full window", fetch(1, (1, 99, ACCEPT), **BRIEF), [*window, fetch()])
    yield case("a heartbeat interval", heartbeat(), [configure("heartbeat.interval.ms", 7000), *EMPTY])
    for start in ("earliest", "latest", "by_duration:P9999D", "by_duration:PT1H"):
        before = [configure("auto.offset.reset", start), *NO_GROUP, heartbeat(), ASSIGNMENT]
        yield case(f"a start at {start}", fetch(maxWaitMs=2000) | SINCE_2, before)
    for level in ("read_committed", "read_uncommitted"):
        before = [configure("isolation.level", level), *program.open_transaction(), reset()]
        yield case(f"an open transaction, {level}", fetch(maxWaitMs=1000), before)


def stored_state():
    yield case("a share coordinator", FIND_STATE)
    for key in (GROUP, "g:no id:0", f"g:{UNKNOWN_ID}:x", f":{UNKNOWN_ID}:0", f"a:b:{UNKNOWN_ID}:0"):
        yield case(f"the share coordinator of {key}", program.find_coordinator(2, key) | {"from": 6})
    for api in STATE_APIS:
        yield case("state that is not initialized", state(api), NO_GROUP)
        yield case("state that was deleted", state(api), [*STORED, state(DELETE)])
        for name, fields in {
            "the stored epochs": {},
            "an empty group id": {"group": ""},
            "an unknown topic": {"topic": UNKNOWN_ID},
            "unknown partitions": {"partitions": (-1, 0, 9)},
            "no partitions": {"partitions": ()},
        }.items():
            yield case(f"state with {name}", state(api, **fields), STORED)
    for field, apis, values in (
        ("stateEpoch", (INITIALIZE, WRITE), (-1, 4, 6)),
        ("leaderEpoch", (READ, WRITE), (-1, 2, 4)),
        ("startOffset", (INITIALIZE, WRITE), (-1, 9, 11)),
    ):
        for api in apis:
            for value in values:
                asked, name = state(api, **{field: value}), f"{field} {value}"
                yield case(f"state with {name}", asked, STORED)
                yield case(f"state after {api} with {name}", state(SUMMARY), [*STORED, asked])
    first = state(WRITE, (10, 19, AVAILABLE, 2), (30, 39, ACKNOWLEDGED, 1))
    for name, second in {
        "a higher count": state(WRITE, (15, 34, AVAILABLE, 3)),
        "a lower count": state(WRITE, (15, 24, ARCHIVED, 1)),
        "a higher state": state(WRITE, (12, 13, ARCHIVED, 2)),
        "an adjacent range": state(WRITE, (20, 29, AVAILABLE, 2)),
        "a later start": state(WRITE, (0, 16, ARCHIVED, 2), startOffset=15),
    }.items():
        yield case(f"state merged with {name}", state(READ), [*STORED, first, second])


def feature():
    for level, upgrade_type in ((0, 1), (0, 2), (1, 1), (2, 1)):
        asked = set_feature(level, upgrade_type, validate=True) | {"from": 1}
        yield case(f"share.version {level}, upgrade type {upgrade_type}", asked)
    # A broker that takes a batch for the new topic has also applied the change before it.
    off = [set_feature(0, 2), *NO_GROUP]
    for asked in (heartbeat(), describe(), fetch(), acknowledge(), offsets(), reset(),
                  delete_offsets(), state(INITIALIZE)):
        yield case("share groups are off", asked, off, [set_feature(1, 1)])
    yield case("share groups are on again", fetch(), EMPTY)


def cases():
    parts = (other_group_apis, members, administration, sessions, acquiring, acknowledging,
             group_configs, stored_state, feature)
    return [it for part in parts for it in part()]


def cases_for_acls():
    yield case("a share coordinator", FIND_STATE)
    for api in STATE_APIS:
        yield case("stored state", state(api), STORED)
    for asked in (heartbeat(memberId=OTHER), fetch(), offsets(), reset(), delete_offsets()):
        yield case("an empty share group", asked, EMPTY)
    yield case("deletion of a share group", DELETE_GROUP, EMPTY)
    yield case("all share offsets", offsets(None), EMPTY)
    yield case("a share group in use", describe(), JOINED)
    for asked in (offsets(UNKNOWN), reset(0, UNKNOWN), delete_offsets(UNKNOWN),
                  fetch(topic=UNKNOWN_ID)):
        yield case("an unknown topic of a share group", asked, EMPTY)
    for asked in (fetch(1, (0, 2, ACCEPT), maxWaitMs=0), acknowledge(1, (0, 2, ACCEPT))):
        yield case("acceptance", asked, EMPTY) | {"each": [fetch()]}
