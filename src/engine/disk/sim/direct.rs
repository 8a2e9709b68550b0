//! Direct writes on the simulated disk, and the locks that wait for those of a killed process.
//!
//! A direct write is unsynced like any other, so a power cut keeps any subset of its sectors. What
//! sets it apart is that it can outlive its process and overwrite what the next one has written.

use crate::disk::aligned::{BLOCK_BYTES, check_alignment, whole_blocks};
use crate::disk::errors;
use crate::disk::faults::{FaultHook, WriteFault};
use crate::disk::plain::path_of;
use crate::disk::plan::{DiskError, FileId, Step};
use crate::disk::sim::files::{Node, SECTOR_BYTES};
use crate::disk::sim::{Outcome, SimDisk};
use crate::units::{u64_of, usize_of};

/// A late write lands within 2 to the power of this many steps, at every scale equally often.
const DELAY_BITS_MAX: u64 = 10;

/// A direct write that was in flight when its process was killed.
#[derive(Debug)]
pub(super) struct LateWrite {
    write: DirectWrite,
    /// The files that the process had locked. The locks last until the write has landed.
    locked: Vec<Node>,
    /// It lands before the step that finds this at 0.
    steps_left: u64,
}

#[derive(Debug)]
struct DirectWrite {
    node: Node,
    at: u64,
    bytes: Vec<u8>,
}

impl SimDisk {
    /// A direct write, with the faults that are set to happen to it.
    pub(super) fn faulty_write_direct(&mut self, step: &Step) -> Outcome {
        let DirectWrite { node, at, bytes } = match self.direct_write(step) {
            Ok(write) => write,
            Err(error) => return Outcome::failed(error),
        };
        let fault = self.options.faults.as_ref().map_or(WriteFault::None, FaultHook::before_write);
        let (wanted, error) = match fault {
            WriteFault::Short { bytes: bytes_max, errno } => {
                let wanted = whole_blocks(bytes_max.min(u64_of(bytes.len())));
                (usize_of(wanted), Some(errors::classify(errno)))
            }
            WriteFault::None if self.random.one_in(self.options.write_fails_one_in) => {
                self.tear_direct(step);
                return Outcome::failed(errors::input_output());
            }
            WriteFault::None => (bytes.len(), None),
        };
        let done = whole_blocks(u64_of(self.fitting(node, at, wanted)));
        if done != 0 {
            self.files.write(node, at, &bytes[..usize_of(done)], self.now.0);
        }
        let error = if done < u64_of(wanted) { Some(DiskError::NoSpace) } else { error };
        error.map_or(Outcome::Done, |error| Outcome::Failed { done, error })
    }

    /// Writes the sectors that the seed chooses, of those that fit.
    pub(super) fn tear_direct(&mut self, step: &Step) {
        let Ok(DirectWrite { node, at, bytes }) = self.direct_write(step) else { return };
        let fitting = &bytes[..self.fitting(node, at, bytes.len())];
        for (at, sector) in (at..).step_by(SECTOR_BYTES).zip(fitting.chunks(SECTOR_BYTES)) {
            if self.random.one_in(2) {
                self.files.write(node, at, sector, self.now.0);
            }
        }
    }

    /// The process ends: the direct writes that are in flight become late ones.
    pub(super) fn orphan_direct_writes(&mut self) {
        let in_flight = (0..self.running.len()).filter(|index| self.is_eligible(*index));
        let writes: Vec<DirectWrite> = in_flight
            .map(|index| &self.running[index].plan.steps[self.running[index].next])
            .filter(|step| matches!(step, Step::WriteDirect { .. }))
            .filter_map(|step| self.direct_write(step).ok())
            .collect();
        for write in writes {
            let locked = self.locks.keys().map(|file| self.open[file]).collect();
            let scale = 1 << self.random.below(DELAY_BITS_MAX + 1);
            self.late.push(LateWrite { write, locked, steps_left: self.random.below(scale) });
        }
    }

    /// Called before each step.
    pub(super) fn land_due_writes(&mut self) {
        self.land(|late| late.steps_left == 0);
        self.late.iter_mut().for_each(|late| late.steps_left -= 1);
    }

    pub(super) fn lock(&mut self, file: FileId, is_exclusive: bool) -> Result<(), DiskError> {
        let node = self.node(file)?;
        let conflicts = |(other, is_other_exclusive): (&FileId, &bool)| {
            *other != file && self.open[other] == node && (is_exclusive || *is_other_exclusive)
        };
        assert!(!self.locks.iter().any(conflicts), "the process would wait for its own lock");
        if is_exclusive {
            self.land(|late| late.locked.contains(&node));
        }
        self.locks.insert(file, is_exclusive);
        Ok(())
    }

    fn land(&mut self, is_due: impl Fn(&LateWrite) -> bool) {
        for late in Vec::from_iter(self.late.extract_if(.., |late| is_due(late))) {
            let DirectWrite { node, at, bytes } = late.write;
            let fitting = usize_of(whole_blocks(u64_of(self.fitting(node, at, bytes.len()))));
            if fitting != 0 {
                self.files.write(node, at, &bytes[..fitting], self.now.0);
            }
        }
    }

    /// What the step writes. A real disk would hide a planner's mistake by falling back to the page
    /// cache, so the rules are asserted here.
    fn direct_write(&self, step: &Step) -> Result<DirectWrite, DiskError> {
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
        let named = self.files.file_at(&path_of(place));
        assert!(named.is_none_or(|it| it == node), "{step:?} names another file");
        Ok(DirectWrite { node, at: at.0, bytes })
    }
}
