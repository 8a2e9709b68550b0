//! The offsets at which a partition's leader epochs begin (Kafka's `LeaderEpochFileCache`). They
//! are kept in the partition's `leader-epoch-checkpoint`.
//!
//! A follower or a consumer that has read from another leader uses them to find the offset at which
//! the two logs diverge.

use smallvec::SmallVec;

use crate::disk::plan::Steps;
use crate::format::checkpoint::{self, CheckpointError, EPOCHS_NAME, EpochStart};
use crate::log::partition::PartitionLog;
use crate::units::{LeaderEpoch, Offset};

/// The epochs of one partition. Both the epoch and its start offset strictly increase from entry to
/// entry.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LeaderEpochs {
    entries: SmallVec<EpochStart, 1>,
}

impl LeaderEpochs {
    /// Reads a `leader-epoch-checkpoint`. Entries that contradict a later one are dropped, as if
    /// they had been assigned one after the other.
    ///
    /// # Errors
    /// The text is malformed. The error is about the first wrong line.
    pub fn from_text(text: &[u8]) -> Result<LeaderEpochs, CheckpointError> {
        let mut epochs = LeaderEpochs::default();
        for entry in checkpoint::parse_epochs(text)? {
            epochs.assign(entry.epoch, entry.start);
        }
        Ok(epochs)
    }

    /// Returns the content of a `leader-epoch-checkpoint` with these epochs.
    pub fn to_text(&self) -> String {
        checkpoint::print_epochs(&self.entries)
    }

    /// All entries, oldest first.
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// The newest epoch and its first offset.
    pub fn latest(&self) -> Option<EpochStart> {
        self.entries.last().copied()
    }

    /// The epoch that `offset` belongs to.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let begun_count = self.entries.partition_point(|entry| entry.start <= offset);
        self.entries[..begun_count].last().map(|entry| entry.epoch)
    }

    /// Records that `epoch` begins at `start`, and removes the entries that contradict this. A
    /// negative epoch, which marks a batch without an epoch, is ignored.
    ///
    /// Returns whether the entries have changed, in which case the file must be written.
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        let is_known =
            self.latest().is_some_and(|latest| latest.epoch == epoch && latest.start <= start);
        if is_known || epoch < LeaderEpoch(0) {
            return false;
        }

        while self.latest().is_some_and(|latest| latest.epoch >= epoch || latest.start >= start) {
            self.entries.pop();
        }
        self.entries.push(EpochStart { epoch, start });
        true
    }

    /// Like [`LeaderEpochs::assign`], for a batch that a follower has got from its leader. `batch`
    /// and `previous` are the epoch and base offset of that batch and of the one before it.
    ///
    /// No checksum covers a batch's epoch, so it may be damaged. But the entries have to stay equal
    /// to the leader's, or the logs would seem to diverge. So a single batch that is out of order
    /// gets no entry, as in recovery. Two such batches in a row replace the entries that contradict
    /// them, as in Kafka.
    fn follow(&mut self, previous: Option<EpochStart>, batch: EpochStart) -> bool {
        let Some(latest) = self.latest() else { return self.assign(batch.epoch, batch.start) };
        let goes_backwards = LeaderEpoch(0) <= batch.epoch && batch.epoch < latest.epoch;
        if !goes_backwards {
            return self.assign(batch.epoch, batch.start);
        }

        let Some(previous) = previous else { return false };
        let second_latest = self.entries.iter().nth_back(1);
        let fits_without_latest = second_latest.is_none_or(|entry| entry.epoch <= batch.epoch);
        if previous == latest && fits_without_latest {
            // The previous batch alone made the latest entry, so that batch was out of order.
            self.entries.pop();
        } else if previous.epoch < latest.epoch {
            // This is the second batch in a row that goes backwards.
            self.assign(previous.epoch, previous.start);
        } else {
            // So far only this batch is out of order.
            return false;
        }
        self.assign(batch.epoch, batch.start);
        true
    }

    /// Drops the epochs that begin at or after `end`. Returns whether the entries have changed.
    pub fn truncate_from_end(&mut self, end: Offset) -> bool {
        let kept_count = self.entries.partition_point(|entry| entry.start < end);
        let has_changed = kept_count < self.entries.len();
        self.entries.truncate(kept_count);
        has_changed
    }

    /// Drops the epochs that end at or before `start`, and lets the epoch that `start` belongs to
    /// begin there. Returns whether the entries have changed.
    pub fn truncate_from_start(&mut self, start: Offset) -> bool {
        let begun_count = self.entries.partition_point(|entry| entry.start <= start);
        let Some(first_kept) = begun_count.checked_sub(1) else { return false };

        let has_changed = first_kept > 0 || self.entries[0].start != start;
        self.entries[first_kept].start = start;
        self.entries.drain(..first_kept);
        has_changed
    }

    /// Finds where `epoch` ended. Returns the largest known epoch at or below it, and the offset at
    /// which the next epoch begins. The newest epoch ends at `log_end`.
    ///
    /// An `epoch` below all known epochs is returned as it is. For an `epoch` that is negative or
    /// above all known epochs, the result is [`LeaderEpoch::NONE`] and no offset.
    pub fn end_offset_for(
        &self,
        epoch: LeaderEpoch,
        log_end: Offset,
    ) -> (LeaderEpoch, Option<Offset>) {
        if epoch < LeaderEpoch(0) {
            return (LeaderEpoch::NONE, None);
        }
        if self.latest().is_some_and(|latest| latest.epoch == epoch) {
            return (epoch, Some(log_end));
        }

        let first_higher = self.entries.partition_point(|entry| entry.epoch <= epoch);
        let Some(next_entry) = self.entries.get(first_higher) else {
            return (LeaderEpoch::NONE, None);
        };
        let floor_epoch = self.entries[..first_higher].last().map_or(epoch, |entry| entry.epoch);
        (floor_epoch, Some(next_entry.start))
    }
}

/// A batch that came from a leader. The epoch of the next batch is checked against it.
#[derive(Clone, Copy, Debug)]
pub(super) struct FollowedBatch {
    /// The batch's leader epoch and base offset.
    pub stamp: EpochStart,
    /// The offset after the batch.
    pub next: Offset,
}

#[derive(Clone, Copy)]
pub(in crate::log) struct BatchOffsets {
    pub base_offset: Offset,
    pub last_offset: Offset,
}

impl PartitionLog {
    /// The epoch that batches are stamped with.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leader_epoch
    }

    /// The epoch that a stored offset was written in.
    pub fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.epochs.epoch_of(offset)
    }

    /// Returns the largest known epoch at or below `epoch`, and the offset after that epoch's last
    /// record. The newest epoch ends at the high watermark, or in a replica at the next offset.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Option<Offset>) {
        let end =
            if self.is_replica() { self.cursors().next } else { self.cursors().high_watermark };
        self.epochs.end_offset_for(epoch, end)
    }

    /// The newest epoch in the log's list of leader epochs.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.latest().map(|latest| latest.epoch)
    }

    /// Returns the leader epochs from the log start to before `end`.
    pub fn epochs_before(&self, end: Offset) -> LeaderEpochs {
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(end);
        epochs
    }

    /// Updates the leader epochs for a leader's batch that is about to be staged.
    pub(in crate::log) fn follow_epoch_of_batch(
        &mut self,
        epoch: LeaderEpoch,
        offsets: BatchOffsets,
    ) {
        // If this broker has led without appending a record, its epoch is left at the end of the
        // log. That entry is dropped when the leader's batches continue an earlier epoch.
        if self.last_epoch().is_some_and(|last_epoch| epoch < last_epoch) {
            let has_changed = self.epochs.truncate_from_end(self.cursors().next);
            self.has_new_epochs |= has_changed;
        }

        let stamp = EpochStart { epoch, start: offsets.base_offset };
        let followed_batch = FollowedBatch { stamp, next: offsets.last_offset + 1 };
        let previous_stamp = self.replace_followed(followed_batch);
        let has_changed = self.epochs.follow(previous_stamp, stamp);
        self.has_new_epochs |= has_changed;
    }

    /// Records the newest batch that came from a leader. Returns the epoch and base offset of the
    /// previous such batch, unless this log has appended as a leader in between.
    fn replace_followed(&mut self, batch: FollowedBatch) -> Option<EpochStart> {
        let replication = self.replication.as_mut().expect("only a replica follows");
        let previous = replication.last_followed.replace(batch)?;
        let is_at_log_end = previous.next == self.cursors().next;
        is_at_log_end.then_some(previous.stamp)
    }

    /// The steps that replace `leader-epoch-checkpoint` atomically.
    pub(in crate::log) fn epochs_steps(&mut self) -> Steps {
        let text = self.epochs.to_text();
        self.replace_steps(EPOCHS_NAME, text.into_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, u64)]) -> LeaderEpochs {
        let entries = entries
            .iter()
            .map(|(epoch, start)| EpochStart { epoch: LeaderEpoch(*epoch), start: Offset(*start) });
        LeaderEpochs { entries: entries.collect() }
    }

    fn assigned(before: &[(i32, u64)], epoch: i32, start: u64) -> (LeaderEpochs, bool) {
        let mut cache = epochs(before);
        let is_changed = cache.assign(LeaderEpoch(epoch), Offset(start));
        (cache, is_changed)
    }

    #[test]
    fn an_epoch_is_entered_once_at_its_first_offset() {
        assert_eq!(assigned(&[], 0, 0), (epochs(&[(0, 0)]), true));
        assert_eq!(assigned(&[(0, 0)], 0, 5), (epochs(&[(0, 0)]), false));
        assert_eq!(assigned(&[(0, 0)], 2, 5), (epochs(&[(0, 0), (2, 5)]), true));
        assert_eq!(assigned(&[(0, 0)], -1, 5), (epochs(&[(0, 0)]), false));
        assert_eq!(assigned(&[], -1, 0), (epochs(&[]), false));
    }

    #[test]
    fn contradicting_entries_give_way_to_the_new_one() {
        // An idle topic after two restarts: the entry with the same start is replaced.
        assert_eq!(assigned(&[(0, 0), (2, 9)], 4, 9), (epochs(&[(0, 0), (4, 9)]), true));
        assert_eq!(assigned(&[(0, 0)], 2, 0), (epochs(&[(2, 0)]), true));
        // The same epoch from an earlier offset, an older epoch from a later one.
        assert_eq!(assigned(&[(0, 0), (2, 9)], 2, 5), (epochs(&[(0, 0), (2, 5)]), true));
        assert_eq!(assigned(&[(0, 0), (2, 9)], 1, 20), (epochs(&[(0, 0), (1, 20)]), true));
        assert_eq!(assigned(&[(3, 4), (5, 9)], 1, 2), (epochs(&[(1, 2)]), true));
    }

    #[test]
    fn the_end_is_cut_at_an_offset() {
        let check = |end, expected: &[(i32, u64)], is_changed| {
            let mut cache = epochs(&[(0, 0), (1, 7), (2, 10)]);
            assert_eq!(cache.truncate_from_end(Offset(end)), is_changed, "end {end}");
            assert_eq!(cache, epochs(expected), "end {end}");
        };
        check(11, &[(0, 0), (1, 7), (2, 10)], false);
        check(10, &[(0, 0), (1, 7)], true);
        check(7, &[(0, 0)], true);
        check(0, &[], true);
    }

    #[test]
    fn the_start_moves_with_the_log_start() {
        let check = |before: &[(i32, u64)], start, after: &[(i32, u64)], is_changed| {
            let mut cache = epochs(before);
            assert_eq!(cache.truncate_from_start(Offset(start)), is_changed, "start {start}");
            assert_eq!(cache, epochs(after), "start {start}");
        };
        check(&[(0, 0), (1, 7), (2, 10)], 5, &[(0, 5), (1, 7), (2, 10)], true);
        check(&[(0, 0), (1, 5), (2, 10)], 5, &[(1, 5), (2, 10)], true);
        check(&[(0, 0), (1, 5), (2, 10)], 99, &[(2, 99)], true);
        check(&[(0, 5)], 5, &[(0, 5)], false);
        check(&[(0, 5)], 4, &[(0, 5)], false);
        check(&[], 4, &[], false);
    }

    #[test]
    fn ends_of_epochs() {
        let check = |requested, epoch, end: Option<u64>| {
            let found = epochs(&[(2, 6), (3, 10), (5, 12)])
                .end_offset_for(LeaderEpoch(requested), Offset(20));
            assert_eq!(found, (LeaderEpoch(epoch), end.map(Offset)), "epoch {requested}");
        };
        check(5, 5, Some(20));
        check(4, 3, Some(12));
        check(3, 3, Some(12));
        check(2, 2, Some(10));
        check(1, 1, Some(6));
        check(6, -1, None);
        check(-1, -1, None);
        let nothing = LeaderEpochs::default().end_offset_for(LeaderEpoch(0), Offset(20));
        assert_eq!(nothing, (LeaderEpoch::NONE, None));
    }

    #[test]
    fn the_file_holds_the_entries() {
        let cache = epochs(&[(0, 0), (2, 9)]);
        assert_eq!(cache.to_text(), "0\n2\n0 0\n2 9\n");
        assert_eq!(LeaderEpochs::from_text(cache.to_text().as_bytes()), Ok(cache));
        assert_eq!(LeaderEpochs::from_text(b""), Ok(LeaderEpochs::default()));
        let crossed = LeaderEpochs::from_text(b"0\n3\n0 0\n4 9\n2 5\n").expect("readable");
        assert_eq!(crossed, epochs(&[(0, 0), (2, 5)]));
        LeaderEpochs::from_text(b"0\n1\n0 x\n").expect_err("no number");
    }

    #[test]
    fn offsets_belong_to_the_epoch_that_began_before_them() {
        let cache = epochs(&[(2, 6), (3, 10)]);
        assert_eq!(cache.epoch_of(Offset(5)), None);
        assert_eq!(cache.epoch_of(Offset(6)), Some(LeaderEpoch(2)));
        assert_eq!(cache.epoch_of(Offset(9)), Some(LeaderEpoch(2)));
        assert_eq!(cache.epoch_of(Offset(10)), Some(LeaderEpoch(3)));
    }
}
