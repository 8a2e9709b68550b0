//! The rules that name the likely cause of a lag.

use super::history::{MemberHistory, PartitionHistory};
use super::{Group, History, Partition, Sharing};

/// A transaction that has been open for a shorter time is ordinary work.
const TRANSACTION_MS_MIN: i64 = 10_000;
/// A member that needs longer to catch up is too slow.
const CATCH_UP_SECONDS_MAX: f64 = 600.0;

/// The cause of a group's lag in a partition. If its partitions have several causes, the first in
/// this order stands for the group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Cause {
    /// No member reads the partition.
    NoMembers,
    /// A share group gets no further records until the oldest unfinished one is finished.
    SlowRecord,
    /// The group has read up to a transaction that stays open.
    OpenTransaction,
    /// The committed offset stands still before records that the broker cannot download.
    UnreadableBucket,
    /// Records wait, and the committed offset stands still.
    StalledPartition,
    /// The member commits, but does not catch up.
    SlowConsumer,
}

/// A group with the cause in each of its partitions.
pub struct Diagnosis<'a> {
    pub(super) group: &'a Group<'a>,
    pub(super) history: Option<&'a History>,
    /// The cause in each partition, in the order of `group.partitions`.
    pub(super) causes: Vec<Option<Cause>>,
}

impl Cause {
    pub(super) const ALL: [Cause; 6] = [
        Cause::NoMembers,
        Cause::SlowRecord,
        Cause::OpenTransaction,
        Cause::UnreadableBucket,
        Cause::StalledPartition,
        Cause::SlowConsumer,
    ];

    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Cause::NoMembers => "no_members",
            Cause::SlowRecord => "slow_record",
            Cause::OpenTransaction => "open_transaction",
            Cause::UnreadableBucket => "unreadable_bucket",
            Cause::StalledPartition => "stalled_partition",
            Cause::SlowConsumer => "slow_consumer",
        }
    }

    /// The name in text for people.
    pub fn label(self) -> &'static str {
        match self {
            Cause::NoMembers => "no members",
            Cause::SlowRecord => "slow record",
            Cause::OpenTransaction => "open transaction",
            Cause::UnreadableBucket => "unreadable bucket",
            Cause::StalledPartition => "stalled partition",
            Cause::SlowConsumer => "consumer too slow",
        }
    }
}

impl<'a> Diagnosis<'a> {
    /// Diagnoses a group. The causes that depend on time are found only with a history; missing
    /// members and open transactions are found without one.
    pub fn of(group: &'a Group<'a>, history: Option<&'a History>) -> Diagnosis<'a> {
        let causes =
            group.partitions.iter().map(|partition| cause_in(group, partition, history)).collect();
        Diagnosis { group, history, causes }
    }

    /// The cause that stands for the whole group.
    pub fn cause(&self) -> Option<Cause> {
        if self.history.is_some_and(|history| history.abandoned.is_some()) {
            return Some(Cause::NoMembers);
        }
        self.causes.iter().flatten().min().copied()
    }
}

/// Applies the rules to one partition. The first rule that matches decides.
fn cause_in(
    group: &Group<'_>,
    partition: &Partition<'_>,
    history: Option<&History>,
) -> Option<Cause> {
    let now_ms = history.map_or(0, |history| history.now_ms);
    let member = history.and_then(|history| history.of_member(partition));
    let past = history.and_then(|history| history.of_partition(partition));
    let share = group.share.as_ref();

    if group.is_forwarder() {
        return is_blocked_by_transaction(partition, past, now_ms)
            .then_some(Cause::OpenTransaction);
    }

    let has_other_reader = partition.slow_lock.is_some()
        || member.is_some_and(|member| member.commits_without_joining(now_ms));
    if group.has_no_member_for(partition) && !has_other_reader {
        let has_records = 0 < partition.readable_records() || partition.is_at_transaction();
        return (partition.committed.is_some() && has_records).then_some(Cause::NoMembers);
    }

    let waited_ms = past.and_then(|past| past.waiting_since).map(|since| now_ms - since);
    if share.is_some_and(|share| share.has_slow_record(partition, waited_ms.unwrap_or(0))) {
        return Some(Cause::SlowRecord);
    }

    let may_read_committed = share.is_none_or(|share| share.config.is_committed);
    if may_read_committed && is_blocked_by_transaction(partition, past, now_ms) {
        return Some(Cause::OpenTransaction);
    }

    // The remaining causes need a history in which records have waited.
    let member = member?;
    let waited_ms = waited_ms?;
    // If the member is busy, it has just not come to this partition yet.
    if member.is_busy(now_ms) {
        return is_slow(member).then_some(Cause::SlowConsumer);
    }
    let stall_timeout_ms =
        member.stall_timeout_ms().max(share.map_or(0, Sharing::stall_timeout_ms));
    if waited_ms < stall_timeout_ms {
        None
    } else if partition.waits_for_bucket() {
        Some(Cause::UnreadableBucket)
    } else {
        Some(Cause::StalledPartition)
    }
}

/// Whether the group stands at a transaction that is old, or has stood at one for a long time.
fn is_blocked_by_transaction(
    partition: &Partition<'_>,
    past: Option<&PartitionHistory>,
    now_ms: i64,
) -> bool {
    let blocked_since = past.and_then(|past| past.blocked_since);
    if blocked_since.is_some_and(|since| TRANSACTION_MS_MIN <= now_ms - since) {
        return true;
    }
    // Without a commit the group may have passed the transaction, so a history has the last word.
    if partition.committed.is_none() && past.is_some() {
        return false;
    }
    let is_old =
        partition.transaction.is_some_and(|transaction| TRANSACTION_MS_MIN <= transaction.age_ms);
    is_old && partition.is_at_transaction()
}

fn is_slow(member: &MemberHistory) -> bool {
    member.speed.is_some()
        && catch_up_seconds(member).is_none_or(|seconds| CATCH_UP_SECONDS_MAX < seconds)
}

/// The time that a member needs to catch up. It is `None` unless the member is behind and reads
/// faster than records arrive.
pub(super) fn catch_up_seconds(member: &MemberHistory) -> Option<f64> {
    let speed = member.speed?;
    let gain_per_second = speed.read - speed.arrived;
    (0.0 < gain_per_second).then(|| member.waiting as f64 / gain_per_second)
}
