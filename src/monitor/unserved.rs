//! Share groups and streams groups, which a cluster may have although this broker serves neither.
//!
//! A share consumer that meets this broker as a leader waits without an error, so the operator has
//! to be told.

use std::collections::BTreeSet;

use crate::broker::coordinators::Kind;
use crate::monitor::listing::bounded;

/// Names that a sentence has; the others are counted.
const NAMED_MAX: usize = 3;

/// The groups of a cluster that only Apache Kafka's brokers serve.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Unserved {
    /// Whether the topic exists that the first share consumer of a cluster brings about.
    pub has_share_state: bool,
    /// The share groups that are known by name.
    pub share: BTreeSet<String>,
    /// The streams groups that are known by name.
    pub streams: BTreeSet<String>,
}

impl Unserved {
    /// The topic in which share groups keep their state.
    pub const SHARE_STATE: &str = Kind::ShareState.topic_name();

    /// Takes a group whose type, as ListGroups has it, is one of the two.
    pub fn add(&mut self, group: &str, kind: &str) {
        if kind.eq_ignore_ascii_case("share") {
            self.share.insert(group.to_owned());
        } else if kind.eq_ignore_ascii_case("streams") {
            self.streams.insert(group.to_owned());
        }
    }

    /// Each kind, and whether the cluster has it.
    pub fn kinds(&self) -> [(&'static str, bool); 2] {
        let has_share = self.has_share_state || !self.share.is_empty();
        [("share", has_share), ("streams", !self.streams.is_empty())]
    }

    /// A sentence for each kind that the cluster has, with the remedy. `who` does not serve them.
    pub fn problems(&self, who: &str) -> Vec<String> {
        let [(_, has_share), (_, has_streams)] = self.kinds();
        let share = has_share.then(|| {
            let found = named(&self.share).unwrap_or("__share_group_state exists".to_owned());
            format!(
                "Share groups are in use ({found}) and not served by {who}: their consumers \
                 stall or fail there. Reassign their topics, __consumer_offsets and \
                 __share_group_state to Apache Kafka brokers."
            )
        });
        let streams = named(&self.streams).filter(|_| has_streams).map(|found| {
            format!(
                "Streams groups are in use ({found}) and not served by {who}: they fail when their \
                 coordinator is there. Reassign __consumer_offsets to Apache Kafka brokers, or run \
                 them with group.protocol=classic."
            )
        });
        share.into_iter().chain(streams).collect()
    }
}

fn named(groups: &BTreeSet<String>) -> Option<String> {
    let names = groups.iter().take(NAMED_MAX).map(|it| format!("{:?}", bounded(it)));
    let more = groups.len().checked_sub(NAMED_MAX).filter(|it| *it != 0);
    let all = Vec::from_iter(names.chain(more.map(|it| format!("{it} more"))));
    (!all.is_empty()).then(|| all.join(", "))
}
