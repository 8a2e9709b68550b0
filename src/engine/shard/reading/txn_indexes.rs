//! Confirms transaction indexes before their first use.
//!
//! A segment's `.txnindex` lists its aborted transactions. To *confirm* it, a worker thread
//! compares it with the segment's batches, and a wrong index is rewritten. Only the reader or the
//! cleaner that needs the index waits for that.

use tokio::sync::{OwnedMutexGuard, oneshot};

use super::headers::SliceBatches;
use super::slice::ReadSlice;
use super::{ReadError, Reader};
use crate::disk::errors;
use crate::disk::plain::PlainDisk;
use crate::format::loss_report::Loss;
use crate::log::producers::Ended;
use crate::log::recovery::{Confirmation, LostMarker, TxnIndexCheck};
use crate::log::{self, Cause, OpenError, PartitionLog};
use crate::logger;
use crate::shard::directory::{LossReport, coordinator_log};
use crate::shard::runtime::{on, supervision};
use crate::units::{ByteCount, Offset, Position};

/// The number of segments that one shard confirms at a time.
pub(super) const CONFIRMATIONS_MAX: usize = 2;

/// The number of files that one confirmation may have open.
const FILES_MAX: usize = 4;

const CLOSED: ReadError = ReadError::Log(log::ReadError::Offline(Cause::Closed));

impl Reader {
    /// Implements [`crate::Partition::locate_stable`].
    pub async fn locate_stable(
        &self,
        (offset, stable): (Offset, Offset),
        bytes_max: ByteCount,
        at_least_one: bool,
    ) -> Result<Option<ReadSlice>, ReadError> {
        loop {
            let slice = self.locate_before(offset, stable, bytes_max, at_least_one).await?;
            let Some(slice) = slice else { return Ok(None) };
            let segment = slice.pin().expect("a slice of this partition").segment;
            if self.cell.log().unconfirmed_for(segment).is_none() {
                self.confirm_ahead(segment, &slice);
                return Ok(Some(slice));
            }
            // A slice without transactions needs no index.
            if lacks_transactions(&slice).await {
                return Ok(Some(slice));
            }

            drop(slice);
            self.confirm(move |log| log.unconfirmed_for(segment)).await?;
        }
    }

    /// Returns the aborted transactions that begin before `to` and end in the segment at
    /// `local_start` or later. Returns `None` if that segment was evicted meanwhile.
    pub(crate) async fn aborted_from_local_start(
        &self,
        local_start: Offset,
        to: Offset,
    ) -> Result<Option<Vec<Ended>>, ReadError> {
        if self.cell.log().unconfirmed_for(local_start).is_some() {
            self.confirm(move |log| log.unconfirmed_for(local_start)).await?;
        }

        let log = self.cell.log();
        let was_evicted = local_start < log.local_start();
        if was_evicted {
            return Ok(None);
        }
        Ok(Some(log.confirmed_aborted(local_start, local_start, to)))
    }

    /// Confirms all segments.
    pub(crate) async fn confirm_all(&self) -> Result<(), ReadError> {
        self.confirm(|log| log.first_unconfirmed(Offset(0))).await
    }

    /// Confirms a segment again in the background, because the scrubber has found its index wrong.
    pub(crate) fn confirm_again(&self, segment: Offset) {
        let reader = self.clone();
        supervision::spawn(async move {
            let _guard = reader.cell.reading.confirming.lock().await;
            if let Err(error) = reader.confirm_segment(segment).await {
                let directory = reader.cell.directory.display();
                logger::warn!(
                    "{directory}: the .txnindex of segment {segment} may be wrong: {error}"
                );
            }
        });
    }

    /// Begins to confirm the segment after `segment` in the background. A reader that is past the
    /// start of a segment with transactions will probably need the next segment too.
    fn confirm_ahead(&self, segment: Offset, slice: &ReadSlice) {
        if slice.at == Position(0) {
            return;
        }
        let Some(next_segment) = self.cell.log().inherited_after(segment) else { return };
        let is_confirmed = self.cell.log().unconfirmed_for(next_segment).is_none();
        if is_confirmed || slice.lacks_transactions {
            return;
        }

        if let Ok(guard) = self.cell.reading.confirming.clone().try_lock_owned() {
            // The result is ignored. After a failure, the reader tries again when it gets there.
            drop(self.spawn_confirmation(guard, move |log| log.unconfirmed_for(next_segment)));
        }
    }

    /// Waits for the partition's running confirmation, and then confirms segments for as long as
    /// `next_segment` returns one.
    async fn confirm(
        &self,
        next_segment: impl Fn(&PartitionLog) -> Option<Offset> + 'static,
    ) -> Result<(), ReadError> {
        let guard = self.cell.reading.confirming.clone().lock_owned().await;
        let receiver = self.spawn_confirmation(guard, next_segment);
        receiver.await.expect("the task lives as long as its runtime")
    }

    /// Confirms segments until `next_segment` returns `None` or a confirmation fails. A separate
    /// task does this, so that the work is not lost if the reader is cancelled.
    fn spawn_confirmation(
        &self,
        guard: OwnedMutexGuard<()>,
        next_segment: impl Fn(&PartitionLog) -> Option<Offset> + 'static,
    ) -> oneshot::Receiver<Result<(), ReadError>> {
        let (sender, receiver) = oneshot::channel();
        let reader = self.clone();
        supervision::spawn(async move {
            let result = loop {
                let unconfirmed = next_segment(&reader.cell.log());
                let Some(segment) = unconfirmed else { break Ok(()) };
                if let Err(error) = reader.confirm_segment(segment).await {
                    break Err(error);
                }
            };
            drop(guard);
            // The caller may have been cancelled.
            let _ = sender.send(result);
        });
        receiver
    }

    /// Confirms one segment. If the segment changes meanwhile, it stays unconfirmed.
    async fn confirm_segment(&self, segment: Offset) -> Result<(), ReadError> {
        let cuts_before = self.cell.between_cuts().await;
        let Some(check) = self.cell.log().txn_index_check(segment) else {
            let log = self.cell.log();
            log.check_readable()?;
            // A truncation that the engine's stop has cut off leaves the log paused. The caller
            // would try the same segment again and again, without ever yielding.
            let is_unconfirmed = log.first_unconfirmed(segment) == Some(segment);
            return if is_unconfirmed { Err(CLOSED) } else { Ok(()) };
        };

        let result = self.run_index_check(&check, cuts_before).await;
        if self.is_outdated(&check, cuts_before) {
            return Ok(());
        }
        let confirmation = result?;

        if !confirmation.is_index_right && !self.reading.partitions.is_stopped() {
            // The shard blocks during this rare write, so that the segment cannot be deleted or
            // replaced meanwhile.
            let owner = self.reading.partitions.next_number();
            let rewritten = self
                .reading
                .runner
                .blocking(owner, |disk| check.rewrite(disk, owner, &confirmation));
            self.cell.log_mut().note_txn_index(segment, rewritten);
        }
        self.cell.log_mut().confirm_txn_index(segment, confirmation);
        Ok(())
    }

    /// Whether retention, the cleaner or a truncation has changed the segment since a check began.
    /// `cuts_before` is the number of truncations that had begun at that time.
    fn is_outdated(&self, check: &TxnIndexCheck, cuts_before: u64) -> bool {
        if cuts_before != self.cell.cuts_begun() {
            return true;
        }
        let current_check = self.cell.log().txn_index_check(check.segment);
        current_check.is_none_or(|current| current.end != check.end)
    }

    /// Runs a check on a worker thread, and reports the transaction markers that were lost to
    /// damage.
    async fn run_index_check(
        &self,
        check: &TxnIndexCheck,
        cuts_before: u64,
    ) -> Result<Confirmation, ReadError> {
        let job = check.clone();
        let confirmation = match on(&self.reading.confirmers, move || run_blocking(&job)).await {
            Ok(confirmation) => confirmation,
            Err(OpenError::Disk { error, .. }) => return Err(ReadError::Disk(error)),
            Err(_) => return Err(ReadError::Disk(errors::input_output())),
        };

        // A file that was replaced during the check only looks damaged.
        if confirmation.lost.is_empty() || self.is_outdated(check, cuts_before) {
            return Ok(confirmation);
        }
        if self.cell.log().is_replica() {
            return Err(self.note_lost_marker(check.segment).await);
        }
        self.report_lost_markers(&confirmation.lost).await;
        Ok(confirmation)
    }

    /// Stops the partition's compaction, and adds the transactions in doubt to its loss report.
    async fn report_lost_markers(&self, markers: &[LostMarker]) {
        // The cleaner would remove records that a restored segment may yet show as committed. It
        // would also mistake a transaction without a marker for a part of the producer's next one.
        self.cell.set_uncleanable(true);

        let directory = self.cell.directory.clone();
        let path = directory.display();
        let count = markers.len();
        logger::warn!(
            "{path}: transaction markers lost: {count}; no compaction until you stop the server \
             and run `uringlog repair DIR --in-place`"
        );

        let doubts: Vec<Loss> = markers.iter().filter_map(LostMarker::loss).collect();
        let add_to_report = move || {
            let mut report = LossReport::load(&directory);
            report.add_doubts(doubts);
            report.tally()
        };
        let tally = on(self.reading.host.reporter(), add_to_report).await;
        tally.count(&self.reading.stats);
    }
}

/// Runs a check. It may consult the transaction coordinator's log in the same data directory.
fn run_blocking(check: &TxnIndexCheck) -> Result<Confirmation, OpenError> {
    let ask_coordinator = coordinator_log::beside(&check.directory);
    check.run(&mut PlainDisk::new(FILES_MAX, None), Some(&ask_coordinator))
}

/// Whether no batch of a slice belongs to a transaction. Returns `false` if a read fails.
///
/// Usually a check has found this out. Otherwise this reads the headers, as a client will.
async fn lacks_transactions(slice: &ReadSlice) -> bool {
    if slice.lacks_transactions {
        return true;
    }
    let mut batches = SliceBatches::new(slice.prefix(slice.length));
    loop {
        match batches.next().await {
            Ok(Some((header, _))) if !header.is_transactional() => {}
            Ok(None) => return true,
            Ok(Some(_)) | Err(_) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::format::batch::Codec;
    use crate::format::names::TopicName;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::log::Durability;
    use crate::shard::handles::{Engine, PartitionSpec};
    use crate::shard::options::EngineOptions;
    use crate::shard::plans::EngineKind;
    use crate::shard::runtime::{self, RuntimeKind, now};
    use crate::units::Timestamp;

    /// A truncation that meets the engine's stop lets the reads go on, and leaves its log paused.
    #[test]
    fn a_segment_that_cannot_be_checked_is_tried_once() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let run = runtime::run(RuntimeKind::Tokio, async move {
            let open = async || {
                let options = EngineOptions::new(directory.path(), EngineKind::PlainFile);
                let engine = Engine::start(options).expect("plain files need nothing");
                let topic = TopicName::new("topic").expect("a name");
                let mut spec = PartitionSpec::new(topic, Durability::PageCache);
                spec.config.segment_ms = 1;
                let partition = engine.open_or_create(spec).await.expect("opened");
                (engine, partition)
            };
            let (engine, partition) = open().await;
            for number in 1..=2 {
                let mut batch = BatchBuilder::new(Codec::None);
                batch.push(&NewRecord::value(Timestamp(now().0 + 1_000 * number), b"x"));
                let appended = partition.append(batch.build()).expect("serving");
                partition.wait_for_high_watermark(appended.due).await.expect("written");
            }
            assert_eq!(engine.close().await, []);

            let (engine, partition) = open().await;
            let number = partition.cell.number;
            engine.core.runner.in_turn(|logs| logs.begin_truncation(number)).expect("serving");
            let was_tried = Cell::new(false);
            let next_segment = move |log: &PartitionLog| {
                let is_repeated = was_tried.replace(true);
                if is_repeated { None } else { log.first_unconfirmed(Offset(0)) }
            };
            assert_eq!(partition.reader().confirm(next_segment).await, Err(CLOSED));
        });
        run.expect("a runtime");
    }
}
