//! `doctor --forward`: tries the hub, the login and the topics that would be forwarded.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{Lines, Remote};
use crate::config::ForwardConfig;
use crate::format::names::{DirectoryState, PartitionDirectory, TopicName};
use crate::format::properties;
use crate::forwarder::trial::{self, TopicState, Trouble};
use crate::inspect::words::plural;

pub(super) fn examine(config: &ForwardConfig, directory: &Path) -> Remote {
    let mut out = Lines(String::new());
    out.line("hub", &config.bootstrap.join(","));
    let mut found = Remote { subject: "hub", ..Remote::default() };
    let own_cluster_id = cluster_id(directory);
    let topics = topics(config, directory);
    let tried = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(trial::run(config, &own_cluster_id, &topics)).map_err(text),
        Err(error) => Err(format!("cannot set the process up: {error}")),
    };
    match tried {
        Ok(trial) => {
            out.line("  login", &format!("works, in cluster {}", trial.cluster_id.escape_debug()));
            for (name, state) in trial.topics {
                out.line("  topic", &format!("{name}: {}", describe(&name, state, &mut found)));
            }
        }
        Err(failure) => {
            out.line("  login", "FAILED");
            found.failure = Some(failure);
        }
    }
    Remote { lines: out.0, ..found }
}

/// Describes a topic, and adds its fault to `found`.
fn describe(name: &str, state: TopicState, found: &mut Remote) -> String {
    match state {
        TopicState::Writable(partitions) => {
            format!("writable, {}", plural(partitions, "partition"))
        }
        TopicState::Missing => {
            let problem = format!("the hub has no topic {name}");
            let remedy = "create it there, unless the hub creates topics by itself";
            found.warnings.push(super::verdict::warning(&problem, remedy));
            "missing".to_owned()
        }
        TopicState::Unusable(trouble) => {
            found.failure.get_or_insert(text(trouble));
            "FAILED".to_owned()
        }
    }
}

fn text(trouble: Trouble) -> String {
    format!("{}; {}", trouble.cause.replace(char::is_control, " "), trouble.remedy)
}

/// A directory without an id gets one that no hub has.
fn cluster_id(directory: &Path) -> String {
    let bytes = fs::read(directory.join(properties::FILE_NAME)).unwrap_or_default();
    let parsed = properties::parse(&bytes).ok();
    parsed.map_or_else(|| uuid::Uuid::new_v4().to_string(), |parsed| parsed.cluster_id)
}

/// The directory's topics that would be forwarded, and those that the settings name.
fn topics(config: &ForwardConfig, directory: &Path) -> Vec<String> {
    let named = config.topics.texts().iter().filter_map(|text| TopicName::new(text).ok());
    let mut topics: BTreeSet<TopicName> = named.collect();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        if let Ok(folder) = PartitionDirectory::parse(&entry.file_name().to_string_lossy())
            && folder.state == DirectoryState::Live
            && folder.topic != TopicName::cluster_metadata()
        {
            topics.insert(folder.topic);
        }
    }
    topics.iter().filter(|topic| config.topics.matches(topic)).map(TopicName::to_string).collect()
}
