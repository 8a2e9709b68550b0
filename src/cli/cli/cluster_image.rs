//! `uringlog cluster image`: features, brokers and partitions as recorded in a metadata log on
//! disk.

use std::io::Write;

use serde_json::{Value, json};

use super::args::admin::ClusterImage;
use super::command::CommandError;
use super::output::{self, Cell, Output, Table, Tone, left, right};
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Registration;
use crate::config::HostPort;
use crate::format::kraft::{BrokerRegistration, Endpoint};
use crate::format::properties::DirectoryId;
use crate::inspect::image::{self, StoredImage};
use crate::units::{BrokerId, PartitionId};

/// Runs the command.
///
/// # Errors
/// [`CommandError::Usage`] when the files can't be read.
pub fn run(options: &ClusterImage, out: &mut impl Write) -> Result<(), CommandError> {
    let StoredImage { image, warnings } =
        image::read(&options.path).map_err(|error| CommandError::Usage(error.to_string()))?;
    for warning in &warnings {
        output::say(&format!("warning: {warning}"));
    }
    let output = options.output();
    let text = if output.json { format!("{:#}\n", json(&image)) } else { text(&image, output) };
    output::print(out, &text)
}

fn text(image: &Image, output: Output) -> String {
    let controllers = joined(image.controller_ids().map(|id| id.to_string()));
    let mut text = format!("metadata before offset {}, controllers {controllers}\n", image.log_end);
    for table in [features_table(image), brokers_table(image), partitions_table(image)] {
        text.push('\n');
        text += &table.render(output.colour, output.width);
    }
    text
}

fn features_table(image: &Image) -> Table {
    let mut table = Table::new(&[left("FEATURE"), right("LEVEL")]);
    for (name, level) in image.features() {
        table.row([Cell::from(name.as_str()), Cell::from(*level)]);
    }
    table
}

fn brokers_table(image: &Image) -> Table {
    let mut table = Table::new(&[
        right("BROKER"),
        right("EPOCH"),
        left("STATE"),
        left("RACK"),
        left("LISTENERS"),
        left("DIRECTORIES").optional(1),
    ]);
    for broker in image.brokers() {
        let listener = |endpoint: &Endpoint| format!("{}://{}", endpoint.name, address(endpoint));
        table.row([
            Cell::from(broker.id.0),
            Cell::from(broker.epoch),
            state(broker),
            Cell::from(broker.rack.as_deref().unwrap_or("-")),
            Cell::from(joined(broker.endpoints.iter().map(listener))),
            Cell::from(joined(broker.directories.iter().copied().map(directory))),
        ]);
    }
    table
}

fn state(broker: &BrokerRegistration) -> Cell {
    let (word, tone) = match (broker.is_fenced, broker.is_shutting_down) {
        (true, _) => ("fenced", Tone::Bad),
        (false, true) => ("stopping", Tone::Warning),
        (false, false) => ("up", Tone::Good),
    };
    let cordoned = if broker.is_cordoned() { ",cordoned" } else { "" };
    Cell::from(format!("{word}{cordoned}")).toned(tone)
}

fn partitions_table(image: &Image) -> Table {
    let mut table = Table::new(&[
        left("TOPIC"),
        right("PARTITION"),
        right("LEADER"),
        right("LEADER-EPOCH").optional(1),
        right("PARTITION-EPOCH").optional(3),
        left("REPLICAS"),
        left("ISR"),
        left("ELR"),
        left("ADDING").optional(2),
        left("REMOVING").optional(2),
        left("DIRECTORIES").optional(4),
    ]);
    for topic in image.topics() {
        for (number, partition) in topic.partitions().zip(&topic.registrations) {
            let leader = partition.leader().map(|leader| Cell::from(leader.0));
            table.row([
                Cell::from(topic.name.as_str()),
                Cell::from(u64::from(number.0)),
                leader.unwrap_or_else(|| Cell::from("none").toned(Tone::Bad)),
                Cell::from(partition.leader_epoch.0),
                Cell::from(partition.partition_epoch),
                Cell::from(listed(partition.replicas())),
                Cell::from(listed(partition.isr())),
                Cell::from(listed(partition.eligible())),
                Cell::from(listed(partition.adding())),
                Cell::from(listed(partition.removing())),
                Cell::from(joined(directories(partition))),
            ]);
        }
    }
    table
}

fn json(image: &Image) -> Value {
    let features = image.features().iter().map(|(name, level)| (name.as_str(), *level));
    json!({
        "end_offset": image.log_end.0,
        "features": features.collect::<Value>(),
        "controllers": ids(&image.controller_ids().collect::<Vec<_>>()),
        "brokers": image.brokers().map(broker_json).collect::<Value>(),
        "topics": image.topics().map(|topic| topic_json(topic)).collect::<Value>(),
    })
}

fn broker_json(broker: &BrokerRegistration) -> Value {
    let listeners =
        broker.endpoints.iter().map(|endpoint| (endpoint.name.as_str(), address(endpoint)));
    json!({
        "id": broker.id.0,
        "epoch": broker.epoch,
        "fenced": broker.is_fenced,
        "in_controlled_shutdown": broker.is_shutting_down,
        "cordoned": broker.is_cordoned(),
        "rack": broker.rack,
        "listeners": listeners.collect::<Value>(),
        "directories": broker.directories.iter().copied().map(directory).collect::<Value>(),
    })
}

fn topic_json(topic: &Topic) -> Value {
    let partitions = topic.partitions().zip(&topic.registrations);
    json!({
        "name": topic.name.as_str(),
        "id": topic.id.to_string(),
        "configs": topic.overrides,
        "partitions": partitions.map(partition_json).collect::<Value>(),
    })
}

fn partition_json((number, partition): (PartitionId, &Registration)) -> Value {
    json!({
        "partition": number.0,
        "leader": partition.leader().map(|leader| leader.0),
        "leader_epoch": partition.leader_epoch.0,
        "partition_epoch": partition.partition_epoch,
        "recovering": partition.recovery_state != 0,
        "replicas": ids(partition.replicas()),
        "isr": ids(partition.isr()),
        "elr": ids(partition.eligible()),
        "last_known_elr": ids(partition.last_known_eligible()),
        "adding": ids(partition.adding()),
        "removing": ids(partition.removing()),
        "directories": directories(partition).collect::<Value>(),
    })
}

/// Returns the log directories of the partition's replicas, in the order of the replicas.
fn directories(partition: &Registration) -> impl Iterator<Item = String> {
    partition
        .replicas()
        .iter()
        .filter_map(|replica| partition.directory_of(*replica))
        .map(directory)
}

fn directory(id: DirectoryId) -> String {
    match id {
        DirectoryId::MIGRATING => "MIGRATING".to_owned(),
        DirectoryId::UNASSIGNED => "UNASSIGNED".to_owned(),
        DirectoryId::LOST => "LOST".to_owned(),
        _ => id.to_string(),
    }
}

fn address(endpoint: &Endpoint) -> String {
    HostPort { host: endpoint.host.clone(), port: endpoint.port }.to_string()
}

fn ids(brokers: &[BrokerId]) -> Value {
    brokers.iter().map(|broker| broker.0).collect()
}

fn listed(brokers: &[BrokerId]) -> String {
    joined(brokers.iter().map(ToString::to_string))
}

fn joined(words: impl Iterator<Item = String>) -> String {
    let text = words.collect::<Vec<_>>().join(",");
    if text.is_empty() { "-".to_owned() } else { text }
}
