//! The part of a stored state that still holds after the partition's log was truncated.

use super::deliveries::Deliveries;
use crate::coordinator::share::{StateBatch, StoredState};
use crate::units::Offset;

/// Returns the state without the offsets from `cut` on, under the next state epoch. Returns `None`
/// if the state has no such offsets.
pub fn below_cut(stored: &StoredState, cut: Offset) -> Option<StoredState> {
    let start = stored.start?;
    let state_end = stored.batches.iter().map(|batch| batch.offsets.end).fold(start, Offset::max);
    if state_end <= cut {
        return None;
    }
    let mut batches = Vec::new();
    for batch in &stored.batches {
        let offsets = batch.offsets.start.max(start)..batch.offsets.end.min(cut);
        if !offsets.is_empty() {
            batches.push(StateBatch { offsets, ..*batch });
        }
    }
    Some(StoredState {
        state_epoch: stored.state_epoch.saturating_add(1),
        leader_epoch: stored.leader_epoch,
        start: Some(start.min(cut)),
        done_count: Deliveries::of(&batches, None).done_count(),
        batches,
    })
}
