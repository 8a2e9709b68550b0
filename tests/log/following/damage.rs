//! A replica is opened only up to its first damage or hole.

use std::path::Path;

use uringlog::disk::sim::SimDisk;
use uringlog::disk::{Disk, FileId, Lane, Place, Plan, PlanTag, Step};
use uringlog::format::batch::BatchHeader;
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::log::{
    CleanupPolicy, Durability, LogConfig, LogSpec, OpenError, OpenOptions, Opening, PartitionLog,
    RecoveryReport, ReplicaOpening,
};
use uringlog::units::{ByteCount, LeaderEpoch, Offset, Position};

use super::truncation::{SEGMENT, committed, pairs};
use super::{MODES, Sim, copies, leader, spec_of, stamped, with_header};
use crate::support::{CLEAN, KILLED, START, Store, config, idempotent};

/// So many batches of [`pairs`] fill a segment.
const PER_SEGMENT: u64 = 14;
const FILE: FileId = FileId { owner: 99, number: 0 };

fn stopped(mode: Durability) -> SimDisk {
    let mut replica = committed(config(mode), pairs(4 * PER_SEGMENT));
    assert!(
        replica
            .log
            .segments()
            .map(|segment| segment.base.0)
            .eq((0..4).map(|number| number * 2 * PER_SEGMENT))
    );
    replica.close();
    replica.disk.reopen()
}

fn open(
    disk: &mut SimDisk,
    mode: Durability,
    how: Opening,
    is_last_copy: bool,
) -> Result<(PartitionLog, RecoveryReport), OpenError> {
    let replica = ReplicaOpening { is_last_copy, ..ReplicaOpening::new(Offset::MAX) };
    let options = OpenOptions { replica: Some(replica), ..OpenOptions::at(how, &[]) };
    PartitionLog::open(disk, spec_of(config(mode)), options, START)
}

fn place(name: &str) -> Place {
    Place { directory: Path::new("/topic-0").into(), name: name.into() }
}

fn segment(number: u64) -> Place {
    place(&SegmentFile::new(Offset(number * 2 * PER_SEGMENT), FileKind::Log).to_string())
}

fn run(disk: &mut SimDisk, steps: impl IntoIterator<Item = Step>) {
    let tag = PlanTag { owner: FILE.owner, lane: Lane::Append, number: 0 };
    assert_eq!(disk.run(Plan { tag, steps: steps.into_iter().collect() }).result, Ok(()));
}

fn shorten(disk: &mut SimDisk, place: Place, length: ByteCount) {
    let file = FILE;
    run(disk, [Step::Open { file, place }, Step::Truncate { file, length }, Step::Close { file }]);
}

/// The last copy is left as it is. Another replica keeps so many batches, and says so.
fn assert_cut(mut disk: SimDisk, mode: Durability, how: Opening, batches: u64) -> Sim {
    let logs = |disk: &SimDisk| {
        let mut tree = disk.tree(Path::new("/topic-0")).expect("it is there");
        tree.retain(|path, _| path.extension().is_some_and(|extension| extension == "log"));
        tree
    };
    let before = logs(&disk);
    let refused = open(&mut disk, mode, how, true).expect_err("records would be lost");
    assert!(matches!(refused, OpenError::Unusable { .. }), "{refused}");
    assert!(logs(&disk) == before);
    let (log, report) = open(&mut disk, mode, how, false).expect("it opens");
    assert!(report.is_lossy() && report.cut_at_damage.is_some(), "{report}");
    assert_eq!(log.leader_epoch(), LeaderEpoch(9));
    let mut replica = Store { log, disk, now: START };
    assert_eq!(u64::try_from(replica.read_from(Offset(0)).len()), Ok(batches));
    assert_eq!(logs(&replica.disk).len(), replica.log.segments().count());
    replica
}

#[test]
fn nothing_is_kept_after_a_damaged_batch() {
    let size = stamped(0, 0, 2).size().0;
    for mode in MODES {
        let mut disk = stopped(mode);
        disk.flip_bit(Path::new(SEGMENT), 7 * size + 100, 1);
        let replica = assert_cut(disk, mode, Opening { leader_epoch_bump: true, ..KILLED }, 7);
        assert_eq!(replica.log.cursors().log_end, Offset(14));
        assert_eq!(replica.log.last_epoch(), Some(LeaderEpoch(1)));
    }
}

#[test]
fn nothing_is_kept_after_a_segment_that_is_gone_or_short() {
    let mode = Durability::Device;
    let size = stamped(0, 0, 2).size().0;
    for how in [CLEAN, KILLED] {
        let mut disk = stopped(mode);
        run(&mut disk, [Step::Remove { place: segment(2) }]);
        assert_cut(disk, mode, how, 2 * PER_SEGMENT);
        for length in [0, 3 * size, 3 * size + 20, (PER_SEGMENT - 1) * size] {
            let mut disk = stopped(mode);
            shorten(&mut disk, segment(1), ByteCount(length));
            assert_cut(disk, mode, how, PER_SEGMENT + length / size);
        }
    }
}

#[test]
fn a_last_batch_after_a_gap_is_kept_wherever_the_recovery_point_is() {
    let mode = Durability::Device;
    for earlier_batches in [1, PER_SEGMENT - 1] {
        for gap in 1..=3 {
            for how in [CLEAN, KILLED] {
                let mut batches = pairs(earlier_batches);
                batches.push(stamped(2 * earlier_batches + gap, 8, 2));
                let mut replica = committed(config(mode), batches);
                if how.clean {
                    replica.close();
                }
                let before = replica.log.cursors();

                let how = Opening { recovery_point: Some(before.recovery_point), ..how };
                let (log, report) =
                    open(&mut replica.disk.reopen(), mode, how, false).expect("it opens");
                assert_eq!(log.cursors().log_end, before.log_end, "{before:?}: {report}");
            }
        }
    }
}

#[test]
fn an_exact_recovery_point_reveals_a_last_batch_that_a_flipped_bit_has_moved_by_one() {
    let mode = Durability::Device;
    let size = stamped(0, 0, 2).size().0;
    for (batches, how) in [(2, KILLED), (PER_SEGMENT, CLEAN)] {
        let mut replica = committed(config(mode), pairs(batches));
        if how.clean {
            replica.close();
        }
        let how = Opening { recovery_point: Some(replica.log.cursors().recovery_point), ..how };
        let mut disk = replica.disk.reopen();
        let lowest_offset_byte = (batches - 1) * size + 7;
        disk.flip_bit(Path::new(SEGMENT), lowest_offset_byte, 0);
        assert_cut(disk, mode, how, batches - 1);
    }
}

#[test]
fn the_gaps_of_an_earlier_compaction_are_no_holes() {
    let mode = Durability::Device;
    let size = stamped(0, 0, 2).size().0;
    let opens = |step: u64, first_dirty: Option<u64>, how: Opening| {
        let batches = (0..2 * PER_SEGMENT).map(|number| stamped(number * step, 1, 2));
        let mut replica = committed(config(mode), batches.collect());
        replica.close();
        let mut disk = replica.disk.reopen();
        shorten(&mut disk, segment(0), ByteCount(3 * size));
        let first_dirty = first_dirty.map(Offset);
        let usual = ReplicaOpening::new(Offset::MAX);
        let replica = Some(ReplicaOpening { is_last_copy: true, first_dirty, ..usual });
        let options = OpenOptions { replica, ..OpenOptions::at(how, &[]) };
        PartitionLog::open(&mut disk, spec_of(config(mode)), options, START).is_ok()
    };
    for how in [CLEAN, KILLED] {
        assert!(opens(2, Some(2 * PER_SEGMENT), how), "the cleaner has passed the gap");
        assert!(opens(3, None, how), "the segment has further gaps");
        assert!(!opens(3, Some(2 * PER_SEGMENT), how) && !opens(2, None, how));
    }
}

#[test]
fn a_kill_reopens_no_transaction_that_the_cleaner_has_removed() {
    let last_stable = |is_removed: bool, compact: bool, first_dirty: Option<Offset>| {
        let cleanup_policy = CleanupPolicy { compact, delete: !compact };
        let config = LogConfig { cleanup_policy, ..config(Durability::Device) };
        let mut batches = pairs(4 * PER_SEGMENT);
        let BatchHeader { producer_id, producer_epoch, base_sequence, .. } =
            *idempotent(7, 0, 2).header();
        let header = BatchHeader {
            attributes: 0x10,
            producer_id,
            producer_epoch,
            base_sequence,
            ..*batches[0].header()
        };
        batches[0] = with_header(&batches[0], header);
        let mut replica = committed(config.clone(), batches);
        replica.close();
        let mut disk = replica.disk.reopen();
        if is_removed {
            let file = FILE;
            let parts = [stamped(0, 0, 2).freeze()].into_iter().collect();
            let write = Step::Write { file, at: Position(0), parts };
            run(&mut disk, [Step::Open { file, place: segment(0) }, write, Step::Close { file }]);
        }
        let how = Opening { recovery_point: Some(Offset(3 * PER_SEGMENT)), ..KILLED };
        let replica = Some(ReplicaOpening { first_dirty, ..ReplicaOpening::new(Offset::MAX) });
        let options = OpenOptions { replica, ..OpenOptions::at(how, &[]) };
        let opened = PartitionLog::open(&mut disk, spec_of(config), options, START);
        opened.expect("it opens").0.last_stable()
    };
    let end = Offset(8 * PER_SEGMENT);
    let cleaned = Some(Offset(6 * PER_SEGMENT));
    assert_eq!(last_stable(true, true, None), end);
    assert_eq!(last_stable(true, false, cleaned), end, "the policy has changed since");
    assert_eq!(last_stable(false, true, None), Offset(0), "the transaction is still open");
    assert_eq!(last_stable(true, false, None), Offset(0), "without compaction the snapshot counts");
}

#[test]
fn a_damaged_marker_is_not_written_anew() {
    let mode = Durability::Device;
    let batches = leader().batches_from(Offset(0));
    let marker =
        batches.iter().position(|batch| batch.header().is_control()).expect("there is one");
    let at: u64 = batches[..=marker].iter().map(|batch| batch.size().0).sum();
    let mut disk = committed(config(mode), copies(&batches)).disk.reopen();
    disk.flip_bit(Path::new(SEGMENT), at - 2, 0);
    assert_cut(disk, mode, KILLED, u64::try_from(marker).expect("small"));
}

#[test]
fn the_last_copy_is_opened_without_its_torn_tail() {
    let mode = Durability::Device;
    let size = stamped(0, 0, 2).size().0;
    let mut disk = stopped(mode);
    shorten(&mut disk, segment(3), ByteCount(2 * size + 20));
    let (log, report) = open(&mut disk, mode, KILLED, true).expect("it opens");
    assert_eq!((log.cursors().log_end, report.cut_at_damage), (Offset(6 * PER_SEGMENT + 4), None));
}

/// KAFKA-16541: a power cut left the file of epochs broken or old.
#[test]
fn epochs_that_their_file_lacks_are_taken_from_the_batches() {
    for text in ["", "\0\0\0\0", "0\n0\n", "0\n2\n0 0\n1 10\n", "0\n2\n0 0\n8 10\n"] {
        let mut disk = stopped(Durability::Device);
        let file = FILE;
        let place = || place("leader-epoch-checkpoint");
        shorten(&mut disk, place(), ByteCount(0));
        let parts = [text.as_bytes().into()].into_iter().collect();
        let write = Step::Write { file, at: Position(0), parts };
        run(&mut disk, [Step::Open { file, place: place() }, write, Step::Close { file }]);
        let spec = LogSpec { leader_epoch: LeaderEpoch(20), ..spec_of(config(Durability::Device)) };
        let replica = ReplicaOpening::new(Offset(0));
        let options = OpenOptions { replica: Some(replica), ..OpenOptions::at(CLEAN, &[]) };
        let opened = PartitionLog::open(&mut disk, spec, options, START);
        let (log, _) = opened.expect("it opens");
        for offset in 0..log.cursors().log_end.0 {
            let epoch = LeaderEpoch(i32::try_from(offset / 10).expect("small"));
            assert_eq!(log.epoch_of(Offset(offset)), Some(epoch), "{text:?}");
        }
    }
}
