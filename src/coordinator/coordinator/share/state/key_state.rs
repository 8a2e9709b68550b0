//! The state of one share-partition in its coordinator, and the records that would change it.

use super::StateError;
use super::deliveries::{Deliveries, merge, merge_fields};
use crate::coordinator::share::{Initialization, StoredState};
use crate::format::share_records::ShareRecord;
use crate::units::{LeaderEpoch, Offset, Timestamp};

/// A request with this epoch is never fenced.
const ANY_EPOCH: i32 = -1;

/// The state of one share-partition, which is the result of all records with its key.
#[derive(Clone, Debug)]
pub(super) struct KeyState {
    /// The stored state without its batches, which are in `deliveries`.
    fields: StoredState,
    deliveries: Deliveries,
    /// The highest epochs in the key's records. An initialization may store lower ones.
    leader_epoch_max: LeaderEpoch,
    state_epoch_max: i32,
    snapshot_epoch: i32,
    created: Timestamp,
    updates_since_snapshot: u32,
    /// The offset of the last record that was loaded. A later write or initialization clears it.
    pub replayed_at: Option<Offset>,
}

impl Default for KeyState {
    fn default() -> KeyState {
        KeyState {
            fields: StoredState::UNKNOWN,
            deliveries: Deliveries::default(),
            leader_epoch_max: LeaderEpoch::NONE,
            state_epoch_max: i32::MIN,
            snapshot_epoch: -1,
            created: Timestamp(0),
            updates_since_snapshot: 0,
            replayed_at: None,
        }
    }
}

impl KeyState {
    pub fn apply(&mut self, record: &ShareRecord) {
        match record {
            ShareRecord::Snapshot { epoch, state, created, .. } => {
                self.fields = StoredState { batches: Vec::new(), ..*state };
                self.deliveries = Deliveries::of(&state.batches, state.start);
                self.state_epoch_max = self.state_epoch_max.max(state.state_epoch);
                self.snapshot_epoch = *epoch;
                self.created = *created;
                self.updates_since_snapshot = 0;
            }
            ShareRecord::Update { epoch, change } => {
                merge_fields(&mut self.fields, change);
                self.deliveries.merge(&change.batches, self.fields.start);
                self.snapshot_epoch = *epoch;
                self.updates_since_snapshot = self.updates_since_snapshot.saturating_add(1);
            }
            ShareRecord::Tombstone => *self = KeyState::default(),
        }
        self.leader_epoch_max = self.leader_epoch_max.max(self.fields.leader_epoch);
    }

    /// The state without its batches.
    pub fn fields(&self) -> StoredState {
        self.fields.clone()
    }

    /// The state with its batches.
    pub fn whole(&self) -> StoredState {
        StoredState { batches: self.deliveries.batches(), ..self.fields }
    }

    pub fn range_count(&self) -> usize {
        self.deliveries.range_count()
    }

    pub fn check_leader_epoch(&self, epoch: LeaderEpoch) -> Result<(), StateError> {
        let is_current = epoch.0 == ANY_EPOCH || self.leader_epoch_max <= epoch;
        if is_current { Ok(()) } else { Err(StateError::FencedLeader) }
    }

    pub fn check_state_epoch(&self, epoch: i32) -> Result<(), StateError> {
        let is_current = epoch == ANY_EPOCH || self.state_epoch_max <= epoch;
        if is_current { Ok(()) } else { Err(StateError::FencedState) }
    }

    /// Returns the change that fences earlier leaders, or `None` if they are fenced already.
    pub fn change_of_leader(&self, leader_epoch: LeaderEpoch) -> Option<StoredState> {
        if leader_epoch <= self.leader_epoch_max {
            return None;
        }
        Some(StoredState { leader_epoch, ..self.fields() })
    }

    /// The change that a write stands for. A write that timed out may arrive after later ones, so
    /// it must not lower the start offset: the accepted records in between would come again.
    pub fn change_of_write(&self, write: &StoredState) -> StoredState {
        let start = if write.start.is_some() { write.start.max(self.fields.start) } else { None };
        // The writer's count of done offsets is valid only for the writer's start offset.
        let done_count =
            if start == write.start { write.done_count } else { self.merged(write).done_count() };
        let batches = Deliveries::of(&write.batches, start).batches();
        StoredState { start, done_count, batches, ..self.fields }
    }

    /// Whether the state has at most `ranges_max` ranges after a change.
    pub fn fits(&self, change: &StoredState, ranges_max: usize) -> bool {
        // Each merged range begins at an edge of an old or a new range. This bound is cheap, and
        // usually saves the merge.
        let upper_bound = 2 * (self.range_count() + change.batches.len());
        upper_bound <= ranges_max || self.merged(change).range_count() <= ranges_max
    }

    /// Returns the snapshot that initializes the state.
    pub fn initialization(
        &self,
        request: Initialization,
        leader_epoch: LeaderEpoch,
        now: Timestamp,
    ) -> ShareRecord {
        let Initialization { state_epoch, start } = request;
        // Without a start offset the count is unknown, which is stored as -1.
        let done_count = if start.is_some() { 0 } else { -1 };
        let batches = Vec::new();
        let state = StoredState { state_epoch, leader_epoch, start, done_count, batches };
        ShareRecord::Snapshot {
            epoch: self.next_snapshot_epoch(),
            state,
            created: now,
            written: now,
        }
    }

    /// The record for a change: an update, or a snapshot after `updates_max` updates.
    pub fn record_of(&self, change: StoredState, updates_max: u32, now: Timestamp) -> ShareRecord {
        if self.updates_since_snapshot < updates_max {
            return ShareRecord::Update { epoch: self.snapshot_epoch, change };
        }
        let mut state = self.whole();
        merge(&mut state, &change);
        ShareRecord::Snapshot {
            epoch: self.next_snapshot_epoch(),
            state,
            created: now,
            written: now,
        }
    }

    /// A snapshot that replaces all earlier records, and therefore has their highest epochs.
    pub fn snapshot(&self, written: Timestamp) -> ShareRecord {
        let state_epoch = self.state_epoch_max.max(self.fields.state_epoch);
        let state =
            StoredState { state_epoch, leader_epoch: self.leader_epoch_max, ..self.whole() };
        ShareRecord::Snapshot {
            epoch: self.next_snapshot_epoch(),
            state,
            created: self.created,
            written,
        }
    }

    fn next_snapshot_epoch(&self) -> i32 {
        self.snapshot_epoch.wrapping_add(1)
    }

    /// Returns the deliveries as they would be after a change.
    fn merged(&self, change: &StoredState) -> Deliveries {
        let mut merged = self.deliveries.clone();
        merged.merge(&change.batches, change.start.max(self.fields.start));
        merged
    }
}
