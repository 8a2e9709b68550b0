//! Confirms transaction indexes before their first use.
//!
//! Another thread reads the segment. Only the reader or the cleaner that needs it waits.

use tokio::sync::{OwnedMutexGuard, oneshot};

use crate::disk::errors;
use crate::disk::plain::PlainDisk;
use crate::format::loss_report::Loss;
use crate::log::recovery::{Confirmation, LostMarker, TxnIndexCheck};
use crate::log::{OpenError, PartitionLog};
use crate::logger;
use crate::shard::engine::on;
use crate::shard::losses::LossReport;
use crate::shard::partition::Partition;
use crate::shard::reader::ReadError;
use crate::shard::runtime;
use crate::shard::slice::ReadSlice;
use crate::units::{ByteCount, Offset, Position};

/// Segments of one shard that are confirmed at a time.
pub(super) const CONFIRMATIONS_MAX: usize = 2;

/// Files that one confirmation has open.
const FILES_MAX: usize = 4;

impl Partition {
    /// [`Partition::locate`] for a reader of committed records: no batch from `stable` on, which is
    /// a last stable offset of this partition. [`Partition::aborted_in`] is right about the slice.
    ///
    /// # Errors
    /// As [`Partition::locate`].
    #[doc(hidden)]
    pub async fn locate_stable(
        &self,
        offsets: (Offset, Offset),
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        loop {
            let slice = self.locate_before(offsets.0, offsets.1, bytes_max, at_least_one).await?;
            let Some(slice) = slice else { return Ok(None) };
            let segment = slice.pin().expect("a slice of this partition").segment;
            if self.cell.log().unconfirmed_for(segment).is_none() {
                self.confirm_ahead(segment, &slice);
                return Ok(Some(slice));
            }
            if self.lacks_transactions(&slice).await {
                return Ok(Some(slice));
            }
            drop(slice);
            let guard = self.cell.confirming.clone().lock_owned().await;
            let confirmed = self.confirm(guard, move |log| log.unconfirmed_for(segment));
            confirmed.await.expect("the task lives as long as its runtime")?;
        }
    }

    /// The aborted transactions that begin before `to` and end in the segment at `local_start` or
    /// later. Returns `None` if that segment was evicted meanwhile.
    pub(crate) async fn aborted_from_local_start(
        &self,
        local_start: Offset,
        to: Offset,
    ) -> Result<Option<Vec<crate::log::producers::Ended>>, ReadError> {
        if self.cell.log().unconfirmed_for(local_start).is_some() {
            let guard = self.cell.confirming.clone().lock_owned().await;
            let confirmed = self.confirm(guard, move |log| log.unconfirmed_for(local_start));
            confirmed.await.expect("the task lives as long as its runtime")?;
        }
        let log = self.cell.log();
        let is_same = log.local_start() <= local_start;
        Ok(is_same.then(|| log.confirmed_aborted(local_start, local_start, to)))
    }

    /// Confirms all segments.
    pub(crate) async fn confirm_all(&self) -> Result<(), ReadError> {
        let guard = self.cell.confirming.clone().lock_owned().await;
        let confirmed = self.confirm(guard, |log| log.first_unconfirmed(Offset(0)));
        confirmed.await.expect("the task lives as long as its runtime")
    }

    /// Checks the index of a segment again, which the scrubber has found wrong.
    pub(crate) fn confirm_again(&self, segment: Offset) {
        let partition = self.clone();
        runtime::spawn(async move {
            let _guard = partition.cell.confirming.lock().await;
            if let Err(error) = partition.confirm_one(segment).await {
                let directory = partition.directory().display();
                logger::warn!(
                    "{directory}: the .txnindex of segment {segment} may be wrong: {error}"
                );
            }
        });
    }

    /// A reader that goes on within a segment with transactions will probably need the next one.
    fn confirm_ahead(&self, segment: Offset, slice: &ReadSlice) {
        let next = self.cell.log().inherited_after(segment).filter(|_| Position(0) < slice.at);
        let next = next.filter(|it| self.cell.log().unconfirmed_for(*it).is_some());
        let Some(next) = next.filter(|_| !self.is_known_to_lack_transactions(slice)) else {
            return;
        };
        if let Ok(guard) = self.cell.confirming.clone().try_lock_owned() {
            // After a failure the reader tries again when it gets there.
            drop(self.confirm(guard, move |log| log.unconfirmed_for(next)));
        }
    }

    /// Confirms segments as long as `next` names one. In a task of its own, so that the work is not
    /// lost if the reader gives up.
    fn confirm(
        &self,
        guard: OwnedMutexGuard<()>,
        next: impl Fn(&PartitionLog) -> Option<Offset> + 'static,
    ) -> oneshot::Receiver<Result<(), ReadError>> {
        let (outcome, confirmed) = oneshot::channel();
        let partition = self.clone();
        runtime::spawn(async move {
            let wanted = || next(&partition.cell.log());
            let mut result = Ok(());
            while let Some(segment) = wanted().filter(|_| result.is_ok()) {
                result = partition.confirm_one(segment).await;
            }
            drop(guard);
            // Whoever waited may have given up.
            let _ = outcome.send(result);
        });
        confirmed
    }

    async fn confirm_one(&self, segment: Offset) -> Result<(), ReadError> {
        let cuts = self.cell.between_cuts().await;
        let Some(check) = self.cell.log().txn_index_check(segment) else {
            return Ok(self.cell.log().check_readable()?);
        };
        let found = self.run_index_check(&check, cuts).await;
        if self.is_outdated(&check, cuts) {
            return Ok(());
        }
        let found = found?;
        if !found.is_index_right && !self.core.is_stopped() {
            // The shard waits for this rare write, so that no deletion or swap can come between.
            let owner = self.core.next_number();
            let rewritten = self.core.blocking(owner, |disk| check.rewrite(disk, owner, &found));
            self.cell.log_mut().note_txn_index(segment, rewritten);
        }
        self.cell.log_mut().confirm_txn_index(segment, found);
        Ok(())
    }

    /// Whether retention, the cleaner or a truncation has been at the segment since a check began.
    fn is_outdated(&self, check: &TxnIndexCheck, cuts: u64) -> bool {
        cuts != self.cell.cuts_begun()
            || self.cell.log().txn_index_check(check.segment).is_none_or(|it| it.end != check.end)
    }

    /// Does the work on another thread, and reports the transactions that it finds in doubt.
    async fn run_index_check(
        &self,
        check: &TxnIndexCheck,
        cuts: u64,
    ) -> Result<Confirmation, ReadError> {
        let work = check.clone();
        let found = match on(&self.core.confirmers, move || run(&work)).await {
            Ok(found) => found,
            Err(OpenError::Disk { error, .. }) => return Err(ReadError::Disk(error)),
            Err(_) => return Err(ReadError::Disk(errors::input_output())),
        };
        let doubts: Vec<Loss> = found.lost.iter().filter_map(LostMarker::loss).collect();
        // A file that was swapped during the check looks damaged.
        if !found.lost.is_empty() && !self.is_outdated(check, cuts) {
            if self.is_replica() {
                return Err(self.note_lost_marker(check.segment).await);
            }
            // The cleaner would remove records that a restored segment may yet show as committed,
            // and take a transaction without its marker and the next one for the same.
            self.cell.is_uncleanable.set(true);
            let directory = self.cell.directory.clone();
            let place = directory.display();
            let count = found.lost.len();
            logger::warn!(
                "{place}: transaction markers lost: {count}; no compaction until `repair`"
            );
            let add = move || {
                let mut report = LossReport::load(&directory);
                report.add_doubts(doubts);
                report.tally()
            };
            on(&self.core.reporter, add).await.count(&self.core.stats);
        }
        Ok(found)
    }
}

fn run(check: &TxnIndexCheck) -> Result<Confirmation, OpenError> {
    let coordinator = super::coordinator_log::beside(&check.directory);
    check.run(&mut PlainDisk::new(FILES_MAX, None), Some(&coordinator))
}
