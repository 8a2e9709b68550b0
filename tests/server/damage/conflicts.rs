//! After a power cut, a log has other batches where the journal has acknowledged ones. Each piece
//! of advice is followed here.

use std::fs;
use std::path::PathBuf;

use uringlog::format::batch::{BatchHeader, Codec};
use uringlog::format::journal_count::KAFKA_GUARD_NAME;
use uringlog::format::kraft::MetadataRecord;
use uringlog::format::names::TopicName;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::{LeaderEpoch, Offset, TopicId, usize_of};

use crate::damage::losses::reported;
use crate::host::places::assert_says;
use crate::support::batch::{self, consume, now};
use crate::support::files::{names, reboot};
use crate::support::process::{Broker, Launch, SharedDirectory, directory};

const KAFKA_STORAGE_ERROR: i16 = 56;
const METADATA: &str = "__cluster_metadata-0";
const FIRST_LOG: &str = "00000000000000000000.log";

/// A directory after a power cut. The topics `one`, `two` and `late` have acknowledged the values 0
/// to 3. Only the journal has the last three of each, and the creation of `late`.
struct Cut {
    launch: Launch,
    within: SharedDirectory,
}

impl Cut {
    fn new() -> Cut {
        let within = directory();
        let launch = Launch::at("auto", &within.path().join("data")).journal(true);
        let launch = launch.set("uringlog.sync.interval.ms=0").set("log.index.size.max.bytes=4096");
        let broker = launch.start();
        let cut = Cut { launch, within };
        let mut client = broker.connect();
        let length = |folder: &str| fs::metadata(cut.log(folder)).expect("it is there").len();
        let mut synced = Vec::new();
        for topic in ["one", "two", "late"] {
            synced.extend((topic == "late").then(|| (METADATA.to_owned(), length(METADATA))));
            client.create(topic, 1, &[]);
            client.accepted(topic, 0, batch::of(&[format!("{topic} 0")]));
            broker.await_written();
            synced.push((format!("{topic}-0"), length(&format!("{topic}-0"))));
            for number in 1..4 {
                client.accepted(topic, 0, batch::of(&[format!("{topic} {number}")]));
            }
        }
        broker.kill();
        for (folder, length) in synced {
            let file = fs::File::options().write(true).open(cut.log(&folder));
            file.and_then(|file| file.set_len(length)).expect("it is ours");
        }
        reboot(&cut.launch);
        cut
    }

    fn path(&self, name: &str) -> PathBuf {
        self.launch.place().join(name)
    }

    fn log(&self, folder: &str) -> PathBuf {
        self.path(folder).join(FIRST_LOG)
    }

    /// Appends a batch for each value as Kafka would, in a later epoch. `None` is a control batch.
    fn append(&self, folder: &str, values: &[Option<Vec<u8>>], rolls: bool) {
        let mut path = self.log(folder);
        let mut bytes = fs::read(self.log(folder)).expect("a log");
        let mut at = 0;
        let mut next = Offset(0);
        while let Ok(header) = BatchHeader::decode(&bytes[at..]) {
            at += usize_of(header.size.0);
            next = header.last_offset().expect("stored") + 1;
        }
        let epochs = format!("0\n2\n0 0\n1 {next}\n");
        fs::write(path.with_file_name("leader-epoch-checkpoint"), epochs).expect("it is ours");
        if rolls {
            path = path.with_file_name(format!("{:020}.log", next.0));
            bytes = Vec::new();
        }
        for value in values {
            let mut builder = BatchBuilder::new(Codec::None);
            builder = if value.is_none() { builder.control() } else { builder };
            let key = value.is_none().then_some(&[0, 0, 0, 2][..]);
            builder.push(&NewRecord {
                key,
                ..NewRecord::value(now(), value.as_deref().unwrap_or(&[0; 9]))
            });
            let mut batch = builder.build();
            batch.assign(next, LeaderEpoch(1));
            bytes.extend(batch.as_bytes());
            next = next + 1;
        }
        fs::write(path, bytes).expect("it is ours");
    }

    fn set_guard(&self, is_there: bool) {
        let guard = self.path(KAFKA_GUARD_NAME);
        drop(if is_there { fs::create_dir(&guard) } else { fs::remove_dir(&guard) });
    }

    /// The exit status and all output of a command that runs beside the data directory.
    fn run(&self, words: &[&str]) -> (Option<i32>, String) {
        let done = self.launch.command(words).current_dir(self.within.path()).output();
        let done = done.expect("it runs");
        (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).expect("text"))
    }

    /// Runs the command that a message names.
    fn follow(&self, advice: &str) -> (Option<i32>, String) {
        let (_, command) = advice.split_once("run `uringlog ").expect("it names a command");
        self.run(&Vec::from_iter(command.split('`').next().expect("it ends").split(' ')))
    }

    fn kept(&self) -> Vec<String> {
        names(self.launch.place(), |name| name.starts_with("conflict-"))
    }
}

fn values(broker: &Broker, topic: &str, from: i64) -> Vec<String> {
    let found = consume(&mut broker.connect(), topic, 0, from).into_iter();
    found.map(|(_, value)| String::from_utf8(value).expect("text")).collect()
}

fn assert_whole(broker: &Broker, topics: &[&str]) {
    for topic in topics {
        assert_eq!(
            values(broker, topic, 0),
            [0, 1, 2, 3].map(|number| format!("{topic} {number}"))
        );
    }
}

fn assert_offline(broker: &Broker, topic: &str) {
    assert_eq!(broker.connect().list_offset(topic, 0, -1).0, KAFKA_STORAGE_ERROR);
}

fn new_topic() -> Option<Vec<u8>> {
    let name = TopicName::new("kafkas").expect("a legal name");
    Some(MetadataRecord::Topic { name, topic_id: TopicId([7; 16]) }.encode())
}

#[test]
fn after_kafkas_refused_start_every_command_finds_everything() {
    for (command, served, has_guard, rolls) in [
        (&["--version"][..], "data", true, false),
        (&["--version"], "data", false, false),
        (&["--version"], "data", true, true),
        (&["recover", "data"], "data", true, false),
        (&["repair", "data", "--to", "copy"], "copy", true, false),
        (&["backup", "data", "backup"], "copy", true, false),
    ] {
        let cut = Cut::new();
        cut.set_guard(has_guard);
        let idle = vec![Some(MetadataRecord::NoOp.encode()); 9];
        cut.append(METADATA, &[vec![None], idle].concat(), rolls);
        let (status, said) = cut.run(command);
        assert_eq!(status, Some(0), "{said}");
        if command[0] == "backup" {
            assert_eq!(cut.run(&["restore", "backup", served]).0, Some(0));
        }
        let launch = cut.launch.clone().in_directory(&cut.within.path().join(served));
        let broker = launch.start();
        assert_whole(&broker, &["one", "two", "late"]);
        assert_eq!(broker.gauge("last_loss_timestamp_seconds"), 0, "{command:?}");
        broker.connect().create("later", 1, &[]);
        assert!(broker.stop().0.status.success());
        let (status, said) = cut.run(&["verify", served]);
        assert_eq!(status, Some(0), "{said}");
    }
}

#[test]
fn a_change_that_kafka_has_acknowledged_is_not_undone_and_costs_no_record() {
    let cut = Cut::new();
    cut.set_guard(false);
    cut.append(METADATA, &[None, new_topic()], false);
    let kafkas = fs::read(cut.log(METADATA)).expect("a log");
    cut.launch.refusal();
    let advice = cut.launch.refusal();
    assert_says(&advice, &[METADATA, &cut.kept()[0], "no longer serves"]);
    assert!(fs::read(cut.log(METADATA)).expect("a log") == kafkas);
    assert_eq!(cut.follow(&advice).0, Some(1));
    let broker = cut.launch.start();
    assert_whole(&broker, &["one", "two"]);
    assert!(broker.output().contains("late-0: no topic of this broker"), "{}", broker.output());
    fs::remove_file(cut.path("late-0/partition.metadata")).expect("as it is advised");
    broker.connect().create("late", 1, &[("retention.ms", "-1")]);
    assert_whole(&broker, &["late"]);
}

#[test]
fn a_conflict_takes_one_partition_offline_until_repair_keeps_both_sides() {
    for rolls in [false, true] {
        let cut = Cut::new();
        cut.append("one-0", &[Some(b"kafka's".to_vec())], rolls);
        let mut advice = String::new();
        for is_killed in [true, false, false] {
            let broker = cut.launch.start();
            assert_whole(&broker, &["two", "late"]);
            assert_offline(&broker, "one");
            advice = broker.output();
            if is_killed { drop(broker.kill()) } else { drop(broker.stop()) }
        }
        let kept = cut.kept();
        assert_says(&advice, &["one-0 is offline: from offset 1 on", &kept[0], "no longer serves"]);
        for command in [&["verify", "data"][..], &["recover", "data"], &["backup", "data", "copy"]]
        {
            let (status, said) = cut.run(command);
            assert!(status != Some(0) && said.contains(&kept[0]), "{command:?}: {said}");
        }

        let (status, said) = cut.follow(&advice);
        let quarantine = "00000000000000000001.log.quarantine";
        assert!(status == Some(1) && said.contains(quarantine), "{said}");
        assert_eq!(
            (cut.kept().len(), reported(&cut.path("one-0"))),
            (0, vec!["quarantined 1 null".to_owned()])
        );
        fs::create_dir(cut.path("rescued-0")).expect("it is ours");
        let rescued = cut.path("rescued-0/00000000000000000001.log");
        fs::copy(cut.path("one-0").join(quarantine), rescued).expect("it is ours");
        let broker = cut.launch.start();
        broker.connect().create("rescued", 1, &[("retention.ms", "-1")]);
        assert_eq!(values(&broker, "one", 0), ["one 0", "kafka's"]);
        assert_eq!(values(&broker, "rescued", 1), ["one 1", "one 2", "one 3"]);
    }
}

#[test]
fn repair_keeps_the_records_that_another_program_has_replaced_before_a_roll() {
    let cut = Cut::new();
    cut.append("one-0", &[Some(b"k".to_vec())], false);
    cut.append("one-0", &[Some(b"after the roll".to_vec())], true);
    let advice = cut.launch.start().stop().0.output;
    assert_says(&advice, &["one-0 is offline: from offset 1 on"]);
    cut.follow(&advice);
    let kept = fs::read(cut.path("one-0/00000000000000000001.log.quarantine")).expect("it is kept");
    let offsets = batch::records(&kept).into_iter().map(|(offset, _)| offset);
    assert_eq!(Vec::from_iter(offsets), [1, 2, 3]);
}

#[test]
fn swapped_folders_lose_nothing_when_they_are_swapped_back() {
    let launch = Launch::new("auto").journal(true).set("uringlog.sync.interval.ms=0");
    let broker = launch.start();
    let mut client = broker.connect();
    client.create("t", 2, &[]);
    for partition in [0, 0, 0, 0, 1] {
        client.accepted("t", partition, batch::of(&[format!("synced {partition}")]));
    }
    let broker = broker.stop().1.start();
    for partition in [0, 1] {
        broker.connect().accepted("t", partition, batch::of(&["in the journal"]));
    }
    broker.kill();
    let swap = || {
        for (from, to) in [("t-0", "aside"), ("t-1", "t-0"), ("aside", "t-1")] {
            fs::rename(launch.place().join(from), launch.place().join(to)).expect("it is ours");
        }
    };
    swap();
    assert_says(&launch.refusal(), &["may have been swapped"]);
    swap();
    let broker = launch.start();
    assert_eq!(
        [0, 1].map(|partition| consume(&mut broker.connect(), "t", partition, 0).len()),
        [5, 2]
    );
}

/// The sample has a data directory with the wrong folder in place, and the right one beside it.
#[test]
fn a_conflict_file_of_version_1_is_replayed() {
    let within = directory();
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/samples/conflict-1.tar.zst");
    let unpacked = zstd::Decoder::new(fs::File::open(sample).expect("it is there")).expect("zstd");
    tar::Archive::new(unpacked).unpack(within.path()).expect("there is room");
    let launch = Launch::at("auto", &within.path().join("data"));
    assert_offline(&launch.start(), "one");
    let folder = launch.place().join("one-0");
    fs::remove_dir_all(&folder).expect("it is ours");
    fs::rename(within.path().join("right"), folder).expect("it is ours");
    assert_whole(&launch.start(), &["one"]);
}

#[test]
fn the_kept_records_wait_for_the_right_folder() {
    let cut = Cut::new();
    let folder = cut.path("one-0");
    let right = cut.within.path().join("right");
    fs::create_dir(&right).expect("it is ours");
    for name in names(&folder, |_| true) {
        fs::copy(folder.join(&name), right.join(&name)).expect("it is ours");
    }
    cut.append("one-0", &[Some(b"another".to_vec())], false);
    assert_offline(&cut.launch.start(), "one");
    fs::remove_dir_all(&folder).expect("it is ours");
    let broker = cut.launch.start();
    assert_offline(&broker, "one");
    assert_says(&broker.stop().0.output, &["Put the folder back"]);

    fs::rename(&right, &folder).expect("as it is advised");
    let broker = cut.launch.start();
    assert_whole(&broker, &["one", "two", "late"]);
    assert_eq!((cut.kept().len(), broker.count("losses")), (0, 0));
}

#[test]
fn damage_to_the_last_kept_record_is_not_taken_for_a_torn_write() {
    let cut = Cut::new();
    cut.append("one-0", &[Some(b"another".to_vec())], false);
    cut.launch.start().kill();
    let path = cut.path(&cut.kept()[0]);
    let mut bytes = fs::read(&path).expect("it is there");
    let at = bytes.windows(5).position(|window| window == b"one 3").expect("it is kept");
    bytes[at] ^= 0xff;
    fs::write(&path, bytes).expect("it is ours");
    assert_says(&cut.launch.refusal(), &[&cut.kept()[0], "damaged", "drops them"]);
}

#[test]
fn a_folder_that_cannot_be_told_is_put_right_with_what_the_message_says() {
    let cut = Cut::new();
    let path = &cut.path("one-0/partition.metadata");
    fs::write(path, "").expect("it is ours");
    let advice = cut.launch.refusal();
    assert_says(&advice, &["Put that right and start again", "drops those records"]);
    let (_, id) = advice.split_once("topic_id ").expect("it names the id");
    fs::write(path, format!("version: 0\ntopic_id: {}", &id[..22])).expect("it is ours");
    assert_whole(&cut.launch.start(), &["one", "two", "late"]);
}
