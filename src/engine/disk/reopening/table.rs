//! Which files are open below, which are parked, and under which names they are found again.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use crate::disk::plain::path_of;
use crate::disk::plan::Steps;
use crate::disk::{DiskError, FileId, Place, Step, StepFailure};

pub(super) type FileIds = SmallVec<[FileId; 8]>;

const FIRST: FileId = FileId { owner: 0, number: 0 };

/// Why a step can't go below as it is.
#[derive(Clone, Copy, Debug)]
pub(super) enum Obstacle {
    /// It closes a file that is parked: nothing is to be done below.
    Closed(FileId),
    /// It fails without going below.
    Failed(DiskError),
    /// Its file is being parked or opened again.
    Moving(FileId),
    /// Its file has to be opened again, and there is room.
    Parked(FileId),
    /// Another file has to be parked first.
    Full,
}

#[derive(Debug)]
pub(super) struct Table {
    files: FxHashMap<FileId, File>,
    names: BTreeSet<(Place, FileId)>,
    /// Files that are open below, by [`File::turn`]: the first one is asked to go next.
    clock: BTreeMap<u64, FileId>,
    turns: u64,
    /// Files that may be opened below, beyond those that are or are about to be.
    room: usize,
}

#[derive(Debug, Default)]
struct File {
    /// `None` for one that can't be opened again: it is direct or locked, or its name is gone.
    place: Option<Place>,
    state: State,
    turn: u64,
    /// Pieces and holds that need it open.
    users: u32,
    /// Whether users have overlapped: then one's sync may have missed another's write.
    is_shared: bool,
    /// Whether it was used since the clock last came by.
    was_used: bool,
    /// Whether the clock found it in use, and goes without it until its last user is gone.
    is_passed_over: bool,
    is_dirty: bool,
    /// How the sync before its parking failed.
    failed: Option<DiskError>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum State {
    #[default]
    Open,
    Moving,
    Parked,
    /// Closed by its owner; it takes room until its last user is gone.
    Closed,
}

impl Table {
    pub fn new(room: usize) -> Table {
        let (files, names, clock) = Default::default();
        Table { files, names, clock, turns: 0, room }
    }

    /// `None` also for a file that isn't known: the disk below says what it thinks of that.
    pub fn obstacle(&self, step: &Step) -> Option<Obstacle> {
        if opens(step) {
            return (self.room == 0).then_some(Obstacle::Full);
        }
        self.needs(step).into_iter().find_map(|id| {
            let file = self.files.get(&id)?;
            match (file.state, step) {
                (_, Step::Sync { .. }) if file.failed.is_some() => {
                    file.failed.map(Obstacle::Failed)
                }
                (State::Open | State::Closed, _) => None,
                (State::Moving, _) => Some(Obstacle::Moving(id)),
                (State::Parked, Step::Close { .. }) => Some(Obstacle::Closed(id)),
                (State::Parked, _) if file.place.is_none() => {
                    Some(Obstacle::Failed(DiskError::NotFound))
                }
                (State::Parked, _) if self.room == 0 => Some(Obstacle::Full),
                (State::Parked, _) => Some(Obstacle::Parked(id)),
            }
        })
    }

    /// How many steps can go below now. Takes room for what they open, and holds their files.
    pub fn admit<'a>(&mut self, steps: impl IntoIterator<Item = &'a Step>) -> (usize, FileIds) {
        let mut count = 0;
        let mut files = FileIds::new();
        for step in steps {
            if self.obstacle(step).is_some() {
                break;
            }
            self.room -= usize::from(opens(step));
            files.extend(self.needs(step));
            count += 1;
        }
        files.sort_unstable();
        files.dedup();
        files.retain(|file| self.hold(*file));
        (count, files)
    }

    /// Takes in what admitted steps have done.
    pub fn complete(&mut self, steps: &[Step], result: Result<(), StepFailure>, held: &[FileId]) {
        let done = result.map_or_else(|failure| failure.step, |()| steps.len());
        for (number, step) in steps.iter().enumerate() {
            match step {
                // One that failed may have left dirty pages, too. A new length leaves none.
                Step::Write { file, .. } | Step::WriteDirect { file, .. } => {
                    self.files.entry(*file).and_modify(|it| it.is_dirty = true);
                }
                _ if done <= number => self.room += usize::from(opens(step)),
                Step::Create { file, place } | Step::Open { file, place } => {
                    self.add(*file, Some(place.clone()))
                }
                Step::OpenDirect { file, .. } => self.add(*file, None),
                // Parking would close it, and so free the lock.
                Step::Lock { file, .. } if self.files.contains_key(file) => self.name(*file, None),
                Step::Sync { file } => {
                    self.files.entry(*file).and_modify(|it| it.is_dirty &= it.is_shared);
                }
                Step::Close { file } if self.hold(*file) => {
                    self.file(*file).state = State::Closed;
                    self.release(*file);
                }
                Step::Rename { from, to } if from != to => self.renamed(from, to),
                Step::Remove { place } => self.unlinked(place),
                _ => {}
            }
        }
        held.iter().for_each(|file| self.release(*file));
    }

    /// Keeps a file from being parked; `false` when it is not open below.
    pub fn hold(&mut self, id: FileId) -> bool {
        let Some(file) = self.files.get_mut(&id).filter(|it| it.state == State::Open) else {
            return false;
        };
        file.is_shared = 0 < file.users;
        file.was_used = true;
        file.users += 1;
        true
    }

    pub fn release(&mut self, id: FileId) {
        let file = self.file(id);
        file.users -= 1;
        if file.users == 0 && file.state == State::Closed {
            self.forget(id);
            self.room += 1;
        } else if file.users == 0 && std::mem::take(&mut file.is_passed_over) {
            self.enqueue(id);
        }
    }

    pub fn forget(&mut self, id: FileId) {
        self.name(id, None);
        let file = self.files.remove(&id).expect("only known files are named");
        self.clock.remove(&file.turn);
    }

    pub fn forget_name(&mut self, id: FileId) -> bool {
        let state = self.files.get(&id).map(|it| it.state);
        if state.is_some_and(|it| it != State::Moving) {
            self.name(id, None);
        }
        state != Some(State::Moving)
    }

    /// Chooses a file that makes room for `step`, and says how; `None` when all are in use.
    pub fn park(&mut self, step: &Step) -> Option<(FileId, Steps)> {
        let needed = self.needs(step);
        // Twice round: one that was used gets a second chance.
        for _ in 0..2 * self.clock.len() {
            let (_, id) = self.clock.pop_first()?;
            let file = self.file(id);
            if 0 < file.users {
                file.is_passed_over = true;
                continue;
            }
            let is_free = file.place.is_some() && !needed.contains(&id);
            if !std::mem::take(&mut file.was_used) && is_free {
                file.state = State::Moving;
                let sync = file.is_dirty.then_some(Step::Sync { file: id });
                return Some((id, sync.into_iter().chain([Step::Close { file: id }]).collect()));
            }
            self.enqueue(id);
        }
        None
    }

    pub fn parked(&mut self, id: FileId, result: Result<(), StepFailure>) {
        let file = self.file(id);
        let was_dirty = std::mem::take(&mut file.is_dirty);
        let Err(failure) = result else {
            file.state = State::Parked;
            self.room += 1;
            return;
        };
        file.state = State::Open;
        file.failed = Some(failure.error);
        // One that can't even be closed is not asked again.
        if was_dirty {
            self.enqueue(id);
        }
    }

    pub fn reopen(&mut self, id: FileId) -> Steps {
        self.room -= 1;
        let file = self.file(id);
        file.state = State::Moving;
        let place = file.place.clone().expect("the step of a file without a name fails");
        Steps::from_iter([Step::Open { file: id, place }])
    }

    pub fn reopened(&mut self, id: FileId, is_open: bool) {
        self.file(id).state = if is_open { State::Open } else { State::Parked };
        match is_open {
            true => self.enqueue(id),
            false => self.room += 1,
        }
    }

    /// The files that have to be open while a step runs. Those whose names change do: opened again
    /// meanwhile or afterwards, the name would give another file, or none.
    fn needs(&self, step: &Step) -> FileIds {
        match step {
            Step::Allocate { file, .. }
            | Step::Write { file, .. }
            | Step::WriteDirect { file, .. }
            | Step::WriteDurable { file, .. }
            | Step::Read { file, .. }
            | Step::Truncate { file, .. }
            | Step::Sync { file }
            | Step::Forget { file, .. }
            | Step::Lock { file, .. }
            | Step::Close { file } => FileIds::from_slice(&[*file]),
            Step::Rename { from, to } => self.at(from).into_iter().chain(self.at(to)).collect(),
            Step::Remove { place } => self.at(place),
            Step::Create { .. }
            | Step::Open { .. }
            | Step::OpenDirect { .. }
            | Step::SetModified { .. }
            | Step::CreateDirectory { .. }
            | Step::RemoveDirectory { .. }
            | Step::SyncDirectory { .. } => FileIds::new(),
        }
    }

    fn at(&self, place: &Place) -> FileIds {
        let from = self.names.range((place.clone(), FIRST)..);
        from.take_while(|(it, _)| it == place).map(|(_, id)| *id).collect()
    }

    fn add(&mut self, id: FileId, place: Option<Place>) {
        let before = self.files.insert(id, File::default());
        assert!(before.is_none(), "a file's number is given once");
        self.name(id, place);
        self.enqueue(id);
    }

    fn renamed(&mut self, from: &Place, to: &Place) {
        self.unlinked(to);
        self.at(from).into_iter().for_each(|id| self.name(id, Some(to.clone())));
        // It may be a directory, whose files go with it.
        let [from, to] = [from, to].map(|place| Arc::<Path>::from(path_of(place)));
        let inside =
            self.names.range((Place { directory: from.clone(), name: "".into() }, FIRST)..);
        let inside: Vec<_> = inside.take_while(|(it, _)| it.directory == from).cloned().collect();
        for (Place { name, .. }, id) in inside {
            self.name(id, Some(Place { directory: to.clone(), name }));
        }
    }

    fn unlinked(&mut self, place: &Place) {
        self.at(place).into_iter().for_each(|id| self.name(id, None));
    }

    fn name(&mut self, id: FileId, place: Option<Place>) {
        if let Some(before) = std::mem::replace(&mut self.file(id).place, place.clone()) {
            self.names.remove(&(before, id));
        }
        self.names.extend(place.map(|place| (place, id)));
    }

    fn enqueue(&mut self, id: FileId) {
        self.turns += 1;
        self.file(id).turn = self.turns;
        self.clock.insert(self.turns, id);
    }

    fn file(&mut self, id: FileId) -> &mut File {
        self.files.get_mut(&id).expect("only known files are named")
    }
}

fn opens(step: &Step) -> bool {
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
            assert!(table.hold(id(number)));
        }
        let step = Step::Open { file: id(100), place };
        assert!(table.park(&step).is_none());
        assert_eq!(table.clock.len(), 0);
        table.release(id(42));
        assert_eq!(table.park(&step).map(|(file, _)| file), Some(id(42)));
    }
}
