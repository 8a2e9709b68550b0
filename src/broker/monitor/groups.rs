//! The groups in `/status`: the list of all groups, the groups that lag for a known cause, and the
//! details of a single group.

use serde_json::{Value, json};

use crate::monitor::diagnosis::Diagnosis;
use crate::monitor::histories::Histories;
use crate::monitor::lag::GroupLag;
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::Survey;
use crate::monitor::unread;
use crate::units::Timestamp;

/// The list of problems names at most this many groups, and counts the others.
pub const LAGGING_NAMED_MAX: usize = 5;
const TOPICS_OF_GROUP_MAX: usize = 3;

/// All groups of a survey.
pub(super) struct Groups<'a> {
    /// In the order of the groups' names.
    pub lags: &'a [GroupLag<'a>],
    pub survey: &'a Survey,
    pub histories: &'a Histories,
    pub now: Timestamp,
}

impl Groups<'_> {
    /// The group's row in the list of groups.
    pub fn row(&self, lag: &GroupLag<'_>) -> Value {
        let (topics, omitted) = highest(&lag.topics, TOPICS_OF_GROUP_MAX, |topic| topic.records);
        let mut row = self.with_diagnosis(lag, |diagnosis| diagnosis.summary());
        row["topics"] = topics.iter().map(|topic| &*topic.progress.topic).collect();
        row["topics_omitted"] = omitted.into();
        self.with_totals(row, lag)
    }

    /// The details of one group, or null if there is no such group. `name` is the group's name, or
    /// the shortened form that the list shows.
    pub fn details(&self, name: &str, rows_max: usize) -> Value {
        let by_listed_name = self.lags.iter().find(|lag| bounded(&lag.progress.group) == name);
        let by_full_name = || self.lags.iter().find(|lag| &*lag.progress.group == name);
        let Some(lag) = by_listed_name.or_else(by_full_name) else { return Value::Null };
        let details = self.with_diagnosis(lag, |diagnosis| diagnosis.details(rows_max));
        self.with_totals(details, lag)
    }

    /// Returns the worst of the groups that lag for a known cause, and the number of the others.
    /// Groups with members come first, because a server may have many abandoned groups.
    pub fn lagging(&self) -> (Vec<Value>, usize) {
        let lagging = self
            .lags
            .iter()
            .filter(|lag| self.with_diagnosis(lag, |diagnosis| diagnosis.cause().is_some()));
        let rank = |lag: &&GroupLag<'_>| (lag.progress.members != 0, lag.records);
        let (worst, omitted) = highest(lagging, LAGGING_NAMED_MAX, rank);
        let problems = worst
            .into_iter()
            .filter_map(|lag| self.with_diagnosis(lag, |diagnosis| diagnosis.problem()));
        (problems.collect(), omitted)
    }

    /// Replaces the diagnosis' lag by that of the metrics, which also counts the last known figures
    /// of an offline partition or a silent shard. Adds the offsets that the group has lost.
    fn with_totals(&self, mut group: Value, lag: &GroupLag<'_>) -> Value {
        let complete_lag = if lag.unknown_partitions == 0 { lag.records } else { None };
        group["lag"] = json!(complete_lag);
        group["known_lag"] = json!(lag.records);
        unread::add_to_group(&mut group, &self.survey.unread, &lag.progress.group);
        group
    }

    /// Diagnoses a group and passes the diagnosis to `read`. It can't be returned, because it
    /// borrows a temporary description of the group.
    fn with_diagnosis<T>(&self, lag: &GroupLag<'_>, read: impl FnOnce(&Diagnosis<'_>) -> T) -> T {
        let group = lag.describe(self.survey, self.now);
        read(&Diagnosis::of(&group, self.histories.get(group.name)))
    }
}

/// The sentence that counts the lagging groups which are not named, if there are any.
pub fn more_lagging(count: usize) -> Option<String> {
    (count != 0).then(|| format!("Further groups that lag for a known cause: {count}."))
}
