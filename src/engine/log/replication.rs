//! A replicated log: its high watermark follows what the cluster has committed, and so stands
//! anywhere between the log start and what is stored.
//!
//! ```text
//! high_watermark = min(committed, stored)
//! ```
//!
//! Reads end at a file position, and a plan knows only the one where it ends. So the log remembers
//! where each batch ends until it is committed. A follower hears from its leader what is committed,
//! and a leader takes it from its ISR.

use std::collections::VecDeque;

use super::leading::Leading;
use super::partition::{Cause, LogSpec, LogState, PartitionLog, Target};
use crate::disk::{FileId, Plan};
use crate::format::checkpoint::EpochStart;
use crate::units::{LeaderEpoch, Offset, Timestamp};

/// So many ends of uncommitted batches are remembered, in 160 KiB. Of a longer tail only every
/// second or fourth end is, and the high watermark is rounded down to one of them.
pub const UNCOMMITTED_ENDS_MAX: usize = 4096;

/// The list keeps memory for so many ends when it runs empty.
const IDLE_ENDS_MAX: usize = 64;

/// What a replicated log has beyond a standalone one.
#[derive(Debug)]
pub(super) struct Replication {
    /// The end of what is as durable as the mode promises.
    stored: Target,
    /// The end of what is known to be committed. It may be staged only.
    committed: Target,
    /// Ends of the batches after `committed`, oldest first. The newest batch always has one.
    ends: VecDeque<Target>,
    /// How many batches share an entry of `ends`, and how many the last entry has.
    stride: u64,
    in_last: u64,
    /// `None` while the log follows.
    pub leading: Option<Leading>,
    /// The newest batch that came from a leader.
    pub last_followed: Option<FollowedBatch>,
}

/// A leader's batch, against whose epoch the next one's is judged.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowedBatch {
    pub stamp: EpochStart,
    /// The offset after it.
    pub next: Offset,
}

impl Replication {
    /// For a log that has nothing staged, and no batch ends yet after `committed`.
    pub fn new(committed: Target, stored: Target) -> Box<Replication> {
        let ends = VecDeque::new();
        Box::new(Replication {
            stored,
            committed,
            ends,
            stride: 1,
            in_last: 0,
            leading: None,
            last_followed: None,
        })
    }

    /// One more batch ends here.
    pub fn push(&mut self, end: Target) {
        if let Some(last) = self.ends.back_mut().filter(|_| self.in_last < self.stride) {
            *last = end;
            self.in_last = self.in_last + 1;
            return;
        }
        if self.ends.len() == UNCOMMITTED_ENDS_MAX {
            let mut is_kept = true;
            self.ends.retain(|_| {
                is_kept = !is_kept;
                is_kept
            });
            self.stride = self.stride.saturating_mul(2);
        }
        self.ends.push_back(end);
        self.in_last = 1;
    }

    /// An offset beyond the newest batch is not kept for later: another leader may give it to
    /// records that are not committed.
    fn commit(&mut self, offset: Offset) {
        let count = self.ends.partition_point(|end| end.next <= offset);
        let Some(last) = self.ends.drain(..count).next_back() else { return };
        self.committed = last;
        if self.ends.len() < UNCOMMITTED_ENDS_MAX / 4 {
            self.stride = 1;
        }
        if self.ends.is_empty() {
            self.ends.shrink_to(IDLE_ENDS_MAX);
        }
    }

    /// Takes a new end of what is stored; returns how far readers may go.
    fn store(&mut self, end: Target) -> Target {
        let held_at = self.leading.and_then(|it| it.unrecorded_from).unwrap_or(Offset::MAX);
        // A change to the device mode takes back nothing.
        if (self.stored.next..=held_at).contains(&end.next) {
            self.stored = end;
        }
        self.commit_to_limit()
    }

    /// A leader commits what is stored as far as its limit allows. Returns how far readers may go.
    pub fn commit_to_limit(&mut self) -> Target {
        if let Some(Leading { limit, .. }) = self.leading {
            self.commit(limit.min(self.stored.next));
            // That end is known exactly, even where `ends` has lost it.
            if (self.committed.next..=limit).contains(&self.stored.next) {
                self.committed = self.stored;
            }
        }
        self.visible()
    }

    fn visible(&self) -> Target {
        if self.stored.next <= self.committed.next { self.stored } else { self.committed }
    }
}

impl PartitionLog {
    /// [`PartitionLog::create`] for a replica. Its epochs are those of its batches, so it has none.
    pub fn create_replica(spec: LogSpec, now: Timestamp) -> (PartitionLog, Plan) {
        let epoch = spec.leader_epoch;
        let spec = LogSpec { leader_epoch: LeaderEpoch::NONE, ..spec };
        let (mut log, plan) = PartitionLog::create(spec, now);
        log.leader_epoch = epoch;
        log.replication = Some(Replication::new(log.end, log.end));
        (log, plan)
    }

    /// Whether it was created or opened as a replica.
    pub fn is_replica(&self) -> bool {
        self.replication.is_some()
    }

    /// First offset that is not as durable as the mode promises. A standalone log shows all that
    /// it has stored, so there it is the high watermark.
    pub fn stored_end(&self) -> Offset {
        self.replication.as_ref().map_or(self.cursors.high_watermark, |it| it.stored.next)
    }

    /// The batches before `offset` are committed, as far as the log has them now. Returns the high
    /// watermark if it has moved; it follows later for batches that are not stored yet. A log that
    /// leads takes no notice.
    ///
    /// # Panics
    /// When the log is no replica.
    pub fn follow_high_watermark(&mut self, offset: Offset) -> Option<Offset> {
        let replication = self.replication.as_mut().expect("only a replica follows");
        if replication.leading.is_some() || matches!(self.state, LogState::Offline(_)) {
            return None;
        }
        replication.commit(offset);
        let visible = replication.visible();
        let before = self.cursors.high_watermark;
        self.show(visible);
        Some(self.cursors.high_watermark).filter(|after| before < *after)
    }

    /// The leader's log starts at `offset`. This one follows up to its own high watermark.
    pub fn follow_log_start(&mut self, offset: Offset) {
        self.raise_log_start(offset.min(self.cursors.high_watermark));
    }

    /// Another broker leads the partition in `epoch`, which enters the cache with its first batch.
    pub fn become_follower(&mut self, epoch: LeaderEpoch) {
        self.resign();
        self.leader_epoch = epoch;
    }

    /// The newest entry of the epoch cache.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest().map(|it| it.epoch)
    }

    /// The newest record of the commit journal that may have batches of the log.
    pub fn last_record(&self) -> Option<u64> {
        self.journaled.last()
    }

    /// Ends the log without touching its folder. Returns the files that are left to be closed.
    ///
    /// # Panics
    /// While a plan of the log is in flight.
    pub fn abandon(&mut self) -> Vec<FileId> {
        assert!(!self.is_in_flight(), "a plan is still under way");
        self.stop(LogState::Offline(Cause::Retired));
        self.open_files().collect()
    }

    /// Where [`PartitionLog::stored_end`] stands.
    pub(super) fn stored_target(&self) -> Target {
        // The cleaner moves the positions before the high watermark, and corrects only `readable`.
        let stored = self.replication.as_ref().map(|it| it.stored);
        stored.filter(|it| self.readable.next < it.next).unwrap_or(self.readable)
    }

    /// Takes a new end of what is stored; returns how far consumers may go.
    pub(super) fn store(&mut self, end: Target) -> Target {
        let Target { next, segment, at, .. } = self.stored_target();
        let Some(replication) = &mut self.replication else { return end };
        let visible = replication.store(end);
        // Followers that keep up ask for this offset next.
        let is_asked_for = replication.leading.is_some() && next < replication.stored.next;
        if is_asked_for && let Some(file) = self.open_log(segment) {
            self.note(next, file, at);
        }
        visible
    }

    /// A batch was just staged.
    pub(super) fn note_batch_end(&mut self) {
        if let Some(mut replication) = self.replication.take() {
            replication.push(self.active_target());
            self.replication = Some(replication);
        }
    }
}
