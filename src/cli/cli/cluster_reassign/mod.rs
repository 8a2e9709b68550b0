//! `uringlog cluster reassign`: gives partitions so many replicas on these brokers, evenly.
//!
//! The controller does the work, and drops a replica only when the new ones are in sync. So the
//! command may be interrupted at any time, and a second run goes on from what it finds.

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
    let racks = state.allowed(&options.to, &options.without)?;
    let State { mut layouts, moving, .. } = state;
    if let Some(factor) = options.replicas {
        layouts.iter_mut().for_each(|it| it.factor = factor.into());
    }
    layouts.iter().try_for_each(|it| check(it, &racks, options))?;
    layout::place(&mut layouts, &racks);
    let settings = min_isr::read(&client, &layouts, options.min_isr.is_some()).await?;
    if options.min_isr.is_none() {
        min_isr::refuse_stalls(&settings)?;
    }
    let changed = Vec::from_iter(layouts.iter().filter(|it| it.target != it.current));
    let output = options.server.output();
    let json = json(&changed, options.dry_run);
    if options.dry_run {
        return output.show(out, &table(&changed), &json);
    }
    min_isr::lower(&client, &settings).await?;
    let raise = async {
        if let Some(wanted) = options.min_isr {
            min_isr::raise(&client, &settings, wanted.into(), options.topic.is_empty()).await?;
        }
        Ok(())
    };
    moves::carry_out(&client, &Vec::from_iter(&layouts), &moving, options.throttle, raise).await?;
    output.line(out, &summary(&layouts, &racks, options), &json)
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

pub(super) fn joined(brokers: &[i32]) -> String {
    Vec::from_iter(brokers.iter().map(ToString::to_string)).join(",")
}
