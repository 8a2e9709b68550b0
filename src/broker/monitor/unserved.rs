//! Groups that a cluster may have although this broker does not serve them: streams groups, and
//! share groups with a dead-letter topic.

use std::collections::BTreeSet;

use crate::broker::metadata::image::Image;
use crate::coordinator::share::ShareSettings;
use crate::format::kraft::ConfigResource;
use crate::monitor::listing::bounded;

/// The API key of StreamsGroupHeartbeat, which only Apache Kafka's brokers have.
pub const STREAMS_GROUP_HEARTBEAT: i16 = 88;

/// A sentence names at most this many groups, and counts the others.
const NAMED_MAX: usize = 3;

/// The groups of a cluster that only Apache Kafka's brokers serve.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Unserved {
    /// The share groups with a dead-letter topic.
    dead_letters: BTreeSet<String>,
    /// The streams groups that are known by name.
    pub streams: BTreeSet<String>,
}

impl Unserved {
    /// Adds a group if its type, as ListGroups reports it, is not served.
    pub fn add(&mut self, group: &str, kind: &str) {
        if kind.eq_ignore_ascii_case("streams") {
            self.streams.insert(group.to_owned());
        }
    }

    /// Adds the groups whose configs name a dead-letter topic.
    pub fn add_dead_letters(&mut self, image: &Image) {
        for resource in image.settings().resources() {
            if let ConfigResource::Group(name) = resource
                && image.share_config(&ShareSettings::default(), name).has_dead_letters
            {
                self.dead_letters.insert(name.clone());
            }
        }
    }

    /// The name of each kind of unserved group, and whether the cluster has such groups.
    pub fn kinds(&self) -> [(&'static str, bool); 2] {
        [("share", !self.dead_letters.is_empty()), ("streams", !self.streams.is_empty())]
    }

    /// A sentence with the remedy for each kind that the cluster has, in the order of
    /// [`Unserved::kinds`]. `who` names the brokers that do not serve the groups.
    pub fn problems(&self, who: &str) -> Vec<String> {
        let share = list_names(&self.dead_letters).map(|names| {
            format!(
                "Share groups with a dead-letter topic ({names}) get no records from {who}. Delete \
                 their errors.deadletterqueue.topic.name, or reassign their topics to Apache Kafka \
                 brokers."
            )
        });
        let streams = list_names(&self.streams).map(|names| {
            format!(
                "Streams groups are in use ({names}) and not served by {who}: they fail when their \
                 coordinator is there. Reassign __consumer_offsets to Apache Kafka brokers, or run \
                 them with group.protocol=classic."
            )
        });
        share.into_iter().chain(streams).collect()
    }
}

/// Lists the first names and counts the others. Returns `None` if there are no groups.
fn list_names(groups: &BTreeSet<String>) -> Option<String> {
    if groups.is_empty() {
        return None;
    }
    let mut parts: Vec<_> =
        groups.iter().take(NAMED_MAX).map(|name| format!("{:?}", bounded(name))).collect();
    let omitted = groups.len().saturating_sub(NAMED_MAX);
    if omitted != 0 {
        parts.push(format!("{omitted} more"));
    }
    Some(parts.join(", "))
}
