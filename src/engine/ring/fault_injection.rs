//! Holds or delays plans when the fault hook of a test asks for it.

use std::time::{Duration, Instant};

use io_uring::{opcode, types};

use crate::ring::disk::RingDisk;
use crate::ring::slots::Ticket;

/// How often plans that the fault hook holds are looked at.
const CLOCK: Duration = Duration::from_millis(1);

impl RingDisk {
    pub(super) fn hold(&mut self, index: usize, until: Option<Instant>) {
        if let (Some(faults), None) = (&self.options.faults, until) {
            faults.sync_waits();
        }
        self.held.push((index, until));
        self.start_clock();
    }

    fn start_clock(&mut self) {
        if self.clock_runs {
            return;
        }
        self.clock_runs = true;
        let timespec = types::Timespec::from(CLOCK);
        let entry = opcode::Timeout::new(&raw const timespec).build();
        self.push(&[entry.user_data(Ticket::Clock.encode())]);
        // The kernel copies the time when it takes the entry, so it does that before the time goes.
        self.submit_and_wait(0);
    }

    pub(super) fn timer_expired(&mut self) {
        self.clock_runs = false;
        let Some(faults) = self.options.faults.clone() else { return };
        let now = Instant::now();
        let holding = faults.is_holding();
        let mut kept = Vec::new();
        for (index, until) in std::mem::take(&mut self.held) {
            if until.map_or(holding, |until| now < until) {
                kept.push((index, until));
                continue;
            }
            if until.is_none() {
                faults.sync_goes_on();
            }
            self.continued.push_back(index);
        }
        self.held = kept;
        if !self.held.is_empty() {
            self.start_clock();
        }
    }
}
