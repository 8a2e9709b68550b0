//! Derives new entries for the partition's loss report (`lost.jsonl`) from a [`RecoveryReport`].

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
    /// The offset of the log's furthest durable point, which records the log's state at a sync.
    pub point: Option<Offset>,
    /// The log's recovery point.
    pub checkpoint: Option<Offset>,
}

/// A range of offsets that is known to be in no segment. Holes are ordered by their first offset.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Hole {
    from: Offset,
    to: Offset,
}

impl RecoveryReport {
    /// Returns the losses that this recovery found and that the `known` entries do not have.
    pub fn losses(&self, evidence: Evidence, known: &[Entry]) -> Vec<Loss> {
        let mut losses: Vec<Loss> = self.damages.iter().map(loss_from_damage).collect();
        let known_holes = holes_in(known);
        for gap in &self.gaps {
            if !is_covered(*gap, &known_holes) {
                losses.push(Loss { from: Some(gap.from), to: Some(gap.to), ..Loss::default() });
            }
        }
        if let Some(loss) = self.loss_at_log_end(evidence) {
            losses.push(loss);
        }
        losses.extend(self.lost_markers.iter().filter_map(LostMarker::loss));

        // An earlier recovery may have been killed between quarantining bytes and reporting them.
        for name in self.kept.iter().chain(&self.quarantines) {
            let names_file = |loss: &Loss| loss.kept_in.as_ref() == Some(name);
            let is_reported =
                known.iter().any(|entry| names_file(&entry.loss)) || losses.iter().any(names_file);
            if !is_reported {
                add_quarantine_file(&mut losses, name);
            }
        }
        losses
    }

    /// Returns the loss at the log's end, if any. Bytes that were truncated from a segment before
    /// the active one held no offsets of the log, and do not count.
    fn loss_at_log_end(&self, evidence: Evidence) -> Option<Loss> {
        let furthest_known = evidence.point.max(evidence.checkpoint);
        let former_end = furthest_known.filter(|offset| self.log_end < *offset);
        let truncated_tail = self.truncated.last().filter(|tail| tail.segment == self.active);
        let truncation = self.cut_at_damage.as_ref().or(truncated_tail);
        if truncation.is_none() && former_end.is_none() {
            return None;
        }

        let from = Some(self.log_end);
        let kept_in = self.kept.last().filter(|name| first_offset_in(name) == from).cloned();
        let is_torn = evidence.tears_unacknowledged
            && former_end.is_none()
            && kept_in.is_none()
            && self.cut_at_damage.is_none();
        Some(Loss {
            kind: if is_torn { LossKind::Torn } else { LossKind::Truncated },
            from,
            to: former_end,
            extent: truncation.map(|&Truncated { segment, at, bytes }| Extent {
                segment,
                at,
                bytes,
            }),
            kept_in,
            segment_bytes: None,
        })
    }
}

/// Adds the loss for a quarantine file that no other loss names. If offsets are reported as missing
/// from the file's first offset on, the new loss replaces that report and takes over its end.
fn add_quarantine_file(losses: &mut Vec<Loss>, name: &str) {
    let from = first_offset_in(name);
    let is_same_gap = |loss: &Loss| loss.kind == LossKind::Missing && loss.from == from;
    let mut to = None;
    if let Some(number) = losses.iter().position(is_same_gap) {
        let gap = losses.remove(number);
        to = gap.to;
    }
    let kept_in = Some(name.to_owned());
    losses.push(Loss { kind: LossKind::Quarantined, from, to, kept_in, ..Loss::default() });
}

fn holes_in(entries: &[Entry]) -> BTreeSet<Hole> {
    let mut holes = BTreeSet::new();
    for Entry { loss, .. } in entries {
        if matches!(loss.kind, LossKind::Missing | LossKind::Quarantined)
            && let Some(from) = loss.from
            && let Some(to) = loss.to
        {
            holes.insert(Hole { from, to });
        }
    }
    holes
}

/// Whether the holes within a gap cover all of it. A later recovery sees adjacent holes as one gap.
fn is_covered(gap: Gap, holes: &BTreeSet<Hole>) -> bool {
    let lowest = Hole { from: gap.from, to: gap.from };
    let highest = Hole { from: gap.to, to: gap.to };
    let mut covered_to = gap.from;
    for hole in holes.range(lowest..=highest) {
        if hole.from <= covered_to && hole.to <= gap.to {
            covered_to = covered_to.max(hole.to);
        }
    }
    covered_to == gap.to
}

fn loss_from_damage(damage: &Damage) -> Loss {
    let Damage { segment, at, bytes, lost_from, lost_to, was_unsynced, .. } = *damage;
    Loss {
        kind: if was_unsynced { LossKind::Torn } else { LossKind::Quarantined },
        from: Some(lost_from),
        to: if was_unsynced { None } else { Some(lost_to) },
        extent: Some(Extent { segment, at, bytes }),
        segment_bytes: None,
        // A segment that merely ends early leaves nothing to keep.
        kept_in: (bytes.0 > 0).then(|| damage.quarantine.clone()),
    }
}

/// Parses the first lost offset, with which the name of a quarantine file begins.
fn first_offset_in(quarantine_name: &str) -> Option<Offset> {
    let digits = quarantine_name.split(['.', '-']).next()?;
    let number = digits.parse().ok()?;
    Offset::from_wire(number)
}
