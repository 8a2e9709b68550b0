//! The choice of the topics that the forwarder copies and holds.

use std::fmt;

use super::TopicPatterns;
use crate::format::names::TopicName;

/// The cures for a topic that an earlier start holds for the forwarder, and this start omits.
pub const OMITTED_REMEDY: &str = "add the topic to uringlog.forward.topics. To give up its \
    unforwarded records instead, name it in uringlog.forward.topics.exclude, or end the old hold \
    with the item `uringlog-forward:` in uringlog.retention.groups";

/// `uringlog.forward.topics` and `uringlog.forward.topics.exclude`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ForwardedTopics {
    pub(super) included: TopicPatterns,
    pub(super) excluded: TopicPatterns,
}

/// The reason why a topic is neither forwarded nor held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Exclusion {
    /// Only a pattern matches the topic, and its name says that it holds a tool's own state.
    ToolState,
    /// `uringlog.forward.topics.exclude` matches the topic.
    Listed,
}

impl ForwardedTopics {
    /// Whether the topic is forwarded.
    pub fn matches(&self, topic: &TopicName) -> bool {
        self.included.matches(topic) && self.exclusion(topic).is_none()
    }

    /// Why the topic is excluded. A topic that is merely omitted is not, nor is an internal one.
    pub fn exclusion(&self, topic: &TopicName) -> Option<Exclusion> {
        Exclusion::of(topic, &self.included, &self.excluded)
    }

    /// The items of `uringlog.forward.topics`, as they were written.
    pub fn texts(&self) -> &[String] {
        self.included.texts()
    }
}

impl fmt::Display for ForwardedTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.included.texts().join(","))?;
        match self.excluded.texts() {
            [] => Ok(()),
            excluded => write!(f, " except {}", excluded.join(",")),
        }
    }
}

impl Exclusion {
    /// How to get the topic forwarded after all.
    pub fn remedy(self) -> &'static str {
        match self {
            Exclusion::ToolState => {
                "add its exact name to uringlog.forward.topics, whose default is .*"
            }
            Exclusion::Listed => "take it out of uringlog.forward.topics.exclude",
        }
    }

    pub(super) fn of(
        topic: &TopicName,
        included: &TopicPatterns,
        excluded: &TopicPatterns,
    ) -> Option<Exclusion> {
        if excluded.matches(topic) {
            Some(Exclusion::Listed)
        } else if is_tool_state(topic) && included.matches(topic) && !included.names(topic) {
            Some(Exclusion::ToolState)
        } else {
            None
        }
    }
}

/// Whether schema registries, MirrorMaker, Connect and the like use such a name for their state.
/// Such a tool at the hub would take a site's records for its own.
fn is_tool_state(topic: &TopicName) -> bool {
    let name = topic.as_str();
    name.starts_with('_')
        || name.ends_with(".internal")
        || name.ends_with("-internal")
        || ["connect-configs", "connect-offsets", "connect-status"].contains(&name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(lists: [&str; 2], topic: &str, is_forwarded: bool, exclusion: Option<Exclusion>) {
        let [included, excluded] = lists.map(|list| TopicPatterns::parse(list).expect("valid"));
        let topics = ForwardedTopics { included, excluded };
        let topic = TopicName::new(topic).expect("it is valid");
        assert_eq!((topics.matches(&topic), topics.exclusion(&topic)), (is_forwarded, exclusion));
    }

    #[test]
    fn only_an_exact_name_forwards_the_state_of_a_tool() {
        let connect = ["connect-configs", "connect-offsets", "connect-status"];
        for topic in ["_schemas", "mm2.site.internal", "app-internal"].into_iter().chain(connect) {
            check([".*", ""], topic, false, Some(Exclusion::ToolState));
            check([&format!("{topic}|other"), ""], topic, false, Some(Exclusion::ToolState));
            check([&format!(".*,{topic}"), ""], topic, true, None);
            check(["other", ""], topic, false, None);
        }
        check([r"mm2\.site\.internal", ""], "mm2.site.internal", true, None);
        for topic in ["internal", "a_b", "a.internal.b", "connect-events"] {
            check([".*", ""], topic, true, None);
        }
    }

    #[test]
    fn the_exclude_list_wins() {
        check([".*", "debug-.*"], "debug-1", false, Some(Exclusion::Listed));
        check([".*", "debug-.*"], "alarms", true, None);
        check(["_schemas", ".*"], "_schemas", false, Some(Exclusion::Listed));
        check(["alarms", "debug"], "debug", false, Some(Exclusion::Listed));
    }

    #[test]
    fn an_internal_topic_is_neither_forwarded_nor_excluded() {
        for lists in [[".*", ""], [".*", ".*"], ["__consumer_offsets", ""]] {
            check(lists, "__consumer_offsets", false, None);
        }
    }
}
