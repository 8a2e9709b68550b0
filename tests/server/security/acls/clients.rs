//! What producers and consumers see of their rights.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, DescribeTopicPartitionsRequest,
    DescribeTransactionsRequest, FetchRequest, FindCoordinatorRequest, HeartbeatRequest,
    InitProducerIdRequest, ListGroupsRequest, ListTransactionsRequest, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest,
};
use uringlog::format::acl::Operation::{
    ClusterAction, Create, Describe, IdempotentWrite, Read, Write,
};
use uuid::Uuid;

use super::*;
use crate::support::client::{
    FETCH, Outcome, PRODUCE, encode, fetch_request, only, produce_request,
};
use crate::support::{batch, wait};

fn metadata(topic: &str) -> MetadataRequest {
    let wanted = MetadataRequestTopic::default().with_name(Some(text(topic).into()));
    MetadataRequest::default().with_topics(Some(vec![wanted]))
}

pub fn topic_id(admin: &mut Client, topic: &str) -> Uuid {
    admin.call(&metadata(topic), 12).topics[0].topic_id
}

pub fn commit(admin: &mut Client, group: &str, topic: &str) {
    admin.call(&FindCoordinatorRequest::default(), 1);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text(topic).into())
        .with_partitions(vec![Default::default()]);
    let request =
        OffsetCommitRequest::default().with_group_id(text(group).into()).with_topics(vec![topic]);
    wait::until("it is committed", || {
        admin.call(&request, 8).topics[0].partitions[0].error_code == 0
    });
}

/// The error of the first partition, and whether it has records.
fn fetched(client: &mut Client) -> (i16, bool) {
    let response = client.collect::<FetchRequest>(FETCH).expect("it is answered");
    let partition = &response.responses[0].partitions[0];
    (partition.error_code, partition.records.as_ref().is_some_and(|records| !records.is_empty()))
}

#[test]
fn a_change_counts_at_the_next_request_on_every_shard() {
    let (broker, mut admin) = locked();
    admin.create("t", 2, &[]);
    let shards = admin.shards("t", 2).into_iter();
    let as_guest = |port| Client::open_from(GUEST, port);
    let mut guests: Vec<_> = shards.map(|shard| broker.connect_on(shard, as_guest)).collect();
    let mut check = |expected: i16| {
        for (partition, guest) in (0..).zip(&mut guests) {
            assert_eq!(guest.produce("t", partition, batch::of(&["a"])).error_code, expected);
            assert_eq!(guest.fetch("t", partition, 0, 1000).error_code, expected);
            let beat = HeartbeatRequest::default().with_group_id(text("g").into());
            assert_eq!(guest.call(&beat, 4).error_code == GROUP_DENIED, expected != 0);
        }
    };
    for _ in 0..20 {
        let rights = [(Write, Topic, "t"), (Read, Topic, "t"), (Read, Group, "g")];
        create(&mut admin, rights.map(|right| allow(GUEST, right)));
        check(0);
        assert_eq!(delete(&mut admin, of_guest()), (0, 3));
        check(TOPIC_DENIED);
    }
    assert_eq!([admin.end("t", 0), admin.end("t", 1)], [20, 20]);
}

#[test]
fn neither_a_session_nor_a_waiting_fetch_outlasts_the_right() {
    let broker = authorizing(Launch::new("uring")).with(&["--log-level", "debug"]).start();
    let mut admin = broker.connect();
    let mut waiting = guest(&broker);
    let mut in_session = guest(&broker);
    admin.create("t", 1, &[]);
    let request = fetch_request("t", 0, 0, 1000);
    waiting.post(&request.clone().with_min_bytes(1).with_max_wait_ms(60_000), FETCH).expect("sent");
    wait::until("it waits", || broker.output().contains("is Allowed operation = READ"));
    let session = in_session.call(&request.with_session_epoch(0), FETCH).session_id;
    create(&mut admin, everything(ADMIN));
    admin.accepted("t", 0, batch::of(&["secret"]));
    assert_eq!(fetched(&mut waiting), (TOPIC_DENIED, false));
    let next = |epoch| FetchRequest::default().with_session_id(session).with_session_epoch(epoch);
    in_session.post(&next(1), FETCH).expect("sent");
    assert_eq!(fetched(&mut in_session), (TOPIC_DENIED, false));
    create(&mut admin, [allow(GUEST, (Read, Topic, "t"))]);
    in_session.post(&next(2), FETCH).expect("sent");
    assert_eq!(fetched(&mut in_session), (0, true));
}

#[test]
fn a_replica_needs_the_right_of_a_broker() {
    let (broker, mut admin) = locked();
    admin.create("t", 1, &[]);
    let mut guest = guest(&broker);
    for (right, code) in
        [((Read, Topic, "t"), TOPIC_DENIED), ((ClusterAction, Cluster, CLUSTER_NAME), 0)]
    {
        create(&mut admin, [allow(GUEST, right)]);
        guest.post(&fetch_request("t", 0, 0, 1000).with_replica_id(2.into()), FETCH).expect("sent");
        assert_eq!(fetched(&mut guest).0, code);
    }
}

#[test]
fn the_first_acl_of_a_topic_locks_others_out_and_acks_0_closes() {
    let broker = authorizing(Launch::new("uring")).start();
    let mut admin = broker.connect();
    let mut guest = guest(&broker);
    guest.create("t", 1, &[]);
    guest.create("open", 1, &[]);
    create(&mut admin, [allow(ADMIN, (Read, Topic, "t"))]);
    let to = |topic| produce_request(topic, 0, batch::of(&["a"]).into(), 1);
    let both = to("t").with_topic_data([to("t").topic_data, to("open").topic_data].concat());
    let response = guest.call(&both, PRODUCE).responses;
    assert_eq!([0, 1].map(|at| response[at].partition_responses[0].error_code), [TOPIC_DENIED, 0]);
    assert_eq!(guest.outcome(&encode(&to("t").with_acks(0), PRODUCE, 9)), Outcome::Closed);
    assert_eq!(admin.end("t", 0), 0);
}

#[test]
fn who_may_write_somewhere_gets_a_producer_id() {
    let (broker, mut admin) = locked();
    let prefixed = |acl: AclCreation| acl.with_resource_pattern_type(PREFIXED);
    for (acl, code) in [
        (allow(GUEST, (Read, Topic, "*")), CLUSTER_DENIED),
        (prefixed(allow(GUEST, (Write, Topic, "app-"))), 0),
        (deny(GUEST, (Write, Topic, "app-")), 0),
        (prefixed(deny(GUEST, (Write, Topic, "ap"))), CLUSTER_DENIED),
        (allow(GUEST, (IdempotentWrite, Cluster, CLUSTER_NAME)), 0),
    ] {
        create(&mut admin, [acl]);
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        assert_eq!(guest(&broker).call(&request, 4).error_code, code);
    }
}

#[test]
fn a_transaction_takes_and_shows_only_what_is_allowed() {
    let (broker, mut admin) = locked();
    admin.create("t", 1, &[]);
    admin.create("secret", 1, &[]);
    admin.call(&FindCoordinatorRequest::default().with_key_type(1), 1);
    let id = || Some(text("x").into());
    let init = InitProducerIdRequest::default()
        .with_transactional_id(id())
        .with_transaction_timeout_ms(60_000);
    let given = wait::for_some("an id", || {
        Some(admin.call(&init, 4)).filter(|response| response.error_code == 0)
    });
    let write = |client: &mut Client, topic| {
        let batch = batch::transactional((given.producer_id.0, given.producer_epoch), 0, &["a"]);
        let request = produce_request(topic, 0, batch.into(), -1).with_transactional_id(id());
        only(client.call(&request, PRODUCE)).error_code
    };
    let describe =
        DescribeTransactionsRequest::default().with_transactional_ids(Vec::from_iter(id()));
    let topics = |client: &mut Client| client.call(&describe, 0).transaction_states[0].topics.len();
    let listed = |client: &mut Client| {
        client.call(&ListTransactionsRequest::default(), 0).transaction_states.len()
    };
    let guest = &mut guest(&broker);
    create(&mut admin, [allow(GUEST, (Write, Topic, "t"))]);
    assert_eq!((write(guest, "t"), listed(guest)), (ID_DENIED, 0));
    create(&mut admin, [allow(GUEST, (Write, TransactionalId, "x"))]);
    assert_eq!((write(guest, "t"), listed(guest)), (0, 1));
    assert_eq!((write(guest, "secret"), topics(&mut admin)), (TOPIC_DENIED, 1));
    assert_eq!((write(&mut admin, "secret"), topics(&mut admin), topics(guest)), (0, 2, 1));
}

#[test]
fn metadata_creates_and_names_topics_only_with_the_right() {
    let (broker, mut admin) = locked();
    let mut guest = guest(&broker);
    create(&mut admin, [allow(GUEST, (Describe, Topic, "new"))]);
    let mut ask = |request: MetadataRequest| {
        guest.call(&request.with_include_topic_authorized_operations(true), 12).topics.remove(0)
    };
    assert_eq!(ask(metadata("new")).error_code, TOPIC_DENIED);
    assert_eq!(ask(metadata("new").with_allow_auto_topic_creation(false)).error_code, 3);
    create(&mut admin, [allow(GUEST, (Create, Topic, "new"))]);
    let made = ask(metadata("new"));
    assert_eq!((made.error_code, made.topic_authorized_operations), (0, 1 << 5 | 1 << 8));
    let id = topic_id(&mut admin, "secret");
    let by_id = MetadataRequestTopic::default().with_name(None).with_topic_id(id);
    let told = ask(MetadataRequest::default().with_topics(Some(vec![by_id])));
    assert_eq!((told.error_code, told.name, told.topic_id), (TOPIC_DENIED, None, id));
}

#[test]
fn lists_leave_out_what_is_forbidden() {
    let (broker, mut admin) = locked();
    for name in ["mine", "secret"] {
        admin.create(name, 1, &[]);
        commit(&mut admin, name, name);
        commit(&mut admin, "mine", name);
    }
    create(&mut admin, [Topic, Group].map(|kind| allow(GUEST, (Read, kind, "mine"))));
    let offsets =
        OffsetFetchRequest::default().with_group_id(text("mine").into()).with_topics(None);
    for (mut client, sees_all) in [(admin, true), (guest(&broker), false)] {
        for list in [
            format!("{:?}", client.try_metadata(None)),
            format!("{:?}", client.call(&DescribeTopicPartitionsRequest::default(), 0)),
            format!("{:?}", client.call(&ListGroupsRequest::default(), 4)),
            format!("{:?}", client.call(&offsets, 7)),
        ] {
            assert!(list.contains("mine") && list.contains("secret") == sees_all, "{list}");
        }
    }
}

#[test]
fn an_expression_finds_only_topics_that_the_member_may_see() {
    let (broker, mut admin) = locked();
    let ids = ["t-mine", "t-secret"].map(|name| topic_id(&mut admin, name));
    create(
        &mut admin,
        [(Read, Topic, "t-mine"), (Read, Group, "*")].map(|right| allow(GUEST, right)),
    );
    let assigned = |client: &mut Client, group| {
        commit(client, group, "t-mine");
        let beat = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(group).into())
            .with_member_id(text("m"))
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_regex(Some(text("t-.*")))
            .with_topic_partitions(Some(Vec::new()));
        let topics = client.call(&beat, 1).assignment.expect("it has joined").topic_partitions;
        ids.map(|id| topics.iter().any(|topic| topic.topic_id == id))
    };
    let mut guest = guest(&broker);
    assert_eq!(assigned(&mut admin, "wide"), [true, true]);
    assert_eq!(assigned(&mut guest, "narrow"), [true, false]);
    for (group, expected) in [("narrow", (0, 1)), ("wide", (TOPIC_DENIED, 0))] {
        let request =
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![text(group).into()]);
        let described = guest.call(&request, 1).groups.remove(0);
        assert_eq!((described.error_code, described.members.len()), expected);
    }
}
