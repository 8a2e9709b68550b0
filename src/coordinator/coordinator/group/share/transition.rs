//! The context in which a share group handles one event, and the writes that all events share.

use std::collections::BTreeMap;

use crate::coordinator::group::classic::Timer;
use crate::coordinator::group::consumer::hash;
use crate::coordinator::group::machine::GroupOutput;
use crate::coordinator::group::settings::GroupSettings;
use crate::coordinator::group::share::group::{FIRST_EPOCH, ShareGroup};
use crate::coordinator::group::share::limits::{Headroom, ShareLimits};
use crate::coordinator::group::topics::Topics;
use crate::coordinator::{Record, Timers};
use crate::format::group_records::{ShareEpoch, ShareGroupRecord, ShareTopic};
use crate::units::{Timestamp, TopicId};

/// Everything that one request or timeout of a share group may read and change.
pub struct Transition<'a> {
    pub group: &'a mut ShareGroup,
    pub timers: &'a mut Timers<Timer>,
    pub settings: &'a GroupSettings,
    pub limits: &'a ShareLimits,
    /// The memory that the server has left for existing groups of any kind.
    pub room_bytes: usize,
    pub topics: &'a dyn Topics,
    pub now: Timestamp,
    /// The group epoch before this event.
    pub old_epoch: i32,
    /// The records of this event, which become batches at its end.
    pub records: Vec<Record>,
    pub out: &'a mut GroupOutput,
}

impl Transition<'_> {
    /// Applies a record to the group, and adds it to `records`.
    pub fn write(&mut self, record: ShareGroupRecord) {
        self.records.push(self.group.encode(&record));
        self.group.apply(record);
    }

    /// Raises the group epoch, unless this event has done so already.
    pub fn raise_epoch(&mut self) {
        self.group.assigned_version = None;
        if self.group.epoch == self.old_epoch {
            if self.old_epoch == FIRST_EPOCH {
                self.list_remaining_partitions();
            }
            self.write_epoch(self.old_epoch.saturating_add(1));
        }
    }

    pub fn write_epoch(&mut self, epoch: i32) {
        self.write(ShareGroupRecord::Epoch(Some(ShareEpoch { epoch, hash: self.topics_hash() })));
    }

    /// Lists every partition of the group's topics that is not initialized as initializing.
    ///
    /// A group that Kafka has created by a reset has no epoch yet, and lists only the partitions
    /// that were reset. The other partitions must not be mistaken for ones that were added later.
    fn list_remaining_partitions(&mut self) {
        let mut topics = self.group.topics.clone();
        let mut headroom = self.headroom();
        for (id, topic) in &mut topics {
            if topic.is_deleting {
                continue;
            }
            let Some((name, count)) = self.topics.by_id(*id) else { continue };
            let reservation = headroom.reserve_topic(*id, name, count);
            if reservation.is_err() {
                continue;
            }
            for partition in 0..count.cast_signed() {
                if !topic.initialized.contains(&partition) {
                    topic.initializing.insert(partition);
                }
            }
        }
        self.write_topics(topics);
    }

    /// Hashes the subscribed topics as they are now.
    pub fn topics_hash(&self) -> i64 {
        hash::of_topics(self.group.subscribed_names(), self.topics)
    }

    /// Replaces the group's topics, and leaves out those that no longer exist.
    pub fn write_topics(&mut self, mut topics: BTreeMap<TopicId, ShareTopic>) {
        topics.retain(|id, _| self.topics.by_id(*id).is_some());
        if topics != self.group.topics {
            self.group.assigned_version = None;
            self.write(ShareGroupRecord::Topics(Some(topics)));
        }
    }

    /// Removes the topics that no longer exist. The share coordinator deletes their state by
    /// itself.
    pub fn forget_deleted_topics(&mut self) {
        let has_deleted_topic = self.group.topics.keys().any(|id| self.topics.by_id(*id).is_none());
        if has_deleted_topic {
            // `write_topics` leaves the deleted topics out.
            self.write_topics(self.group.topics.clone());
        }
    }

    pub fn headroom(&self) -> Headroom<'_> {
        Headroom::of(self.group, self.settings, self.limits, self.room_bytes)
    }
}
