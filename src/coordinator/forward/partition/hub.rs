//! Maps the partition to one of the hub's, and decides when the hub has to be verified.
//!
//! A verification holds for one connection, because a crash, a restore and a replacement each end
//! a broker's connections. Those are told apart by their numbers. A loss that ends none, as by two
//! unclean elections, has to show in the answer to a batch.

use super::Partition;
use crate::forward::numbers::{HubBatch, Place, Producer};
use crate::forward::position::Destination;
use crate::forward::receipts::{Kept, Receipts};
use crate::forward::retry::Retry;
use crate::units::TopicId;

/// After reads have failed for so long, the hub is verified without them. A batch may be too large
/// to come back over a link that has become slow or unsteady.
const FAILED_READING_MS_MAX: u64 = 60_000;

/// A read that fails at once counts as one of this length.
const FAILED_READ_MS_MIN: u64 = 3_000;

/// A topic of the hub.
#[derive(Clone, Debug)]
pub struct HubTopic {
    /// The cluster id and the topic's name.
    pub full_name: String,
    /// The topic's id, which is zero before Kafka 2.8.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
}

/// The questions of a verification.
#[derive(Clone, Debug)]
pub struct Inquiry {
    /// The records that the hub should have.
    pub receipts: Receipts,
    /// The batch that the hub may have.
    pub doubt: Option<Doubt>,
    /// An offset from which an answer has shown the hub's log to differ from the receipts.
    pub contradicted: Option<i64>,
    /// Whether the hub's records may be read.
    pub may_read: bool,
    /// Whether the last record is read back even if the hub's offsets look right.
    pub is_thorough: bool,
}

/// A batch that was sent without an answer.
#[derive(Clone, Copy, Debug)]
pub struct Doubt {
    /// Its numbers.
    pub producer: Producer,
    /// The hub has at least so many records of it, or none.
    pub records: i32,
    /// It is not before this offset of the hub.
    pub hub_offset: Option<i64>,
}

/// The result of a verification.
#[derive(Clone, Copy, Debug)]
pub struct Finding {
    /// The end and the leader epoch of the hub's partition, unless the hub can't tell them.
    pub end: Option<Place>,
    /// What has become of the acknowledged records.
    pub verdict: Verdict,
    /// What has become of the batch in doubt.
    pub presence: Presence,
}

/// Whether the hub has the records that it has acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// Nothing speaks against it.
    Intact,
    /// Up to so many records may be lost, but only reading could tell.
    Unproven(i64),
    /// The hub has lost records.
    Lost(Loss),
}

/// Records that the hub has lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loss {
    /// The records before them.
    pub kept: Kept,
    /// Their number.
    pub records: i64,
    /// The number of those that the local log has deleted too.
    pub deleted: i64,
    /// The local offset from which records are sent again, if any is.
    pub resume: Option<i64>,
}

/// Whether the hub has a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Presence {
    /// It has not.
    Absent,
    /// It may have it.
    Unknown,
    /// The batch was read back.
    Found(HubBatch),
}

/// How far the hub is verified. A partition without a `link` sends nothing. It asks when it has
/// records or `is_owed`, and `is_running` until the result, which gives it the `link`.
#[derive(Clone, Debug, Default)]
pub(super) struct Trust {
    /// The connection of the last success. Each failure voids it.
    link: Option<u64>,
    /// Whether that verification was thorough. Only such a one lets batches pass.
    is_thorough: bool,
    /// Whether the hub is to be verified even if no record waits.
    is_owed: bool,
    /// Whether the hub has acknowledged a batch since it was verified.
    has_new_receipts: bool,
    is_running: bool,
    /// Whether the state has changed since the running verification began.
    is_outdated: bool,
    failed_reading_ms: u64,
    /// The hub's end at the last verification.
    pub end: Option<i64>,
    pub contradicted: Option<i64>,
}

impl Trust {
    pub fn is_running(&self) -> bool {
        self.is_running
    }

    /// Makes the result of a running verification count for nothing.
    pub fn abandon(&mut self) {
        self.is_outdated = true;
    }

    pub fn note_receipt(&mut self) {
        self.has_new_receipts = true;
    }
}

impl Partition {
    /// The partition of the hub that was chosen last, in whatever topic.
    pub fn hub_partition(&self) -> Option<i32> {
        self.position.destination.as_ref().map(|destination| destination.partition)
    }

    /// The cluster id and the topic that the records have gone to so far.
    pub fn hub_name(&self) -> Option<&str> {
        self.position.destination.as_ref().map(|destination| destination.name.as_str())
    }

    /// Returns the partition of `topic` that was chosen for the records, or `None` if the topic is
    /// new. The choice outlasts the topic's growth, which would otherwise disturb the order.
    pub fn destination_in(&mut self, topic: &HubTopic) -> Option<i32> {
        let destination = self.position.destination.as_mut()?;
        if destination.name != topic.full_name {
            return None;
        }
        if destination.topic_id != TopicId::ZERO && topic.id != TopicId::ZERO {
            return (destination.topic_id == topic.id).then_some(destination.partition);
        }
        // Without ids, only the lack of the partition shows that the topic is new.
        if topic.partitions <= destination.partition {
            return None;
        }
        if topic.id != TopicId::ZERO {
            destination.topic_id = topic.id;
            self.is_committed = false;
        }
        Some(destination.partition)
    }

    /// Whether the partition `index` of `local_count` should now move to its own number.
    pub fn may_keep_number(&self, topic: &HubTopic, index: i32, local_count: i32) -> bool {
        let is_shifted = self.hub_partition() != Some(index);
        is_shifted && local_count == topic.partitions && self.position.plan.is_none()
    }

    /// Maps the partition `index` in a topic of `local_count`, and returns the hub's partition.
    /// Only the records from the position on go there.
    pub fn map(&mut self, topic: &HubTopic, index: i32, local_count: i32) -> i32 {
        let shift = if local_count == topic.partitions { 0 } else { i64::from(self.rules.spread) };
        let partition = (i64::from(index) + shift) % i64::from(topic.partitions);
        let partition = i32::try_from(partition).expect("it is below the count");
        let name = topic.full_name.clone();
        self.give_up_plan();
        self.position.destination = Some(Destination { name, topic_id: topic.id, partition });
        self.position.receipts = Receipts::default();
        self.trust = Trust::default();
        partition
    }

    /// The id of the hub's topic that the records have gone to so far.
    pub fn hub_topic_id(&self) -> Option<TopicId> {
        self.position.destination.as_ref().map(|destination| destination.topic_id)
    }

    /// The topic through which the hub has said that the records here come from itself.
    pub fn circle(&self) -> Option<TopicId> {
        self.position.circle
    }

    /// Records that the hub has refused the topic for a circle, or has accepted it.
    pub fn note_circle(&mut self, through: Option<TopicId>) {
        self.is_committed &= std::mem::replace(&mut self.position.circle, through) == through;
    }

    /// Drops the receipts that exceed the partition's share of the memory.
    pub fn limit_receipts(&mut self, bytes_max: usize) {
        self.position.receipts.limit(bytes_max);
    }

    /// Asks for a thorough verification, even if no record waits.
    pub fn distrust_hub(&mut self) {
        self.trust.link = None;
        self.trust.is_owed = true;
        self.trust.abandon();
    }

    /// Notes the open connection to the leader. The end of a connection that has carried batches
    /// is a reason for one new connection, because the hub may have crashed.
    pub fn note_link(&mut self, link: Option<u64>) {
        let trust = &mut self.trust;
        trust.is_owed |= match link {
            Some(_) => link != trust.link,
            None => trust.has_new_receipts,
        };
    }

    /// Whether receipts wait for a verification.
    pub fn owes_verification(&self) -> bool {
        self.trust.is_owed && self.position.receipts.newest().is_some()
    }

    /// Leaves the verification to the next batch, because the hub does not offer the topic.
    pub fn waive_verification(&mut self) {
        self.trust.is_owed = false;
        self.trust.has_new_receipts = false;
    }

    /// Whether the last verification still counts, on whatever connection.
    pub fn trusts_hub(&self) -> bool {
        self.trust.link.is_some()
    }

    /// Whether batches may go over this connection.
    pub fn is_verified_on(&self, link: u64) -> bool {
        self.trust.link == Some(link) && self.trust.is_thorough
    }

    /// Begins a verification. `may_read` is what the hub says of the right to read the topic.
    pub fn inquire(&mut self, may_read: bool) -> Inquiry {
        let has_records = self.has_records();
        let trust = &mut self.trust;
        trust.is_running = true;
        trust.is_outdated = false;
        trust.is_thorough = has_records || trust.has_new_receipts || trust.link.is_none();
        trust.link = None;
        let doubt = self.position.plan.map(|plan| Doubt {
            producer: plan.producer,
            records: plan.records,
            hub_offset: plan.hub_offset,
        });
        Inquiry {
            receipts: self.position.receipts.clone(),
            doubt: if self.presence == Presence::Absent { None } else { doubt },
            contradicted: trust.contradicted,
            may_read: may_read && trust.failed_reading_ms < FAILED_READING_MS_MAX,
            is_thorough: trust.is_thorough,
        }
    }

    /// Notes that a verification has failed. `reading_ms` is the time that it has spent in reads,
    /// if one of those has failed.
    pub fn verification_failed(&mut self, reading_ms: Option<u64>, now_ms: u64) {
        self.trust.is_running = false;
        self.trust.failed_reading_ms += reading_ms.map_or(0, |ms| ms.max(FAILED_READ_MS_MIN));
        self.retry.fail(now_ms);
    }

    /// Takes the result of the verification on a connection. Returns whether it still applies.
    pub fn verified(&mut self, link: u64, finding: Finding) -> bool {
        self.trust.is_running = false;
        if self.trust.is_outdated {
            return false;
        }
        self.trust = Trust {
            link: Some(link),
            is_thorough: self.trust.is_thorough,
            end: finding.end.map(|end| end.offset),
            ..Trust::default()
        };
        if !self.has_records() {
            self.retry = Retry::default();
        }
        let Some(end) = finding.end else { return true };

        let earlier = std::mem::replace(&mut self.position.receipts.seen, end);
        self.is_committed &= earlier.leader_epoch == end.leader_epoch;
        if let Verdict::Lost(loss) = finding.verdict {
            self.go_back(loss, end.offset);
        } else if let Some(plan) = &mut self.position.plan {
            if self.presence != Presence::Absent {
                self.presence = finding.presence;
            }
            let first_end = self.end_in_doubt.unwrap_or(end.offset);
            self.end_in_doubt = (self.presence == Presence::Unknown).then_some(first_end);
            // A hub that has lost other producers' records would store the batch earlier.
            let has_shrunk = plan.hub_offset.is_some_and(|offset| end.offset < offset);
            if has_shrunk || finding.presence == Presence::Absent {
                self.is_committed &= plan.hub_offset.replace(end.offset) == Some(end.offset);
            }
        }
        true
    }

    fn go_back(&mut self, loss: Loss, hub_end: i64) {
        let offset = loss.resume.unwrap_or(self.position.place.offset);
        self.give_up_plan();
        self.position.receipts.cut_back(loss.kept.sent, offset, hub_end);
        self.move_to(Place { offset, ..self.position.place });
    }
}
