//! Decides when the log *rolls*: when it seals the active segment and opens the next one.
//!
//! The conditions are those of Kafka's `LogSegment#shouldRoll`, and are checked before an append.
//! The log's owner can also ask for a roll, and `cleanup` rolls a segment to delete or upload it.

use super::roll;
use super::segment::{ActiveSegment, Beginning, EndSnapshot, relative};
use crate::format::batch::BatchHeader;
use crate::log::config::LogConfig;
use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::{ByteCount, Offset, Timestamp, byte_count};

/// The condition that makes a segment roll.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::log) enum RollReason {
    /// The batch doesn't fit the segment.
    Size,
    /// `segment.ms` has passed, measured by the records' timestamps.
    Time,
    /// One of the indexes has no room for another entry.
    IndexFull,
    /// The batch's offset is too far from the segment's base for an index entry.
    OffsetOverflow,
}

impl PartitionLog {
    /// Makes the next batch the first of a segment, so that all earlier records can be deleted.
    pub fn roll_unless_empty(&mut self, now: Timestamp) {
        if self.state == LogState::Serving && self.active.base < self.cursors().next {
            self.roll(now);
        }
    }

    /// The size at which the log rolls. It is `segment.bytes` unless the disk is short of space.
    pub(in crate::log) fn segment_bytes(&self) -> ByteCount {
        self.short_segment_bytes.unwrap_or(self.config.segment_bytes)
    }

    /// Whether the log rolls early because its disk is short of space.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.short_segment_bytes.is_some()
    }

    /// Whether this batch of a producer would seal the active segment for its size or its age.
    pub(crate) fn would_roll(&self, batch: &BatchHeader, now: Timestamp) -> bool {
        if self.active.size == ByteCount(0) {
            return false;
        }
        let is_full = self.active.size + batch.size > self.segment_bytes();
        is_full || is_old(&self.active, batch, &self.config, now)
    }

    /// Whether this batch of a producer would seal a segment that still has room for it.
    #[doc(hidden)]
    pub fn would_roll_for_age(&self, batch: &BatchHeader, now: Timestamp) -> bool {
        self.active.size + batch.size <= self.segment_bytes() && self.would_roll(batch, now)
    }

    /// The memory that the active segment's indexes take.
    pub fn active_index_bytes(&self) -> ByteCount {
        byte_count(self.active.index.offsets.capacity() + self.active.index.times.capacity())
    }

    /// Rolls, so that the active segment's indexes can leave memory. Returns whether the log has
    /// rolled.
    pub fn roll_to_free_indexes(&mut self, now: Timestamp) -> bool {
        let old_base = self.active.base;
        if !self.is_paused() {
            self.roll_unless_empty(now);
        }
        self.active.base > old_base
    }

    /// Seals the active segment and starts a new one at the next offset. This changes only memory;
    /// later plans change the files.
    pub(in crate::log) fn roll(&mut self, now: Timestamp) {
        let base = self.cursors().next;
        assert!(self.active.base < base, "an empty segment is never rolled");

        let jitter_ms = roll::jitter_ms(&self.config, self.jitter_seed, base);
        let files = self.new_files();
        let beginning = Beginning { base, files, now, jitter_ms };
        let mut new_segment = ActiveSegment::new(beginning, &self.config);

        // The snapshot at the new base is either taken now, or dates from the opening of the log.
        let end_snapshot = self.new_snapshot();
        new_segment.extras.snapshot = self.has_last_snapshot && self.last_snapshot == base;

        // The old segment goes on two lists: `sealed` serves reads, and `sealing` keeps the writes
        // that the segment still needs.
        let mut old_segment = std::mem::replace(&mut self.active, new_segment);
        old_segment.end_snapshot = end_snapshot;
        let mut sealed = old_segment.seal(base);
        sealed.last_record = self.journal_records.last;
        self.sealed.push_back(sealed);
        self.sealing.push_back(old_segment);
    }

    /// Takes a snapshot of the producer state at the next offset, unless a `.snapshot` of that
    /// offset exists already (`ProducerStateManager#takeSnapshot`).
    pub(in crate::log) fn new_snapshot(&mut self) -> Option<EndSnapshot> {
        let at = self.cursors().next;
        if at <= self.last_snapshot {
            return None;
        }
        self.last_snapshot = at;
        self.has_last_snapshot = true;
        let bytes = self.producers.snapshot();
        Some(EndSnapshot { file: self.new_file(), at, bytes: bytes.into() })
    }
}

/// Returns the reason why `batch` needs a new segment, if it does. The batch's offsets must be
/// assigned.
pub(in crate::log) fn reason(
    log: &PartitionLog,
    batch: &BatchHeader,
    now: Timestamp,
) -> Option<RollReason> {
    let active = &log.active;
    if active.size == ByteCount(0) {
        // A new segment takes any batch that is not larger than segment.bytes.
        return None;
    }
    if active.size + batch.size > log.segment_bytes() {
        return Some(RollReason::Size);
    }
    if is_old(active, batch, &log.config, now) {
        return Some(RollReason::Time);
    }
    if active.is_index_full() {
        return Some(RollReason::IndexFull);
    }
    let last_offset = batch.last_offset().expect("offsets were just assigned");
    if relative(active.base, last_offset).is_none() {
        return Some(RollReason::OffsetOverflow);
    }
    None
}

/// Whether the segment has reached its age limit. The age runs from the segment's first timestamp
/// to that of `batch`. If the first batch had no timestamp, it runs from the segment's creation to
/// `now`.
fn is_old(active: &ActiveSegment, batch: &BatchHeader, config: &LogConfig, now: Timestamp) -> bool {
    let age_ms = match active.first_timestamp {
        Some(first) if first >= Timestamp(0) => batch.max_timestamp.0.saturating_sub(first.0),
        _ => now.0.saturating_sub(active.created.0),
    };
    let limit_ms = segment_ms(config).saturating_sub(active.jitter_ms);
    // The age is negative if timestamps have gone backwards.
    u64::try_from(age_ms).is_ok_and(|age_ms| age_ms > limit_ms)
}

/// The age limit of a segment, before jitter. A compacted log rolls in time for
/// `max.compaction.lag.ms`.
fn segment_ms(config: &LogConfig) -> u64 {
    if config.cleanup_policy.compact && config.compaction_lag_max_ms > 0 {
        config.segment_ms.min(config.compaction_lag_max_ms)
    } else {
        config.segment_ms
    }
}

/// The jitter that is subtracted from `segment.ms` for the segment with this base. The result is
/// below `segment.jitter.ms`, and is always the same for the same seed and base.
pub(in crate::log) fn jitter_ms(config: &LogConfig, seed: u64, base: Offset) -> u64 {
    match config.segment_jitter_ms.min(config.segment_ms) {
        0 => 0,
        bound => mix(seed ^ mix(base.0)) % bound,
    }
}

/// The finalizer of splitmix64: every bit of the result depends on every bit of the input.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
