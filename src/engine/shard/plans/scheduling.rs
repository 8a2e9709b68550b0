//! Tells the directory's scheduler of the shard's writes, and of the latency of its syncs.

use std::cell::Cell;
use std::sync::Arc;

use super::PlanRunner;
use crate::disk::plain::parts_bytes;
use crate::disk::scheduler::{Meter, REQUEST_BYTES_MIN, Scheduler};
use crate::disk::{Finished, Lane, Plan, PlanTag, Step};
use crate::units::u64_of;

/// A shard's side of the scheduler.
pub(super) struct Scheduling {
    scheduler: Arc<Scheduler>,
    pub meter: Arc<Meter>,
    /// The one synced append whose latency is being measured, and the time of its submission.
    timed: Cell<Option<(PlanTag, u64)>>,
}

impl Scheduling {
    pub fn new(scheduler: Arc<Scheduler>) -> Scheduling {
        Scheduling { meter: scheduler.add_shard(), scheduler, timed: Cell::new(None) }
    }

    pub fn note_submission(&self, plan: &Plan) {
        if plan.tag.lane == Lane::Append
            && self.timed.get().is_none()
            && plan.steps.iter().any(|step| matches!(step, Step::Sync { .. }))
        {
            self.timed.set(Some((plan.tag, self.scheduler.now_us())));
        }
    }

    pub fn note_completion(&self, Finished { plan, result }: &Finished) {
        if let Some((tag, submitted_us)) = self.timed.get()
            && tag == plan.tag
        {
            self.timed.set(None);
            if result.is_ok() {
                let now_us = self.scheduler.now_us();
                self.meter.add_latency(now_us - submitted_us, now_us);
            }
        }
        if matches!(plan.tag.lane, Lane::Append | Lane::WriteOut) {
            self.meter.add_bytes(written_bytes(plan));
        }
    }
}

impl PlanRunner {
    /// The scheduler of the engine's directory.
    pub fn scheduler(&self) -> &Arc<Scheduler> {
        &self.scheduling.scheduler
    }
}

/// The load that a plan's writes put on the device, now or when they are written back.
pub(super) fn written_bytes(plan: &Plan) -> u64 {
    let bytes_of = |step: &Step| match step {
        Step::Write { parts, .. } => parts_bytes(parts),
        Step::WriteDirect { parts, .. } => parts_bytes(parts),
        Step::WriteDurable { buffer, .. } => u64_of(buffer.length()).max(REQUEST_BYTES_MIN),
        Step::Sync { .. } => REQUEST_BYTES_MIN,
        _ => 0,
    };
    plan.steps.iter().map(bytes_of).sum()
}
