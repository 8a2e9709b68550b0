//! The image of a cluster, made of logs that Kafka's controllers wrote.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use uringlog::broker::authorization::decide::{Resource, Rights};
use uringlog::broker::control::metadata_log::Replay;
use uringlog::broker::metadata::features;
use uringlog::broker::metadata::image::Image;
use uringlog::broker::metadata::registration::Role;
use uringlog::config::AuthorizerConfig;
use uringlog::format::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use uringlog::format::batch::{Codec, RecordBatch};
use uringlog::format::kraft::{ClusterRecord, MetadataRecord};
use uringlog::format::kraft_snapshot::{Snapshot, SnapshotId};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::format::stored;
use uringlog::units::{BrokerId, ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp};

const VERSIONS: [&str; 2] = ["4.3.1", "4.4.0"];

fn sample(version: &str) -> PathBuf {
    Path::new("tests/data/samples").join(format!("metadata-{version}"))
}

/// Applies the sample's batches that begin in a range of offsets.
fn replayed(mut replay: Replay, version: &str, offsets: std::ops::Range<Offset>) -> Replay {
    let path = sample(version).join("data/__cluster_metadata-0/00000000000000000000.log");
    let mut log = BytesMut::from(&fs::read(path).expect("it is there")[..]);
    while !log.is_empty() {
        let batch = stored::take(&mut log, ByteCount(1 << 20)).expect("a batch");
        if offsets.contains(&batch.header().base().expect("an offset")) {
            replay.take(&batch).expect("Kafka wrote it");
        }
    }
    replay
}

fn whole(version: &str) -> Replay {
    replayed(Replay::of_cluster(), version, Offset(0)..Offset::MAX)
}

fn newest_snapshot(version: &str) -> (SnapshotId, Snapshot) {
    let folder = sample(version).join("data/__cluster_metadata-0");
    let names =
        fs::read_dir(&folder).expect("it is there").flatten().map(|entry| entry.file_name());
    let id = names.filter_map(|name| SnapshotId::parse(name.to_str()?)).max().expect("it has one");
    let bytes = fs::read(folder.join(id.to_string())).expect("it is there");
    (id, Snapshot::decode(&bytes).expect("Kafka wrote it"))
}

/// All that an image says, in an order that doesn't depend on how it was made.
fn contents(image: &Image) -> String {
    let topics = Vec::from_iter(image.topics());
    let brokers = Vec::from_iter(image.brokers());
    let acls = BTreeSet::from_iter(image.acls().all());
    let rest = (image.features(), image.settings(), Vec::from_iter(image.controller_ids()));
    format!("{topics:#?} {brokers:#?} {acls:#?} {rest:#?} {}", image.log_end)
}

/// The lines of `kafka-topics --describe` about partitions.
fn described(image: &Image) -> BTreeSet<String> {
    let list = |ids: &[BrokerId]| Vec::from_iter(ids.iter().map(BrokerId::to_string)).join(",");
    let mut lines = BTreeSet::new();
    for topic in image.topics() {
        for (number, partition) in topic.registrations.iter().enumerate() {
            let leader = partition.leader().map_or("none".to_owned(), |id| id.to_string());
            let name = &topic.name;
            let replicas = list(partition.replicas());
            let isr = list(partition.isr());
            let moving = match (list(partition.adding()), list(partition.removing())) {
                (adding, removing) if adding.is_empty() && removing.is_empty() => String::new(),
                (adding, removing) => {
                    format!("\tAdding Replicas: {adding}\tRemoving Replicas: {removing}")
                }
            };
            let eligible = list(partition.eligible());
            let last_known = list(partition.last_known_eligible());
            lines.insert(format!(
                "\tTopic: {name}\tPartition: {number}\tLeader: {leader}\tReplicas: {replicas}\
                 \tIsr: {isr}{moving}\tElr: {eligible}\tLastKnownElr: {last_known}"
            ));
        }
    }
    lines
}

#[test]
fn it_says_what_kafkas_tools_say() {
    for (version, level) in VERSIONS.into_iter().zip([30, 33]) {
        let replay = whole(version);
        let image = replay.image();
        let topics = sample(version).join("topics.txt");
        let topics = fs::read_to_string(topics).expect("it is there");
        let partitions = topics.lines().filter(|line| line.starts_with('\t')).map(str::to_owned);
        assert_eq!(described(image), BTreeSet::from_iter(partitions), "{version}");
        let brokers =
            image.brokers().map(|broker| (broker.id.0, broker.rack.as_deref(), broker.is_fenced));
        assert_eq!(
            Vec::from_iter(brokers),
            [(1, Some("rack-1"), false), (2, Some("rack-2"), true)]
        );
        // In the newer log a controller was registered and unregistered.
        assert_eq!(Vec::from_iter(image.controller_ids()), [BrokerId(100)]);
        assert_eq!(image.feature(features::METADATA_VERSION), Some(level));
        assert_eq!(image.features().len(), features::SUPPORTED.len());
        for (name, min, max) in features::SUPPORTED {
            assert!(
                image.feature(name).is_some_and(|level| (min..=max).contains(&level)),
                "{name}"
            );
        }
        let orders = image.topic("orders").expect("it was created");
        let roles = [1, 2, 3].map(|id| image.role(orders, PartitionId(0), BrokerId(id)));
        assert_eq!(roles, [Role::Leader, Role::Follower, Role::None]);
    }
}

#[test]
fn snapshots_say_what_the_log_says() {
    for version in VERSIONS {
        let (id, kafkas) = newest_snapshot(version);
        let of_snapshot = Replay::of_cluster_snapshot(id, kafkas).expect("Kafka wrote it");
        let of_log = replayed(Replay::of_cluster(), version, Offset(0)..id.end);
        assert_eq!(contents(of_snapshot.image()), contents(of_log.image()));
        let resumed = replayed(of_snapshot, version, id.end..Offset::MAX);
        let whole = whole(version);
        assert_eq!(contents(resumed.image()), contents(whole.image()));
        let id = SnapshotId { end: whole.image().log_end, ..id };
        let of_ours = Replay::of_cluster_snapshot(id, whole.state.snapshot()).expect("it is sound");
        assert_eq!(contents(of_ours.image()), contents(whole.image()));
        // A cache of decisions must not take one set of ACLs for another.
        assert!(of_log.image().acls().version() < of_ours.image().acls().version());
    }
}

fn next_batch(replay: &Replay, values: &[Vec<u8>]) -> RecordBatch {
    let mut builder = BatchBuilder::new(Codec::None);
    for value in values {
        builder.push(&NewRecord::value(Timestamp(0), value));
    }
    let mut batch = builder.build();
    batch.assign(replay.image().log_end, LeaderEpoch(1));
    batch
}

fn take(replay: &mut Replay, values: &[Vec<u8>]) -> bool {
    let batch = next_batch(replay, values);
    replay.take(&batch).is_ok()
}

#[test]
fn only_a_change_is_a_new_version() {
    let mut replay = whole("4.3.1");
    let version = replay.image().version;
    let end = replay.image().log_end;
    assert!(take(&mut replay, &[MetadataRecord::NoOp.encode()]));
    assert_eq!((replay.image().version, replay.image().log_end), (version, end + 1));
    let off = MetadataRecord::FeatureLevel { name: "share.version".to_owned(), level: 0 };
    assert!(take(&mut replay, &[off.encode()]));
    assert!(version < replay.image().version);
    assert_eq!(replay.image().feature("share.version"), None);
}

#[test]
fn records_and_batches_out_of_order_are_faults() {
    let [begin, end, abort] = [MetadataRecord::Begin, MetadataRecord::End, MetadataRecord::Abort]
        .map(|record| record.encode());
    let fence_a_stranger = [&[1, 7, 0][..], &[9; 12], &[0]].concat();
    assert!(take(&mut Replay::of_cluster(), &[begin.clone(), end.clone()]));
    for wrong in [vec![begin.clone(), begin], vec![end], vec![abort], vec![fence_a_stranger]] {
        assert!(!take(&mut Replay::of_cluster(), &wrong), "{wrong:?}");
    }
    let mut replay = Replay::of_cluster();
    let batch = next_batch(&replay, &[MetadataRecord::NoOp.encode()]);
    assert_eq!([replay.take(&batch).is_ok(), replay.take(&batch).is_ok()], [true, false]);
}

#[test]
fn clearing_eligible_replicas_changes_only_partitions_that_have_some() {
    let mut image = whole("4.3.1").image().clone();
    let first = |image: &Image, name| image.topic(name).expect("there").registrations[0].clone();
    let before = first(&image, "orders");
    let untouched = first(&image, "again");
    assert_eq!(before.eligible(), [BrokerId(2)]);
    image.apply(&MetadataRecord::Cluster(ClusterRecord::ClearElr(String::new()))).expect("taken");
    let after = first(&image, "orders");
    assert!(after.eligible().is_empty());
    assert_eq!((after.partition_epoch, after.isr()), (before.partition_epoch + 1, before.isr()));
    assert_eq!(first(&image, "again"), untouched);
}

#[test]
fn a_member_keeps_for_kafka_what_a_standalone_broker_refuses() {
    let token = [&b"\x01\x0a\x00\x02o\x02r\x02\x02n"[..], &[0; 24], b"\x02t\x00"].concat();
    let config = b"\x01\x04\x00\x40\x02r\x02n\x02v\x00".to_vec();
    let removals = [&b"\x01\x1a\x00\x02t\x00"[..], b"\x01\x04\x00\x40\x02r\x02n\x00\x00"];
    for (value, removal) in [token, config].into_iter().zip(removals) {
        assert!(MetadataRecord::decode(&value).is_err());
        let mut replay = Replay::of_cluster();
        assert!(take(&mut replay, std::slice::from_ref(&value)));
        assert_eq!(replay.state.snapshot().values, [value]);
        assert!(take(&mut replay, &[removal.to_vec()]));
        assert!(replay.state.snapshot().values.is_empty());
    }
    assert!(!take(&mut Replay::of_cluster(), &[vec![1, 30, 0, 0]]));
}

/// Whether a client may write to one topic, and to any, if all may but those of `host`.
fn may_write(image: Image, host: &str, address: &str) -> [bool; 2] {
    may_write_by(image, &[("*", Permission::Allow), (host, Permission::Deny)], address)
}

fn may_write_by(mut image: Image, rules: &[(&str, Permission)], address: &str) -> [bool; 2] {
    for (id, &(host, permission)) in (1..).zip(rules) {
        let acl = Acl {
            resource_type: ResourceType::Topic,
            name: "t".to_owned(),
            pattern: PatternType::Literal,
            principal: "User:*".to_owned(),
            host: host.to_owned(),
            operation: Operation::Write,
            permission,
        };
        image.apply(&MetadataRecord::Acl { id: [id; 16], acl }).expect("it is new");
    }
    let config = &AuthorizerConfig::default();
    let principal = &"User:a".into();
    let address = address.parse().expect("an address");
    let rights = Rights { config, acls: image.acls(), principal, address };
    [rights.rule(Operation::Write, Resource::Topic("t")).allows(), rights.may_write_some_topic()]
}

#[test]
fn a_network_allows_nothing_while_other_brokers_may_not_know_it() {
    for (level, is_allowed) in [(30, false), (31, false), (32, true), (33, true)] {
        let mut image = Image::of_cluster();
        let name = features::METADATA_VERSION.to_owned();
        image.apply(&MetadataRecord::FeatureLevel { name, level }).expect("any level is taken");
        let found = may_write_by(image, &[("10.0.0.0/8", Permission::Allow)], "10.1.2.3");
        assert_eq!(found, [is_allowed; 2], "{level}");
    }
}

#[test]
fn networks_in_acls_count_in_a_cluster_only() {
    for (host, address, is_inside) in [
        ("10.0.0.0/8", "10.0.0.0", true),
        ("10.0.0.0/8", "10.255.255.255", true),
        ("10.0.0.0/8", "11.0.0.0", false),
        ("10.0.0.0/8", "::ffff:10.1.2.3", true),
        ("10.9.9.9/8", "10.1.2.3", true),
        ("010.001.0.0/016", "10.1.2.3", true),
        ("10.1.2.3/32", "10.1.2.3", true),
        ("10.1.2.3/33", "10.1.2.3", false),
        ("0.0.0.0/0", "192.0.2.1", true),
        ("0.0.0.0/0", "::1", false),
        ("::/0", "::1", true),
        ("::/0", "192.0.2.1", false),
        ("2001:db8::/32", "2001:db8:ffff::1", true),
        ("2001:db8::/32", "2001:db9::1", false),
        ("[2001:00DB8::]/+32", "2001:db8::1", true),
        ("fe80::%1/10", "fe80::1", true),
    ] {
        assert_eq!(
            may_write(Image::of_cluster(), host, address),
            [!is_inside; 2],
            "{host} {address}"
        );
        assert_eq!(may_write(Image::default(), host, address), [true; 2], "{host} {address}");
    }
}
