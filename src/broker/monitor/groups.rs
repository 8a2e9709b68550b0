//! The groups in `/status`: their list, those that lag for a known cause, and one in full.

use serde_json::{Value, json};

use crate::monitor::diagnosis::Diagnosis;
use crate::monitor::histories::Histories;
use crate::monitor::lag::GroupLag;
use crate::monitor::listing::{bounded, highest};
use crate::monitor::survey::Survey;
use crate::units::Timestamp;

/// Groups that the problems name; the others are counted.
pub const LAGGING_NAMED_MAX: usize = 5;
const TOPICS_OF_GROUP_MAX: usize = 3;

/// All groups of a survey, by name.
pub(super) struct Groups<'a> {
    pub all: &'a [GroupLag<'a>],
    pub survey: &'a Survey,
    pub histories: &'a Histories,
    pub now: Timestamp,
}

impl Groups<'_> {
    pub fn row(&self, lag: &GroupLag<'_>) -> Value {
        let (topics, more) = highest(&lag.topics, TOPICS_OF_GROUP_MAX, |it| it.records);
        let mut row = self.diagnosed(lag, |it| it.summary());
        row["topics"] = Value::from_iter(topics.iter().map(|it| &*it.progress.topic));
        row["topics_omitted"] = more.into();
        with_totals(row, lag)
    }

    /// By its name, or by what a list shows for it; null if there is no such group.
    pub fn opened(&self, name: &str, rows_max: usize) -> Value {
        let listed = self.all.iter().find(|it| bounded(&it.progress.group) == name);
        let found = listed.or_else(|| self.all.iter().find(|it| &*it.progress.group == name));
        let details = |lag| with_totals(self.diagnosed(lag, |it| it.details(rows_max)), lag);
        found.map_or(Value::Null, details)
    }

    /// The worst of those with a cause, and how many others there are. Groups with members come
    /// first: a server may have many that were abandoned.
    pub fn lagging(&self) -> (Vec<Value>, usize) {
        let lagging = self.all.iter().filter(|lag| self.diagnosed(lag, |it| it.cause().is_some()));
        let rank = |it: &&GroupLag<'_>| (it.progress.members != 0, it.records);
        let (named, more) = highest(lagging, LAGGING_NAMED_MAX, rank);
        let entry = |lag: &GroupLag<'_>| self.diagnosed(lag, |it| it.problem());
        (named.into_iter().filter_map(entry).collect(), more)
    }

    fn diagnosed<T>(&self, lag: &GroupLag<'_>, tell: impl FnOnce(&Diagnosis<'_>) -> T) -> T {
        let group = lag.group(self.survey, self.now);
        tell(&Diagnosis::of(&group, self.histories.get(group.name)))
    }
}

/// The problem that stands for the groups which are not named.
pub fn more_lagging(count: usize) -> Option<String> {
    (count != 0).then(|| format!("Further groups that lag for a known cause: {count}."))
}

/// As in the metrics, which also count what an offline partition or a silent shard has last said.
fn with_totals(mut group: Value, lag: &GroupLag<'_>) -> Value {
    group["lag"] = json!(lag.records.filter(|_| lag.unknown == 0));
    group["known_lag"] = json!(lag.records);
    group
}
