//! The simulated disk, which keeps its files in memory and misbehaves the way real disks do.
//!
//! It forgets and tears what was not synced when the power is cut ([`SimDisk::crash`]), runs out of
//! space, fails writes and syncs, and finishes plans of different owners in any order. The same
//! seed and the same plans give the same outcome.

mod direct;

mod durable;

mod files;

mod random;

mod sparse;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::path::{Path, PathBuf};

use crate::disk::errors;
use crate::disk::faults::{FaultHook, WriteFault};
use crate::disk::listed::Listed;
use crate::disk::plain::parts_bytes;
use crate::disk::plan::Load;
use crate::disk::plan::{
    Disk, DiskError, FileId, Finished, Lane, Plan, PlanTag, Step, StepFailure,
};
use crate::disk::sim::direct::{DirectWrite, LateWrite, LockMode};
use crate::disk::sim::files::{IfMissing, Node, SimFiles};
use crate::disk::sim::random::Random;
use crate::units::{ByteCount, Timestamp, u64_of, usize_of};

/// The settings of a simulated disk, and the faults that it injects.
#[derive(Clone, Debug)]
pub struct SimOptions {
    /// The seed of all the disk's random choices.
    pub seed: u64,
    /// A directory that exists from the start, and survives every power cut.
    pub root: PathBuf,
    /// The space that the files may take, counted in whole pages of 4 KiB. A write beyond it fails
    /// with `ENOSPC`.
    pub quota: Option<ByteCount>,
    /// One write in this many is cut short and fails with `EIO`. With 0, none does.
    pub write_fails_one_in: u64,
    /// One sync in this many fails with `EIO`. With 0, none does.
    pub sync_fails_one_in: u64,
    /// Whether plans of different owners and lanes, and reads, overtake each other.
    pub reorders: bool,
    /// Whether a durable write is a write and a linked sync, between which a kill can fall.
    pub links_syncs: bool,
    /// The hook through which a test injects particular faults.
    pub faults: Option<FaultHook>,
}

impl Default for SimOptions {
    /// Returns the options of a disk without faults, whose root is `/`.
    fn default() -> SimOptions {
        SimOptions {
            seed: 0,
            root: PathBuf::from("/"),
            quota: None,
            write_fails_one_in: 0,
            sync_fails_one_in: 0,
            reorders: false,
            links_syncs: false,
            faults: None,
        }
    }
}

/// A disk in memory.
#[derive(Debug)]
pub struct SimDisk {
    options: SimOptions,
    random: Random,
    files: SimFiles,
    open_files: HashMap<FileId, Node>,
    /// The open files that are locked.
    locks: BTreeMap<FileId, LockMode>,
    /// The direct writes of killed processes that have not taken effect yet, oldest first.
    late_writes: Vec<LateWrite>,
    /// The durable writes that a kill has parted from their linked syncs.
    unflushed_writes: Vec<DirectWrite>,
    running: Vec<Running>,
    finished: VecDeque<Finished>,
    /// The number of steps that still run normally. The power fails during the step after them.
    steps_until_crash: Option<u64>,
    is_crashed: bool,
    steps_run: u64,
    now: Timestamp,
}

/// A submitted plan that has not finished.
#[derive(Debug)]
struct Running {
    plan: Plan,
    next_step: usize,
    /// Whether the next step is a sync that the fault hook stalls.
    is_stalled: bool,
}

impl Running {
    fn is_record(&self) -> bool {
        matches!(self.plan.steps[..], [Step::WriteDurable { .. }])
    }
}

impl SimDisk {
    /// Creates a disk on which only the root directory exists.
    pub fn new(options: SimOptions) -> SimDisk {
        let files = SimFiles::new(&options.root);
        SimDisk::with_files(files, options)
    }

    fn with_files(files: SimFiles, options: SimOptions) -> SimDisk {
        SimDisk {
            random: Random::new(options.seed),
            options,
            files,
            open_files: HashMap::new(),
            locks: BTreeMap::new(),
            late_writes: Vec::new(),
            unflushed_writes: Vec::new(),
            running: Vec::new(),
            finished: VecDeque::new(),
            steps_until_crash: None,
            is_crashed: false,
            steps_run: 0,
            now: Timestamp(0),
        }
    }

    /// Sets the modification time that later changes give to their files.
    pub fn set_now(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// Sets the bytes that the files may take.
    pub fn set_quota(&mut self, quota: Option<ByteCount>) {
        self.options.quota = quota;
    }

    /// Makes the power fail after `steps` more steps, during the step that follows them. From then
    /// on every step fails; see [`SimDisk::is_crashed`].
    pub fn crash_after_steps(&mut self, steps: u64) {
        self.steps_until_crash = Some(steps);
    }

    /// Whether the power has failed. If so, the results of plans are meaningless, and the test has
    /// to restart the disk with [`SimDisk::crash`].
    pub fn is_crashed(&self) -> bool {
        self.is_crashed
    }

    /// The number of steps that have run. A test that crashes at every step counts up to it.
    pub fn steps_run(&self) -> u64 {
        self.steps_run
    }

    /// Cuts the power now, and restarts the disk. All synced changes survive, and a random part of
    /// the others. Plans in flight are gone. The faults that the options set remain.
    pub fn crash(mut self) -> SimDisk {
        let files = self.files.after_crash(&mut self.random);
        let seed = self.random.next();
        SimDisk::with_files(files, SimOptions { seed, ..self.options })
    }

    /// Restarts the disk as after a kill of the process, which loses nothing, synced or not. Direct
    /// writes that were in flight take effect later; see [`Step::Lock`].
    pub fn reopen(mut self) -> SimDisk {
        if !self.is_crashed {
            self.orphan_direct_writes();
            self.cancel_linked_syncs();
        }
        for DirectWrite { node, at, bytes } in self.unflushed_writes {
            self.files.write(node, at, &bytes, self.now.0);
        }
        let now = self.now;
        let late_writes = self.late_writes;
        SimDisk { now, late_writes, ..SimDisk::with_files(self.files, self.options) }
    }

    /// Returns the contents of all files below a directory, keyed by their relative paths.
    ///
    /// # Errors
    /// When there is no such directory.
    pub fn tree(&self, directory: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>, DiskError> {
        self.files.tree(directory)
    }

    /// Runs one step of one plan. Returns `false` if no plan can continue.
    fn advance(&mut self) -> bool {
        self.release_stalled();
        let eligible = self.eligible_plans();
        if eligible.is_empty() {
            return false;
        }
        let choice =
            if self.options.reorders { self.random.below(u64_of(eligible.len())) } else { 0 };
        self.advance_plan(eligible[usize_of(choice)]);
        true
    }

    fn release_stalled(&mut self) {
        let Some(faults) = &self.options.faults else { return };
        if faults.is_stalling() {
            return;
        }
        for running in self.running.iter_mut().filter(|running| running.is_stalled) {
            faults.sync_goes_on();
            running.is_stalled = false;
        }
    }

    /// The indexes in `running` of the plans whose next step may run now.
    fn eligible_plans(&self) -> Vec<usize> {
        (0..self.running.len()).filter(|index| self.is_eligible(*index)).collect()
    }

    /// Plans of one owner and lane run one at a time, in order. Only reads and the journal's
    /// records run in any order.
    fn is_eligible(&self, index: usize) -> bool {
        let PlanTag { owner, lane, .. } = self.running[index].plan.tag;
        let shares_lane =
            |other: &Running| other.plan.tag.owner == owner && other.plan.tag.lane == lane;
        let earlier_plans = &self.running[..index];
        let is_ordered = lane != Lane::Read && !self.running[index].is_record();
        let has_predecessor = is_ordered && earlier_plans.iter().any(shares_lane);
        !self.running[index].is_stalled && !has_predecessor
    }

    fn advance_plan(&mut self, index: usize) {
        if self.steps_until_crash == Some(0) && !self.is_crashed {
            // This step ends the process. The test decides afterwards whether that was a kill
            // (`reopen`) or a power cut (`crash`).
            self.orphan_direct_writes();
            self.cancel_linked_syncs();
        }
        let mut running = self.running.remove(index);
        let step_index = running.next_step;
        match self.run_step_if_powered(&mut running.plan.steps[step_index]) {
            Outcome::Stalled => {
                running.is_stalled = true;
                self.running.insert(index, running);
            }
            Outcome::Done if step_index + 1 < running.plan.steps.len() => {
                running.next_step += 1;
                self.running.insert(index, running);
            }
            Outcome::Done => self.finish(running.plan, Ok(())),
            Outcome::Failed { done, error } => {
                let failure =
                    errors::failure(step_index, &running.plan.steps[step_index], done, error);
                self.finish(running.plan, Err(failure));
            }
        }
    }

    fn finish(&mut self, plan: Plan, result: Result<(), StepFailure>) {
        self.finished.push_back(Finished { plan, result });
    }

    /// Runs a step, unless the power is off or fails during that step.
    fn run_step_if_powered(&mut self, step: &mut Step) -> Outcome {
        if self.is_crashed {
            return Outcome::failed(errors::input_output());
        }
        self.steps_run += 1;
        match &mut self.steps_until_crash {
            Some(0) => {
                self.is_crashed = true;
                self.tear_step(step);
                self.tear_records();
                return Outcome::failed(errors::input_output());
            }
            Some(left) => *left -= 1,
            None => {}
        }
        self.land_due_writes();
        self.run_step(step)
    }

    /// Lets the power fail during some of the other records in flight, too.
    fn tear_records(&mut self) {
        let plans = std::mem::take(&mut self.running);
        for running in &plans {
            if running.is_record() && !running.is_stalled && self.random.one_in(2) {
                self.tear_durable(&running.plan.steps[0]);
            }
        }
        self.running = plans;
    }

    /// Applies a random part of the step during which the power fails.
    fn tear_step(&mut self, step: &Step) {
        match step {
            Step::Write { .. } => {
                // A prefix of the write reaches the page cache, whose contents may survive.
                let bytes = self.random.below(u64::from(u16::MAX));
                self.write(step, bytes);
            }
            Step::WriteDirect { .. } => self.tear_direct(step),
            Step::WriteDurable { .. } => self.tear_durable(step),
            _ => {}
        }
    }

    fn run_step(&mut self, step: &mut Step) -> Outcome {
        match step {
            Step::Write { .. } => self.write_with_faults(step),
            Step::WriteDirect { .. } => self.write_direct_with_faults(step),
            Step::WriteDurable { .. } => self.write_durable_with_faults(step),
            Step::Sync { file } => self.sync_with_faults(*file),
            Step::Read { file, at, bytes } => Outcome::from(self.read(*file, at.0, bytes)),
            Step::Load { file, load } => Outcome::from(self.load(*file, load)),
            _ => Outcome::from(self.run_indivisible_step(step)),
        }
    }

    fn load(&self, file: FileId, load: &mut Load) -> Result<(), DiskError> {
        let mut at = load.at.0;
        for mut vector in load.buffers.vectors(0..load.length) {
            self.read(file, at, &mut vector)?;
            at += u64_of(vector.len());
        }
        Ok(())
    }

    fn read(&self, file: FileId, at: u64, bytes: &mut [u8]) -> Result<(), DiskError> {
        let node = self.node(file)?;
        if bytes.is_empty() {
            return Ok(());
        }
        let is_complete = self.files.read(node, at, bytes);
        if is_complete { Ok(()) } else { Err(DiskError::UnexpectedEnd) }
    }

    /// Runs a step that happens as a whole or not at all.
    fn run_indivisible_step(&mut self, step: &Step) -> Result<(), DiskError> {
        match step {
            Step::CreateDirectory { place } => self.files.create_directory(place),
            Step::Create { file, place }
            | Step::Open { file, place }
            | Step::OpenDirect { file, place } => {
                assert!(!self.open_files.contains_key(file), "a file's number is given once");
                let if_missing = match step {
                    Step::Create { .. } => IfMissing::Create,
                    _ => IfMissing::Fail,
                };
                let node = self.files.open(place, if_missing)?;
                self.open_files.insert(*file, node);
                Ok(())
            }
            Step::Allocate { file, length } | Step::Truncate { file, length } => {
                let node = self.node(*file)?;
                let old_length = self.files.length(node);
                let is_allowed = match step {
                    Step::Allocate { .. } => old_length <= length.0,
                    _ => length.0 <= old_length,
                };
                assert!(is_allowed, "Allocate never cuts and Truncate never extends: {step:?}");
                self.files.resize(node, length.0, self.now.0);
                Ok(())
            }
            Step::Forget { file, .. } => {
                self.files.forget(self.node(*file)?);
                Ok(())
            }
            Step::SetModified { place, modified_ms } => {
                self.files.set_modified(place, *modified_ms)
            }
            Step::Rename { from, to } => match self.files.rename(from, to) {
                Err(DiskError::NotFound) if errors::deletes_side_file(step) => Ok(()),
                result => result,
            },
            Step::Remove { place } => self.files.remove(place),
            Step::RemoveDirectory { place } => self.files.remove_directory(place),
            Step::SyncDirectory { directory } => self.files.sync_directory(directory),
            Step::Lock { file, is_exclusive: true } => self.lock(*file, LockMode::Exclusive),
            Step::Lock { file, is_exclusive: false } => self.lock(*file, LockMode::Shared),
            Step::Close { file } => {
                self.locks.remove(file);
                self.open_files.remove(file).ok_or_else(errors::not_open)?;
                Ok(())
            }
            Step::Write { .. }
            | Step::WriteDirect { .. }
            | Step::WriteDurable { .. }
            | Step::Read { .. }
            | Step::Load { .. }
            | Step::Sync { .. } => {
                unreachable!("these have functions of their own")
            }
        }
    }

    fn node(&self, file: FileId) -> Result<Node, DiskError> {
        self.open_files.get(&file).copied().ok_or_else(errors::not_open)
    }

    /// Asks the fault hook about the write that is about to run.
    fn next_write_fault(&self) -> WriteFault {
        self.options.faults.as_ref().map_or(WriteFault::None, FaultHook::before_write)
    }

    /// Runs a buffered write, with the faults that are set to happen to it.
    fn write_with_faults(&mut self, step: &Step) -> Outcome {
        if let WriteFault::Short { bytes, errno } = self.next_write_fault() {
            return self.write_then_fail(step, bytes, errors::classify(errno));
        }
        if self.random.one_in(self.options.write_fails_one_in) {
            let Step::Write { parts, .. } = step else { unreachable!("a write") };
            let bytes = self.random.below(parts_bytes(parts).max(1));
            return self.write_then_fail(step, bytes, errors::input_output());
        }
        self.write(step, u64::MAX)
    }

    /// Writes the first `bytes` bytes, then fails.
    fn write_then_fail(&mut self, step: &Step, bytes: u64, error: DiskError) -> Outcome {
        let Step::Write { parts, .. } = step else { unreachable!("a write") };
        match self.write(step, bytes) {
            Outcome::Done => Outcome::Failed { done: bytes.min(parts_bytes(parts)), error },
            other => other,
        }
    }

    /// Writes the first `bytes_max` bytes, as far as the quota allows.
    fn write(&mut self, step: &Step, bytes_max: u64) -> Outcome {
        let Step::Write { file, at, parts } = step else { unreachable!("a write") };
        let node = match self.node(*file) {
            Ok(node) => node,
            Err(error) => return Outcome::failed(error),
        };
        let mut bytes = parts.concat();
        bytes.truncate(usize::try_from(bytes_max).unwrap_or(usize::MAX));
        let allowed_bytes = self.bytes_within_quota(node, at.0, bytes.len());
        if !bytes.is_empty() {
            self.files.write(node, at.0, &bytes[..allowed_bytes], self.now.0);
        }
        if allowed_bytes < bytes.len() {
            return Outcome::Failed { done: u64_of(allowed_bytes), error: DiskError::NoSpace };
        }
        Outcome::Done
    }

    /// The number of bytes that a write of `length` bytes gets done before the quota is used up.
    fn bytes_within_quota(&self, node: Node, at: u64, length: usize) -> usize {
        let Some(quota) = self.options.quota else { return length };
        let free_bytes = quota.0.saturating_sub(self.files.allocated());
        length.min(usize_of(self.files.bytes_that_fit(node, at, free_bytes)))
    }
}

/// The outcome of one step.
enum Outcome {
    Done,
    /// The fault hook stalls the step, which is a sync.
    Stalled,
    /// The step has failed after it had written `done` bytes.
    Failed {
        done: u64,
        error: DiskError,
    },
}

impl From<Result<(), DiskError>> for Outcome {
    fn from(result: Result<(), DiskError>) -> Outcome {
        match result {
            Ok(()) => Outcome::Done,
            Err(error) => Outcome::failed(error),
        }
    }
}

impl Outcome {
    fn failed(error: DiskError) -> Outcome {
        Outcome::Failed { done: 0, error }
    }
}

impl Disk for SimDisk {
    fn submit(&mut self, plan: Plan) {
        assert!(!plan.steps.is_empty(), "a plan has at least one step");
        self.running.push(Running { plan, next_step: 0, is_stalled: false });
    }

    /// Does nothing: steps run in [`Disk::reap`].
    fn enter(&mut self) {}

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        // A disk that reorders runs only a few steps, unless the caller waits. A plan whose sync is
        // stalled never finishes here, so the result can be `None` although a plan is in flight.
        let steps_max =
            if self.options.reorders && !wait { self.random.below(8) } else { u64::MAX };
        for _ in 0..steps_max {
            if !self.finished.is_empty() {
                break;
            }
            let has_advanced = self.advance();
            if !has_advanced {
                break;
            }
        }
        self.finished.pop_front()
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        if self.is_crashed { Err(errors::input_output()) } else { self.files.list(directory) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;

    use super::*;
    use crate::disk::plan::Place;
    use crate::units::Position;

    const FILE: FileId = FileId { owner: 1, number: 7 };

    fn place(name: &str) -> Place {
        Place { directory: Arc::from(Path::new("/data")), name: name.into() }
    }

    fn plan(owner: u32, steps: Vec<Step>) -> Plan {
        Plan { tag: PlanTag { owner, lane: Lane::Append, number: 0 }, steps: steps.into() }
    }

    fn write(at: u64, bytes: Vec<u8>) -> Step {
        Step::Write {
            file: FILE,
            at: Position(at),
            parts: [Bytes::from(bytes)].into_iter().collect(),
        }
    }

    fn disk(seed: u64) -> SimDisk {
        let root = PathBuf::from("/data");
        SimDisk::new(SimOptions { seed, root, ..SimOptions::default() })
    }

    fn names(disk: &SimDisk) -> Vec<PathBuf> {
        disk.tree(Path::new("/data")).expect("the root").into_keys().collect()
    }

    fn sync_names() -> Step {
        Step::SyncDirectory { directory: Arc::from(Path::new("/data")) }
    }

    #[test]
    fn a_name_survives_for_sure_only_when_its_directory_was_synced() {
        let survives = |synced: bool| {
            (0..64).filter(move |seed| {
                let mut disk = disk(*seed);
                let mut steps =
                    vec![Step::Create { file: FILE, place: place("f") }, Step::Sync { file: FILE }];
                if synced {
                    steps.push(sync_names());
                }
                assert_eq!(disk.run(plan(1, steps)).result, Ok(()));
                !names(&disk.crash()).is_empty()
            })
        };
        assert_eq!(survives(true).count(), 64);
        let without = survives(false).count();
        assert!(0 < without && without < 64, "{without} of 64");
    }

    #[test]
    fn a_rename_is_never_half_done() {
        let mut kept = [0, 0];
        for seed in 0..64 {
            let mut disk = disk(seed);
            let create = Step::Create { file: FILE, place: place("a") };
            assert_eq!(disk.run(plan(1, vec![create, sync_names()])).result, Ok(()));
            let rename = Step::Rename { from: place("a"), to: place("b") };
            assert_eq!(disk.run(plan(1, vec![rename])).result, Ok(()));
            let names = names(&disk.crash());
            assert_eq!(names.len(), 1);
            kept[usize::from(names[0] == Path::new("b"))] += 1;
        }
        assert!(kept.iter().all(|count| 0 < *count), "{kept:?}");
    }

    #[test]
    fn what_was_synced_survives_and_what_was_not_tears_at_sectors() {
        let mut outcomes = std::collections::BTreeSet::new();
        for seed in 0..64 {
            let mut disk = disk(seed);
            let synced = vec![
                Step::Create { file: FILE, place: place("f") },
                write(0, vec![1; 1024]),
                Step::Sync { file: FILE },
                sync_names(),
                write(1024, vec![2; 1024]),
            ];
            assert_eq!(disk.run(plan(1, synced)).result, Ok(()));
            let tree = disk.crash().tree(Path::new("/data")).expect("the root");
            let bytes = &tree[Path::new("f")];
            assert_eq!(bytes[..1024], [1; 1024], "synced bytes stay");
            for sector in bytes[1024..].chunks(512) {
                assert!(sector.iter().all(|byte| *byte == sector[0]), "sectors are whole");
            }
            let second = bytes.get(1024).copied();
            outcomes.insert((bytes.len(), second, bytes.get(1536).copied()));
        }
        assert!(outcomes.contains(&(1024, None, None)), "lost: {outcomes:?}");
        assert!(outcomes.contains(&(2048, Some(2), Some(2))), "kept: {outcomes:?}");
        assert!(outcomes.contains(&(2048, Some(0), Some(2))), "reordered: {outcomes:?}");
    }

    #[test]
    fn a_write_takes_the_earlier_writes_of_its_sector_along() {
        let outcome = |seed| {
            let mut disk = disk(seed);
            let made = Step::Create { file: FILE, place: place("f") };
            let steps = vec![made, sync_names(), write(0, vec![1; 100]), write(100, vec![2; 100])];
            assert_eq!(disk.run(plan(1, steps)).result, Ok(()));
            let tree = disk.crash().tree(Path::new("/data")).expect("the root");
            [0, 100].map(|at| tree[Path::new("f")].get(at).copied().unwrap_or(0))
        };
        let outcomes: std::collections::BTreeSet<[u8; 2]> = (0..256).map(outcome).collect();
        assert_eq!(outcomes, [[0, 0], [1, 0], [1, 2]].into());
    }

    #[test]
    fn after_a_failed_sync_no_later_one_helps() {
        let lost = (0..64).filter(|seed| {
            let mut disk = disk(*seed);
            let hook = FaultHook::new();
            disk.options.faults = Some(hook.clone());
            let made = vec![Step::Create { file: FILE, place: place("f") }, sync_names()];
            assert_eq!(disk.run(plan(1, made)).result, Ok(()));
            hook.fail_sync(1, 5);
            let failed = disk.run(plan(1, vec![write(0, vec![7; 512]), Step::Sync { file: FILE }]));
            let failure = StepFailure { step: 1, partial: true, error: DiskError::Io(5) };
            assert_eq!(failed.result, Err(failure));
            assert_eq!(disk.run(plan(1, vec![Step::Sync { file: FILE }])).result, Ok(()));
            let seen = &disk.tree(Path::new("/data")).expect("the root")[Path::new("f")];
            assert_eq!(seen.len(), 512, "reads see it");
            assert_eq!(
                disk.run(plan(1, vec![Step::Forget { file: FILE, from: Position(0) }])).result,
                Ok(())
            );
            let shown = disk.tree(Path::new("/data")).expect("the root").remove(Path::new("f"));
            let left = &disk.crash().tree(Path::new("/data")).expect("the root")[Path::new("f")];
            let (kept, rest) = shown.as_deref().expect("it is there").split_at(left.len());
            assert_eq!(kept, left, "forgotten, it shows what the device has");
            assert!(rest.iter().all(|byte| *byte == 0) && kept.len() + rest.len() == 512);
            left.iter().all(|byte| *byte == 0)
        });
        let lost = lost.count();
        assert!(0 < lost && lost < 64, "{lost} of 64");
    }

    #[test]
    fn a_full_disk_takes_a_part_and_says_so() {
        let mut disk = disk(0);
        disk.set_quota(Some(ByteCount(8192)));
        let steps = vec![
            Step::Create { file: FILE, place: place("f") },
            write(100, vec![1; 8192]),
            Step::Sync { file: FILE },
        ];
        let failure = StepFailure { step: 1, partial: true, error: DiskError::NoSpace };
        assert_eq!(disk.run(plan(1, steps)).result, Err(failure));
    }

    #[test]
    fn the_power_fails_at_the_step_that_was_set() {
        let mut disk = disk(3);
        disk.crash_after_steps(2);
        let steps = vec![
            Step::Create { file: FILE, place: place("f") },
            sync_names(),
            write(0, vec![1; 100]),
            write(100, vec![1; 100]),
        ];
        let finished = disk.run(plan(1, steps));
        assert_eq!(finished.result.expect_err("power is off").step, 2);
        assert!(disk.is_crashed());
        let mut disk = disk.crash();
        assert!(!disk.is_crashed());
        assert_eq!(
            disk.run(plan(1, vec![Step::Open { file: FILE, place: place("f") }])).result,
            Ok(())
        );
    }

    #[test]
    fn plans_of_different_owners_overtake_each_other_and_lanes_keep_their_order() {
        let mut orders = std::collections::BTreeSet::new();
        for seed in 0..32 {
            let options = SimOptions { seed, reorders: true, ..SimOptions::default() };
            let mut disk = SimDisk::new(options);
            for (owner, name) in [(1, "a"), (2, "b"), (1, "c")] {
                let directory = Arc::from(Path::new("/"));
                let place = Place { directory, name: name.into() };
                disk.submit(plan(
                    owner,
                    vec![
                        Step::CreateDirectory { place },
                        Step::Remove { place: self::place("absent") },
                    ],
                ));
            }
            let mut order = Vec::new();
            while let Some(finished) = disk.reap(true) {
                assert_eq!(finished.result, Ok(()));
                let Step::CreateDirectory { place } = &finished.plan.steps[0] else { panic!() };
                order.push(place.name.to_string());
            }
            let position = |name: &str| order.iter().position(|finished| finished == name);
            assert!(position("a") < position("c"), "one lane keeps its order");
            orders.insert(order);
        }
        assert_eq!(orders.len(), 3, "b goes anywhere: {orders:?}");
    }
}
