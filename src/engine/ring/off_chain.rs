//! Steps that run between two chains: injected faults, system calls and offloaded I/O.

use std::time::Instant;

use crate::disk::{DiskError, errors};
use crate::ring::disk::RingDisk;
use crate::ring::slots::OffChain;

impl RingDisk {
    pub(super) fn run_off_chain(&mut self, index: usize, off_chain: OffChain) {
        match off_chain {
            OffChain::Fail(error) => self.fail(index, error),
            OffChain::Hold => self.hold(index, None),
            OffChain::Delay(by) => self.hold(index, Some(Instant::now() + by)),
            OffChain::Syscall => {
                let result = self.run_by_syscall(index);
                self.step_is_over(index, result);
            }
            OffChain::Offload if self.offload_step(index) => {}
            OffChain::Offload => self.continued.push_back(index),
        }
    }

    /// Takes the result of a step that ran outside any chain.
    pub(super) fn step_is_over(&mut self, index: usize, result: Result<(), DiskError>) {
        if let Err(error) = result {
            return self.fail(index, error);
        }
        let slot = self.slots.get(index);
        slot.progress.step += 1;
        if slot.progress.step < slot.plan.steps.len() {
            self.continued.push_back(index);
        } else {
            self.finish(index, Ok(()));
        }
    }

    fn fail(&mut self, index: usize, error: DiskError) {
        let slot = self.slots.get(index);
        let step = slot.progress.step;
        let failure = errors::failure(step, &slot.plan.steps[step], slot.progress.done, error);
        self.finish(index, Err(failure));
    }
}
