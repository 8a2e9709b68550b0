//! Staged batches become a plan: writes to `.log`, then to both indexes, then a sync if the mode
//! asks for one. A log has one such plan in flight, and batches that arrive meanwhile form the next
//! one.
//!
//! A plan also writes the log's earlier bytes that are still in the write cache. The plan of a
//! roll leaves the indexes and the snapshot to [later jobs](super::finishing).

use super::partition::{InFlight, LogState, PartitionLog, Target};
use super::segment::{Largest, Planner};
use crate::disk::plan::Steps;
use crate::disk::{Lane, Plan, PlanTag, Step};
use crate::units::{Offset, Position, Timestamp};

/// How many segments one plan may seal; further ones go with the next plan, so that its length
/// stays bounded.
const SEALS_PER_PLAN_MAX: usize = 4;

impl PartitionLog {
    /// The plan for everything staged since the last one, with a sync if one is due. `None` if
    /// there is nothing to do, if another plan must complete first, or if the log is out of
    /// service.
    pub fn plan(&mut self, now: Timestamp) -> Option<Plan> {
        if self.state != LogState::Serving {
            return None;
        }
        if let Some(plan) = self.retry.take() {
            return Some(*plan);
        }
        if self.in_flight.is_some() || !(self.is_dirty() || self.is_sync_due(now)) {
            return None;
        }
        // The kernel reports a failed writeback to only one of two concurrent syncs of a file.
        let awaits_sync = self.housekeeping.is_segment_sync_in_flight() && self.wants_sync(now);
        if awaits_sync || self.housekeeping.is_writing_out() {
            return None;
        }
        Some(self.plan_staged(now))
    }

    pub(super) fn is_dirty(&self) -> bool {
        !self.sealing.is_empty() || self.active.is_dirty()
    }

    /// `flush.messages` and `flush.ms`, counted from the last sync.
    pub(super) fn is_sync_due(&self, now: Timestamp) -> bool {
        let unsynced = self.cursors.next - self.secured();
        if unsynced == 0 {
            return false;
        }
        let waited = u64::try_from(now.0.saturating_sub(self.last_sync.0)).unwrap_or(0);
        unsynced >= self.config.flush_messages || waited >= self.config.flush_ms
    }

    /// Whether the next plan syncs. In the device mode a roll is synced even without a new record,
    /// as after retention, because the commit journal may refer only to segments whose names are
    /// durable.
    fn wants_sync(&self, now: Timestamp) -> bool {
        self.is_sync_due(now) || (self.is_device_mode() && !self.sealing.is_empty())
    }

    fn plan_staged(&mut self, now: Timestamp) -> Plan {
        let is_synced = self.wants_sync(now);
        if is_synced {
            self.last_sync = now;
        }
        self.plan_steps(is_synced)
    }

    /// Builds the plan and marks it as in flight.
    pub(super) fn plan_steps(&mut self, is_synced: bool) -> Plan {
        let end = self.active_target();
        self.number_aborted_files();
        self.cache.unwritten_since = None;
        let mut steps = Steps::new();
        let mut has_unsynced_name = self.has_unsynced_name;
        for _ in 0..self.sealing.len().min(SEALS_PER_PLAN_MAX) {
            let mut active = self.sealing.pop_front().expect("counted before");
            has_unsynced_name |= !active.is_log_present();
            steps.extend(self.seal_steps(&mut active, is_synced));
            // A sealed segment is synced before the next one is written, so that a crash cannot
            // leave a gap between the two.
            if is_synced {
                steps.push(Step::Sync { file: active.files.log });
            }
            if is_synced && std::mem::take(&mut has_unsynced_name) {
                let directory = self.directory.clone();
                steps.push(Step::SyncDirectory { directory });
            }
        }
        let mut planner = Planner {
            directory: &self.directory,
            cache: &self.cache,
            steps,
            scratch: &mut self.scratch,
            spare: &mut self.spare,
            has_new_log: false,
        };
        let target = match self.sealing.front() {
            Some(next) => Target::base_of(next.base),
            None => {
                self.active.take_steps(&mut planner, is_synced);
                end
            }
        };
        let Planner { mut steps, has_new_log, .. } = planner;
        if is_synced && self.sealing.is_empty() {
            steps.push(Step::Sync { file: self.active.files.log });
        }
        has_unsynced_name |= has_new_log;
        if is_synced && has_unsynced_name {
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }
        self.has_unsynced_name |= has_unsynced_name;
        self.in_flight = Some(InFlight::new(target, is_synced));
        Plan { tag: self.tag(Lane::Append, 0), steps }
    }

    /// Where everything appended so far ends.
    pub(super) fn active_target(&self) -> Target {
        let segment = self.active.base;
        let largest = self.active.largest;
        let at = Position(self.active.size.0);
        Target { next: self.cursors.next, segment, at, largest }
    }

    pub(super) fn tag(&self, lane: Lane, number: u64) -> PlanTag {
        PlanTag { owner: self.number, lane, number }
    }
}

impl InFlight {
    pub(super) fn new(target: Target, is_synced: bool) -> InFlight {
        InFlight { target, is_synced, has_steps: true, record: None, tries: 0, is_given_up: false }
    }
}

impl Target {
    /// The end of everything before the segment with this base.
    pub(super) fn base_of(segment: Offset) -> Target {
        Target { next: segment, segment, at: Position(0), largest: Largest::none(segment) }
    }
}
