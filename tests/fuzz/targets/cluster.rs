//! What controllers and leaders answer.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as kafka;
use kafka_protocol::protocol::Encodable;
use uringlog::broker::cluster::observer::Applier;
use uringlog::format::kraft_snapshot::SnapshotId;
use uringlog::replica::observer::{Action, Observer, ObserverResponse, Piece, Settings};
use uringlog::units::{LeaderEpoch, Offset, Position};
use uringlog::wire::cluster::{self, Call};
use uringlog::wire::versions::api::READ_SHARE_GROUP_STATE;

use super::mutate;
use super::runner::{PARSER_HEAP, Target};
use crate::counting;

/// A valid response, and whether a changed copy is accepted.
type Sample = (Vec<u8>, fn(&[u8]) -> bool);

fn encoded(response: &impl Encodable, version: i16) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    response.encode(&mut bytes, version).expect("a valid answer");
    bytes.to_vec()
}

fn reads<C: Call>(bytes: &[u8]) -> bool {
    cluster::decode::<C>(BytesMut::from(bytes), C::API.max).is_ok()
}

fn sample<C: Call>(response: &impl Encodable, version: i16) -> Sample {
    (encoded(response, version), reads::<C>)
}

fn two<T: Default + Clone>() -> Vec<T> {
    vec![T::default(); 2]
}

fn enveloped(response: &impl Encodable, version: i16) -> kafka::EnvelopeResponse {
    let with_header = [&[0; 5][..], &encoded(response, version)].concat();
    kafka::EnvelopeResponse::default().with_response_data(Some(with_header.into()))
}

fn fetched() -> kafka::FetchResponse {
    use kafka::fetch_response::*;
    let partition = PartitionData::default()
        .with_aborted_transactions(Some(two()))
        .with_records(Some(Bytes::from_static(b"batches")))
        .with_diverging_epoch(EpochEndOffset::default().with_epoch(1).with_end_offset(2))
        .with_current_leader(LeaderIdAndEpoch::default().with_leader_epoch(3))
        .with_snapshot_id(SnapshotId::default().with_epoch(4).with_end_offset(5));
    let topic = FetchableTopicResponse::default().with_partitions(vec![partition; 2]);
    kafka::FetchResponse::default().with_responses(vec![topic; 2]).with_node_endpoints(two())
}

/// Those that name one topic with one partition.
fn of_one_partition() -> [Sample; 3] {
    let piece = kafka::fetch_snapshot_response::TopicSnapshot::default();
    let piece = piece.with_partitions(vec![Default::default()]);
    let piece = kafka::FetchSnapshotResponse::default().with_topics(vec![piece]);
    let listed = kafka::list_offsets_response::ListOffsetsTopicResponse::default();
    let listed = listed.with_partitions(vec![Default::default()]);
    let listed = kafka::ListOffsetsResponse::default().with_topics(vec![listed]);
    let voters = kafka::describe_quorum_response::PartitionData::default();
    let voters = vec![voters.with_current_voters(two()).with_observers(two())];
    let voters = kafka::describe_quorum_response::TopicData::default().with_partitions(voters);
    let voters = kafka::DescribeQuorumResponse::default().with_topics(vec![voters]);
    [
        sample::<cluster::FetchSnapshot<'_>>(&piece.with_node_endpoints(two()), 1),
        sample::<cluster::ReplicaListOffsets<'_>>(&listed, 10),
        sample::<cluster::DescribeVoters>(&voters, 0),
    ]
}

fn altered_partitions() -> kafka::AlterPartitionResponse {
    use kafka::alter_partition_response::{PartitionData, TopicData};
    let partitions = vec![PartitionData::default().with_isr(two()); 2];
    let topics = vec![TopicData::default().with_partitions(partitions); 2];
    kafka::AlterPartitionResponse::default().with_topics(topics)
}

fn of_transactions() -> [Sample; 2] {
    use kafka::add_partitions_to_txn_response::*;
    use kafka::write_txn_markers_response::*;
    let marked = vec![WritableTxnMarkerTopicResult::default().with_partitions(two()); 2];
    let marked = vec![WritableTxnMarkerResult::default().with_topics(marked); 2];
    let marked = WriteTxnMarkersResponse::default().with_markers(marked);
    let added = vec![AddPartitionsToTxnTopicResult::default().with_results_by_partition(two()); 2];
    let added = vec![AddPartitionsToTxnResult::default().with_topic_results(added); 2];
    let added = AddPartitionsToTxnResponse::default().with_results_by_transaction(added);
    [
        sample::<cluster::TxnRequest<'_, cluster::MarkerEntry>>(&marked, 1),
        sample::<cluster::TxnRequest<'_, cluster::AdditionEntry>>(&added, 5),
    ]
}

fn share_states() -> kafka::ReadShareGroupStateResponse {
    use kafka::read_share_group_state_response::*;
    let partitions = vec![PartitionResult::default().with_state_batches(two()); 2];
    let topics = vec![ReadStateResult::default().with_partitions(partitions); 2];
    ReadShareGroupStateResponse::default().with_results(topics)
}

fn samples() -> Vec<Sample> {
    use kafka::assign_replicas_to_dirs_response::{DirectoryData, TopicData};
    let assigned = vec![TopicData::default().with_partitions(two()); 2];
    let assigned = vec![DirectoryData::default().with_topics(assigned); 2];
    let assigned = kafka::AssignReplicasToDirsResponse::default().with_directories(assigned);
    let created = kafka::create_topics_response::CreatableTopicResult::default();
    let created = vec![created.with_configs(Some(two())); 2];
    let created = kafka::CreateTopicsResponse::default().with_topics(created);
    let registered = kafka::BrokerRegistrationResponse::default().with_broker_epoch(7);
    let block = kafka::AllocateProducerIdsResponse::default().with_producer_id_len(1_000);
    let described = kafka::DescribeClusterResponse::default().with_brokers(two());
    let altered = kafka::AlterConfigsResponse::default().with_responses(two());
    let quorum = kafka::DescribeQuorumResponse::default();
    let mut samples = vec![
        sample::<cluster::ReplicaFetch<'_>>(&fetched(), 18),
        sample::<cluster::BrokerRegistration>(&registered, 4),
        sample::<cluster::BrokerHeartbeat>(&kafka::BrokerHeartbeatResponse::default(), 1),
        sample::<cluster::AllocateProducerIds>(&block, 0),
        sample::<cluster::AssignReplicasToDirs<'_>>(&assigned, 0),
        sample::<cluster::AlterPartition<'_>>(&altered_partitions(), 3),
        sample::<cluster::DescribeControllers>(&described, 2),
        sample::<cluster::CreateTopics<'_>>(&created, 7),
        sample::<cluster::OnBehalf<'_>>(&enveloped(&created, 7), 0),
        sample::<cluster::Envelope<'_>>(&enveloped(&created, 7), 0),
        sample::<cluster::DescribeVotersAs<'_>>(&enveloped(&quorum, 0), 0),
        sample::<cluster::AlterConfigs<'_>>(&enveloped(&altered, 2), 0),
        sample::<cluster::StateCall<'_, READ_SHARE_GROUP_STATE>>(&share_states(), 0),
    ];
    samples.extend(of_one_partition());
    samples.extend(of_transactions());
    samples
}

#[test]
fn cluster_answers() {
    let _alone = counting::alone();
    let samples = samples();
    for (place, (valid, read)) in samples.iter().enumerate() {
        assert!(read(valid), "sample {place} is refused");
    }
    let target =
        Target { name: "cluster_answers", slice: 20_000, long: 4_000_000, heap: PARSER_HEAP };
    target.run(|case| {
        let (valid, read) = case.dice.among(&samples);
        case.mutants(valid, mutate::bytes, read);
    });
}

/// Gives the responses to an observer that knows the leader; whether the last one is applied.
fn observes(responses: Vec<ObserverResponse>) -> bool {
    let mut observer = Observer::new(Settings { backoff_ms: 1, fetch_timeout_ms: 1 });
    let mut applier = Applier::default();
    let mut is_applied = false;
    let named =
        ObserverResponse::NotLeader { epoch: LeaderEpoch(100), leader: Some(String::new()) };
    for response in [named].into_iter().chain(responses) {
        let number = observer.request(&[], 0).number;
        for action in observer.answered(number, response, 0) {
            is_applied = match action {
                Action::Apply(batch) => applier.apply(&batch).is_ok(),
                Action::Load(id, snapshot) => Applier::default().replaced_by(id, snapshot).is_ok(),
                _ => continue,
            };
            if !is_applied {
                return false;
            }
        }
    }
    is_applied
}

/// So that changes get past the checksums.
fn mend_checksums(mut bytes: &mut [u8]) {
    while let Ok(header) = uringlog::format::batch::BatchHeader::decode(bytes) {
        let Some((batch, rest)) = bytes.split_at_mut_checked(header.size.0 as usize) else {
            return;
        };
        let crc = crc32c::crc32c(&batch[21..]);
        batch[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes = rest;
    }
}

#[test]
fn observed_metadata() {
    let _alone = counting::alone();
    let top = std::path::Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = top.join("tests/data/samples/metadata-4.4.0/data/__cluster_metadata-0");
    let read = |name: String| std::fs::read(folder.join(name)).expect("the sample is there");
    let names = std::fs::read_dir(&folder).expect("the sample is there").flatten();
    let id = names.filter_map(|entry| SnapshotId::parse(entry.file_name().to_str()?)).max();
    let id = id.expect("the sample has a snapshot");
    let log = read(format!("{:020}.log", 0));
    let snapshot = read(id.to_string());
    let of_log = |bytes: &[u8]| {
        let high_watermark = Some(Offset::MAX);
        observes(vec![ObserverResponse::Records { records: bytes.into(), high_watermark }])
    };
    let of_snapshot = |bytes: &[u8]| {
        let size = bytes.len() as u64;
        let piece = Piece { id, size, position: Position(0), bytes: bytes.into() };
        observes(vec![ObserverResponse::Snapshot(id), ObserverResponse::Piece(piece)])
    };
    assert!(of_log(&log) && of_snapshot(&snapshot));
    // A batch whose codec is changed may be unpacked to 8 MiB.
    Target { name: "observed_metadata", slice: 600, long: 200_000, heap: 32 << 20 }.run(|case| {
        let change = |dice: &mut _, bytes: &mut Vec<u8>| {
            mutate::bytes(dice, bytes);
            mend_checksums(bytes);
        };
        case.mutants(&log, change, of_log);
        case.mutants(&snapshot, change, of_snapshot);
    });
}
