//! The report and the errors of opening a log.

use std::fmt;

use super::transactions::LostMarker;
use crate::disk::DiskError;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::partition_metadata::PartitionMetadataError;
use crate::format::remote::CatalogError;
use crate::log::partition::PartitionLog;
use crate::log::segments::mismatches::Mismatch;
use crate::units::{ByteCount, Offset, Position, TopicId};

/// The reason why a log cannot be opened. The failure itself loses no records, and opening again
/// repeats all unfinished work.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error("{what}: {error}")]
    Disk {
        /// The step that failed.
        what: String,
        /// The disk's error.
        error: DiskError,
    },
    /// `partition.metadata` can't be read.
    #[error("{0}; restore that file, or remove it if the folder is this topic's, and restart")]
    Metadata(PartitionMetadataError),
    /// The catalog of the segments in a bucket can't be used.
    #[error(transparent)]
    Catalog(#[from] CatalogError),
    /// The directory belongs to another topic of the same name.
    #[error("partition.metadata has topic id {found:?}, {expected:?} was expected")]
    TopicId {
        /// The topic that the log was opened for.
        expected: TopicId,
        /// The topic that wrote the directory.
        found: TopicId,
    },
    /// A segment is longer than 2^31 - 1 bytes, more than its index can address.
    #[error("segment {base:020} has {bytes} bytes, more than 2^31 - 1", base = .segment.0)]
    SegmentTooLong {
        /// The segment's base offset.
        segment: Offset,
        /// The length of its `.log`.
        bytes: ByteCount,
    },
    /// A file has the name of one of the log's files, but cannot be used. It was not changed.
    #[error(
        "{name:?} {why}; it is left as it is: put it right, or move it away, which gives up any \
         records that only it has"
    )]
    Unusable {
        /// The file's name in the partition's directory.
        name: String,
        /// A description of the fault.
        why: &'static str,
    },
}

/// Bytes that recovery removed from the end of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Truncated {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position at which the segment now ends.
    pub at: Position,
    /// The number of bytes that were removed.
    pub bytes: ByteCount,
}

/// A range of invalid bytes that is not a torn tail (the remains of an interrupted write at a
/// segment's end). Recovery has copied the bytes to a *quarantine file*. Valid batches after the
/// range stay in the log unless `was_unsynced` is set.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position of the damaged bytes in the segment.
    pub at: Position,
    /// The number of damaged bytes.
    pub bytes: ByteCount,
    /// The name of the quarantine file in the partition's directory.
    pub quarantine: String,
    /// The first offset that can't be read any more.
    pub lost_from: Offset,
    /// The first readable offset after the damage.
    pub lost_to: Offset,
    /// Whether the damage is a hole left by an unsynced write. The batches after such a hole were
    /// never acknowledged, and are quarantined with the hole.
    pub was_unsynced: bool,
}

/// A range of offsets that is missing between two segments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Gap {
    /// The first offset that is missing.
    pub from: Offset,
    /// The first offset after the gap.
    pub to: Offset,
}

/// The findings and the repairs of opening a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    /// The number of segments in the log.
    pub segments: usize,
    /// The number of segments that were *walked*: their batch headers were read and checked.
    pub walked: usize,
    /// The number of batch headers that were read in the walked segments.
    pub batches: u64,
    /// The number of batch headers that were read to rebuild the producer state.
    pub replayed: u64,
    /// The number of bytes whose checksums were verified.
    pub checked: ByteCount,
    /// The tails that were truncated.
    pub truncated: Vec<Truncated>,
    /// The truncation of a replica at damage or a hole. Its byte count includes later segments.
    pub cut_at_damage: Option<Truncated>,
    /// The quarantine files of truncated tails that were not provably torn.
    pub kept: Vec<String>,
    /// The quarantine files of earlier recoveries.
    pub quarantines: Vec<String>,
    /// The names in the directory that do not belong to the log. Those files are left alone.
    pub strangers: Vec<String>,
    /// The damaged ranges that were quarantined.
    pub damages: Vec<Damage>,
    /// The offsets that no segment has. Compacted logs are not searched for gaps.
    pub gaps: Vec<Gap>,
    /// The base offsets of segments that were split off because their offsets were too far from the
    /// old segment's base for an index entry.
    pub split: Vec<Offset>,
    /// The base offsets of segments whose indexes were missing or wrong.
    pub indexes_rebuilt: Vec<Offset>,
    /// The base offsets of segments whose `.txnindex` was wrong in a way that no crash explains.
    pub txn_indexes_rebuilt: Vec<Offset>,
    /// The transaction markers that were damaged or missing.
    pub lost_markers: Vec<LostMarker>,
    /// Whether the damage at the log's end was a single data batch, and so held no marker.
    pub has_torn_records: bool,
    /// Whether the torn tail is the beginning of a batch; set only in the page-cache mode. An
    /// interrupted write leaves such a tail, but so does a power cut after the acknowledgement.
    pub has_unfinished_write: bool,
    /// The names of the files that were removed, such as leftovers of an interrupted compaction.
    pub removed: Vec<String>,
    /// Whether the leader epochs were taken from the batches.
    pub epochs_rebuilt: bool,
    /// The log start offset.
    pub log_start: Offset,
    /// The base offset of the active segment.
    pub active: Offset,
    /// The log end offset.
    pub log_end: Offset,
}

impl RecoveryReport {
    /// Whether anything that was once written can't be read any more.
    pub fn is_lossy(&self) -> bool {
        !self.truncated.is_empty()
            || !self.damages.is_empty()
            || !self.gaps.is_empty()
            || self.cut_at_damage.is_some()
            || self.lost_markers.iter().any(|marker| marker.loss().is_some())
    }

    /// Whether the files were just as a clean stop leaves them.
    pub fn is_uneventful(&self) -> bool {
        !self.is_lossy()
            && self.indexes_rebuilt.is_empty()
            && self.txn_indexes_rebuilt.is_empty()
            && self.removed.is_empty()
            && self.lost_markers.is_empty()
            && self.split.is_empty()
            && !self.epochs_rebuilt
    }
}

impl fmt::Display for RecoveryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RecoveryReport { segments, batches, checked, log_start, log_end, .. } = self;
        write!(f, "offsets {log_start} to {log_end} in {segments} segments; ")?;
        write!(f, "{batches} batch headers read, {checked} bytes checked")?;
        for Truncated { segment, at, bytes } in &self.truncated {
            write!(f, "; segment {segment}: torn tail of {bytes} bytes at {at} cut off")?;
        }
        if let Some(Truncated { segment, at, bytes }) = self.cut_at_damage {
            write!(f, "; segment {segment} is damaged or lacks records at {at}: ")?;
            write!(f, "the {bytes} bytes from there on are cut off, to be fetched again")?;
        }
        for quarantine in &self.kept {
            write!(f, "; what was cut off may be records and is kept in {quarantine}")?;
        }
        for damage in &self.damages {
            let Damage { segment, at, bytes, quarantine, lost_from, lost_to, .. } = damage;
            write!(f, "; segment {segment}: {bytes} damaged bytes at {at} kept in {quarantine}, ")?;
            if damage.was_unsynced {
                write!(f, "with all offsets from {lost_from} on: a hole, as if never synced")?;
            } else {
                write!(f, "offsets {lost_from} to before {lost_to} are lost")?;
            }
        }
        for Gap { from, to } in &self.gaps {
            write!(f, "; offsets {from} to before {to} are missing")?;
        }
        for marker in &self.lost_markers {
            write!(f, "; {marker}")?;
        }
        for segment in &self.split {
            write!(f, "; segment {segment} split off: the one before spanned 2^31 offsets")?;
        }
        if !self.indexes_rebuilt.is_empty() {
            write!(f, "; indexes of {} segments rebuilt", self.indexes_rebuilt.len())?;
        }
        Ok(())
    }
}

impl PartitionLog {
    /// Notes a mismatch for each file that a recovery could not read. A crash may tear a snapshot,
    /// so snapshots count only if `was_clean` says that the last stop was clean.
    pub fn note_rebuilt(&mut self, report: &RecoveryReport, was_clean: bool) {
        if was_clean && !report.is_lossy() {
            for name in &report.removed {
                let Some(file) = SegmentFile::parse(name) else { continue };
                let is_snapshot = file.kind == FileKind::Snapshot && file.suffix == Suffix::None;
                if is_snapshot && file.base > report.log_start {
                    self.note_unreadable(name);
                }
            }
        }
        if report.epochs_rebuilt && self.epochs.latest().is_some() {
            self.note_unreadable(EPOCHS_NAME);
        }
    }

    fn note_unreadable(&mut self, file: &str) {
        let finding = "could not be read, and the batches were read instead".to_owned();
        self.note_mismatch(Mismatch { file: file.to_owned(), finding });
    }
}
