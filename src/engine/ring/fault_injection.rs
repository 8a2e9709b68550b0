//! Stalls or delays plans when the fault hook of a test asks for it.

use std::time::{Duration, Instant};

use io_uring::{opcode, types};

use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;

/// The interval between checks whether a stalled plan may continue.
const CHECK_INTERVAL: Duration = Duration::from_millis(1);

/// A plan whose next step is a sync that the fault hook stalls.
pub(super) struct StalledPlan {
    slot_index: usize,
    /// The end of the delay. With `None` the plan waits until the hook releases it.
    pub(super) until: Option<Instant>,
}

impl RingDisk {
    /// Stalls a plan until the given time, or with `None` until the fault hook releases it.
    pub(super) fn stall(&mut self, slot_index: usize, until: Option<Instant>) {
        if let Some(faults) = &self.options.faults
            && until.is_none()
        {
            faults.sync_waits();
        }
        self.stalled_plans.push(StalledPlan { slot_index, until });
        self.start_fault_timer();
    }

    fn start_fault_timer(&mut self) {
        if self.is_fault_timer_running {
            return;
        }
        self.is_fault_timer_running = true;

        let timespec = types::Timespec::from(CHECK_INTERVAL);
        let entry = opcode::Timeout::new(&raw const timespec).build();
        self.push(&[entry.user_data(Ticket::FaultTimer.encode())]);
        // The kernel copies `timespec` when it takes the entry, so the entry must be submitted
        // while that variable still exists.
        self.submit_and_wait(0);
    }

    /// Lets the plans continue whose wait is over, and restarts the timer for the others.
    pub(super) fn fault_timer_expired(&mut self) {
        self.is_fault_timer_running = false;
        let Some(faults) = self.options.faults.clone() else { return };
        let now = Instant::now();
        let hook_is_stalling = faults.is_stalling();

        let stalled_plans = std::mem::take(&mut self.stalled_plans);
        for stalled in stalled_plans {
            let keeps_waiting = match stalled.until {
                Some(until) => now < until,
                None => hook_is_stalling,
            };
            if keeps_waiting {
                self.stalled_plans.push(stalled);
                continue;
            }
            if stalled.until.is_none() {
                faults.sync_goes_on();
            }
            self.continuing_slots.push_back(stalled.slot_index);
        }

        if !self.stalled_plans.is_empty() {
            self.start_fault_timer();
        }
    }
}
