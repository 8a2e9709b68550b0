//! Finds the damage in one segment's `.log`.

use std::sync::Arc;

use super::{Target, is_transient};
use crate::disk::uncached::Uncached;
use crate::format::loss_report::LossKind;
use crate::format::names::{FileKind, SegmentFile};
use crate::internals::damage::Finding;
use crate::internals::losses::{is_whole, read_index};
use crate::internals::scheduler::Scheduler;
use crate::log::recovery::{Observer, Scrub};
use crate::log::segments::corrupt_ranges::{Boundary, CORRUPT_RANGES_MAX, CorruptRange};
use crate::log::{OpenError, SegmentInfo};
use crate::units::{ByteCount, Position};

/// The bytes that are skipped after a read error. The distance doubles with each further error.
const SKIP_BYTES: u64 = 256 << 10;

/// Reads the segment, and passes each finding to `report` at once. A transient error ends the
/// check.
///
/// `admit` is called before each read and may delay or cancel it. `observer` gets the good batches.
pub fn check(
    target: &Target,
    scheduler: &Arc<Scheduler>,
    admit: &dyn Fn(ByteCount) -> bool,
    observer: Observer<'_>,
    report: &mut dyn FnMut(Finding),
) {
    let SegmentInfo { base, size, next_base, .. } = target.segment;
    let start = Boundary { at: Position(0), offset: base };
    let end = Boundary { at: Position(size.0), offset: next_base };
    let path = target.directory.join(SegmentFile::new(base, FileKind::Log).to_string());
    let opened = Uncached::open(&path, admit);

    let sealed_length = match &opened {
        Ok((_, length)) if target.active.is_none() => Some(*length),
        _ => None,
    };
    let mut report_range = |kind, from: Boundary, to: Boundary| {
        let corrupt_range = CorruptRange { segment: base, from, to };
        // One bad reading may be the fault of a cable or of memory, so damage is read again.
        if kind == LossKind::Missing || !is_whole(&target.directory, corrupt_range, admit) {
            report(Finding::new(kind, corrupt_range, sealed_length));
        }
    };
    let (mut file, length) = match opened {
        Ok(opened) => opened,
        Err(error) if is_transient(error) => return,
        Err(_) => {
            report_range(LossKind::Unreadable, start, end);
            return;
        }
    };
    file.schedule(scheduler);

    let file_end = Position(length.min(size).0);
    let load_index = || read_index(&target.directory, base);
    let scrub = Scrub::new(&mut file, start, Boundary { at: file_end, ..end });
    let mut scrub = scrub.with_index(base, &load_index);
    scrub.observer = Some(observer);

    // Each round passes over a run of good batches, and then over the bad range after it.
    for range_count in 1..=CORRUPT_RANGES_MAX {
        let has_reached_file_end = scrub.pass_good();
        if has_reached_file_end == Ok(true) && file_end == end.at {
            break;
        }
        let range_start = scrub.reached;
        let outcome = match has_reached_file_end {
            Ok(_) => scrub.pass_bad(),
            Err(error) => Err(error),
        };
        let Some(kind) = skip_unreadable(outcome, &mut scrub) else { return };
        if range_count == CORRUPT_RANGES_MAX || scrub.reached.at == file_end {
            report_range(kind, range_start, end);
            return;
        }
        report_range(kind, range_start, scrub.reached);
    }

    // Offsets that are absent at the end are a loss only if the segment was never compacted. Gaps
    // elsewhere, or an empty segment, show that the topic was compacted once.
    let is_dense = !target.is_compacted && !scrub.has_gaps && 0 < size.0;
    if is_dense && scrub.reached.offset < next_base {
        report_range(LossKind::Missing, scrub.reached, end);
    }
}

/// Moves the scrub past the bytes that can't be read, if `outcome` is an error. Returns the kind of
/// the bad range that the scrub has passed, or `None` after a transient error.
fn skip_unreadable(mut outcome: Result<(), OpenError>, scrub: &mut Scrub<'_>) -> Option<LossKind> {
    let mut kind = LossKind::Damaged;
    let mut skip_bytes = SKIP_BYTES;
    while let Err(error) = outcome {
        if matches!(error, OpenError::Disk { error, .. } if is_transient(error)) {
            return None;
        }
        outcome = scrub.search_from(scrub.reached.at + ByteCount(skip_bytes));
        kind = LossKind::Unreadable;
        skip_bytes *= 2;
    }
    Some(kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{Offset, Timestamp, byte_count, u64_of};

    /// A batch with two records.
    fn batch(base: u64, value: &[u8]) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(&NewRecord::value(Timestamp(1), value));
        builder.push(&NewRecord::value(Timestamp(1), b""));
        [&base.to_be_bytes(), &builder.build().as_bytes()[8..]].concat()
    }

    fn segment(bases: &[u64]) -> Vec<u8> {
        bases.iter().flat_map(|base| batch(*base, b"value")).collect()
    }

    /// The findings in a segment with the offsets 0 to 7 that should have `size` bytes.
    fn findings(bytes: &[u8], size: usize) -> Vec<(LossKind, u64, u64)> {
        let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
        let directory = directory.expect("a temporary directory");
        std::fs::write(directory.path().join("00000000000000000000.log"), bytes).expect("room");
        let segment = SegmentInfo {
            base: Offset(0),
            size: byte_count(size),
            largest_timestamp: Timestamp(1),
            modified_ms: 0,
            next_base: Offset(8),
        };
        let target = Target {
            directory: directory.path().into(),
            segment,
            is_compacted: false,
            active: None,
        };
        let mut found = Vec::new();
        check(
            &target,
            &Scheduler::new(),
            &|_| true,
            &mut |_, _, _| (),
            &mut |Finding { corrupt_range, loss }| {
                found.push((loss.kind, corrupt_range.from.offset.0, corrupt_range.to.offset.0));
            },
        );
        found
    }

    #[test]
    fn any_flipped_bit_costs_its_batch_and_any_cut_what_follows() {
        let whole = segment(&[0, 2, 4, 6]);
        let size = whole.len();
        let batch_bytes = whole.len() / 4;
        for at in 0..size {
            let first = u64_of(at / batch_bytes * 2);
            assert_eq!(findings(&whole[..at], size), [(LossKind::Damaged, first, 8)], "{at}");
            // Nothing reveals a wrong leader epoch.
            let is_in_leader_epoch = (12..16).contains(&(at % batch_bytes));
            if is_in_leader_epoch {
                continue;
            }
            for bit in 0..8 {
                let mut bytes = whole.clone();
                bytes[at] ^= 1 << bit;
                let found = findings(&bytes, size);
                assert_eq!(found, [(LossKind::Damaged, first, first + 2)], "{at}, bit {bit}");
            }
        }
    }

    #[test]
    fn gaps_of_compaction_are_no_finding_and_a_batch_in_a_record_is_no_batch() {
        let of = |bytes: Vec<u8>| findings(&bytes, bytes.len());
        assert_eq!(of(segment(&[0, 2, 4, 6])), []);
        assert_eq!(of(segment(&[1, 5])), []);
        assert_eq!(of(segment(&[0, 2])), [(LossKind::Missing, 4, 8)]);
        assert_eq!(of(segment(&[0, 2, 2, 4, 6])), [(LossKind::Damaged, 4, 4)]);
        let mut nested = [batch(0, &batch(1, b"inner")), segment(&[2, 4, 6])].concat();
        nested[30] ^= 1;
        assert_eq!(of(nested), [(LossKind::Damaged, 0, 2)]);
    }
}
