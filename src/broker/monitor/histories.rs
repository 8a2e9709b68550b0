//! The histories of groups. Every survey continues them, so the status page can name the cause of a
//! lag as soon as somebody opens it.

use std::collections::HashMap;
use std::sync::Arc;

use crate::monitor::diagnosis::History;
use crate::monitor::lag::GroupLag;
use crate::monitor::listing::highest;
use crate::monitor::survey::{Survey, SurveyedGroup, Topics};
use crate::shard::now;
use crate::units::Timestamp;

/// The number of groups that have a history. Groups with members take precedence.
const FOLLOWED_GROUPS_MAX: usize = 10_000;
const FOLLOWED_PARTITIONS_MAX: usize = 50_000;
/// The number of groups without members that have a history. Those with the newest commits take
/// precedence. The other empty groups lack only a trend, since the cause of their lag needs no
/// history.
const FOLLOWED_EMPTY_GROUPS_MAX: usize = 1_000;

/// The history of each group, by its name.
#[derive(Default)]
pub struct Histories(HashMap<Arc<str>, History>);

fn last_commit_time(group: &SurveyedGroup<'_>) -> Option<Timestamp> {
    group.progress.topics.iter().flat_map(|topic| &topic.committed_at).max().copied()
}

impl Histories {
    pub fn get(&self, group: &str) -> Option<&History> {
        self.0.get(group)
    }

    /// Takes in a survey, and forgets the groups that are no longer followed.
    /// Adds a survey to the histories, and forgets the groups that are no longer followed.
    pub fn update(&mut self, survey: &Survey, topics: &Topics<'_>) {
        let uptime = survey.asked_at.saturating_duration_since(survey.shared.started);
        let uptime_ms = i64::try_from(uptime.as_millis()).unwrap_or(i64::MAX);
        let now = now();

        let active_groups = survey.groups().filter(|group| group.progress.members != 0);
        let empty_groups = survey.groups().filter(|group| group.progress.members == 0);
        let (empty_groups, _) = highest(empty_groups, FOLLOWED_EMPTY_GROUPS_MAX, last_commit_time);

        let mut old_histories = std::mem::take(&mut self.0);
        let mut partitions_left = FOLLOWED_PARTITIONS_MAX;
        for group in active_groups.chain(empty_groups).take(FOLLOWED_GROUPS_MAX) {
            let lag = GroupLag::of(group, topics);
            let partition_count = lag.partition_count();
            if partitions_left < partition_count {
                continue;
            }
            partitions_left -= partition_count;

            let name = &group.progress.group;
            let mut history = old_histories.remove(name).unwrap_or_default();
            if group.is_shard_up {
                history.observe(&lag.describe(survey, now), uptime_ms);
            }
            self.0.insert(name.clone(), history);
        }
    }
}
