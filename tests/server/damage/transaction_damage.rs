//! Damaged transaction indexes and markers: what readers of committed records get, what the cleaner
//! removes, and what the operator is told.

use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

use uringlog::disk::plain::PlainDisk;
use uringlog::format::batch::{BatchHeader, Codec};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::recovery::TxnIndexCheck;
use uringlog::log::segments::corrupt_ranges::Boundary;
use uringlog::units::{Offset, Position, ProducerEpoch, ProducerId, Sequence, usize_of};

use crate::api::admin::alter;
use crate::api::transactions::client::{Cluster, Producer};
use crate::damage::losses::{await_pass, filled, folder, reported, scrubbing};
use crate::support::client::{FETCH, fetch_request};
use crate::support::faulty_disk::FaultyDisk;
use crate::support::process::{Broker, Launch, directory};
use crate::support::{batch, files, wait};

const REBUILT: &str = ".txnindex disagreed with the transaction markers in the log, and is rebuilt";

const WITH_CLEANER: &str = "log.cleaner.enable=true";

/// What [`five`] commits.
const ODD: [&str; 3] = ["commit-1", "commit-3", "commit-5"];

/// What [`interleaved`] commits.
const COMMITTED: [&str; 5] = ["commit-1", "commit-3", "commit-5", "commit-7", "commit-9"];

/// A transactional producer of partition 0 of "topic".
struct Writer<'a> {
    cluster: &'a Cluster,
    name: &'static str,
    producer: Producer,
    sequence: i32,
    /// Whether it speaks transaction version 2.
    raises_epoch: bool,
}

impl<'a> Writer<'a> {
    fn new(cluster: &'a Cluster, name: &'static str, raises_epoch: bool) -> Writer<'a> {
        Writer { cluster, name, producer: cluster.init(name, 600_000), sequence: 0, raises_epoch }
    }

    fn write(&mut self, word: &str) {
        if !self.raises_epoch {
            assert_eq!(self.cluster.add(self.name, self.producer, "topic", &[0]), [0]);
        }
        let id = ProducerId(self.producer.0);
        let epoch = ProducerEpoch(self.producer.1);
        let builder = BatchBuilder::new(Codec::None);
        let mut builder = builder.with_producer(id, epoch, Sequence(self.sequence)).transactional();
        let value = format!("{word:150}");
        let record = NewRecord::value(batch::now(), value.as_bytes());
        builder.push(&NewRecord { key: Some(word.as_bytes()), ..record });
        let version = 11 + i16::from(self.raises_epoch);
        let bytes = builder.build();
        let sent = self.cluster.produce(self.name, version, "topic", 0, bytes.as_bytes().into());
        assert_eq!(sent, 0);
        self.sequence += 1;
    }

    fn end(&mut self, commits: bool) {
        let version = 4 + i16::from(self.raises_epoch);
        let ended = self.cluster.end(self.name, version, self.producer, commits).expect("it ends");
        if self.raises_epoch {
            self.producer = ended;
            self.sequence = 0;
        }
        let state = || self.cluster.describe(self.name).transaction_state;
        wait::until("its markers are written", || state().starts_with("Complete"));
        // Decisions are told apart by their milliseconds.
        let ended_at = batch::now();
        wait::until("the clock moves", || ended_at < batch::now());
    }

    /// Odd numbers commit.
    fn transact(&mut self, numbers: Range<u32>) {
        for number in numbers {
            let commits = number % 2 == 1;
            self.write(&format!("{}-{number}", if commits { "commit" } else { "abort" }));
            self.end(commits);
        }
    }
}

/// The files of a stopped server, to be damaged again and again.
struct Original {
    files: Vec<(PathBuf, Vec<u8>)>,
}

impl Original {
    fn written(configs: &[(&str, &str)], write: impl FnOnce(&Cluster)) -> Original {
        Original::written_with(WITH_CLEANER, configs, write)
    }

    fn written_with(
        setting: &str,
        configs: &[(&str, &str)],
        write: impl FnOnce(&Cluster),
    ) -> Original {
        let within = directory();
        let cluster = Cluster::new(launch(within.path()).set(setting).start());
        cluster.broker.connect().create("topic", 1, configs);
        write(&cluster);
        let (_, launch) = cluster.broker.stop();
        let mut files = Vec::new();
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            for name in files::names(&launch.place().join(&folder), |_| true) {
                match fs::read(launch.place().join(&folder).join(&name)) {
                    Ok(bytes) => files.push((folder.join(name), bytes)),
                    Err(_) => folders.push(folder.join(name)),
                }
            }
        }
        Original { files }
    }

    fn copy(&self, within: &Path) -> Launch {
        let launch = launch(within).set(WITH_CLEANER);
        for (name, bytes) in &self.files {
            let path = launch.place().join(name);
            fs::create_dir_all(path.parent().expect("it is inside")).expect("there is room");
            fs::write(path, bytes).expect("there is room");
        }
        launch
    }
}

fn launch(within: &Path) -> Launch {
    let launch = Launch::new("auto").shards(1).journal(false).in_directory(&within.join("data"));
    launch.set("transaction.state.log.num.partitions=2").set("offsets.topic.num.partitions=1")
}

/// One segment, with the marker of transaction N at offset 2 N - 1.
fn five(raises_epoch: bool) -> Original {
    Original::written(&[], |cluster| Writer::new(cluster, "one", raises_epoch).transact(1..6))
}

/// Four segments, each with an abort. One transaction begins in the first and ends in the second.
fn interleaved(policy: &str) -> Original {
    let configs = [
        ("internal.segment.bytes", "1024"),
        ("cleanup.policy", policy),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    // The cleaner's first look at a new topic may come after the first rolls.
    Original::written_with("log.cleaner.enable=false", &configs, |cluster| {
        let mut one = Writer::new(cluster, "one", false);
        let mut long = Writer::new(cluster, "long", true);
        one.transact(1..3);
        long.write("abort-long");
        one.transact(3..5);
        long.end(false);
        one.transact(5..11);
    })
}

/// What a consumer gets from an offset on. As in Kafka's client, only an abort marker ends an
/// aborted transaction.
fn committed(broker: &Broker, mut offset: i64) -> Vec<String> {
    let mut client = broker.connect();
    let mut words = Vec::new();
    loop {
        let request = fetch_request("topic", 0, offset, 1 << 20).with_isolation_level(1);
        let response = client.call(&request, FETCH).responses.remove(0).partitions.remove(0);
        assert_eq!(
            (response.error_code, response.last_stable_offset),
            (0, response.high_watermark)
        );
        if offset == response.high_watermark {
            return words;
        }
        let mut ahead = response.aborted_transactions.unwrap_or_default();
        let mut aborted = Vec::new();
        let bytes = response.records.unwrap_or_default();
        assert!(!bytes.is_empty(), "a consumer waits at {offset}");
        for (header, range) in batches(&bytes) {
            offset = header.base_offset + i64::from(header.last_offset_delta) + 1;
            let begun = ahead.extract_if(.., |transaction| transaction.first_offset < offset);
            aborted.extend(begun.map(|transaction| transaction.producer_id.0));
            if header.is_control() && bytes[range.clone()].get(69) == Some(&0) {
                aborted.retain(|producer| *producer != header.producer_id.0);
            } else if !header.is_control() && !aborted.contains(&header.producer_id.0) {
                let values = batch::records(&bytes[range]).into_iter();
                words.extend(
                    values.map(|record| String::from_utf8_lossy(&record.1).trim().to_owned()),
                );
            }
        }
    }
}

fn batches(bytes: &[u8]) -> Vec<(BatchHeader, Range<usize>)> {
    let mut found = Vec::new();
    let mut at = 0;
    while let Ok(header) = BatchHeader::decode(&bytes[at..]) {
        found.push((header, at..at + usize_of(header.size.0)));
        at += usize_of(header.size.0);
    }
    found
}

fn paths(launch: &Launch, extension: &str) -> Vec<PathBuf> {
    let names = files::names(&folder(launch), |name| name.ends_with(extension));
    names.into_iter().map(|name| folder(launch).join(name)).collect()
}

/// Returns what the file had.
fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let original = fs::read(path).expect("it is there");
    let mut bytes = original.clone();
    change(&mut bytes);
    fs::write(path, bytes).expect("it is ours");
    original
}

/// Changes the bytes of the batches with these offsets, which lie in one segment.
fn damage(launch: &Launch, offsets: Range<i64>, change: impl Fn(&mut [u8])) {
    for path in paths(launch, ".log") {
        edit(&path, |bytes| {
            let mut hit = batches(bytes);
            hit.retain(|batch| offsets.contains(&batch.0.base_offset));
            if let Some((first, last)) = hit.first().zip(hit.last()) {
                change(&mut bytes[first.1.start..last.1.end]);
            }
        });
    }
}

fn remove_indexes(launch: &Launch) {
    paths(launch, ".txnindex").iter().for_each(|path| fs::remove_file(path).expect("it is ours"));
}

fn remove_coordinator(launch: &Launch) {
    for name in files::names(launch.place(), |name| name.starts_with("__transaction_state")) {
        fs::remove_dir_all(launch.place().join(name)).expect("it is ours");
    }
}

fn repair(launch: &Launch) -> String {
    let done = launch.command(&["repair", "--in-place"]).arg(launch.place()).output();
    String::from_utf8(done.expect("it runs").stdout).expect("text")
}

#[test]
fn every_flipped_bit_of_an_index_is_noticed_and_changes_no_entry() {
    let within = directory();
    let launch = interleaved("delete").copy(within.path());
    let logs = paths(&launch, ".log");
    let base = |path: &Path| {
        Offset(path.file_stem().and_then(|stem| stem.to_str()?.parse().ok()).expect("a segment"))
    };
    assert_eq!((logs.len(), paths(&launch, ".txnindex").len()), (4, 4));
    for pair in logs.windows(2) {
        let at = Position(fs::metadata(&pair[0]).expect("it is there").len());
        let check = TxnIndexCheck {
            directory: folder(&launch).into(),
            segment: base(&pair[0]),
            end: Boundary { at, offset: base(&pair[1]) },
            open: None,
            is_compacted: false,
        };
        let run = || check.run(&mut PlainDisk::new(4, None), None).expect("it can be read");
        let right = run();
        let path = pair[0].with_extension("txnindex");
        let entries: Vec<u8> =
            right.aborted.iter().flat_map(|transaction| transaction.entry().encode()).collect();
        assert!(right.is_index_right && fs::read(&path).is_ok_and(|bytes| bytes == entries));
        for bit in 0..8 * entries.len() {
            edit(&path, |bytes| bytes[bit / 8] ^= 1 << (bit % 8));
            let found = run();
            assert!(!found.is_index_right && found.aborted == right.aborted, "bit {bit}");
            fs::write(&path, &entries).expect("it is ours");
        }
    }
}

#[test]
fn a_damaged_index_is_rebuilt_before_a_consumer_depends_on_it() {
    let original = interleaved("delete");
    // A producer, a first offset, a last stable offset, the last entry, and all of it.
    let faults: [fn(&mut Vec<u8>); 5] = [
        |bytes| bytes[9] ^= 4,
        |bytes| bytes[17] = 0,
        |bytes| bytes[33] ^= 64,
        |bytes| bytes.truncate(bytes.len() - 34),
        Vec::clear,
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let within = directory();
        let launch = original.copy(within.path());
        let indexes = paths(&launch, ".txnindex");
        let right: Vec<Vec<u8>> = indexes.iter().map(|path| edit(path, fault)).collect();
        if number == faults.len() - 1 {
            remove_indexes(&launch);
        }
        let broker = launch.start();
        assert_eq!(committed(&broker, 0), COMMITTED, "fault {number}");
        assert_eq!(Vec::from_iter(indexes.iter().flat_map(fs::read)), right, "fault {number}");
        wait::until("each is told", || broker.output().matches(REBUILT).count() == right.len());
    }
}

#[test]
fn a_fetch_trusts_no_later_index_and_confirms_only_those_that_it_needs() {
    let within = directory();
    let launch = interleaved("delete").copy(within.path());
    let indexes = paths(&launch, ".txnindex");
    // The abort that ends the long transaction is gone, and a later one claims all records.
    fs::remove_file(&indexes[1]).expect("it is ours");
    let right = edit(&indexes[2], |bytes| bytes[17] = 0);
    let cluster = Cluster::new(launch.start());
    assert_eq!(cluster.committed("topic", 0), ["commit-1"].map(|value| format!("{value:150}")));
    assert!(indexes[1].exists() && fs::read(&indexes[2]).is_ok_and(|bytes| bytes != right));
}

#[test]
fn a_fetch_without_transactions_confirms_no_index() {
    let (_, launch) = filled(&Launch::new("auto")).stop();
    // An abort at offset 0, which a confirmation would remove.
    let index = paths(&launch, ".log")[0].with_extension("txnindex");
    fs::write(&index, [0; 34]).expect("it is ours");
    assert_eq!(committed(&launch.start(), 0).len(), 45);
    assert_eq!(fs::read(index).expect("it is there"), [0; 34]);
}

#[test]
fn a_fetch_without_transactions_needs_no_further_descriptor() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let broker = disk.launch("auto", "data").shards(1).journal(false).start();
    let mut client = broker.connect();
    client.create("topic", 1, &[("internal.segment.bytes", "400000")]);
    for bytes in [300_000, 10, 300_000] {
        client.accepted("topic", 0, batch::large(1, bytes));
    }
    let broker = broker.stop().1.start();
    let mut client = broker.connect();
    // This opens the segment, and checks only its first batch.
    assert_eq!(client.fetch("topic", 0, 0, 1).error_code, 0);
    let mut fault = disk.fail("EMFILE open topic-0/ 0");
    let request = fetch_request("topic", 0, 1, 1).with_isolation_level(1);
    let response = client.call(&request, FETCH).responses.remove(0).partitions.remove(0);
    assert_eq!(response.error_code, 0);
    assert_eq!(batch::records(&response.records.unwrap_or_default()).len(), 1);
    assert_eq!(fault.strikes(), 0);
}

#[test]
fn the_next_index_is_confirmed_ahead_of_a_reader_and_without_a_listing() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    let path = &paths(&interleaved("delete").copy(disk.below()), ".txnindex")[2];
    let right = edit(path, |bytes| bytes[9] ^= 4);
    let broker = disk.launch("auto", "data").shards(1).journal(false).start();
    let mut client = broker.connect();
    assert_eq!(client.end("topic", 0), 22);
    let _fault = disk.fail("EIO readdir topic-0 0");
    // The second segment's base, then its middle.
    for offset in [5, 7] {
        assert!(fs::read(path).is_ok_and(|bytes| bytes != right));
        let request = fetch_request("topic", 0, offset, 1).with_isolation_level(1);
        assert_eq!(client.call(&request, FETCH).responses[0].partitions[0].error_code, 0);
    }
    wait::until("it is rebuilt", || fs::read(path).is_ok_and(|bytes| bytes == right));
}

#[test]
fn a_slow_confirmation_keeps_the_cleaner_from_no_other_log() {
    let Some(mut disk) = FaultyDisk::mount() else { return };
    interleaved("compact").copy(disk.below());
    let launch = disk.launch("auto", "data").shards(1).journal(false).set(WITH_CLEANER);
    // The fault must be dropped first, or the server could not end.
    let (broker, mut fault);
    fault = disk.fail("stall open topic-0/0+5.snapshot 0");
    broker = launch.set("log.cleaner.backoff.ms=50").with(&["--log-level", "info"]).start();
    wait::until("the confirmation stalls", || 0 < fault.strikes());
    let mut client = broker.connect();
    client.create("new", 1, &[("internal.segment.bytes", "1024"), ("cleanup.policy", "compact")]);
    for _ in 0..3 {
        client.accepted("new", 0, batch::keyed(b"key", &[0; 600]));
    }
    let is_cleaned = |folder| {
        broker.output().lines().any(|line| line.contains("cleaned from") && line.contains(folder))
    };
    wait::until("the new log is cleaned", || is_cleaned("new-0"));
    assert!(!is_cleaned("topic-0"));
    drop(fault);
    wait::until("the old one follows", || is_cleaned("topic-0"));
}

#[test]
fn the_cleaner_removes_nothing_on_the_word_of_a_damaged_index() {
    let original = interleaved("compact");
    for is_missing in [false, true] {
        let within = directory();
        let launch = original.copy(within.path()).set("log.cleaner.backoff.ms=50");
        match is_missing {
            true => remove_indexes(&launch),
            false => drop(edit(&paths(&launch, ".txnindex")[0], |bytes| bytes[17] = 0)),
        }
        let broker = launch.start();
        wait::until("a round is done", || 0 < broker.count("cleaner_rounds"));
        assert_eq!(committed(&broker, 0), COMMITTED);
        broker.stop();
        // What the cleaner has written raises no alarm.
        let broker = scrubbing(&launch).start();
        assert_eq!(committed(&broker, 0), COMMITTED);
        await_pass(&broker);
        assert!(!broker.output().contains(".txnindex"), "{}", broker.output());
    }
}

#[test]
fn side_files_that_are_removed_while_the_server_runs_fail_no_deletion_and_no_swap() {
    const TOPIC: i8 = 2;
    let original = interleaved("delete");
    let cases = [
        ("retention.bytes", "1", "segments_deleted", 2),
        ("cleanup.policy", "compact", "cleaner_rounds", 1),
    ];
    for (config, value, metric, count) in cases {
        let within = directory();
        let launch = original.copy(within.path()).set("log.initial.task.delay.ms=0");
        let launch = launch.set("log.retention.check.interval.ms=50");
        let broker = launch.clone().set("log.cleaner.backoff.ms=50").start();
        assert_eq!(committed(&broker, 0), COMMITTED);
        for extension in [".index", ".timeindex", ".txnindex"] {
            fs::remove_file(&paths(&launch, extension)[1]).expect("it is ours");
        }
        let mut client = broker.connect();
        assert_eq!(alter(&mut client, (TOPIC, "topic"), (config, 0, Some(value)), false), 0);
        wait::until("the segment is reached", || count <= broker.count(metric));
        // The stop finishes the renames, and fails if a partition is offline.
        let stopped = broker.stop().0;
        assert!(stopped.status.success(), "{}", stopped.output);
        if config == "cleanup.policy" {
            assert_eq!(committed(&launch.start(), 0), COMMITTED);
        }
    }
}

#[test]
fn the_scrubber_rebuilds_an_index_that_nobody_reads() {
    let within = directory();
    let launch = interleaved("delete").copy(within.path());
    let broker = scrubbing(&launch).start();
    assert_eq!(committed(&broker, 0), COMMITTED);
    await_pass(&broker);
    assert!(!broker.output().contains(".txnindex"), "{}", broker.output());
    let path = &paths(&launch, ".txnindex")[1];
    let right = edit(path, |bytes| bytes[9] ^= 4);
    wait::until("it is told", || broker.output().contains(REBUILT));
    assert_eq!(fs::read(path).expect("it is there"), right);
}

#[test]
fn a_marker_with_a_flipped_bit_is_restored_as_it_was_without_another_witness() {
    let within = directory();
    let launch = five(false).copy(within.path());
    let log = &paths(&launch, ".log")[0];
    let right = fs::read(log).expect("it is there");
    // Its offset, its type, its length, its producer, and the checksum of the log's last batch.
    for (offset, byte) in [(9, 18), (7, 50), (3, 69), (5, 11), (1, 7)] {
        let marker = batches(&right).swap_remove(offset).1;
        edit(log, |bytes| bytes[marker.start + byte] ^= 1);
    }
    remove_indexes(&launch);
    remove_coordinator(&launch);
    let said = repair(&launch);
    assert_eq!(said.matches("is restored by its checksum").count(), 5, "{said}");
    assert_eq!(fs::read(log).expect("it is there"), right);
    assert_eq!(committed(&launch.start(), 0), ODD);
    assert_eq!(reported(&folder(&launch)), [""; 0]);
}

#[test]
fn a_destroyed_marker_is_restored_from_the_index_or_the_coordinators_log() {
    let by_index = "the transaction index";
    let by_coordinator = "the coordinator's log";
    for raises_epoch in [false, true] {
        let original = five(raises_epoch);
        for (offsets, witness, expected) in [
            (3..4, by_index, &ODD[..]),
            (5..6, by_index, &ODD),
            (1..2, by_coordinator, &ODD),
            (3..4, by_coordinator, &ODD),
            (9..10, by_coordinator, &ODD),
            (3..7, by_coordinator, &["commit-1", "commit-5"]),
        ] {
            let within = directory();
            let launch = original.copy(within.path());
            damage(&launch, offsets.clone(), |bytes| bytes.fill(0xee));
            let remove = if witness == by_index { remove_coordinator } else { remove_indexes };
            remove(&launch);
            let said = repair(&launch);
            let line = format!("at offset {} is restored from {witness}", offsets.start);
            assert!(said.contains(&line) && !said.contains("doubt"), "{offsets:?}: {said}");
            assert_eq!(committed(&launch.start(), 0), expected, "{offsets:?}: {said}");
        }
    }
}

#[test]
fn without_a_witness_a_transaction_counts_as_aborted_and_is_named() {
    let original = five(false);
    for (offset, expected) in [(3, &ODD[..]), (5, &["commit-1", "commit-5"]), (9, &ODD[..2])] {
        let within = directory();
        let launch = original.copy(within.path());
        let log = fs::read(&paths(&launch, ".log")[0]).expect("it is there");
        let producer = batches(&log)[0].0.producer_id;
        let first = offset - 1;
        damage(&launch, offset..offset + 1, |bytes| bytes.fill(0));
        remove_indexes(&launch);
        remove_coordinator(&launch);
        let said = repair(&launch);
        let line = format!("producer {producer} at offsets {first} to before {offset} is in doubt");
        assert!(said.contains(&line), "{said}");
        assert!(reported(&folder(&launch)).contains(&format!("in_doubt {first} {offset}")));
        assert_eq!(committed(&launch.start(), 0), expected);
    }
}

#[test]
fn a_destroyed_marker_ends_only_its_own_of_two_open_transactions() {
    let original = interleaved("delete");
    // The markers of commit-3 and abort-4, which the long transaction spans, and its own.
    for (offset, has_index, has_coordinator) in
        [(6, false, true), (8, true, false), (9, false, true), (6, false, false)]
    {
        let within = directory();
        let launch = original.copy(within.path());
        damage(&launch, offset..offset + 1, |bytes| bytes.fill(0));
        if !has_index {
            remove_indexes(&launch);
        }
        if !has_coordinator {
            remove_coordinator(&launch);
        }
        let said = repair(&launch);
        let is_known = has_index || has_coordinator;
        assert_eq!(said.contains("in doubt"), !is_known, "{said}");
        let expected = COMMITTED.into_iter().filter(|value| is_known || *value != "commit-3");
        assert_eq!(committed(&launch.start(), 0), Vec::from_iter(expected), "{said}");
    }
}

#[test]
fn a_transaction_stays_aborted_when_the_segment_with_its_marker_is_gone() {
    let original = interleaved("delete");
    for is_repaired in [false, true] {
        let within = directory();
        let launch = original.copy(within.path());
        let log = paths(&launch, ".log").swap_remove(1);
        for extension in ["log", "index", "timeindex", "txnindex"] {
            fs::remove_file(log.with_extension(extension)).expect("it is ours");
        }
        let said = if is_repaired { repair(&launch) } else { String::new() };
        assert_eq!(committed(&launch.start(), 0), ["commit-1", "commit-7", "commit-9"], "{said}");
    }
}

#[test]
fn damaged_records_end_no_transaction() {
    let original = Original::written(&[], |cluster| {
        let mut writer = Writer::new(cluster, "one", false);
        ["first", "second", "third"].into_iter().for_each(|word| writer.write(word));
        writer.end(true);
    });
    for is_destroyed in [false, true] {
        let within = directory();
        let launch = original.copy(within.path());
        damage(&launch, 1..2, |bytes| if is_destroyed { bytes.fill(0) } else { bytes[10] ^= 4 });
        if !is_destroyed {
            remove_coordinator(&launch);
        }
        let said = repair(&launch);
        assert!(!said.contains("of producer"), "{said}");
        assert_eq!(committed(&launch.start(), 0), ["first", "third"]);
    }
}

#[test]
fn a_start_restores_the_markers_that_it_misses() {
    let original = five(false);
    for is_cut in [false, true] {
        let within = directory();
        let launch = original.copy(within.path());
        if is_cut {
            edit(&paths(&launch, ".log")[0], |bytes| bytes.truncate(bytes.len() - 78));
        } else {
            damage(&launch, 3..4, |bytes| bytes[69] ^= 1);
            for name in [".kafka_cleanshutdown", "durable-points"] {
                fs::remove_file(launch.place().join(name)).expect("it is ours");
            }
        }
        assert_eq!(committed(&launch.start(), 0), ODD);
    }
}

#[test]
fn a_restored_marker_is_no_fault_of_the_time_index() {
    let within = directory();
    let write = |cluster: &Cluster| Writer::new(cluster, "one", false).transact(1..2);
    let launch = Original::written(&[], write).copy(within.path());
    // As in a backup from before the marker, whose only batch is of the time 1.
    edit(&paths(&launch, ".log")[0], |bytes| {
        let length = u32::from_be_bytes(bytes[8..12].try_into().expect("four bytes"));
        bytes.truncate(12 + usize_of(length.into()));
        bytes[27..43].copy_from_slice(&[1_i64.to_be_bytes(); 2].concat());
        let crc = crc32c::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    });
    edit(&paths(&launch, ".timeindex")[0], |bytes| {
        *bytes = vec![0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0]
    });
    let broker = launch.start();
    assert_eq!(committed(&broker, 0), ODD[..1]);
    wait::until("the marker is restored", || broker.output().contains("is restored from"));
    assert!(!broker.output().contains(".timeindex"), "{}", broker.output());
}

#[test]
fn a_hidden_marker_changes_the_end_of_no_transaction() {
    let original = interleaved("delete");
    // The markers of commit-1 and abort-2.
    for (offset, has_index) in [(1, true), (3, true), (3, false)] {
        let within = directory();
        let launch = original.copy(within.path());
        damage(&launch, offset..offset + 1, |bytes| bytes.fill(0));
        if !has_index {
            remove_indexes(&launch);
        }
        let broker = scrubbing(&launch).start();
        let hidden = [format!("damaged {offset} {}", offset + 1)];
        wait::until("it is found", || reported(&folder(&launch)) == hidden);
        assert_eq!(committed(&broker, 0), COMMITTED);
        assert_eq!(reported(&folder(&launch)), hidden);
    }
}

#[test]
fn records_that_are_torn_at_the_length_of_a_marker_end_no_transaction() {
    let original = Original::written(&[], |cluster| {
        let mut writer = Writer::new(cluster, "one", false);
        ["first", "second"].into_iter().for_each(|word| writer.write(word));
    });
    let within = directory();
    let launch = original.copy(within.path());
    edit(&paths(&launch, ".log")[0], |bytes| {
        let at = batches(bytes)[1].1.start;
        // The last offset delta and the count of a batch of three records.
        bytes[at + 26] = 2;
        bytes[at + 60] = 3;
        bytes.truncate(at + 78);
    });
    paths(&launch, ".snapshot").iter().for_each(|path| fs::remove_file(path).expect("it is ours"));
    remove_coordinator(&launch);
    let said = repair(&launch);
    let left = fs::read(&paths(&launch, ".log")[0]).expect("it is there");
    assert_eq!(batches(&left).len(), 1, "{said}");
}

#[test]
fn a_torn_marker_that_the_coordinator_will_write_again_is_not_taken_for_an_abort() {
    let within = directory();
    let launch = five(false).copy(within.path());
    damage(&launch, 9..10, |bytes| bytes[61..].fill(0));
    // The coordinator has decided the commit, and not heard of its marker.
    for name in files::names(launch.place(), |name| name.starts_with("__transaction_state")) {
        let log = launch.place().join(name).join("00000000000000000000.log");
        edit(&log, |bytes| {
            let at = batches(bytes).last().map_or(0, |batch| batch.1.start);
            bytes.truncate(at);
        });
    }
    let said = repair(&launch);
    assert!(!said.contains("in doubt"), "{said}");
}

#[test]
fn a_restored_marker_without_a_time_places_no_decision() {
    let original = five(false);
    let within = directory();
    let launch = original.copy(within.path());
    // The marker of commit-3 comes back from the index alone.
    damage(&launch, 5..6, |bytes| bytes.fill(0xee));
    remove_coordinator(&launch);
    repair(&launch);
    let mended = fs::read(&paths(&launch, ".log")[0]).expect("it is there");
    let within = directory();
    let launch = original.copy(within.path());
    fs::write(&paths(&launch, ".log")[0], mended).expect("it is ours");
    damage(&launch, 7..8, |bytes| bytes.fill(0xee));
    remove_indexes(&launch);
    let said = repair(&launch);
    assert_eq!(committed(&launch.start(), 0), ODD, "{said}");
}

#[test]
fn a_transaction_stays_aborted_when_a_compacted_segment_has_lost_its_last_marker() {
    let original = interleaved("compact");
    for is_repaired in [false, true] {
        let within = directory();
        let launch = original.copy(within.path());
        // The marker of abort-8.
        edit(&paths(&launch, ".log")[2], |bytes| bytes.truncate(bytes.len() - 78));
        let said = if is_repaired { repair(&launch) } else { String::new() };
        assert_eq!(committed(&launch.start(), 0), COMMITTED, "{said}");
    }
}

#[test]
fn of_two_transactions_in_doubt_at_one_offset_neither_shows() {
    for goes_on in [true, false] {
        let original = Original::written(&[], |cluster| {
            let mut writers = ["one", "two"].map(|name| Writer::new(cluster, name, false));
            writers.iter_mut().for_each(|writer| writer.write("doubt"));
            let [one, two] = &mut writers;
            two.end(false);
            one.write("later");
            one.end(true);
            if goes_on {
                two.write("taken-along");
                two.end(true);
                two.transact(1..2);
            }
        });
        let within = directory();
        let launch = original.copy(within.path());
        damage(&launch, 2..3, |bytes| bytes.fill(0));
        paths(&launch, ".snapshot")
            .iter()
            .for_each(|path| fs::remove_file(path).expect("it is ours"));
        remove_indexes(&launch);
        remove_coordinator(&launch);
        let said = repair(&launch);
        let expected = &["later", "commit-1"][..=usize::from(goes_on)];
        assert_eq!(committed(&launch.start(), 0), expected, "{said}");
        let lines = reported(&folder(&launch));
        for line in ["in_doubt 0 2", if goes_on { "in_doubt 1 6" } else { "in_doubt 1 5" }] {
            assert_eq!(lines.iter().filter(|other| *other == line).count(), 1, "{lines:?}");
        }
    }
}

#[test]
fn a_marker_that_a_power_cut_takes_with_the_logs_end_is_appended_again() {
    let original = Original::written(&[], |cluster| {
        let mut open = Writer::new(cluster, "open", false);
        open.transact(1..2);
        open.write("open");
        Writer::new(cluster, "one", false).transact(3..5);
        Writer::new(cluster, "two", true).transact(5..6);
    });
    // The log ends before the marker of abort-4, or that of commit-5.
    for (end, has_coordinator, expected) in [(6, true, 2), (8, true, 3), (8, false, 2)] {
        let within = directory();
        let launch = original.copy(within.path()).with(&["--durability", "page-cache"]);
        edit(&paths(&launch, ".log")[0], |bytes| bytes.truncate(batches(bytes)[end].1.start));
        let synced = ["durable-points", "recovery-point-offset-checkpoint", ".kafka_cleanshutdown"];
        let unsynced = paths(&launch, ".snapshot").into_iter().chain(paths(&launch, ".txnindex"));
        for path in unsynced.chain(synced.map(|name| launch.place().join(name))) {
            fs::remove_file(path).expect("it is ours");
        }
        let _ = fs::remove_file(folder(&launch).join("uringlog-offsets"));
        fs::write(launch.place().join("boot-id"), "another\n").expect("it is ours");
        if !has_coordinator {
            remove_coordinator(&launch);
        }
        let cluster = Cluster::new(launch.start());
        if has_coordinator {
            // It was left open, and a new producer aborts it.
            assert_eq!(cluster.committed("topic", 0).len(), 1);
            cluster.init("open", 600_000);
        }
        assert_eq!(committed(&cluster.broker, 0), ODD[..expected]);
        let doubts = if has_coordinator { &[][..] } else { &["in_doubt 2 8", "in_doubt 7 9"] };
        assert_eq!(reported(&folder(&launch)), doubts);
    }
}

#[test]
fn a_transaction_that_is_open_at_a_power_cut_commits_although_its_beginning_is_compacted_away() {
    let within = directory();
    let launch = launch(within.path()).with(&["--durability", "page-cache"]);
    let cluster = Cluster::new(launch.start());
    cluster.broker.connect().create("topic", 1, &[]);
    let mut writer = Writer::new(&cluster, "open", false);
    writer.write("commit-1");
    let producer = writer.producer;
    cluster.broker.stop();
    for partition in 0..2 {
        let folder = launch.place().join(format!("__transaction_state-{partition}"));
        edit(&folder.join("00000000000000000000.log"), |content| {
            content.drain(..batches(content).last().map_or(0, |(_, bytes)| bytes.start));
        });
    }
    for name in ["durable-points", "recovery-point-offset-checkpoint", ".kafka_cleanshutdown"] {
        fs::remove_file(launch.place().join(name)).expect("it is ours");
    }
    fs::write(launch.place().join("boot-id"), "another\n").expect("it is ours");
    let cluster = Cluster::new(launch.start());
    Writer { cluster: &cluster, name: "open", producer, sequence: 1, raises_epoch: false }
        .end(true);
    assert_eq!(committed(&cluster.broker, 0), ODD[..1]);
    assert_eq!(reported(&folder(&launch)), [""; 0]);
}

#[test]
fn repair_aborts_a_transaction_whose_marker_is_cut_off_without_a_witness() {
    let within = directory();
    let launch = five(false).copy(within.path());
    edit(&paths(&launch, ".log")[0], |bytes| bytes.truncate(batches(bytes)[7].1.start + 30));
    paths(&launch, ".snapshot").iter().for_each(|path| fs::remove_file(path).expect("it is ours"));
    remove_indexes(&launch);
    remove_coordinator(&launch);
    let said = repair(&launch);
    assert_eq!(committed(&launch.start(), 0), ODD[..2], "{said}");
    assert_eq!(reported(&folder(&launch)), ["truncated 7 10", "in_doubt 6 7"]);
}

#[test]
fn a_transaction_stays_aborted_when_a_compacted_topic_loses_the_segment_with_its_marker() {
    check_loss_of_second_segment(&interleaved("compact"));
}

#[test]
fn a_transaction_of_which_the_cleaner_has_left_an_empty_batch_ends_when_its_marker_is_lost() {
    const TOPIC: i8 = 2;
    const HOUR_MS: &str = "3600000";
    let configs = [
        ("internal.segment.bytes", "1024"),
        ("cleanup.policy", "compact"),
        ("min.cleanable.dirty.ratio", "0"),
        ("min.compaction.lag.ms", HOUR_MS),
    ];
    let original = Original::written(&configs, |cluster| {
        let set_lag = |lag_ms| {
            let change = ("min.compaction.lag.ms", 0, Some(lag_ms));
            assert_eq!(alter(&mut cluster.broker.connect(), (TOPIC, "topic"), change, false), 0);
        };
        let mut one = Writer::new(cluster, "one", false);
        let mut long = Writer::new(cluster, "long", true);
        one.transact(1..3);
        long.write("abort-long");
        one.transact(3..5);
        long.end(false);
        // Only the first segment is sealed. The cleaner keeps the last batch of a round, emptied.
        set_lag("0");
        wait::until("the first segment is cleaned", || 0 < cluster.broker.count("cleaner_rounds"));
        set_lag(HOUR_MS);
        one.transact(5..11);
    });
    let is_first_log = |name: &Path| name.ends_with("topic-0/00000000000000000000.log");
    let (_, first_log) = original.files.iter().find(|file| is_first_log(&file.0)).expect("a log");
    let (last_header, _) = batches(first_log).pop().expect("a batch");
    assert!(last_header.is_transactional() && !last_header.is_control());
    assert_eq!(last_header.record_count, 0);
    check_loss_of_second_segment(&original);
}

/// Removes the segment that has the marker of the long transaction, which must stay aborted.
fn check_loss_of_second_segment(original: &Original) {
    for is_repaired in [false, true] {
        let within = directory();
        let launch = original.copy(within.path());
        let log = paths(&launch, ".log").swap_remove(1);
        for extension in ["log", "index", "timeindex", "txnindex", "snapshot"] {
            fs::remove_file(log.with_extension(extension)).expect("it is ours");
        }
        let said = if is_repaired { repair(&launch) } else { String::new() };
        assert_eq!(committed(&launch.start(), 0), ["commit-1", "commit-7", "commit-9"], "{said}");
    }
}

#[test]
fn the_index_is_a_witness_in_a_part_that_is_split_off() {
    let within = directory();
    let launch = five(false).copy(within.path());
    // The marker of commit-3, and the record of commit-1.
    for offset in [5, 0] {
        damage(&launch, offset..offset + 1, |bytes| bytes[61..].fill(0xee));
    }
    remove_coordinator(&launch);
    let said = repair(&launch);
    assert_eq!(committed(&launch.start(), 0), ODD[1..], "{said}");
}

#[test]
fn an_index_proves_no_commit_of_a_transaction_that_may_have_ended_in_a_later_hole() {
    let configs = [("internal.segment.bytes", "1024")];
    let original = Original::written(&configs, |cluster| {
        let mut one = Writer::new(cluster, "one", false);
        let mut long = Writer::new(cluster, "long", true);
        long.write("abort-long");
        one.transact(1..4);
        long.end(false);
        long.transact(5..6);
    });
    let within = directory();
    let launch = original.copy(within.path());
    // The marker of the long transaction, in the second segment, and all of commit-1.
    damage(&launch, 7..8, |bytes| bytes.fill(0xee));
    damage(&launch, 1..3, |bytes| bytes.fill(0xee));
    remove_coordinator(&launch);
    let said = repair(&launch);
    assert_eq!(committed(&launch.start(), 0), ODD[1..], "{said}");
}

#[test]
fn a_lost_marker_is_appended_to_a_full_segment() {
    // Three batches of records and two markers fit, and the third marker begins a segment.
    let configs = [("internal.segment.bytes", "900")];
    let original =
        Original::written(&configs, |cluster| Writer::new(cluster, "one", false).transact(1..4));
    let within = directory();
    let launch = original.copy(within.path());
    let last = paths(&launch, ".log").swap_remove(1);
    assert!(last.ends_with("00000000000000000005.log"));
    for extension in ["log", "index", "timeindex", "snapshot"] {
        fs::remove_file(last.with_extension(extension)).expect("it is ours");
    }
    // Only the durable point knows that the log went on.
    for name in ["recovery-point-offset-checkpoint", ".kafka_cleanshutdown"] {
        fs::remove_file(launch.place().join(name)).expect("it is ours");
    }
    assert_eq!(committed(&launch.start(), 0), ODD[..2]);
    assert_eq!(reported(&folder(&launch)), ["truncated 5 6"]);
}
