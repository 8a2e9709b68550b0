//! Which batches of a response a follower takes.
//!
//! They are taken as they are, and their records are not looked at. A leader sends from its file
//! without a lock, so one that is deposed and truncates meanwhile may send torn bytes, or batches
//! of its successor (KAFKA-18723).
//! Those may also have an earlier epoch. Below the leader's high watermark nothing is truncated, so
//! there a falling epoch is really in the leader's log, and is copied as Kafka does.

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
    /// Their size.
    pub bytes: ByteCount,
    /// The log's end after them.
    pub next: Offset,
}

/// Why nothing of a partition's response is stored. `at` is the offset that was due.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadBatch {
    /// Length, magic, CRC or codec.
    #[error("the batch at offset {at} is unreadable: {error}")]
    Unreadable {
        /// Where.
        at: Offset,
        /// What is wrong.
        error: BatchError,
    },
    /// Kafka before 0.11 has written it.
    #[error(
        "the records at offset {at} are in message format 0 or 1, which uringlog cannot follow; \
         keep the partition on Apache Kafka brokers, or delete them if they may be lost"
    )]
    OldFormat {
        /// Where.
        at: Offset,
    },
    /// There are bytes, but not one whole batch.
    #[error("the batch at offset {at} is cut short")]
    Cut {
        /// Where.
        at: Offset,
    },
    /// It begins before the end of the one before it, or its offsets are impossible.
    #[error("a batch with base offset {base} is out of order, since offset {at} is next")]
    OutOfOrder {
        /// Where.
        at: Offset,
        /// As its header says.
        base: i64,
    },
    /// Its epoch is above that of the request, or it is uncommitted and its epoch falls.
    #[error("the batch at offset {at} has leader epoch {epoch}, outside of {least} to {most}")]
    Epoch {
        /// Where.
        at: Offset,
        /// As its header says.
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

/// Splits what a leader sent in `leader_epoch` for a log that stands at `ends`, with one pass for
/// the CRCs and no copy. A batch that is cut short or has a later epoch ends the selection. The
/// high watermark in `ends` is the leader's.
///
/// # Errors
/// [`BadBatch`] if any batch before that is bad, or if there are bytes but none can be taken.
pub fn select(
    mut records: BytesMut,
    leader_epoch: LeaderEpoch,
    ends: Ends,
) -> Result<Selected, BadBatch> {
    let mut selected = Selected::nothing(ends);
    let mut least = ends.last_epoch;
    while !records.is_empty() {
        let at = selected.next;
        let is_first = selected.batches.is_empty();
        if at < ends.high_watermark {
            least = BatchHeader::decode(&records).map_or(least, |it| least.min(it.leader_epoch));
        }
        let batch = match split_batch(&mut records, at, least, leader_epoch) {
            Ok(batch) => batch,
            Err(bad) if !is_first && ends_selection(bad) => break,
            Err(bad) => return Err(bad),
        };
        let (base, next) = offsets(batch.header(), at, is_first && ends.log_start == ends.next)?;
        if base < at {
            selected.restart_at = Some(base);
        }
        least = least.max(batch.header().leader_epoch);
        selected.next = next;
        selected.bytes += batch.size();
        selected.batches.push(batch);
    }
    Ok(selected)
}

fn ends_selection(bad: BadBatch) -> bool {
    match bad {
        BadBatch::Cut { .. } => true,
        BadBatch::Epoch { epoch, most, .. } => most < epoch,
        BadBatch::Unreadable { .. } | BadBatch::OldFormat { .. } | BadBatch::OutOfOrder { .. } => {
            false
        }
    }
}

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

/// A batch's base offset and the offset after it. The leader's log may start inside a batch, so
/// the first one of an empty log may begin before `at`.
fn offsets(header: &BatchHeader, at: Offset, is_empty: bool) -> Result<(Offset, Offset), BadBatch> {
    match (header.base(), header.last_offset()) {
        (Some(base), Some(last))
            if at <= last && last + 1 < Offset::MAX && (at <= base || is_empty) =>
        {
            Ok((base, last + 1))
        }
        _ => Err(BadBatch::OutOfOrder { at, base: header.base_offset }),
    }
}
