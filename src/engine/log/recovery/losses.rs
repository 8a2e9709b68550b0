//! Derives new entries for the partition's loss report from a [`RecoveryReport`].

use std::collections::BTreeSet;

use super::report::{Damage, Gap, RecoveryReport, Truncated};
use super::transactions::LostMarker;
use crate::format::loss_report::{Entry, Extent, Loss, LossKind};
use crate::units::Offset;

/// Evidence from outside a log's directory of where the log ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evidence {
    /// Whether only unacknowledged writes can be torn, as after a crash in the device mode.
    pub tears_unacknowledged: bool,
    /// The offset of the log's furthest durable point.
    pub point: Option<Offset>,
    /// The log's recovery point.
    pub checkpoint: Option<Offset>,
}

impl RecoveryReport {
    /// Returns the losses that this recovery found and that the `known` entries do not have.
    pub fn losses(&self, evidence: Evidence, known: &[Entry]) -> Vec<Loss> {
        let holes = holes(known);
        let known = || known.iter().map(|it| &it.loss);
        let reached = evidence.point.max(evidence.checkpoint).filter(|it| self.log_end < *it);
        let mut losses: Vec<Loss> = self.damages.iter().map(of_damage).collect();
        let gaps = self
            .gaps
            .iter()
            .filter(|it| !is_made_of(**it, &holes))
            .map(|&Gap { from, to }| Loss { from: Some(from), to: Some(to), ..Loss::default() });
        losses.extend(gaps);
        losses.extend(self.of_tail(evidence, reached));
        losses.extend(self.lost_markers.iter().filter_map(LostMarker::loss));
        // An earlier recovery may have been killed between quarantining bytes and reporting them.
        for name in self.kept.iter().chain(&self.quarantines) {
            let names_it = |it: &Loss| it.kept_in.as_ref() == Some(name);
            if known().any(names_it) || losses.iter().any(names_it) {
                continue;
            }
            let kind = LossKind::Quarantined;
            let from = first_offset(name);
            let gap = losses.iter().position(|it| (it.kind, it.from) == (LossKind::Missing, from));
            let to = gap.and_then(|at| losses.remove(at).to);
            losses.push(Loss { kind, from, to, kept_in: Some(name.clone()), ..Loss::default() });
        }
        losses
    }

    /// Returns the loss at the log's end, if any. Bytes that were truncated from an earlier segment
    /// held no offsets of the log, and do not count.
    fn of_tail(&self, evidence: Evidence, reached: Option<Offset>) -> Option<Loss> {
        let cut = self.truncated.last().filter(|it| it.segment == self.active);
        let cut = self.cut_at_damage.as_ref().or(cut);
        let extent = cut.map(|&Truncated { segment, at, bytes }| Extent { segment, at, bytes });
        let from = Some(self.log_end);
        let kept_in = self.kept.last().filter(|it| first_offset(it) == from).cloned();
        let is_torn = evidence.tears_unacknowledged && reached.is_none() && kept_in.is_none();
        let is_torn = is_torn && self.cut_at_damage.is_none();
        let kind = if is_torn { LossKind::Torn } else { LossKind::Truncated };
        let loss = Loss { kind, from, to: reached, extent, kept_in, segment_bytes: None };
        (cut.is_some() || reached.is_some()).then_some(loss)
    }
}

/// The ranges of offsets that are known to be in no segment.
fn holes(known: &[Entry]) -> BTreeSet<(Offset, Offset)> {
    let is_hole = |it: &&Loss| matches!(it.kind, LossKind::Missing | LossKind::Quarantined);
    known.iter().map(|it| &it.loss).filter(is_hole).filter_map(|it| it.from.zip(it.to)).collect()
}

/// Whether known holes cover all of a gap. A later recovery sees adjacent holes as one gap.
fn is_made_of(Gap { from, to }: Gap, holes: &BTreeSet<(Offset, Offset)>) -> bool {
    let within = holes.range((from, from)..=(to, to)).filter(|it| it.1 <= to);
    to == within.fold(from, |end, it| if it.0 <= end { end.max(it.1) } else { end })
}

fn of_damage(damage: &Damage) -> Loss {
    let Damage { segment, at, bytes, lost_from, lost_to, was_unsynced, .. } = *damage;
    Loss {
        kind: if was_unsynced { LossKind::Torn } else { LossKind::Quarantined },
        from: Some(lost_from),
        to: (!was_unsynced).then_some(lost_to),
        extent: Some(Extent { segment, at, bytes }),
        segment_bytes: None,
        // A segment that merely ends early leaves nothing to keep.
        kept_in: (0 < bytes.0).then(|| damage.quarantine.clone()),
    }
}

fn first_offset(quarantine: &str) -> Option<Offset> {
    Offset::from_wire(quarantine.split(['.', '-']).next()?.parse().ok()?)
}
