//! Disks that run a plan one step at a time, or a write one piece at a time, and a ring whose
//! counters can be read from outside.

use std::cell::Cell;
use std::collections::{HashMap, VecDeque};
use std::path::Path;
use std::rc::Rc;

use uringlog::ByteCount;
use uringlog::disk::plan::Steps;
use uringlog::disk::{Disk, DiskError, FileId, Finished, Listed, Plan, PlanTag, Step, StepFailure};
use uringlog::ring::{RingCounters, RingDisk};

use crate::measure::u64_of;

/// The product's ring, which copies its counters out after every `enter` and `reap`.
pub struct CountedRing {
    ring: RingDisk,
    counters: Rc<Cell<RingCounters>>,
}

impl CountedRing {
    /// Wraps a ring, whose counters can then be read from `counters`.
    pub fn new(ring: RingDisk, counters: Rc<Cell<RingCounters>>) -> CountedRing {
        CountedRing { ring, counters }
    }
}

impl Disk for CountedRing {
    fn submit(&mut self, plan: Plan) {
        self.ring.submit(plan);
    }

    fn enter(&mut self) {
        self.ring.enter();
        self.counters.set(self.ring.counters());
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        let finished = self.ring.reap(wait);
        self.counters.set(self.ring.counters());
        finished
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.ring.list(directory)
    }
}

/// A disk on which each step of a plan is a plan of its own, and is submitted when the one before
/// it has finished. Whole plans can still overtake each other.
pub struct StepDisk<D> {
    inner: D,
    /// Whether each piece of a write is a write.
    is_piece_by_piece: bool,
    under_way: HashMap<u64, Parted>,
    next: u64,
    finished: VecDeque<Finished>,
}

/// A plan whose steps are carried out one by one, and how far it has come.
struct Parted {
    plan: Plan,
    step: usize,
    /// The pieces of the current write that were submitted one by one. `bytes` is their size.
    pieces: usize,
    bytes: ByteCount,
}

impl<D: Disk> StepDisk<D> {
    /// On top of another disk.
    pub fn new(inner: D) -> StepDisk<D> {
        StepDisk {
            inner,
            is_piece_by_piece: false,
            under_way: HashMap::new(),
            next: 0,
            finished: VecDeque::new(),
        }
    }

    /// From now on a write of n pieces is n writes.
    #[must_use]
    pub fn piece_by_piece(mut self) -> StepDisk<D> {
        self.is_piece_by_piece = true;
        self
    }

    fn start_next(&mut self, number: u64) {
        let parted = self.under_way.get_mut(&number).expect("it is under way");
        let step = match &mut parted.plan.steps[parted.step] {
            Step::Write { file, at, parts } if self.is_piece_by_piece => {
                let part = parts[parted.pieces].clone();
                let at = *at + parted.bytes;
                parted.pieces += 1;
                parted.bytes += ByteCount(u64_of(part.len()));
                Step::Write { file: *file, at, parts: [part].into_iter().collect() }
            }
            step => lend(step),
        };
        let tag = PlanTag { number, ..parted.plan.tag };
        self.inner.submit(Plan { tag, steps: Steps::from_iter([step]) });
    }

    /// Handles a finished step or piece: submits the next one, or finishes the plan.
    fn step_over(&mut self, Finished { plan: mut done, result }: Finished) {
        let number = done.tag.number;
        let parted = self.under_way.get_mut(&number).expect("it is under way");
        let result = result.map_err(|failure| StepFailure { step: parted.step, ..failure });
        let is_whole = match &mut parted.plan.steps[parted.step] {
            Step::Write { parts, .. } if self.is_piece_by_piece => parted.pieces == parts.len(),
            lent => {
                *lent = done.steps.pop().expect("it comes home");
                true
            }
        };
        if is_whole {
            parted.step += 1;
            parted.pieces = 0;
            parted.bytes = ByteCount(0);
        }
        if result.is_ok() && parted.step < parted.plan.steps.len() {
            return self.start_next(number);
        }
        let plan = self.under_way.remove(&number).expect("it was there").plan;
        self.finished.push_back(Finished { plan, result });
    }
}

/// Takes a step out of its plan, which holds a placeholder until it is put back.
fn lend(step: &mut Step) -> Step {
    std::mem::replace(step, Step::Close { file: FileId { owner: u32::MAX, number: u32::MAX } })
}

impl<D: Disk> Disk for StepDisk<D> {
    fn submit(&mut self, plan: Plan) {
        let number = self.next;
        self.next += 1;
        self.under_way.insert(number, Parted { plan, step: 0, pieces: 0, bytes: ByteCount(0) });
        self.start_next(number);
    }

    fn enter(&mut self) {
        self.inner.enter();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        loop {
            let mut is_first = true;
            while let Some(finished) = self.inner.reap(false) {
                self.step_over(finished);
                is_first = false;
            }
            if !is_first {
                // The steps that follow go to the kernel together.
                self.inner.enter();
            }
            if let Some(finished) = self.finished.pop_front() {
                return Some(finished);
            }
            if !wait {
                return None;
            }
            let finished = self.inner.reap(true)?;
            self.step_over(finished);
            self.inner.enter();
        }
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.inner.list(directory)
    }
}

#[cfg(test)]
mod tests {
    use uringlog::disk::plain::PlainDisk;
    use uringlog::disk::{Lane, Place};
    use uringlog::units::Position;

    use super::*;

    const FILE: FileId = FileId { owner: 1, number: 0 };

    fn plan(steps: Vec<Step>) -> Plan {
        let tag = PlanTag { owner: 1, lane: Lane::Append, number: 42 };
        Plan { tag, steps: Steps::from_vec(steps) }
    }

    fn write(file: FileId, parts: &[&'static str]) -> Step {
        let parts = parts.iter().map(|part| (*part).into()).collect();
        Step::Write { file, at: Position(0), parts }
    }

    #[test]
    fn plans_come_home_whole_and_failures_name_their_step() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let place = Place { directory: folder.path().into(), name: "f".into() };
        let mut disk = StepDisk::new(PlainDisk::new(4, None)).piece_by_piece();
        let steps = || {
            let create = Step::Create { file: FILE, place: place.clone() };
            vec![create, write(FILE, &["ab", "c", "de"]), Step::Sync { file: FILE }]
        };
        let done = disk.run(plan(steps()));
        assert_eq!((done.plan, done.result), (plan(steps()), Ok(())));
        assert_eq!(std::fs::read(folder.path().join("f")).expect("it is there"), b"abcde");
        let absent = FileId { owner: 1, number: 9 };
        let failing =
            || vec![write(FILE, &["x", "y"]), write(absent, &["z", "z"]), write(FILE, &["w"])];
        let done = disk.run(plan(failing()));
        assert_eq!(done.plan, plan(failing()));
        assert_eq!(done.result.expect_err("no such file").step, 1);
        assert!(disk.reap(true).is_none(), "nothing is under way");
    }
}
