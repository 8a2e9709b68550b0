//! Turns staged batches into an append plan.
//!
//! A *plan* is an ordered list of file operations. An append plan writes to the `.log`, then to
//! both indexes, and then syncs if the durability mode asks for that. A log has one such plan in
//! flight, and batches that arrive meanwhile form the next one.
//!
//! A plan also writes the log's earlier bytes that are still in the write cache. The plan of a
//! roll leaves the indexes and the snapshot to [later jobs](super::after_roll).

use super::route::Route;
use crate::disk::plan::Steps;
use crate::disk::{Lane, Plan, Step};
use crate::log::partition::PartitionLog;
use crate::log::segments::boundaries::Target;
use crate::log::segments::segment::Planner;
use crate::log::state::LogState;
use crate::units::Timestamp;

/// The most segments that one plan seals, which bounds the plan's length. Further segments go into
/// the next plan.
const SEALS_PER_PLAN_MAX: usize = 4;

/// The append plan that is in flight.
#[derive(Clone, Copy, Debug)]
pub(in crate::log) struct InFlight {
    /// The log end after the plan has completed.
    pub(super) target: Target,
    pub(super) route: Route,
    /// The number of times that the plan has failed with a transient error.
    pub(super) tries: u32,
    /// Whether the log has gone out of service since the plan was built. The plan's success is then
    /// ignored.
    pub(super) is_given_up: bool,
}

impl PartitionLog {
    /// Returns the plan for everything staged since the last plan, with a sync if one is due.
    /// Returns `None` if there is nothing to do, if another plan must complete first, or if the log
    /// is out of service.
    pub fn plan(&mut self, now: Timestamp) -> Option<Plan> {
        if self.state != LogState::Serving {
            return None;
        }
        if let Some(plan) = self.retry.take() {
            return Some(*plan);
        }
        if self.in_flight.is_some() {
            return None;
        }
        let has_work = self.is_dirty() || self.is_sync_due(now);
        if !has_work {
            return None;
        }

        // The kernel reports a failed writeback to only one of two concurrent syncs of a file, so
        // a plan with a sync waits for a background sync.
        let awaits_sync = self.housekeeping.is_segment_sync_in_flight() && self.wants_sync(now);
        if awaits_sync || self.housekeeping.is_writing_out() {
            return None;
        }

        let route = if self.wants_sync(now) { Route::WriteAndSync } else { Route::Write };
        if route.is_synced() {
            self.last_sync = now;
        }
        Some(self.plan_steps(route))
    }

    /// Whether an append plan has anything to write.
    pub(in crate::log) fn is_dirty(&self) -> bool {
        !self.sealing.is_empty() || self.active.is_dirty()
    }

    /// Whether `flush.messages` or `flush.ms`, counted from the last sync, asks for a sync.
    pub(in crate::log) fn is_sync_due(&self, now: Timestamp) -> bool {
        let unsynced_records = self.cursors().next - self.durable_offset();
        if unsynced_records == 0 {
            return false;
        }
        let waited_ms = u64::try_from(now.0.saturating_sub(self.last_sync.0)).unwrap_or(0);
        unsynced_records >= self.config.flush_messages || waited_ms >= self.config.flush_ms
    }

    /// Whether the next plan syncs. In the device mode a roll is synced even if no record follows
    /// it, as when retention rolls. The reason is that the commit journal may refer only to
    /// segments whose names are durable.
    fn wants_sync(&self, now: Timestamp) -> bool {
        self.is_sync_due(now) || (self.is_device_mode() && !self.sealing.is_empty())
    }

    /// Builds the append plan and marks it as in flight.
    pub(in crate::log) fn plan_steps(&mut self, route: Route) -> Plan {
        assert!(route.has_steps());
        let is_synced = route.is_synced();
        let staged_end = self.active_target();
        self.number_aborted_files();
        self.cache.unwritten_since = None;
        let mut steps = Steps::new();
        let mut has_unsynced_name = self.has_unsynced_name;

        // The segments that have rolled come first.
        let seal_count = self.sealing.len().min(SEALS_PER_PLAN_MAX);
        for _ in 0..seal_count {
            let mut segment = self.sealing.pop_front().expect("counted before");
            has_unsynced_name |= !segment.is_log_present();
            steps.extend(self.seal_steps(&mut segment, is_synced));
            // A sealed segment is synced before the next one is written, so that a crash cannot
            // leave a gap between the two.
            if is_synced {
                steps.push(Step::Sync { file: segment.files.log });
                if has_unsynced_name {
                    steps.push(Step::SyncDirectory { directory: self.directory.clone() });
                    has_unsynced_name = false;
                }
            }
        }

        // The active segment follows, unless further rolled segments wait for the next plan.
        let target = if let Some(waiting_segment) = self.sealing.front() {
            Target::base_of(waiting_segment.base)
        } else {
            let mut planner = Planner {
                directory: &self.directory,
                cache: &self.cache,
                steps,
                scratch: &mut self.scratch,
                spare: &mut self.spare,
                has_new_log: false,
            };
            self.active.take_steps(&mut planner, is_synced);
            has_unsynced_name |= planner.has_new_log;
            steps = planner.steps;
            if is_synced {
                steps.push(Step::Sync { file: self.active.files.log });
            }
            staged_end
        };
        if is_synced && has_unsynced_name {
            steps.push(Step::SyncDirectory { directory: self.directory.clone() });
        }

        // The log's flag is cleared only when a sync has completed.
        self.has_unsynced_name |= has_unsynced_name;
        self.in_flight = Some(InFlight::new(target, route));
        Plan { tag: self.tag(Lane::Append, 0), steps }
    }

    /// Whether an append plan is running on the disk, or is waiting for its journal record.
    pub fn is_planned(&self) -> bool {
        self.in_flight.is_some() && self.retry.is_none()
    }

    /// Whether the log needs another append plan, now or later. It does in three cases:
    ///
    /// - A plan failed without any effect and is to be retried.
    /// - Something is staged.
    /// - Batches still need a sync, because their journal record could not be written.
    pub fn has_staged(&self) -> bool {
        if self.retry.is_some() {
            return true;
        }
        let needs_sync = self.is_device_mode()
            && self.in_flight.is_none()
            && self.durable_offset() < self.cursors().next;
        self.state == LogState::Serving && (self.is_dirty() || needs_sync)
    }

    /// Whether an append plan may be writing the files.
    pub(super) fn has_steps_in_flight(&self) -> bool {
        self.in_flight.is_some_and(|in_flight| in_flight.route.has_steps())
    }

    /// Allocates a handle for each `.txnindex` file that the next plan writes.
    pub(super) fn number_aborted_files(&mut self) {
        for index in 0..self.sealing.len() {
            if self.sealing[index].has_aborted() {
                let file = self.new_file();
                self.sealing[index].aborted_file = Some(file);
            }
        }
        if self.active.has_aborted() {
            let file = self.new_file();
            self.active.aborted_file = Some(file);
        }
    }
}

impl InFlight {
    /// The state of an append that has just been planned.
    pub(in crate::log) fn new(target: Target, route: Route) -> InFlight {
        InFlight { target, route, tries: 0, is_given_up: false }
    }
}
