//! Steps that run between two chains: injected faults, system calls and offloaded I/O.

use std::time::Instant;

use crate::disk::{DiskError, errors};
use crate::ring::disk::RingDisk;
use crate::ring::slots::OffChain;

impl RingDisk {
    /// Handles the next step of a plan, for which no entry was made.
    pub(super) fn run_off_chain(&mut self, slot_index: usize, action: OffChain) {
        match action {
            OffChain::Fail(error) => self.fail_next_step(slot_index, error),
            OffChain::Stall => self.stall(slot_index, None),
            OffChain::Delay(delay) => self.stall(slot_index, Some(Instant::now() + delay)),
            OffChain::Syscall => {
                let result = self.run_by_syscall(slot_index);
                self.complete_off_chain_step(slot_index, result);
            }
            OffChain::Offload => {
                let is_offloaded = self.try_offload_step(slot_index);
                if !is_offloaded {
                    // A step is offered only once, so it becomes part of the next chain.
                    self.continuing_slots.push_back(slot_index);
                }
            }
        }
    }

    /// Continues or finishes a plan after a step that ran outside any chain.
    pub(super) fn complete_off_chain_step(
        &mut self,
        slot_index: usize,
        result: Result<(), DiskError>,
    ) {
        if let Err(error) = result {
            self.fail_next_step(slot_index, error);
            return;
        }
        let slot = self.slots.get(slot_index);
        slot.progress.step += 1;
        slot.progress.bytes_done = 0;
        if slot.progress.step < slot.plan.steps.len() {
            self.continuing_slots.push_back(slot_index);
        } else {
            self.finish(slot_index, Ok(()));
        }
    }

    fn fail_next_step(&mut self, slot_index: usize, error: DiskError) {
        let slot = self.slots.get(slot_index);
        let progress = slot.progress;
        let failure = errors::failure(progress.step, slot.next_step(), progress.bytes_done, error);
        self.finish(slot_index, Err(failure));
    }
}
