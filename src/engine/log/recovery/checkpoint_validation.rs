//! Validates a durable point against the log's files, which Kafka, an older uringlog or a restore
//! may have changed since. Recovery starts at a point only if the files have
//!
//! - the same batch ending at the point, intact, with the same offset and leader epoch;
//! - indexes that begin with the bytes that they had at the point.
//!
//! Sealed segments are not read if their base offsets and lengths are unchanged. Otherwise they
//! must lie before Kafka's recovery point.

use std::sync::Arc;

use super::directory::{Directory, Seen};
use super::files::Files;
use super::report::OpenError;
use super::walk::Window;
use super::{Opening, Recovery};
use crate::format::batch::HEADER_BYTES;
use crate::format::durable_points::{Prefix, RecoveryCheckpoint};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::{aborted, index, stored};
use crate::log::checkpoints::sealed_crc;
use crate::log::epochs::LeaderEpochs;
use crate::log::producers::{Ended, Producers};
use crate::log::segment::{IndexBytes, relative};
use crate::units::{ByteCount, Offset, u64_of};

/// A validated durable point, with the indexes and the producer state at that point.
pub(super) struct Proven {
    pub point: Arc<RecoveryCheckpoint>,
    pub index: IndexBytes,
    pub producers: Producers,
    pub aborted: Vec<Ended>,
    /// Whether the earlier segments have the base offsets and lengths that the point recorded.
    pub knows_sealed: bool,
}

impl Recovery<'_> {
    /// Returns the first durable point that matches the files, and raises the recovery point to it.
    pub(super) fn prove(
        &mut self,
        files: &mut Files<'_>,
        directory: &Directory,
        epochs: Option<&LeaderEpochs>,
    ) -> Result<Option<Proven>, OpenError> {
        // An epoch that `leader-epoch-checkpoint` lacks can only be found by reading the batches.
        let Some(latest) = epochs.and_then(LeaderEpochs::latest) else { return Ok(None) };
        for point in self.points.iter().filter(|it| it.last_batch.epoch <= latest.epoch) {
            if let Some(proven) = self.prove_one(files, directory, point)? {
                self.how.recovery_point = self.how.recovery_point.max(Some(point.next));
                return Ok(Some(proven));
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
        let Opening { clean, recovery_point, .. } = self.how;
        for point in self.points.iter().filter(|it| !clean && recovery_point < Some(it.next)) {
            let mark = point.last_batch;
            let length = u64_of(HEADER_BYTES);
            let seen = directory.segments.get(&point.segment);
            if seen.is_none_or(|it| it.log_bytes.0.saturating_sub(mark.at.0) < length) {
                continue;
            }
            let name = SegmentFile::new(point.segment, FileKind::Log).to_string();
            let header = stored::header(&files.read_range(&name, mark.at.0, length)?);
            if header.is_ok_and(|it| {
                it.crc == mark.crc
                    && it.last_offset().is_some_and(|last| last.0 + 1 == point.next.0)
            }) {
                self.start.synced = self.start.synced.max(point.next);
            }
        }
        Ok(())
    }

    fn prove_one(
        &self,
        files: &mut Files<'_>,
        directory: &Directory,
        point: &Arc<RecoveryCheckpoint>,
    ) -> Result<Option<Proven>, OpenError> {
        let Some(seen) = directory.segments.get(&point.segment) else { return Ok(None) };
        let next_base = directory.segments.range(point.segment..).nth(1).map(|(base, _)| *base);
        let knows_sealed = knows_sealed(directory, point);
        let is_first = directory.segments.range(..point.segment).next().is_none();
        let checkpoint = self.how.recovery_point.unwrap_or(Offset(0));
        let is_of_use = if self.how.clean {
            next_base.is_none() && is_end(point, seen)
        } else {
            (knows_sealed || is_first || point.segment < checkpoint)
                && next_base.is_none_or(|it| point.next <= it && checkpoint <= it)
        };
        if !is_of_use || !has_last_batch(files, point, seen)? {
            return Ok(None);
        }
        let Some([offsets, times, aborted]) = read_indexes(files, point, seen)? else {
            return Ok(None);
        };
        let is_sound =
            index::check_offset_index(&offsets).is_ok() && index::check_time_index(&times).is_ok();
        let aborted: Option<Vec<Ended>> =
            aborted::entries(&aborted).map(|it| Ended::of_entry(&it.ok()?)).collect();
        let state = Producers::restore(&point.producers, self.now).zip(aborted);
        let Some((producers, aborted)) = state.filter(|_| is_sound) else { return Ok(None) };
        let point = point.clone();
        let index = IndexBytes { offsets, times };
        Ok(Some(Proven { point, index, producers, aborted, knows_sealed }))
    }
}

fn knows_sealed(directory: &Directory, point: &RecoveryCheckpoint) -> bool {
    let length = |it: Option<ByteCount>| it.map_or(u64::MAX, |it| it.0);
    let sealed = directory.segments.range(..point.segment).map(|(base, it)| {
        [base.0, it.log_bytes.0, length(it.index_bytes), length(it.time_index_bytes)]
    });
    sealed_crc(sealed) == point.sealed
}

/// Whether all files of the segment end at the durable point, as they do after a clean stop.
fn is_end(point: &RecoveryCheckpoint, seen: &Seen) -> bool {
    let lengths = point.indexes.map(|it| Some(it.length));
    seen.log_bytes.0 == point.at.0 && index_lengths(seen) == lengths
}

fn index_lengths(seen: &Seen) -> [Option<ByteCount>; 3] {
    [seen.index_bytes, seen.time_index_bytes, Some(seen.txn_index_bytes.unwrap_or_default())]
}

fn has_last_batch(
    files: &mut Files<'_>,
    point: &RecoveryCheckpoint,
    seen: &Seen,
) -> Result<bool, OpenError> {
    if seen.log_bytes.0 < point.at.0 {
        return Ok(false);
    }
    let file = files.open(&SegmentFile::new(point.segment, FileKind::Log).to_string())?;
    let mut window = Window::new(file, ByteCount(point.at.0));
    let mark = point.last_batch;
    let ends_there = window.whole_batch(files, mark.at)?.is_some_and(|(_, last, end)| {
        (last.0 + 1, end) == (point.next.0, point.at) && relative(point.segment, last).is_some()
    });
    let header = stored::header(window.get(files, mark.at, u64_of(HEADER_BYTES), 0)?);
    files.close(file)?;
    Ok(ends_there && header.is_ok_and(|it| (it.crc, it.leader_epoch) == (mark.crc, mark.epoch)))
}

fn read_indexes(
    files: &mut Files<'_>,
    point: &RecoveryCheckpoint,
    seen: &Seen,
) -> Result<Option<[Vec<u8>; 3]>, OpenError> {
    let kinds = [FileKind::Index, FileKind::TimeIndex, FileKind::TxnIndex];
    let mut read = Vec::new();
    for ((kind, prefix), length) in kinds.into_iter().zip(point.indexes).zip(index_lengths(seen)) {
        if length < Some(prefix.length) {
            return Ok(None);
        }
        let name = SegmentFile::new(point.segment, kind).to_string();
        let bytes = files.read_range(&name, 0, prefix.length.0)?;
        if Prefix::default().and(&bytes) != prefix {
            return Ok(None);
        }
        read.push(bytes.into());
    }
    Ok(read.try_into().ok())
}
