//! A partition of three files, and the ways in which a turn's batches reach them.

use std::fs::File;
use std::io::IoSlice;
use std::os::fd::AsRawFd;
use std::path::Path;

use bytes::Bytes;

use crate::failure::{Doing, Failure};
use crate::measure::u64_of;
use crate::sys::{Finished, Op, Ring, WRITE_PARTS_MAX};

/// An index entry is due when more than this many bytes follow the last one: Kafka's default.
const INDEX_INTERVAL_BYTES: u64 = 4096;
/// An offset index entry is eight bytes, a time index entry twelve.
const INDEX_ENTRY: [u8; 8] = [1; 8];
const TIME_INDEX_ENTRY: [u8; 12] = [2; 12];
/// Held-back index entries are written when a page of them has come together.
const HELD_INDEX_BYTES_MAX: usize = 4096;
const RING_ENTRIES: u32 = 4096;

/// How a plan is carried out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Variant {
    /// Not at all: the network alone.
    Network,
    /// Three writes by system call.
    Pwrite,
    /// Log, index and time index as one chain, an entry in each plan.
    Chain,
    /// A chain whose index steps are there only when an entry is due.
    Due,
    /// The log alone; index entries wait for a page of them.
    Late,
}

pub const WAYS: [(Variant, &str); 5] = [
    (Variant::Network, "network"),
    (Variant::Pwrite, "pwrite"),
    (Variant::Chain, "chain"),
    (Variant::Due, "due"),
    (Variant::Late, "late"),
];

/// A file and the position of its end.
struct Tail {
    file: File,
    end: u64,
}

impl Tail {
    fn create(path: &Path) -> Result<Self, Failure> {
        Ok(Self { file: File::create_new(path).doing("create a file")?, end: 0 })
    }

    /// A write of the parts behind the end.
    fn write(&mut self, parts: Vec<Bytes>) -> Op {
        let at = self.end;
        self.end += parts.iter().map(|part| u64_of(part.len())).sum::<u64>();
        Op::Write { file: self.file.as_raw_fd(), parts, at }
    }
}

struct Partition {
    log: Tail,
    index: Tail,
    time_index: Tail,
    /// Batches of this turn.
    pending: Vec<Bytes>,
    /// How many are in the plan in flight; there is one plan at most.
    flying: usize,
    bytes_since_entry: u64,
    index_held: Vec<u8>,
    time_index_held: Vec<u8>,
}

impl Partition {
    fn create(folder: &Path) -> Result<Self, Failure> {
        let tail = |name: &str| Tail::create(&folder.join(name));
        Ok(Self {
            log: tail("log")?,
            index: tail("index")?,
            time_index: tail("timeindex")?,
            pending: Vec::new(),
            flying: 0,
            bytes_since_entry: 0,
            index_held: Vec::new(),
            time_index_held: Vec::new(),
        })
    }

    /// Takes the pending batches into flight and adds the index entries that they make due.
    fn take_batches(&mut self) -> Vec<Bytes> {
        self.flying = self.pending.len().min(WRITE_PARTS_MAX);
        let parts: Vec<Bytes> = self.pending.drain(..self.flying).collect();
        for bytes in &parts {
            if self.bytes_since_entry > INDEX_INTERVAL_BYTES {
                self.index_held.extend(INDEX_ENTRY);
                self.time_index_held.extend(TIME_INDEX_ENTRY);
                self.bytes_since_entry = 0;
            }
            self.bytes_since_entry += u64_of(bytes.len());
        }
        parts
    }

    fn plan(&mut self, variant: Variant) -> Vec<Op> {
        let parts = self.take_batches();
        if variant == Variant::Network {
            return Vec::new();
        }
        if variant == Variant::Chain && self.index_held.is_empty() {
            self.index_held.extend(INDEX_ENTRY);
            self.time_index_held.extend(TIME_INDEX_ENTRY);
        }
        let held_max = if variant == Variant::Late { HELD_INDEX_BYTES_MAX } else { 1 };
        let mut steps = vec![self.log.write(parts)];
        if self.index_held.len() >= held_max {
            let index = Bytes::from(std::mem::take(&mut self.index_held));
            let time_index = Bytes::from(std::mem::take(&mut self.time_index_held));
            steps.push(self.index.write(vec![index]));
            steps.push(self.time_index.write(vec![time_index]));
        }
        steps
    }
}

/// The partition of the server's thread, and its storage ring.
pub struct Storage {
    partition: Partition,
    variant: Variant,
    pub ring: Ring,
    /// Batches that are written and not yet answered.
    pub answers_due: usize,
    /// How many were made so far.
    pub plans: u64,
}

impl Storage {
    pub fn create(folder: &Path, variant: Variant) -> Result<Self, Failure> {
        let ring = Ring::new(RING_ENTRIES).doing("storage ring")?;
        Ok(Self { partition: Partition::create(folder)?, variant, ring, answers_due: 0, plans: 0 })
    }

    /// Whether there are batches, and none is in flight.
    pub fn can_plan(&self) -> bool {
        self.partition.flying == 0 && !self.partition.pending.is_empty()
    }

    /// Keeps a batch for the end of the turn. True when it is the turn's first that can be planned.
    pub fn append(&mut self, batch: Bytes) -> bool {
        self.partition.pending.push(batch);
        self.can_plan() && self.partition.pending.len() == 1
    }

    /// The end of a turn: makes a plan if it can, and enters the kernel once.
    pub fn flush(&mut self) -> Result<(), Failure> {
        if !self.can_plan() {
            return Ok(());
        }
        let steps = self.partition.plan(self.variant);
        self.plans += 1;
        if matches!(self.variant, Variant::Network | Variant::Pwrite) {
            steps.iter().try_for_each(|step| write_now(&self.partition, step))?;
            self.answers_due += std::mem::take(&mut self.partition.flying);
            return Ok(());
        }
        self.ring.push(0, steps).doing("queue a plan")?;
        self.ring.submit().doing("submit a plan")
    }

    /// Collects the plan if the kernel has finished it.
    pub fn complete(&mut self) {
        let mut finished = Vec::new();
        self.ring.reap(&mut finished);
        for chain in &finished {
            assert_whole(chain);
            assert_ne!(self.partition.flying, 0);
            self.answers_due += std::mem::take(&mut self.partition.flying);
        }
    }
}

fn assert_whole(chain: &Finished) {
    for (op, result) in chain.ops.iter().zip(&chain.results) {
        let Op::Write { parts, .. } = op else { unreachable!("a plan only writes") };
        let whole: usize = parts.iter().map(Bytes::len).sum();
        assert_eq!(usize::try_from(*result), Ok(whole), "a write failed or fell short");
    }
}

fn write_now(partition: &Partition, step: &Op) -> Result<(), Failure> {
    let Op::Write { file, parts, at } = step else { return Ok(()) };
    let tails = [&partition.log, &partition.index, &partition.time_index];
    let tail = tails.into_iter().find(|tail| tail.file.as_raw_fd() == *file);
    let tail = tail.expect("a plan writes to files of its partition");
    let slices: Vec<_> = parts.iter().map(|part| IoSlice::new(part)).collect();
    let whole: usize = parts.iter().map(Bytes::len).sum();
    let written = rustix::io::pwritev(&tail.file, &slices, *at).doing("pwritev")?;
    assert_eq!(written, whole, "a write fell short");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Steps of the plans that batches of these sizes make, one plan for each, as the bytes that
    /// each step writes.
    fn plans(variant: Variant, batches: &[usize]) -> Vec<Vec<usize>> {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut partition = Partition::create(folder.path()).expect("three files");
        let plan = |bytes: &usize| -> Vec<usize> {
            partition.pending.push(vec![0; *bytes].into());
            let steps = partition.plan(variant);
            steps.iter().map(written).collect()
        };
        batches.iter().map(plan).collect()
    }

    fn written(step: &Op) -> usize {
        let Op::Write { parts, .. } = step else { return 0 };
        parts.iter().map(Bytes::len).sum()
    }

    #[test]
    fn index_steps_follow_the_variant() {
        let sizes = [4000, 97, 4096, 10_000, 1];
        let due = vec![vec![4000], vec![97], vec![4096, 8, 12], vec![10_000], vec![1, 8, 12]];
        assert_eq!(plans(Variant::Due, &sizes), due);
        assert!(plans(Variant::Chain, &sizes).iter().all(|steps| steps.len() == 3));
        assert!(plans(Variant::Late, &sizes).iter().all(|steps| steps.len() == 1));
        assert!(plans(Variant::Network, &sizes).iter().all(Vec::is_empty));
    }
}
