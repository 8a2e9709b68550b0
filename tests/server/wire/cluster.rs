//! A broker's requests against `kafka-protocol`, and its search for the active controller.

use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::{self as kafka, ApiKey, fetch_response};
use kafka_protocol::protocol::{Decodable, Encodable};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local};
use uringlog::client::{
    ConnectionOptions, ControllerClient, ControllerFault, Controllers, Peer, Security,
};
use uringlog::format::properties::DirectoryId;
use uringlog::units::{BrokerId, LeaderEpoch, Offset, PartitionId, TopicId};
use uringlog::wire::cluster::{self, AllocateProducerIds, Call, ReplicaFetch, WantedPartition};
use uringlog::wire::write::Writer;

use crate::support::wait::PATIENCE;

const ALLOCATE: AllocateProducerIds = AllocateProducerIds { broker: BrokerId(4), broker_epoch: 9 };

/// The request as the crate reads it.
fn read_back<M: Decodable>(call: &impl Call, version: i16) -> M {
    let mut writer = Writer::new(true, 0);
    call.encode(&mut writer, version);
    let mut bytes = writer.into_bytes().freeze();
    let message = M::decode(&mut bytes, version).expect("the crate reads it");
    assert!(bytes.is_empty(), "{} bytes are left", bytes.len());
    message
}

fn encoded(message: &impl Encodable, version: i16) -> BytesMut {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).expect("a valid message");
    bytes
}

#[test]
fn a_fetch_has_the_fields_of_its_version() {
    let wanted = |topic, partition| WantedPartition {
        topic: TopicId([topic; 16]),
        partition: PartitionId(partition),
        offset: Offset(70),
        directory: Some(DirectoryId([5; 16])),
        high_watermark: Some(60),
        ..WantedPartition::METADATA
    };
    for (level, version) in [(12, 15), (19, 16), (26, 17), (27, 18)] {
        let fetch = ReplicaFetch {
            metadata_version: Some(level),
            cluster_id: Some("id"),
            replica: BrokerId(4),
            broker_epoch: 9,
            partitions: &[wanted(1, 0), wanted(1, 1), wanted(2, 0), wanted(1, 2)],
            forgotten: &[(TopicId([3; 16]), PartitionId(6)), (TopicId([3; 16]), PartitionId(7))],
            ..ReplicaFetch::WHO_IS_ACTIVE
        };
        assert_eq!(fetch.version_max(), version);
        let read: kafka::FetchRequest = read_back(&fetch, version);
        assert_eq!(
            Vec::from_iter(read.topics.iter().map(|topic| topic.partitions.len())),
            [2, 1, 1]
        );
        assert_eq!(read.forgotten_topics_data[0].partitions, [6, 7]);
        assert_eq!((read.replica_state.replica_id.0, read.replica_state.replica_epoch), (4, 9));
        assert_eq!(read.cluster_id.as_deref(), Some("id"));
        let first = &read.topics[0].partitions[0];
        assert_eq!((first.fetch_offset, first.high_watermark == 60), (70, version == 18));
        assert_eq!(first.replica_directory_id.is_nil(), version < 17);
    }
}

/// A client's request may have only a thousand tagged fields.
#[test]
fn every_partition_of_a_large_answer_may_diverge() {
    let end = fetch_response::EpochEndOffset::default().with_epoch(3).with_end_offset(40);
    let partition = fetch_response::PartitionData::default().with_diverging_epoch(end);
    let topic = fetch_response::FetchableTopicResponse::default();
    let topics = vec![topic.with_partitions(vec![partition; 5_000])];
    let body = encoded(&kafka::FetchResponse::default().with_responses(topics), 18);
    let read = cluster::decode::<ReplicaFetch<'_>>(body, 18).expect("it is valid");
    assert_eq!(read.partitions[4_999].diverging, Some((LeaderEpoch(3), Offset(40))));
}

#[test]
fn an_envelope_names_the_client_as_kafka_does() {
    let address = Ipv4Addr::new(10, 0, 0, 7).to_ipv6_mapped().into();
    let origin = cluster::Origin { principal_type: "User", principal_name: "al", address };
    let read: kafka::EnvelopeRequest = read_back(&cluster::Envelope { request: b"r", origin }, 0);
    assert_eq!(read.request_principal.as_deref(), Some(&b"\0\0\x05User\x03al\0\0"[..]));
    assert_eq!(read.client_host_address, [10, 0, 0, 7][..]);
}

/// A node on a loopback port, whose behaviour a test can change.
struct Node {
    address: String,
    /// The APIs that it advertises, with their highest versions.
    apis: RefCell<Vec<(ApiKey, i16)>>,
    /// The epoch and the port of the controller that it takes for active.
    active: Cell<(i32, u16)>,
    port: u16,
    is_paused: Cell<bool>,
    is_of_other_cluster: Cell<bool>,
    /// Bytes of records in its responses to Fetch.
    records: Cell<usize>,
    connections: Cell<u32>,
}

impl Node {
    /// It takes itself for active.
    async fn start() -> Rc<Node> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("it is bound").port();
        let apis = vec![
            (ApiKey::Fetch, 18),
            (ApiKey::FetchSnapshot, 1),
            (ApiKey::BrokerHeartbeat, 2),
            (ApiKey::AllocateProducerIds, 0),
            (ApiKey::BrokerRegistration, 4),
        ];
        let node = Rc::new(Node {
            address: format!("127.0.0.1:{port}"),
            apis: RefCell::new(apis),
            active: Cell::new((1, port)),
            port,
            is_paused: Cell::new(false),
            is_of_other_cluster: Cell::new(false),
            records: Cell::new(0),
            connections: Cell::new(0),
        });
        let served = node.clone();
        spawn_local(async move {
            while let Ok((stream, _)) = listener.accept().await {
                spawn_local(served.clone().serve(stream));
            }
        });
        node
    }

    async fn serve(self: Rc<Node>, mut stream: TcpStream) {
        self.connections.set(self.connections.get() + 1);
        while let Ok(size) = stream.read_u32().await {
            let mut request = vec![0; size as usize];
            stream.read_exact(&mut request).await.expect("a whole request");
            let body = self.respond(request.as_slice().get_i16());
            let size = (4 + body.len() as u32).to_be_bytes();
            let frame = [&size[..], &request[4..8], &body[..]].concat();
            if !self.is_paused.get() && stream.write_all(&frame).await.is_err() {
                break;
            }
        }
        self.connections.set(self.connections.get() - 1);
    }

    /// What follows the correlation id.
    fn respond(&self, key: i16) -> Vec<u8> {
        let (epoch, active) = self.active.get();
        let flexible = |body: BytesMut| [&[0][..], &body[..]].concat();
        match ApiKey::try_from(key).expect("an API of Kafka") {
            ApiKey::ApiVersions => {
                let range = |(key, max): &(ApiKey, i16)| {
                    let range = kafka::api_versions_response::ApiVersion::default();
                    range.with_api_key(*key as i16).with_max_version(*max)
                };
                let apis = self.apis.borrow().iter().map(range).collect();
                encoded(&kafka::ApiVersionsResponse::default().with_api_keys(apis), 0).to_vec()
            }
            ApiKey::Fetch if self.is_of_other_cluster.get() => {
                flexible(encoded(&kafka::FetchResponse::default().with_error_code(104), 18))
            }
            ApiKey::Fetch => flexible(encoded(&naming(epoch, active, self.records.get()), 18)),
            _ => {
                let response = kafka::AllocateProducerIdsResponse::default()
                    .with_error_code(if active == self.port { 0 } else { 41 })
                    .with_producer_id_start(i64::from(self.port).into())
                    .with_producer_id_len(1);
                flexible(encoded(&response, 0))
            }
        }
    }

    async fn assert_responses(&self, client: &mut ControllerClient) {
        let block = client.call(&ALLOCATE, PATIENCE).await.expect("one is active");
        assert_eq!(block.map(|block| block.start), Ok(self.port.into()));
    }
}

fn naming(epoch: i32, port: u16, records: usize) -> kafka::FetchResponse {
    let id = kafka::BrokerId(port.into());
    let leader = fetch_response::LeaderIdAndEpoch::default();
    let partition = fetch_response::PartitionData::default()
        .with_current_leader(leader.with_leader_id(id).with_leader_epoch(epoch))
        .with_records(Some(Bytes::from_iter((0..records).map(|index| (index % 251) as u8))));
    let topic = fetch_response::FetchableTopicResponse::default().with_partitions(vec![partition]);
    let node = fetch_response::NodeEndpoint::default().with_node_id(id);
    let node = node.with_host("127.0.0.1".into()).with_port(port.into());
    kafka::FetchResponse::default().with_responses(vec![topic]).with_node_endpoints(vec![node])
}

fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        tokio::time::timeout(PATIENCE, test).await.expect("no test takes that long");
    });
}

fn client(nodes: &[&Rc<Node>], request_timeout: Duration) -> ControllerClient {
    let addresses = nodes.iter().map(|node| node.address.clone()).collect();
    let controllers =
        Controllers::new(addresses, Security::default(), BrokerId(4), request_timeout);
    ControllerClient::new(Arc::new(controllers))
}

#[test]
fn a_controller_of_another_cluster_gets_no_request() {
    run(async {
        let foreign = Node::start().await;
        let own = Node::start().await;
        foreign.is_of_other_cluster.set(true);
        let addresses = vec![foreign.address.clone(), own.address.clone()];
        let controllers = Controllers::new(addresses, Security::default(), BrokerId(4), PATIENCE);
        controllers.note_cluster_id("ours");
        own.assert_responses(&mut ControllerClient::new(Arc::new(controllers))).await;
    });
}

#[test]
fn the_active_controller_is_found_through_a_standby_and_after_a_failover() {
    run(async {
        let standby = Node::start().await;
        let first = Node::start().await;
        let second = Node::start().await;
        standby.active.set((1, first.port));
        let mut client = client(&[&standby], PATIENCE);
        first.assert_responses(&mut client).await;
        first.active.set((2, second.port));
        second.assert_responses(&mut client).await;
    });
}

#[test]
fn calls_with_short_limits_get_past_a_paused_controller_and_close_its_connection() {
    run(async {
        let first = Node::start().await;
        let second = Node::start().await;
        let mut client = client(&[&first, &second], 10 * PATIENCE);
        first.assert_responses(&mut client).await;
        first.is_paused.set(true);
        second.active.set((2, second.port));
        let error = client.call(&ALLOCATE, Duration::from_millis(20)).await.expect_err("paused");
        assert_eq!((error.fault, error.is_permanent()), (ControllerFault::Unreachable, false));
        second.assert_responses(&mut client).await;
        while 0 < first.connections.get() {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn a_broker_and_an_old_controller_are_named_as_such() {
    run(async {
        for (api, words) in [
            ((ApiKey::Produce, 13), "is a broker, not a controller"),
            ((ApiKey::BrokerRegistration, 3), "BrokerRegistration 4, only up to 3: it is too old"),
        ] {
            let node = Node::start().await;
            node.apis.borrow_mut()[4] = api;
            let outcome = client(&[&node], PATIENCE).call(&ALLOCATE, 10 * PATIENCE).await;
            let error = outcome.expect_err("it is of no use");
            assert!(error.is_permanent() && error.to_string().contains(words), "{error}");
        }
    });
}

#[test]
fn answers_share_a_buffer_unless_one_is_kept() {
    run(async {
        let node = Node::start().await;
        let options = ConnectionOptions::default();
        let peer = Peer::open(&node.address, &options, &Security::default()).await.expect("open");
        let fetch = async |length: usize| {
            node.records.set(length);
            let response = peer.call(&ReplicaFetch::WHO_IS_ACTIVE, PATIENCE).await;
            let records = response.expect("it answers").partitions.remove(0).records;
            assert!(records.iter().copied().eq((0..length).map(|index| (index % 251) as u8)));
            records
        };
        for length in [0, 65_400, 65_536, 300_000, 100] {
            fetch(length).await;
        }
        let place = fetch(200_000).await.as_ptr();
        let kept = fetch(200_000).await;
        assert_eq!(kept.as_ptr(), place);
        assert_ne!(fetch(200_000).await.as_ptr(), place);
    });
}
