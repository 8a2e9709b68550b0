//! Folders of topics for which Apache Kafka had tiered storage switched on.

use std::fs;
use std::path::Path;

use uringlog::format::batch::Codec;
use uringlog::format::checkpoint::LOG_STARTS;
use uringlog::format::kraft::{ConfigResource, MetadataRecord};
use uringlog::format::names::TopicName;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::shard::runtime::{self, RuntimeKind};

use crate::restart::starts::append;
use crate::support::batch::{large, now, of};
use crate::support::files::{contents, names};
use crate::support::process::{Launch, Stopped};
use crate::support::wait;

const TOPIC: &str = "events";
const FOLDER: &str = "events-0";
const EARLIEST: i64 = -2;
const KAFKA_STORAGE_ERROR: i16 = 56;

/// A stopped directory whose tiered topic has the segments 0, 2, 4 and 6, and starts at `start`.
fn tiered(configs: &[(&str, &str)], start: u64) -> Launch {
    let broker = Launch::new("auto").start();
    let mut client = broker.connect();
    client.create(TOPIC, 1, &[configs, &[("segment.bytes", "1048576")]].concat());
    client.create("local", 1, &[]);
    for seed in 0..7 {
        client.accepted(TOPIC, 0, large(seed, 400_000));
    }
    let launch = broker.stop().1;
    let record = MetadataRecord::Config {
        resource: ConfigResource::Topic(TopicName::new(TOPIC).expect("a legal name")),
        name: "remote.storage.enable".to_owned(),
        value: Some("true".to_owned()),
    };
    let mut builder = BatchBuilder::new(Codec::None);
    builder.push(&NewRecord::value(now(), &record.encode()));
    let appending = append(launch.place(), "__cluster_metadata", 0, builder.build());
    runtime::run(RuntimeKind::Tokio, appending).expect("the runtime starts");
    // Kafka writes the temporary file and renames it.
    let temporary = launch.place().join(format!("{LOG_STARTS}.tmp"));
    fs::write(&temporary, format!("0\n1\n{TOPIC} 0 {start}\n")).expect("there is room");
    fs::rename(temporary, launch.place().join(LOG_STARTS)).expect("it is ours");
    launch
}

/// Does what Kafka's local retention does to the segments 0 and 2.
fn keep_only_remotely(launch: &Launch) {
    let folder = launch.place().join(FOLDER);
    for name in names(&folder, |name| name < "00000000000000000004") {
        fs::remove_file(folder.join(name)).expect("it is ours");
    }
}

fn log_starts(root: &Path) -> String {
    fs::read_to_string(root.join(LOG_STARTS)).expect("it is there")
}

/// Kafka refuses a directory as long as uringlog's journals may hold records.
fn assert_kafka_may_start(launch: &Launch) {
    assert_eq!(names(launch.place(), |name| name.contains("RUN_uringlog_recover")), [""; 0]);
}

fn assert_refused(launch: &Launch, start: u64) {
    let broker = launch.start();
    let mut client = broker.connect();
    assert_eq!(client.list_offset(TOPIC, 0, EARLIEST).0, KAFKA_STORAGE_ERROR);
    assert_eq!(client.produce(TOPIC, 0, of(&["new"])).error_code, KAFKA_STORAGE_ERROR);
    client.accepted("local", 0, of(&["new"]));
    let Stopped { status, output } = broker.stop().0;
    assert!(status.success(), "{output}");
    assert_kafka_may_start(launch);
    let cause = format!("the offsets {start} to before 4 are in tiered storage");
    assert!(output.contains(&cause), "{output}");
}

#[test]
fn a_folder_with_remote_records_stays_offline_and_unchanged() {
    for start in [0, 1] {
        let launch = tiered(&[], start);
        keep_only_remotely(&launch);
        let before = contents(&launch.place().join(FOLDER));
        for _ in 0..3 {
            assert_refused(&launch, start);
            assert!(log_starts(launch.place()).contains(&format!("{TOPIC} 0 {start}\n")));
        }
        assert!(contents(&launch.place().join(FOLDER)) == before, "the folder has changed");
    }
}

#[test]
fn after_a_kill_recover_hands_the_folder_back_to_kafka() {
    let launch = tiered(&[], 0);
    keep_only_remotely(&launch);
    let before = contents(&launch.place().join(FOLDER));
    let launch = launch.journal(true).start().kill();
    let recover = launch.command(&["recover"]).arg(launch.place()).output().expect("it runs");
    assert!(recover.status.success(), "{recover:?}");
    assert_kafka_may_start(&launch);
    assert!(!launch.place().join(".kafka_cleanshutdown").exists(), "the folder is not recovered");
    assert!(contents(&launch.place().join(FOLDER)) == before, "the folder has changed");
    assert_refused(&launch, 0);
}

#[test]
fn without_a_checkpointed_start_the_log_starts_at_0() {
    let launch = tiered(&[], 0);
    keep_only_remotely(&launch);
    fs::remove_file(launch.place().join(LOG_STARTS)).expect("it is ours");
    assert_refused(&launch, 0);
    assert_refused(&launch, 0);
}

#[test]
fn a_repair_keeps_the_start_of_a_tiered_partition() {
    let launch = tiered(&[], 0);
    keep_only_remotely(&launch);
    let place = launch.place().to_str().expect("a plain name");
    let outside = tempfile::tempdir().expect("a temporary directory");
    let copy = outside.path().join("repaired");
    let repair = launch.command(&["repair", place, "--to"]).arg(&copy).output().expect("it runs");
    assert!(repair.status.success(), "{repair:?}");
    assert_eq!(log_starts(&copy), format!("0\n1\n{TOPIC} 0 0\n"));
    assert_refused(&launch.clone().in_directory(&copy), 0);
}

#[test]
fn a_backup_does_not_pass_the_local_records_off_as_all() {
    let launch = tiered(&[], 0);
    keep_only_remotely(&launch);
    let outside = tempfile::tempdir().expect("a temporary directory");
    let mut backup = launch.command(&["backup"]);
    let backup = backup.arg(launch.place()).arg(outside.path().join("copy")).output();
    let backup = backup.expect("it runs");
    assert_eq!(backup.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&backup.stderr).contains("are in tiered storage"),
        "{backup:?}"
    );
}

#[test]
fn a_folder_with_all_records_is_served_and_stays_so_after_retention() {
    let launch = tiered(&[("retention.bytes", "1000000"), ("file.delete.delay.ms", "0")], 0);
    let broker = launch.start();
    assert_eq!(broker.connect().list_offset(TOPIC, 0, EARLIEST), (0, 0));
    let retaining = broker.stop().1.set("log.initial.task.delay.ms=0");
    let broker = retaining.start();
    let first = launch.place().join(FOLDER).join("00000000000000000002.log");
    wait::until("retention has deleted two segments", || !first.exists());
    let broker = broker.kill().start();
    assert_eq!(broker.connect().list_offset(TOPIC, 0, EARLIEST), (0, 4));
}
