//! `uringlog cluster reassign`: gives partitions so many replicas on these brokers, evenly.
//!
//! The controller does the work, and drops a replica only when the new ones are in sync. So the
//! command may be interrupted at any time, and a second run goes on from what it finds.

pub mod layout;

mod min_isr;

mod progress;

use std::io::Write;

use serde_json::{Value, json};

use super::args::reassign::Reassign;
use super::command::CommandError;
use super::output::{self, Cell, Table, left, right};
use crate::client::{Client, Node, Topic, TopicPartition};
use crate::inspect::words::plural;
use crate::sorting::DynSort;
use layout::{Layout, Racks};

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(options: &Reassign, out: &mut impl Write) -> Result<(), CommandError> {
    let client = options.server.server.connect().await?;
    let brokers = client.describe_cluster().await?.brokers;
    let mut layouts = current(&client, options).await?;
    let racks = allowed(options, &brokers, &layouts)?;
    layouts.iter().try_for_each(|it| check(it, &racks, options))?;
    layout::place(&mut layouts, &racks);
    let settings = min_isr::read(&client, &layouts, options.min_isr.is_some()).await?;
    if options.min_isr.is_none() {
        min_isr::refuse_stalls(&settings)?;
    }
    let changed = Vec::from_iter(layouts.iter().filter(|it| it.target != it.current));
    let (output, json) = (options.server.output(), json(&changed, options.dry_run));
    if options.dry_run {
        return output.show(out, &table(&changed), &json);
    }
    min_isr::lower(&client, &settings).await?;
    let wanted = |it: &&Layout| (TopicPartition::new(&it.topic, it.index), it.target.clone());
    client.reassign(&Vec::from_iter(changed.iter().map(wanted))).await?;
    if !changed.is_empty() {
        let count = plural(changed.len(), "partition");
        output::say(&format!("reassigning {count}; if this is interrupted, run it again"));
    }
    progress::wait(&client, &layouts).await?;
    if let Some(wanted) = options.min_isr {
        min_isr::raise(&client, &settings, wanted.into(), options.topic.is_empty()).await?;
    }
    output.line(out, &summary(&layouts, &racks, options), &json)
}

/// The chosen partitions as they are, or as an earlier reassignment will leave them.
async fn current(client: &Client, options: &Reassign) -> Result<Vec<Layout>, CommandError> {
    let (moving, mut topics) = (client.reassignments().await?, client.metadata(None).await?.topics);
    let names = Vec::from_iter(options.topic.iter().map(|it| it.as_str()));
    if let Some(name) = names.iter().find(|name| topics.iter().all(|it| it.name != **name)) {
        return Err(CommandError::Usage(format!("there is no topic {name}")));
    }
    topics.retain(|it| names.is_empty() || names.contains(&it.name.as_str()));
    topics.dyn_sort_by(|one, other| one.name.cmp(&other.name));
    let mut layouts = Vec::new();
    for Topic { name, partitions, .. } in topics {
        for it in partitions {
            let (mut current, at) = (it.replicas, TopicPartition::new(&name, it.index));
            current.retain(|id| moving.get(&at).is_none_or(|(_, removing)| !removing.contains(id)));
            let factor = options.replicas.map_or(current.len(), usize::from).max(1);
            let (topic, index, in_sync) = (name.clone(), it.index, it.in_sync);
            layouts.push(Layout { topic, index, current, in_sync, factor, target: Vec::new() });
        }
    }
    Ok(layouts)
}

/// A broker that is down gets no replicas, and loses its own only if the operator says so.
fn allowed(
    options: &Reassign,
    brokers: &[Node],
    layouts: &[Layout],
) -> Result<Racks, CommandError> {
    let refuse = |text: String| Err(CommandError::Usage(text));
    let runs = |id: &i32| brokers.iter().any(|it| it.id == *id && !it.fenced);
    let holds = |id: &i32| layouts.iter().any(|it| it.current.contains(id));
    let is_wanted = |id: &i32| {
        !options.without.contains(id) && (options.to.is_empty() || options.to.contains(id))
    };
    let is_known = |id: &i32| holds(id) || brokers.iter().any(|it| it.id == *id);
    if let Some(id) = options.to.iter().chain(&options.without).find(|id| !is_known(id)) {
        return refuse(format!("there is no broker {id}; `uringlog cluster describe` lists them"));
    }
    let mut needed = layouts.iter().flat_map(|it| &it.current).chain(&options.to);
    if let Some(id) = needed.find(|id| is_wanted(id) && !runs(id)) {
        return refuse(format!("broker {id} is down; start it, or use --without {id}"));
    }
    let usable = brokers.iter().filter(|it| is_wanted(&it.id) && !it.fenced);
    Ok(usable.map(|it| (it.id, it.rack.clone())).collect())
}

fn check(layout: &Layout, racks: &Racks, options: &Reassign) -> Result<(), CommandError> {
    let Layout { topic, index, factor, .. } = layout;
    let reason = if racks.len() < *factor {
        format!(
            "{topic}-{index} is to have {}, and {} can take them; start more, or lower --replicas",
            plural(*factor, "replica"),
            plural(racks.len(), "broker")
        )
    } else if options.min_isr.is_some_and(|it| *factor < usize::from(it)) {
        format!("{topic}-{index} is to have fewer replicas than --min-isr; raise --replicas")
    } else if layout.in_sync.is_empty() {
        format!("{topic}-{index} has no replica in sync to copy from; `uringlog cluster` says why")
    } else {
        return Ok(());
    };
    Err(CommandError::Usage(reason))
}

fn summary(layouts: &[Layout], racks: &Racks, options: &Reassign) -> String {
    let share = |broker: &i32| {
        let held = layouts.iter().filter(|it| it.target.contains(broker)).count();
        let led = layouts.iter().filter(|it| it.target[0] == *broker).count();
        format!("broker {broker} holds {held} and leads {led}")
    };
    let shares = Vec::from_iter(racks.keys().map(share)).join(", ");
    let min_isr = options.min_isr.map(|it| format!("; min.insync.replicas is at least {it}"));
    let count = plural(layouts.len(), "partition");
    format!("{count} in sync: {shares}{}", min_isr.unwrap_or_default())
}

fn table(changed: &[&Layout]) -> Table {
    let mut table = Table::new(&[left("TOPIC"), right("PARTITION"), left("FROM"), left("TO")]);
    for it in changed {
        table.row([
            Cell::from(it.topic.as_str()),
            Cell::from(it.index),
            Cell::from(joined(&it.current)),
            Cell::from(joined(&it.target)),
        ]);
    }
    table
}

/// As `kafka-reassign-partitions` reads it.
fn json(changed: &[&Layout], is_dry_run: bool) -> Value {
    let one =
        |it: &&Layout| json!({"topic": it.topic, "partition": it.index, "replicas": it.target});
    let partitions = changed.iter().map(one).collect::<Value>();
    json!({"version": 1, "partitions": partitions, "dry_run": is_dry_run})
}

fn joined(brokers: &[i32]) -> String {
    Vec::from_iter(brokers.iter().map(ToString::to_string)).join(",")
}
