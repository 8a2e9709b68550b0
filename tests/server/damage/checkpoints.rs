//! Checkpoint files that are damaged, older than a folder, or another program's: no record is
//! removed or shown on their word alone.

use std::fs;
use std::path::Path;
use std::process::Command;

use uringlog::broker::files::checksums::Known;
use uringlog::format::checksums::{self, Checksum, OffsetCopy, Versions};
use uringlog::format::flipped_bit::flip;
use uringlog::units::{ByteCount, Offset, TopicId};

use crate::damage::losses::{epoch, filled, folder, offsets, reported};
use crate::host::places::assert_says;
use crate::restart::restarts::delete_records;
use crate::support::files::names;
use crate::support::process::{Broker, Launch};
use crate::support::{batch, wait};

const STARTS: &str = "log-start-offset-checkpoint";
const POINTS: &str = "recovery-point-offset-checkpoint";
const CLEANER: &str = "cleaner-offset-checkpoint";
const COPY: &str = "topic-0/uringlog-offsets";

fn launch() -> Launch {
    let launch = Launch::new("auto").journal(false).set("log.initial.task.delay.ms=0");
    launch.set("log.retention.check.interval.ms=10").set("log.cleaner.backoff.ms=10")
}

/// Offsets 12 to 44 of 0 to 44.
fn trimmed() -> Broker {
    let broker = filled(&launch());
    delete_records(&mut broker.connect(), "topic", 0, 12);
    wait::until("retention", || broker.count("segments_deleted") == 1);
    broker
}

/// In the data directory.
pub fn shell(launch: &Launch, script: &str) {
    let ran = Command::new("sh").args(["-ec", script]).current_dir(launch.place()).output();
    assert!(ran.as_ref().is_ok_and(|output| output.status.success()), "{script}: {ran:?}");
}

fn text(launch: &Launch, name: &str) -> String {
    fs::read_to_string(launch.place().join(name)).expect("it is there")
}

pub fn edit(launch: &Launch, name: &str, from: &str, to: &str) {
    let before = text(launch, name);
    assert!(before.contains(from), "{name}: {before}");
    fs::write(launch.place().join(name), before.replacen(from, to, 1)).expect("it is ours");
}

/// As Kafka and earlier releases do.
fn write_as_kafka(launch: &Launch, line: &str) {
    shell(launch, &format!("printf '0\\n1\\n{line}\\n' > {STARTS}.tmp; mv {STARTS}.tmp {STARTS}"));
}

/// Starts and stops it; returns the log.
fn assert_starts_at(launch: &Launch, start: i64) -> String {
    let broker = launch.start();
    assert_eq!(broker.connect().list_offset("topic", 0, -2), (0, start), "{}", broker.output());
    assert_eq!(offsets(&broker, start), Vec::from_iter(start..45));
    broker.stop().0.output
}

fn assert_is_quiet(output: &str) {
    assert!(!output.contains("checkpoint") && !output.contains("uringlog-offsets"), "{output}");
}

#[test]
fn every_flipped_bit_of_a_checkpoint_is_found() {
    let launch = trimmed().stop().1;
    let known = Known::load(launch.place());
    for name in [STARTS, POINTS, CLEANER] {
        let sound = text(&launch, name).into_bytes();
        for bit in 0..8 * sound.len() {
            let mut bytes = sound.clone();
            flip(&mut bytes, bit);
            assert!(known.check(name, &mut bytes).is_damaged, "{name}: bit {bit}");
            assert_eq!(bytes, sound, "{name}: bit {bit}");
        }
    }
}

#[test]
fn a_damaged_log_start_neither_removes_nor_shows_records() {
    let launch = trimmed().kill();
    for (name, from, to) in [
        (STARTS, " 12", " 32"),
        (STARTS, " 12", " 10"),
        (STARTS, " 12", " 999"),
        (STARTS, "topic", "tOPic"),
        (STARTS, "\n1\n", "\nnone\n"),
        (COPY, "12 ", "32 "),
        ("checkpoint-checksums", "true", "trud"),
    ] {
        edit(&launch, name, from, to);
        let verified = launch.command(&["verify"]).arg(launch.place()).output().expect("it runs");
        assert_eq!(verified.status.code(), Some(1), "{name}: {to}");
        assert_says(&assert_starts_at(&launch, 12), &[name.trim_start_matches("topic-0/")]);
        assert_eq!(text(&launch, STARTS), "0\n1\ntopic 0 12\n");
    }
    assert_is_quiet(&assert_starts_at(&launch, 12));
}

#[test]
fn repair_rebuilds_a_damaged_log_start() {
    let launch = trimmed().stop().1;
    edit(&launch, STARTS, " 12", " 32");
    let within = crate::support::process::directory();
    let copy = within.path().join("copy");
    let repair = launch.command(&["repair", "--to"]).args([&copy, launch.place()]).output();
    assert_eq!(repair.expect("it runs").status.code(), Some(0));
    let launch = launch.in_directory(&copy);
    assert_eq!(text(&launch, STARTS), "0\n1\ntopic 0 12\n");
    assert_is_quiet(&assert_starts_at(&launch, 12));
}

#[test]
fn a_crash_between_the_writes_keeps_the_later_start_and_raises_no_alarm() {
    let broker = trimmed();
    delete_records(&mut broker.connect(), "topic", 0, 15);
    let launch = broker.kill();
    edit(&launch, STARTS, " 15", " 12");
    assert_is_quiet(&assert_starts_at(&launch, 15));
}

#[test]
fn a_restored_folder_starts_where_it_did() {
    for (start, restore) in [
        (0, "rm -r topic-0; tar xf backup"),
        (0, "tar xf backup"),
        (3, "rm -r topic-0; tar xf backup"),
    ] {
        let broker = filled(&launch());
        delete_records(&mut broker.connect(), "topic", 0, start);
        let launch = broker.stop().1;
        shell(&launch, "tar cf backup topic-0");
        let broker = launch.start();
        delete_records(&mut broker.connect(), "topic", 0, 35);
        let deleted = || names(&folder(&launch), |name| name.ends_with(".timeindex.deleted"));
        wait::until("retention", || deleted().len() == 3);
        broker.stop();
        shell(&launch, restore);
        assert_says(&assert_starts_at(&launch, start), &[STARTS, "after a restore"]);
        assert_is_quiet(&assert_starts_at(&launch, start));
    }
}

#[test]
fn another_programs_log_start_counts_and_is_confirmed_from_then_on() {
    let launch = trimmed().stop().1;
    // One bit from ours.
    write_as_kafka(&launch, "topic 0 13");
    assert_is_quiet(&assert_starts_at(&launch, 13));
    shell(&launch, &format!("rm {COPY} checkpoint-checksums"));
    write_as_kafka(&launch, "topic 0 14");
    // Nobody opens the partition in this run.
    Launch::at("auto", launch.place()).journal(false).start().stop();
    edit(&launch, STARTS, " 14", " 41");
    assert_says(&assert_starts_at(&launch, 14), &[STARTS]);
}

/// What Kafka and earlier releases leave has neither checksums nor copies.
fn disown(launch: &Launch) {
    shell(launch, &format!("rm -f {COPY} checkpoint-checksums {STARTS}.tmp"));
}

#[test]
fn another_programs_log_start_removes_no_segment_against_the_folder() {
    let launch = trimmed().stop().1;
    for (wrong, is_clean) in [(" 32", true), (" 41", true), (" 32", false), (" 99", false)] {
        disown(&launch);
        shell(&launch, if is_clean { ":" } else { "rm .kafka_cleanshutdown" });
        edit(&launch, STARTS, " 12", wrong);
        assert_says(&assert_starts_at(&launch, 12), &[STARTS, "does not confirm"]);
    }
    disown(&launch);
    edit(&launch, STARTS, " 12", " 92");
    let within = crate::support::process::directory();
    let copy = within.path().join("copy");
    let repair = launch.command(&["repair", "--to"]).args([&copy, launch.place()]).output();
    assert_eq!(repair.expect("it runs").status.code(), Some(0));
    assert_starts_at(&launch.in_directory(&copy), 12);
}

#[test]
fn another_programs_deletion_counts_before_its_segments_are_gone() {
    let launch = trimmed().stop().1;
    // A kill has kept the leader epochs from following.
    write_as_kafka(&launch, "topic 0 25");
    shell(&launch, "rm .kafka_cleanshutdown");
    assert_is_quiet(&assert_starts_at(&launch, 25));
    write_as_kafka(&launch, "topic 0 41");
    edit(&launch, "topic-0/leader-epoch-checkpoint", " 25", " 41");
    assert_is_quiet(&assert_starts_at(&launch, 41));
}

#[test]
fn a_restored_folder_keeps_its_records_without_the_marker_or_the_checksums() {
    for (appended, gone) in [(0, format!("{STARTS}.tmp")), (1, "checkpoint-checksums".to_owned())] {
        let launch = filled(&launch()).stop().1;
        shell(&launch, "tar cf backup topic-0");
        let broker = launch.start();
        for _ in 0..appended {
            broker.connect().accepted("topic", 0, batch::of(&["later"]));
        }
        delete_records(&mut broker.connect(), "topic", 0, 5);
        broker.stop();
        shell(&launch, &format!("rm -r topic-0 {gone}; tar xf backup"));
        assert_says(&assert_starts_at(&launch, 0), &[STARTS, "after a restore"]);
    }
}

#[test]
fn a_log_start_holds_when_its_copy_cannot_be_written() {
    let broker = filled(&launch());
    let launch = broker.stop().1;
    let broker = launch.start();
    assert_eq!(broker.connect().end("topic", 0), 45);
    shell(&launch, &format!("mkdir {COPY}.tmp"));
    delete_records(&mut broker.connect(), "topic", 0, 12);
    broker.kill();
    shell(&launch, &format!("rmdir {COPY}.tmp; test ! -e {COPY}"));
    assert_starts_at(&launch, 12);
}

#[test]
fn a_copy_that_cannot_be_written_is_logged_once_and_costs_no_other_folder_records() {
    let launch = filled(&launch()).stop().1;
    shell(&launch, "tar cf backup topic-0");
    let broker = launch.start();
    broker.connect().create("other", 1, &[]);
    broker.connect().accepted("other", 0, batch::of(&["one", "two"]));
    shell(&launch, "mkdir other-0/uringlog-offsets.tmp");
    delete_records(&mut broker.connect(), "other", 0, 1);
    delete_records(&mut broker.connect(), "topic", 0, 12);
    let output = broker.stop().0.output;
    assert_eq!(output.matches("until it can be written").count(), 1, "{output}");
    shell(&launch, "rm -r topic-0; tar xf backup; rmdir other-0/uringlog-offsets.tmp");
    assert_says(&assert_starts_at(&launch, 0), &[STARTS, "after a restore"]);
    assert_eq!(launch.start().connect().list_offset("other", 0, -2), (0, 1));
}

#[test]
fn a_copy_that_the_device_cannot_read_is_written_anew() {
    let launch = trimmed().stop().1;
    // Reading this at offset 0 fails with EIO.
    shell(&launch, &format!("ln -sf /proc/self/mem {COPY}"));
    assert_says(&assert_starts_at(&launch, 12), &["uringlog-offsets", "is damaged"]);
    assert_is_quiet(&assert_starts_at(&launch, 12));
}

#[test]
fn a_raised_recovery_point_reports_no_loss() {
    let launch = trimmed().stop().1;
    for raised in [" 65", " 99"] {
        edit(&launch, POINTS, " 45", raised);
        assert_says(&assert_starts_at(&launch, 12), &[POINTS]);
        assert_eq!(reported(&folder(&launch)), [""; 0]);
    }
}

#[test]
fn the_cleaner_skips_nothing_for_a_damaged_offset_or_a_restored_folder() {
    let launch = launch();
    let configs = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "1024"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    let idle = launch.clone().set("log.cleaner.enable=false");
    // Each batch fills a segment.
    let append = |count| {
        let broker = idle.start();
        broker.connect().try_create("topic", 1, &configs);
        for _ in 0..count {
            broker.connect().accepted("topic", 0, batch::keyed(b"key", &[0; 600]));
        }
        broker.stop();
    };
    let clean = |left: [i64; 2]| {
        let broker = launch.clone().set("log.cleaner.enable=true").start();
        let is_over = || 0 < broker.count("cleaner_rounds") && offsets(&broker, 0) == left;
        wait::until("the older values are gone", is_over);
        broker.stop().0.output
    };
    append(5);
    shell(&launch, "tar cf backup topic-0");
    assert_is_quiet(&clean([3, 4]));
    for restore in ["rm -r topic-0; tar xf backup", "tar xf backup"] {
        shell(&launch, restore);
        assert_says(&clean([3, 4]), &[CLEANER, "after a restore"]);
    }
    append(2);
    edit(&launch, CLEANER, " 4", " 6");
    assert_says(&clean([5, 6]), &[CLEANER]);
}

#[test]
fn wrong_leader_epochs_are_rebuilt_from_the_batches() {
    const EPOCHS: &str = "topic-0/leader-epoch-checkpoint";
    let launch = filled(&launch()).stop().1;
    // As a damaged journal does, this begins a new epoch.
    shell(&launch, "echo journal-lost > boot-id; rm .kafka_cleanshutdown");
    let broker = launch.start();
    for _ in 0..12 {
        broker.connect().accepted("topic", 0, batch::of(&[[0; 2_000]]));
    }
    broker.stop();
    let sound = "0\n2\n0 0\n1 45\n";
    assert_eq!(text(&launch, EPOCHS), sound);
    for (from, to) in [("45", "05"), ("45", "47"), ("45", "65"), ("1 4", "3 4"), ("0 0", "2 0")] {
        edit(&launch, EPOCHS, from, to);
        let broker = launch.start();
        assert_eq!((broker.connect().end("topic", 0), epoch(&broker)), (57, 1));
        assert_says(&broker.stop().0.output, &["disagrees with the batches"]);
        assert_eq!(text(&launch, EPOCHS), sound, "{to}");
    }
}

#[test]
fn version_1_of_both_files_is_read_and_no_flipped_bit_is() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/samples/checksums-1");
    let read = |name| fs::read(samples.join(name)).expect("a sample");
    let copy = read("uringlog-offsets");
    let sums = read("checkpoint-checksums");
    let expected = OffsetCopy {
        topic: TopicId([7; 16]),
        log_start: Offset(35),
        first_segment: Offset(30),
        first_dirty: Offset(90),
        clean_bytes: ByteCount(4711),
    };
    assert_eq!(OffsetCopy::parse(&copy), Some(expected));
    let new = Checksum::of(b"0\n1\ntopic 0 35\n");
    let old = Checksum::of(b"0\n0\n");
    let versions = Versions { is_confirmed: true, new, old };
    assert_eq!(checksums::parse(&sums), Some([(STARTS.to_owned(), versions)].into()));
    for sound in [copy, sums] {
        for bit in 0..8 * sound.len() {
            let mut bytes = sound.clone();
            flip(&mut bytes, bit);
            assert_eq!((OffsetCopy::parse(&bytes), checksums::parse(&bytes)), (None, None));
        }
    }
}
