//! Handles damage that a reader or the scrubber finds while a log serves. The damaged bytes are
//! hidden from readers at once, and reported like every other loss. A replica is
//! [healed](super::healing) instead.

use std::path::Path;

use tokio::sync::oneshot;

use crate::format::loss_report::{Extent, Loss, LossKind};
use crate::log::corrupt_ranges::CorruptRange;
use crate::shard::engine::on;
use crate::shard::losses::{LossReport, Tally};
use crate::shard::partition::Partition;
use crate::shard::supervision;
use crate::units::{ByteCount, LeaderEpoch};

/// A hook that raises a partition's leader epoch. It is set where clients have to learn of the new
/// epoch before the log uses it.
pub type RaiseEpoch = Box<dyn Fn(&Partition, LeaderEpoch)>;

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

impl Partition {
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
        }

        if self.is_replica() {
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
        let partition = self.clone();
        let directory = self.cell.directory.clone();
        supervision::spawn(async move {
            let core = &partition.core;
            let epoch = partition.leader_epoch();
            let work = move || update_report(&directory, new_loss, epoch);
            let update = on(&core.reporter, work).await;

            update.tally.count(&core.stats);
            if let Some(epoch_min) = update.epoch_min {
                partition.raise_epoch_to(epoch_min);
            }
            // The caller may have dropped the receiver.
            let _ = sender.send(());
        });
        receiver
    }

    /// Raises the leader epoch to `epoch`, unless it is that high already.
    fn raise_epoch_to(&self, epoch: LeaderEpoch) {
        if self.leader_epoch() >= epoch {
            return;
        }
        match &self.core.hooks.borrow().raise_epoch {
            Some(raise_epoch) => raise_epoch(self, epoch),
            None => self.become_leader(epoch),
        }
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
