//! The table of a shard's logs, which also knows the few logs that the timers have to visit.
//!
//! A log can only get work through a mutable borrow. So each such borrow makes the log *active* for
//! both [`Timer`]s. A timer drops the log from its own list of active logs when the log has nothing
//! to do before a later time. The log is then *quiet*.
//!
//! A mutable borrow also drops the log's cached [`Summary`], so a summary is never stale.

use std::cell::OnceCell;
use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use super::size_limits::SizeAccount;
use super::sync_scheduler::SyncState;
use super::unsynced::Contribution;
use super::usage::Usage;
use super::write_behind::CacheAccount;
use crate::log::partition::PartitionLog;
use crate::units::{ByteCount, LeaderEpoch, Offset, Timestamp};

/// A visit with [`Scope::Surplus`] skips this many of the newest active logs, and visits at most
/// this many of the others.
const SURPLUS_LOGS: usize = 32;

/// A log and what the shard knows of it. The fields that an append uses come first.
#[derive(Debug)]
#[repr(C)]
pub(super) struct Entry {
    pub listed: Listed,
    /// Whether the log's appends never wait for space.
    pub has_priority: bool,
    /// For each timer, whether the log is in its list in [`Entries::active`].
    is_active: [bool; Timer::COUNT],
    pub account: CacheAccount,
    /// `local.retention.bytes`, if the log is tiered.
    pub local_limit: Option<ByteCount>,
    pub log: PartitionLog,
    pub sync: SyncState,
    /// The log's part of the shard's backlog, as of the last visit.
    pub contribution: Contribution,
    /// The log's part of the shard's usage, as of the last visit.
    pub usage: Usage,
    pub size: SizeAccount,
    /// The time at which the log next has work, if it is in `Logs::alarms` under that time.
    pub alarm: Option<Timestamp>,
}

/// The list in which a log waits to be planned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Listed {
    No,
    /// The log is in the queue for the journal.
    Queued,
    /// The log is in `dirty` or `after_record`, or it is throttled. If its number is still in
    /// the queue for the journal, it is skipped there.
    Dirty,
}

/// A periodic task with its own list of active logs.
#[derive(Clone, Copy)]
pub(super) enum Timer {
    Housekeeping,
    Syncs,
}

/// Selects the active logs that a timer visits.
#[derive(Clone, Copy)]
pub(super) enum Scope {
    All,
    /// The timer visits a few of the logs that have been active longest, and only if many are
    /// active. The newest are skipped, because they are likely to change again at once.
    Surplus,
}

/// The state in which a timer's visit leaves a log.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Activity {
    /// The timer visits the log again.
    Active,
    /// The timer skips the log until its next mutable borrow.
    Quiet,
}

/// The offsets that a fetch reports for a log. Only a log that is readable and has no known damage
/// has a summary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    /// The first offset that is still readable.
    pub log_start: Offset,
    /// The offset at which readers of committed records stop.
    pub last_stable: Offset,
    /// The offset at which the other consumers stop.
    pub high_watermark: Offset,
    /// The offset at which followers stop.
    pub stored_end: Offset,
    /// The epoch in which the log leads or follows.
    pub leader_epoch: LeaderEpoch,
    /// Whether the log leads. If it does not, only the broker can tell whether it may be read.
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

/// A row of the table. The summary is outside the box, so a fetch of a thousand quiet logs touches
/// the memory of none of those logs.
#[derive(Debug)]
struct Row {
    entry: Box<Entry>,
    /// The summary is computed on demand. The cell holds `None` for a log that has no summary.
    summary: OnceCell<Option<Summary>>,
}

#[derive(Debug, Default)]
pub(super) struct Entries {
    by_number: FxHashMap<u32, Row>,
    /// The summaries of logs that have changed. The shard takes them after each change, to notify
    /// the readers of those logs.
    pub dropped_summaries: Vec<DroppedSummary>,
    /// The active logs of each timer, oldest first. Some may have been removed since.
    active: [VecDeque<u32>; Timer::COUNT],
    /// The number of visits that the timers have paid to logs since the start.
    pub visits: u64,
}

impl Entries {
    /// Adds a log, which starts out active.
    pub fn insert(&mut self, log: PartitionLog) {
        let number = log.number();
        let entry = Entry {
            listed: Listed::No,
            has_priority: false,
            is_active: [true; Timer::COUNT],
            account: CacheAccount::default(),
            local_limit: None,
            log,
            sync: SyncState::default(),
            contribution: Contribution::default(),
            usage: Usage::default(),
            size: SizeAccount::default(),
            alarm: None,
        };
        let row = Row { entry: Box::new(entry), summary: OnceCell::new() };
        let replaced_row = self.by_number.insert(number, row);
        assert!(replaced_row.is_none(), "a number is given once");

        for list in &mut self.active {
            list.push_back(number);
        }
    }

    pub fn remove(&mut self, number: u32) -> Option<Box<Entry>> {
        let Row { entry, summary } = self.by_number.remove(&number)?;
        if let Some(Some(summary)) = summary.into_inner() {
            self.dropped_summaries.push(DroppedSummary { number, summary });
        }

        // A visit drops the numbers of removed logs. But a timer that is switched off makes no
        // visits, so its list would grow for ever.
        for list in &mut self.active {
            if list.len() > 2 * self.by_number.len() {
                list.retain(|listed_number| self.by_number.contains_key(listed_number));
            }
        }
        Some(entry)
    }

    pub fn len(&self) -> usize {
        self.by_number.len()
    }

    pub fn get(&self, number: u32) -> Option<&Entry> {
        let row = self.by_number.get(&number)?;
        Some(&row.entry)
    }

    #[inline]
    pub fn summary(&self, number: u32) -> Option<Summary> {
        let Row { entry, summary } = self.by_number.get(&number)?;
        *summary.get_or_init(|| Summary::of(&entry.log))
    }

    /// Borrows a log, drops its summary and makes it active.
    pub fn get_mut(&mut self, number: u32) -> Option<&mut Entry> {
        let Row { entry, summary } = self.by_number.get_mut(&number)?;
        if let Some(Some(summary)) = summary.take() {
            self.dropped_summaries.push(DroppedSummary { number, summary });
        }
        for (is_active, list) in entry.is_active.iter_mut().zip(&mut self.active) {
            if !*is_active {
                *is_active = true;
                list.push_back(number);
            }
        }
        Some(entry)
    }

    /// Like [`Entries::get_mut`], for a log that must exist.
    pub fn expect_mut(&mut self, number: u32) -> &mut Entry {
        self.get_mut(number).expect("the log was inserted")
    }

    pub fn active(&self, timer: Timer) -> impl Iterator<Item = &Entry> {
        self.active[timer.index()].iter().filter_map(|number| self.get(*number))
    }

    /// Calls `visitor` for a timer's active logs. Its result decides whether the log stays active.
    ///
    /// `visitor` must not give a log work for the other timer, or change the log's summary.
    pub fn visit(
        &mut self,
        timer: Timer,
        scope: Scope,
        mut visitor: impl FnMut(&mut Entry) -> Activity,
    ) {
        let list = &mut self.active[timer.index()];
        let count = match scope {
            Scope::All => list.len(),
            Scope::Surplus => list.len().saturating_sub(SURPLUS_LOGS).min(SURPLUS_LOGS),
        };
        for _ in 0..count {
            let number = list.pop_front().expect("the logs were counted");
            let Some(Row { entry, .. }) = self.by_number.get_mut(&number) else { continue };
            self.visits += 1;

            let stays_active = visitor(entry) == Activity::Active;
            entry.is_active[timer.index()] = stays_active;
            if stays_active {
                list.push_back(number);
            }
        }
    }
}

impl Summary {
    fn of(log: &PartitionLog) -> Option<Summary> {
        if log.check_readable().is_err() || log.has_corrupt_ranges() {
            return None;
        }
        Some(Summary {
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
    const COUNT: usize = 2;

    fn index(self) -> usize {
        match self {
            Timer::Housekeeping => 0,
            Timer::Syncs => 1,
        }
    }
}
