//! Records of the metadata log and of the coordinators' topics: those that Kafka wrote, and ours
//! of the kinds that its directories here lack.

use std::collections::BTreeMap;
use std::fs;

use bytes::Bytes;
use uringlog::broker::control::metadata_log::{Replay, State};
use uringlog::broker::metadata::image::Image;
use uringlog::coordinator::share::merge;
use uringlog::coordinator::transactions::Record;
use uringlog::format::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use uringlog::format::batch::{Codec, HEADER_BYTES};
use uringlog::format::consumer_protocol::{self, Assignment, Subscription};
use uringlog::format::group_records::{
    ClassicMember, CommittedOffset, CurrentAssignment, GroupMetadata, Key, ModernMember,
    RegularExpression, TargetEpoch, TopicPartitions,
};
use uringlog::format::kraft::MetadataRecord;
use uringlog::format::kraft_users::{QuotaRecord, QuotaValue};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::format::schema;
use uringlog::format::share_records::ShareRecord;
use uringlog::format::share_state::{StateBatch, StoredState};
use uringlog::security::scram::Scram;
use uringlog::units::{LeaderEpoch, Offset, Timestamp};
use uringlog::{RecordsIter, TopicId};

use super::mutate;
use super::records::{self, THEN};
use super::runner::{PARSER_HEAP, Target};
use crate::archives::Archive;
use crate::counting;

type Sample = (Vec<u8>, fn(&[u8]) -> bool);

/// A valid value, and a parser that writes again what it has read, as a coordinator may.
macro_rules! sample {
    ($kind:ty, $valid:expr) => {
        ($valid, |bytes| <$kind>::decode(bytes).map(|record| record.encode()).is_ok())
    };
}

#[test]
fn kraft_records() {
    let _alone = counting::alone();
    let kafkas = written("whole-dir", "dir/__cluster_metadata-0").into_iter().map(|pair| pair.1);
    let mut image = Image::default();
    let mut by_kind = BTreeMap::new();
    for value in kafkas.chain(users_records().iter().map(MetadataRecord::encode)) {
        by_kind.insert((value[1], value.len() / 16), (value.clone(), image.clone()));
        image.apply(&MetadataRecord::decode(&value).expect("valid")).expect("in its order");
    }
    let samples = Vec::from_iter(by_kind.into_values());
    Target { name: "kraft_records", slice: 20_000, long: 12_000_000, heap: PARSER_HEAP }.run(
        |case| {
            let (valid, before) = case.dice.among(&samples);
            let mut image = before.clone();
            let dumps = case.dice.one_in(10);
            case.mutants(valid, mutate::bytes, |bytes| {
                if let (true, [_, kind, version, fields @ ..]) = (dumps, bytes) {
                    let schema = schema::METADATA.values.get(&i16::from(*kind));
                    let value =
                        schema.and_then(|schema| schema.decode(i16::from(*version), fields).ok());
                    return value.map(|decoded| decoded.to_json()).is_some();
                }
                MetadataRecord::decode(bytes).is_ok_and(|record| image.apply(&record).is_ok())
            });
        },
    );
}

/// What a controller sends, through the replay of a cluster and into a snapshot.
#[test]
fn cluster_records() {
    let _alone = counting::alone();
    let path =
        "tests/data/samples/metadata-4.4.0/data/__cluster_metadata-0/00000000000000000000.log";
    let log = fs::read(path).expect("readable");
    let kafkas = records::split(&log).flat_map(|(header, bytes)| {
        let all = RecordsIter::new(&header, &bytes[HEADER_BYTES..]).flatten();
        Vec::from_iter(all.map(|record| {
            (record.key.map(<[u8]>::to_vec), record.value.unwrap_or_default().to_vec())
        }))
    });
    // A token, its removal, a config of an unknown type, ClearElr and UnregisterBroker.
    let others = [
        [&b"\x01\x0a\x00\x02o\x02r\x02\x02n"[..], &[0; 24], b"\x02t\x00"].concat(),
        b"\x01\x1a\x00\x02t\x00".to_vec(),
        b"\x01\x04\x00\x40\x02r\x02n\x02v\x00".to_vec(),
        b"\x01\x1c\x00\x01\x00".to_vec(),
        [&[1, 1, 0, 0, 0, 0, 2][..], &[0; 9]].concat(),
    ];
    let mut state = Replay::of_cluster().state;
    let mut by_kind = BTreeMap::new();
    for (key, value) in kafkas.chain(others.map(|value| (None, value))) {
        let sample = (key.clone(), value.clone(), state.clone());
        by_kind.insert((key.clone(), value[1], value.len() / 16), sample);
        // The end of a transaction is refused, since each record gets a replay of its own.
        state = after(state.clone(), key.as_deref(), &value).unwrap_or(state);
    }
    assert_eq!(state.image.brokers().count(), 1);
    let samples = Vec::from_iter(by_kind.into_values());
    Target { name: "cluster_records", slice: 6_000, long: 3_000_000, heap: PARSER_HEAP }.run(
        |case| {
            let (key, valid, before) = case.dice.among(&samples);
            case.mutants(valid, mutate::bytes, |bytes| {
                after(before.clone(), key.as_deref(), bytes).map(|image| image.snapshot()).is_some()
            });
        },
    );
}

/// The state after one more record, which is a control record if it has a key.
fn after(state: State, key: Option<&[u8]>, value: &[u8]) -> Option<State> {
    let mut builder = BatchBuilder::new(Codec::None);
    if key.is_some() {
        builder = builder.control();
    }
    builder.push(&NewRecord { key, ..NewRecord::value(Timestamp(0), value) });
    let mut batch = builder.build();
    batch.assign(Offset(0), LeaderEpoch(1));
    let mut replay = Replay::of_cluster();
    replay.state = state;
    replay.take(&batch).ok().map(|()| replay.state)
}

#[test]
fn coordinator_records() {
    let _alone = counting::alone();
    let mut samples = consumer_records();
    for (key, value) in written("whole-dir", "dir/__consumer_offsets-0") {
        samples.push(match Key::decode(&key).expect("valid") {
            Key::Group(_) => sample!(GroupMetadata, value),
            _ => sample!(CommittedOffset, value),
        });
        samples.push(sample!(Key, key));
    }
    for (_, value) in written("transactions", "dir-2-stopped/__transaction_state-0") {
        samples.push((value, |bytes| {
            Record::decode(Some(b"\0\0\0\x01t"), Some(bytes)).map(|record| record.encode()).is_ok()
        }));
    }
    samples.push(share_update());
    assert!(samples.iter().all(|(valid, parse)| parse(valid)));
    Target { name: "coordinator_records", slice: 20_000, long: 12_000_000, heap: PARSER_HEAP }.run(
        |case| {
            let (valid, parse) = case.dice.among(&samples);
            case.mutants(valid, mutate::bytes, parse);
        },
    );
}

fn share_update() -> Sample {
    let batches =
        [5..=9, 7..=20].into_iter().filter_map(|offsets| StateBatch::from_wire(offsets, 2, 1));
    let change = StoredState { done_count: 3, batches: batches.collect(), ..StoredState::UNKNOWN };
    let valid = ShareRecord::Update { epoch: 1, change }.encode_value().expect("it has a value");
    (valid, |value| {
        let decoded = ShareRecord::decode(b"\0\x01\0\x01gsixteen bytes id\0\0\0\0", Some(value));
        let Ok(Some((_, ShareRecord::Update { epoch, mut change }))) = decoded else {
            return false;
        };
        let repeated = change.clone();
        merge(&mut change, &repeated);
        ShareRecord::Update { epoch, change }.encode_value().is_some()
    })
}

/// Keys and values in a partition of one of Kafka's directories.
fn written(archive: &str, folder: &str) -> Vec<(Vec<u8>, Vec<u8>)> {
    let case =
        Archive::all().into_iter().find(|known| known.name == archive).expect("there").unpack();
    let log = fs::read(case.path().join(format!("{folder}/{:020}.log", 0))).expect("readable");
    let batches = records::split(&log).filter(|batch| !batch.0.is_control());
    let all =
        batches.flat_map(|batch| RecordsIter::new(&batch.0, &batch.1[HEADER_BYTES..])).flatten();
    all.filter_map(|record| Some((record.key.unwrap_or_default().to_vec(), record.value?.to_vec())))
        .collect()
}

fn users_records() -> [MetadataRecord; 5] {
    let acl = Acl {
        resource_type: ResourceType::Topic,
        name: "é".into(),
        pattern: PatternType::Prefixed,
        principal: "User:a".into(),
        host: "*".into(),
        operation: Operation::Read,
        permission: Permission::Allow,
    };
    let entity = [("user".into(), Some("a".into())), ("client-id".into(), None)].into();
    let quota =
        QuotaRecord { entity, key: "producer_byte_rate".into(), value: Some(QuotaValue(9.0)) };
    [
        MetadataRecord::Acl { id: [1; 16], acl },
        MetadataRecord::RemoveAcl { id: [1; 16] },
        MetadataRecord::ClientQuota(quota),
        MetadataRecord::UserScramCredential(Scram::Sha256.credential("a", "b", vec![1])),
        MetadataRecord::RemoveUserScramCredential { user: "a".into(), mechanism: 1 },
    ]
}

fn consumer_records() -> Vec<Sample> {
    let topics = vec!["a".to_owned()];
    let owned = [("a".to_owned(), vec![0, 1])];
    let protocols = vec![("range".into(), Bytes::from_static(b"metadata"))];
    let member = ModernMember {
        instance: Some("i".into()),
        rack: None,
        client_id: "c".into(),
        client_host: "h".into(),
        topics: topics.clone(),
        regex: Some("a.*".into()),
        rebalance_timeout_ms: 5,
        assignor: None,
        classic: Some(ClassicMember { session_timeout_ms: 5, protocols }),
    };
    let some = || {
        vec![TopicPartitions { topic_id: TopicId([1; 16]), partitions: vec![0], epochs: vec![2] }]
    };
    let current = CurrentAssignment {
        epoch: 2,
        previous_epoch: 1,
        state: 1,
        assigned: some(),
        revoking: some(),
    };
    vec![
        (consumer_protocol::encode_subscription(&topics, &owned, 1), |bytes| {
            Subscription::decode(bytes).is_ok()
        }),
        (consumer_protocol::encode_assignment(1, &owned), |bytes| {
            Assignment::decode(bytes).is_ok()
        }),
        sample!(Key, Key::Member("g".into(), "m".into()).encode()),
        sample!(ModernMember, member.encode()),
        sample!(CurrentAssignment, current.encode()),
        sample!(TargetEpoch, TargetEpoch { epoch: 1, timestamp: THEN }.encode()),
        sample!(
            RegularExpression,
            RegularExpression { topics, version: 1, timestamp: THEN }.encode()
        ),
    ]
}
