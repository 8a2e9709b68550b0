//! `uringlog cluster status`: who leads, who lags, and why a replica is not in sync.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::Value;

use super::contact::Access;
use super::look::Observation;
use super::printable_lines;
use crate::cli::args::admin::ClusterStatus;
use crate::cli::command::CommandError;
use crate::cli::output::{self, Cell, Output, Table, Tone, left, right};
use crate::monitor::placement::{self, Condition, Placement, Replica, TROUBLES};
use crate::monitor::quorum::Controller;
use crate::monitor::verdict::ClusterState;

/// The number of partitions that the table shows without `--all`.
const ROWS_DEFAULT: usize = 20;

pub async fn run(
    options: &ClusterStatus,
    output: &Output,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let contact = Access::of(&options.server.server)?.contact().await?;
    let mut observation = Observation::take(&contact).await?;
    let unserved_groups = observation.unserved_groups(&contact.client).await;

    let brokers = observation.nodes();
    let placements = observation.placements();
    let mut summary = placement::summary(&brokers, &placements);
    let state = ClusterState::of(&brokers, &placements, &observation.quorum);
    let problems = [state.problems(), unserved_groups].concat();
    let mut warnings = state.warnings();
    warnings.extend(observation.retention_pauses(&contact.client).await);
    for failure in &observation.failures {
        output::say(&format!("warning: {failure}"));
    }

    if output.json {
        summary["cluster_id"] = observation.cluster.id.clone().into();
        summary["controller"] = observation.cluster.controller.into();
        summary["problems"] = problems.into();
        summary["warnings"] = warnings.into();
        summary["quorum"] = observation.quorum.json(&brokers);
        summary["partitions"] = placements.iter().map(Placement::json).collect();
        return output.show(out, &Table::new(&[]), &summary);
    }

    let render = |table: Table| table.render(output.colour, output.width);
    let mut text = super::heading(&observation.cluster);
    text += &render(brokers_table(&summary));

    // A standalone server is its own controller, and needs no second table.
    let controllers = observation.quorum.controllers(&brokers);
    let is_standalone =
        controllers.len() == 1 && brokers.len() == 1 && controllers[0].id == brokers[0].id;
    if !controllers.is_empty() && !is_standalone {
        text += "\n";
        text += &render(controllers_table(&controllers));
    }

    text += &format!("\n{}\n", partition_counts(&summary));
    let rows_max = if options.all { placements.len() } else { ROWS_DEFAULT };
    let (listed, omitted_count) = placement::worst(&placements, rows_max);
    if !listed.is_empty() {
        text += &render(partitions_table(&listed));
    }
    if omitted_count != 0 {
        text += &format!("({omitted_count} more; --all shows them)\n");
    }

    for paragraph in [out_of_sync_reasons(&listed), problems, warnings] {
        if !paragraph.is_empty() {
            text += "\n";
            text += &printable_lines(&paragraph);
        }
    }
    output::print(out, &text)
}

fn brokers_table(summary: &Value) -> Table {
    let mut table = Table::new(&[
        right("BROKER"),
        left("ADDRESS").optional(1),
        left("RACK").optional(2),
        left("STATE"),
        right("LEADS"),
        right("REPLICAS"),
        right("OUT-OF-SYNC"),
        right("MAX-LAG"),
    ]);
    for broker in summary["brokers"].as_array().into_iter().flatten() {
        let text = |key: &str| Cell::from(broker[key].as_str().unwrap_or("-"));
        let number = |key: &str| Cell::known(broker[key].as_i64());
        let tone = if broker["state"] == "up" { Tone::Good } else { Tone::Bad };
        table.row([
            number("id"),
            text("address"),
            text("rack"),
            text("state").toned(tone),
            number("leads"),
            number("replicas"),
            number("out_of_sync"),
            number("max_lag"),
        ]);
    }
    table
}

fn controllers_table(controllers: &[Controller]) -> Table {
    let mut table = Table::new(&[
        right("CONTROLLER"),
        left("ADDRESS").optional(1),
        left("DIRECTORY-ID"),
        left("STATE"),
        right("LAG"),
        right("LAST-FETCH").optional(2),
    ]);
    let or_dash = |text: Option<String>| Cell::from(text.as_deref().unwrap_or("-"));
    for controller in controllers {
        let tone = if controller.is_up() {
            Tone::Good
        } else if controller.is_voter() {
            Tone::Bad
        } else {
            Tone::Warning
        };
        table.row([
            Cell::from(controller.id),
            or_dash(controller.address.clone()),
            or_dash(controller.directory.map(|id| id.to_string())),
            Cell::from(controller.state.name()).toned(tone),
            or_dash(controller.lag.map(|lag| lag.to_string())),
            or_dash(controller.fetched_ms_ago.map(|ms| format!("{} s ago", ms / 1_000))),
        ]);
    }
    table
}

/// Returns the line with the number of partitions, in all and in each unhealthy condition.
fn partition_counts(summary: &Value) -> String {
    let counts =
        TROUBLES.map(|condition| format!("{} {}", summary[condition.name()], label(condition)));
    let total = output::plural(summary["partition_count"].as_u64().unwrap_or(0), "partition");
    format!("{total}: {}", counts.join(", "))
}

fn label(condition: Condition) -> String {
    condition.name().replace('_', "-")
}

fn partitions_table(listed: &[&Placement<'_>]) -> Table {
    let mut table = Table::new(&[
        left("PARTITION").shortened(),
        right("LEADER"),
        left("REPLICAS").optional(2),
        left("IN-SYNC"),
        left("ELR").optional(3),
        left("LAG").optional(1),
        left("STATE"),
    ]);
    for placement in listed {
        let replicas = &placement.replicas;
        let assigned = replicas
            .iter()
            .map(|replica| format!("{}{}", reassignment_sign(replica), replica.broker));
        let in_sync = replicas.iter().filter(|replica| replica.why.is_none()).map(broker_id);
        let eligible = replicas.iter().filter(|replica| replica.is_eligible).map(broker_id);
        let lags = replicas.iter().filter_map(broker_and_lag);
        let leader = match placement.leader {
            Some(leader) => Cell::from(leader),
            None => Cell::from("none").toned(Tone::Bad),
        };
        let tone = match placement.condition() {
            Condition::Offline | Condition::UnderMinIsr => Tone::Bad,
            Condition::UnderReplicated | Condition::Reassigning => Tone::Warning,
            Condition::Healthy => Tone::Good,
        };
        table.row([
            Cell::from(format!("{}-{}", placement.topic, placement.partition)),
            leader,
            list_cell(assigned),
            list_cell(in_sync),
            list_cell(eligible),
            list_cell(lags),
            Cell::from(label(placement.condition())).toned(tone),
        ]);
    }
    table
}

fn list_cell(entries: impl Iterator<Item = String>) -> Cell {
    let entries: Vec<String> = entries.collect();
    Cell::from(if entries.is_empty() { "-".to_owned() } else { entries.join(",") })
}

fn broker_id(replica: &Replica) -> String {
    replica.broker.to_string()
}

/// Returns `BROKER:LAG` if the replica is known to lag.
fn broker_and_lag(replica: &Replica) -> Option<String> {
    match replica.lag {
        None | Some(0) => None,
        Some(lag) => Some(format!("{}:{lag}", replica.broker)),
    }
}

fn reassignment_sign(replica: &Replica) -> &'static str {
    if replica.is_adding {
        "+"
    } else if replica.is_removing {
        "-"
    } else {
        ""
    }
}

/// Returns a line for each broker and reason, because a broker that is down has the same reason for
/// all of its replicas.
fn out_of_sync_reasons(listed: &[&Placement<'_>]) -> Vec<String> {
    let mut partitions_by_cause = BTreeMap::<(i32, String), Vec<String>>::new();
    for placement in listed {
        for replica in &placement.replicas {
            let Some(reason) = replica.explanation() else { continue };
            let name = format!("{}-{}", placement.topic, placement.partition);
            partitions_by_cause.entry((replica.broker, reason)).or_default().push(name);
        }
    }

    let mut lines = Vec::new();
    for ((broker, reason), partitions) in partitions_by_cause {
        let first = &partitions[0];
        let line = match partitions.len() - 1 {
            0 => format!("{first} on broker {broker}: {reason}"),
            more => format!("{first} and {more} more of these on broker {broker}: {reason}"),
        };
        lines.push(line);
    }
    lines
}
