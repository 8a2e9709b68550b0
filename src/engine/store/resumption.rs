//! Carries a reader's knowledge of cuts from a stream that has ended to the one that replaces it.
//! Otherwise a cut between the two would leave the reader with records that the log no longer has.
//!
//! The old stream leaves a *note* on its handle, and the next stream at that offset takes the note.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::cut::CutHistory;

/// Readers that never resume must not take memory without bound.
const NOTES_MAX: usize = 16_384;

/// A note is given up when it has failed this many streams that may be those of other readers.
/// Otherwise a reader that never resumes would keep the others from ever resuming at its offset.
const DOUBTFUL_FAILURES_MAX: u8 = 8;

/// The notes of one handle, oldest first.
#[derive(Default)]
pub(super) struct Resumptions(Mutex<VecDeque<Note>>);

struct Note {
    /// The offset at which the reader should go on.
    offset: u64,
    /// The number of cuts that the reader knows of.
    cuts: u64,
    is_range: bool,
    doubtful_failures: u8,
}

/// A reader that goes on where an earlier stream has ended.
pub(super) struct Resumed {
    /// The lowest offset of the cuts since then, if it lies before the reader.
    pub missed_cut: Option<u64>,
}

impl Resumptions {
    pub fn add(&self, offset: u64, cuts: u64, is_range: bool) {
        let mut notes = self.lock();
        if notes.len() == NOTES_MAX {
            notes.pop_front();
        }
        notes.push_back(Note { offset, cuts, is_range, doubtful_failures: 0 });
    }

    /// Takes the note for a stream that begins at this offset, if there is one. Several readers at
    /// one offset cannot be told apart, so each counts as the one that knows least. A range never
    /// resumes a follower.
    pub fn take(&self, offset: u64, is_range: bool, history: &CutHistory) -> Option<Resumed> {
        let is_match = |note: &Note| note.offset == offset && (note.is_range || !is_range);
        let cut_missed_by =
            |note: &Note| history.lowest_since(note.cuts).filter(|end| *end < offset);

        let mut notes = self.lock();
        let matching = notes.iter().enumerate().filter(|(_, note)| is_match(note));
        let (_, least_informed) = matching.clone().min_by_key(|(_, note)| note.cuts)?;
        let missed_cut = cut_missed_by(least_informed);
        let (index, best_informed) = matching.max_by_key(|(_, note)| note.cuts)?;
        let is_doubtful = missed_cut.is_some() && cut_missed_by(best_informed).is_none();
        notes.remove(index);

        if is_doubtful {
            for note in notes.iter_mut() {
                if is_match(note) && cut_missed_by(note).is_some() {
                    note.doubtful_failures += 1;
                }
            }
            notes.retain(|note| note.doubtful_failures < DOUBTFUL_FAILURES_MAX);
        }
        Some(Resumed { missed_cut })
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Note>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
