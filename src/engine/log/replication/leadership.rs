//! Whether a replica leads its partition, and the changes between leading and following.
//!
//! A replica's log either follows, or leads in one epoch. Only a leading log takes the batches of
//! producers and coordinators. Only a following log takes a leader's batches and truncations.
//!
//! A leader's high watermark depends on the end of the batches that it has `stored`, and on a
//! `limit` that the caller sets:
//!
//! ```text
//! high_watermark = min(limit, stored)
//! ```
//!
//! Followers read up to `stored`, so they never see an offset that is assigned again after a failed
//! write.

use crate::log::error::AppendError;
use crate::log::partition::PartitionLog;
use crate::log::state::LogState;
use crate::units::{LeaderEpoch, Offset, Timestamp};

/// The state that a replica has only while it leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leading {
    /// The offset beyond which the high watermark does not move.
    pub limit: Offset,
    /// The epoch's first offset, for as long as `leader-epoch-checkpoint` lacks the epoch. Batches
    /// from this offset on are written meanwhile, but do not count as stored.
    pub unrecorded_from: Option<Offset>,
}

impl PartitionLog {
    /// The epoch in which the log leads, or `None` for a follower. A standalone log always leads.
    pub fn leadership(&self) -> Option<LeaderEpoch> {
        let leads = self.replication.is_none() || self.leading().is_some();
        leads.then_some(self.leader_epoch)
    }

    /// The leader's state, if the log is a replica that leads.
    fn leading(&self) -> Option<Leading> {
        self.replication.as_ref()?.leading
    }

    /// Makes the replica the leader in `epoch`, and returns the epoch's first offset. While a
    /// truncation is under way, changes nothing and returns `None`.
    ///
    /// In a new epoch the high watermark does not move until it gets a
    /// [limit](PartitionLog::limit_high_watermark). The epoch's batches count as stored once
    /// [`PartitionLog::housekeeping`] has written `leader-epoch-checkpoint`, or has found no space
    /// for that file.
    ///
    /// # Panics
    /// If the log is not a replica.
    pub fn lead(&mut self, epoch: LeaderEpoch) -> Option<Offset> {
        if self.is_truncating() {
            return None;
        }
        let next = self.cursors().next;
        let replication = self.replication.as_mut().expect("only a replica is elected");
        let leads_already = replication.leading.is_some() && self.leader_epoch == epoch;
        if !leads_already {
            self.leader_epoch = epoch;
            let is_new_epoch = self.epochs.assign(epoch, next);
            self.has_new_epochs |= is_new_epoch;

            // An earlier epoch that the checkpoint still lacks keeps holding its batches back.
            let mut unrecorded_from = replication.leading.and_then(|old| old.unrecorded_from);
            if unrecorded_from.is_none() && self.has_new_epochs {
                unrecorded_from = Some(next);
            }
            replication.leading = Some(Leading { limit: Offset(0), unrecorded_from });
        }
        let epoch_start = self.epochs.latest().map_or(next, |latest| latest.start);
        Some(epoch_start)
    }

    /// Makes the replica a follower. Staged batches are still written. Returns whether the replica
    /// was leading.
    pub fn resign(&mut self) -> bool {
        let Some(replication) = &mut self.replication else { return false };
        let was_leading = replication.leading.is_some();
        replication.leading = None;
        if was_leading {
            self.advance_ends();
        }
        was_leading
    }

    /// Lets the high watermark follow the stored batches up to `limit`, until the next call or the
    /// end of the epoch. [`Offset::MAX`] lifts the limit, and offset 0 stops the high watermark. A
    /// follower ignores the call. Returns the high watermark if it has moved.
    pub fn limit_high_watermark(&mut self, limit: Offset) -> Option<Offset> {
        let replication = self.replication.as_mut()?;
        let leading = replication.leading.as_mut()?;
        leading.limit = limit;
        if matches!(self.state, LogState::Offline(_)) {
            return None;
        }
        let visible = replication.commit_to_limit();
        let old_high_watermark = self.cursors().high_watermark;
        self.make_readable(visible);
        self.high_watermark_if_moved(old_high_watermark)
    }

    /// Whether the log has this limit already, and no record waits for the high watermark.
    pub(crate) fn is_committed_with_limit(&self, limit: Offset) -> bool {
        let has_limit = self.leading().is_some_and(|leading| leading.limit == limit);
        has_limit && self.cursors().next <= self.cursors().high_watermark
    }

    /// Fails unless the log leads and is in service, as it must to assign offsets to a batch.
    pub(in crate::log) fn check_leading(&self) -> Result<(), AppendError> {
        if self.leadership().is_none() {
            return Err(AppendError::not_leader());
        }
        self.check_serving()
    }

    /// Lets the batches of the new epoch count as stored. Called when `leader-epoch-checkpoint` is
    /// up to date, or could not be written for lack of space. In the second case, recovery takes
    /// the epochs from the batches.
    pub(in crate::log) fn stop_awaiting_epochs(&mut self) {
        if let Some(replication) = &mut self.replication
            && let Some(leading) = &mut replication.leading
            && leading.unrecorded_from.is_some()
        {
            leading.unrecorded_from = None;
            self.advance_ends();
        }
    }

    /// Makes this log lead if `old_log` did. `old_log` is the read-only log that this log replaces.
    pub(in crate::log) fn inherit_leadership(&mut self, old_log: &PartitionLog) {
        if let Some(replication) = &mut self.replication
            && let Some(leading) = old_log.leading()
        {
            replication.leading = Some(leading);
            self.limit_high_watermark(leading.limit);
        }
    }

    /// Notes that this broker leads the partition in `epoch`, from the next offset on.
    pub fn become_leader(&mut self, epoch: LeaderEpoch, _now: Timestamp) {
        self.leader_epoch = epoch;
        let is_new_epoch = self.epochs.assign(epoch, self.cursors().next);
        if is_new_epoch {
            self.has_new_epochs = true;
        }
    }

    /// Records that another broker leads the partition in `epoch`. The epoch enters the log's list
    /// of epochs only with its first batch.
    pub fn become_follower(&mut self, epoch: LeaderEpoch) {
        self.resign();
        self.leader_epoch = epoch;
    }
}
