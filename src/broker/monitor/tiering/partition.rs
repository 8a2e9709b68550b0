//! The figures that a shard reports about a tiered partition.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::{Value, json};

use crate::broker::state::Shared;
use crate::config::Tiering;
use crate::internals::PartitionInternals;
use crate::log::PartitionLog;
use crate::shard::Partition;
use crate::tiered::status::Work;
use crate::units::{Offset, PartitionId, Timestamp, TopicId, u64_of};

/// The figures of a partition whose topic is tiered, or that has segments in a bucket.
pub struct Tiered {
    pub local_start: Offset,
    pub uploaded_end: Offset,
    /// The size of the partition's segments in the bucket. Some of them may be on the disk too.
    pub bytes: u64,
    pub segments: usize,
    /// The upload lag. It is `None` unless this broker is the one that uploads.
    pub lag: Option<UploadLag>,
    /// Whether reads before the local start are known to fail.
    pub is_unreadable: bool,
}

/// The sealed segments that the bucket lacks, and the oldest record that it lacks.
#[derive(Clone, Copy, Default)]
pub struct UploadLag {
    pub segments: u64,
    pub bytes: u64,
    /// The time since the last write to the oldest of these segments.
    pub age: Duration,
    /// The age of the oldest record that is only on the disk. It may be in the active segment.
    pub oldest_record: Duration,
    /// Whether the oldest segment waits for the end of a transaction.
    pub is_blocked: bool,
}

/// The partitions whose reads from the bucket fail.
pub enum Unreadable {
    All,
    Partitions(HashSet<(TopicId, PartitionId)>),
}

impl Unreadable {
    pub fn of(shared: &Shared) -> Unreadable {
        let Some(tier) = &shared.tier else { return Unreadable::All };
        let mut partitions = HashSet::new();
        for problem in tier.status.problems() {
            if !matches!(problem.work, Work::Read | Work::Integrity) {
                continue;
            }
            // A problem without a partition concerns the whole bucket.
            let Some(name) = problem.partition else { return Unreadable::All };
            partitions.insert((name.topic_id, name.partition));
        }
        Unreadable::Partitions(partitions)
    }
}

impl Tiered {
    /// Returns `None` if the partition is not tiered and has no segments in the bucket.
    pub fn of(
        partition: &Partition,
        tiering: Tiering,
        unreadable: &Unreadable,
        now: Timestamp,
    ) -> Option<Tiered> {
        let is_uploader = matches!(tiering, Tiering::On(_)) && partition.leadership().is_some();
        let log = partition.cell().log();
        let catalog = log.catalog();
        if catalog.is_none() && matches!(tiering, Tiering::Off | Tiering::Deleted) {
            return None;
        }
        let is_unreadable = match unreadable {
            Unreadable::All => true,
            Unreadable::Partitions(partitions) => catalog.is_some_and(|catalog| {
                partitions.contains(&(catalog.partition.topic_id, catalog.partition.partition))
            }),
        };
        Some(Tiered {
            local_start: log.local_start(),
            uploaded_end: log.uploaded_end(),
            bytes: catalog.map_or(0, |catalog| catalog.size().0),
            segments: catalog.map_or(0, |catalog| catalog.segments.len()),
            lag: is_uploader.then(|| UploadLag::of(&log, now)),
            is_unreadable,
        })
    }

    pub fn json(&self) -> Value {
        json!({
            "local_start": self.local_start.0,
            "uploaded_end": self.uploaded_end.0,
            "size_bytes": self.bytes,
            "segment_count": self.segments,
            "upload_lag": self.lag.map(UploadLag::json),
        })
    }
}

impl UploadLag {
    fn of(log: &PartitionLog, now: Timestamp) -> UploadLag {
        let age_of = |time_ms: i64| {
            let age_ms = now.0.saturating_sub(time_ms).max(0);
            Duration::from_millis(age_ms.unsigned_abs())
        };
        let oldest_record = log.oldest_not_uploaded().map_or(Duration::ZERO, |time| age_of(time.0));
        let Some(oldest) = log.not_uploaded().next() else {
            return UploadLag { oldest_record, ..UploadLag::default() };
        };
        UploadLag {
            segments: u64_of(log.not_uploaded().count()),
            bytes: log.not_uploaded().map(|segment| segment.size.0).sum(),
            age: age_of(oldest.modified_ms),
            oldest_record,
            is_blocked: log.last_stable() < oldest.next_base.min(log.cursors().high_watermark),
        }
    }

    /// The lag of two partitions together.
    pub fn plus(self, other: UploadLag) -> UploadLag {
        UploadLag {
            segments: self.segments + other.segments,
            bytes: self.bytes + other.bytes,
            age: self.age.max(other.age),
            oldest_record: self.oldest_record.max(other.oldest_record),
            is_blocked: self.is_blocked || other.is_blocked,
        }
    }

    pub fn json(self) -> Value {
        json!({
            "segments": self.segments,
            "bytes": self.bytes,
            "age_seconds": self.age.as_secs_f64(),
            "oldest_record_seconds": self.oldest_record.as_secs_f64(),
            "held_by_transaction": self.is_blocked,
        })
    }
}
