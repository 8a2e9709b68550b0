//! Makes the size limits of a shard's logs protect a small disk.
//!
//! Retention deletes whole segments, so a limit is useless while one segment can fill the disk.
//! When space is *short* for a log with a limit, the log rolls at a quarter of that limit, and its
//! deleted files are unlinked at once. With enough space it behaves as in Kafka.
//!
//! The owner of a store's log may delete most of it at any time, and a hold may release most of a
//! log. So the size of the sealed segments of such logs counts as a limit too.

use super::Logs;
use super::table::Entry;
use crate::log::config::LogConfig;
use crate::log::partition::PartitionLog;
use crate::units::{ByteCount, Offset};

/// Space is short for a log if the disk has room for fewer than this many of its segments.
const FREE_SEGMENTS_MIN: u64 = 2;
/// While space is short, a log's limit is spread over this many segments.
const SEGMENTS_PER_LIMIT: u64 = 4;
/// Smaller segments would cost more files and syncs than their space is worth.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
/// A larger limit is a way to write "no limit".
const LIMIT_MAX: ByteCount = ByteCount(1 << 56);

/// The disk space that logs with a size limit take. Sums are wide, because limits may be huge.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SpaceClaim {
    /// The present size of the logs.
    pub used_bytes: u128,
    /// The size that the logs may reach while space is short: their limits and a segment each. A
    /// segment that is large already stays until the newer ones have reached the limit.
    pub bytes_max: u128,
    /// The further space for the logs that roll early. Each of them has to write its limit once
    /// more before its large segment can be deleted, so the early rolls must begin in time for
    /// that.
    pub transition_bytes: u128,
}

/// The shard's account of one log's size.
#[derive(Debug, Default)]
pub(super) struct SizeAccount {
    /// The log's part of the shard's claim, as of the last visit.
    pub claim: SpaceClaim,
    sealed: SealedSize,
    /// Whether the size of the sealed segments counts as a limit.
    follows_size: bool,
}

/// The size of a log's sealed segments. It is summed again only when they have changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct SealedSize {
    count: usize,
    end: Offset,
    first_dirty: Option<Offset>,
    bytes: ByteCount,
    largest: ByteCount,
}

/// Predicts the size at which an active segment of `size` bytes rolls, if it alone uses up the
/// `free` space. `local_limit` is the limit on the local segments of a tiered log.
pub fn expected_segment_bytes(
    config: &LogConfig,
    local_limit: Option<ByteCount>,
    size: ByteCount,
    free: ByteCount,
) -> ByteCount {
    let Some(limit) = size_limit(config, local_limit) else { return config.segment_bytes };
    let growth_until_short = free.0.saturating_sub(FREE_SEGMENTS_MIN * config.segment_bytes.0);
    let size_when_short = ByteCount(size.0.saturating_add(growth_until_short));
    size_when_short.clamp(segment_bytes_for(config, limit), config.segment_bytes)
}

fn size_limit(config: &LogConfig, local_limit: Option<ByteCount>) -> Option<ByteCount> {
    let limit = local_limit.or(config.retention_bytes)?;
    (config.cleanup_policy.delete && limit <= LIMIT_MAX).then_some(limit)
}

fn segment_bytes_for(config: &LogConfig, limit: ByteCount) -> ByteCount {
    let bytes = (limit.0 / SEGMENTS_PER_LIMIT).max(SEGMENT_BYTES_MIN);
    ByteCount(bytes).min(config.segment_bytes)
}

impl Logs {
    /// Returns a log's [`expected_segment_bytes`], if the log exists and the free space is known.
    pub(crate) fn expected_segment_bytes(&self, number: u32) -> Option<ByteCount> {
        let Entry { log, local_limit, .. } = self.entries.get(number)?;
        let free = self.free_space?;
        let expected = expected_segment_bytes(&log.config, *local_limit, log.active.size, free);
        Some(if log.hold().is_some() { expected.min(log.segment_bytes()) } else { expected })
    }

    /// Tells the logs the free space of their disk. Until the first call, space is never short.
    pub(crate) fn set_free_space(&mut self, bytes: ByteCount) {
        self.free_space = Some(bytes);
    }

    /// Sets the limit on the local segments of a tiered log.
    pub(crate) fn set_local_limit(&mut self, number: u32, limit: Option<ByteCount>) {
        if let Some(entry) = self.entries.get_mut(number) {
            entry.local_limit = limit;
        }
    }

    /// Lets the size of a log's sealed segments count as a limit.
    pub(crate) fn follow_size_when_short(&mut self, number: u32) {
        self.entries.expect_mut(number).size.follows_size = true;
    }

    /// The claim of all logs, as of the last tick.
    pub(crate) fn space_claim(&self) -> SpaceClaim {
        self.space_claim
    }

    /// The logs that are short of space, and had a whole segment beyond their limit at the last
    /// tick.
    pub(crate) fn oversized(&self) -> impl Iterator<Item = u32> {
        let entries = self.oversized.iter().filter_map(|number| self.entries.get(*number));
        let short = entries.filter(|entry| entry.short_segment_bytes(self.free_space).is_some());
        short.map(|entry| entry.log.number())
    }
}

impl Entry {
    /// Tells the log the size of its segments, if this free space is short for it.
    pub(super) fn follow_free_space(&mut self, free: Option<ByteCount>) {
        if self.follows_size() {
            self.size.sealed.update(&self.log);
        }
        self.log.short_segment_bytes = self.short_segment_bytes(free);
    }

    fn follows_size(&self) -> bool {
        self.size.follows_size || self.log.hold().is_some()
    }

    fn short_segment_bytes(&self, free: Option<ByteCount>) -> Option<ByteCount> {
        let own_size = self.follows_size().then_some(self.size.sealed.bytes);
        let limit =
            size_limit(&self.log.config, self.local_limit).into_iter().chain(own_size).min()?;
        let is_short = free?.0 / FREE_SEGMENTS_MIN < self.log.config.segment_bytes.0;
        is_short.then(|| segment_bytes_for(&self.log.config, limit))
    }

    /// Whether `retention.bytes` lets the oldest segment go. The claim must be up to date.
    pub(super) fn is_oversized(&self) -> bool {
        let Some(limit) = self.log.config.retention_bytes else { return false };
        let Some(oldest) = self.log.sealed.front() else { return false };
        u128::from(limit.0) + u128::from(oldest.size.0) <= self.size.claim.used_bytes
    }

    fn measure_claim(&mut self) -> SpaceClaim {
        let Some(limit) = size_limit(&self.log.config, self.local_limit) else {
            return SpaceClaim::default();
        };
        self.size.sealed.update(&self.log);
        let all_bytes = self.size.sealed.bytes + self.log.active.size;
        let used = all_bytes.0.saturating_sub(self.log.refused_bytes().0);
        let segment_bytes = segment_bytes_for(&self.log.config, limit);
        let largest = segment_bytes.max(self.size.sealed.largest).max(self.log.active.size);
        let bytes_max = u128::from(limit.0 + largest.0);
        let rolls_early = segment_bytes < self.log.config.segment_bytes;
        let transition_bytes = if rolls_early { u128::from(limit.0 + segment_bytes.0) } else { 0 };
        SpaceClaim { used_bytes: used.into(), bytes_max, transition_bytes }
    }
}

impl SpaceClaim {
    /// Replaces a part of this sum.
    pub fn replace_part(&mut self, old: SpaceClaim, new: SpaceClaim) {
        self.used_bytes = self.used_bytes - old.used_bytes + new.used_bytes;
        self.bytes_max = self.bytes_max - old.bytes_max + new.bytes_max;
        self.transition_bytes = self.transition_bytes - old.transition_bytes + new.transition_bytes;
    }

    /// Brings this sum up to date with a log that may have changed.
    pub(super) fn recount(&mut self, entry: &mut Entry) {
        let new = entry.measure_claim();
        self.replace_part(entry.size.claim, new);
        entry.size.claim = new;
    }
}

impl SealedSize {
    fn update(&mut self, log: &PartitionLog) {
        let current = SealedSize {
            count: log.sealed.len(),
            end: log.active.base,
            first_dirty: log.first_dirty(),
            ..*self
        };
        if current != *self {
            let bytes = ByteCount(log.sealed.iter().map(|segment| segment.size.0).sum());
            let largest = log.sealed.iter().map(|segment| segment.size).max().unwrap_or_default();
            *self = SealedSize { bytes, largest, ..current };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::config::Durability;

    #[test]
    fn a_segment_is_expected_to_roll_when_space_becomes_short() {
        let unlimited = LogConfig::defaults(Durability::PageCache);
        let limited = LogConfig { retention_bytes: Some(ByteCount(40 << 20)), ..unlimited.clone() };
        let expected_mib = |config, free_mib: u64| {
            let size = ByteCount(1 << 20);
            expected_segment_bytes(config, None, size, ByteCount(free_mib << 20)).0 >> 20
        };
        assert_eq!(expected_mib(&unlimited, 300), 1024);
        assert_eq!(expected_mib(&limited, 300), 10);
        assert_eq!(expected_mib(&limited, 2048 + 500), 501);
        assert_eq!(expected_mib(&limited, 4000), 1024);
    }
}
