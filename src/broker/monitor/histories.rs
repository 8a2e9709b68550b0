//! The histories of groups, which every survey continues. So the first look at the status page
//! can already name a cause.

use std::collections::HashMap;
use std::sync::Arc;

use crate::coordinator::group::progress::Progress;
use crate::monitor::diagnosis::History;
use crate::monitor::lag::GroupLag;
use crate::monitor::listing::highest;
use crate::monitor::survey::{Survey, Topics};
use crate::shard::now;

/// Groups with members come first.
const FOLLOWED_GROUPS_MAX: usize = 10_000;
const FOLLOWED_PARTITIONS_MAX: usize = 50_000;
/// How many groups without members are followed; the newest commits come first. The other empty
/// groups lack only a trend, since the cause of their lag needs no history.
const FOLLOWED_EMPTY_GROUPS_MAX: usize = 1_000;

/// By group.
#[derive(Default)]
pub struct Histories(HashMap<Arc<str>, History>);

impl Histories {
    pub fn get(&self, group: &str) -> Option<&History> {
        self.0.get(group)
    }

    /// Takes in a survey, and forgets the groups that are no longer followed.
    pub fn follow(&mut self, survey: &Survey, topics: &Topics<'_>) {
        let uptime = survey.asked.saturating_duration_since(survey.shared.started);
        let now_ms = i64::try_from(uptime.as_millis()).unwrap_or(i64::MAX);
        let now = now();
        let all = Vec::from_iter(survey.groups());
        let last_commit = |(group, _): &(&Progress, bool)| {
            group.topics.iter().flat_map(|it| &it.committed_at).max().copied()
        };
        let empty = all.iter().copied().filter(|it| it.0.members == 0);
        let (empty, _) = highest(empty, FOLLOWED_EMPTY_GROUPS_MAX, last_commit);
        let joined = all.iter().copied().filter(|it| it.0.members != 0);
        let mut before = std::mem::take(&mut self.0);
        let mut room = FOLLOWED_PARTITIONS_MAX;
        for (progress, is_up) in joined.chain(empty).take(FOLLOWED_GROUPS_MAX) {
            let lag = GroupLag::of(progress, is_up, topics);
            let Some(left) = room.checked_sub(lag.partition_count()) else { continue };
            room = left;
            let mut history = before.remove(&progress.group).unwrap_or_default();
            if is_up {
                history.observe(&lag.group(survey, now), now_ms);
            }
            self.0.insert(progress.group.clone(), history);
        }
    }
}
