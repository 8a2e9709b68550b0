//! The rules that name the likely cause of a lag.

use super::history::Reader;
use super::{Group, History, Partition, Sharing};

/// A transaction that is open for less is ordinary work.
const TRANSACTION_MS_MIN: i64 = 10_000;
/// A member that needs longer to catch up is too slow.
const CATCH_UP_SECONDS_MAX: f64 = 600.0;

/// Why a group lags in a partition. The first that a group has stands for the group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Cause {
    /// Nobody reads it.
    NoMembers,
    /// A share group gets no further records until the oldest unfinished one is finished.
    SlowRecord,
    /// The group has read up to a transaction that stays open.
    OpenTransaction,
    /// The committed offset stands still before records that the broker cannot download.
    UnreadableBucket,
    /// Records wait, and the committed offset stands still.
    StalledPartition,
    /// The member commits, and does not catch up.
    SlowConsumer,
}

/// A group with the cause in each of its partitions.
pub struct Diagnosis<'a> {
    pub(super) group: &'a Group<'a>,
    pub(super) history: Option<&'a History>,
    /// In the order of the partitions.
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

    /// For programs.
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

    /// For people.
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
    /// Without a history, only missing members and open transactions can be told.
    pub fn of(group: &'a Group<'a>, history: Option<&'a History>) -> Diagnosis<'a> {
        let causes = group.partitions.iter().map(|it| cause(group, it, history)).collect();
        Diagnosis { group, history, causes }
    }

    /// That of the whole group.
    pub fn cause(&self) -> Option<Cause> {
        let abandoned = self.history.and_then(|it| it.abandoned.as_ref());
        abandoned.map(|_| Cause::NoMembers).or(self.causes.iter().flatten().min().copied())
    }
}

fn cause(group: &Group<'_>, partition: &Partition<'_>, history: Option<&History>) -> Option<Cause> {
    let now_ms = history.map_or(0, |it| it.now_ms);
    let reader = history.and_then(|it| it.reader(partition));
    let is_read =
        partition.holder.is_some() || reader.is_some_and(|it| it.commits_unjoined(now_ms));
    if group.has_no_member_for(partition) && !is_read {
        let has_records = 0 < partition.readable() || partition.is_at_transaction();
        return (partition.committed.is_some() && has_records).then_some(Cause::NoMembers);
    }
    let track = history.and_then(|it| it.track(partition));
    let waited_ms = track.and_then(|it| it.waiting_since).map(|since| now_ms - since);
    let share = group.share.as_ref();
    if share.is_some_and(|it| it.has_slow_record(partition, waited_ms.unwrap_or(0))) {
        return Some(Cause::SlowRecord);
    }
    let is_old = partition.transaction.is_some_and(|it| TRANSACTION_MS_MIN <= it.age_ms);
    // Without a commit the group may have passed the transaction, and only time can tell.
    let is_placed = partition.committed.is_some() || track.is_none();
    let blocked_ms = track.and_then(|it| it.blocked_since).map_or(0, |since| now_ms - since);
    let is_blocked =
        (partition.is_at_transaction() && is_old && is_placed) || TRANSACTION_MS_MIN <= blocked_ms;
    if is_blocked && share.is_none_or(|it| it.config.is_committed) {
        return Some(Cause::OpenTransaction);
    }
    let reader = reader?;
    let waited_ms = waited_ms?;
    // A busy member has just not come to this partition yet.
    if reader.is_busy(now_ms) {
        return is_slow(reader).then_some(Cause::SlowConsumer);
    }
    let stall = if partition.waits_for_bucket() {
        Cause::UnreadableBucket
    } else {
        Cause::StalledPartition
    };
    (reader.patience_ms().max(share.map_or(0, Sharing::patience_ms)) <= waited_ms).then_some(stall)
}

fn is_slow(reader: &Reader) -> bool {
    reader.speed.is_some() && catch_up_seconds(reader).is_none_or(|it| CATCH_UP_SECONDS_MAX < it)
}

/// `None` unless the member is behind and gains on the producers.
pub(super) fn catch_up_seconds(reader: &Reader) -> Option<f64> {
    let gain = reader.speed.map(|it| it.read - it.arrived).filter(|it| 0.0 < *it)?;
    Some(reader.waiting as f64 / gain)
}
