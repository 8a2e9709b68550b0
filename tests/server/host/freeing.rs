//! Freeing a disk that has no free block, and partitions that come up after a shortage.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    CreatePartitionsRequest, GroupId, IncrementalAlterConfigsRequest, OffsetCommitRequest,
    TopicName,
};
use rustix::fs::{FallocateFlags, fallocate};

use crate::api::admin::delete_records;
use crate::api::commits::coordinated;
use crate::support::batch::{consume, large, of};
use crate::support::client::{Client, text};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::mount::Mount;
use crate::support::process::{Broker, Launch};
use crate::support::{ENGINES, wait};

const KAFKA_STORAGE_ERROR: i16 = 56;
const NOT_LEADER_OR_FOLLOWER: i16 = 6;
/// The type of a topic among resources.
const TOPIC: i8 = 2;
const BATCHES: i64 = 8;
const VALUE_BYTES: usize = 500_000;
const SMALL_SEGMENTS: (&str, &str) = ("segment.bytes", "1048576");

/// A server with its reserve. Retention's interval and the delay of deletions outlast the test.
fn started(engine: &str, mount: &Mount) -> Broker {
    let launch = Launch::at(engine, &mount.path().join("data")).wrapped(mount.wrapper());
    let launch = launch.journal(true).set("uringlog.reserve.bytes=8388608");
    let launch = launch.set("log.initial.task.delay.ms=0").set("offsets.topic.num.partitions=1");
    let broker = launch.set("log.segment.delete.delay.ms=3600000").start();
    wait::until("the reserve is held", || 0 < broker.gauge("unwritten_limit_bytes"));
    broker
}

fn create_filled(client: &mut Client, topic: &str, configs: &[(&str, &str)]) {
    client.create(topic, 1, configs);
    for _ in 0..BATCHES {
        client.accepted(topic, 0, large(1, VALUE_BYTES));
    }
}

pub fn set_config(client: &mut Client, topic: &str, name: &str, value: &str) {
    let config = AlterableConfig::default().with_name(text(name)).with_value(Some(text(value)));
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text(topic))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = client.call(&request, 1).responses.remove(0);
    assert_eq!(response.error_code, 0, "{response:?}");
}

/// Bytes of the segments in all folders of a topic, whatever suffix they have.
pub fn segment_bytes(mount: &Mount, topic: &str) -> u64 {
    let entries = |path| fs::read_dir(path).into_iter().flatten().flatten();
    let name = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().into_owned();
    let folders = entries(mount.outside("data")).filter(|entry| name(entry).starts_with(topic));
    let segments = folders
        .flat_map(|entry| entries(entry.path()))
        .filter(|entry| name(entry).contains(".log"));
    segments.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
}

pub fn reserve_bytes(mount: &Mount) -> u64 {
    let found = fs::metadata(mount.outside("data/uringlog-reserve")).expect("it is held");
    found.len().min(found.blocks() * 512)
}

/// Runs `test` while another program takes every block that comes free, and frees them afterwards.
fn while_kept_full(mount: &Mount, test: impl FnOnce()) {
    struct SetOnDrop<'a>(&'a AtomicBool);
    impl Drop for SetOnDrop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let file = File::create(mount.outside("other")).expect("room");
    let is_over = AtomicBool::new(false);
    let mut length = 0;
    let mut take_all = || {
        for bytes in [16 << 20, 256 << 10, 4096] {
            while fallocate(&file, FallocateFlags::empty(), length, bytes).is_ok() {
                length += bytes;
            }
        }
    };
    take_all();
    std::thread::scope(|scope| {
        let _ends = SetOnDrop(&is_over);
        scope.spawn(|| {
            wait::until("the test is over", || {
                take_all();
                is_over.load(Ordering::Relaxed)
            });
        });
        test();
    });
    file.set_len(0).expect("it is ours");
}

/// Returns the end of the log, which is read-only now.
fn produce_until_refused(client: &mut Client, topic: &str) -> i64 {
    while client.produce(topic, 0, large(1, 20_000)).error_code == 0 {}
    client.end(topic, 0)
}

fn resumed_at(client: &mut Client, topic: &str) -> i64 {
    wait::for_some("writing resumes", || {
        let response = client.produce(topic, 0, of(&["again"]));
        (response.error_code == 0).then_some(response.base_offset)
    })
}

fn everything_frees_a_disk_that_is_kept_full(engine: &str, mount: &Mount) {
    let broker = started(engine, mount);
    let mut client = broker.connect();
    for topic in ["size", "front", "kept"] {
        create_filled(&mut client, topic, &[SMALL_SEGMENTS]);
    }
    for topic in ["time", "stopped", "all", "gone"] {
        create_filled(&mut client, topic, &[]);
    }
    let reserve = reserve_bytes(mount);
    let mut stopped_at = 0;
    while_kept_full(mount, || {
        stopped_at = produce_until_refused(&mut client, "stopped");
        // More than the last block of the metadata log has room for.
        for number in 0..60 {
            set_config(&mut client, "kept", "retention.ms", &format!("9000000{number:02}"));
        }
        set_config(&mut client, "size", "retention.bytes", "1");
        set_config(&mut client, "time", "retention.ms", "1");
        set_config(&mut client, "stopped", "retention.ms", "1");
        assert_eq!(delete_records(&mut client, "front", BATCHES - 1), (0, BATCHES - 1));
        assert_eq!(delete_records(&mut client, "all", -1), (0, BATCHES));
        client.delete("gone");
        wait::until("the segments are removed", || {
            assert_eq!(consume(&mut client, "front", 0, BATCHES - 1).len(), 1);
            ["size", "front"].iter().all(|topic| segment_bytes(mount, topic) < 1 << 20)
                && ["time", "stopped", "all", "gone"]
                    .iter()
                    .all(|topic| segment_bytes(mount, topic) == 0)
        });
        assert_eq!(consume(&mut client, "size", 0, BATCHES - 2).len(), 2);
    });
    for topic in ["time", "stopped"] {
        set_config(&mut client, topic, "retention.ms", "-1");
    }
    let ends = [("stopped", stopped_at), ("time", BATCHES), ("all", BATCHES), ("size", BATCHES)];
    for (topic, end) in ends {
        assert_eq!(resumed_at(&mut client, topic), end, "{topic}");
    }
    assert_eq!(reserve_bytes(mount), reserve, "the reserve comes before the producers");
    assert!(broker.output().contains("uringlog-reserve has its space back"));
    let broker = broker.kill().start();
    let mut client = broker.connect();
    for (topic, end) in ends {
        assert_eq!(consume(&mut client, topic, 0, end), [(end, b"again".to_vec())], "{topic}");
    }
    assert_eq!(consume(&mut client, "kept", 0, 0).len(), 8);
    assert_eq!(consume(&mut client, "front", 0, BATCHES - 1).len(), 1);
    assert_eq!(broker.count("losses"), 0);
}

#[test]
fn retention_and_deletions_free_an_ext4_that_is_kept_full() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    everything_frees_a_disk_that_is_kept_full("uring", &Mount::ext4(128));
}

#[test]
fn retention_and_deletions_free_an_xfs_that_is_kept_full() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    everything_frees_a_disk_that_is_kept_full("plain-file", &Mount::xfs(320));
}

/// Its records were acknowledged from the journal, and their segment never had room for them.
#[test]
fn a_kill_after_the_deletion_of_an_unwritten_segment_keeps_the_offsets() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::xfs(320);
    let broker = started("uring", &mount);
    let mut client = broker.connect();
    let mut end = 0;
    create_filled(&mut client, "topic", &[]);
    let mut launch = None;
    while_kept_full(&mount, || {
        end = produce_until_refused(&mut client, "topic");
        set_config(&mut client, "topic", "retention.ms", "1");
        wait::until("the segment is removed", || segment_bytes(&mount, "topic") == 0);
        launch = Some(broker.kill());
    });
    let broker = launch.expect("it was killed").start();
    assert_eq!(broker.connect().list_offset("topic", 0, -2), (0, end));
    assert_eq!((resumed_at(&mut broker.connect(), "topic"), broker.count("losses")), (end, 0));
}

pub fn commit(client: &mut Client, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default()
        .with_committed_offset(offset)
        .with_committed_metadata(Some(text(&"m".repeat(4_000))));
    let topic = OffsetCommitRequestTopic::default()
        .with_name(TopicName(text("topic")))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("group")))
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    client.call(&request, 8).topics[0].partitions[0].error_code
}

#[test]
fn a_group_goes_on_committing_at_the_cost_of_the_reserve() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(96);
    let broker = started("uring", &mount);
    let mut client = broker.connect();
    let reserve = reserve_bytes(&mount);
    client.create("topic", 1, &[]);
    coordinated(&mut client);
    mount.fill("filler");
    commit(&mut client, 1);
    wait::until("the reserve makes room", || reserve_bytes(&mount) < reserve);
    for offset in 2..12 {
        wait::until("the commit is accepted", || commit(&mut client, offset) == 0);
    }
    broker.await_written();
    assert_eq!(client.try_create("new", 1, &[]), KAFKA_STORAGE_ERROR);
    fs::remove_file(mount.outside("filler")).expect("it is ours");
    wait::until("the reserve is taken back", || reserve_bytes(&mount) == reserve);
}

#[test]
fn writing_resumes_although_the_reserve_cannot_be_refilled() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::ext4(96);
    let broker = started("uring", &mount);
    let mut client = broker.connect();
    let reserve = reserve_bytes(&mount);
    client.create("topic", 1, &[]);
    coordinated(&mut client);
    std::os::unix::fs::symlink("nowhere", mount.outside("link")).expect("room");
    mount.fill("filler");
    let end = produce_until_refused(&mut client, "topic");
    commit(&mut client, 0);
    wait::until("the reserve makes room", || reserve_bytes(&mount) < reserve);
    // The open file keeps its blocks, and its name gives ELOOP from now on.
    let name = mount.outside("data/uringlog-reserve");
    let _held = File::open(&name).expect("it is held");
    fs::rename(mount.outside("link"), name).expect("the entry exists");
    fs::remove_file(mount.outside("filler")).expect("it is ours");
    assert_eq!(resumed_at(&mut client, "topic"), end);
    client.create("new", 1, &[]);
}

#[test]
fn the_reserve_is_not_given_up_for_lack_of_inodes() {
    if !crate::mounting::can_mount_images() {
        return;
    }
    let mount = Mount::image(96, "mkfs.ext4 -qF -b 4096 -m 0 -N 128", "defaults");
    let broker = started("uring", &mount);
    let mut client = broker.connect();
    client.create("topic", 1, &[SMALL_SEGMENTS]);
    (0..2).for_each(|_| _ = client.accepted("topic", 0, of(&["one"])));
    let is_made = |number: &u32| File::create(mount.outside(&number.to_string())).is_ok();
    assert!((0..1_000).take_while(is_made).count() < 1_000);
    assert_eq!(delete_records(&mut client, "topic", 1), (0, 1));
    assert_eq!(client.try_create("new", 1, &[]), KAFKA_STORAGE_ERROR);
    wait::until("the refusal is logged", || broker.output().contains("topic new is not made"));
    let refusal = wait::for_some("a roll fails", || {
        client.produce("topic", 0, large(1, 500_000)).error_message
    });
    assert!(refusal.contains("no free inodes"), "{refusal}");
    let launch = Launch::at("uring", &mount.path().join("data")).wrapped(mount.wrapper());
    assert!(super::own_files::doctor(&launch).contains("no free inodes"));
    let output = broker.output();
    assert!(!output.contains("makes room") && !output.contains("tried again"), "{output}");
}

#[test]
fn what_cannot_be_renamed_for_lack_of_space_is_unlinked() {
    for engine in ENGINES {
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let data = disk.below().join("data");
        let launch = disk.launch(engine, "data").set("log.initial.task.delay.ms=0");
        let broker = launch.set("log.retention.check.interval.ms=100").start();
        let mut client = broker.connect();
        client.create("topic", 1, &[("internal.segment.bytes", "1024")]);
        (0..3).for_each(|_| _ = client.accepted("topic", 0, large(1, 800)));
        let _fault = disk.fail("ENOSPC rename topic-0 0");
        set_config(&mut client, "topic", "retention.bytes", "1");
        let exists = |base: u64, suffix| data.join(format!("topic-0/{base:020}.{suffix}")).exists();
        wait::until("the segments are removed", || !exists(1, "log") && !exists(1, "timeindex"));
        assert!(!exists(0, "log") && !exists(0, "log.deleted"));
        assert_eq!(client.accepted("topic", 0, of(&["more"])), 3);
        assert_eq!(consume(&mut client, "topic", 0, 2).len(), 2);
        client.delete("topic");
        assert!(!data.join("topic-0").exists());
    }
}

#[test]
fn partitions_that_could_not_be_made_or_opened_come_up_by_themselves() {
    for (engine, errno) in ENGINES.into_iter().zip(["ENOSPC", "EMFILE"]) {
        let Some(mut disk) = FaultyDisk::mount() else { return };
        let broker = disk.launch(engine, "data").start();
        broker.connect().create("topic", 1, &[]);
        broker.connect().accepted("topic", 0, of(&["one"]));
        // After a clean stop a partition is opened when it is asked for.
        let broker = broker.stop().1.start();
        let mut client = broker.connect();
        let fault = disk.fail(&format!("{errno} mkdir,create,open,opendir topic-[01] 0"));
        let more = CreatePartitionsTopic::default()
            .with_name(TopicName(text("topic")))
            .with_assignments(None)
            .with_count(2);
        let request = CreatePartitionsRequest::default().with_topics(vec![more]);
        let response = client.call(&request.with_timeout_ms(30_000), 2);
        assert_eq!(response.results[0].error_code, KAFKA_STORAGE_ERROR);
        for partition in 0..2 {
            let code = client.produce("topic", partition, of(&["refused"])).error_code;
            assert!([KAFKA_STORAGE_ERROR, NOT_LEADER_OR_FOLLOWER].contains(&code), "{code}");
        }
        drop(fault);
        assert_eq!(resumed_at(&mut client, "topic"), 1);
        wait::until("the new one is made", || client.list_offset("topic", 1, -1) == (0, 0));
        assert_eq!(consume(&mut client, "topic", 0, 0).len(), 2);
        assert!(broker.stop().0.status.success(), "{engine}");
    }
}
