//! Groups that a cluster may have although this broker does not serve them: streams groups, and
//! share groups with a dead-letter topic.

use std::collections::BTreeSet;

use crate::broker::metadata::image::Image;
use crate::coordinator::share::ShareSettings;
use crate::format::kraft::ConfigResource;
use crate::monitor::listing::bounded;

/// The key of StreamsGroupHeartbeat, which only Apache Kafka's brokers have.
pub const STREAMS_GROUP_HEARTBEAT: i16 = 88;

/// Names that a sentence has; the others are counted.
const NAMED_MAX: usize = 3;

/// The groups of a cluster that only Apache Kafka's brokers serve.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Unserved {
    dead_letters: BTreeSet<String>,
    /// The streams groups that are known by name.
    pub streams: BTreeSet<String>,
}

impl Unserved {
    /// Takes a group if its type, as ListGroups has it, is not served.
    pub fn add(&mut self, group: &str, kind: &str) {
        if kind.eq_ignore_ascii_case("streams") {
            self.streams.insert(group.to_owned());
        }
    }

    /// Takes the groups whose configs name a dead-letter topic.
    pub fn add_dead_letters(&mut self, image: &Image) {
        for resource in image.settings().resources() {
            if let ConfigResource::Group(name) = resource
                && image.share_config(&ShareSettings::default(), name).has_dead_letters
            {
                self.dead_letters.insert(name.clone());
            }
        }
    }

    /// Each kind, and whether the cluster has it.
    pub fn kinds(&self) -> [(&'static str, bool); 2] {
        [("share", !self.dead_letters.is_empty()), ("streams", !self.streams.is_empty())]
    }

    /// A sentence for each kind that the cluster has, with the remedy. `who` does not serve them.
    pub fn problems(&self, who: &str) -> Vec<String> {
        let share = named(&self.dead_letters).map(|found| {
            format!(
                "Share groups with a dead-letter topic ({found}) get no records from {who}. Delete \
                 their errors.deadletterqueue.topic.name, or reassign their topics to Apache Kafka \
                 brokers."
            )
        });
        let streams = named(&self.streams).map(|found| {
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
