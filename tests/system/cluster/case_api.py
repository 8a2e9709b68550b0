"""What clients are told by a node, beside what an Apache broker tells them."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import confluent_kafka

from system.cluster import replicas
from system.cluster.admin import BROKER, TOPIC, checked, fetch
from system.cluster.cases import NOTHING, OWN, case
from system.support import lib, raw
from system.support.protocol import Codec, ask

BROKER_LOGGER = 8
OFFSET_OUT_OF_RANGE, NOT_LEADER, TIMED_OUT, LOAD_IN_PROGRESS, NOT_COORDINATOR = 1, 6, 7, 14, 16
TOPIC_DENIED, INVALID_REQUEST = 29, 42


def plain(value):
    """Without what may differ between brokers: the order of structs, and the controller's id."""
    if isinstance(value, list):
        items = [plain(it) for it in value]
        return sorted(items, key=repr) if items and isinstance(items[0], dict) else items
    if hasattr(value, "__dict__"):
        return {name: plain(it) for name, it in vars(value).items() if name != "ControllerId"}
    return value


def alike(node, apache, api, version, **fields):
    """Waits until both answer the same, since either may hear of a change first."""

    def answers():
        return [plain(ask(it.address, api, version, **fields)) for it in (node, apache)]

    def are_alike():
        ours, theirs = answers()
        return ours == theirs

    try:
        lib.wait_until(are_alike, f"equal answers to {api} {version} {fields}")
    except TimeoutError as error:
        raise AssertionError("{}:\n{}\n{}".format(error, *answers())) from None
    return ask(node.address, api, version, **fields)


def undecoded(node, api, version, **fields):
    """The bytes of an answer, for its tagged fields."""
    request, connection = Codec(f"{api}Request", version), raw.Connection(node.address)
    body = request.write_struct(request.spec["fields"], fields)
    answer = connection.ask(request.spec["apiKey"], version, body, request.is_flexible)
    connection.close()
    return answer.data


def follow(cluster):
    """A node, and a topic of which it and broker 2 follow partition 0 and lack partition 1."""
    node = cluster.join(shards=2)
    topic = cluster.topic([[1], [1]], {"min.insync.replicas": 1})
    cluster.admin.move(topic, [[1, 2, node.id], [1]])
    cluster.admin.produce(topic, 0, [b"one", b"two"])
    followers = (node, cluster.brokers[1])
    lib.wait_until(
        lambda: all(fetch(it.address, topic, 0, 0).HighWatermark == 2 for it in followers),
        "the records",
    )
    return node, topic


@case(quick=True)
def the_cluster_is_described_as_by_an_apache_broker(cluster):
    node, topic = follow(cluster)
    same = partial(alike, node, cluster.brokers[1])
    names = [{"Name": topic}, {"Name": "no/such"}]
    for version in (0, 1, 5, 12):
        same("Metadata", version, Topics=names[:1], AllowAutoTopicCreation=False)
    same("DescribeTopicPartitions", 0, Topics=names)
    same("DescribeCluster", 2, IncludeFencedBrokers=True)
    same("ListConfigResources", 1, ResourceTypes=[BROKER])
    for key_type, version in [(0, 3), (0, 6), (1, 6)]:
        find = {"Key": "a", "CoordinatorKeys": ["a", "b"], "KeyType": key_type}

        def is_found(find=find):
            return not ask(node.address, "FindCoordinator", 6, **find).Coordinators[0].ErrorCode

        # The first request has the topic created, with the factor of Apache's brokers.
        lib.wait_until(is_found, "a coordinator")
        same("FindCoordinator", version, **find)
    same("FindCoordinator", 6, CoordinatorKeys=["no share key"], KeyType=2)
    ours, theirs = (
        {it.ApiKey: it for it in ask(one.address, "ApiVersions", 2).ApiKeys}
        for one in (node, cluster.brokers[1])
    )
    keys = 19, 20, 44, 55, 57, 64, *range(76, 82), *range(83, 88), 90, 91, 92
    assert all(ours[key] == theirs[key] for key in keys)
    software = {"ClientSoftwareName": "a", "ClientSoftwareVersion": "1"}
    assert b"share.version" in undecoded(node, "ApiVersions", 4, **software)


@case(quick=True)
def partitions_are_served_as_by_an_apache_follower(cluster):
    node, topic = follow(cluster)
    same = partial(alike, node, cluster.brokers[1])
    leader, epoch = cluster.brokers[0].address, cluster.admin.partitions(topic)[0].epoch
    for index, offset, believed in [(0, 0, epoch), (0, 2, -1), (0, 0, epoch + 1), (1, 0, -1)]:
        at = {"Partition": index, "CurrentLeaderEpoch": believed}
        wanted = [{**at, "FetchOffset": offset, "PartitionMaxBytes": 1 << 20}]
        for version, replica in [(10, -1), (12, -1), (12, -2), (12, 77)]:
            fields = {"ReplicaId": replica, "Topics": [{"Topic": topic, "Partitions": wanted}]}
            same("Fetch", version, **fields)
        wanted = [{"Topic": topic, "Partitions": [{**at, "LeaderEpoch": epoch}]}]
        same("OffsetForLeaderEpoch", 4, Topics=wanted)
        wanted = [{"PartitionIndex": index, "CurrentLeaderEpoch": believed, "Timestamp": -1}]
        for replica in (-1, -2):
            topics = [{"Name": topic, "Partitions": wanted}]
            same("ListOffsets", 7, ReplicaId=replica, Topics=topics)
    assert fetch(node.address, topic, 0, 3).ErrorCode == OFFSET_OUT_OF_RANGE
    same("DescribeProducers", 0, Topics=[{"Name": topic, "PartitionIndexes": [0, 1, 2]}])
    data = [{"Index": it, "Records": replicas.batch_of([b"x"])} for it in range(3)]
    same("Produce", 9, Acks=1, TopicData=[{"Name": topic, "PartitionData": data}])
    # Apache's brokers answer partitions in any order, so bytes are compared for one.
    data = data[:1]
    topic_id = same("Metadata", 12, Topics=[{"Name": topic}]).Topics[0].TopicId
    wanted = [{"Partition": 1, "PartitionMaxBytes": 1 << 20}]
    for api, version, fields in [
        ("Produce", 11, {"Acks": 1, "TopicData": [{"Name": topic, "PartitionData": data}]}),
        ("Fetch", 16, {"Topics": [{"TopicId": topic_id, "Partitions": wanted}]}),
    ]:
        ours, theirs = (undecoded(it, api, version, **fields) for it in (node, cluster.brokers[1]))
        assert ours == theirs and b"rack-1" in ours, f"{api} names the leader: {ours} {theirs}"
    wanted = [{"PartitionIndex": it, "Offset": 1} for it in range(3)]
    same("DeleteRecords", 2, Topics=[{"Name": topic, "Partitions": wanted}])
    marker = {"ProducerId": 9, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]}
    same("WriteTxnMarkers", 1, Markers=[marker])
    [directory] = ask(node.address, "DescribeLogDirs", 5, Topics=None).Results
    assert [(it.Name, len(it.Partitions)) for it in directory.Topics] == [(topic, 1)]
    assert not directory.IsCordoned
    assert fetch(node.address, topic, 0, 0).Records == fetch(leader, topic, 0, 0).Records
    # A fetch waits for the leader's next records, and no longer than the replica is here.
    waiting = {"MinBytes": 1, "MaxWaitMs": 600_000, "timeout": lib.DEADLINE_S}
    with ThreadPoolExecutor() as pool:
        answer = pool.submit(fetch, node.address, topic, 0, 2, **waiting)
        cluster.admin.produce(topic, 0, [b"three"])
        assert b"three" in answer.result().Records
        answer = pool.submit(fetch, node.address, topic, 0, 3, **waiting)
        cluster.admin.move(topic, [[1, 2], [1]])
        assert answer.result().ErrorCode == NOT_LEADER


@case(quick=True)
def administration_reaches_the_controller(cluster):
    node, topic = cluster.join(), lib.topic_name("topic")
    same = partial(alike, node, cluster.brokers[1])
    cluster.topics.append(topic)
    new = [{"Name": topic, "NumPartitions": 1, "ReplicationFactor": 2}]
    checked(ask(node.address, "CreateTopics", 7, Topics=new).Topics[0])
    same("CreateTopics", 2, Topics=new)
    same("CreatePartitions", 3, Topics=[{"Name": topic, "Count": 1, "Assignments": None}])
    same("DeleteTopics", 5, TopicNames=["no-such-topic"])
    same("ListPartitionReassignments", 0, Topics=[{"Name": topic, "PartitionIndexes": [0]}])
    same("RemoveRaftVoter", 0, ClusterId="another", VoterId=7)
    same("UnregisterBroker", 0, BrokerId=77777)

    def resource(kind, name, key, value):
        configs = [{"Name": key, "Value": value}]
        return {"ResourceType": kind, "ResourceName": str(name), "Configs": configs}

    mixed = [
        resource(TOPIC, topic, "retention.ms", "123456"),
        resource(BROKER_LOGGER, node.id, "root", "INFO"),
        resource(BROKER, 1, "num.io.threads", "4"),
        resource(BROKER, node.id, "log.retention.ms", "never"),
        resource(BROKER, node.id, "leader.replication.throttled.rate", "1000000"),
        resource(TOPIC, "no-such-topic", "retention.ms", "1"),
    ]
    for asked, codes in [
        (mixed[:4], [0, 0, INVALID_REQUEST, INVALID_REQUEST]),
        (mixed[4:], [0, lib.UNKNOWN_TOPIC_OR_PARTITION]),
    ]:
        answer = ask(node.address, "IncrementalAlterConfigs", 1, Resources=asked)
        assert [it.ErrorCode for it in answer.Responses] == codes, answer
    whole = [resource(TOPIC, topic, "segment.ms", "654321")]

    def shows(value):
        asked = [{"ResourceType": TOPIC, "ResourceName": topic, "ConfigurationKeys": None}]
        return value in repr(ask(node.address, "DescribeConfigs", 4, Resources=asked))

    lib.wait_until(lambda: shows("123456"), "the new retention")
    checked(ask(node.address, "AlterConfigs", 0, Resources=whole).Responses[0])
    lib.wait_until(lambda: shows("654321") and not shows("123456"), "the replaced configs")
    for key, value in [("node.id", "2"), ("log.cleaner.threads", "2"), ("unknown", "2")]:
        for_all = [resource(BROKER, "", key, value)]
        same("IncrementalAlterConfigs", 1, Resources=for_all, ValidateOnly=True)
    same("AlterConfigs", 2, Resources=[resource(TOPIC, topic, "segment.ms", "soon")])

    givers = (node, node, cluster.brokers[0])
    given = [ask(it.address, "InitProducerId", 4, TransactionalId=None) for it in givers]
    assert len({it.ProducerId for it in given}) == 3 and not given[0].ErrorCode, given
    assert checked(ask(node.address, "ListGroups", 4)).Groups == []
    assert checked(ask(node.address, "ListTransactions", 0)).TransactionStates == []
    assert ask(node.address, "Heartbeat", 4, GroupId="a").ErrorCode == NOT_COORDINATOR


@case(quick=True)
def clients_need_no_other_bootstrap_server(cluster):
    node, topic = cluster.join(), lib.topic_name("topic")
    cluster.topics.append(topic)
    settings = {"bootstrap.servers": node.address, "allow.auto.create.topics": True}
    producer = confluent_kafka.Producer({**settings, "enable.idempotence": True})
    producer.produce(topic, b"one")
    assert producer.flush(lib.DEADLINE_S) == 0
    group = {"group.id": topic, "group.protocol": "consumer", "auto.offset.reset": "earliest"}
    consumer = confluent_kafka.Consumer({**settings, **group})
    consumer.subscribe([topic])
    assert consumer.poll(lib.DEADLINE_S).value() == b"one"
    consumer.close()


@case(needs=OWN)
def without_a_controller_forwarding_times_out(cluster):
    node, topic = follow(cluster)
    cluster.controllers[0].pause()
    given = ask(node.address, "InitProducerId", 4, TransactionalId=None)
    assert given.ErrorCode == LOAD_IN_PROGRESS
    new = [{"Name": "never", "NumPartitions": 1, "ReplicationFactor": 1}]
    fields = {"Topics": new, "validateOnly": True}
    assert ask(node.address, "CreateTopics", 7, 60, **fields).Topics[0].ErrorCode == TIMED_OUT
    assert ask(node.address, "Metadata", 12, Topics=[{"Name": topic}]).Topics[0].Partitions


@case(needs=NOTHING)
def acls_with_networks_are_obeyed_here_and_when_forwarded(cluster):
    settings = (
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    )
    layout = {f"{it}_settings": settings for it in ("controller", "broker")}
    layout["environment"] = {"KAFKA_VERSION": "4.4.0"}
    with cluster.another("acls", brokers=1, **layout) as own:
        node = own.start().join(*settings)
        topic = own.topic([[1, node.id]])
        every, read, alter, deny, allow = 2, 3, 7, 2, 3
        acl = {"ResourceType": TOPIC, "ResourceName": topic, "Principal": "User:ANONYMOUS"}
        for host, operation, permission in [
            ("127.0.0.0/8", every, allow),
            ("10.0.0.0/8", every, deny),
            ("127.0.0.0/30", read, deny),
            ("127.0.0.1", alter, deny),
        ]:
            rule = {**acl, "Host": host, "Operation": operation, "PermissionType": permission}
            checked(ask(node.address, "CreateAcls", 3, Creations=[rule]).Results[0])
        fields = {"Topics": [{"Name": topic}], "IncludeTopicAuthorizedOperations": True}

        def may(operation):
            described = alike(node, own.brokers[0], "Metadata", 12, **fields).Topics[0]
            return checked(described).TopicAuthorizedOperations >> operation & 1

        lib.wait_until(lambda: not may(alter), "the last ACL")
        assert fetch(node.address, topic, 0, 0).ErrorCode == TOPIC_DENIED
        more = [{"Name": topic, "Count": 2, "Assignments": None}]
        answer = ask(node.address, "CreatePartitions", 3, Topics=more)
        assert answer.Results[0].ErrorCode == TOPIC_DENIED, answer
