//! The two directories that all cases begin with, as real servers wrote them.
//!
//! Only ids and the server's own timestamps differ from run to run, so a byte of a file is the same
//! field each time. A batch has two records and 95 bytes, and a segment has four batches.

mod writer;

use std::fs;
use std::sync::LazyLock;

use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::units::Offset;

use super::case;
use super::image::{Image, split};
use super::model::{CONSUMED, DAMAGED, METADATA, Model, OFFSETS};
use crate::api::admin::delete_records;
use crate::support::process::Launch;
use crate::support::{batch, files, wait};
use writer::Writer;

/// The second is the first after more appends and a kill. Only its journal has those appends.
pub const STATES: [&str; 2] = ["stopped", "killed"];

/// Timestamps begin here. Retention by time keeps such records for ten days from the test's start.
pub const RECENT: i64 = 1_700_000_000_000;
const DAY_MS: i64 = 86_400_000;
pub const EXPIRED: i64 = RECENT - 20 * DAY_MS;

const SEGMENT_BYTES: &str = "internal.segment.bytes";
const SMALL: [(&str, &str); 2] = [(SEGMENT_BYTES, "400"), ("index.interval.bytes", "1")];
const COMPACTED: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("delete.retention.ms", "0")];

pub struct Directory {
    pub image: Image,
    pub model: Model,
}

pub fn directory(state: &str) -> &'static Directory {
    static BOTH: LazyLock<[Directory; 2]> = LazyLock::new(build);
    &BOTH[STATES.iter().position(|known| *known == state).expect("stopped or killed")]
}

fn build() -> [Directory; 2] {
    let launch = case::configured(Launch::new("plain-file"));
    let idle = launch.clone().set("log.initial.task.delay.ms=3600000");
    let idle =
        idle.set("log.cleaner.min.cleanable.ratio=1").set("uringlog.sync.interval.ms=3600000");

    let mut writer = Writer::new(idle.start());
    create_topics(&mut writer);
    write_first_part(&mut writer);
    let paused = writer.stop();
    clean_and_scrub(&launch);
    take_metadata_snapshots(&idle);

    let mut writer = paused.resume(idle.start());
    write_second_part(&mut writer);
    let is_deleted = |name: &str| name.ends_with("-delete");
    wait::until("the deleted topic is gone", || {
        files::names(launch.place(), is_deleted).is_empty()
    });
    let paused = writer.stop();
    // A scrubber leaves this only if it is stopped within a pass.
    fs::write(launch.place().join("scrub-position"), format!("{OFFSETS} 0 0\n")).expect("room");
    let stopped = Directory { image: Image::read(launch.place()), model: paused.model.clone() };

    [stopped, killed(paused.resume(idle.start()), &launch)]
}

fn create_topics(writer: &mut Writer) {
    let retention_ms = (batch::now().0 - RECENT + 10 * DAY_MS).to_string();
    let topics: [(&'static str, &[(&str, &str)]); 7] = [
        ("timed", &[("retention.ms", &retention_ms)]),
        ("keyed", &COMPACTED),
        ("ledger", &[]),
        ("accounts", &COMPACTED),
        ("pending", &[]),
        (CONSUMED, &[]),
        (DAMAGED, &[]),
    ];
    for (name, configs) in topics {
        writer.create(name, &[configs, &SMALL].concat());
    }
    writer.start_coordinators();
    writer.alter(OFFSETS, SEGMENT_BYTES, "400");
}

fn write_first_part(writer: &mut Writer) {
    writer.play("keyed", "ab cd ab ef Cg ah bi jk lm");
    writer.play("accounts", "1ab 2cd 1+ 2+ 1ac 1- 2bd 2+ ef 1Eg 1+ hi");
    writer.play("ledger", "1ab 2cd 1+ 2ef 1gh 2- ij 1- 2kl 1mn 2+ 1op 1+ 2qr 1st 2- 1+");
    writer.play("pending", "ab 1cd 1+ 3ef gh 3ij kl");
    writer.play(CONSUMED, &"ab ".repeat(14));
    // In the middle of a segment and of a batch.
    assert_eq!(delete_records(&mut writer.client, CONSUMED, 11), (0, 11));
    let trimmed = writer.model.topic(CONSUMED);
    trimmed.start = 11;
    trimmed.retained_from = 11;
    writer.play(DAMAGED, &"ab ".repeat(5));
    writer.model.topic(DAMAGED).records.drain(2..4);
}

/// Leaves the compacted topics clean, and the second batch of one topic reported as damaged.
fn clean_and_scrub(launch: &Launch) {
    let segment = SegmentFile::new(Offset(0), FileKind::Log);
    let path = launch.place().join(format!("{DAMAGED}-0/{segment}"));
    let mut bytes = fs::read(&path).expect("it is there");
    bytes[180] ^= 1;
    fs::write(path, bytes).expect("it is ours");
    let broker = case::working(launch.clone()).start();
    wait::until("all has run", || {
        let least = [("cleaner_rounds", 2), ("scrub_passes", 1), ("segments_deleted", 1)];
        least.iter().all(|(name, count)| *count <= broker.count(name))
    });
    broker.stop();
}

/// Later changes of metadata are only in its log.
fn take_metadata_snapshots(launch: &Launch) {
    let broker = launch.clone().set("metadata.log.max.record.bytes.between.snapshots=1").start();
    let folder = launch.place().join(format!("{METADATA}-0"));
    let count = |part: &str| files::names(&folder, |name| name.contains(part)).len();
    wait::until("two snapshots replace a segment", || {
        [".checkpoint", ".part", ".log"].map(count) == [2, 0, 1]
    });
    broker.stop();
}

fn write_second_part(writer: &mut Writer) {
    writer.create("sized", &[("retention.bytes", "800"), SMALL[0], SMALL[1]]);
    writer.create_and_delete("dropped");
    // The third segment begins with expired records and ends with recent ones.
    writer.time = EXPIRED;
    writer.play("timed", &"ab ".repeat(10));
    writer.time = RECENT;
    writer.play("timed", &"ab ".repeat(8));
    writer.model.topic("timed").retained_from = 16;
    // Without two segments it has 950 bytes, and without three 570. A batch or two change nothing.
    writer.play("sized", &"ab ".repeat(18));
    writer.model.topic("sized").retained_from = 16;
    writer.play("keyed", "no Np dq rs Rt Eu av wx Wy bz Lf Gh");
    writer.play("accounts", "1ah 2bi 1- 2+ 1Cj 1- 2Dk 1lm 2+ 1+ 2al 2- no");
    writer.commit("readers", 12);
    writer.commit("auditors", 14);
    writer.commit_in_transaction("copiers", 16, true);
    writer.commit_in_transaction("copiers", 18, false);
    writer.commit("readers", 20);
    // What follows stays in the active segments.
    writer.alter(OFFSETS, SEGMENT_BYTES, "4000");
    writer.alter("ledger", SEGMENT_BYTES, "4000");
    writer.play("ledger", "2uv 1wx 2- 1+ 2yz 2+");
}

/// The server writes its segments 20 ms after an append, so a kill at that moment can't be timed.
/// The partitions' folders are put back instead to what they were before the appends.
fn killed(mut writer: Writer, launch: &Launch) -> Directory {
    writer.open_all();
    let before = Image::read(launch.place());
    writer.play("timed", "ab");
    writer.play("keyed", "Ab");
    writer.commit("latecomers", 22);
    writer.play(CONSUMED, "ab");
    writer.play("ledger", "1ab 2cd 1- 2+");
    writer.play("sized", "ab");
    let model = writer.kill();
    let mut image = Image::read(launch.place());
    let is_put_back = |path: &str| !split(path).0.is_empty() && !path.starts_with(METADATA);
    image.files.retain(|path, _| !is_put_back(path));
    image.files.extend(before.files.into_iter().filter(|(path, _)| is_put_back(path)));
    Directory { image, model }
}
