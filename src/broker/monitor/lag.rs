//! The lag of groups, by the rule of `uringlog group describe`: the records between the committed
//! offset, or the log start if that is later, and the high watermark. In a share group, the start
//! offset plus the done count takes the place of the committed offset.

use std::collections::HashMap;

use crate::broker::coordinators::Kind;
use crate::broker::metadata::registration::Role;
use crate::coordinator::group::progress::{Progress, TopicProgress};
use crate::coordinator::share::ShareKey;
use crate::monitor::census::State;
use crate::monitor::diagnosis::{Group, LogOffsets, Member, Partition, Sharing, Transaction};
use crate::monitor::slow_records;
use crate::monitor::survey::{Row, Survey, SurveyedGroup, Topics, row_of};
use crate::sorting::DynSort;
use crate::units::{Offset, PartitionId, Timestamp};

/// A group with its lag.
pub struct GroupLag<'a> {
    pub progress: &'a Progress,
    /// The total lag of the partitions where it is known; `None` if there are none.
    pub records: Option<u64>,
    /// The number of partitions that may add to the lag: those that are read and were never
    /// committed, are offline, or are on a silent shard.
    pub unknown_partitions: usize,
    pub topics: Vec<TopicLag<'a>>,
    /// Whether any log may have transaction markers, even of producers that the log has forgotten.
    has_transactions: bool,
}

/// The lag of a group in one topic.
pub struct TopicLag<'a> {
    pub progress: &'a TopicProgress,
    pub records: Option<u64>,
    /// The topic's partitions.
    rows: &'a [Row<'a>],
}

/// The lag of a group in a partition for which it has a committed offset.
pub struct PartitionLag<'a> {
    pub row: &'a Row<'a>,
    pub committed: Offset,
    /// `None` if the high watermark is unknown.
    pub records: Option<u64>,
}

/// Returns the lags of all groups, in the order of their names.
pub fn of_groups<'a>(survey: &'a Survey, topics: &'a Topics<'a>) -> Vec<GroupLag<'a>> {
    let mut lags: Vec<_> = survey.groups().map(|group| GroupLag::of(group, topics)).collect();
    lags.dyn_sort_by_key(|lag| &lag.progress.group);
    lags
}

impl<'a> GroupLag<'a> {
    pub fn of(group: SurveyedGroup<'a>, topics: &'a Topics<'a>) -> GroupLag<'a> {
        let mut topic_lags = Vec::new();
        for progress in &group.progress.topics {
            if let Some(rows) = topics.get(&*progress.topic) {
                topic_lags.push(TopicLag::of(progress, rows));
            }
        }
        let unknown_partitions =
            topic_lags.iter().map(|topic| topic.unknown_partitions(group.is_shard_up)).sum();
        GroupLag {
            progress: group.progress,
            records: sum_of_known(topic_lags.iter().map(|topic| topic.records)),
            unknown_partitions,
            topics: topic_lags,
            has_transactions: topics.contains_key(Kind::Transactions.topic_name()),
        }
    }

    /// An upper bound on the number of partitions that [`GroupLag::describe`] lists.
    pub fn partition_count(&self) -> usize {
        let count_in = |topic: &TopicLag<'_>| {
            if topic.progress.is_subscribed {
                topic.rows.len()
            } else {
                topic.progress.committed.len()
            }
        };
        self.topics.iter().map(count_in).sum()
    }

    /// Describes the group for a diagnosis, with all partitions that it subscribes to or has
    /// offsets of.
    pub fn describe(&self, survey: &'a Survey, now: Timestamp) -> Group<'a> {
        let Progress { group: name, state, epoch, readers, .. } = self.progress;
        let mut member_by_partition = HashMap::<(&str, i32), &str>::new();
        for member in readers {
            for (topic, numbers) in &member.assigned {
                for &number in numbers {
                    member_by_partition.insert((topic.as_str(), number), &*member.id);
                }
            }
        }

        let mut partitions = Vec::new();
        for topic in &self.topics {
            topic.describe_partitions(&mut partitions, now);
        }
        for partition in &mut partitions {
            partition.member =
                member_by_partition.get(&(partition.topic, partition.number)).copied();
            partition.is_beyond_end = is_beyond_end(survey, name, partition);
            if let Some(log) = &mut partition.log
                && self.has_transactions
            {
                // The last stable offset may follow a marker of a forgotten producer.
                log.skipped = log.skipped.max(1);
            }
        }

        let members = readers.iter().map(|member| Member {
            id: &member.id,
            client_id: &member.client_id,
            host: &member.host,
        });
        let share = self.describe_sharing(survey, &mut partitions, now);
        Group { name, state, epoch: *epoch, members: members.collect(), partitions, share }
    }

    /// Returns the details that only a share group has. In such a group no member owns a partition,
    /// so this also replaces the member of each partition by the owner of its slow record.
    fn describe_sharing(
        &self,
        survey: &'a Survey,
        partitions: &mut [Partition<'a>],
        now: Timestamp,
    ) -> Option<Sharing> {
        if !self.progress.is_share {
            return None;
        }
        let Progress { group, readers, .. } = self.progress;
        let image = &survey.newest_census()?.image;
        for partition in partitions {
            partition.is_subscribed = partition.member.is_some();
            partition.member = None;
            let number = PartitionId(partition.number.unsigned_abs());
            if let Some(topic) = image.topic(partition.topic)
                && image.role(topic, number, survey.shared.node) == Role::Leader
            {
                let key = ShareKey { group: group.clone(), topic: topic.id, partition: number };
                partition.slow_lock = slow_records::slow_lock(survey, &key, now);
                partition.is_held_up = Some(partition.slow_lock.is_some());
            }
        }

        let mut assigned = Vec::new();
        for member in readers {
            assigned.push(member.assigned.iter().map(|(_, numbers)| numbers.len()).sum());
        }
        let config = image.share_config(&survey.shared.config.coordinators.shares, group);
        Some(Sharing { config, assigned })
    }
}

impl<'a> TopicLag<'a> {
    fn of(progress: &'a TopicProgress, rows: &'a [Row<'a>]) -> TopicLag<'a> {
        let mut lag = TopicLag { progress, records: None, rows };
        lag.records = sum_of_known(lag.partitions().map(|partition| partition.records));
        lag
    }

    /// The lag in each partition that has a committed offset.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionLag<'a>> {
        self.progress.committed.iter().enumerate().filter_map(|(index, &(number, committed))| {
            let row = row_of(self.rows, number)?;
            let reached = Offset(committed.0.saturating_add(self.done_count(index).into()));
            let position = row.figures.log_start.map_or(reached, |start| start.max(reached));
            let records = row.figures.high_watermark.map(|end| end.0.saturating_sub(position.0));
            Some(PartitionLag { row, committed, records })
        })
    }

    /// The number of offsets that a share group has finished after its start offset. `index` refers
    /// to `progress.committed`.
    fn done_count(&self, index: usize) -> u32 {
        self.progress.done.get(index).copied().unwrap_or(0)
    }

    /// The partition's index in `progress.committed`, if it has a committed offset.
    fn commit_index(&self, row: &Row<'_>) -> Option<usize> {
        self.progress.committed.binary_search_by_key(&row.number, |&(number, _)| number).ok()
    }

    /// Appends all partitions of a subscribed topic, and otherwise those with a committed offset.
    fn describe_partitions(&self, partitions: &mut Vec<Partition<'a>>, now: Timestamp) {
        if self.progress.is_subscribed {
            for row in self.rows {
                partitions.push(self.describe_partition(row, self.commit_index(row), now));
            }
        } else {
            for (index, &(number, _)) in self.progress.committed.iter().enumerate() {
                if let Some(row) = row_of(self.rows, number) {
                    partitions.push(self.describe_partition(row, Some(index), now));
                }
            }
        }
    }

    fn describe_partition(
        &self,
        row: &'a Row<'a>,
        commit_index: Option<usize>,
        now: Timestamp,
    ) -> Partition<'a> {
        let mut partition = partition_of(row);
        partition.is_subscribed = self.progress.is_subscribed;
        if let Some(index) = commit_index {
            let (_, committed) = self.progress.committed[index];
            let committed_at = self.progress.committed_at.get(index);
            partition.committed = Some(committed.to_wire());
            partition.done = self.done_count(index).into();
            partition.commit_age_ms = committed_at.map(|time| now.0.saturating_sub(time.0).max(0));
        }
        // Without its state, a share group would seem to stand at the log start.
        if self.progress.unanswered.binary_search(&row.number).is_ok() {
            partition.log = None;
        }
        partition
    }

    /// Counts the partitions whose lag is unknown. `is_shard_up` refers to the group's shard.
    fn unknown_partitions(&self, is_shard_up: bool) -> usize {
        let has_current_figures = |row: &Row<'_>| is_shard_up && readable_end(row).is_some();
        if !self.progress.is_subscribed {
            return self.partitions().filter(|lag| !has_current_figures(lag.row)).count();
        }
        // An empty partition has no lag, even without a commit.
        let has_known_lag = |row: &Row<'_>| {
            let log_start = row.figures.log_start.unwrap_or(Offset(0));
            let is_empty = row.figures.high_watermark == Some(log_start);
            has_current_figures(row) && (is_empty || self.commit_index(row).is_some())
        };
        self.rows.iter().filter(|row| !has_known_lag(row)).count()
    }
}

/// The high watermark, unless the partition is offline or its shard is silent.
fn readable_end(row: &Row<'_>) -> Option<Offset> {
    if matches!(row.state, State::Offline | State::Unknown) {
        None
    } else {
        row.figures.high_watermark
    }
}

/// Whether the group's offset in this partition was found beyond the log's end.
fn is_beyond_end(survey: &Survey, group: &str, partition: &Partition<'_>) -> bool {
    let key = (group, partition.topic, partition.number);
    survey
        .beyond_end
        .binary_search_by(|finding| (&*finding.group, &*finding.topic, finding.partition).cmp(&key))
        .is_ok()
}

/// Describes a partition with the fields that are the same for all groups.
fn partition_of<'a>(row: &'a Row<'a>) -> Partition<'a> {
    let log = readable_end(row).map(|end| LogOffsets {
        start: row.figures.log_start.map_or(0, Offset::to_wire),
        stable: row.figures.last_stable.unwrap_or(end).to_wire(),
        end: end.to_wire(),
        skipped: i64::try_from(row.figures.skipped).unwrap_or(0),
    });
    let transaction = row.transaction.map(|oldest| Transaction {
        id: row.transactional_id,
        producer_id: oldest.producer_id.0,
        age_ms: i64::try_from(oldest.age.as_millis()).unwrap_or(i64::MAX),
    });
    let unreadable = row.figures.tiered.as_ref().filter(|tiered| tiered.is_unreadable);
    Partition {
        topic: row.topic.name.as_str(),
        number: i32::try_from(row.number.0).expect("partitions are numbered as on the wire"),
        log,
        readable_from: unreadable.map(|tiered| tiered.local_start.to_wire()),
        transaction,
        ..Partition::default()
    }
}

/// Returns `None` if none of the lags is known.
fn sum_of_known(lags: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    lags.flatten().reduce(u64::saturating_add)
}
