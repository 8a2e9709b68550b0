//! Ends the transactions whose markers were lost with the end of a log.
//!
//! The coordinator does not write the markers of a completed transaction again. Without a marker,
//! the records would be committed or aborted with their producer's next transaction.

use super::folder::Folder;
use super::lost::{Basis, CoordinatorLog, Decision, LostMarker, Question};
use super::neighbours;
use super::tracker::OpenTransactions;
use crate::disk::Disk;
use crate::format::control::MARKER_BATCH_BYTES;
use crate::format::loss_report::{Loss, LossKind};
use crate::log::partition::PartitionLog;
use crate::log::plans::route::Route;
use crate::log::recovery::files::Files;
use crate::log::recovery::losses::Evidence;
use crate::log::recovery::report::{OpenError, RecoveryReport};
use crate::log::recovery::segments::SEGMENT_BYTES_MAX;
use crate::log::segments::segment::relative;
use crate::units::{LeaderEpoch, Offset, Timestamp, u64_of, usize_of};

/// The likelihood that acknowledged markers were lost with the end of a log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndLoss {
    /// Nothing suggests a loss, so the coordinator's log is not read.
    Unlikely,
    /// A marker counts as lost only if the coordinator's log says that it was written.
    Possible,
    /// A marker counts as lost unless the coordinator's log says that its transaction continues.
    Likely,
}

impl RecoveryReport {
    /// Estimates from this report and the evidence whether markers were lost at the log's end.
    pub fn end_loss(&self, evidence: Evidence) -> EndLoss {
        // A torn data batch accounts for one more offset, which cannot have been a marker.
        let known_end = self.log_end + u64::from(self.has_torn_records);
        let recorded_end = evidence.point.max(evidence.checkpoint);
        if recorded_end.is_some_and(|recorded_end| known_end < recorded_end) {
            EndLoss::Likely
        } else if evidence.tears_unacknowledged || !self.is_lossy() {
            EndLoss::Unlikely
        } else {
            EndLoss::Possible
        }
    }
}

impl PartitionLog {
    /// Returns the markers to append to a log that was just opened.
    ///
    /// A transaction is *in doubt* if nothing shows how it ended. An open transaction that
    /// `reported` lists as in doubt always gets a marker here, because the damaged range had no
    /// offset left for that marker.
    pub(crate) fn markers_lost_at_end<'a>(
        &mut self,
        disk: &mut dyn Disk,
        loss: EndLoss,
        coordinator: &CoordinatorLog,
        reported: impl Iterator<Item = &'a Loss> + Clone,
    ) -> Result<Vec<LostMarker>, OpenError> {
        if self.producers.first_unstable().is_none() {
            return Ok(Vec::new());
        }
        let open = OpenTransactions::of_entries(&self.producers.entries());
        let mut decisions = match loss {
            EndLoss::Unlikely => Vec::new(),
            EndLoss::Possible | EndLoss::Likely => {
                let questions = self.questions(disk, &open)?;
                coordinator(&questions)
            }
        };
        decisions.resize(open.by_producer.len(), Decision::Unknown);

        let mut lost = Vec::new();
        for ((&producer_id, transaction), decision) in open.by_producer.iter().zip(decisions) {
            let is_reported_in_doubt = reported.clone().any(|entry| {
                entry.kind == LossKind::InDoubt(producer_id)
                    && entry.from == Some(transaction.first_offset)
            });
            let abort_in_doubt = LostMarker {
                producer_id,
                epoch: transaction.epoch,
                first_offset: transaction.first_offset,
                offset: self.cursors().next + u64_of(lost.len()),
                time: Timestamp::NONE,
                commits: false,
                basis: Basis::Doubt,
                needs_marker: true,
                next_marker: None,
            };
            if is_reported_in_doubt {
                lost.push(abort_in_doubt);
                continue;
            }
            match decision {
                Decision::Ended { commits, time } => {
                    let basis = Basis::Coordinator;
                    lost.push(LostMarker { commits, time, basis, ..abort_in_doubt });
                }
                Decision::Unknown if loss == EndLoss::Likely => lost.push(abort_in_doubt),
                Decision::Unknown | Decision::Continues => {}
            }
        }

        // The markers must fit into the active segment, both by their size and by their offsets.
        let free_bytes = SEGMENT_BYTES_MAX.saturating_sub(self.active.size.0);
        lost.truncate(usize_of(free_bytes / MARKER_BATCH_BYTES.0));
        lost.retain(|marker| {
            marker.offset < Offset::MAX && relative(self.active.base, marker.offset).is_some()
        });
        Ok(lost)
    }

    /// Appends the lost markers and syncs them. The segment does not roll, even if it is full,
    /// because the log moves to its shard with only the active segment's files open.
    pub(crate) fn append_lost_markers(
        &mut self,
        disk: &mut dyn Disk,
        lost: &[LostMarker],
        now: Timestamp,
    ) -> Result<(), OpenError> {
        if lost.is_empty() {
            return Ok(());
        }
        let leader_epoch = self.epochs.epoch_of(self.cursors().next).unwrap_or(LeaderEpoch::NONE);
        for lost_marker in lost {
            let batch = lost_marker.batch(leader_epoch);
            self.stage(batch, Timestamp::NONE, Some(&lost_marker.marker()), now);
        }

        while self.is_dirty() {
            let plan = self.plan_steps(Route::WriteAndSync);
            let finished = disk.run(plan);
            if let Err(failure) = &finished.result {
                let what = "append lost transaction markers".to_owned();
                return Err(OpenError::Disk { what, error: failure.error });
            }
            self.complete(finished, now);
        }
        Ok(())
    }

    /// Returns a question for the coordinator's log about each open transaction, in the order of
    /// the producer ids.
    fn questions(
        &mut self,
        disk: &mut dyn Disk,
        open: &OpenTransactions,
    ) -> Result<Vec<Question>, OpenError> {
        // Only a marker gives a producer a coordinator epoch. Producers without one are left out
        // of the search for previous markers, which would otherwise read the whole log.
        let mut producers_with_markers = self.producers.entries();
        producers_with_markers.retain(|producer| 0 <= producer.coordinator_epoch);
        let to_search = OpenTransactions::of_entries(&producers_with_markers);
        let mut by_producer = neighbours::empty_for(&to_search);

        let mut files = Files::new(disk, self.directory.clone(), self.number);
        files.count = self.files;
        let folder = Folder::list(&mut files)?;
        neighbours::find_previous(&mut files, &folder, &to_search, &mut by_producer)
            .inspect_err(|_| files.abandon())?;
        self.files = files.count;

        let questions = open.by_producer.iter().map(|(&producer_id, transaction)| {
            let neighbours = by_producer.get(&producer_id).copied().unwrap_or_default();
            Question {
                producer_id,
                epoch: transaction.epoch,
                previous_marker: neighbours.previous_marker,
                is_adjacent: neighbours.is_adjacent,
                has_ended: false,
                next_marker: None,
                is_at_log_end: true,
            }
        });
        Ok(questions.collect())
    }
}
