//! Syncs and durable writes on the simulated disk, and the means to inspect and damage its durable
//! state.

use std::path::Path;

use crate::disk::aligned::{check_alignment, whole_blocks};
use crate::disk::errors;
use crate::disk::faults::{FaultHook, SyncFault, WriteFault};
use crate::disk::plan::{DiskError, FileId, Step};
use crate::disk::sim::direct::DirectWrite;
use crate::disk::sim::files::{LostSectors, Node};
use crate::disk::sim::{Outcome, SimDisk};
use crate::units::{u64_of, usize_of};

struct DurableWrite<'a> {
    node: Node,
    at: u64,
    bytes: &'a [u8],
}

impl SimDisk {
    /// Flips bit `bit` (0 to 7) of byte `byte` of the file at `path`, in the cached state and in
    /// the durable one. Only a checksum finds such damage.
    ///
    /// # Panics
    /// When there is no such file or no such byte, because the test would then damage nothing.
    pub fn flip_bit(&mut self, path: &Path, byte: u64, bit: u8) {
        assert!(bit < 8, "a byte has 8 bits");
        let node = self.files.file_at(path).expect("a file stands at the path");
        let is_flipped = self.files.flip_bit(node, byte, bit);
        assert!(is_flipped, "{} ends before {byte}", path.display());
    }

    /// Returns the durable bytes of the file that is now at `path`, or `None` if there is no such
    /// file. A power cut leaves these bytes, and on top of them any unsynced changes that survive.
    pub fn durable_bytes(&self, path: &Path) -> Option<Vec<u8>> {
        self.files.file_at(path).map(|node| self.files.durable_bytes(node))
    }

    /// Runs a sync, with the faults that are set to happen to it.
    pub(super) fn sync_with_faults(&mut self, file: FileId) -> Outcome {
        let node = match self.node(file) {
            Ok(node) => node,
            Err(error) => return Outcome::failed(error),
        };
        let fault = self.options.faults.as_ref().map_or(SyncFault::None, FaultHook::before_sync);
        let fails_at_random = self.random.one_in(self.options.sync_fails_one_in);
        match fault {
            SyncFault::Stall => {
                self.options.faults.as_ref().expect("a hook stalls it").sync_waits();
                return Outcome::Stalled;
            }
            SyncFault::Fail(errno) => {
                self.files.fail_sync(node, &mut self.random);
                return Outcome::failed(errors::classify(errno));
            }
            // The simulated disk has no clock, so it ignores delays.
            SyncFault::None | SyncFault::Delay(_) => {}
        }

        if fails_at_random {
            self.files.fail_sync(node, &mut self.random);
            return Outcome::failed(errors::input_output());
        }
        self.files.sync(node);
        Outcome::Done
    }

    /// Runs a durable write, with the faults that are set to happen to it.
    pub(super) fn write_durable_with_faults(&mut self, step: &Step) -> Outcome {
        let DurableWrite { node, at, bytes } = match self.durable_write_of(step) {
            Ok(write) => write,
            Err(error) => return Outcome::failed(error),
        };
        if let Some(faults) = &self.options.faults {
            match faults.before_sync() {
                SyncFault::Stall => {
                    faults.sync_waits();
                    return Outcome::Stalled;
                }
                SyncFault::Fail(errno) => return Outcome::failed(errors::classify(errno)),
                // The simulated disk has no clock, so it ignores delays.
                SyncFault::None | SyncFault::Delay(_) => {}
            }
            if let WriteFault::Short { bytes: bytes_max, errno } = faults.before_write() {
                let done = whole_blocks(bytes_max.min(u64_of(bytes.len())));
                self.files.write_durable(node, at, &bytes[..usize_of(done)]);
                return Outcome::Failed { done, error: errors::classify(errno) };
            }
        }

        let write_fails = self.random.one_in(self.options.write_fails_one_in);
        let sync_fails = self.random.one_in(self.options.sync_fails_one_in);
        if write_fails || sync_fails {
            // If only the sync fails, the device has received all sectors, and reads see them.
            let lost_sectors =
                if write_fails { LostSectors::ReadAsOld } else { LostSectors::ReadAsNew };
            self.files.tear_durable(node, at, bytes, lost_sectors, &mut self.random);
            return Outcome::failed(errors::input_output());
        }
        self.files.write_durable(node, at, bytes);
        Outcome::Done
    }

    /// Simulates a power failure during a durable write, which leaves each sector old or new.
    pub(super) fn tear_durable(&mut self, step: &Step) {
        if let Ok(DurableWrite { node, at, bytes }) = self.durable_write_of(step) {
            self.files.tear_durable(node, at, bytes, LostSectors::ReadAsOld, &mut self.random);
        }
    }

    /// Lets some of the durable writes in flight reach the device's cache without their syncs,
    /// because the process ends. The next process reads them, and a later power cut may take them.
    pub(super) fn cancel_linked_syncs(&mut self) {
        if !self.options.links_syncs {
            return;
        }
        for index in self.eligible_plans() {
            let running = &self.running[index];
            let step = &running.plan.steps[running.next_step];
            if matches!(step, Step::WriteDurable { .. })
                && self.random.one_in(2)
                && let Ok(DurableWrite { node, at, bytes }) = self.durable_write_of(step)
            {
                self.unflushed_writes.push(DirectWrite { node, at, bytes: bytes.to_vec() });
            }
        }
    }

    /// Extracts the write from a step, and checks its position.
    fn durable_write_of<'a>(&self, step: &'a Step) -> Result<DurableWrite<'a>, DiskError> {
        let Step::WriteDurable { file, at, buffer } = step else { unreachable!("a durable write") };
        let node = self.node(*file)?;
        check_alignment(*at)?;
        let end = at.0 + u64_of(buffer.length());
        assert!(end <= self.files.length(node), "a durable write stays inside its file: {step:?}");
        Ok(DurableWrite { node, at: at.0, bytes: buffer.bytes() })
    }
}
