//! Admission control for the kernel's workers (io-wq), so that one is always free for each journal
//! record in flight.
//!
//! A chain occupies a worker while it waits for the device, and the kernel serves waiting work in
//! order of arrival. A record needs a worker for its linked sync, and for its write when the file's
//! modification time is due for an update. The record would then wait for every chain before it,
//! and so would all producers. So a ring that has a journal gives the kernel fewer chains than
//! there are workers, and queues the other chains here.

use std::collections::VecDeque;

use crate::disk::scheduler::depth::{CHAINS_MIN, RECORDS_MAX};
use crate::disk::{Lane, Step};
use crate::ring::slots::Slot;

/// The priority of a chain that takes a kernel worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Class {
    /// A client waits for the chain.
    Foreground,
    /// Nobody waits for the chain yet. This class never gets the last worker, so a burst of
    /// write-outs delays no client.
    Background,
}

/// Queues the slots that wait for a worker, and counts the workers that are taken.
#[derive(Debug)]
pub(super) struct Admission {
    /// The number of chains that may run beside the journal. It is `None` if the ring has the
    /// kernel's default number of workers, which is not known here.
    chains_max: Option<usize>,
    /// The number of workers that are left to the journal. It is at most half of them.
    records_max: usize,
    /// The scheduler's limit on chains of [`Class::Background`].
    background_max: usize,
    has_journal: bool,
    foreground: Queue,
    background: Queue,
}

/// The chains of one class.
#[derive(Debug, Default)]
struct Queue {
    /// The indexes of the slots that wait for a worker, oldest first.
    waiting: VecDeque<usize>,
    /// The number of chains in the kernel.
    running: usize,
}

impl Class {
    /// Returns the class of the slot's next chain, or `None` if that chain is never held back.
    pub(super) fn of(slot: &Slot) -> Option<Class> {
        // The spare workers are there for durable writes, and a buffered read waits for its pages
        // without a worker.
        if matches!(slot.next_step(), Step::WriteDurable { .. } | Step::Read { .. }) {
            return None;
        }
        match slot.plan.tag.lane {
            Lane::Append | Lane::Read => Some(Class::Foreground),
            Lane::WriteOut | Lane::Housekeeping => Some(Class::Background),
        }
    }
}

impl Admission {
    /// `workers` is the ring's number of bounded workers, which are those that the kernel uses for
    /// work on files. With 0 the kernel's default applies.
    pub(super) fn new(workers: usize) -> Admission {
        let records_max =
            if workers == 0 { RECORDS_MAX } else { (workers / 2).clamp(1, RECORDS_MAX) };
        Admission {
            chains_max: workers.checked_sub(records_max).map(|chains| chains.max(1)),
            records_max,
            background_max: CHAINS_MIN,
            has_journal: false,
            foreground: Queue::default(),
            background: Queue::default(),
        }
    }

    pub(super) fn records_max(&self) -> usize {
        self.records_max
    }

    /// Keeps workers free for the journal from now on.
    pub(super) fn note_journal(&mut self) {
        self.has_journal = true;
    }

    pub(super) fn limit_background(&mut self, chains: usize) {
        self.background_max = chains;
    }

    /// Whether chains have to pass through [`Admission::enqueue`].
    pub(super) fn is_limited(&self) -> bool {
        self.has_journal && self.chains_max.is_some()
    }

    pub(super) fn enqueue(&mut self, class: Class, slot: usize) {
        self.queue(class).waiting.push_back(slot);
    }

    /// Dequeues a slot whose chain may start now. The class with fewer running chains goes first,
    /// so the classes share the workers when both wait.
    pub(super) fn admit(&mut self) -> Option<usize> {
        let order = if self.foreground.running <= self.background.running {
            [Class::Foreground, Class::Background]
        } else {
            [Class::Background, Class::Foreground]
        };
        for class in order {
            if self.has_room(class)
                && let Some(slot) = self.queue(class).waiting.pop_front()
            {
                return Some(slot);
            }
        }
        None
    }

    /// Undoes [`Admission::admit`].
    pub(super) fn put_back(&mut self, class: Class, slot: usize) {
        self.queue(class).waiting.push_front(slot);
    }

    fn has_room(&self, class: Class) -> bool {
        if !self.has_journal {
            return true;
        }
        let Some(chains_max) = self.chains_max else { return true };
        if chains_max <= self.foreground.running + self.background.running {
            return false;
        }
        match class {
            Class::Foreground => true,
            Class::Background => {
                self.background.running < (chains_max - 1).clamp(1, self.background_max)
            }
        }
    }

    /// Counts a chain that was pushed to the kernel.
    pub(super) fn begin(&mut self, class: Class) {
        self.queue(class).running += 1;
    }

    /// Stops counting a chain that has completed.
    pub(super) fn end(&mut self, class: Class) {
        self.queue(class).running -= 1;
    }

    fn queue(&mut self, class: Class) -> &mut Queue {
        match class {
            Class::Foreground => &mut self.foreground,
            Class::Background => &mut self.background,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Slots below 100 are in the foreground.
    fn class(slot: usize) -> Class {
        if slot < 100 { Class::Foreground } else { Class::Background }
    }

    fn started(admission: &mut Admission, arrivals: std::ops::Range<usize>) -> Vec<usize> {
        for slot in arrivals {
            admission.enqueue(class(slot), slot);
        }
        let mut started_slots = Vec::new();
        while let Some(slot) = admission.admit() {
            admission.begin(class(slot));
            started_slots.push(slot);
        }
        started_slots
    }

    #[test]
    fn each_record_has_a_worker_that_no_chain_takes() {
        for (workers, records) in [(2, 1), (6, 3), (11, 5), (30, 5)] {
            let mut admission = Admission::new(workers);
            admission.note_journal();
            assert_eq!(admission.records_max(), records);
            assert_eq!(started(&mut admission, 0..200).len(), workers - records);
        }
    }

    #[test]
    fn neither_class_starves() {
        let mut admission = Admission::new(8);
        admission.note_journal();
        assert_eq!(started(&mut admission, 100..110), [100, 101, 102]);
        assert_eq!(started(&mut admission, 0..10), [0]);
        for _ in 0..3 {
            admission.end(Class::Background);
        }
        assert_eq!(started(&mut admission, 0..0), [103, 1, 104]);
    }
}
