//! Every API of the version table, in every version, with and without each right that it needs.

use std::collections::HashMap;
use std::fmt::Debug;
use std::net::Ipv4Addr;

use bytes::Bytes;
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable, Message};
use uringlog::format::acl::Operation::*;
use uringlog::format::acl::{CLUSTER_NAME, Operation, ResourceType};
use uringlog::wire::versions::{self, api};

use super::{
    CLUSTER_DENIED, GROUP_DENIED, ID_DENIED, Right, TOPIC_DENIED, allow, create, deny, everything,
    guest, locked,
};
use crate::support::client::{Client, frame};
use crate::wire::samples::{Sample, requests};

/// What a request needs, and how the errors of its response are read.
struct Row {
    rights: Vec<Right<'static>>,
    denials: fn(Bytes, i16) -> Vec<i16>,
}

/// The resources that the samples name.
fn topic(operation: Operation) -> Right<'static> {
    (operation, ResourceType::Topic, "topic")
}

fn group(operation: Operation) -> Right<'static> {
    (operation, ResourceType::Group, "group")
}

fn id(operation: Operation) -> Right<'static> {
    (operation, ResourceType::TransactionalId, "copier")
}

fn cluster(operation: Operation) -> Right<'static> {
    (operation, ResourceType::Cluster, CLUSTER_NAME)
}

macro_rules! table {
    ($($request:ident $versions:pat => $rights:expr,)*) => {
        fn row(key: i16, version: i16) -> Row {
            use kafka_protocol::protocol::Request;
            match version {
                $($versions if key == $request::KEY => Row {
                    rights: $rights.into(),
                    denials: denials::<<$request as Request>::Response>,
                },)*
                _ => panic!("say here which rights API {key} needs in version {version}"),
            }
        }
    };
}

table! {
    ApiVersionsRequest _ => [],
    DescribeClusterRequest _ => [],
    SaslHandshakeRequest _ => [],
    SaslAuthenticateRequest _ => [],
    CreateDelegationTokenRequest _ => [],
    RenewDelegationTokenRequest _ => [],
    ExpireDelegationTokenRequest _ => [],
    DescribeDelegationTokenRequest _ => [],
    // Lists are shortened, never refused.
    ListGroupsRequest _ => [],
    ListTransactionsRequest _ => [],
    DescribeLogDirsRequest ..3 => [],
    ProduceRequest _ => [topic(Write)],
    FetchRequest _ => [topic(Read)],
    ListOffsetsRequest _ => [topic(Describe)],
    MetadataRequest _ => [topic(Describe)],
    OffsetForLeaderEpochRequest _ => [topic(Describe)],
    DescribeTopicPartitionsRequest _ => [topic(Describe)],
    DescribeProducersRequest _ => [topic(Read)],
    CreateTopicsRequest _ => [topic(Create)],
    CreatePartitionsRequest _ => [topic(Alter)],
    DeleteTopicsRequest _ => [topic(Delete)],
    DeleteRecordsRequest _ => [topic(Delete)],
    DescribeConfigsRequest _ => [topic(DescribeConfigs)],
    AlterConfigsRequest _ => [topic(AlterConfigs)],
    IncrementalAlterConfigsRequest _ => [topic(AlterConfigs)],
    FindCoordinatorRequest 0 => [group(Describe)],
    FindCoordinatorRequest _ => [(Describe, ResourceType::TransactionalId, "group")],
    JoinGroupRequest _ => [group(Read)],
    SyncGroupRequest _ => [group(Read)],
    HeartbeatRequest _ => [group(Read)],
    LeaveGroupRequest _ => [group(Read)],
    ConsumerGroupHeartbeatRequest _ => [group(Read), topic(Describe)],
    OffsetCommitRequest _ => [group(Read), topic(Read)],
    OffsetFetchRequest _ => [group(Describe), topic(Describe)],
    OffsetDeleteRequest _ => [group(Delete), topic(Read)],
    DescribeGroupsRequest _ => [group(Describe)],
    ConsumerGroupDescribeRequest _ => [group(Describe)],
    DeleteGroupsRequest _ => [group(Delete)],
    ShareGroupHeartbeatRequest _ => [widened(group(Read)), topic(Describe)],
    ShareFetchRequest _ => [group(Read), topic(Read)],
    // Its topics are checked only within a session, which tests/system/shares has.
    ShareAcknowledgeRequest _ => [group(Read)],
    ShareGroupDescribeRequest _ => [widened(group(Describe))],
    DescribeShareGroupOffsetsRequest 0 => [widened(group(Describe)), topic(Describe)],
    DescribeShareGroupOffsetsRequest _ => [widened(group(Describe))],
    AlterShareGroupOffsetsRequest _ => [widened(group(Read)), topic(Read)],
    DeleteShareGroupOffsetsRequest _ => [widened(group(Delete)), topic(Read)],
    InitProducerIdRequest _ => [widened(id(Write))],
    AddPartitionsToTxnRequest ..4 => [id(Write), topic(Write)],
    AddPartitionsToTxnRequest _ => [cluster(ClusterAction)],
    AddOffsetsToTxnRequest _ => [id(Write), group(Read)],
    TxnOffsetCommitRequest _ => [id(Write), group(Read), topic(Read)],
    EndTxnRequest _ => [id(Write)],
    DescribeTransactionsRequest _ => [id(Describe)],
    WriteTxnMarkersRequest _ => [cluster(Alter)],
    InitializeShareGroupStateRequest _ => [cluster(ClusterAction)],
    ReadShareGroupStateRequest _ => [cluster(ClusterAction)],
    WriteShareGroupStateRequest _ => [cluster(ClusterAction)],
    DeleteShareGroupStateRequest _ => [cluster(ClusterAction)],
    ReadShareGroupStateSummaryRequest _ => [cluster(ClusterAction)],
    DescribeAclsRequest _ => [cluster(Describe)],
    DescribeLogDirsRequest _ => [cluster(Describe)],
    DescribeQuorumRequest _ => [cluster(Describe)],
    DescribeUserScramCredentialsRequest _ => [cluster(Describe)],
    ListPartitionReassignmentsRequest _ => [cluster(Describe)],
    CreateAclsRequest _ => [cluster(Alter)],
    DeleteAclsRequest _ => [cluster(Alter)],
    AlterPartitionReassignmentsRequest _ => [cluster(Alter)],
    AlterReplicaLogDirsRequest _ => [cluster(Alter)],
    AlterUserScramCredentialsRequest _ => [cluster(Alter)],
    ElectLeadersRequest _ => [cluster(Alter)],
    UnregisterBrokerRequest _ => [cluster(Alter)],
    UpdateFeaturesRequest _ => [cluster(Alter)],
    DescribeClientQuotasRequest _ => [cluster(DescribeConfigs)],
    ListConfigResourcesRequest _ => [cluster(DescribeConfigs)],
    AlterClientQuotasRequest _ => [cluster(AlterConfigs)],
}

/// The right on the cluster that does as well.
fn alternative(key: i16) -> Option<Right<'static>> {
    match key {
        api::CREATE_TOPICS => Some(cluster(Create)),
        api::DELETE_TOPICS => Some(cluster(Delete)),
        api::OFFSET_FOR_LEADER_EPOCH | api::WRITE_TXN_MARKERS => Some(cluster(ClusterAction)),
        _ => None,
    }
}

/// The errors of authorization anywhere in a response, each once.
fn denials<A: Decodable + Message + Debug>(mut body: Bytes, version: i16) -> Vec<i16> {
    let response = A::decode(&mut body, version).expect("it is an answer");
    let fields = format!("{response:#?}");
    let all = [TOPIC_DENIED, GROUP_DENIED, CLUSTER_DENIED, ID_DENIED].into_iter();
    all.filter(|code| fields.contains(&format!("error_code: {code},"))).collect()
}

fn code((_, kind, _): Right<'_>) -> i16 {
    match kind {
        ResourceType::Topic => TOPIC_DENIED,
        ResourceType::Group => GROUP_DENIED,
        ResourceType::TransactionalId => ID_DENIED,
        _ => CLUSTER_DENIED,
    }
}

fn send(client: &mut Client, sample: &Sample) -> Bytes {
    let range = versions::find(sample.api_key).expect("advertised");
    let version = sample.version;
    client
        .send(&frame(range.key, version, range.is_flexible(version), &sample.body))
        .expect("sent");
    let response =
        client.receive().unwrap_or_else(|error| panic!("{} {version}: {error}", range.name));
    response.slice(4 + usize::from(range.response_header_has_tags(version))..)
}

/// Three samples name something twice, which is refused before rights are looked at.
fn well_formed(sample: &Sample) -> Vec<u8> {
    fn changed<R: Decodable + Encodable>(sample: &Sample, change: fn(&mut R)) -> Vec<u8> {
        let mut request = R::decode(&mut sample.body.clone(), sample.version).expect("a request");
        change(&mut request);
        let mut body = Vec::new();
        request.encode(&mut body, sample.version).expect("it was decoded");
        body
    }
    match sample.api_key {
        api::ALTER_CONFIGS => changed::<AlterConfigsRequest>(sample, |request| {
            request.resources[0].configs.truncate(1)
        }),
        api::INCREMENTAL_ALTER_CONFIGS => {
            changed::<IncrementalAlterConfigsRequest>(sample, |request| {
                request.resources[0].configs.truncate(1)
            })
        }
        api::CREATE_PARTITIONS => {
            changed::<CreatePartitionsRequest>(sample, |request| request.topics.truncate(1))
        }
        _ => sample.body.to_vec(),
    }
}

/// Makes sure of the topic and the group, and gives the sample the topic's id for its made-up one.
fn prepared(admin: &mut Client, sample: &Sample) -> Sample {
    admin.try_create("topic", 1, &[]);
    if [api::OFFSET_FETCH, api::OFFSET_DELETE].contains(&sample.api_key) {
        super::clients::commit(admin, "group", "topic");
    }
    let id = super::clients::topic_id(admin, "topic");
    let mut body = well_formed(sample);
    while let Some(at) = body.windows(16).position(|window| window == [7; 16] || window == [9; 16])
    {
        body[at..at + 16].copy_from_slice(id.as_bytes());
    }
    Sample { body: body.into(), ..*sample }
}

#[test]
fn each_api_needs_its_rights_and_no_others() {
    let (broker, mut admin) = locked();
    let mut clients = HashMap::new();
    let mut wrong = Vec::new();
    for (sample, _) in requests() {
        let Sample { api_key, version, .. } = sample;
        let Row { rights, denials } = row(api_key, version);
        let other = alternative(api_key);
        let lacking = |right: &Right<'static>| {
            (Vec::from_iter(other.into_iter().chain([*right])), Some(code(*right)))
        };
        let sufficient = other.map(|right| vec![right]).into_iter().chain([rights.clone()]);
        for case in rights.iter().map(lacking).chain(sufficient.map(|rights| (rights, None))) {
            let host = Ipv4Addr::new(127, 0, 1, u8::try_from(clients.len() + 1).expect("few"));
            let client = clients.entry(case.clone()).or_insert_with(|| {
                let rights = case.0.iter().copied();
                match case.1 {
                    Some(_) => create(
                        &mut admin,
                        rights.map(|right| deny(host, right)).chain(everything(host)),
                    ),
                    // Some samples name more than one resource.
                    None => create(&mut admin, rights.map(|right| allow(host, widened(right)))),
                }
                Client::open_from(host, broker.port())
            });
            let found = denials(send(client, &prepared(&mut admin, &sample)), version);
            if found != case.1.as_slice() {
                wrong.push(format!("API {api_key} version {version}, {case:?}: {found:?}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

fn widened((operation, kind, name): Right<'_>) -> Right<'_> {
    (operation, kind, if kind == ResourceType::Cluster { name } else { "*" })
}

#[test]
fn no_answer_tells_whether_a_forbidden_topic_exists() {
    let (broker, mut admin) = locked();
    let others = [group(All), id(All)].map(|right| allow(super::GUEST, widened(right)));
    create(&mut admin, others);
    admin.create("seen", 1, &[]);
    super::clients::commit(&mut admin, "group", "seen");
    let names_it = |sample: &Sample| sample.body.windows(5).any(|bytes| bytes == b"topic");
    let samples = requests()
        .into_iter()
        .map(|(sample, _)| Sample { body: well_formed(&sample).into(), ..sample });
    let samples: Vec<_> = samples.filter(names_it).collect();
    assert!(100 < samples.len(), "{}", samples.len());
    let mut guest = guest(&broker);
    let missing: Vec<_> = samples.iter().map(|sample| send(&mut guest, sample)).collect();
    admin.create("topic", 3, &[]);
    for (sample, missing) in samples.iter().zip(missing) {
        assert_eq!(
            send(&mut guest, sample),
            missing,
            "API {} version {}",
            sample.api_key,
            sample.version
        );
    }
    assert_eq!(admin.leaders("topic").len(), 3, "it is neither gone nor grown");
}
