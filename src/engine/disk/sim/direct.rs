//! Direct writes on the simulated disk, and the file locks with which a new process waits for the
//! direct writes of a killed one.
//!
//! A direct write is unsynced like any other write, so a power cut keeps any subset of its sectors.
//! Unlike the others it can outlive its process, and overwrite data of the next process. Such a
//! write is called *late* here, and it *lands* when it takes effect.

use crate::disk::aligned::{BLOCK_BYTES, check_alignment, whole_blocks};
use crate::disk::errors;
use crate::disk::faults::WriteFault;
use crate::disk::plain::path_of;
use crate::disk::plan::{DiskError, FileId, Step};
use crate::disk::sim::files::{Node, sectors};
use crate::disk::sim::{Outcome, SimDisk};
use crate::units::{u64_of, usize_of};

/// A late write lands within 2^n steps. The exponent n is chosen evenly from 0 to this number, so
/// that delays of every scale occur equally often.
const DELAY_EXPONENT_MAX: u64 = 10;

/// A direct write that was in flight when its process was killed.
#[derive(Debug)]
pub(super) struct LateWrite {
    write: DirectWrite,
    /// The files that the process had locked. The locks last until the write has landed.
    locked_files: Vec<Node>,
    /// The number of steps that run before the write lands.
    steps_left: u64,
}

/// The mode of a file lock, as in `flock(2)`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LockMode {
    Shared,
    Exclusive,
}

#[derive(Debug)]
pub(super) struct DirectWrite {
    pub node: Node,
    pub at: u64,
    pub bytes: Vec<u8>,
}

impl SimDisk {
    /// Runs a direct write, with the faults that are set to happen to it.
    pub(super) fn write_direct_with_faults(&mut self, step: &Step) -> Outcome {
        let DirectWrite { node, at, mut bytes } = match self.direct_write_of(step) {
            Ok(write) => write,
            Err(error) => return Outcome::failed(error),
        };

        let mut injected_error = None;
        if let WriteFault::Short { bytes: bytes_max, errno } = self.next_write_fault() {
            let length = whole_blocks(bytes_max.min(u64_of(bytes.len())));
            bytes.truncate(usize_of(length));
            injected_error = Some(errors::classify(errno));
        } else if self.random.one_in(self.options.write_fails_one_in) {
            self.tear_direct(step);
            return Outcome::failed(errors::input_output());
        }

        let done = self.write_blocks_within_quota(node, at, &bytes);
        if done < u64_of(bytes.len()) {
            return Outcome::Failed { done, error: DiskError::NoSpace };
        }
        match injected_error {
            Some(error) => Outcome::Failed { done, error },
            None => Outcome::Done,
        }
    }

    /// Writes a random subset of the step's sectors, as far as the quota allows.
    pub(super) fn tear_direct(&mut self, step: &Step) {
        let Ok(DirectWrite { node, at, bytes }) = self.direct_write_of(step) else { return };
        let length = self.bytes_within_quota(node, at, bytes.len());
        for (sector_at, sector) in sectors(at, &bytes[..length]) {
            if self.random.one_in(2) {
                self.files.write(node, sector_at, sector, self.now.0);
            }
        }
    }

    /// Turns the direct writes that are in flight into late ones, because their process ends.
    pub(super) fn orphan_direct_writes(&mut self) {
        for index in self.eligible_plans() {
            let running = &self.running[index];
            let step = &running.plan.steps[running.next_step];
            if !matches!(step, Step::WriteDirect { .. }) {
                continue;
            }
            let Ok(write) = self.direct_write_of(step) else { continue };

            let locked_files = self.locks.keys().map(|file| self.open_files[file]).collect();
            let exponent = self.random.below(DELAY_EXPONENT_MAX + 1);
            let steps_left = self.random.below(1 << exponent);
            self.late_writes.push(LateWrite { write, locked_files, steps_left });
        }
    }

    /// Lands the late writes that are due, and counts one step for the others. The disk calls this
    /// before each step.
    pub(super) fn land_due_writes(&mut self) {
        self.land_writes(|late_write| late_write.steps_left == 0);
        for late_write in &mut self.late_writes {
            late_write.steps_left -= 1;
        }
    }

    /// Carries out a [`Step::Lock`].
    pub(super) fn lock(&mut self, file: FileId, mode: LockMode) -> Result<(), DiskError> {
        let node = self.node(file)?;
        for (other_file, &other_mode) in &self.locks {
            let is_same_node = *other_file != file && self.open_files[other_file] == node;
            let are_compatible = mode == LockMode::Shared && other_mode == LockMode::Shared;
            assert!(!is_same_node || are_compatible, "the process would wait for its own lock");
        }

        // An exclusive lock waits for the killed processes that had locked the file.
        if mode == LockMode::Exclusive {
            self.land_writes(|late_write| late_write.locked_files.contains(&node));
        }
        self.locks.insert(file, mode);
        Ok(())
    }

    fn land_writes(&mut self, is_due: impl Fn(&LateWrite) -> bool) {
        let due_writes: Vec<LateWrite> =
            self.late_writes.extract_if(.., |late_write| is_due(late_write)).collect();
        for late_write in due_writes {
            let DirectWrite { node, at, bytes } = late_write.write;
            self.write_blocks_within_quota(node, at, &bytes);
        }
    }

    /// Writes as many whole blocks as the quota allows, and returns the number of bytes written.
    fn write_blocks_within_quota(&mut self, node: Node, at: u64, bytes: &[u8]) -> u64 {
        let allowed_bytes = self.bytes_within_quota(node, at, bytes.len());
        let length = whole_blocks(u64_of(allowed_bytes));
        if length != 0 {
            self.files.write(node, at, &bytes[..usize_of(length)], self.now.0);
        }
        length
    }

    /// Extracts the write from a step, and asserts the rules of direct I/O. A real disk would hide
    /// a planner's mistake by falling back to the page cache.
    fn direct_write_of(&self, step: &Step) -> Result<DirectWrite, DiskError> {
        let Step::WriteDirect { file, place, at, parts } = step else {
            unreachable!("a direct write")
        };
        assert_eq!(check_alignment(*at), Ok(()), "{step:?} starts inside a block");
        let mut bytes = Vec::new();
        for part in parts {
            assert!(part.as_ptr().addr().is_multiple_of(BLOCK_BYTES), "{step:?} is not aligned");
            assert!(part.len().is_multiple_of(BLOCK_BYTES), "{step:?} ends inside a block");
            bytes.extend_from_slice(part);
        }

        let node = self.node(*file)?;
        if let Some(named_node) = self.files.file_at(&path_of(place)) {
            assert!(named_node == node, "{step:?} names another file");
        }
        Ok(DirectWrite { node, at: at.0, bytes })
    }
}
