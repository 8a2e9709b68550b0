use proptest::prelude::*;

use super::*;
use crate::format::properties::DirectoryId;
use crate::units::{LeaderEpoch, PartitionId};

#[test]
fn bytes_are_kafkas() {
    assert_eq!(MetadataRecord::NoOp.encode(), [1, 20, 0, 0]);
    let feature = MetadataRecord::FeatureLevel { name: "group.version".into(), level: 1 };
    assert_eq!(feature.encode(), b"\x01\x0c\x00\x0egroup.version\x00\x01\x00");
    let config = MetadataRecord::Config {
        resource: ConfigResource::Broker(String::new()),
        name: "min.insync.replicas".into(),
        value: Some("1".into()),
    };
    assert_eq!(config.encode(), b"\x01\x04\x00\x04\x01\x14min.insync.replicas\x021\x00");
}

#[test]
fn what_is_not_known_is_an_error() {
    let unknown = |kind, version| Err(KraftError::Unknown { kind, version });
    assert_eq!(MetadataRecord::decode(&[1, 10, 0, 0]), unknown(10, 0));
    assert_eq!(MetadataRecord::decode(&[1, 20, 1, 0]), unknown(20, 1));
    assert_eq!(MetadataRecord::decode(&[1, 3, 3, 0]), unknown(3, 3));
    assert_eq!(MetadataRecord::decode(&[2, 20, 0, 0]), Err(KraftError::Frame(2)));
    let surplus = Err(KraftError::Compact(CompactError::Surplus(1)));
    assert_eq!(MetadataRecord::decode(&[1, 20, 0, 0, 0]), surplus);
    assert_eq!(MetadataRecord::decode(&[1, 4, 0, 9, 1, 1, 0, 0]), { Err(KraftError::Resource(9)) });
}

#[test]
fn an_acl_is_read_whole_or_not_at_all() {
    let bytes = [&[1, 18, 0][..], &[7; 16], b"\x02\x02t\x04\x07User:a\x02*\x03\x02\x00"].concat();
    let record = MetadataRecord::decode(&bytes).expect("an ACL");
    assert_eq!(record.encode(), bytes);
    let MetadataRecord::Acl { id, acl } = record else { panic!("{record:?}") };
    let shown = "StandardAcl[resourceType=TOPIC, resourceName=t, patternType=PREFIXED, \
                 principal=User:a, host=*, operation=READ, permissionType=DENY]";
    assert_eq!(acl.to_string(), shown);
    assert_eq!(
        MetadataRecord::RemoveAcl { id }.encode(),
        [&[1, 19, 0][..], &[7; 16], &[0]].concat()
    );
    for code_at in [19, 22, 32, 33] {
        let mut newer = bytes.clone();
        newer[code_at] = 99;
        assert!(matches!(MetadataRecord::decode(&newer), Err(KraftError::Acl(_))));
    }
}

fn brokers() -> impl Strategy<Value = Vec<BrokerId>> {
    prop::collection::vec(any::<i32>().prop_map(BrokerId), 0..5)
}

fn partition() -> impl Strategy<Value = MetadataRecord> {
    let sets = (brokers(), brokers(), brokers(), brokers());
    let tagged = (any::<i8>(), prop::option::of(brokers()), prop::option::of(brokers()));
    let directories = prop::collection::vec(any::<[u8; 16]>().prop_map(DirectoryId), 0..3);
    let numbers = (0..=i32::MAX.unsigned_abs(), any::<i32>(), any::<i32>(), any::<i32>());
    (numbers, any::<[u8; 16]>(), sets, directories, tagged).prop_map(
        |(numbers, topic_id, sets, directories, tagged)| {
            let (partition, leader, leader_epoch, partition_epoch) = numbers;
            let (replicas, isr, removing, adding) = sets;
            let (recovery_state, eligible, last_known_eligible) = tagged;
            MetadataRecord::Partition(PartitionRecord {
                partition: PartitionId(partition),
                topic_id: TopicId(topic_id),
                replicas,
                isr,
                removing,
                adding,
                leader: BrokerId(leader),
                recovery_state,
                leader_epoch: LeaderEpoch(leader_epoch),
                partition_epoch,
                directories,
                eligible,
                last_known_eligible,
            })
        },
    )
}

fn change() -> impl Strategy<Value = PartitionChange> {
    let sets = prop::array::uniform6(prop::option::of(brokers()));
    let directories = prop::collection::vec(any::<[u8; 16]>().prop_map(DirectoryId), 0..3);
    let numbers = (0..=i32::MAX.unsigned_abs(), prop::option::of(-1..9), prop::option::of(0_i8..2));
    (numbers, any::<[u8; 16]>(), sets, prop::option::of(directories)).prop_map(
        |((partition, leader, recovery_state), topic_id, sets, directories)| {
            let [isr, replicas, removing, adding, eligible, last_known_eligible] = sets;
            PartitionChange {
                partition: PartitionId(partition),
                topic_id: TopicId(topic_id),
                leader: leader.map(BrokerId),
                isr,
                replicas,
                removing,
                adding,
                recovery_state,
                eligible,
                last_known_eligible,
                directories,
            }
        },
    )
}

fn record() -> impl Strategy<Value = MetadataRecord> {
    let topic = || "[a-z_-]{1,30}".prop_map(|name| TopicName::new(&name).expect("valid"));
    let id = || any::<[u8; 16]>().prop_map(TopicId);
    let resource = prop_oneof![
        topic().prop_map(ConfigResource::Topic),
        "[0-9]{0,3}".prop_map(ConfigResource::Broker),
        "[a-z]{0,9}".prop_map(ConfigResource::ClientMetrics),
        ".{0,9}".prop_map(ConfigResource::Group),
    ];
    prop_oneof![
        (topic(), id()).prop_map(|(name, topic_id)| MetadataRecord::Topic { name, topic_id }),
        partition(),
        (resource, ".{0,20}", prop::option::of(".{0,200}"))
            .prop_map(|(resource, name, value)| MetadataRecord::Config { resource, name, value }),
        id().prop_map(|topic_id| MetadataRecord::RemoveTopic { topic_id }),
        (".{0,20}", any::<i16>())
            .prop_map(|(name, level)| MetadataRecord::FeatureLevel { name, level }),
        (any::<i32>(), any::<i64>(), any::<i64>()).prop_map(|(broker, broker_epoch, next)| {
            let broker = BrokerId(broker);
            let next = ProducerId(next);
            MetadataRecord::ProducerIds { broker, broker_epoch, next }
        }),
        change().prop_map(MetadataRecord::PartitionChange),
        quota().prop_map(MetadataRecord::ClientQuota),
        scram().prop_map(MetadataRecord::UserScramCredential),
        (".{0,20}", any::<i8>()).prop_map(|(user, mechanism)| {
            MetadataRecord::RemoveUserScramCredential { user, mechanism }
        }),
        Just(MetadataRecord::NoOp),
        Just(MetadataRecord::Begin),
        Just(MetadataRecord::End),
        Just(MetadataRecord::Abort),
    ]
}

fn quota() -> impl Strategy<Value = QuotaRecord> {
    let kinds = prop_oneof![Just("user"), Just("client-id"), Just("ip")];
    let names = prop::option::of(".{0,20}");
    let entity = prop::collection::btree_map(kinds.prop_map(str::to_owned), names, 0..3);
    let value = prop::option::of(any::<f64>().prop_map(kraft_users::QuotaValue));
    (entity, ".{0,20}", value).prop_map(|(entity, key, value)| QuotaRecord { entity, key, value })
}

fn scram() -> impl Strategy<Value = ScramRecord> {
    let bytes = || prop::collection::vec(any::<u8>(), 0..70);
    (".{0,20}", any::<i8>(), bytes(), bytes(), bytes(), any::<i32>()).prop_map(
        |(user, mechanism, salt, stored_key, server_key, iterations)| ScramRecord {
            user,
            mechanism,
            salt,
            stored_key,
            server_key,
            iterations,
        },
    )
}

proptest! {
    #[test]
    fn records_survive(record in record(), cut in any::<prop::sample::Index>()) {
        let bytes = record.encode();
        prop_assert_eq!(MetadataRecord::decode(&bytes), Ok(record));
        prop_assert!(MetadataRecord::decode(&bytes[..cut.index(bytes.len())]).is_err());
    }

    #[test]
    fn garbage_is_no_panic(
        kind in 0_u8..30,
        version in 0_u8..3,
        body in prop::collection::vec(any::<u8>(), 0..80),
    ) {
        let value = [&[1, kind, version][..], &body].concat();
        let _ = MetadataRecord::decode(&value);
        let _ = MetadataRecord::decode(&body);
    }
}
