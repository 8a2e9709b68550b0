//! A replica that leads its partition.
//!
//! A replica's log either follows, or leads in one epoch. Only a leading log takes the batches of
//! producers and coordinators, and only a following one takes a leader's batches and truncations.
//!
//! ```text
//! high_watermark = min(limit, stored)
//! ```
//!
//! Followers read up to `stored`, and so never see an offset that a failed write gives again.

use super::error::AppendError;
use super::partition::{LogState, PartitionLog};
use crate::units::{LeaderEpoch, Offset};

/// What a log has only while it leads.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leading {
    /// The high watermark does not move beyond it.
    pub limit: Offset,
    /// Where the epoch begins, until `leader-epoch-checkpoint` says so. Later batches are written
    /// meanwhile, and do not count as stored.
    pub unrecorded_from: Option<Offset>,
}

impl PartitionLog {
    /// The epoch in which the log takes own appends. A standalone log always does.
    pub fn leadership(&self) -> Option<LeaderEpoch> {
        let leads = self.replication.as_ref().is_none_or(|it| it.leading.is_some());
        leads.then_some(self.leader_epoch)
    }

    /// The replica leads in `epoch` from now on. Returns the offset where that epoch begins; `None`
    /// while a truncation is under way, and nothing changes then.
    ///
    /// In a new epoch the high watermark stands still until it gets a
    /// [limit](PartitionLog::limit_high_watermark). The epoch's batches count as stored once
    /// [`PartitionLog::housekeeping`] has written the file of epochs, or has found no room for it.
    ///
    /// # Panics
    /// When the log is no replica.
    pub fn lead(&mut self, epoch: LeaderEpoch) -> Option<Offset> {
        if self.is_truncating() {
            return None;
        }
        let next = self.cursors.next;
        let replication = self.replication.as_mut().expect("only a replica is elected");
        if replication.leading.is_none() || self.leader_epoch != epoch {
            self.leader_epoch = epoch;
            self.housekeeping.has_new_epochs |= self.epochs.assign(epoch, next);
            let earlier = replication.leading.and_then(|it| it.unrecorded_from);
            let unrecorded_from = earlier.or(self.housekeeping.has_new_epochs.then_some(next));
            replication.leading = Some(Leading { limit: Offset(0), unrecorded_from });
        }
        Some(self.epochs.latest().map_or(next, |it| it.start))
    }

    /// The replica follows again. What is staged is still written. Returns whether it was leading.
    pub fn resign(&mut self) -> bool {
        let was_leading = self.replication.as_mut().is_some_and(|it| it.leading.take().is_some());
        if was_leading {
            self.advance_ends();
        }
        was_leading
    }

    /// The high watermark follows what is stored up to `limit`, until the next call or the end of
    /// the epoch. So [`Offset::MAX`] lifts the limit, and offset 0 makes it stand still. Returns
    /// the high watermark if it has moved. A log that follows takes no notice.
    pub fn limit_high_watermark(&mut self, limit: Offset) -> Option<Offset> {
        let replication = self.replication.as_mut()?;
        replication.leading.as_mut()?.limit = limit;
        if matches!(self.state, LogState::Offline(_)) {
            return None;
        }
        let visible = replication.commit_to_limit();
        let before = self.cursors.high_watermark;
        self.show(visible);
        Some(self.cursors.high_watermark).filter(|after| before < *after)
    }

    /// Whether the log has this limit already, and no record waits for the high watermark.
    pub(crate) fn is_committed_with_limit(&self, limit: Offset) -> bool {
        let leading = self.replication.as_ref().and_then(|it| it.leading);
        leading.is_some_and(|it| it.limit == limit)
            && self.cursors.next <= self.cursors.high_watermark
    }

    /// The gate for a batch that gets its offsets here.
    pub(super) fn check_leading(&self) -> Result<(), AppendError> {
        self.leadership().ok_or_else(AppendError::not_leader)?;
        self.check_serving()
    }

    /// The file of epochs is up to date, or cannot be for want of room. Recovery then takes the
    /// epochs from the batches.
    pub(super) fn stop_awaiting_epochs(&mut self) {
        let leading = self.replication.as_mut().and_then(|it| it.leading.as_mut());
        if leading.is_some_and(|it| it.unrecorded_from.take().is_some()) {
            self.advance_ends();
        }
    }

    /// This log takes the place of one that has gone read-only, and leads if that did.
    pub(super) fn inherit_leadership(&mut self, before: &PartitionLog) {
        let leading = before.replication.as_ref().and_then(|it| it.leading);
        if let Some((replication, leading)) = self.replication.as_mut().zip(leading) {
            replication.leading = Some(leading);
            self.limit_high_watermark(leading.limit);
        }
    }
}
