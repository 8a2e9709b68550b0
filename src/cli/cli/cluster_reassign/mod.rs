//! `uringlog cluster reassign`: sets the number of replicas, and spreads them over given brokers.
//!
//! The controller does the work, and drops a replica only when the new ones are in sync. So the
//! command may be interrupted at any time, and a second run continues from the cluster's state.

pub(super) mod state;

pub mod layout;

pub(super) mod min_isr;

pub(super) mod moves;

mod throttle;

mod progress;

mod cancel;

use std::io::Write;

use serde_json::{Value, json};

use super::args::reassign::Reassign;
use super::command::CommandError;
use super::output::{Cell, Table, left, right};
use crate::inspect::words::plural;
use layout::{Layout, Racks};
use min_isr::{Scope, Topics};
use state::State;

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(options: &Reassign, out: &mut impl Write) -> Result<(), CommandError> {
    let client = options.server.server.connect().await?;
    let state = State::read(&client, &options.topic).await?;
    if options.cancel {
        return cancel::run(&client, state, options, out).await;
    }
    let racks = state.allowed_brokers(&options.to, &options.without)?;
    let State { mut layouts, moving, .. } = state;
    for layout in &mut layouts {
        if let Some(factor) = options.replicas {
            layout.factor = factor.into();
        }
        check_feasible(layout, &racks, options)?;
    }
    layout::place(&mut layouts, &racks);

    let topics = if options.min_isr.is_some() { Topics::All } else { Topics::WithNewReplicas };
    let settings = min_isr::read(&client, &layouts, topics).await?;
    if options.min_isr.is_none() {
        min_isr::refuse_stalls(&settings)?;
    }

    let changed: Vec<&Layout> = layouts.iter().filter(|layout| layout.is_changed()).collect();
    let output = options.server.output();
    let json = json(&changed, options.dry_run);
    if options.dry_run {
        return output.show(out, &table(&changed), &json);
    }

    min_isr::lower(&client, &settings).await?;
    let raise_min_isr = async {
        let Some(minimum) = options.min_isr else { return Ok(()) };
        let scope = if options.topic.is_empty() { Scope::Cluster } else { Scope::Topics };
        min_isr::raise(&client, &settings, minimum.into(), scope).await
    };
    let all_layouts: Vec<&Layout> = layouts.iter().collect();
    moves::carry_out(&client, &all_layouts, &moving, options.throttle, raise_min_isr).await?;
    output.line(out, &summary(&layouts, &racks, options), &json)
}

fn check_feasible(layout: &Layout, racks: &Racks, options: &Reassign) -> Result<(), CommandError> {
    let Layout { topic, index, factor, .. } = layout;
    let reason = if racks.len() < *factor {
        format!(
            "{topic}-{index} is to have {}, and {} can take them; start more, or lower --replicas",
            plural(*factor, "replica"),
            plural(racks.len(), "broker")
        )
    } else if options.min_isr.is_some_and(|min_isr| *factor < usize::from(min_isr)) {
        format!("{topic}-{index} is to have fewer replicas than --min-isr; raise --replicas")
    } else if layout.in_sync.is_empty() {
        format!("{topic}-{index} has no replica in sync to copy from; `uringlog cluster` says why")
    } else {
        return Ok(());
    };
    Err(CommandError::Usage(reason))
}

fn summary(layouts: &[Layout], racks: &Racks, options: &Reassign) -> String {
    let mut loads = Vec::new();
    for broker in racks.keys() {
        let replicas = layouts.iter().filter(|layout| layout.target.contains(broker)).count();
        let leaders = layouts.iter().filter(|layout| layout.preferred_leader() == *broker).count();
        loads.push(format!("broker {broker} holds {replicas} and leads {leaders}"));
    }

    let mut text = format!("{} in sync: {}", plural(layouts.len(), "partition"), loads.join(", "));
    if let Some(min_isr) = options.min_isr {
        text += &format!("; min.insync.replicas is at least {min_isr}");
    }
    text
}

fn table(changed: &[&Layout]) -> Table {
    let mut table = Table::new(&[left("TOPIC"), right("PARTITION"), left("FROM"), left("TO")]);
    for layout in changed {
        table.row([
            Cell::from(layout.topic.as_str()),
            Cell::from(layout.index),
            Cell::from(join_ids(&layout.current)),
            Cell::from(join_ids(&layout.target)),
        ]);
    }
    table
}

/// Returns the changes in the format that `kafka-reassign-partitions` reads.
fn json(changed: &[&Layout], is_dry_run: bool) -> Value {
    let partition_json = |layout: &&Layout| {
        json!({
            "topic": layout.topic, "partition": layout.index, "replicas": layout.target,
        })
    };
    let partitions: Value = changed.iter().map(partition_json).collect();
    json!({"version": 1, "partitions": partitions, "dry_run": is_dry_run})
}

pub(super) fn join_ids(brokers: &[i32]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    ids.join(",")
}
