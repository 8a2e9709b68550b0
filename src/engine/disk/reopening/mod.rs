//! Offers any number of open files on top of a disk that can hold only a limited number.
//!
//! While the inner disk has room for more files, a plan passes through whole. Beyond that, a file
//! that was not used recently is *parked*: it is closed on the inner disk, but stays open as far as
//! its owner can tell. It is reopened by name when a step needs it. A plan then runs in *pieces*,
//! each of which has as many steps as can run with the files that are open.
//!
//! A file that was written is synced before it is parked, because the kernel may forget a failed
//! writeback of a file that nobody has open. If that sync fails, the owner's next sync reports the
//! error.

mod table;

use std::collections::VecDeque;
use std::path::Path;

use rustc_hash::FxHashMap;

use crate::disk::plan::Steps;
use crate::disk::{
    Disk, DiskError, FileId, Finished, Listed, Plan, PlanTag, Step, StepFailure, errors,
};
use crate::units::{ByteCount, Position, u64_of, usize_of};
use table::{Admission, FileIds, Obstacle, Table};

/// [`Reopening::acquire`] may keep one in this many of the inner disk's files open. The limit
/// exists because an acquisition, unlike a plan, may last for ever.
const FILES_PER_ACQUISITION: usize = 4;

/// A [`Disk`] that wraps another one, and limits the number of files that are open there.
#[derive(Debug)]
pub struct Reopening<D> {
    inner: D,
    table: Table,
    /// The plans that have a piece in flight. A piece's tag carries its index in this vector.
    running: Vec<Option<Running>>,
    /// The indexes of the entries of `running` that are `None`.
    free_indexes: Vec<usize>,
    /// The plans that wait until some file can be parked, oldest first.
    waiting_for_room: VecDeque<Job>,
    /// The plans that wait for a file which is being parked or reopened for another plan.
    waiting_for_file: FxHashMap<FileId, Vec<Job>>,
    finished: VecDeque<Finished>,
    /// The number of further acquisitions that [`Reopening::acquire`] may grant.
    acquisitions_left: usize,
    /// Whether a piece was submitted in this round of [`Disk::reap`].
    has_submitted: bool,
    /// The index of the piece that parks or reopens a file for a step that needs several. Only one
    /// such step is prepared at a time, or two could park each other's files for ever.
    gathering: Option<usize>,
}

/// A submitted plan that has not finished.
///
/// The steps that are in flight are in neither list. So for a plan that passes through whole, both
/// lists are empty and cost no allocation.
#[derive(Debug)]
struct Job {
    tag: PlanTag,
    done: Vec<Step>,
    remaining: VecDeque<Step>,
}

/// A plan, and its piece that is in flight.
#[derive(Debug)]
struct Running {
    job: Job,
    piece: Piece,
}

/// The work that the inner disk does on behalf of a plan.
#[derive(Debug)]
enum Piece {
    /// It runs some of the plan's steps. The files that they need must not be parked meanwhile.
    Steps { acquired_files: FileIds },
    /// It parks a file to make room for the plan's next step.
    Park(FileId),
    /// It reopens a file that the plan's next step needs.
    Reopen(FileId),
}

impl<D: Disk> Reopening<D> {
    /// Wraps a disk, which must have no open files yet and be able to hold `files_max` of them.
    pub fn new(inner: D, files_max: usize) -> Reopening<D> {
        Reopening {
            inner,
            table: Table::new(files_max),
            running: Vec::new(),
            free_indexes: Vec::new(),
            waiting_for_room: VecDeque::new(),
            waiting_for_file: FxHashMap::default(),
            finished: VecDeque::new(),
            acquisitions_left: files_max / FILES_PER_ACQUISITION,
            has_submitted: false,
            gathering: None,
        }
    }

    /// The inner disk, for work other than plans. A parked file is not open there.
    pub fn below(&mut self) -> &mut D {
        &mut self.inner
    }

    /// Keeps a file open on the inner disk until [`Reopening::release`]. Returns `false` if the
    /// file is parked, or too many files are acquired.
    pub fn acquire(&mut self, file: FileId) -> bool {
        if self.acquisitions_left == 0 {
            return false;
        }
        let is_acquired = self.table.acquire(file);
        if is_acquired {
            self.acquisitions_left -= 1;
        }
        is_acquired
    }

    /// Ends a [`Reopening::acquire`].
    pub fn release(&mut self, file: FileId) {
        self.acquisitions_left += 1;
        self.table.release(file);
    }

    /// Prevents a file from being reopened by name, because another disk may give that name to
    /// another file. Like a removed file, it is parked from now on only if too many files have lost
    /// their names. Once it is parked, its steps fail.
    ///
    /// Returns `false`, and does nothing, while the file is being parked or reopened.
    pub fn forget_name(&mut self, file: FileId) -> bool {
        self.table.forget_name(file)
    }

    /// Takes a plan as far as it can go now. Returns the plan if it has to wait for room.
    fn advance(&mut self, mut job: Job) -> Option<Job> {
        while let Some(step) = job.remaining.front() {
            match self.table.obstacle(step) {
                None => {
                    let Admission { step_count, acquired_files } = self.table.admit(&job.remaining);
                    let steps = job.remaining.drain(..step_count).collect();
                    self.start(job, Piece::Steps { acquired_files }, steps);
                }
                Some(Obstacle::AlreadyClosed(file)) => {
                    self.table.remove(file);
                    if let Some(close) = job.remaining.pop_front() {
                        job.done.push(close);
                    }
                    continue;
                }
                Some(Obstacle::Failed(error)) => self.fail(job, error),
                Some(Obstacle::InTransition(file)) => {
                    self.waiting_for_file.entry(file).or_default().push(job);
                }
                Some(Obstacle::Parked(_) | Obstacle::NoRoom)
                    if self.gathering.is_some() && self.table.needs_several_files(step) =>
                {
                    return Some(job);
                }
                Some(Obstacle::Parked(file)) => {
                    let steps = self.table.begin_reopening(file);
                    self.start(job, Piece::Reopen(file), steps);
                }
                Some(Obstacle::NoRoom) => match self.table.begin_parking(step) {
                    Some((file, steps)) => self.start(job, Piece::Park(file), steps),
                    // A file may become free for parking when a piece finishes.
                    None if self.has_piece_in_flight() => return Some(job),
                    None => self.fail(job, errors::table_full()),
                },
            }
            return None;
        }
        self.finish(job, Ok(()));
        None
    }

    fn has_piece_in_flight(&self) -> bool {
        self.free_indexes.len() < self.running.len()
    }

    fn advance_or_wait(&mut self, job: Job) {
        if let Some(blocked_job) = self.advance(job) {
            self.waiting_for_room.push_back(blocked_job);
        }
    }

    /// A plan that has begun to make room waits ahead of the others, which would park its files.
    fn advance_or_wait_first(&mut self, job: Job) {
        if let Some(blocked_job) = self.advance(job) {
            self.waiting_for_room.push_front(blocked_job);
        }
    }

    /// Submits a piece to the inner disk.
    fn start(&mut self, job: Job, piece: Piece, steps: Steps) {
        let index = match self.free_indexes.pop() {
            Some(index) => index,
            None => {
                self.running.push(None);
                self.running.len() - 1
            }
        };
        if !matches!(piece, Piece::Steps { .. })
            && self.table.needs_several_files(&job.remaining[0])
        {
            self.gathering = Some(index);
        }
        let tag = PlanTag { number: u64_of(index), ..job.tag };
        self.inner.submit(Plan { tag, steps });
        self.running[index] = Some(Running { job, piece });
        self.has_submitted = true;
    }

    /// Handles a finished piece. The piece's plan continues before any other, so that no other plan
    /// takes the room that the piece has made.
    fn complete(&mut self, finished: Finished) {
        let index = usize_of(finished.plan.tag.number);
        let Running { job, piece } =
            self.running[index].take().expect("every piece was started here");
        self.free_indexes.push(index);
        self.gathering.take_if(|gathering| *gathering == index);
        let waiting_jobs = match piece {
            Piece::Steps { .. } => Vec::new(),
            Piece::Park(file) | Piece::Reopen(file) => {
                self.waiting_for_file.remove(&file).unwrap_or_default()
            }
        };

        match piece {
            Piece::Steps { acquired_files } => self.complete_steps(job, &acquired_files, finished),
            Piece::Park(file) => {
                self.table.complete_parking(file, finished.result);
                self.advance_or_wait_first(job);
            }
            Piece::Reopen(file) => {
                self.table.complete_reopening(file, finished.result);
                match finished.result {
                    Ok(()) => self.advance_or_wait_first(job),
                    Err(failure) => self.fail(job, failure.error),
                }
            }
        }

        for waiting_job in waiting_jobs {
            self.advance_or_wait(waiting_job);
        }
    }

    /// Handles a finished [`Piece::Steps`].
    fn complete_steps(&mut self, mut job: Job, acquired_files: &[FileId], mut finished: Finished) {
        self.table.complete(&finished.plan.steps, finished.result, acquired_files);

        let is_whole_plan = job.done.is_empty() && job.remaining.is_empty();
        if is_whole_plan {
            finished.plan.tag = job.tag;
            self.finished.push_back(finished);
            return;
        }

        let steps_before_piece = job.done.len();
        job.done.extend(finished.plan.steps);
        match finished.result {
            Ok(()) => self.advance_or_wait(job),
            Err(failure) => {
                let step = steps_before_piece + failure.step;
                self.finish(job, Err(StepFailure { step, ..failure }));
            }
        }
    }

    /// Advances the plans that wait for room, in order, until one of them still has to wait.
    fn advance_waiting(&mut self) {
        while let Some(job) = self.waiting_for_room.pop_front() {
            if let Some(blocked_job) = self.advance(job) {
                self.waiting_for_room.push_front(blocked_job);
                return;
            }
        }
    }

    /// Ends a plan with a failure of its next step.
    fn fail(&mut self, job: Job, error: DiskError) {
        let failure = errors::failure(job.done.len(), &job.remaining[0], 0, error);
        self.finish(job, Err(failure));
    }

    fn finish(&mut self, job: Job, result: Result<(), StepFailure>) {
        let steps = job.done.into_iter().chain(job.remaining).collect();
        self.finished.push_back(Finished { plan: Plan { tag: job.tag, steps }, result });
    }
}

impl<D: Disk> Disk for Reopening<D> {
    fn submit(&mut self, Plan { tag, mut steps }: Plan) {
        assert!(!steps.is_empty(), "a plan has at least one step");
        let Admission { step_count, acquired_files } = self.table.admit(&steps);
        let remaining = steps.drain(step_count..).collect();
        let job = Job { tag, done: Vec::new(), remaining };
        if step_count == 0 {
            self.advance_or_wait(job);
        } else {
            self.start(job, Piece::Steps { acquired_files }, steps);
        }
    }

    fn enter(&mut self) {
        self.inner.enter();
    }

    fn reap(&mut self, wait: bool) -> Option<Finished> {
        while self.finished.is_empty() {
            let piece = self.inner.reap(wait)?;
            self.has_submitted = false;
            self.complete(piece);
            self.advance_waiting();
            if self.has_submitted {
                self.inner.enter();
            }
        }
        self.finished.pop_front()
    }

    fn unregister_dropped(&mut self) {
        self.inner.unregister_dropped();
    }

    fn sample(
        &mut self,
        directory: &Path,
        places: &[(String, Position)],
        length: usize,
    ) -> Vec<Option<Box<[u8]>>> {
        self.inner.sample(directory, places, length)
    }

    fn list(&mut self, directory: &Path) -> Result<Vec<Listed>, DiskError> {
        self.inner.list(directory)
    }

    fn list_with(&mut self, directory: &Path, part: &str) -> Result<Vec<Listed>, DiskError> {
        self.inner.list_with(directory, part)
    }

    fn length(&mut self, directory: &Path, name: &str) -> Result<ByteCount, DiskError> {
        self.inner.length(directory, name)
    }
}
