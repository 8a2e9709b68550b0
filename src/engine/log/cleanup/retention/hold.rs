//! A log's *hold*: the offset from which its records wait for a reader. Retention and compaction
//! remove no record from there on, unless the log start is advanced past it.
//!
//! The *backlog* is the part of the log that the reader still has to read. It begins at the hold or
//! the log start, whichever is later, and counts against `retention.bytes`.

use std::cell::Cell;

use super::Hold;
use crate::log::partition::PartitionLog;
use crate::log::segments::list::SegmentInfo;
use crate::units::{ByteCount, Offset, Position};

/// A log's hold, and what is known about its backlog.
#[derive(Clone, Debug)]
pub(in crate::log) struct Held {
    hold: Hold,
    /// The offsets from the hold up to this one are markers and aborted records.
    skipped_to: Offset,
    start: Option<BacklogStart>,
    /// Spares each append a visit to all segments.
    counted: Cell<Option<Counted>>,
}

/// The result of looking for the backlog's first batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BacklogStart {
    pub offset: Offset,
    /// The batch's segment and position, unless the batch is in the bucket or cannot be read.
    pub place: Option<(Offset, Position)>,
    /// Whether the batch was read, so that reading it again would skip nothing.
    pub is_examined: bool,
}

/// The size of the backlog at an earlier time. Until a roll, only the active segment adds to it.
#[derive(Clone, Copy, Debug)]
struct Counted {
    start: Offset,
    active_base: Offset,
    active_bytes: u64,
    bytes: u64,
}

impl PartitionLog {
    /// The hold, if the log has one.
    #[inline]
    pub fn hold(&self) -> Option<Hold> {
        self.held.as_ref().map(|held| held.hold)
    }

    /// Sets or moves the hold.
    pub fn set_hold(&mut self, hold: Hold) {
        match &mut self.held {
            Some(held) if held.hold.offset <= hold.offset => held.hold = hold,
            _ => {
                // A round that has begun may reach beyond this hold.
                self.cleaning.abort();
                self.held = Some(Box::new(Held::new(hold)));
            }
        }
    }

    /// The first offset of the backlog, if the log has a hold.
    pub fn backlog_start(&self) -> Option<Offset> {
        let held = self.held.as_ref()?;
        Some(held.hold.offset.max(held.skipped_to).max(self.cursors().log_start))
    }

    /// The size of the backlog, with the staged batches, if the log has a hold. The share of its
    /// first segment is an estimate until the position of its first batch is known.
    pub fn held_bytes(&self) -> Option<ByteCount> {
        let held = self.held.as_ref()?;
        let start = self.backlog_start()?;
        let active_base = self.active.base;
        let active_bytes = self.active.size.0;
        let counted = match held.counted.get() {
            Some(counted) if counted.start == start && counted.active_base == active_base => {
                counted
            }
            _ => Counted { start, active_base, active_bytes, bytes: self.count_backlog(start) },
        };
        held.counted.set(Some(counted));
        let bytes = counted.bytes + active_bytes;
        Some(ByteCount(bytes.saturating_sub(counted.active_bytes + self.refused_bytes().0)))
    }

    /// Whether the backlog has reached `retention.bytes`, and the hold does not yield to that. An
    /// empty backlog never has, so that any limit admits one batch.
    #[inline]
    pub fn is_backlog_full(&self) -> bool {
        let Some(hold) = self.hold() else { return false };
        let Some(limit) = self.config.retention_bytes else { return false };
        // Without the policy `delete`, nothing would be dropped and the log would have no limit.
        let yields = hold.yields_to_size && self.config.cleanup_policy.delete;
        !yields && Some(limit.max(ByteCount(1))) <= self.held_bytes()
    }

    /// What is known about the backlog's first batch.
    pub(crate) fn known_backlog_start(&self) -> Option<BacklogStart> {
        let start = self.held.as_ref()?.start?;
        (Some(start.offset) == self.backlog_start()).then_some(start)
    }

    /// Notes what was found out about the backlog's first batch.
    pub(crate) fn note_backlog_start(&mut self, start: BacklogStart) {
        if let Some(held) = &mut self.held {
            held.start = Some(start);
            held.counted.set(None);
        }
    }

    /// Takes markers and aborted records out of the backlog, if that still begins at `from`. They
    /// stay in the log, because the reader's next fetch asks for the offset of the hold.
    pub(crate) fn skip_in_backlog(&mut self, from: Offset, to: Offset) {
        if self.backlog_start() == Some(from)
            && let Some(held) = &mut self.held
        {
            held.skipped_to = to;
        }
    }

    /// Gives a log that was opened again the hold of its predecessor.
    pub(in crate::log) fn inherit_hold(&mut self, old_log: &PartitionLog) {
        self.held = old_log.hold().map(|hold| Box::new(Held::new(hold)));
    }

    fn count_backlog(&self, start: Offset) -> u64 {
        let place = self.known_backlog_start().and_then(|known| known.place);
        // The segment may since have left the disk for the bucket.
        if let Some((segment, at)) = place
            && self.first_base() <= segment
        {
            return self.bytes_from(segment, at).0;
        }
        let segments = self.remote_segments().into_iter().chain(self.segments());
        segments.map(|segment| estimate_bytes_from(segment, start)).sum()
    }
}

impl Held {
    fn new(hold: Hold) -> Held {
        Held { hold, skipped_to: hold.offset, start: None, counted: Cell::new(None) }
    }
}

/// The bytes of a segment from `start` on, if all of its records have the same size.
fn estimate_bytes_from(segment: SegmentInfo, start: Offset) -> u64 {
    let later_offsets = segment.next_base.0.saturating_sub(start.max(segment.base).0);
    let all_offsets = segment.next_base.0.saturating_sub(segment.base.0);
    segment.size.0.saturating_mul(later_offsets).checked_div(all_offsets).unwrap_or(0)
}
