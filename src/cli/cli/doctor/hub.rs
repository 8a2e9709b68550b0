//! `doctor --forward`: tries the hub, the login and the topics that would be forwarded.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::{Lines, Remote};
use crate::broker::files::settings_record::SettingsRecord;
use crate::config::{FORWARD_GROUP, ForwardConfig, Holds, OMITTED_REMEDY, ServerConfig};
use crate::format::names::{DirectoryState, PartitionDirectory, TopicName};
use crate::format::properties;
use crate::forwarder::trial::{self, TopicState, Trouble};
use crate::inspect::words::plural;

pub(super) fn examine(server: &ServerConfig, config: &ForwardConfig, directory: &Path) -> Remote {
    let mut out = Lines(String::new());
    out.line("hub", &config.bootstrap.join(","));
    let mut found = Remote { subject: "hub", ..Remote::default() };
    let (forwarded, others): (Vec<TopicName>, Vec<TopicName>) =
        topics(config, directory).partition(|topic| config.topics.matches(topic));
    let topics: Vec<String> = forwarded.iter().map(TopicName::to_string).collect();
    let tried = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(trial::run(config, &topics)).map_err(text),
        Err(error) => Err(format!("cannot set the process up: {error}")),
    };
    match tried {
        Ok(trial) => {
            out.line("  login", &format!("works, in cluster {}", trial.cluster_id.escape_debug()));
            if cluster_id(directory).is_some_and(|own| own == trial.cluster_id) {
                let problem = "the hub has this directory's cluster id, so it may be this server";
                let remedy = "check its address, unless both were given the same CLUSTER_ID";
                found.warnings.push(super::verdict::warning(problem, remedy));
            }
            for (name, state) in trial.topics {
                out.line("  topic", &format!("{name}: {}", describe(&name, state, &mut found)));
            }
        }
        Err(failure) => {
            out.line("  login", "FAILED");
            found.failure = Some(failure);
        }
    }
    let holds = holds_of_start(server, directory);
    for topic in others {
        let remedy = match config.topics.exclusion(&topic) {
            Some(exclusion) => exclusion.remedy(),
            None => "add it to uringlog.forward.topics",
        };
        out.line("  not forwarded", &format!("{topic}: to forward it, {remedy}"));
        if holds.groups_of(&topic).contains(&FORWARD_GROUP.into()) {
            let problem = format!("the topic {topic} is held for the hub, but not forwarded");
            found.warnings.push(super::verdict::warning(&problem, OMITTED_REMEDY));
        }
    }
    Remote { lines: out.0, ..found }
}

/// The holds that a start would have, including those that the directory has recorded.
fn holds_of_start(server: &ServerConfig, directory: &Path) -> Holds {
    let recorded = SettingsRecord::read_unconfirmed(directory).and_then(|record| record.retention);
    let mut server = server.clone();
    server.keep_retention(&recorded.unwrap_or_default());
    server.holds
}

/// Describes a topic, and adds its fault to `found`.
fn describe(name: &str, state: TopicState, found: &mut Remote) -> String {
    match state {
        TopicState::Writable { partitions, is_readable } => {
            let reading = if is_readable { "and" } else { "but not" };
            format!("writable {reading} readable, {}", plural(partitions, "partition"))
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

fn cluster_id(directory: &Path) -> Option<String> {
    let bytes = fs::read(directory.join(properties::FILE_NAME)).ok()?;
    Some(properties::parse(&bytes).ok()?.cluster_id)
}

/// The directory's topics and those that the settings name, without the internal ones.
fn topics(config: &ForwardConfig, directory: &Path) -> impl Iterator<Item = TopicName> {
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
    topics.into_iter().filter(|topic| !topic.is_internal())
}
