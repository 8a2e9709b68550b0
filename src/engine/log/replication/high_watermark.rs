//! Moves the high watermark of every log, and with it `durable_end` and the recovery point.
//!
//! Batches are *stored* once they are as durable as the log's mode promises. A standalone log shows
//! all of them. A replica shows only those that the cluster has committed:
//!
//! ```text
//! high_watermark = min(committed, stored)
//! ```
//!
//! A read has to stop at the file position of the high watermark, but a plan knows only the
//! position at which the whole plan ends. So the log remembers where each batch ends, until that
//! batch is committed. A follower learns from its leader what is committed, and a leader derives it
//! from its in-sync replicas (ISR).

use std::collections::VecDeque;

use super::epochs::FollowedBatch;
use super::leadership::Leading;
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::state::LogState;
use crate::units::Offset;

/// A log remembers at most this many ends of uncommitted batches, which take 160 KiB. With more
/// batches it remembers only every second end, then every fourth, and so on. The high watermark is
/// then rounded down to a remembered end.
pub const UNCOMMITTED_ENDS_MAX: usize = 4096;

/// When all batches are committed, the list of their ends keeps this much capacity.
const IDLE_ENDS_MAX: usize = 64;

/// The state that a replicated log has in addition to that of a standalone log.
#[derive(Debug)]
pub(in crate::log) struct Replication {
    /// The end of the batches that are as durable as the mode promises.
    stored: Target,
    /// The end of the batches that are known to be committed. This replica may not have stored them
    /// yet.
    committed: Target,
    /// The ends of the batches after `committed`, oldest first. The end of the newest batch is
    /// always among them.
    ends: VecDeque<Target>,
    /// The number of consecutive batches that share one entry of `ends`.
    batches_per_end: u64,
    /// The number of batches that the last entry of `ends` covers so far.
    batches_in_last_end: u64,
    /// The leader's state. It is `None` while the log follows.
    pub(super) leading: Option<Leading>,
    /// The newest batch that came from a leader.
    pub(super) last_followed: Option<FollowedBatch>,
}

impl Replication {
    /// Creates the state for a log that has nothing staged. It does not yet know the end of any
    /// batch after `committed`.
    pub fn new(committed: Target, stored: Target) -> Box<Replication> {
        Box::new(Replication {
            stored,
            committed,
            ends: VecDeque::new(),
            batches_per_end: 1,
            batches_in_last_end: 0,
            leading: None,
            last_followed: None,
        })
    }

    /// Records the end of a new uncommitted batch.
    pub fn push(&mut self, end: Target) {
        if self.batches_in_last_end < self.batches_per_end
            && let Some(last_end) = self.ends.back_mut()
        {
            *last_end = end;
            self.batches_in_last_end += 1;
            return;
        }

        if self.ends.len() == UNCOMMITTED_ENDS_MAX {
            self.merge_pairs_of_ends();
        }
        self.ends.push_back(end);
        self.batches_in_last_end = 1;
    }

    /// Halves the list of ends by keeping the second end of each pair.
    fn merge_pairs_of_ends(&mut self) {
        let mut index = 0;
        self.ends.retain(|_| {
            let is_second_of_pair = index % 2 == 1;
            index += 1;
            is_second_of_pair
        });
        self.batches_per_end = self.batches_per_end.saturating_mul(2);
    }

    /// Marks the batches that end at or before `offset` as committed.
    ///
    /// An offset beyond the newest batch is not kept for later, because another leader may assign
    /// it to records that are not committed.
    fn commit(&mut self, offset: Offset) {
        let count = self.ends.partition_point(|end| end.next <= offset);
        if count == 0 {
            return;
        }
        self.committed = self.ends[count - 1];
        self.ends.drain(..count);

        if self.ends.len() < UNCOMMITTED_ENDS_MAX / 4 {
            self.batches_per_end = 1;
        }
        if self.ends.is_empty() {
            self.ends.shrink_to(IDLE_ENDS_MAX);
        }
    }

    /// Takes a new end of the stored batches. Returns the end up to which consumers may read.
    fn store(&mut self, end: Target) -> Target {
        // A leader's batches do not count as stored until their epoch is in the epochs' file.
        let unrecorded_from = self.leading.and_then(|leading| leading.unrecorded_from);
        let is_epoch_recorded = end.next <= unrecorded_from.unwrap_or(Offset::MAX);
        // After a change to the device mode `end` may be lower, but what is stored stays stored.
        if end.next >= self.stored.next && is_epoch_recorded {
            self.stored = end;
        }
        self.commit_to_limit()
    }

    /// In a leader, commits the stored batches up to [`Leading::limit`]. Returns the end up to
    /// which consumers may read.
    pub fn commit_to_limit(&mut self) -> Target {
        if let Some(Leading { limit, .. }) = self.leading {
            self.commit(limit.min(self.stored.next));
            // The stored end is known exactly, even if it has been dropped from `ends`.
            if self.committed.next <= self.stored.next && self.stored.next <= limit {
                self.committed = self.stored;
            }
        }
        self.visible_end()
    }

    /// The end of the batches that are both stored and committed.
    fn visible_end(&self) -> Target {
        if self.stored.next <= self.committed.next { self.stored } else { self.committed }
    }
}

impl PartitionLog {
    /// Whether the log was created or opened as a replica.
    pub fn is_replica(&self) -> bool {
        self.replication.is_some()
    }

    /// The first offset that is not as durable as the mode promises. In a standalone log this is
    /// the high watermark, because consumers may read all that is stored there.
    pub fn stored_end(&self) -> Offset {
        match &self.replication {
            Some(replication) => replication.stored.next,
            None => self.cursors().high_watermark,
        }
    }

    /// Takes the leader's high watermark: the batches before `offset` are committed, as far as the
    /// log has them now. A log that leads ignores the call.
    ///
    /// Returns the log's high watermark if it has moved. If committed batches are not stored yet,
    /// the high watermark passes them later, when they are stored.
    ///
    /// # Panics
    /// If the log is not a replica.
    pub fn follow_high_watermark(&mut self, offset: Offset) -> Option<Offset> {
        let replication = self.replication.as_mut().expect("only a replica follows");
        if replication.leading.is_some() || matches!(self.state, LogState::Offline(_)) {
            return None;
        }
        replication.commit(offset);
        let visible_end = replication.visible_end();

        let old_high_watermark = self.cursors().high_watermark;
        self.make_readable(visible_end);
        let new_high_watermark = self.cursors().high_watermark;
        (new_high_watermark > old_high_watermark).then_some(new_high_watermark)
    }

    /// [`PartitionLog::stored_end`] with its segment and file position.
    pub(in crate::log) fn stored_target(&self) -> Target {
        // The cleaner moves the batches before the high watermark, and corrects the position only
        // in `readable`. So `readable` is preferred where both have the same offset.
        match &self.replication {
            Some(replication) if replication.stored.next > self.boundaries.readable().next => {
                replication.stored
            }
            _ => self.boundaries.readable(),
        }
    }

    /// Takes a new end of the stored batches. Returns the end up to which consumers may read.
    fn store(&mut self, end: Target) -> Target {
        let old_end = self.stored_target();
        let Some(replication) = &mut self.replication else { return end };
        let visible_end = replication.store(end);

        // Followers that keep up fetch from the old end next, so a leader remembers its position.
        let is_leader = replication.leading.is_some();
        let has_advanced = replication.stored.next > old_end.next;
        if is_leader
            && has_advanced
            && let Some(file) = self.open_log(old_end.segment)
        {
            self.note(old_end.next, file, old_end.at);
        }
        visible_end
    }

    /// In a replica, records the end of the batch that was just staged.
    pub(in crate::log) fn note_batch_end(&mut self) {
        // The state is taken out for a moment, because `active_target` borrows the whole log.
        if let Some(mut replication) = self.replication.take() {
            replication.push(self.active_target());
            self.replication = Some(replication);
        }
    }

    /// The last stable offset, where `read_committed` consumers stop. It is the start of the first
    /// unfinished transaction, or else the high watermark (`UnifiedLog#lastStableOffset`).
    pub fn last_stable(&self) -> Offset {
        let high_watermark = self.cursors().high_watermark;
        match self.producers.first_unstable() {
            Some(first_unstable) => {
                first_unstable.max(self.cursors().log_start).min(high_watermark)
            }
            None => high_watermark,
        }
    }

    /// The number of offsets that are assigned but not stored yet. It is 0 if the log is out of
    /// service and so cannot store them.
    #[doc(hidden)]
    pub fn unstored_offsets(&self) -> u64 {
        if self.state != LogState::Serving {
            return 0;
        }
        self.cursors().next.0.saturating_sub(self.stored_end().0)
    }

    /// Advances `durable_end`, the high watermark and the recovery point as far as they may go.
    pub(in crate::log) fn advance_ends(&mut self) {
        // A batch is durable if its segment is synced or the journal has it.
        let synced = self.file_target();
        let is_journal_ahead = self.boundaries.journaled().next > synced.next;
        let durable = if is_journal_ahead { self.boundaries.journaled() } else { synced };
        self.boundaries.raise_durable_end(durable.next);

        // A batch becomes visible when it is stored as the durability mode promises. In a replica
        // it must also be committed.
        let stored = if self.is_device_mode() { durable } else { self.boundaries.end() };
        let visible = self.store(stored);
        self.make_readable(visible);

        // The recovery point covers only files that are synced with their indexes. The journal
        // does not count, because Kafka does not read it.
        let flushed = match self.unflushed().next() {
            Some(first_unflushed) => first_unflushed.base.min(synced.next),
            None => synced.next,
        };
        let recovery_point = self.recovery_point_for(flushed);
        self.boundaries.raise_recovery_point(recovery_point);
    }

    /// Makes the batches before `visible` readable: raises the high watermark, and with it the
    /// position at which reads stop.
    pub(super) fn make_readable(&mut self, visible: Target) {
        let previous = self.boundaries.readable();
        let high_watermark = self.cursors().high_watermark;
        if visible.next > high_watermark {
            // Consumers that have caught up fetch from the old high watermark next, so its
            // position is remembered.
            if let Some(file) = self.open_log(previous.segment) {
                self.note(previous.next, file, previous.at);
            }
            self.producers.replicated(visible.next);
            self.boundaries.advance_readable(visible);
        } else if visible.next == high_watermark && visible.segment > previous.segment {
            // After a roll, the same offset is the start of a new segment.
            self.boundaries.advance_readable(visible);
        }
    }

    /// Returns the high watermark if it differs from `old_high_watermark`.
    pub(in crate::log) fn high_watermark_if_moved(
        &self,
        old_high_watermark: Offset,
    ) -> Option<Offset> {
        let high_watermark = self.cursors().high_watermark;
        (high_watermark != old_high_watermark).then_some(high_watermark)
    }

    /// The recovery point for files that are synced up to `synced`. If the active segment is about
    /// to roll, the point stays one offset before its end. Kafka would then still recover the
    /// segment, so the roll need not wait for the indexes.
    ///
    /// The point stays behind only inside the last batch, where it still shows that the batch was
    /// synced. With a point before the batch, recovery would take damage for a torn write.
    fn recovery_point_for(&self, synced: Offset) -> Offset {
        let is_at_end = self.state == LogState::Serving && synced == self.cursors().next;
        let may_stay_behind = is_at_end && self.active.has_multi_offset_last_batch;
        if may_stay_behind && self.active.is_nearly_full(self.config.segment_bytes) {
            return Offset(synced.0 - 1);
        }
        synced
    }
}
