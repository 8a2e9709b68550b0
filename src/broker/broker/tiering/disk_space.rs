//! Frees space ahead of the local retention when the disk is nearly full. That costs no record, and
//! a disk that only active segments fill would otherwise stay full.

use std::time::Duration;

use super::Job;
use crate::broker::state::BrokerShard;
use crate::config::Tiering;
use crate::disk::reserve::Need;
use crate::internals::PartitionInternals;
use crate::log::{LocalRetention, LogState, PartitionLog};
use crate::shard::now;
use crate::units::{ByteCount, Offset};

/// A partition gives up a quarter of its local bytes at a time, but no more than this.
const STEP_BYTES_MAX: u64 = 256 << 20;
/// A smaller segment is rolled only if the disk is full, because a catalog holds a limited number
/// of segments.
const ROLLED_BYTES_MIN: u64 = 16 << 20;
/// The roll of a smaller segment may take more space than it frees.
const ROLLED_BYTES_MIN_IF_FULL: u64 = 256 << 10;
/// How long the loan from the disk's reserve is kept after a roll, so that the roll can use the
/// space.
const ROLL_TIME: Duration = Duration::from_millis(200);

/// The offset before which the partition's segments should leave the disk for lack of space.
pub(super) fn crowded_end(job: &Job) -> Offset {
    if !job.broker.shared.log_dir().reserve.is_disk_nearly_full() {
        return Offset(0);
    }
    job.look(|log| {
        let Some(second) = log.segments().nth(1) else { return Offset(0) };
        let stored_bytes: u64 = log.stored_segments().map(|segment| segment.size.0).sum();
        let step_bytes = (stored_bytes / 4).min(STEP_BYTES_MAX);
        let kept = ByteCount(stored_bytes - step_bytes);
        let end = log.locally_expired_end(LocalRetention { ms: None, bytes: Some(kept) }, now());
        second.base.max(end)
    })
}

/// Rolls the largest of the partitions that have no sealed segment to upload or to evict.
pub(super) async fn roll_largest(broker: &BrokerShard, jobs: &[Job]) {
    let reserve = &broker.shared.log_dir().reserve;
    if !reserve.is_disk_nearly_full() {
        return;
    }
    let bytes_min =
        if reserve.is_disk_full() { ROLLED_BYTES_MIN_IF_FULL } else { ROLLED_BYTES_MIN };
    let worthwhile = jobs.iter().filter(|job| is_worth_rolling(job, bytes_min));
    let Some(job) = worthwhile.max_by_key(|job| job.look(PartitionLog::size)) else { return };
    let mut loan = reserve.loan(Need::Freeing, "the upload of an active segment");
    if matches!(job.partition.state(), LogState::ReadOnly(_)) {
        job.partition.make_room(ByteCount(0), &mut loan).await;
    }
    if job.is_current() && (!reserve.is_disk_full() || loan.extend()) {
        let nothing = LocalRetention { ms: None, bytes: Some(ByteCount(0)) };
        job.change(|log| log.roll_for_upload(nothing, now()));
        tokio::time::sleep(ROLL_TIME).await;
    }
}

fn is_worth_rolling(job: &Job, bytes_min: u64) -> bool {
    let has_sealed = job.look(|log| log.resting_segment(Offset(0)).is_some());
    let is_large = bytes_min <= job.look(PartitionLog::size).0;
    // A resumed follower would fetch records into the reserve, which its restart needs.
    let may_roll =
        job.partition.leadership().is_some() || job.partition.state() == LogState::Serving;
    matches!(job.tiering, Tiering::On(_)) && !has_sealed && is_large && may_roll
}
