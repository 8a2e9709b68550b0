//! Why a group lags. Nothing here has a clock or does I/O.
//!
//! The server describes a [`Group`] from a survey, and the command line from Kafka's protocol. A
//! [`History`] follows it from look to look, [`Diagnosis::of`] decides the cause, and `report`
//! puts it into words and JSON.

mod trend;

mod history;

mod cause;

mod report;

mod sharing;

pub use cause::{Cause, Diagnosis};
pub use history::History;
pub use sharing::{Holder, SLOW_RECORD_REMEDY, Sharing, is_slow_record};

/// A group at one moment.
#[derive(Clone, Debug)]
pub struct Group<'a> {
    /// Its name.
    pub name: &'a str,
    /// Kafka's word for what it is doing.
    pub state: &'a str,
    /// Changes whenever a member comes or goes; constant where that isn't known.
    pub epoch: i32,
    /// Its members.
    pub members: Vec<Member<'a>>,
    /// What it reads or has offsets of. Those of one topic stand together.
    pub partitions: Vec<Partition<'a>>,
    /// Present for a share group.
    pub share: Option<Sharing>,
}

/// A member of a group.
#[derive(Clone, Copy, Debug)]
pub struct Member<'a> {
    /// The id that it has in the group.
    pub id: &'a str,
    /// As its client calls itself.
    pub client_id: &'a str,
    /// Where it comes from.
    pub host: &'a str,
}

/// A group in one partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Partition<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition's number.
    pub number: i32,
    /// The id of the member that it is assigned to. `None` in a share group.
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
    pub holder: Option<Holder<'a>>,
    /// Kafka's protocol doesn't tell it.
    pub commit_age_ms: Option<i64>,
    /// Whether the offset is, or was found, beyond the log's end.
    pub is_beyond_end: bool,
    /// `None` while the partition is offline or doesn't answer.
    pub log: Option<LogOffsets>,
    /// The local start, while the records before it are known to be unreadable in the bucket.
    pub readable_from: Option<i64>,
    /// The one that the last stable offset waits for.
    pub transaction: Option<Transaction<'a>>,
}

/// Where a log stands.
#[derive(Clone, Copy, Debug)]
pub struct LogOffsets {
    /// The log start offset.
    pub start: i64,
    /// The last stable offset.
    pub stable: i64,
    /// The high watermark.
    pub end: i64,
    /// So many offsets before `stable` may be markers or aborted records. An application never sees
    /// those, so one that commits after its last record stays before them for ever.
    pub skipped: i64,
}

/// An open transaction.
#[derive(Clone, Copy, Debug)]
pub struct Transaction<'a> {
    /// `None` if no coordinator knows of it.
    pub id: Option<&'a str>,
    /// Its producer.
    pub producer_id: i64,
    /// For how long it has been open.
    pub age_ms: i64,
}

impl Group<'_> {
    /// Whether no member reads the partition or is about to.
    fn has_no_member_for(&self, partition: &Partition<'_>) -> bool {
        let is_wanted = partition.member.is_some() || partition.is_subscribed;
        self.members.is_empty() || (self.state == "Stable" && !is_wanted)
    }
}

impl Partition<'_> {
    /// The offset that the group would be at if it finished its records in order.
    fn progress(&self) -> Option<i64> {
        self.committed.map(|it| it.saturating_add(self.done))
    }

    /// The first record that is left of those which the group has not committed.
    fn position(&self, log: LogOffsets) -> i64 {
        self.progress().unwrap_or(0).max(log.start)
    }

    /// The records from there on.
    fn backlog(&self) -> i64 {
        self.log.map_or(0, |log| (log.end - self.position(log)).max(0))
    }

    /// As `group describe` has it: unknown without a commit.
    fn lag(&self) -> Option<i64> {
        self.committed.and(self.log).map(|_| self.backlog())
    }

    /// How far the group can surely get now. Only one that has passed the last stable offset is
    /// known to read open transactions, and then the last offset may be a marker.
    fn reachable(&self, log: LogOffsets) -> i64 {
        if self.position(log) <= log.stable { log.stable - log.skipped } else { log.end - 1 }
    }

    /// The records that are surely there for it.
    fn readable(&self) -> i64 {
        self.log.map_or(0, |log| (self.reachable(log) - self.position(log)).max(0))
    }

    /// Whether the group's next record is in a bucket that cannot be read.
    fn waits_for_bucket(&self) -> bool {
        self.log.zip(self.readable_from).is_some_and(|(log, from)| self.position(log) < from)
    }

    /// Whether the group has read up to an open transaction, and no further.
    fn is_at_transaction(&self) -> bool {
        let is_before = |log: LogOffsets| log.stable < log.end && self.position(log) <= log.stable;
        self.log.is_some_and(is_before) && self.readable() == 0
    }
}

fn sum(numbers: impl IntoIterator<Item = i64>) -> i64 {
    numbers.into_iter().fold(0, i64::saturating_add)
}

fn per_second(count: i64, ms: i64) -> f64 {
    count as f64 * 1_000.0 / ms.max(1) as f64
}
