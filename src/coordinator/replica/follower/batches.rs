//! Selects the batches of a leader's response that a follower appends.
//!
//! Batches are appended unchanged, and their records are not inspected. A leader sends from its
//! file without a lock. So a leader that is deposed and truncates its log in the meantime may send
//! torn bytes, or batches of its successor (KAFKA-18723). Those batches may also have an earlier
//! epoch than the batch before them.
//!
//! Nothing is truncated below the leader's high watermark. A falling epoch there is really in the
//! leader's log, and is copied as Kafka does.

use std::ops::Range;

use bytes::BytesMut;

use super::messages::Ends;
use crate::format::batch::{BatchError, BatchHeader, RecordBatch};
use crate::units::{ByteCount, LeaderEpoch, Offset, byte_count, usize_of};

/// The batches to append.
#[derive(Debug)]
pub struct Selected {
    /// See [`Append::restart_at`](super::Append::restart_at).
    pub restart_at: Option<Offset>,
    /// Slices of the response. Their offsets grow, with gaps where the leader has compacted.
    pub batches: Vec<RecordBatch>,
    /// The total size of the batches.
    pub bytes: ByteCount,
    /// The log's end after them.
    pub next: Offset,
}

/// Why nothing of a partition's response is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadBatch {
    /// A batch has an invalid length, magic byte, CRC or codec.
    #[error("the batch at offset {at} is unreadable: {error}")]
    Unreadable {
        /// The offset at which the batch was expected.
        at: Offset,
        /// The reason why the batch cannot be decoded.
        error: BatchError,
    },
    /// The records are in a format from before Kafka 0.11.
    #[error(
        "the records at offset {at} are in message format 0 or 1, which uringlog cannot follow; \
         keep the partition on Apache Kafka brokers, or delete them if they may be lost"
    )]
    OldFormat {
        /// The offset at which the batch was expected.
        at: Offset,
    },
    /// There are bytes, but not one whole batch.
    #[error("the batch at offset {at} is cut short")]
    Cut {
        /// The offset at which the batch was expected.
        at: Offset,
    },
    /// A batch begins before the end of the previous one, or its offsets are impossible.
    #[error("a batch with base offset {base} is out of order, since offset {at} is next")]
    OutOfOrder {
        /// The offset at which the batch was expected.
        at: Offset,
        /// The base offset in the batch's header.
        base: i64,
    },
    /// A batch has a higher epoch than the request, or it is uncommitted and has a lower epoch than
    /// the previous batch.
    #[error("the batch at offset {at} has leader epoch {epoch}, outside of {least} to {most}")]
    Epoch {
        /// The offset at which the batch was expected.
        at: Offset,
        /// The leader epoch in the batch's header.
        epoch: LeaderEpoch,
        /// The log's last epoch.
        least: LeaderEpoch,
        /// The request's leader epoch.
        most: LeaderEpoch,
    },
}

impl Selected {
    pub(super) fn nothing(ends: Ends) -> Selected {
        Selected { restart_at: None, batches: Vec::new(), bytes: ByteCount(0), next: ends.next }
    }
}

/// Splits the records that a leader has sent in `leader_epoch` into batches, with one pass for the
/// CRCs and no copy. A batch that is cut short or has a later epoch ends the selection.
///
/// In `ends`, the log start, the next offset and the last epoch are those of the follower's log.
/// The caller sets `ends.high_watermark` to the leader's high watermark.
///
/// # Errors
/// [`BadBatch`] if any batch before that is bad, or if there are bytes but none can be taken.
pub fn select(
    mut records: BytesMut,
    leader_epoch: LeaderEpoch,
    ends: Ends,
) -> Result<Selected, BadBatch> {
    let mut selected = Selected::nothing(ends);
    let mut least_epoch = ends.last_epoch;
    while !records.is_empty() {
        let at = selected.next;
        let is_first = selected.batches.is_empty();

        // The epoch of a committed batch may fall.
        if at < ends.high_watermark
            && let Ok(header) = BatchHeader::decode(&records)
        {
            least_epoch = least_epoch.min(header.leader_epoch);
        }
        let batch = match split_batch(&mut records, at, least_epoch, leader_epoch) {
            Ok(batch) => batch,
            Err(error) if !is_first && ends_selection(error) => break,
            Err(error) => return Err(error),
        };

        let is_log_empty = is_first && ends.log_start == ends.next;
        let offsets = checked_offsets(batch.header(), at, is_log_empty)?;
        if offsets.start < at {
            selected.restart_at = Some(offsets.start);
        }

        least_epoch = least_epoch.max(batch.header().leader_epoch);
        selected.next = offsets.end;
        selected.bytes += batch.size();
        selected.batches.push(batch);
    }
    Ok(selected)
}

/// Whether an error only ends the selection, so that the batches before it are still appended.
fn ends_selection(error: BadBatch) -> bool {
    match error {
        BadBatch::Cut { .. } => true,
        BadBatch::Epoch { epoch, most, .. } => most < epoch,
        BadBatch::Unreadable { .. } | BadBatch::OldFormat { .. } | BadBatch::OutOfOrder { .. } => {
            false
        }
    }
}

/// Splits the next batch off `records`. The batch's leader epoch has to be within `least..=most`.
fn split_batch(
    records: &mut BytesMut,
    at: Offset,
    least: LeaderEpoch,
    most: LeaderEpoch,
) -> Result<RecordBatch, BadBatch> {
    let header = match BatchHeader::decode(records) {
        Ok(header) if header.size <= byte_count(records.len()) => header,
        Ok(_) | Err(BatchError::Truncated { .. }) => return Err(BadBatch::Cut { at }),
        Err(BatchError::Magic(0 | 1)) => return Err(BadBatch::OldFormat { at }),
        Err(error) => return Err(BadBatch::Unreadable { at, error }),
    };
    let epoch = header.leader_epoch;
    // Batches from before there were leader epochs have none.
    if epoch != LeaderEpoch::NONE && !(least..=most).contains(&epoch) {
        return Err(BadBatch::Epoch { at, epoch, least, most });
    }
    let bytes = records.split_to(usize_of(header.size.0));
    RecordBatch::decode(bytes).map_err(|error| BadBatch::Unreadable { at, error })
}

/// Returns the offsets of a batch that is expected at offset `at`. The leader's log may start
/// inside a batch, so the first batch for an empty log may begin before `at`.
fn checked_offsets(
    header: &BatchHeader,
    at: Offset,
    is_log_empty: bool,
) -> Result<Range<Offset>, BadBatch> {
    let out_of_order = BadBatch::OutOfOrder { at, base: header.base_offset };
    let base = header.base().ok_or(out_of_order)?;
    let last = header.last_offset().ok_or(out_of_order)?;

    let has_valid_end = at <= last && last + 1 < Offset::MAX;
    let has_valid_base = at <= base || is_log_empty;
    if has_valid_end && has_valid_base { Ok(base..last + 1) } else { Err(out_of_order) }
}
