//! What earlier looks at a group have shown. Looks may come at any intervals.
//!
//! Only a commit that changes an offset counts as progress: some clients commit the same offset
//! again and again. Speed is measured by member and from commit to commit, because a client works
//! through its partitions one after another, and the lag rises between any two commits.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::trend::Trend;
use super::{Group, LogOffsets, Partition, per_second, sum};
use crate::sorting::DynSort;

/// Three times the interval at which clients commit by default.
const PATIENCE_MIN_MS: i64 = 15_000;
const PATIENCE_MAX_MS: i64 = 300_000;
/// A member is busy if a commit of it stops short of records that are so old.
const BUSY_MS: i64 = 3_000;
/// Its speed is measured once it is so far behind.
const BEHIND_MS: i64 = 8_000;
const MARKS_MAX: usize = 8;
/// A stall is remembered for so long after the last member has left.
const ABANDONED_MS_MAX: i64 = 600_000;

/// The memory of one group. Its size follows the partitions and members, not the time.
#[derive(Default, Debug)]
pub struct History {
    /// The time of the last look.
    pub(super) now_ms: i64,
    pub(super) trend: Trend,
    pub(super) abandoned: Option<Abandoned>,
    epoch: i32,
    had_members: bool,
    /// By topic and number.
    tracks: Vec<Track>,
    /// By the member's id. The empty id stands for partitions without a member.
    readers: BTreeMap<Box<str>, Reader>,
}

/// A partition that was stalled, without a commit, when the group's last member left. The group
/// itself keeps no trace of such a partition.
#[derive(Debug)]
pub(super) struct Abandoned {
    pub topic: Arc<str>,
    pub number: i32,
    left_ms: i64,
}

/// The memory of one partition.
#[derive(Clone, Debug)]
pub(super) struct Track {
    topic: Arc<str>,
    number: i32,
    committed: Option<i64>,
    first: LogOffsets,
    last: LogOffsets,
    /// Two times at least `BUSY_MS` apart, the newer first, and how far the group could get then.
    reachable: [(i64, i64); 2],
    /// Whether a commit has come late enough to be compared with one of those.
    is_judged: bool,
    /// Since when records have been there for the group while its offset has not moved.
    pub waiting_since: Option<i64>,
    /// Since when it has stood at the same open transaction.
    pub blocked_since: Option<i64>,
}

/// The memory of one member.
#[derive(Default, Debug)]
pub(super) struct Reader {
    partitions: usize,
    /// Running totals of records.
    read: i64,
    arrived: i64,
    /// The records that are there for it.
    pub waiting: i64,
    /// Looks at which an offset had moved, since a member last came or went.
    moves: u32,
    /// The last such look, and the last that found it busy.
    moved_ms: i64,
    busy_ms: Option<i64>,
    /// The longest recent time for which records waited for its commit.
    pause_ms: i64,
    /// Its commits while busy, back to the oldest whose waiting records it has not finished.
    marks: VecDeque<Mark>,
    /// Known only while it is behind.
    pub speed: Option<Speed>,
}

/// Records per second.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    pub read: f64,
    pub arrived: f64,
}

/// A member's totals at the first look after a commit.
#[derive(Clone, Copy, Debug)]
struct Mark {
    seen_ms: i64,
    moved_ms: i64,
    read: i64,
    arrived: i64,
    waiting: i64,
}

/// What has happened in a member's partitions between two looks.
#[derive(Default)]
struct Change {
    partitions: usize,
    read: i64,
    arrived: i64,
    waiting: i64,
    moved_ms: Option<i64>,
    /// The shortest wait that a commit has ended.
    pause_ms: Option<i64>,
    /// How much of that wait may have had other commits, which no look has seen.
    unseen_ms: i64,
    is_busy: bool,
}

/// The circumstances of a look at one partition.
#[derive(Clone, Copy)]
struct Look {
    before_ms: i64,
    now_ms: i64,
    /// Whether the group has an offset in any partition of the topic.
    is_topic_committed: bool,
}

impl History {
    /// Takes in a look at the group. The time is that of a clock that never goes back.
    pub fn observe(&mut self, group: &Group<'_>, now_ms: i64) {
        let before_ms = std::mem::replace(&mut self.now_ms, now_ms);
        let has_members = !group.members.is_empty();
        if !has_members && self.had_members && group.share.is_none() {
            self.note_departure(before_ms);
        }
        self.abandoned.take_if(|it| {
            let mut committed = group.partitions.iter().filter(|it| it.committed.is_some());
            has_members
                || ABANDONED_MS_MAX < now_ms - it.left_ms
                || committed.any(|one| (one.topic, one.number) == (&*it.topic, it.number))
        });
        if has_members && !self.had_members {
            // The time without members is not held against the new ones.
            self.tracks.clear();
            self.readers.clear();
        }
        let mut tracks = Vec::new();
        let mut changes = BTreeMap::<&str, Change>::new();
        for topic in group.partitions.chunk_by(|one, next| one.topic == next.topic) {
            let is_topic_committed = topic.iter().any(|it| it.committed.is_some());
            let look = Look { before_ms, now_ms, is_topic_committed };
            for partition in topic {
                let is_unread = has_members && group.has_no_member_for(partition);
                let Some(log) = partition.log.filter(|_| !is_unread) else { continue };
                let known = self.track(partition).cloned();
                let mut track = known.unwrap_or_else(|| Track::new(partition, log, now_ms));
                let change = changes.entry(partition.member.unwrap_or_default()).or_default();
                track.follow(partition, log, look, change);
                tracks.push(track);
            }
        }
        tracks.dyn_sort_by(|one, other| one.key().cmp(&other.key()));
        self.tracks = tracks;
        self.readers.retain(|id, _| changes.contains_key(&**id));
        for (id, change) in changes {
            let reader = self.readers.entry(id.into()).or_default();
            reader.follow(&change, now_ms);
            if has_members || self.epoch != group.epoch {
                reader.moves = 0;
            }
        }
        self.epoch = group.epoch;
        self.had_members = has_members;
        // Without a commit the lag is unknown, but it rises with each record that is left waiting.
        let uncommitted = self.tracks.iter().filter(|it| it.committed.is_none());
        let arrived = uncommitted.map(|it| (it.last.end - it.first.end).max(0));
        let lags = group.partitions.iter().filter_map(Partition::lag);
        match group.partitions.is_empty() {
            true => self.trend = Trend::default(),
            false => self.trend.add(now_ms, sum(lags.chain(arrived))),
        }
    }

    /// The last member has left since the look at `left_ms`.
    fn note_departure(&mut self, left_ms: i64) {
        let mut uncommitted = self.tracks.iter().filter(|it| it.committed.is_none()).peekable();
        if uncommitted.peek().is_some() {
            // These partitions drop out of the sum, which would look like progress.
            self.trend = Trend::default();
        }
        let stalled = uncommitted
            .find(|it| it.waiting_since.is_some_and(|at| PATIENCE_MIN_MS <= left_ms - at));
        self.abandoned =
            stalled.map(|it| Abandoned { topic: it.topic.clone(), number: it.number, left_ms });
    }

    /// Whether further looks may show a cause: records wait where no commit has been judged yet, or
    /// a member is behind at an unknown speed.
    pub fn is_undecided(&self) -> bool {
        let waits = |it: &Track| {
            it.blocked_since.is_some() || (it.waiting_since.is_some() && !it.is_judged)
        };
        let is_behind =
            |it: &Reader| 0 < it.waiting && it.speed.is_none() && it.is_busy(self.now_ms);
        self.tracks.iter().any(waits) || self.readers.values().any(is_behind)
    }

    pub(super) fn track(&self, partition: &Partition<'_>) -> Option<&Track> {
        let key = (partition.topic, partition.number);
        self.tracks.binary_search_by(|it| it.key().cmp(&key)).ok().map(|at| &self.tracks[at])
    }

    pub(super) fn reader(&self, partition: &Partition<'_>) -> Option<&Reader> {
        self.readers.get(partition.member.unwrap_or_default())
    }
}

impl Track {
    fn new(partition: &Partition<'_>, log: LogOffsets, now_ms: i64) -> Track {
        Track {
            topic: partition.topic.into(),
            number: partition.number,
            committed: partition.progress(),
            first: log,
            last: log,
            reachable: [(now_ms, partition.reachable(log)); 2],
            is_judged: false,
            waiting_since: None,
            blocked_since: None,
        }
    }

    fn key(&self) -> (&str, i32) {
        (&*self.topic, self.number)
    }

    fn follow(&mut self, now: &Partition<'_>, log: LogOffsets, look: Look, all: &mut Change) {
        if now.committed.is_some() && now.progress() != self.committed {
            self.count_commit(now, log, look, all);
        }
        // A consumer that starts at the end commits nothing until a record comes.
        let has_begun =
            now.committed.is_some() || look.is_topic_committed || self.first.stable < log.stable;
        let waiting = if has_begun { now.readable() } else { 0 };
        let is_passed_over = !has_begun && log.stable < log.end && self.first.end < log.end;
        let is_blocked = now.is_at_transaction() || is_passed_over;
        let since = self.blocked_since.filter(|_| self.last.stable == log.stable);
        self.blocked_since = is_blocked.then_some(since.unwrap_or(look.now_ms));
        self.waiting_since = (0 < waiting).then_some(self.waiting_since.unwrap_or(look.now_ms));
        all.partitions += 1;
        all.waiting = all.waiting.saturating_add(waiting);
        if !is_blocked {
            all.arrived = all.arrived.saturating_add((log.end - self.last.end).max(0));
        }
        if BUSY_MS <= look.now_ms - self.reachable[0].0 {
            self.reachable = [(look.now_ms, now.reachable(log)), self.reachable[0]];
        }
        self.committed = now.progress();
        self.last = log;
    }

    fn count_commit(
        &mut self,
        now: &Partition<'_>,
        log: LogOffsets,
        Look { before_ms, now_ms, .. }: Look,
        all: &mut Change,
    ) {
        let moved_ms = now.commit_age_ms.map_or(before_ms, |age| (now_ms - age).max(before_ms));
        let from = self.committed.unwrap_or(0).max(log.start);
        let to = now.position(log);
        all.read = all.read.saturating_add((to.min(log.end) - from).max(0));
        all.moved_ms = all.moved_ms.max(Some(moved_ms));
        let pause_ms = self.waiting_since.take().map_or(0, |since| moved_ms - since);
        all.pause_ms = Some(all.pause_ms.map_or(pause_ms, |it| it.min(pause_ms)));
        all.unseen_ms = all.unseen_ms.max(moved_ms - before_ms);
        self.is_judged |= BUSY_MS <= moved_ms - self.reachable[1].0;
        all.is_busy |= self.reachable.iter().any(|&(at, end)| BUSY_MS <= moved_ms - at && to < end);
    }
}

impl Reader {
    /// For how long records may wait. A member that has committed rarely is given longer.
    pub fn patience_ms(&self) -> i64 {
        (2 * self.pause_ms).max(PATIENCE_MIN_MS)
    }

    /// Whether it has lately been working through old records.
    pub fn is_busy(&self, now_ms: i64) -> bool {
        self.busy_ms.is_some_and(|at| now_ms - at < self.patience_ms())
    }

    /// Whether commits keep coming without a member: consumers may assign partitions to themselves.
    pub fn commits_unjoined(&self, now_ms: i64) -> bool {
        2 <= self.moves && now_ms - self.moved_ms < self.patience_ms()
    }

    fn follow(&mut self, change: &Change, now_ms: i64) {
        self.read = self.read.saturating_add(change.read);
        self.arrived = self.arrived.saturating_add(change.arrived);
        self.waiting = change.waiting;
        if std::mem::replace(&mut self.partitions, change.partitions) != change.partitions {
            self.marks.clear();
            self.speed = None;
        }
        let Some((moved_ms, pause_ms)) = change.moved_ms.zip(change.pause_ms) else { return };
        // A stall that is over says nothing about the speed.
        if !change.is_busy || self.patience_ms() <= pause_ms - change.unseen_ms {
            self.marks.clear();
        }
        self.pause_ms = pause_ms.max(self.pause_ms * 7 / 8).min(PATIENCE_MAX_MS / 2);
        self.moves = self.moves.saturating_add(1);
        self.moved_ms = now_ms;
        let read = self.read;
        let arrived = self.arrived;
        let waiting = self.waiting;
        self.marks.retain(|it| read - it.read < it.waiting);
        let oldest = self.marks.front().filter(|it| BEHIND_MS <= moved_ms - it.seen_ms);
        self.speed = oldest.map(|it| Speed {
            read: per_second(read - it.read, moved_ms - it.moved_ms),
            arrived: per_second(arrived - it.arrived, now_ms - it.seen_ms),
        });
        if !change.is_busy {
            return;
        }
        self.busy_ms = Some(now_ms);
        if self.marks.back().is_none_or(|it| BUSY_MS <= now_ms - it.seen_ms) {
            if self.marks.len() == MARKS_MAX {
                self.marks.pop_front();
            }
            self.marks.push_back(Mark { seen_ms: now_ms, moved_ms, read, arrived, waiting });
        }
    }
}
