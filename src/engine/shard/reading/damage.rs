//! Handles damage that a reader or the scrubber finds while a log serves. The damaged bytes are
//! hidden from readers at once, and reported like every other loss. A replica is healed instead
//! (`handles/healing`).

use std::future::Future;
use std::path::Path;

use tokio::sync::oneshot;

use super::{ReadError, Reader};
use crate::disk::{DiskError, errors};
use crate::format::loss_report::{Extent, Loss, LossKind};
use crate::log::segments::corrupt_ranges::CorruptRange;
use crate::shard::directory::{LossReport, Tally};
use crate::shard::runtime::{now, on, supervision};
use crate::units::{ByteCount, LeaderEpoch, Offset};

/// A part of a segment that is damaged, missing or unreadable.
pub struct Finding {
    /// The bytes that reads skip.
    pub corrupt_range: CorruptRange,
    /// The records that those bytes held.
    pub loss: Loss,
}

impl Finding {
    /// Builds the finding for a corrupt range. `segment_bytes` is the length of the segment's file,
    /// or `None` if the file still grows.
    pub fn new(
        kind: LossKind,
        corrupt_range: CorruptRange,
        segment_bytes: Option<ByteCount>,
    ) -> Finding {
        let CorruptRange { segment, from, to } = corrupt_range;
        let loss = Loss {
            kind,
            from: Some(from.offset),
            to: Some(to.offset),
            extent: Some(Extent { segment, at: from.at, bytes: to.at - from.at }),
            segment_bytes,
            kept_in: None,
        };
        Finding { corrupt_range, loss }
    }
}

impl Reader {
    /// Hides damage at once, and reports the finding in a task unless it is already known. The
    /// returned receiver resolves when the report is written. The caller need not await it.
    pub(crate) fn report(&self, finding: Finding) -> oneshot::Receiver<()> {
        let Finding { corrupt_range, loss } = finding;
        let (sender, receiver) = oneshot::channel();

        // Only damaged bytes are hidden, not unreadable ones. A read error may be transient, so
        // consumers wait there and do not skip records that may become readable again.
        let mut is_new = true;
        if loss.kind == LossKind::Damaged {
            is_new = self.cell.log_mut().hide(corrupt_range);
            if is_new {
                self.distrust();
            }
        }

        if self.cell.log().is_replica() {
            let writing = self.keep_until_healed(loss);
            supervision::spawn(async move {
                writing.await;
                let _ = sender.send(());
            });
            return receiver;
        }

        // The task also runs for a known loss, because an earlier task may not have written that
        // loss to the report yet.
        let new_loss = is_new.then_some(loss);
        let reader = self.clone();
        let directory = self.cell.directory.clone();
        supervision::spawn(async move {
            let reading = &reader.reading;
            let epoch = reader.cell.log().leader_epoch();
            let work = move || update_report(&directory, new_loss, epoch);
            let update = on(reading.host.reporter(), work).await;

            update.tally.count(&reading.stats);
            if let Some(epoch_min) = update.epoch_min {
                reader.raise_epoch_to(epoch_min);
            }
            // The caller may have dropped the receiver.
            let _ = sender.send(());
        });
        receiver
    }

    /// Raises the leader epoch to `epoch`, unless it is that high already.
    fn raise_epoch_to(&self, epoch: LeaderEpoch) {
        if self.cell.log().leader_epoch() >= epoch {
            return;
        }
        let topic_id = self.cell.log().topic_id();
        match &self.reading.host.hooks().raise_epoch {
            Some(raise_epoch) => raise_epoch(topic_id, self.cell.number, epoch),
            None => self.cell.log_mut().become_leader(epoch, now()),
        }
    }

    /// Marks the replica as damaged at once, and returns a future that writes the loss to the
    /// report. Neither happens if damage at the same or an earlier offset is already known.
    pub(super) fn keep_until_healed(&self, loss: Loss) -> impl Future<Output = ()> + use<> {
        let from = loss.from.unwrap_or_default();
        let is_earliest = self.cell.damaged_from().is_none_or(|known_from| from < known_from);
        if is_earliest {
            self.reading.partitions.set_damaged_from(&self.cell, Some(from));
        }

        let reading = self.reading.clone();
        let directory = self.cell.directory.clone();
        async move {
            if is_earliest {
                let write_report = move || LossReport::load(&directory).keep_until_healed(loss);
                on(reading.host.reporter(), write_report).await;
            }
        }
    }

    /// Handles a sealed segment that could not be loaded. In a replica, a missing file counts as
    /// damage.
    pub(super) async fn note_failed_load(&self, segment: Offset, error: Option<DiskError>) {
        if error == Some(DiskError::NotFound) && self.cell.log().is_replica() {
            let loss = Loss { kind: LossKind::Unreadable, from: Some(segment), ..Loss::default() };
            self.keep_until_healed(loss).await;
        }
    }

    /// Handles a transaction marker that was lost to damage in a segment. The leader still has the
    /// marker, so the replica does not guess how the transaction ended. Returns the error for the
    /// read that needed the marker.
    pub(super) async fn note_lost_marker(&self, segment: Offset) -> ReadError {
        let loss = Loss { kind: LossKind::Damaged, from: Some(segment), ..Loss::default() };
        self.keep_until_healed(loss).await;
        ReadError::Disk(errors::input_output())
    }

    /// Fails while the replica is damaged.
    pub(super) fn check_undamaged(&self) -> Result<(), ReadError> {
        if self.cell.refuses_reads() {
            return Err(ReadError::Disk(errors::input_output()));
        }
        Ok(())
    }
}

/// The result of [`update_report`].
struct ReportUpdate {
    tally: Tally,
    /// The lowest leader epoch that the partition may have from now on.
    epoch_min: Option<LeaderEpoch>,
}

/// Adds a loss to the report in `directory`, unless the report already covers it.
fn update_report(directory: &Path, loss: Option<Loss>, epoch: LeaderEpoch) -> ReportUpdate {
    let mut report = LossReport::load(directory);
    if let Some(loss) = loss
        && !report.losses().any(|known_loss| covers(known_loss, &loss))
    {
        report.add(vec![loss], Some(epoch));
    }
    ReportUpdate { tally: report.tally(), epoch_min: report.epoch() }
}

/// Whether a reported loss already accounts for a new one.
fn covers(known_loss: &Loss, new_loss: &Loss) -> bool {
    // A loss in an active segment is reported without the segment's length. The segment may have
    // been sealed since, so the length is then left out of the comparison.
    let mut comparable = new_loss.clone();
    if known_loss.segment_bytes.is_none() {
        comparable.segment_bytes = None;
    }
    let is_same_gap = new_loss.kind == LossKind::Missing && known_loss.from == new_loss.from;
    *known_loss == comparable || is_same_gap
}
