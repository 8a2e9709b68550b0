//! The lag of groups, by the rule of `uringlog group describe`: the records between the committed
//! offset, or the log start if that is later, and the high watermark.

use crate::broker::monitor::census::State;
use crate::broker::monitor::survey::{Row, Survey, Topics};
use crate::coordinator::group::progress::{Progress, TopicProgress};
use crate::units::{Offset, usize_of};

/// A group with its lag.
pub struct GroupLag<'a> {
    pub progress: &'a Progress,
    /// Of the partitions where it is known, if there are any.
    pub records: Option<u64>,
    /// Partitions that may add to it: read and never committed, offline, or on a silent shard.
    pub unknown: usize,
    pub topics: Vec<TopicLag<'a>>,
}

/// A group in one topic.
pub struct TopicLag<'a> {
    pub progress: &'a TopicProgress,
    pub records: Option<u64>,
    rows: &'a [Row<'a>],
}

/// All groups, by name.
pub fn of_groups<'a>(survey: &'a Survey, topics: &'a Topics<'a>) -> Vec<GroupLag<'a>> {
    let mut groups = Vec::new();
    for (_, is_up, census) in survey.censuses() {
        groups.extend(census.groups.iter().map(|it| GroupLag::of(it, is_up, topics)));
    }
    groups.sort_by_key(|it| &it.progress.group);
    groups
}

impl<'a> GroupLag<'a> {
    fn of(progress: &'a Progress, is_fresh: bool, topics: &'a Topics<'a>) -> GroupLag<'a> {
        let topics = Vec::from_iter(progress.topics.iter().filter_map(|progress| {
            let lag = TopicLag { progress, records: None, rows: topics.get(&*progress.topic)? };
            Some(TopicLag { records: sum(lag.partitions().map(|(.., lag)| lag)), ..lag })
        }));
        let unknown = topics.iter().map(|it| it.unknown(is_fresh)).sum();
        GroupLag { progress, records: sum(topics.iter().map(|it| it.records)), unknown, topics }
    }
}

impl<'a> TopicLag<'a> {
    /// Those with a committed offset: that offset, and the lag.
    pub fn partitions(&self) -> impl Iterator<Item = (&'a Row<'a>, Offset, Option<u64>)> {
        self.progress.committed.iter().filter_map(|&(number, committed)| {
            let row = self.rows.get(usize_of(number.0.into()))?;
            let from = row.figures.log_start.map_or(committed, |start| start.max(committed));
            Some((row, committed, row.figures.high_watermark.map(|it| it.0.saturating_sub(from.0))))
        })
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

fn sum(lags: impl Iterator<Item = Option<u64>>) -> Option<u64> {
    lags.flatten().reduce(u64::saturating_add)
}
