//! Ends the transactions whose markers were lost with the end of a log.
//!
//! The coordinator does not write the markers of a completed transaction again. Without a marker,
//! the records would be committed or aborted with their producer's next transaction.

use super::folder::Folder;
use super::lost::{Basis, CoordinatorLog, Decision, LostMarker, Question};
use super::neighbours::{self, ByProducer, Neighbours};
use super::tracker::OpenTransactions;
use crate::disk::Disk;
use crate::format::control::MARKER_BATCH_BYTES;
use crate::format::loss_report::{Loss, LossKind};
use crate::log::partition::PartitionLog;
use crate::log::recovery::files::Files;
use crate::log::recovery::losses::Evidence;
use crate::log::recovery::report::{OpenError, RecoveryReport};
use crate::log::recovery::segments::SEGMENT_BYTES_MAX;
use crate::log::segment::relative;
use crate::units::{LeaderEpoch, Offset, Timestamp, u64_of, usize_of};

/// Whether acknowledged markers may be gone with the end of a log.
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
        let known_end = self.log_end + u64::from(self.has_torn_records);
        if Some(known_end) < evidence.point.max(evidence.checkpoint) {
            EndLoss::Likely
        } else if evidence.tears_unacknowledged || !self.is_lossy() {
            EndLoss::Unlikely
        } else {
            EndLoss::Possible
        }
    }
}

impl PartitionLog {
    /// Returns the markers to append to a log that was just opened. An open transaction that
    /// `reported` lists as in doubt always gets one: the damaged range had no offset left for its
    /// marker.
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
            EndLoss::Possible | EndLoss::Likely => coordinator(&self.questions(disk, &open)?),
        };
        decisions.resize(open.by_producer.len(), Decision::Unknown);
        let mut lost = Vec::new();
        for ((&producer_id, begun), decision) in open.by_producer.iter().zip(decisions) {
            let doubt = (LossKind::InDoubt(producer_id), Some(begun.first));
            let is_reported = reported.clone().any(|it| (it.kind, it.from) == doubt);
            let (commits, time, basis) = match decision {
                _ if is_reported => (false, Timestamp::NONE, Basis::Doubt),
                Decision::Ended { commits, time } => (commits, time, Basis::Coordinator),
                Decision::Unknown if loss == EndLoss::Likely => {
                    (false, Timestamp::NONE, Basis::Doubt)
                }
                Decision::Unknown | Decision::Continues => continue,
            };
            lost.push(LostMarker {
                producer_id,
                epoch: begun.epoch,
                first_offset: begun.first,
                offset: self.cursors.next + u64_of(lost.len()),
                time,
                commits,
                basis,
                needs_marker: true,
                next_marker: None,
            });
        }
        let room = SEGMENT_BYTES_MAX.saturating_sub(self.active.size.0) / MARKER_BATCH_BYTES.0;
        lost.truncate(usize_of(room));
        lost.retain(|it| {
            it.offset < Offset::MAX && relative(self.active.base, it.offset).is_some()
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
        let epoch = self.epochs.epoch_of(self.cursors.next).unwrap_or(LeaderEpoch::NONE);
        for lost in lost {
            self.stage(lost.batch(epoch), Timestamp::NONE, Some(&lost.marker()), now);
        }
        while !lost.is_empty() && self.is_dirty() {
            let finished = disk.run(self.plan_steps(true));
            if let Err(failure) = &finished.result {
                let what = "append lost transaction markers".to_owned();
                return Err(OpenError::Disk { what, error: failure.error });
            }
            self.complete(finished, now);
        }
        Ok(())
    }

    /// Returns a question for the coordinator's log about each open transaction, by producer id.
    fn questions(
        &mut self,
        disk: &mut dyn Disk,
        open: &OpenTransactions,
    ) -> Result<Vec<Question>, OpenError> {
        // For a producer that has had no marker here, the search would read all of the log.
        let mut producers = self.producers.entries();
        producers.retain(|it| 0 <= it.coordinator_epoch);
        let sought = OpenTransactions::of_entries(&producers);
        let mut found: ByProducer =
            sought.by_producer.keys().map(|it| (*it, Neighbours::default())).collect();
        let mut files = Files::new(disk, self.directory.clone(), self.number);
        files.count = self.files;
        let folder = Folder::list(&mut files)?;
        neighbours::find_previous(&mut files, &folder, &sought, &mut found)
            .inspect_err(|_| files.abandon())?;
        self.files = files.count;
        let questions = open.by_producer.iter().map(|(&producer_id, begun)| {
            let Neighbours { previous_marker, is_adjacent, .. } =
                found.get(&producer_id).copied().unwrap_or_default();
            let epoch = begun.epoch;
            let has_ended = false;
            let next_marker = None;
            Question {
                producer_id,
                epoch,
                previous_marker,
                is_adjacent,
                has_ended,
                next_marker,
                is_at_log_end: true,
            }
        });
        Ok(questions.collect())
    }
}
