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
use crate::monitor::survey::{Row, Survey, Topics, row_of};
use crate::sorting::DynSort;
use crate::units::{Offset, PartitionId, Timestamp};

/// A group with its lag.
pub struct GroupLag<'a> {
    pub progress: &'a Progress,
    /// The total lag of the partitions where it is known; `None` if there are none.
    pub records: Option<u64>,
    /// Partitions that may add to it: read and never committed, offline, or on a silent shard.
    pub unknown: usize,
    pub topics: Vec<TopicLag<'a>>,
    /// Whether any log may have markers, also of producers that it has forgotten.
    has_transactions: bool,
}

/// A group in one topic.
pub struct TopicLag<'a> {
    pub progress: &'a TopicProgress,
    pub records: Option<u64>,
    rows: &'a [Row<'a>],
}

/// All groups, by name.
pub fn of_groups<'a>(survey: &'a Survey, topics: &'a Topics<'a>) -> Vec<GroupLag<'a>> {
    let mut groups =
        Vec::from_iter(survey.groups().map(|(it, is_up)| GroupLag::of(it, is_up, topics)));
    groups.dyn_sort_by_key(|it| &it.progress.group);
    groups
}

impl<'a> GroupLag<'a> {
    pub fn of(progress: &'a Progress, is_fresh: bool, topics: &'a Topics<'a>) -> GroupLag<'a> {
        let has_transactions = topics.contains_key(Kind::Transactions.topic_name());
        let topics = Vec::from_iter(progress.topics.iter().filter_map(|progress| {
            let lag = TopicLag { progress, records: None, rows: topics.get(&*progress.topic)? };
            Some(TopicLag { records: sum(lag.partitions().map(|(.., lag)| lag)), ..lag })
        }));
        let unknown = topics.iter().map(|it| it.unknown(is_fresh)).sum();
        let records = sum(topics.iter().map(|it| it.records));
        GroupLag { progress, records, unknown, topics, has_transactions }
    }

    /// At most so many partitions are in its [`GroupLag::group`].
    pub fn partition_count(&self) -> usize {
        let count = |it: &TopicLag<'_>| match it.progress.is_subscribed {
            true => it.rows.len(),
            false => it.progress.committed.len(),
        };
        self.topics.iter().map(count).sum()
    }

    /// For a diagnosis: with all partitions that it subscribes to or has offsets of.
    pub fn group(&self, survey: &'a Survey, now: Timestamp) -> Group<'a> {
        let Progress { group: name, state, epoch, readers, .. } = self.progress;
        let mut owners = HashMap::<(&str, i32), &str>::new();
        for reader in readers {
            for (topic, numbers) in &reader.assigned {
                owners.extend(numbers.iter().map(|it| ((topic.as_str(), *it), &*reader.id)));
            }
        }
        let mut partitions = Vec::new();
        self.topics.iter().for_each(|it| it.add_to(&mut partitions, now));
        for one in &mut partitions {
            one.member = owners.get(&(one.topic, one.number)).copied();
            let key = (&**name, one.topic, one.number);
            let found = survey
                .beyond_end
                .binary_search_by(|it| (&*it.group, &*it.topic, it.partition).cmp(&key));
            one.is_beyond_end = found.is_ok();
            if let Some(log) = &mut one.log {
                log.skipped = log.skipped.max(self.has_transactions.into());
            }
        }
        let members = readers.iter().map(|it| Member {
            id: &it.id,
            client_id: &it.client_id,
            host: &it.host,
        });
        let share = self.sharing(survey, &mut partitions, now);
        Group { name, state, epoch: *epoch, members: members.collect(), partitions, share }
    }

    /// In a share group, replaces the owner of each partition by the holder of its slow record.
    fn sharing(
        &self,
        survey: &'a Survey,
        partitions: &mut [Partition<'a>],
        now: Timestamp,
    ) -> Option<Sharing> {
        let Progress { group, readers, .. } = Some(self.progress).filter(|it| it.is_share)?;
        let image = &survey.newest()?.image;
        for one in partitions {
            one.is_subscribed = one.member.take().is_some();
            let partition = PartitionId(one.number.unsigned_abs());
            if let Some(topic) = image.topic(one.topic)
                && image.role(topic, partition, survey.shared.node) == Role::Leader
            {
                let key = ShareKey { group: group.clone(), topic: topic.id, partition };
                one.holder = slow_records::holder(survey, &key, now);
                one.is_held_up = Some(one.holder.is_some());
            }
        }
        let assigned = readers.iter().map(|it| it.assigned.iter().map(|it| it.1.len()).sum());
        let config = image.share_config(&survey.shared.config.coordinators.shares, group);
        Some(Sharing { config, assigned: assigned.collect() })
    }
}

impl<'a> TopicLag<'a> {
    /// Those with a committed offset: that offset, and the lag.
    pub fn partitions(&self) -> impl Iterator<Item = (&'a Row<'a>, Offset, Option<u64>)> {
        self.progress.committed.iter().enumerate().filter_map(|(at, &(number, committed))| {
            let row = row_of(self.rows, number)?;
            let reached = Offset(committed.0.saturating_add(self.done(at).into()));
            let from = row.figures.log_start.map_or(reached, |start| start.max(reached));
            Some((row, committed, row.figures.high_watermark.map(|it| it.0.saturating_sub(from.0))))
        })
    }

    fn done(&self, at: usize) -> u32 {
        self.progress.done.get(at).copied().unwrap_or(0)
    }

    fn add_to(&self, all: &mut Vec<Partition<'a>>, now: Timestamp) {
        let TopicProgress { is_subscribed, committed, committed_at, unanswered, .. } =
            self.progress;
        let partition = |row: &'a Row<'a>, at: Option<usize>| Partition {
            is_subscribed: *is_subscribed,
            committed: at.map(|at| committed[at].1.to_wire()),
            done: at.map_or(0, |at| self.done(at).into()),
            commit_age_ms: at
                .and_then(|at| committed_at.get(at))
                .map(|it| now.0.saturating_sub(it.0).max(0)),
            // Without its state, a share group would seem to stand at the log start.
            log: partition_of(row).log.filter(|_| unanswered.binary_search(&row.number).is_err()),
            ..partition_of(row)
        };
        let rows = self.rows;
        if *is_subscribed {
            let place = |row: &Row<'_>| committed.binary_search_by_key(&row.number, |it| it.0).ok();
            all.extend(rows.iter().map(|row| partition(row, place(row))));
        } else {
            all.extend(
                committed.iter().enumerate().filter_map(|(at, (number, _))| {
                    Some(partition(row_of(rows, *number)?, Some(at)))
                }),
            );
        }
    }

    fn unknown(&self, is_fresh: bool) -> usize {
        let is_known = |row: &Row<'_>| {
            let is_readable = !matches!(row.state, State::Offline | State::Unknown);
            is_fresh && is_readable && row.figures.high_watermark.is_some()
        };
        if !self.progress.is_subscribed {
            return self.partitions().filter(|(row, ..)| !is_known(row)).count();
        }
        let is_counted = |row: &Row<'_>| {
            let is_empty = row.figures.log_start.or(Some(Offset(0))) == row.figures.high_watermark;
            is_empty || self.progress.committed.binary_search_by_key(&row.number, |it| it.0).is_ok()
        };
        self.rows.iter().filter(|row| !(is_known(row) && is_counted(row))).count()
    }
}

/// What is the same for all groups.
fn partition_of<'a>(row: &'a Row<'a>) -> Partition<'a> {
    let is_readable = !matches!(row.state, State::Offline | State::Unknown);
    let log = row.figures.high_watermark.filter(|_| is_readable).map(|end| LogOffsets {
        start: row.figures.log_start.map_or(0, Offset::to_wire),
        stable: row.figures.last_stable.unwrap_or(end).to_wire(),
        end: end.to_wire(),
        skipped: i64::try_from(row.figures.skipped).unwrap_or(0),
    });
    let transaction = row.transaction.map(|it| Transaction {
        id: row.transactional_id,
        producer_id: it.producer_id.0,
        age_ms: i64::try_from(it.age.as_millis()).unwrap_or(i64::MAX),
    });
    let unreadable = row.figures.tiered.as_ref().filter(|it| it.is_unreadable);
    Partition {
        topic: row.topic.name.as_str(),
        number: i32::try_from(row.number.0).expect("partitions are numbered as on the wire"),
        log,
        readable_from: unreadable.map(|it| it.local_start.to_wire()),
        transaction,
        ..Partition::default()
    }
}

fn sum(lags: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    lags.flatten().reduce(u64::saturating_add)
}
