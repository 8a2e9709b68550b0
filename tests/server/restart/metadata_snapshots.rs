//! Snapshots take the place of the metadata log's history, and lose nothing of what it said.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::BytesMut;
use uringlog::format::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use uringlog::format::batch::Codec;
use uringlog::format::kraft::{ConfigResource, MetadataRecord, Registrations};
use uringlog::format::kraft_snapshot::{Quorum, Snapshot, SnapshotId};
use uringlog::format::kraft_users::{QuotaEntity, QuotaRecord, QuotaValue, ScramRecord};
use uringlog::format::names::TopicName;
use uringlog::format::record::{BatchBuilder, NewRecord, RecordsIter};
use uringlog::format::schema::{METADATA, Value};
use uringlog::format::stored;
use uringlog::shard::runtime::{self, RuntimeKind};
use uringlog::units::{BrokerId, ByteCount, LeaderEpoch, ProducerId};

use crate::api::admin::alter;
use crate::archives::{Archive, Unpacked};
use crate::damage::losses::reported;
use crate::restart::starts::append;
use crate::support::files::names;
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

const FOLDER: &str = "__cluster_metadata-0";
const FIRST_SEGMENT: &str = "00000000000000000000.log";
const AT_EVERY_CHANGE: &str = "metadata.log.max.record.bytes.between.snapshots=1";
const NO_PAUSE: &str = "uringlog.metadata.loss.pause.ms=0";

/// Config changes of more than 256 KiB.
const CHANGES: usize = 8_000;

fn folder(launch: &Launch) -> PathBuf {
    launch.place().join(FOLDER)
}

fn snapshots(folder: &Path) -> Vec<String> {
    names(folder, |name| name.contains(".checkpoint"))
}

fn segments(folder: &Path) -> Vec<String> {
    names(folder, |name| name.contains(".log"))
}

fn read(path: PathBuf) -> Snapshot {
    Snapshot::decode(&fs::read(path).expect("it is there")).expect("it is sound")
}

/// Waits until the folder has a pair of snapshots other than `former`, and only their segment.
fn await_pair(folder: &Path, former: &[String]) -> Vec<String> {
    wait::for_some("a pair of snapshots stands for the log", || {
        let found = snapshots(folder);
        let segments = segments(folder);
        let is_pair = found.len() == 2 && found.iter().all(|name| name.ends_with(".checkpoint"));
        let is_done = is_pair && segments == [format!("{}.log", &found[0][..20])];
        (is_done && found[1..] != former[former.len().min(1)..]).then_some(found)
    })
}

fn config(resource: ConfigResource, name: &str, value: &str) -> MetadataRecord {
    MetadataRecord::Config { resource, name: name.to_owned(), value: Some(value.to_owned()) }
}

fn retention(number: usize) -> MetadataRecord {
    let topic = ConfigResource::Topic(TopicName::new("kept").expect("a name"));
    config(topic, "retention.ms", &(1_000_000_000 + number).to_string())
}

fn append_records(launch: &Launch, records: &[MetadataRecord]) {
    let mut builder = BatchBuilder::new(Codec::None);
    let time = batch::now();
    records.iter().for_each(|record| builder.push(&NewRecord::value(time, &record.encode())));
    let appending = append(launch.place(), "__cluster_metadata", 0, builder.build());
    runtime::run(RuntimeKind::Tokio, appending).expect("the runtime starts");
}

/// A stopped server with the topic `kept`, and a long log as earlier releases leave it.
fn with_history(launch: Launch) -> Launch {
    let broker = launch.set("auto.create.topics.enable=false").start();
    broker.connect().create("kept", 2, &[]);
    broker.connect().accepted("kept", 1, batch::of(&["one"]));
    let launch = broker.stop().1;
    append_records(&launch, &Vec::from_iter((1..=CHANGES).map(retention)));
    launch
}

/// A stopped server with a long metadata log, its snapshots, and the topic `later` after them.
fn with_pair() -> (Launch, Vec<String>) {
    let launch = with_history(Launch::new("auto"));
    let broker = launch.start();
    let pair = await_pair(&folder(&launch), &[]);
    broker.connect().create("later", 1, &[]);
    (broker.stop().1, pair)
}

fn assert_serves(broker: &Broker, launch: &Launch, topics: &[&str]) {
    let listed = broker.connect().try_metadata(None).expect("it answers").topics;
    let listed = listed.iter().filter_map(|topic| Some(topic.name.as_ref()?.as_str()));
    assert_eq!(Vec::from_iter(listed), topics);
    assert_eq!(broker.connect().end("kept", 1), 1);
    let address = format!("127.0.0.1:{}", broker.port());
    let done = launch.command(&["topic", "describe", "kept", "-b", &address]).output();
    let said = String::from_utf8(done.expect("it runs").stdout).expect("text");
    assert!(said.contains(&(1_000_000_000 + CHANGES).to_string()), "{said}");
}

fn flip(path: PathBuf) {
    let mut bytes = fs::read(&path).expect("it is there");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 4;
    fs::write(path, bytes).expect("it is ours");
}

fn kafkas_directories() -> Unpacked {
    Archive::all().iter().find(|archive| archive.name == "whole-dir").expect("it is there").unpack()
}

#[test]
fn a_long_log_gives_way_to_snapshots_that_the_tools_accept() {
    let (launch, pair) = with_pair();
    let segment = folder(&launch).join(&segments(&folder(&launch))[0]);
    assert!(fs::metadata(segment).expect("it is there").len() < 1_000);
    let broker = launch.start().kill().start();
    assert_serves(&broker, &launch, &["kept", "later"]);
    assert_eq!((broker.count("losses"), snapshots(&folder(&launch))), (0, pair.clone()));
    broker.stop();
    let newest = folder(&launch).join(&pair[1]);
    for (command, path) in [("verify", launch.place()), ("dump", newest.as_path())] {
        let done = launch.command(&[command]).arg(path).output().expect("it runs");
        assert!(done.status.success(), "{done:?}");
    }
}

#[test]
fn a_snapshot_has_every_kind_of_record_also_after_a_start_from_one() {
    let acl = Acl {
        resource_type: ResourceType::Topic,
        name: "kept".to_owned(),
        pattern: PatternType::Literal,
        principal: "User:ada".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Deny,
    };
    let entity = QuotaEntity::from([("user".to_owned(), None)]);
    let key = "producer_byte_rate".to_owned();
    let value = Some(QuotaValue(1e9));
    let [salt, stored_key, server_key] = [1, 2, 3].map(|byte| vec![byte; 32]);
    let user = "ada".to_owned();
    let iterations = 4096;
    let scram = ScramRecord { user, mechanism: 1, salt, stored_key, server_key, iterations };
    let next = ProducerId(7000);
    let kept = [
        MetadataRecord::FeatureLevel { name: "group.version".to_owned(), level: 0 },
        MetadataRecord::FeatureLevel { name: "share.version".to_owned(), level: 0 },
        retention(CHANGES),
        config(ConfigResource::Broker(String::new()), "log.retention.ms", "-1"),
        config(ConfigResource::Group("g".to_owned()), "consumer.session.timeout.ms", "50000"),
        MetadataRecord::ClientQuota(QuotaRecord { entity, key, value }),
        MetadataRecord::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next },
        MetadataRecord::Acl { id: [1; 16], acl: acl.clone() },
        MetadataRecord::UserScramCredential(scram),
    ];
    let launch = with_history(Launch::new("auto"));
    let gone =
        [MetadataRecord::Acl { id: [2; 16], acl }, MetadataRecord::RemoveAcl { id: [2; 16] }];
    append_records(&launch, &[&kept[..], &gone].concat());
    let folder = folder(&launch);
    let broker = launch.start();
    let pair = await_pair(&folder, &[]);
    let first = read(folder.join(&pair[1]));
    let records = first.values.iter().map(|value| MetadataRecord::decode(value).expect("a record"));
    let records = Vec::from_iter(records);
    assert_eq!(
        Vec::from_iter(records.iter().filter(|record| kept.contains(record)).cloned()),
        kept
    );
    let version = MetadataRecord::FeatureLevel { name: "metadata.version".to_owned(), level: 30 };
    // With transaction.version, the topic and its two partitions.
    assert_eq!((&records[0], records.len()), (&version, kept.len() + 5));
    let launch = broker.kill();
    fs::remove_file(folder.join(&pair[0])).expect("it is there");
    let _broker = launch.start();
    assert_eq!(read(folder.join(&await_pair(&folder, &pair)[1])), first);
}

#[test]
fn no_flipped_bit_and_no_early_end_passes_for_a_snapshot() {
    let values = vec![retention(1).encode(), retention(2).encode()];
    let snapshot = Snapshot { values, quorum: Quorum::default() };
    let bytes = snapshot.encode(LeaderEpoch(3), batch::now());
    assert_eq!(Snapshot::decode(&bytes).as_ref(), Ok(&snapshot));
    for bit in 0..8 * bytes.len() {
        let mut flipped = bytes.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        assert!(Snapshot::decode(&flipped).is_err(), "bit {bit}");
        assert!(Snapshot::decode(&bytes[..bit / 8]).is_err(), "{} bytes", bit / 8);
    }
    let large = Snapshot { values: vec![vec![7; 700_000]; 13], ..snapshot };
    assert!(Snapshot::decode(&large.encode(LeaderEpoch(3), batch::now())) == Ok(large));
}

#[test]
fn a_damaged_snapshot_is_named_and_replaced_and_two_stop_the_start() {
    let (mut launch, mut pair) = with_pair();
    let folder = folder(&launch);
    for damaged in [1, 0] {
        flip(folder.join(&pair[damaged]));
        let broker = launch.start();
        assert_serves(&broker, &launch, &["kept", "later"]);
        let named = format!("{} is damaged", pair[damaged]);
        pair = await_pair(&folder, &pair);
        wait::until("it is named", || broker.output().contains(&named));
        assert_eq!((broker.count("losses"), broker.gauge("file_mismatches")), (0, 1));
        launch = broker.kill();
    }
    pair.iter().for_each(|name| flip(folder.join(name)));
    let said = launch.refusal();
    assert!(pair.iter().all(|name| said.contains(name)), "{said}");
}

#[test]
fn a_log_that_ends_before_its_snapshot_goes_on_after_it() {
    for is_removed in [false, true] {
        let (launch, pair) = with_pair();
        let folder = folder(&launch);
        let segment = folder.join(&segments(&folder)[0]);
        if is_removed { fs::remove_file(segment) } else { fs::write(segment, "") }.expect("ours");
        let broker = launch.clone().set(NO_PAUSE).start();
        broker.connect().create("new", 1, &[]);
        await_pair(&folder, &pair);
        assert_serves(&broker.kill().start(), &launch, &["kept", "new"]);
        let losses = reported(&folder);
        assert!(losses.len() == 1 && losses[0].starts_with("truncated"), "{losses:?}");
    }
}

#[test]
fn no_snapshot_is_taken_during_the_pause_after_a_loss() {
    let (launch, pair) = with_pair();
    let folder = folder(&launch);
    let before = segments(&folder);
    fs::write(folder.join(&before[0]), "").expect("it is ours");
    let broker = launch.clone().set(AT_EVERY_CHANGE).start();
    for name in ["one", "two", "three"] {
        broker.connect().create(name, 1, &[]);
    }
    broker.stop();
    assert_eq!((&snapshots(&folder), &segments(&folder)[0]), (&pair, &before[0]));
    let broker = launch.clone().set(AT_EVERY_CHANGE).set(NO_PAUSE).start();
    await_pair(&folder, &pair);
    assert_serves(&broker, &launch, &["kept", "one", "three", "two"]);
}

#[test]
fn what_a_kill_leaves_at_any_step_is_finished() {
    // How many of the pair have their names.
    for renamed in 0..=2 {
        let launch = with_history(Launch::new("auto"));
        let folder = folder(&launch);
        let broker = launch.clone().set("metadata.max.retention.bytes=-1").start();
        let pair = wait::for_some("both are written", || {
            Some(names(&folder, |name| name.ends_with(".checkpoint")))
                .filter(|names| names.len() == 2)
        });
        broker.kill();
        assert_eq!(segments(&folder)[0], FIRST_SEGMENT);
        for name in &pair[renamed..] {
            fs::remove_file(folder.join(name)).expect("it is there");
            fs::write(folder.join(format!("{name}.part")), "half").expect("it is ours");
        }
        let broker = launch.start();
        await_pair(&folder, &[]);
        assert_serves(&broker, &launch, &["kept"]);
        assert_eq!(broker.count("losses"), 0);
    }
}

#[test]
fn the_settings_say_when_a_snapshot_is_written_and_what_stays() {
    let launch = Launch::new("auto").set("metadata.log.max.snapshot.interval.ms=1");
    let broker = launch.clone().set("metadata.max.retention.ms=3600000").start();
    let folder = folder(&launch);
    // The third pair is begun when all is done about the second.
    for rolls in 1..=3 {
        wait::until("a snapshot is begun", || segments(&folder).len() == rolls + 1);
        broker.connect().create(&format!("topic-{rolls}"), 1, &[]);
    }
    assert_eq!(segments(&folder)[0], FIRST_SEGMENT);
    broker.stop();
    let _broker = launch.set("metadata.max.retention.ms=0").start();
    await_pair(&folder, &[]);
}

#[test]
fn kills_lose_no_change_whose_segment_is_deleted() {
    let mut launch = Launch::new("auto").journal(true).set(AT_EVERY_CHANGE);
    for round in 0..4 {
        let broker = launch.start();
        let mut client = broker.connect();
        let topics = client.try_metadata(None).expect("it answers").topics;
        assert_eq!((topics.len(), broker.count("losses")), (round, 0));
        let name = format!("topic-{round}");
        client.create(&name, 1, &[]);
        for number in 0..10 + round {
            let value = (1_000_000 + number).to_string();
            assert_eq!(alter(&mut client, (2, &name), ("retention.ms", 0, Some(&value)), false), 0);
        }
        wait::until("a segment is deleted", || 0 < broker.count("segments_deleted"));
        launch = broker.kill();
    }
}

#[test]
fn a_full_disk_postpones_the_snapshot() {
    if !crate::mounting::can_mount() {
        return;
    }
    let mount = Mount::tmpfs("size=16m");
    let launch = Launch::at("auto", &mount.path().join("data")).wrapped(mount.wrapper());
    let launch = launch.journal(false).set("uringlog.reserve.bytes=0").set(AT_EVERY_CHANGE);
    let broker = launch.start();
    let folder = mount.outside("data").join(FOLDER);
    let pair = await_pair(&folder, &[]);
    fs::write(mount.outside("filler"), vec![1; 16 << 20]).expect_err("it fills up");
    // The segment's last page has room for these.
    for value in ["1000000", "2000000"] {
        let change = ("log.retention.ms", 0, Some(value));
        assert_eq!(alter(&mut broker.connect(), (4, ""), change, false), 0);
    }
    assert_eq!(snapshots(&folder), pair);
    fs::remove_file(mount.outside("filler")).expect("it is there");
    let written = read(folder.join(&await_pair(&folder, &pair)[1]));
    let last = config(ConfigResource::Broker(String::new()), "log.retention.ms", "2000000");
    assert!(written.values.contains(&last.encode()));
}

#[test]
fn an_empty_folder_of_a_deleted_topic_goes_before_its_id_is_forgotten() {
    let launch = Launch::new("auto").set("metadata.log.max.record.bytes.between.snapshots=2000");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("gone", 1, &[]);
    let id = fs::read(launch.place().join("gone-0/partition.metadata")).expect("it is there");
    client.delete("gone");
    let leave = |name: &str, records: &str| {
        let path = launch.place().join(name);
        fs::create_dir(&path).expect("it is ours");
        fs::write(path.join("partition.metadata"), &id).expect("it is ours");
        fs::write(path.join(FIRST_SEGMENT), records).expect("it is ours");
    };
    leave("gone-1", "");
    leave("gone-2", "records");
    client.create("wide", 40, &[]);
    await_pair(&folder(&launch), &[]);
    let is_left = |name: &str| name.starts_with("gone-") && !name.ends_with("-delete");
    assert_eq!(names(launch.place(), is_left), ["gone-2"]);
    // Now it is no known topic's.
    leave("gone-0", "");
    client.create("gone", 1, &[]);
    assert_eq!(names(launch.place(), |name| name.ends_with("-stray")).len(), 1);
}

/// The registrations among these values as JSON, with each change of a broker in its registration.
fn registered(values: &[Vec<u8>]) -> BTreeSet<String> {
    let mut found: Vec<Value> = Vec::new();
    for value in values.iter().filter(|value| [0, 2, 3, 17, 27].contains(&value[1])) {
        let record = METADATA.values[&value[1].into()].decode(value[2].into(), &value[3..]);
        let mut record = record.expect("a record");
        // Kafka writes them in the order of a hash map.
        if let Some(Value::List(features)) = record.get_mut("features") {
            features.sort_by_key(Value::to_json);
        }
        if value[1] != 17 {
            found.push(record);
            continue;
        }
        let broker = found.last_mut().expect("a change follows its registration");
        assert_eq!(broker.get("brokerEpoch"), record.get("brokerEpoch"));
        for name in ["fenced", "inControlledShutdown"] {
            if let Some((old, new)) = broker.get_mut(name).zip(record.get(name)) {
                *old = Value::Bool(*new == Value::Number(1));
            }
        }
        if let (Value::Struct(fields), Some(new)) = (broker, record.get("cordonedLogDirs")) {
            fields.retain(|field| field.0 != "cordonedLogDirs");
            fields.push(("cordonedLogDirs", new.clone()));
        }
    }
    found.iter().map(Value::to_json).collect()
}

#[test]
fn registrations_are_those_of_kafkas_own_snapshots() {
    let unpacked = kafkas_directories();
    let folder = unpacked.path().join("dir-restop").join(FOLDER);
    let mut log = BytesMut::from(&fs::read(folder.join(FIRST_SEGMENT)).expect("it is there")[..]);
    let mut registrations = Registrations::default();
    let mut next = 0;
    let all = snapshots(&folder);
    assert_eq!(all.len(), 11);
    for name in all {
        while next < SnapshotId::parse(&name).expect("a snapshot's name").end.0 {
            let batch = stored::take(&mut log, ByteCount(1 << 20)).expect("a batch");
            next += batch.offsets();
            if batch.header().is_control() {
                continue;
            }
            for record in RecordsIter::new(batch.header(), batch.payload()) {
                let value = record.expect("a record").value.expect("a value");
                let record = MetadataRecord::decode(value).expect("a known record");
                registrations.apply(&record, value).expect("it is well-formed");
            }
        }
        let kafkas = read(folder.join(&name)).values;
        assert_eq!(registered(&registrations.values()), registered(&kafkas), "{name}");
    }
}

#[test]
fn kafkas_voters_and_registrations_outlive_its_segments() {
    let unpacked = kafkas_directories();
    // One has them in its log too, the other was only formatted.
    for (name, has_run) in [("dir-restop", true), ("dir-formatted", false)] {
        let launch = Launch::at("auto", &unpacked.path().join(name)).set(AT_EVERY_CHANGE);
        let folder = folder(&launch);
        let kafkas = read(folder.join(snapshots(&folder).pop().expect("it has one")));
        let _broker = launch.start();
        let ours = read(folder.join(&await_pair(&folder, &[])[1]));
        assert_ne!(ours.quorum, Quorum::default());
        assert_eq!(ours.quorum, kafkas.quorum);
        let of_controllers =
            |snapshot: &Snapshot| snapshot.values.iter().find(|value| value[1] == 27).cloned();
        assert_eq!(of_controllers(&ours), of_controllers(&kafkas));
        assert_eq!(of_controllers(&ours).is_some(), has_run);
    }
}
