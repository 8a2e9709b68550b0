//! The table of a shard's logs, which also knows the few that the timers have to visit.
//!
//! A log can only get work through a mutable borrow. So each such borrow makes the log *active* for
//! both timers, and each timer drops it from its own list when it has nothing to do before a later
//! time. The borrow also drops the copy of the offsets that readers compare with, so that copy is
//! never stale.

use std::cell::OnceCell;
use std::collections::VecDeque;
use std::mem::replace;

use rustc_hash::FxHashMap;

use super::backlog::Contribution;
use super::sync_scheduler::Since;
use super::usage::Usage;
use super::write_behind::Account;
use crate::log::PartitionLog;
use crate::units::{LeaderEpoch, Offset, Timestamp};

/// A visit of the surplus leaves so many logs active, and takes so many at most.
const SURPLUS_LOGS: usize = 32;

/// A log and what the shard knows of it. The fields that an append uses come first.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Entry {
    pub listed: Listed,
    /// Whether its appends never wait for space.
    pub has_priority: bool,
    is_active: [bool; 2],
    pub account: Account,
    pub log: PartitionLog,
    pub since: Since,
    /// Its parts of the shard's sums, as of its last visit.
    pub contribution: Contribution,
    pub usage: Usage,
    /// The time under which it stands in the shard's alarms.
    pub alarm: Option<Timestamp>,
}

/// The list in which a log waits to be planned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Listed {
    No,
    /// It is in the queue for the journal.
    Queued,
    /// It is in `dirty`, in `later` or held by the throttle. A place in the queue no longer counts.
    Dirty,
}

/// A periodic task with a list of active logs.
#[derive(Clone, Copy)]
pub(super) enum Timer {
    Housekeeping,
    Syncs,
}

/// Which of a timer's active logs are visited.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    All,
    /// A few of the oldest, if there are many. The newest are likely to change again at once.
    Surplus,
}

/// The offsets that readers are told of a log that is readable and has no known damage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// First offset still readable.
    pub log_start: Offset,
    /// Where readers of committed records stop.
    pub last_stable: Offset,
    /// Where the other consumers stop.
    pub high_watermark: Offset,
    /// Where followers stop.
    pub stored_end: Offset,
    /// The epoch in which the log leads or follows.
    pub leader_epoch: LeaderEpoch,
    /// Whether the log leads. Otherwise only the broker can tell whether it may be read.
    pub is_leader: bool,
}

/// A summary that was dropped because its log was borrowed for a change, or removed.
#[derive(Clone, Copy, Debug)]
pub struct DroppedSummary {
    /// The log's number.
    pub number: u32,
    /// The summary from before the change.
    pub summary: Summary,
}

/// The summaries lie in the table itself, so a fetch of a thousand quiet logs touches none of them.
#[derive(Debug)]
struct Row {
    entry: Box<Entry>,
    summary: OnceCell<Option<Summary>>,
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    by_number: FxHashMap<u32, Row>,
    /// The shard takes these after each change, to tell the readers of their logs.
    pub dropped_summaries: Vec<DroppedSummary>,
    /// The active logs of each timer, oldest first. Some may have been removed since.
    active: [VecDeque<u32>; 2],
    /// How many logs the timers have visited since the start.
    pub visits: u64,
}

impl Entries {
    pub fn insert(&mut self, log: PartitionLog) {
        let number = log.number();
        let entry = Entry {
            listed: Listed::No,
            has_priority: false,
            is_active: [true; 2],
            account: Account::default(),
            log,
            since: Since::default(),
            contribution: Contribution::default(),
            usage: Usage::default(),
            alarm: None,
        };
        let former =
            self.by_number.insert(number, Row { entry: Box::new(entry), summary: OnceCell::new() });
        assert!(former.is_none(), "a number is given once");
        self.active.iter_mut().for_each(|list| list.push_back(number));
    }

    pub fn remove(&mut self, number: u32) -> Option<Box<Entry>> {
        let Row { entry, summary } = self.by_number.remove(&number)?;
        if let Some(Some(summary)) = summary.into_inner() {
            self.dropped_summaries.push(DroppedSummary { number, summary });
        }
        // The list of a timer that is switched off would otherwise grow for ever.
        for list in self.active.iter_mut().filter(|it| 2 * self.by_number.len() < it.len()) {
            list.retain(|number| self.by_number.contains_key(number));
        }
        Some(entry)
    }

    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    pub fn get(&self, number: u32) -> Option<&Entry> {
        self.by_number.get(&number).map(|it| &*it.entry)
    }

    #[inline]
    pub fn summary(&self, number: u32) -> Option<Summary> {
        let Row { entry, summary } = self.by_number.get(&number)?;
        *summary.get_or_init(|| Summary::of(&entry.log))
    }

    /// Borrows a log and makes it active.
    pub fn get_mut(&mut self, number: u32) -> Option<&mut Entry> {
        let Row { entry, summary } = self.by_number.get_mut(&number)?;
        if let Some(Some(summary)) = summary.take() {
            self.dropped_summaries.push(DroppedSummary { number, summary });
        }
        for (is_active, list) in entry.is_active.iter_mut().zip(&mut self.active) {
            if !replace(is_active, true) {
                list.push_back(number);
            }
        }
        Some(entry)
    }

    /// Borrows a log that must exist, and makes it active.
    pub fn known(&mut self, number: u32) -> &mut Entry {
        self.get_mut(number).expect("the log was inserted")
    }

    pub fn active(&self, timer: Timer) -> impl Iterator<Item = &Entry> {
        self.active[timer.index()].iter().filter_map(|number| self.get(*number))
    }

    /// Visits a timer's active logs, and keeps those for which `stays` says so. It must not give a
    /// log work for the other timer, or change its summary.
    pub fn visit(&mut self, timer: Timer, scope: Scope, mut stays: impl FnMut(&mut Entry) -> bool) {
        let list = &mut self.active[timer.index()];
        let count = match scope {
            Scope::All => list.len(),
            Scope::Surplus => list.len().saturating_sub(SURPLUS_LOGS).min(SURPLUS_LOGS),
        };
        for _ in 0..count {
            let number = list.pop_front().expect("the logs were counted");
            let Some(Row { entry, .. }) = self.by_number.get_mut(&number) else { continue };
            self.visits += 1;
            entry.is_active[timer.index()] = stays(entry);
            if entry.is_active[timer.index()] {
                list.push_back(number);
            }
        }
    }
}

impl Summary {
    fn of(log: &PartitionLog) -> Option<Summary> {
        let is_sound = log.check_readable().is_ok() && !log.has_corrupt_ranges();
        is_sound.then(|| Summary {
            log_start: log.cursors().log_start,
            last_stable: log.last_stable(),
            high_watermark: log.cursors().high_watermark,
            stored_end: log.stored_end(),
            leader_epoch: log.leader_epoch(),
            is_leader: log.leadership().is_some(),
        })
    }
}

impl Timer {
    fn index(self) -> usize {
        match self {
            Timer::Housekeeping => 0,
            Timer::Syncs => 1,
        }
    }
}
