//! Damage that is found while a log serves, by a reader or by the scrubber: hidden at once, and
//! reported like every other loss. A replica is [healed](super::healing) instead.

use std::path::Path;

use tokio::sync::oneshot;

use crate::format::loss_report::{Extent, Loss, LossKind};
use crate::log::corrupt_ranges::CorruptRange;
use crate::shard::engine::on;
use crate::shard::losses::{LossReport, Tally};
use crate::shard::partition::Partition;
use crate::shard::runtime;
use crate::units::{ByteCount, LeaderEpoch};

/// Gives a partition a higher leader epoch, where clients have to hear of it first.
pub(crate) type RaiseEpoch = Box<dyn Fn(&Partition, LeaderEpoch)>;

/// A part of a segment that is not as it should be.
pub struct Finding {
    /// The bytes that reads go around.
    pub corrupt_range: CorruptRange,
    /// The records that those bytes held.
    pub loss: Loss,
}

impl Finding {
    /// `segment_bytes` is the length of the file, unless that still grows.
    pub fn new(
        kind: LossKind,
        corrupt_range: CorruptRange,
        segment_bytes: Option<ByteCount>,
    ) -> Finding {
        let CorruptRange { segment, from, to } = corrupt_range;
        let extent = Some(Extent { segment, at: from.at, bytes: to.at - from.at });
        let from = Some(from.offset);
        let to = Some(to.offset);
        let loss = Loss { kind, from, to, extent, segment_bytes, kept_in: None };
        Finding { corrupt_range, loss }
    }
}

impl Partition {
    /// Hides damage now, and reports the finding unless it is known. The receiver hears when that
    /// is done, and need not be waited for.
    pub(crate) fn report(&self, Finding { corrupt_range, loss }: Finding) -> oneshot::Receiver<()> {
        let (done, reported) = oneshot::channel();
        // A read error may pass. Consumers wait at it, and skip nothing that may come back.
        let is_known = loss.kind == LossKind::Damaged && !self.cell.log_mut().hide(corrupt_range);
        if self.is_replica() {
            let kept = self.keep_until_healed(loss);
            runtime::spawn(async move {
                kept.await;
                let _ = done.send(());
            });
            return reported;
        }
        let partition = self.clone();
        let directory = self.cell.directory.clone();
        runtime::spawn(async move {
            let core = &partition.core;
            let epoch = partition.leader_epoch();
            // Also for what is known: whoever found it first may still be writing its line.
            let add = move || add(&directory, (!is_known).then_some(loss), epoch);
            let (tally, least) = on(&core.reporter, add).await;
            tally.count(&core.stats);
            match (least.filter(|it| partition.leader_epoch() < *it), core.raise_epoch.get()) {
                (Some(epoch), Some(raise)) => raise(&partition, epoch),
                (Some(epoch), None) => partition.become_leader(epoch),
                (None, _) => {}
            }
            // Nobody may be waiting.
            let _ = done.send(());
        });
        reported
    }
}

/// Adds a loss that the report lacks. Returns the least epoch that the partition may have then.
fn add(directory: &Path, loss: Option<Loss>, epoch: LeaderEpoch) -> (Tally, Option<LeaderEpoch>) {
    let mut report = LossReport::load(directory);
    let news = loss.filter(|loss| !report.losses().any(|known| explains(known, loss)));
    report.add(Vec::from_iter(news), Some(epoch));
    (report.tally(), report.epoch())
}

fn explains(known: &Loss, found: &Loss) -> bool {
    // The segment may have been sealed since.
    let segment_bytes = known.segment_bytes.and(found.segment_bytes);
    *known == Loss { segment_bytes, ..found.clone() }
        || (found.kind == LossKind::Missing && known.from == found.from)
}
