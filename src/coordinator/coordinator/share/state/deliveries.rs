//! Merges the batches of a share-partition. The higher delivery count wins, and then the higher
//! state, so the result does not depend on the order in which changes arrive.

use crate::coordinator::share::{DeliveryState, RangeMap, StateBatch, StoredState};
use crate::sorting::DynSort;
use crate::units::{LeaderEpoch, Offset};

/// The order of the fields decides which of two deliveries wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Delivery {
    count: i16,
    state: DeliveryState,
}

/// The stored deliveries of one share-partition.
#[derive(Clone, Default, Debug)]
pub(super) struct Deliveries {
    ranges: RangeMap<Delivery>,
}

impl Deliveries {
    /// Merges the parts of `batches` from `start` on. The batches may overlap, and be in any order.
    pub fn of(batches: &[StateBatch], start: Option<Offset>) -> Deliveries {
        let delivery = |batch: &StateBatch| Delivery { count: batch.count, state: batch.state };
        // In this order, the batch that wins an offset is the last one to set it.
        let mut winners_last: Vec<_> = batches.iter().collect();
        winners_last.dyn_sort_by_key(|batch| delivery(batch));

        let mut ranges = RangeMap::default();
        for batch in winners_last {
            let first = batch.offsets.start.max(start.unwrap_or_default());
            ranges.set(first..batch.offsets.end, delivery(batch));
        }
        Deliveries { ranges }
    }

    /// Merges `batches` in, and cuts off the offsets below `start`.
    pub fn merge(&mut self, batches: &[StateBatch], start: Option<Offset>) {
        self.ranges.remove(Offset(0)..start.unwrap_or_default());
        let incoming = Deliveries::of(batches, start);
        for (mut remaining, new) in incoming.ranges.iter() {
            while !remaining.is_empty() {
                let (offsets, old) = self.ranges.first_in(remaining.clone());
                remaining.start = offsets.end;
                if old.is_none_or(|old| old < new) {
                    self.ranges.set(offsets, *new);
                }
            }
        }
    }

    pub fn batches(&self) -> Vec<StateBatch> {
        let mut batches = Vec::new();
        for (offsets, &Delivery { count, state }) in self.ranges.iter() {
            batches.push(StateBatch { offsets, state, count });
        }
        batches
    }

    pub fn range_count(&self) -> usize {
        self.ranges.count()
    }

    /// The number of offsets that will not be delivered again.
    pub fn done_count(&self) -> i32 {
        let done =
            self.ranges.iter().filter(|(_, delivery)| delivery.state != DeliveryState::Available);
        let count: u64 = done.map(|(offsets, _)| offsets.end - offsets.start).sum();
        i32::try_from(count).unwrap_or(i32::MAX)
    }
}

/// Applies a change to a whole state, as the replay of an update record does.
pub fn merge(state: &mut StoredState, change: &StoredState) {
    let mut deliveries = Deliveries::of(&state.batches, state.start);
    merge_fields(state, change);
    deliveries.merge(&change.batches, state.start);
    state.batches = deliveries.batches();
}

/// Applies all of a change but its batches.
pub(super) fn merge_fields(state: &mut StoredState, change: &StoredState) {
    state.start = change.start.or(state.start);
    state.done_count = change.done_count;
    if change.leader_epoch != LeaderEpoch::NONE {
        state.leader_epoch = change.leader_epoch;
    }
}
