//! The forwarder's own rights, and the protection of its group from everybody else.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use bytes::Bytes;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::Encodable;
use uringlog::config::{AuthorizerConfig, FORWARD_GROUP, ServerConfig, Sources};
use uringlog::format::acl::ResourceType::Cluster;
use uringlog::format::acl::{CLUSTER_NAME, Operation};
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions};
use uringlog::wire::forward_status::{FORWARD_STATUS_TAG, encode_skip};

use super::{
    ADMIN, CLUSTER_DENIED, GROUP_DENIED, GUEST, TOPIC_DENIED, authorizing, create, deny,
    everything, guest,
};
use crate::api::commits::coordinated;
use crate::api::groups::beat;
use crate::security::quotas;
use crate::support::client::{Client, FETCH, PRODUCE, fetch_request, only, produce_request, text};
use crate::support::process::{Broker, Launch, directory};
use crate::support::{batch, wait};

const OFFSET_OUT_OF_RANGE: i16 = 1;
const INVALID_TOPIC: i16 = 17;
const INVALID_GROUP_ID: i16 = 24;
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A hub that never answers, and the setting that names it.
fn silent_hub() -> (TcpListener, String) {
    let hub = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let setting = format!("forward={}", hub.local_addr().expect("it is bound"));
    (hub, setting)
}

/// A server whose forwarder has no topic and so leaves its group alone, and the hub.
fn forwarding(launch: Launch) -> (Broker, TcpListener) {
    let (hub, setting) = silent_hub();
    let broker = launch.set(&setting).set("uringlog.forward.topics=absent").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    client.accepted("topic", 0, batch::of(&["a", "b", "c"]));
    coordinated(&mut client);
    (broker, hub)
}

fn group() -> GroupId {
    GroupId(text(FORWARD_GROUP))
}

fn topic() -> TopicName {
    TopicName(text("topic"))
}

/// Commits an offset with the metadata `plan`.
fn commit(client: &mut Client, offset: i64) -> i16 {
    commit_with(client, offset, "plan")
}

fn commit_with(client: &mut Client, offset: i64, metadata: &str) -> i16 {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_metadata(Some(text(metadata)));
    let topic =
        OffsetCommitRequestTopic::default().with_name(topic()).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    client.call(&request, 8).topics[0].partitions[0].error_code
}

/// The committed offset and its metadata.
fn position(client: &mut Client) -> Option<(i64, String)> {
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(None);
    let response = client.call(&request, 7);
    assert_eq!(response.error_code, 0);
    let found = &response.topics.first()?.partitions[0];
    Some((found.committed_offset, found.metadata.as_deref()?.to_owned()))
}

fn delete_offset(client: &mut Client) -> i16 {
    let topic = OffsetDeleteRequestTopic::default()
        .with_name(topic())
        .with_partitions(vec![OffsetDeleteRequestPartition::default()]);
    let request = OffsetDeleteRequest::default().with_group_id(group()).with_topics(vec![topic]);
    client.call(&request, 0).error_code
}

fn delete_group(client: &mut Client) -> i16 {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group()]);
    client.call(&request, 2).results[0].error_code
}

fn delete_offsets_topic(client: &mut Client) -> i16 {
    let names = vec![TopicName(text(OFFSETS_TOPIC))];
    let request = DeleteTopicsRequest::default().with_topic_names(names);
    client.call(&request, 5).responses[0].error_code
}

fn configure_offsets_topic(client: &mut Client) -> i16 {
    const TOPIC: i8 = 2;
    let config =
        AlterableConfig::default().with_name(text("retention.ms")).with_value(Some(text("-1")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(OFFSETS_TOPIC))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    client.call(&request, 1).responses[0].error_code
}

/// Writes to `__consumer_offsets` under the one client id that may do so.
fn produce_to_offsets_topic(client: &mut Client) -> i16 {
    let header = RequestHeader::default()
        .with_request_api_version(PRODUCE)
        .with_client_id(Some(text("__admin_client")));
    let request = produce_request(OFFSETS_TOPIC, 0, batch::keyed(b"\x7f\x7f", b"").into(), -1);
    let mut frame = Vec::new();
    header.encode(&mut frame, 2).expect("it has that version");
    request.encode(&mut frame, PRODUCE).expect("it has that version");
    let size = u32::try_from(frame.len()).expect("it is small").to_be_bytes();
    client.send(&[&size[..], &frame].concat()).expect("it is sent");
    let response = crate::support::client::acknowledgement(&mut client.stream());
    only(response.expect("it is read").expect("there is a response")).error_code
}

/// The error codes of the requests that would give the group members or pending offsets.
fn uses(client: &mut Client) -> [i16; 8] {
    let protocol =
        JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(Bytes::new());
    let join = JoinGroupRequest::default()
        .with_group_id(group())
        .with_session_timeout_ms(10_000)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let share_beat = ShareGroupHeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(text("member"))
        .with_subscribed_topic_names(Some(vec![topic()]));
    let id = TransactionalId(text("id"));
    let add = AddOffsetsToTxnRequest::default().with_group_id(group());
    let pending = TxnOffsetCommitRequestTopic::default()
        .with_name(topic())
        .with_partitions(vec![TxnOffsetCommitRequestPartition::default()]);
    let in_transaction = TxnOffsetCommitRequest::default()
        .with_transactional_id(id.clone())
        .with_group_id(group())
        .with_topics(vec![pending]);
    let member = text("member");
    let sync = SyncGroupRequest::default().with_group_id(group()).with_member_id(member.clone());
    [
        client.call(&join, 5).error_code,
        client.call(&sync, 3).error_code,
        client
            .call(&HeartbeatRequest::default().with_group_id(group()).with_member_id(member), 3)
            .error_code,
        client.call(&beat("member", 0).with_group_id(group()), 1).error_code,
        client.call(&share_beat, 1).error_code,
        client.call(&AlterShareGroupOffsetsRequest::default().with_group_id(group()), 0).error_code,
        client.call(&add.with_transactional_id(id), 3).error_code,
        client.call(&in_transaction, 3).topics[0].partitions[0].error_code,
    ]
}

/// A server in this process that wants a login, allows only `User:admin` anything, and takes two
/// connections.
fn locked_server(directory: &std::path::Path, hub: &str) -> Server {
    let set = [
        hub,
        &format!("authorizer.class.name={}", AuthorizerConfig::CLASS),
        "super.users=User:admin",
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=SCRAM-SHA-256",
        "max.connections=2",
        "offsets.topic.num.partitions=2",
    ];
    let sources = Sources { set: set.map(str::to_owned).to_vec(), ..Sources::default() };
    let options = ServerOptions {
        config: ServerConfig::load(&sources).expect("valid settings"),
        directory: directory.to_owned(),
        listen: Listen::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))),
        advertise: None,
        shards: 2,
        engine: EngineChoice::Auto,
        log_levels: None,
        faults: None,
    };
    Server::start(options).expect("the broker starts")
}

#[test]
fn only_the_forwarder_needs_no_login_no_right_and_no_quota() {
    crate::panics::forbid();
    let directory = directory();
    let (_hub, setting) = silent_hub();
    let server = locked_server(directory.path(), &setting);
    let access = server.in_process();
    let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let connect = |principal: &str| access.connect(principal.into(), peer).map(Client::in_process);
    let mut admin = connect("User:admin").expect("there is room");
    admin.create("topic", 1, &[]);
    admin.accepted("topic", 0, batch::large(1, 100_000));
    assert_eq!(quotas::alter(&mut admin, None, "consumer_byte_rate", Some(1.0)), 0);
    let mut namesake = connect("Server:forwarder").expect("there is room");
    assert!(connect("User:admin").is_err(), "the limit is reached");

    let mut forwarder = Client::in_process(access.connect_forwarder().expect("it has no limit"));
    let listed = forwarder.try_metadata(None).expect("it is answered");
    assert_eq!(listed.topics.len(), 1);
    coordinated(&mut forwarder);
    assert_eq!(forwarder.list_offset("topic", 0, -2), (0, 0));
    let of_topic = OffsetForLeaderTopic::default()
        .with_topic(topic())
        .with_partitions(vec![OffsetForLeaderPartition::default().with_current_leader_epoch(-1)]);
    let epochs = OffsetForLeaderEpochRequest::default().with_replica_id((-1).into());
    let epochs = forwarder.call(&epochs.with_topics(vec![of_topic]), 4);
    assert_eq!(epochs.topics[0].partitions[0].error_code, 0);
    let fetch = fetch_request("topic", 0, 0, 1 << 20);
    for _ in 0..3 {
        let fetched = forwarder.call(&fetch, FETCH);
        assert_eq!(fetched.throttle_time_ms, 0);
        let records = fetched.responses[0].partitions[0].records.as_ref();
        assert!(records.is_some_and(|records| 100_000 < records.len()));
    }
    assert_eq!(commit(&mut forwarder, 1), 0);
    assert_eq!(position(&mut forwarder), Some((1, "plan".to_owned())));

    assert_eq!(namesake.list_offset("topic", 0, -2).0, TOPIC_DENIED);
    assert_eq!(commit(&mut namesake, 0), GROUP_DENIED);
    assert_eq!(commit(&mut admin, 1), 0);
    assert_eq!(position(&mut forwarder), Some((1, "reset 1 -1 plan".to_owned())));
    assert!(0 < admin.call(&fetch, FETCH).throttle_time_ms, "the quota holds for others");
    server.stop().expect("it stops cleanly");
}

#[test]
fn changing_the_forwarders_group_needs_alter_on_the_cluster_and_is_logged() {
    let (broker, _hub) = forwarding(authorizing(Launch::new("uring")));
    let mut admin = broker.connect();
    create(&mut admin, everything(ADMIN));
    create(&mut admin, everything(GUEST));
    create(&mut admin, [deny(GUEST, (Operation::Alter, Cluster, CLUSTER_NAME))]);
    assert_eq!(commit(&mut admin, 2), 0);

    let mut guest = guest(&broker);
    assert_eq!(commit(&mut guest, 3), CLUSTER_DENIED);
    for change in [delete_offset, delete_group, configure_offsets_topic, delete_offsets_topic] {
        assert_eq!(change(&mut guest), CLUSTER_DENIED);
    }
    assert_eq!(position(&mut guest), Some((2, String::new())));
    super::clients::commit(&mut guest, "other", "topic");

    assert_eq!(configure_offsets_topic(&mut admin), 0);
    assert_eq!(delete_offset(&mut admin), 0);
    assert_eq!(position(&mut admin), None);
    let run = |arguments: &[&str]| {
        let mut command = Launch::new("uring").command(arguments);
        let server = format!("127.0.0.1:{}", broker.port());
        let output = command.args(["--bootstrap", &server]).output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
    };
    run(&["group", "reset", FORWARD_GROUP, "--topic", "topic", "--to-offset", "1", "--execute"]);
    assert_eq!(position(&mut admin), Some((1, String::new())));
    run(&["group", "delete", FORWARD_GROUP]);
    assert_eq!(position(&mut admin), None);

    for change in [
        "reset the group uringlog-forward: topic-0 to 2",
        "delete offsets of the group uringlog-forward: topic-0",
        "delete the group uringlog-forward",
    ] {
        let line = format!("Principal = User:ANONYMOUS from host = 127.0.0.1 asked to {change}");
        wait::until(&line, || broker.output().contains(&line));
    }
    assert!(!broker.output().contains("127.0.0.2 asked"));
}

#[test]
fn the_status_needs_describe_on_the_cluster_and_is_sent_only_on_request() {
    let (broker, _hub) = forwarding(authorizing(Launch::new("uring")));
    let mut admin = broker.connect();
    create(&mut admin, everything(ADMIN));
    let plain = DescribeClusterRequest::default();
    let asking = plain.clone().with_unknown_tagged_field(FORWARD_STATUS_TAG, Bytes::new());
    let ask = |client: &mut Client, request: &DescribeClusterRequest| {
        let response = client.call(request, 0);
        (response.error_code, response.unknown_tagged_fields.len())
    };
    assert_eq!(ask(&mut admin, &asking), (0, 1));
    assert_eq!(ask(&mut admin, &plain), (0, 0));
    assert_eq!(ask(&mut guest(&broker), &asking), (CLUSTER_DENIED, 0));
    assert_eq!(ask(&mut guest(&broker), &plain), (0, 0));
}

#[test]
fn the_broker_compares_the_position_of_a_skip_and_sets_its_leader_epoch() {
    let (broker, _hub) = forwarding(Launch::new("uring"));
    let mut client = broker.connect();
    assert_eq!(commit(&mut client, 1), 0);
    for (from, to) in [(0, 1), (2, 3), (1, 0), (1, 4)] {
        assert_eq!(commit_with(&mut client, to, &encode_skip(from)), OFFSET_OUT_OF_RANGE);
    }
    assert_eq!(commit_with(&mut client, 2, &encode_skip(1)), 0);
    assert_eq!(commit_with(&mut client, 2, &encode_skip(1)), OFFSET_OUT_OF_RANGE);

    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(None);
    let committed = client.call(&request, 7).topics.remove(0).partitions.remove(0);
    assert_eq!((committed.committed_offset, committed.committed_leader_epoch), (2, 0));
}

#[test]
fn nobody_may_use_the_forwarders_group_even_without_an_authorizer() {
    let (broker, _hub) = forwarding(Launch::new("uring").set("offsets.topic.num.partitions=1"));
    let mut client = broker.connect();
    assert_eq!(uses(&mut client), [INVALID_GROUP_ID; 8]);
    wait::until("the reason is logged", || broker.output().contains("is reserved for the server"));
    assert_eq!(produce_to_offsets_topic(&mut client), INVALID_TOPIC);
    assert_eq!(commit(&mut client, 1), 0);
    assert_eq!(position(&mut client), Some((1, String::new())));
}

#[test]
fn without_forwarding_the_group_is_like_any_other() {
    let broker = Launch::new("uring").set("offsets.topic.num.partitions=1").start();
    let mut client = broker.connect();
    client.create("topic", 1, &[]);
    coordinated(&mut client);
    assert_eq!(commit(&mut client, 1), 0);
    assert_eq!(position(&mut client), Some((1, "plan".to_owned())));
    assert_eq!(client.call(&beat("member", 0).with_group_id(group()), 1).error_code, 0);
    assert_eq!(produce_to_offsets_topic(&mut client), 0);
}
