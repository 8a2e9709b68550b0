//! A log as a replica: the leader's batches as they are, and a high watermark that follows.

mod damage;
mod engine;
mod high_watermark;
mod leading;
mod producers;
mod readers;
mod remote;
mod truncation;

use std::path::Path;

use uringlog::disk::Disk;
use uringlog::disk::sim::{SimDisk, SimOptions};
use uringlog::format::batch::{self, BatchHeader, Codec, RecordBatch};
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::log::producers::{Ended, Marker};
use uringlog::log::{
    AppendOrigin, Durability, LogConfig, LogSpec, OpenError, OpenOptions, Opening, PartitionLog,
    ReplicaOpening, ReplicateError,
};
use uringlog::units::{
    ByteCount, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicId,
};

use crate::support::{CLEAN, KILLED, START, Store, batch, config, idempotent, spec};

const MODES: [Durability; 2] = [Durability::Device, Durability::PageCache];

type Sim = Store<SimDisk>;

fn spec_of(config: LogConfig) -> LogSpec {
    LogSpec { leader_epoch: LeaderEpoch(9), ..spec(Path::new("/topic-0"), config) }
}

fn replica(config: LogConfig) -> Sim {
    let mut disk = SimDisk::new(SimOptions::default());
    let (mut log, plan) = PartitionLog::create_replica(spec_of(config), START);
    log.complete(disk.run(plan), START);
    Store { log, disk, now: START }
}

fn open(mut disk: SimDisk, config: LogConfig, how: Opening, high_watermark: Offset) -> Sim {
    let replica = ReplicaOpening::new(high_watermark);
    let options = OpenOptions { replica: Some(replica), ..OpenOptions::at(how, &[]) };
    let opened = PartitionLog::open(&mut disk, spec_of(config), options, START);
    Store { log: opened.expect("it opens").0, disk, now: START }
}

fn reopen(replica: Sim, how: Opening, high_watermark: Offset) -> Sim {
    open(replica.disk.reopen(), replica.log.config().clone(), how, high_watermark)
}

/// A leader's batch of so many records, whose time rises with its offset.
fn stamped(base: u64, epoch: i32, count: usize) -> RecordBatch {
    let mut batch = batch(count, 100, time_of(base));
    batch.assign(Offset(base), LeaderEpoch(epoch));
    batch
}

fn time_of(base: u64) -> Timestamp {
    Timestamp(START.0 + i64::try_from(base % 1_000).expect("small"))
}

fn with_header(batch: &RecordBatch, header: BatchHeader) -> RecordBatch {
    let payload = if header.record_count == 0 { &[] } else { batch.payload() };
    RecordBatch::decode(batch::encode(&header, payload)).expect("a whole batch")
}

fn copies(batches: &[RecordBatch]) -> Vec<RecordBatch> {
    batches.iter().map(|batch| with_header(batch, *batch.header())).collect()
}

fn bytes_of(batches: &[RecordBatch]) -> Vec<&[u8]> {
    batches.iter().map(RecordBatch::as_bytes).collect()
}

fn feed(replica: &mut Sim, batches: Vec<RecordBatch>) -> Offset {
    replica.log.append_replicated(batches, START).expect("they are in order")
}

/// Three epochs, an idempotent producer, and transactions of two others that overlap.
fn leader() -> Sim {
    let spec = spec(Path::new("/topic-0"), config(Durability::PageCache));
    let mut leader = Store::create(SimDisk::new(SimOptions::default()), spec);
    for round in 0..12 {
        leader.log.become_leader(LeaderEpoch(round / 4 * 2), START);
        leader.append(batch(2, 300, START));
        leader.append(idempotent(1, 3 * round, 3));
        let producer_id = ProducerId(2 + i64::from(round % 2));
        let epoch = ProducerEpoch(0);
        if 2 <= round {
            let commits = round % 3 == 0;
            let marker =
                Marker { producer_id, epoch, raises_epoch: false, coordinator_epoch: 5, commits };
            leader.log.append_marker(&marker, START).expect("its transaction is open");
        }
        let builder = BatchBuilder::new(Codec::None);
        let mut builder =
            builder.with_producer(producer_id, epoch, Sequence(round / 2)).transactional();
        builder.push(&NewRecord::value(START, b"in a transaction"));
        leader.log.append(builder.build(), AppendOrigin::Verified, START).expect("it is valid");
    }
    leader.settle();
    leader
}

fn assert_equal(replica: &mut Sim, leader: &mut Sim) {
    assert_eq!(
        bytes_of(&replica.batches_from(Offset(0))),
        bytes_of(&leader.batches_from(Offset(0)))
    );
    let state = |log: &PartitionLog| {
        let mut producers = log.producers().entries();
        producers.sort_by_key(|producer| producer.producer_id);
        let aborted: Vec<Ended> = log.aborted(Offset(0), Offset::MAX).copied().collect();
        let epochs =
            Vec::from_iter((0..6).map(|epoch| log.end_offset_for_epoch(LeaderEpoch(epoch))));
        (producers, aborted, epochs, log.last_stable())
    };
    assert!(3 < state(&leader.log).1.len(), "the history has aborted transactions");
    assert_eq!(state(&replica.log), state(&leader.log));
}

#[test]
fn a_replica_ends_with_the_batches_and_the_state_of_its_leader() {
    let mut leader = leader();
    let batches = leader.batches_from(Offset(0));
    let end = leader.log.cursors().log_end;
    for mode in MODES {
        let mut replica = replica(LogConfig { segment_bytes: ByteCount(1_500), ..config(mode) });
        assert_eq!(replica.log.last_epoch(), None);
        for response in batches.chunks(7) {
            let stored = feed(&mut replica, copies(response));
            replica.log.follow_high_watermark(end);
            replica.settle();
            assert_eq!(replica.log.stored_end(), stored);
        }
        assert_equal(&mut replica, &mut leader);
        let files = replica.disk.tree(Path::new("/topic-0")).expect("it is there");
        let epochs = &files[Path::new("leader-epoch-checkpoint")];
        assert_eq!(String::from_utf8_lossy(epochs), "0\n3\n0 0\n2 26\n4 54\n");
        let mut replica = reopen(replica, KILLED, end);
        assert_equal(&mut replica, &mut leader);
        replica.close();
        assert_equal(&mut reopen(replica, CLEAN, end), &mut leader);
    }
}

/// Gaps of a compacted log, a batch without records, one above every limit, and offsets that no
/// index of the segment could reach.
fn unusual() -> Vec<RecordBatch> {
    let emptied = stamped(20, 1, 3);
    let emptied = with_header(&emptied, BatchHeader { record_count: 0, ..*emptied.header() });
    let far = 1 << 33;
    let farther = 1 << 40;
    let bases = [(5, 1), (10, 2), (30, 100), (200, 1), (far, 2), (far + 9, 1), (farther, 1)];
    let mut batches = Vec::from_iter(bases.map(|(base, count)| stamped(base, 1, count)));
    batches.insert(2, emptied);
    batches
}

fn compacted(mode: Durability) -> LogConfig {
    let mut config = LogConfig { batch_bytes_max: ByteCount(1_000), ..config(mode) };
    config.cleanup_policy.compact = true;
    config
}

#[test]
fn gaps_and_batches_beyond_the_limits_are_stored_as_they_are() {
    for mode in MODES {
        let mut replica = replica(compacted(mode));
        let end = feed(&mut replica, unusual());
        replica.log.follow_high_watermark(end);
        replica.settle();
        assert_eq!(bytes_of(&replica.batches_from(Offset(0))), bytes_of(&unusual()));
        replica.close();
        let mut replica = reopen(replica, CLEAN, end);
        assert_eq!(bytes_of(&replica.batches_from(Offset(0))), bytes_of(&unusual()));
    }
}

#[test]
fn a_power_cut_leaves_a_prefix_with_all_that_was_stored() {
    let config = compacted(Durability::Device);
    for steps in 1.. {
        let mut replica = replica(config.clone());
        let mut stored = 0;
        replica.disk.crash_after_steps(steps);
        for batch in unusual() {
            let Ok(end) = replica.log.append_replicated(vec![batch], START) else { break };
            replica.settle();
            stored += usize::from(replica.log.stored_end() == end);
        }
        if !replica.disk.is_crashed() {
            return assert_eq!(stored, unusual().len());
        }
        let mut replica = open(replica.disk.crash(), config.clone(), KILLED, Offset::MAX);
        let left = replica.batches_from(Offset(0));
        assert!(stored <= left.len(), "after {steps} steps");
        assert_eq!(bytes_of(&left), bytes_of(&unusual()[..left.len()]), "after {steps} steps");
    }
}

/// KAFKA-14616: a topic was made again while the broker was away, and got the old one's folder.
#[test]
fn the_folder_of_a_namesake_is_not_opened() {
    let config = config(Durability::PageCache);
    let mut disk = replica(config.clone()).disk.reopen();
    let spec = spec_of(config);
    let expected = TopicId([8; 16]);
    let found = spec.topic_id;
    let spec = LogSpec { topic_id: expected, ..spec };
    let replica = ReplicaOpening::new(Offset(0));
    let options = OpenOptions { replica: Some(replica), ..OpenOptions::at(KILLED, &[]) };
    let opened = PartitionLog::open(&mut disk, spec, options, START);
    assert_eq!(opened.err(), Some(OpenError::TopicId { expected, found }));
}

#[test]
fn falling_epochs_are_stored_and_recovered_with_the_entries_of_the_leader() {
    let cases: [(&[i32], &str); 6] = [
        (&[4, 5, 5, 4, 5], "0\n2\n4 0\n5 1\n"),
        (&[5, 5, 1], "0\n1\n5 0\n"),
        (&[5, i32::MIN, 5], "0\n1\n5 0\n"),
        (&[5, 7, 5], "0\n1\n5 0\n"),
        (&[5, 7, 5, 6], "0\n2\n5 0\n6 3\n"),
        (&[1, 7, 7, 2, 2, 3], "0\n3\n1 0\n2 3\n3 5\n"),
    ];
    // The entries must not depend on where the leader's answers end.
    let responses = cases.into_iter().flat_map(|case| [(case, 1), (case, usize::MAX)]);
    for ((epochs, expected), response_batches) in responses {
        let sent = Vec::from_iter((0..).zip(epochs).map(|(base, epoch)| stamped(base, *epoch, 1)));
        let mut replica = replica(config(Durability::Device));
        let mut end = Offset(0);
        for response in sent.chunks(response_batches) {
            end = feed(&mut replica, copies(response));
        }
        replica.log.follow_high_watermark(end);
        for _ in 0..2 {
            replica.settle();
            let files = replica.disk.tree(Path::new("/topic-0")).expect("it is there");
            let file = &files[Path::new("leader-epoch-checkpoint")];
            assert_eq!(String::from_utf8_lossy(file), expected, "{epochs:?}");
            assert_eq!(bytes_of(&replica.batches_from(Offset(0))), bytes_of(&sent));
            replica = reopen(replica, KILLED, end);
        }
    }
}

#[test]
fn one_batch_out_of_order_refuses_the_whole_answer() {
    let mut replica = replica(config(Durability::PageCache));
    feed(&mut replica, vec![stamped(0, 2, 3)]);
    replica.settle();
    let sound = stamped(3, 3, 2);
    let before = (replica.log.cursors(), replica.log.size());
    let header = *stamped(5, 3, 2).header();
    let size = sound.size();
    let order = |found, expected| ReplicateError::OutOfOrder { found, expected };
    let mut cases = vec![
        (vec![stamped(2, 2, 3)], order(Offset(2), Offset(3))),
        (vec![stamped(3, 3, 2), stamped(4, 3, 2)], order(Offset(4), Offset(5))),
    ];
    for (base_offset, delta) in [(-1, 9), (5, -1), (i64::MAX - 1, 1), (i64::MAX, 1)] {
        let header = BatchHeader { base_offset, last_offset_delta: delta, ..header };
        let batches = vec![stamped(3, 3, 2), with_header(&sound, header)];
        cases.push((batches, ReplicateError::Impossible { base_offset, delta, size }));
    }
    for (batches, expected) in cases {
        assert_eq!(replica.log.append_replicated(batches, START), Err(expected));
        assert_eq!((replica.log.cursors(), replica.log.size()), before);
        assert_eq!(replica.log.last_epoch(), Some(LeaderEpoch(2)));
    }
    assert_eq!(feed(&mut replica, vec![sound]), Offset(5));
}
