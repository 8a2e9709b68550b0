//! Finds out why a group lags. Nothing here has a clock or does I/O.
//!
//! The server describes a [`Group`] from its own state, and the command line from Kafka's protocol.
//! Each such description is an *observation*. A [`History`] follows the group from one observation
//! to the next, [`Diagnosis::of`] decides the cause, and `report` puts the result into words and
//! JSON.

mod trend;

mod history;

mod cause;

mod report;

mod stall;

mod sharing;

use crate::config::FORWARD_GROUP;

pub use cause::{Cause, Diagnosis};
pub use history::History;
pub use sharing::{SLOW_RECORD_REMEDY, Sharing, SlowLock, is_slow_record};

/// A group at one moment.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// The group's name.
    pub name: &'a str,
    /// Kafka's name for the group's state, such as `Stable`.
    pub state: &'a str,
    /// A number that changes whenever a member joins or leaves. It is constant if the observer
    /// can't tell.
    pub epoch: i32,
    /// The group's members.
    pub members: Vec<Member<'a>>,
    /// The partitions that the group reads or has offsets of. The partitions of one topic are
    /// adjacent.
    pub partitions: Vec<Partition<'a>>,
    /// The details of a share group, or `None` for a consumer group.
    pub share: Option<Sharing>,
}

/// A member of a group.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// The member's id in the group.
    pub id: &'a str,
    /// The id that the member's client has given itself.
    pub client_id: &'a str,
    /// The host from which the member connects.
    pub host: &'a str,
}

/// A group in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partition<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's number.
    pub number: i32,
    /// The id of the member to which the partition is assigned. It is `None` in a share group.
    pub member: Option<&'a str>,
    /// Whether any member subscribes to the topic.
    pub is_subscribed: bool,
    /// The group's offset, or a share group's start offset.
    pub committed: Option<i64>,
    /// The number of later offsets that a share group has finished.
    pub done: i64,
    /// Whether a slow record holds the group up. With `None`, the history decides.
    pub is_held_up: Option<bool>,
    /// The lock on that record, if the partition's leader has reported it.
    pub slow_lock: Option<SlowLock<'a>>,
    /// The time since the last commit. Only the server knows it, because Kafka's protocol doesn't
    /// carry it.
    pub commit_age_ms: Option<i64>,
    /// Whether the offset is, or was found, beyond the log's end.
    pub is_beyond_end: bool,
    /// The log's offsets, or `None` while the partition is offline or doesn't respond.
    pub log: Option<LogOffsets>,
    /// The first offset on the disk. It is set only while the earlier records are known to be
    /// unreadable in the bucket.
    pub readable_from: Option<i64>,
    /// The open transaction that holds the last stable offset back.
    pub transaction: Option<Transaction<'a>>,
}

/// The offsets of a log.
#[derive(Clone, Copy, Debug)]
pub struct LogOffsets {
    /// The log start offset.
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
    /// The number of offsets just before `stable` that may be markers or aborted records. An
    /// application never sees those, so if it commits after its last record, its offset stays
    /// before them for ever.
    pub skipped: i64,
}

/// An open transaction.
#[derive(Clone, Copy, Debug)]
pub struct Transaction<'a> {
    /// The transactional id, or `None` if no coordinator knows of the transaction.
    pub id: Option<&'a str>,
    /// The id of the transaction's producer.
    pub producer_id: i64,
    /// The time for which the transaction has been open.
    pub age_ms: i64,
}

impl Group<'_> {
    /// Whether the group holds the forwarder's positions. It never has members, and the forwarder
    /// reports its own problems.
    fn is_forwarder(&self) -> bool {
        self.name == FORWARD_GROUP && self.members.is_empty() && self.share.is_none()
    }

    /// Whether no member reads the partition or is about to.
    fn has_no_member_for(&self, partition: &Partition<'_>) -> bool {
        let is_assigned_or_subscribed = partition.member.is_some() || partition.is_subscribed;
        self.members.is_empty() || (self.state == "Stable" && !is_assigned_or_subscribed)
    }
}

impl Partition<'_> {
    /// The offset that the group would be at if it finished its records in order.
    fn progress(&self) -> Option<i64> {
        self.committed.map(|committed| committed.saturating_add(self.done))
    }

    /// The offset of the first record that is still in the log and that the group has not
    /// committed.
    fn next_offset(&self, log: LogOffsets) -> i64 {
        self.progress().unwrap_or(0).max(log.start)
    }

    /// The number of records from the next offset to the high watermark.
    fn backlog(&self) -> i64 {
        let Some(log) = self.log else { return 0 };
        (log.end - self.next_offset(log)).max(0)
    }

    /// The lag as `group describe` shows it. Unlike the backlog, it is unknown without a commit.
    fn lag(&self) -> Option<i64> {
        let is_known = self.committed.is_some() && self.log.is_some();
        is_known.then(|| self.backlog())
    }

    /// The offset that the group can certainly reach now. Only a group that has passed the last
    /// stable offset is known to read open transactions. Even such a group may stop one offset
    /// short of the end, because the last offset may be a marker.
    fn reachable_offset(&self, log: LogOffsets) -> i64 {
        let reads_uncommitted = log.stable < self.next_offset(log);
        if reads_uncommitted { log.end - 1 } else { log.stable - log.skipped }
    }

    /// The number of records that the group can certainly read now.
    fn readable_records(&self) -> i64 {
        let Some(log) = self.log else { return 0 };
        (self.reachable_offset(log) - self.next_offset(log)).max(0)
    }

    /// Whether the group's next record is in a bucket that cannot be read.
    fn waits_for_bucket(&self) -> bool {
        let Some(log) = self.log else { return false };
        self.readable_from.is_some_and(|readable_from| self.next_offset(log) < readable_from)
    }

    /// Whether the group has read up to an open transaction, and no further.
    fn is_at_transaction(&self) -> bool {
        let Some(log) = self.log else { return false };
        let has_open_transaction = log.stable < log.end;
        has_open_transaction && self.next_offset(log) <= log.stable && self.readable_records() == 0
    }
}

fn saturating_sum(numbers: impl IntoIterator<Item = i64>) -> i64 {
    numbers.into_iter().fold(0, i64::saturating_add)
}

fn per_second(count: i64, ms: i64) -> f64 {
    count as f64 * 1_000.0 / ms.max(1) as f64
}
