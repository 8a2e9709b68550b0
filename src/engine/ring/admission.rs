//! Admission control for the kernel's workers (io-wq), so that one is always free for the journal.
//!
//! A chain occupies a worker while it waits for the device, and the kernel serves waiting work in
//! order of arrival. A journal write mostly needs no worker, but it does when the file's time is
//! due for an update. It would then wait for every chain before it, and so would all producers.
//! So a ring that has a journal gives the kernel one chain fewer than it has workers, and keeps the
//! others here.

use std::collections::VecDeque;

use crate::disk::{Lane, Step};
use crate::ring::slots::Slot;

/// Who waits for work that takes a kernel worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    /// A client.
    Awaited,
    /// Nobody yet. It never gets the last worker, so a burst of write-outs delays no client.
    Background,
}

/// The slots that wait for a worker, and the workers that are taken.
#[derive(Debug)]
pub(super) struct Admission {
    /// `None` where the kernel's default holds, which is not known here.
    chains_max: Option<usize>,
    has_journal: bool,
    awaited: Line,
    background: Line,
}

#[derive(Debug, Default)]
struct Line {
    waiting: VecDeque<usize>,
    running: usize,
}

impl Class {
    /// That of the slot's next chain; `None` if it is never held back. A buffered read waits for
    /// its pages without a worker.
    pub(super) fn of(slot: &Slot) -> Option<Class> {
        match (&slot.plan.steps[slot.progress.step], slot.plan.tag.lane) {
            (Step::WriteDurable { .. } | Step::Read { .. }, _) => None,
            (_, Lane::Append | Lane::Read) => Some(Class::Awaited),
            (_, Lane::WriteOut | Lane::Housekeeping) => Some(Class::Background),
        }
    }
}

impl Admission {
    /// For a ring with so many bounded workers; 0 stands for the kernel's default.
    pub(super) fn new(workers: usize) -> Admission {
        let chains_max = workers.checked_sub(1).map(|it| it.max(1));
        let (awaited, background) = Default::default();
        Admission { chains_max, has_journal: false, awaited, background }
    }

    /// From now on a worker is kept free.
    pub(super) fn note_journal(&mut self) {
        self.has_journal = true;
    }

    /// Whether chains have to pass through [`Admission::enqueue`].
    pub(super) fn is_limited(&self) -> bool {
        self.has_journal && self.chains_max.is_some()
    }

    pub(super) fn enqueue(&mut self, class: Class, slot: usize) {
        self.line(class).waiting.push_back(slot);
    }

    /// Takes a slot whose chain may start now. When both classes wait, they share the workers.
    pub(super) fn admit(&mut self) -> Option<usize> {
        let order = match self.awaited.running <= self.background.running {
            true => [Class::Awaited, Class::Background],
            false => [Class::Background, Class::Awaited],
        };
        order.into_iter().find_map(|class| match self.has_room(class) {
            true => self.line(class).waiting.pop_front(),
            false => None,
        })
    }

    /// Undoes [`Admission::admit`].
    pub(super) fn put_back(&mut self, class: Class, slot: usize) {
        self.line(class).waiting.push_front(slot);
    }

    fn has_room(&self, class: Class) -> bool {
        let Some(most) = self.chains_max.filter(|_| self.has_journal) else { return true };
        self.awaited.running + self.background.running < most
            && (class == Class::Awaited || self.background.running < (most - 1).max(1))
    }

    /// Work of this class was pushed.
    pub(super) fn begin(&mut self, class: Class) {
        self.line(class).running += 1;
    }

    /// It has completed.
    pub(super) fn end(&mut self, class: Class) {
        self.line(class).running -= 1;
    }

    fn line(&mut self, class: Class) -> &mut Line {
        match class {
            Class::Awaited => &mut self.awaited,
            Class::Background => &mut self.background,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Slots below 100 are awaited.
    fn class(slot: usize) -> Class {
        if slot < 100 { Class::Awaited } else { Class::Background }
    }

    fn started(admission: &mut Admission, arrivals: std::ops::Range<usize>) -> Vec<usize> {
        arrivals.for_each(|slot| admission.enqueue(class(slot), slot));
        let start = || admission.admit().inspect(|slot| admission.begin(class(*slot)));
        std::iter::from_fn(start).collect()
    }

    #[test]
    fn one_worker_is_left_to_the_journal_and_neither_class_starves() {
        let mut admission = Admission::new(5);
        admission.note_journal();
        assert_eq!(started(&mut admission, 100..110), [100, 101, 102]);
        assert_eq!(started(&mut admission, 0..10), [0]);
        (0..3).for_each(|_| admission.end(Class::Background));
        assert_eq!(started(&mut admission, 0..0), [103, 1, 104]);
    }
}
