//! Validates a durable point against the log's files.
//!
//! A *durable point* ([`RecoveryCheckpoint`]) records the log's state at a sync. Kafka, an older
//! uringlog or a restore may have changed the files since. So recovery starts at a point only if
//! the files have
//!
//! - the same batch ending at the point, intact, with the same offset and leader epoch;
//! - indexes that begin with the bytes that they had at the point.
//!
//! The sealed segments before the point are not read if their base offsets and lengths are
//! unchanged. Otherwise those segments must lie before Kafka's recovery point.

use std::sync::Arc;

use super::Recovery;
use super::directory::{Directory, ListedSegment};
use super::files::Files;
use super::report::OpenError;
use super::walk::Window;
use crate::format::batch::HEADER_BYTES;
use crate::format::durable_points::{Prefix, RecoveryCheckpoint};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::{aborted, index, stored};
use crate::log::plans::durable_points::sealed_crc;
use crate::log::producers::{Ended, Producers};
use crate::log::replication::epochs::LeaderEpochs;
use crate::log::segments::segment::{IndexBytes, relative};
use crate::units::{ByteCount, Offset, u64_of};

/// A durable point that matches the files, with the indexes and the producer state at that point.
pub(super) struct ValidatedPoint {
    pub point: Arc<RecoveryCheckpoint>,
    pub index: IndexBytes,
    pub producers: Producers,
    /// The aborted transactions that end in the point's segment, before the point.
    pub aborted: Vec<Ended>,
    /// Whether the earlier segments have the base offsets and lengths that the point recorded.
    pub covers_sealed: bool,
}

impl Recovery<'_> {
    /// Returns the first durable point that matches the files, and raises the recovery point to it.
    pub(super) fn find_valid_point(
        &mut self,
        files: &mut Files<'_>,
        directory: &Directory,
        epochs: Option<&LeaderEpochs>,
    ) -> Result<Option<ValidatedPoint>, OpenError> {
        // An epoch that `leader-epoch-checkpoint` lacks can only be found by reading the batches.
        // So a point is of no use unless the file reaches the epoch of the point's last batch.
        let Some(latest) = epochs.and_then(LeaderEpochs::latest) else { return Ok(None) };
        for point in self.points {
            if point.last_batch.epoch > latest.epoch {
                continue;
            }
            if let Some(validated) = self.validate_point(files, directory, point)? {
                self.opening.recovery_point = self.opening.recovery_point.max(Some(point.next));
                return Ok(Some(validated));
            }
        }
        Ok(None)
    }

    /// Raises the synced offset to each durable point whose last batch header is in place. Even a
    /// point that damage has invalidated shows how far the log was synced.
    pub(super) fn raise_synced(
        &mut self,
        files: &mut Files<'_>,
        directory: &Directory,
    ) -> Result<(), OpenError> {
        if self.opening.clean {
            return Ok(());
        }
        let recovery_point = self.opening.recovery_point;
        for point in self.points {
            let is_past_recovery_point = recovery_point.is_none_or(|offset| offset < point.next);
            if is_past_recovery_point && has_last_header(files, directory, point)? {
                self.parameters.synced = self.parameters.synced.max(point.next);
            }
        }
        Ok(())
    }

    /// Returns the state at `point`, or `None` if recovery cannot start there.
    fn validate_point(
        &self,
        files: &mut Files<'_>,
        directory: &Directory,
        point: &Arc<RecoveryCheckpoint>,
    ) -> Result<Option<ValidatedPoint>, OpenError> {
        let Some(segment) = directory.segments.get(&point.segment) else { return Ok(None) };
        let next_base = directory.segments.range(point.segment..).nth(1).map(|(base, _)| *base);
        let covers_sealed = are_sealed_segments_unchanged(directory, point);
        let is_usable = if self.opening.clean {
            // After a clean stop, only a point at the very end of the log is used.
            next_base.is_none() && ends_at_point(segment, point)
        } else {
            // After a crash, recovery skips all that precedes the durable point, so the earlier
            // segments must be known to be on the device.
            let recovery_point = self.opening.recovery_point.unwrap_or(Offset(0));
            let is_first_segment = directory.segments.range(..point.segment).next().is_none();
            let are_earlier_segments_durable =
                covers_sealed || is_first_segment || point.segment < recovery_point;
            // The two points are the durable point and Kafka's recovery point. A durable point past
            // the next segment's base contradicts the files. A recovery point past that base lets
            // recovery start in a later segment anyway.
            let both_points_precede_next_segment =
                next_base.is_none_or(|base| point.next <= base && recovery_point <= base);
            are_earlier_segments_durable && both_points_precede_next_segment
        };
        if !is_usable || !has_last_batch(files, point, segment)? {
            return Ok(None);
        }

        let Some([offsets, times, txn_index]) = read_index_prefixes(files, point, segment)? else {
            return Ok(None);
        };
        let are_indexes_valid =
            index::check_offset_index(&offsets).is_ok() && index::check_time_index(&times).is_ok();
        if !are_indexes_valid {
            return Ok(None);
        }

        let Some(aborted) = decode_aborted(&txn_index) else { return Ok(None) };
        let Some(producers) = Producers::restore(&point.producers, self.now) else {
            return Ok(None);
        };
        Ok(Some(ValidatedPoint {
            point: point.clone(),
            index: IndexBytes { offsets, times },
            producers,
            aborted,
            covers_sealed,
        }))
    }
}

/// Whether the segments before the point's segment have the base offsets and the file lengths
/// whose checksum the point recorded.
fn are_sealed_segments_unchanged(directory: &Directory, point: &RecoveryCheckpoint) -> bool {
    // A missing index gets a length that no file has.
    let length_or_max = |length: Option<ByteCount>| length.map_or(u64::MAX, |bytes| bytes.0);
    let sealed = directory.segments.range(..point.segment).map(|(base, segment)| {
        let index_bytes = length_or_max(segment.index_bytes);
        let time_index_bytes = length_or_max(segment.time_index_bytes);
        [base.0, segment.log_bytes.0, index_bytes, time_index_bytes]
    });
    sealed_crc(sealed) == point.sealed
}

/// Whether all files of the segment end at the durable point, as they do after a clean stop.
fn ends_at_point(segment: &ListedSegment, point: &RecoveryCheckpoint) -> bool {
    let lengths_at_point = point.indexes.map(|prefix| Some(prefix.length));
    segment.log_bytes.0 == point.at.0 && index_lengths(segment) == lengths_at_point
}

/// Returns the lengths of the `.index`, the `.timeindex` and the `.txnindex`. The last of these
/// files is optional, and counts as empty if it is missing.
fn index_lengths(segment: &ListedSegment) -> [Option<ByteCount>; 3] {
    let txn_index_bytes = segment.txn_index_bytes.unwrap_or_default();
    [segment.index_bytes, segment.time_index_bytes, Some(txn_index_bytes)]
}

/// Whether the header of the point's last batch is in place. The batch's records are not read.
fn has_last_header(
    files: &mut Files<'_>,
    directory: &Directory,
    point: &RecoveryCheckpoint,
) -> Result<bool, OpenError> {
    let Some(segment) = directory.segments.get(&point.segment) else { return Ok(false) };
    let expected = point.last_batch;
    let header_bytes = u64_of(HEADER_BYTES);
    if segment.log_bytes.0.saturating_sub(expected.at.0) < header_bytes {
        return Ok(false);
    }

    let name = SegmentFile::new(point.segment, FileKind::Log).to_string();
    let bytes = files.read_range(&name, expected.at.0, header_bytes)?;
    let Ok(header) = stored::header(&bytes) else { return Ok(false) };
    Ok(header.crc == expected.crc
        && header.last_offset().is_some_and(|last| last.0 + 1 == point.next.0))
}

/// Whether the point's last batch is in place and intact.
fn has_last_batch(
    files: &mut Files<'_>,
    point: &RecoveryCheckpoint,
    segment: &ListedSegment,
) -> Result<bool, OpenError> {
    if segment.log_bytes.0 < point.at.0 {
        return Ok(false);
    }
    let expected = point.last_batch;
    let file = files.open(&SegmentFile::new(point.segment, FileKind::Log).to_string())?;
    let mut window = Window::new(file, ByteCount(point.at.0));
    let batch = window.whole_batch(files, expected.at)?;
    let header = stored::header(window.get(files, expected.at, u64_of(HEADER_BYTES), 0)?);
    files.close(file)?;

    let Some(batch) = batch else { return Ok(false) };
    let Ok(header) = header else { return Ok(false) };
    let is_at_point = batch.last.0 + 1 == point.next.0 && batch.end == point.at;
    let fits_segment = relative(point.segment, batch.last).is_some();
    let is_same_batch = header.crc == expected.crc && header.leader_epoch == expected.epoch;
    Ok(is_at_point && fits_segment && is_same_batch)
}

/// Returns the bytes that the `.index`, the `.timeindex` and the `.txnindex` had at the point.
/// Returns `None` if one of the files no longer begins with those bytes.
fn read_index_prefixes(
    files: &mut Files<'_>,
    point: &RecoveryCheckpoint,
    segment: &ListedSegment,
) -> Result<Option<[Vec<u8>; 3]>, OpenError> {
    let kinds = [FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex];
    let file_lengths = index_lengths(segment);
    let mut contents: [Vec<u8>; 3] = Default::default();
    for (number, kind) in kinds.into_iter().enumerate() {
        let expected = point.indexes[number];
        if file_lengths[number].is_none_or(|length| length < expected.length) {
            return Ok(None);
        }
        let name = SegmentFile::new(point.segment, kind).to_string();
        let bytes = files.read_range(&name, 0, expected.length.0)?;
        let actual = Prefix::default().and(&bytes);
        if actual != expected {
            return Ok(None);
        }
        contents[number] = bytes.into();
    }
    Ok(Some(contents))
}

/// Decodes a `.txnindex`. Returns `None` if any entry is invalid.
fn decode_aborted(txn_index: &[u8]) -> Option<Vec<Ended>> {
    let mut transactions = Vec::new();
    for entry in aborted::entries(txn_index) {
        let entry = entry.ok()?;
        transactions.push(Ended::of_entry(&entry)?);
    }
    Some(transactions)
}
