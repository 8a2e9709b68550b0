//! Remembers the earlier observations of a group. They may come at any intervals.
//!
//! Only a commit that changes an offset counts as progress, because some clients commit the same
//! offset again and again. Speed is measured for each member and from commit to commit, because a
//! client works through its partitions one after another, and the lag rises between any two
//! commits.
//!
//! Records *wait* if the group could read them and has not committed them. A member is *busy* if it
//! commits, but leaves records waiting that have been there for a while.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::trend::Trend;
use super::{Group, LogOffsets, Partition, per_second, saturating_sum};
use crate::sorting::DynSort;

/// The shortest wait that counts as a stall: three times the interval at which clients commit by
/// default.
const STALL_TIMEOUT_MIN_MS: i64 = 15_000;
const STALL_TIMEOUT_MAX_MS: i64 = 300_000;
/// A member is busy if its commit stops short of records that are at least this old.
const BUSY_MS: i64 = 3_000;
/// A member's speed is measured once it is this far behind.
const BEHIND_MS: i64 = 8_000;
const CHECKPOINTS_MAX: usize = 8;
/// A stall is remembered for this long after the last member has left.
const ABANDONED_MS_MAX: i64 = 600_000;

/// The history of one group. Its size depends on the partitions and members, not on the time.
#[derive(Default, Debug)]
pub struct History {
    /// The time of the last observation.
    pub(super) now_ms: i64,
    pub(super) trend: Trend,
    pub(super) abandoned: Option<Abandoned>,
    /// The group's epoch at the last observation.
    epoch: i32,
    had_members: bool,
    /// Sorted by topic and number.
    partitions: Vec<PartitionHistory>,
    /// The key is the member's id. The empty id stands for the partitions without a member.
    members: BTreeMap<Box<str>, MemberHistory>,
}

/// A partition that was stalled, without a commit, when the group's last member left. The group
/// itself keeps no trace of such a partition.
#[derive(Debug)]
pub(super) struct Abandoned {
    pub topic: Arc<str>,
    pub number: i32,
    /// The time of the last observation in which the group had a member.
    left_ms: i64,
}

/// The history of a group in one partition.
#[derive(Clone, Debug)]
pub(super) struct PartitionHistory {
    topic: Arc<str>,
    number: i32,
    /// The value of [`Partition::progress`] at the last observation.
    progress: Option<i64>,
    /// The log's offsets at the first observation.
    first_log: LogOffsets,
    /// The log's offsets at the last observation.
    last_log: LogOffsets,
    /// Two samples that are taken at least `BUSY_MS` apart. A commit is compared with them to see
    /// whether it leaves old records waiting.
    newer_sample: ReachableSample,
    older_sample: ReachableSample,
    /// Whether a commit has come late enough to be compared with one of the samples.
    has_compared_commit: bool,
    /// The time since which records have waited while the group's offset has not moved.
    pub waiting_since: Option<i64>,
    /// Like `waiting_since`, but it lasts if the records are deleted before the offset moves.
    pub unfinished_since: Option<i64>,
    /// The time of the commit that last moved the offset, if it has left records waiting that an
    /// earlier observation saw. The member was then in the middle of this partition's records.
    pub interrupted_ms: Option<i64>,
    /// The time since which the group has stood at the same open transaction.
    pub blocked_since: Option<i64>,
}

/// The offset that the group could have reached at a given time.
#[derive(Clone, Copy, Debug)]
struct ReachableSample {
    time_ms: i64,
    offset: i64,
}

/// The history of one member.
#[derive(Default, Debug)]
pub(super) struct MemberHistory {
    partition_count: usize,
    /// The running total of the records that the member has committed.
    read: i64,
    /// The running total of the records that have arrived in the member's partitions.
    arrived: i64,
    /// The number of records that wait for the member.
    pub waiting: i64,
    /// The number of observations in which an offset had moved, since a member last joined or left.
    commits_observed: u32,
    /// The time of the last such observation.
    last_commit_observed_ms: i64,
    /// The time of the last observation that found the member busy.
    last_busy_ms: Option<i64>,
    /// The longest recent time for which records waited for the member's commit. It decays.
    longest_wait_ms: i64,
    /// The member's commits while it was busy, back to the oldest commit whose waiting records the
    /// member has not finished.
    checkpoints: VecDeque<Checkpoint>,
    /// The speed is known only while the member is behind.
    pub speed: Option<Speed>,
}

/// The records per second that a member commits, and that arrive in its partitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    pub read: f64,
    pub arrived: f64,
}

/// A member's totals at the first observation after a commit.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    observed_ms: i64,
    committed_ms: i64,
    read: i64,
    arrived: i64,
    waiting: i64,
}

/// The changes in a member's partitions between two observations.
#[derive(Default)]
struct Change {
    partition_count: usize,
    read: i64,
    arrived: i64,
    waiting: i64,
    /// The time of the latest commit that moved an offset.
    committed_ms: Option<i64>,
    /// The shortest wait that a commit has ended.
    shortest_wait_ms: Option<i64>,
    /// The part of that wait in which there may have been other commits that were not observed.
    unobserved_ms: i64,
    is_busy: bool,
}

/// The context in which a partition is observed.
#[derive(Clone, Copy)]
struct Observation {
    /// The time of the previous observation.
    previous_ms: i64,
    now_ms: i64,
    /// Whether the group has an offset in any partition of the topic.
    is_topic_committed: bool,
}

impl History {
    /// Adds an observation of the group. The time must come from a clock that never goes back.
    pub fn observe(&mut self, group: &Group<'_>, now_ms: i64) {
        let previous_ms = self.now_ms;
        self.now_ms = now_ms;
        let has_members = !group.members.is_empty();

        if !has_members && self.had_members && group.share.is_none() {
            self.note_departure(previous_ms);
        }
        if self.abandoned.as_ref().is_some_and(|abandoned| abandoned.is_obsolete(group, now_ms)) {
            self.abandoned = None;
        }
        if has_members && !self.had_members {
            // The time without members is not held against the new ones.
            self.partitions.clear();
            self.members.clear();
        }

        let changes = self.update_partitions(group, previous_ms);
        self.members.retain(|id, _| changes.contains_key(&**id));
        for (id, change) in changes {
            let member = self.members.entry(id.into()).or_default();
            member.update(&change, now_ms);
            if has_members || self.epoch != group.epoch {
                member.commits_observed = 0;
            }
        }
        self.epoch = group.epoch;
        self.had_members = has_members;
        self.update_trend(group);
    }

    /// Continues the histories of the group's partitions, and drops those of other partitions.
    /// Returns the changes by the member's id.
    fn update_partitions<'a>(
        &mut self,
        group: &Group<'a>,
        previous_ms: i64,
    ) -> BTreeMap<&'a str, Change> {
        let now_ms = self.now_ms;
        let has_members = !group.members.is_empty();
        let mut histories = Vec::new();
        let mut changes = BTreeMap::<&str, Change>::new();
        for topic in group.partitions.chunk_by(|partition, next| partition.topic == next.topic) {
            let is_topic_committed = topic.iter().any(|partition| partition.committed.is_some());
            let observation = Observation { previous_ms, now_ms, is_topic_committed };
            for partition in topic {
                if has_members && group.has_no_member_for(partition) {
                    continue;
                }
                let Some(log) = partition.log else { continue };
                let mut history = match self.of_partition(partition) {
                    Some(history) => history.clone(),
                    None => PartitionHistory::new(partition, log, now_ms),
                };
                let change = changes.entry(partition.member.unwrap_or_default()).or_default();
                history.update(partition, log, observation, change);
                histories.push(history);
            }
        }
        histories.dyn_sort_by(|left, right| left.key().cmp(&right.key()));
        self.partitions = histories;
        changes
    }

    fn update_trend(&mut self, group: &Group<'_>) {
        if group.partitions.is_empty() {
            self.trend = Trend::default();
            return;
        }
        self.trend.add(self.now_ms, self.total_lag(group));
    }

    /// The change of the group's lag in records per second, if that is known yet.
    pub(super) fn slope(&self, group: &Group<'_>) -> Option<f64> {
        self.trend.slope(self.total_lag(group))
    }

    /// The lag that the trend follows. Without a commit the lag of a partition is unknown, but it
    /// rises with each record that arrives and is still in the log.
    fn total_lag(&self, group: &Group<'_>) -> i64 {
        let arrivals = |partition: &Partition<'_>| {
            let first_end = self.of_partition(partition)?.first_log.end;
            Some((partition.log?.end - first_end).clamp(0, partition.backlog()))
        };
        let lags = group.partitions.iter();
        saturating_sum(lags.filter_map(|partition| partition.lag().or_else(|| arrivals(partition))))
    }

    /// Notes that the last member has left since the observation at `left_ms`.
    fn note_departure(&mut self, left_ms: i64) {
        if self.uncommitted_partitions().next().is_some() {
            // These partitions drop out of the sum of lags, which would look like progress.
            self.trend = Trend::default();
        }
        let stalled = self.uncommitted_partitions().find(|history| {
            history.waiting_since.is_some_and(|since| STALL_TIMEOUT_MIN_MS <= left_ms - since)
        });
        self.abandoned = stalled.map(|history| Abandoned {
            topic: history.topic.clone(),
            number: history.number,
            left_ms,
        });
    }

    fn uncommitted_partitions(&self) -> impl Iterator<Item = &PartitionHistory> {
        self.partitions.iter().filter(|history| history.progress.is_none())
    }

    /// Whether further observations may show a cause: the group stands at a transaction, records
    /// wait where no commit has been judged yet, or a member is behind at an unknown speed.
    pub fn is_undecided(&self) -> bool {
        let is_partition_undecided = |history: &PartitionHistory| {
            let awaits_commit = history.waiting_since.is_some() && !history.has_compared_commit;
            history.blocked_since.is_some() || awaits_commit
        };
        let is_member_undecided = |member: &MemberHistory| {
            0 < member.waiting && member.speed.is_none() && member.is_busy(self.now_ms)
        };
        self.partitions.iter().any(is_partition_undecided)
            || self.members.values().any(is_member_undecided)
    }

    pub(super) fn of_partition(&self, partition: &Partition<'_>) -> Option<&PartitionHistory> {
        let key = (partition.topic, partition.number);
        let index = self.partitions.binary_search_by(|history| history.key().cmp(&key)).ok()?;
        Some(&self.partitions[index])
    }

    /// The history of the member to which the partition is assigned.
    pub(super) fn of_member(&self, partition: &Partition<'_>) -> Option<&MemberHistory> {
        self.members.get(partition.member.unwrap_or_default())
    }
}

impl Abandoned {
    /// Whether the group has members again, the stall is too old, or the partition has a commit
    /// now.
    fn is_obsolete(&self, group: &Group<'_>, now_ms: i64) -> bool {
        if !group.members.is_empty() || ABANDONED_MS_MAX < now_ms - self.left_ms {
            return true;
        }
        group.partitions.iter().any(|partition| {
            partition.committed.is_some()
                && partition.topic == &*self.topic
                && partition.number == self.number
        })
    }
}

impl PartitionHistory {
    fn new(partition: &Partition<'_>, log: LogOffsets, now_ms: i64) -> PartitionHistory {
        let sample = ReachableSample { time_ms: now_ms, offset: partition.reachable_offset(log) };
        PartitionHistory {
            topic: partition.topic.into(),
            number: partition.number,
            progress: partition.progress(),
            first_log: log,
            last_log: log,
            newer_sample: sample,
            older_sample: sample,
            has_compared_commit: false,
            waiting_since: None,
            unfinished_since: None,
            interrupted_ms: None,
            blocked_since: None,
        }
    }

    fn key(&self) -> (&str, i32) {
        (&*self.topic, self.number)
    }

    /// Adds an observation, and adds the partition's part to the `change` of its member.
    fn update(
        &mut self,
        partition: &Partition<'_>,
        log: LogOffsets,
        observation: Observation,
        change: &mut Change,
    ) {
        let now_ms = observation.now_ms;
        if partition.committed.is_some() && partition.progress() != self.progress {
            self.count_commit(partition, log, observation, change);
        }

        // A consumer that starts at the end commits nothing until a record comes. Until then, no
        // records count as waiting for it.
        let should_have_committed = partition.committed.is_some()
            || observation.is_topic_committed
            || self.first_log.stable < log.stable;
        let waiting = if should_have_committed { partition.readable_records() } else { 0 };
        if waiting <= 0 {
            self.waiting_since = None;
        } else if self.waiting_since.is_none() {
            self.waiting_since = Some(now_ms);
        }
        let is_overtaken = partition.committed.is_some_and(|offset| offset < log.start);
        if !is_overtaken || self.unfinished_since.is_none() {
            self.unfinished_since = self.waiting_since;
        }

        // Such a consumer is also blocked if all new records come after an open transaction.
        let has_only_unstable_arrivals =
            !should_have_committed && log.stable < log.end && self.first_log.end < log.end;
        let is_blocked = partition.is_at_transaction() || has_only_unstable_arrivals;
        let is_same_transaction = self.last_log.stable == log.stable;
        if !is_blocked {
            self.blocked_since = None;
        } else if self.blocked_since.is_none() || !is_same_transaction {
            self.blocked_since = Some(now_ms);
        }

        change.partition_count += 1;
        change.waiting = change.waiting.saturating_add(waiting);
        if !is_blocked {
            let arrived = (log.end - self.last_log.end).max(0);
            change.arrived = change.arrived.saturating_add(arrived);
        }

        if BUSY_MS <= now_ms - self.newer_sample.time_ms {
            self.older_sample = self.newer_sample;
            self.newer_sample =
                ReachableSample { time_ms: now_ms, offset: partition.reachable_offset(log) };
        }
        self.progress = partition.progress();
        self.last_log = log;
    }

    /// Accounts for a commit that has moved the offset since the previous observation.
    fn count_commit(
        &mut self,
        partition: &Partition<'_>,
        log: LogOffsets,
        observation: Observation,
        change: &mut Change,
    ) {
        let Observation { previous_ms, now_ms, .. } = observation;
        let committed_ms = match partition.commit_age_ms {
            Some(age_ms) => (now_ms - age_ms).max(previous_ms),
            None => previous_ms,
        };
        change.committed_ms = change.committed_ms.max(Some(committed_ms));
        change.unobserved_ms = change.unobserved_ms.max(committed_ms - previous_ms);

        let old_offset = self.progress.unwrap_or(0).max(log.start);
        let new_offset = partition.next_offset(log);
        let read = (new_offset.min(log.end) - old_offset).max(0);
        change.read = change.read.saturating_add(read);

        let leaves_records = new_offset < partition.reachable_offset(self.last_log);
        self.interrupted_ms = leaves_records.then_some(committed_ms);

        // The commit ends the wait.
        let wait_ms = self.waiting_since.map_or(0, |since| committed_ms - since);
        self.waiting_since = None;
        self.unfinished_since = None;
        if change.shortest_wait_ms.is_none_or(|shortest_ms| wait_ms < shortest_ms) {
            change.shortest_wait_ms = Some(wait_ms);
        }

        let is_old_enough = |sample: ReachableSample| BUSY_MS <= committed_ms - sample.time_ms;
        if is_old_enough(self.older_sample) {
            self.has_compared_commit = true;
        }
        for sample in [self.newer_sample, self.older_sample] {
            if is_old_enough(sample) && new_offset < sample.offset {
                change.is_busy = true;
            }
        }
    }
}

impl MemberHistory {
    /// The time after which waiting records count as a stall. A member that has committed rarely is
    /// given longer.
    pub fn stall_timeout_ms(&self) -> i64 {
        (2 * self.longest_wait_ms).max(STALL_TIMEOUT_MIN_MS)
    }

    /// Whether the member has lately been working through old records.
    pub fn is_busy(&self, now_ms: i64) -> bool {
        self.last_busy_ms.is_some_and(|busy_ms| now_ms - busy_ms < self.stall_timeout_ms())
    }

    /// Whether the member has moved any offset after this time.
    pub fn has_committed_after(&self, time_ms: i64) -> bool {
        time_ms < self.last_commit_observed_ms
    }

    /// Whether commits keep coming without a member: consumers may assign partitions to themselves.
    pub fn commits_without_joining(&self, now_ms: i64) -> bool {
        2 <= self.commits_observed
            && now_ms - self.last_commit_observed_ms < self.stall_timeout_ms()
    }

    fn update(&mut self, change: &Change, now_ms: i64) {
        self.read = self.read.saturating_add(change.read);
        self.arrived = self.arrived.saturating_add(change.arrived);
        self.waiting = change.waiting;
        if self.partition_count != change.partition_count {
            self.partition_count = change.partition_count;
            self.checkpoints.clear();
            self.speed = None;
        }

        // The rest applies only if the member has committed.
        let Some(committed_ms) = change.committed_ms else { return };
        let Some(wait_ms) = change.shortest_wait_ms else { return };
        // A stall that is over says nothing about the speed.
        let was_stalled = self.stall_timeout_ms() <= wait_ms - change.unobserved_ms;
        if !change.is_busy || was_stalled {
            self.checkpoints.clear();
        }
        let decayed_wait_ms = self.longest_wait_ms * 7 / 8;
        self.longest_wait_ms = wait_ms.max(decayed_wait_ms).min(STALL_TIMEOUT_MAX_MS / 2);
        self.commits_observed = self.commits_observed.saturating_add(1);
        self.last_commit_observed_ms = now_ms;

        let current = Checkpoint {
            observed_ms: now_ms,
            committed_ms,
            read: self.read,
            arrived: self.arrived,
            waiting: self.waiting,
        };
        // A checkpoint is dropped once the member has read all records that waited at its time.
        self.checkpoints.retain(|checkpoint| current.read - checkpoint.read < checkpoint.waiting);
        self.speed = self.measure_speed(current);
        if change.is_busy {
            self.last_busy_ms = Some(now_ms);
            self.add_checkpoint(current);
        }
    }

    /// The speed since the oldest checkpoint, if that shows the member to be far enough behind.
    fn measure_speed(&self, current: Checkpoint) -> Option<Speed> {
        let oldest = self.checkpoints.front()?;
        if current.committed_ms - oldest.observed_ms < BEHIND_MS {
            return None;
        }
        Some(Speed {
            read: per_second(
                current.read - oldest.read,
                current.committed_ms - oldest.committed_ms,
            ),
            arrived: per_second(
                current.arrived - oldest.arrived,
                current.observed_ms - oldest.observed_ms,
            ),
        })
    }

    /// Keeps the checkpoint, unless the previous one is less than `BUSY_MS` older.
    fn add_checkpoint(&mut self, checkpoint: Checkpoint) {
        if let Some(previous) = self.checkpoints.back()
            && checkpoint.observed_ms - previous.observed_ms < BUSY_MS
        {
            return;
        }
        if self.checkpoints.len() == CHECKPOINTS_MAX {
            self.checkpoints.pop_front();
        }
        self.checkpoints.push_back(checkpoint);
    }
}
