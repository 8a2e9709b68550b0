//! Tracks which files are open on the inner disk, which are *parked* (closed there until a step
//! needs them), and the names by which they can be reopened.
//!
//! The file to park is chosen with the clock algorithm, also called second chance.
//!
//! A file that has lost its name is *unlinked*. It can't be reopened, so the clock passes over it.
//! But a stalled response keeps such a file for as long as its client likes. So while there are too
//! many unlinked files, the oldest of them is parked first, and its steps fail from then on.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::disk::plain::path_of;
use crate::disk::plan::Steps;
use crate::disk::{DiskError, FileId, Place, Step, StepFailure};

pub(super) type FileIds = SmallVec<FileId, 8>;

/// The lower bound for range queries on [`Table::names`].
const SMALLEST_ID: FileId = FileId { owner: 0, number: 0 };

/// When room is short, one in this many of the inner disk's files may be unlinked.
const FILES_PER_UNLINKED: usize = 4;

/// The reason why a step can't be submitted to the inner disk now.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
    /// The step closes a parked file, so the inner disk has nothing to do.
    AlreadyClosed(FileId),
    /// The step fails with this error, without reaching the inner disk.
    Failed(DiskError),
    /// The step's file is being parked or reopened.
    InTransition(FileId),
    /// The step's file has to be reopened, and there is room for it.
    Parked(FileId),
    /// Another file has to be parked first.
    NoRoom,
}

/// The leading steps of a plan that can be submitted to the inner disk now.
pub(super) struct Admission {
    pub step_count: usize,
    /// The files that stay open for these steps until [`Table::complete`].
    pub acquired_files: FileIds,
}

#[derive(Debug)]
pub(super) struct Table {
    files: FxHashMap<FileId, File>,
    /// The files that can be reopened, ordered by their names.
    names: BTreeSet<(Place, FileId)>,
    /// The queue of open files, by [`File::clock_key`]. The first is the next candidate for
    /// parking.
    clock: BTreeMap<u64, FileId>,
    last_clock_key: u64,
    /// The open files that are unlinked, in the order in which they lost their names.
    unlinked: VecDeque<FileId>,
    unlinked_max: usize,
    /// The number of further files that the inner disk can open. Files that are about to be opened
    /// are already subtracted.
    room: usize,
}

#[derive(Debug, Default)]
struct File {
    /// The file's name. It is `None` if the file can't be reopened, because it is open for direct
    /// I/O, is locked, or has lost its name.
    place: Option<Place>,
    state: State,
    clock_key: u64,
    /// The number of users that need the file open. A user is a group of admitted steps, or a call
    /// of `Reopening::acquire`.
    users: u32,
    /// Whether users have overlapped. If so, one user's sync may have missed another's write.
    is_shared: bool,
    /// Whether the file was used since it was last a candidate for parking.
    was_used: bool,
    /// Whether the file had users when it became the candidate for parking. It then stays out of
    /// the clock until its last user is gone.
    is_out_of_clock: bool,
    is_dirty: bool,
    /// The error of an attempt to park the file. The owner's syncs report it.
    parking_error: Option<DiskError>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    Open,
    /// The file is being parked or reopened.
    InTransition,
    Parked,
    /// The owner has closed the file. It takes room until its last user is gone.
    Closed,
}

impl Table {
    pub fn new(room: usize) -> Table {
        Table {
            files: FxHashMap::default(),
            names: BTreeSet::new(),
            clock: BTreeMap::new(),
            last_clock_key: 0,
            unlinked: VecDeque::new(),
            unlinked_max: room / FILES_PER_UNLINKED,
            room,
        }
    }

    /// Returns the reason why a step can't be submitted now, if there is one.
    pub fn obstacle(&self, step: &Step) -> Option<Obstacle> {
        if opens_file(step) {
            return (self.room == 0).then_some(Obstacle::NoRoom);
        }
        self.files_needed_by(step).into_iter().find_map(|id| self.obstacle_of_file(id, step))
    }

    fn obstacle_of_file(&self, id: FileId, step: &Step) -> Option<Obstacle> {
        // An unknown file is no obstacle: the inner disk reports the error.
        let file = self.files.get(&id)?;
        if let Some(error) = file.parking_error
            && matches!(step, Step::Sync { .. })
        {
            return Some(Obstacle::Failed(error));
        }
        let obstacle = match file.state {
            State::Open | State::Closed => return None,
            State::InTransition => Obstacle::InTransition(id),
            State::Parked if matches!(step, Step::Close { .. }) => Obstacle::AlreadyClosed(id),
            State::Parked if file.place.is_none() => Obstacle::Failed(DiskError::NotFound),
            State::Parked if self.room == 0 => Obstacle::NoRoom,
            State::Parked => Obstacle::Parked(id),
        };
        Some(obstacle)
    }

    /// Admits the steps before the first obstacle. It takes room for the files that they open, and
    /// acquires the files that they need.
    pub fn admit<'a>(&mut self, steps: impl IntoIterator<Item = &'a Step>) -> Admission {
        let mut step_count = 0;
        let mut files = FileIds::new();
        for step in steps {
            if self.obstacle(step).is_some() {
                break;
            }
            if opens_file(step) {
                self.room -= 1;
            }
            files.extend(self.files_needed_by(step));
            step_count += 1;
        }
        files.sort_unstable();
        files.dedup();

        let mut acquired_files = FileIds::new();
        for id in files {
            // A file that these steps are yet to open can't be acquired.
            let is_acquired = self.acquire(id);
            if is_acquired {
                acquired_files.push(id);
            }
        }
        Admission { step_count, acquired_files }
    }

    /// Records the effects of admitted steps, and releases the files that were acquired for them.
    pub fn complete(
        &mut self,
        steps: &[Step],
        result: Result<(), StepFailure>,
        acquired_files: &[FileId],
    ) {
        let success_count = match result {
            Ok(()) => steps.len(),
            Err(failure) => failure.step,
        };
        for (index, step) in steps.iter().enumerate() {
            if let Step::Write { file: id, .. } | Step::WriteDirect { file: id, .. } = step {
                // Even a failed write may have left dirty pages. A change of length leaves none.
                if let Some(file) = self.files.get_mut(id) {
                    file.is_dirty = true;
                }
            } else if index < success_count {
                self.record_success(step);
            } else if opens_file(step) {
                // The file was not opened, so the room that `admit` took is free again.
                self.room += 1;
            }
        }
        for &id in acquired_files {
            self.release(id);
        }
    }

    fn record_success(&mut self, step: &Step) {
        match step {
            Step::Create { file, place } | Step::Open { file, place } => {
                self.add(*file, Some(place.clone()));
            }
            Step::OpenDirect { file, .. } => self.add(*file, None),
            // A file without a name is never parked. Parking would close it, and so free the lock.
            Step::Lock { file, .. } if self.files.contains_key(file) => self.set_place(*file, None),
            Step::Sync { file: id } => {
                if let Some(file) = self.files.get_mut(id)
                    && !file.is_shared
                {
                    file.is_dirty = false;
                }
            }
            Step::Close { file } => self.record_close(*file),
            Step::Rename { from, to } if from != to => self.record_rename(from, to),
            Step::Remove { place } => self.record_unlink(place),
            _ => {}
        }
    }

    /// Marks a file as closed. The file is removed when its last user releases it. This function
    /// briefly acquires the file itself, so a file without other users is removed at once.
    fn record_close(&mut self, id: FileId) {
        let is_acquired = self.acquire(id);
        if is_acquired {
            self.file_mut(id).state = State::Closed;
            self.release(id);
        }
    }

    fn record_rename(&mut self, from: &Place, to: &Place) {
        self.record_unlink(to);
        for id in self.files_at(from) {
            self.set_place(id, Some(to.clone()));
        }

        // If a directory was renamed, the files in it have moved too.
        let old_directory = Arc::<Path>::from(path_of(from));
        let new_directory = Arc::<Path>::from(path_of(to));
        let first_place = Place { directory: old_directory.clone(), name: "".into() };
        let moved_files: Vec<(Place, FileId)> = self
            .names
            .range((first_place, SMALLEST_ID)..)
            .take_while(|(place, _)| place.directory == old_directory)
            .cloned()
            .collect();
        for (old_place, id) in moved_files {
            let new_place = Place { directory: new_directory.clone(), name: old_place.name };
            self.set_place(id, Some(new_place));
        }
    }

    fn record_unlink(&mut self, place: &Place) {
        for id in self.files_at(place) {
            self.unlink(id);
        }
    }

    /// Takes a file's name away.
    fn unlink(&mut self, id: FileId) {
        let file = self.file_mut(id);
        if file.state == State::Open && file.place.is_some() {
            self.unlinked.push_back(id);
        }
        self.set_place(id, None);
    }

    /// Keeps a file from being parked. Returns `false` if it is not open on the inner disk.
    pub fn acquire(&mut self, id: FileId) -> bool {
        let Some(file) = self.files.get_mut(&id) else { return false };
        if file.state != State::Open {
            return false;
        }
        file.is_shared = 0 < file.users;
        file.was_used = true;
        file.users += 1;
        true
    }

    /// Ends a [`Table::acquire`].
    pub fn release(&mut self, id: FileId) {
        let file = self.file_mut(id);
        file.users -= 1;
        if 0 < file.users {
            return;
        }
        if file.state == State::Closed {
            self.remove(id);
            self.room += 1;
        } else if file.is_out_of_clock {
            file.is_out_of_clock = false;
            self.push_to_clock(id);
        }
    }

    /// Removes a file that its owner has closed.
    pub fn remove(&mut self, id: FileId) {
        self.set_place(id, None);
        let file = self.files.remove(&id).expect("only known files are named");
        self.clock.remove(&file.clock_key);
        self.unlinked.retain(|unlinked| *unlinked != id);
    }

    /// Implements [`Reopening::forget_name`](super::Reopening::forget_name).
    pub fn forget_name(&mut self, id: FileId) -> bool {
        let Some(file) = self.files.get(&id) else { return true };
        if file.state == State::InTransition {
            return false;
        }
        self.unlink(id);
        true
    }

    /// Chooses a file to park, to make room for `step`. Returns the file and the steps that park
    /// it, or `None` if no file can be parked now.
    pub fn begin_parking(&mut self, step: &Step) -> Option<(FileId, Steps)> {
        let needed_files = self.files_needed_by(step);
        let id = match self.take_excess_unlinked(&needed_files) {
            Some(id) => id,
            None => self.take_from_clock(&needed_files)?,
        };

        let file = self.file_mut(id);
        file.state = State::InTransition;
        let mut steps = Steps::new();
        if file.is_dirty {
            steps.push(Step::Sync { file: id });
        }
        steps.push(Step::Close { file: id });
        Some((id, steps))
    }

    /// If too many files are unlinked, chooses the oldest of them that nobody is using.
    fn take_excess_unlinked(&mut self, needed_files: &[FileId]) -> Option<FileId> {
        if self.unlinked.len() <= self.unlinked_max {
            return None;
        }
        let is_unused = |id: &FileId| self.files[id].users == 0 && !needed_files.contains(id);
        let index = self.unlinked.iter().position(is_unused)?;
        let id = self.unlinked.remove(index)?;
        self.clock.remove(&self.files[&id].clock_key);
        Some(id)
    }

    /// Chooses a file that has a name and was not used recently.
    fn take_from_clock(&mut self, needed_files: &[FileId]) -> Option<FileId> {
        // The clock goes round twice, because the first round only clears a file's `was_used`.
        for _ in 0..2 * self.clock.len() {
            let (_, id) = self.clock.pop_first()?;
            let file = self.file_mut(id);
            if 0 < file.users {
                file.is_out_of_clock = true;
                continue;
            }
            let gets_second_chance = std::mem::take(&mut file.was_used);
            let can_be_parked = file.place.is_some() && !needed_files.contains(&id);
            if gets_second_chance || !can_be_parked {
                self.push_to_clock(id);
                continue;
            }
            return Some(id);
        }
        None
    }

    /// Records the result of the steps from [`Table::begin_parking`].
    pub fn complete_parking(&mut self, id: FileId, result: Result<(), StepFailure>) {
        let file = self.file_mut(id);
        let was_dirty = std::mem::take(&mut file.is_dirty);
        match result {
            Ok(()) => {
                file.state = State::Parked;
                self.room += 1;
            }
            Err(failure) => {
                file.state = State::Open;
                file.parking_error = Some(failure.error);
                // A dirty file becomes a candidate again. A clean file does not: it had no sync, so
                // the step that failed was its close.
                if was_dirty {
                    self.push_to_clock(id);
                }
            }
        }
    }

    /// Takes room for a parked file, and returns the steps that reopen it.
    pub fn begin_reopening(&mut self, id: FileId) -> Steps {
        self.room -= 1;
        let file = self.file_mut(id);
        file.state = State::InTransition;
        let place = file.place.clone().expect("the step of a file without a name fails");
        [Step::Open { file: id, place }].into()
    }

    /// Records the result of the steps from [`Table::begin_reopening`].
    pub fn complete_reopening(&mut self, id: FileId, result: Result<(), StepFailure>) {
        if result.is_ok() {
            self.file_mut(id).state = State::Open;
            self.push_to_clock(id);
        } else {
            self.file_mut(id).state = State::Parked;
            self.room += 1;
        }
    }

    pub fn needs_several_files(&self, step: &Step) -> bool {
        1 < self.files_needed_by(step).len()
    }

    /// The files that have to be open while a step runs.
    ///
    /// They include the files whose names the step changes. If such a file were reopened during or
    /// after the step, its old name would lead to another file, or to none.
    fn files_needed_by(&self, step: &Step) -> FileIds {
        match step {
            Step::Allocate { file, .. }
            | Step::Write { file, .. }
            | Step::WriteDirect { file, .. }
            | Step::WriteDurable { file, .. }
            | Step::Read { file, .. }
            | Step::Load { file, .. }
            | Step::Truncate { file, .. }
            | Step::Sync { file }
            | Step::Forget { file, .. }
            | Step::Lock { file, .. }
            | Step::Close { file } => FileIds::from(&[*file]),
            Step::Rename { from, to } => {
                let mut files = self.files_at(from);
                files.extend(self.files_at(to));
                files
            }
            Step::Remove { place } => self.files_at(place),
            Step::Create { .. }
            | Step::Open { .. }
            | Step::OpenDirect { .. }
            | Step::SetModified { .. }
            | Step::CreateDirectory { .. }
            | Step::RemoveDirectory { .. }
            | Step::SyncDirectory { .. } => FileIds::new(),
        }
    }

    /// The files that have this name. There are several if it was opened more than once.
    fn files_at(&self, place: &Place) -> FileIds {
        self.names
            .range((place.clone(), SMALLEST_ID)..)
            .take_while(|(other_place, _)| other_place == place)
            .map(|(_, id)| *id)
            .collect()
    }

    fn add(&mut self, id: FileId, place: Option<Place>) {
        let previous = self.files.insert(id, File::default());
        assert!(previous.is_none(), "a file's number is given once");
        self.set_place(id, place);
        self.push_to_clock(id);
    }

    /// Sets the name by which a file is reopened, and keeps [`Table::names`] up to date.
    fn set_place(&mut self, id: FileId, place: Option<Place>) {
        let old_place = std::mem::replace(&mut self.file_mut(id).place, place.clone());
        if let Some(old_place) = old_place {
            self.names.remove(&(old_place, id));
        }
        if let Some(place) = place {
            self.names.insert((place, id));
        }
    }

    /// Makes a file the last candidate for parking.
    fn push_to_clock(&mut self, id: FileId) {
        self.last_clock_key += 1;
        self.file_mut(id).clock_key = self.last_clock_key;
        self.clock.insert(self.last_clock_key, id);
    }

    fn file_mut(&mut self, id: FileId) -> &mut File {
        self.files.get_mut(&id).expect("only known files are named")
    }
}

fn opens_file(step: &Step) -> bool {
    matches!(step, Step::Create { .. } | Step::Open { .. } | Step::OpenDirect { .. })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// At a stop every log has a plan in flight, and thousands more ask for room.
    #[test]
    fn files_in_use_are_not_looked_at_again_until_they_are_free() {
        let id = |number| FileId { owner: 0, number };
        let place = Place { directory: Path::new("").into(), name: "".into() };
        let mut table = Table::new(0);
        for number in 0..100 {
            table.add(id(number), Some(place.clone()));
            assert!(table.acquire(id(number)));
        }
        let step = Step::Open { file: id(100), place };
        assert!(table.begin_parking(&step).is_none());
        assert_eq!(table.clock.len(), 0);
        table.release(id(42));
        assert_eq!(table.begin_parking(&step).map(|(file, _)| file), Some(id(42)));
    }
}
