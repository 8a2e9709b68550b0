//! `uringlog cluster status`: who leads, who lags, and why a replica is not in sync.

use std::collections::BTreeMap;
use std::io::Write;

use serde_json::Value;

use super::contact::Access;
use super::look::Look;
use crate::cli::args::Bootstrap;
use crate::cli::command::CommandError;
use crate::cli::output::{self, Cell, Output, Table, Tone, left, right};
use crate::cli::suggestion::with_connection;
use crate::monitor::placement::{self, Condition, Placement, Replica, TROUBLES};
use crate::monitor::quorum::Controller;
use crate::monitor::verdict::ClusterState;

/// Partitions in the table without `--all`.
const ROWS_DEFAULT: usize = 20;

pub async fn run(
    server: &Bootstrap,
    shows_all: bool,
    output: &Output,
    out: &mut impl Write,
) -> Result<(), CommandError> {
    let contact = Access::of(server)?.contact().await?;
    let mut look = Look::take(&contact).await?;
    let unserved = look.unserved(&contact.client).await;
    let brokers = look.nodes();
    let all = look.placements();
    let mut summary = placement::summary(&brokers, &all);
    let state = ClusterState::of(&brokers, &all, &look.quorum);
    let problems = [state.problems(), unserved].concat();
    let mut warnings = state.warnings();
    warnings.extend(look.retention_pauses(&contact.client).await);
    look.failures.iter().for_each(|it| output::say(&format!("warning: {it}")));
    if output.json {
        summary["cluster_id"] = look.cluster.id.clone().into();
        summary["controller"] = look.cluster.controller.into();
        summary["problems"] = problems.into();
        summary["warnings"] = warnings.into();
        summary["quorum"] = look.quorum.json(&brokers);
        summary["partitions"] = all.iter().map(Placement::json).collect();
        return output.show(out, &Table::new(&[]), &summary);
    }
    let (listed, more) = placement::worst(&all, if shows_all { all.len() } else { ROWS_DEFAULT });
    let render = |table: Table| table.render(output.colour, output.width);
    let mut text = super::heading(&look.cluster) + &render(brokers_table(&summary));
    match (look.quorum.controllers(&brokers).as_slice(), brokers.as_slice()) {
        ([], _) => {}
        // A standalone server is its own controller.
        ([controller], [broker]) if controller.id == broker.id => {}
        (controllers, _) => text += &format!("\n{}", render(controllers_table(controllers))),
    }
    text += &format!("\n{}\n", counts(&summary));
    if !listed.is_empty() {
        text += &render(partitions_table(&listed));
    }
    if more != 0 {
        text += &format!("({more} more; --all shows them)\n");
    }
    for lines in [reasons(&listed), problems, warnings] {
        let lines = String::from_iter(
            lines.iter().map(|it| output::printable(&with_connection(it)) + "\n"),
        );
        text += &if lines.is_empty() { lines } else { format!("\n{lines}") };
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
    for it in summary["brokers"].as_array().into_iter().flatten() {
        let text = |key: &str| Cell::from(it[key].as_str().unwrap_or("-"));
        let number = |key: &str| Cell::known(it[key].as_i64());
        let state = text("state").toned(if it["state"] == "up" { Tone::Good } else { Tone::Bad });
        let who = [number("id"), text("address"), text("rack"), state];
        table.row(
            who.into_iter().chain(["leads", "replicas", "out_of_sync", "max_lag"].map(number)),
        );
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
    let known = |text: Option<String>| Cell::from(text.as_deref().unwrap_or("-"));
    for it in controllers {
        let tone = match (it.is_up(), it.is_voter()) {
            (true, _) => Tone::Good,
            (false, true) => Tone::Bad,
            (false, false) => Tone::Warning,
        };
        table.row([
            Cell::from(it.id),
            known(it.address.clone()),
            known(it.directory.map(|it| it.to_string())),
            Cell::from(it.state.name()).toned(tone),
            known(it.lag.map(|it| it.to_string())),
            known(it.fetched_ms_ago.map(|ms| format!("{} s ago", ms / 1_000))),
        ]);
    }
    table
}

fn counts(summary: &Value) -> String {
    let each = TROUBLES.map(|it| format!("{} {}", summary[it.name()], word(it)));
    let all = output::plural(summary["partition_count"].as_u64().unwrap_or(0), "partition");
    format!("{all}: {}", each.join(", "))
}

fn word(condition: Condition) -> String {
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
    for one in listed {
        let list = |entry: fn(&Replica) -> Option<String>| {
            let entries = Vec::from_iter(one.replicas.iter().filter_map(entry));
            Cell::from(if entries.is_empty() { "-".to_owned() } else { entries.join(",") })
        };
        let tone = match one.condition() {
            Condition::Offline | Condition::UnderMinIsr => Tone::Bad,
            Condition::UnderReplicated | Condition::Reassigning => Tone::Warning,
            Condition::Healthy => Tone::Good,
        };
        table.row([
            Cell::from(format!("{}-{}", one.topic, one.partition)),
            one.leader.map_or_else(|| Cell::from("none").toned(Tone::Bad), Cell::from),
            list(|it| Some(format!("{}{}", sign(it), it.broker))),
            list(|it| it.why.is_none().then(|| it.broker.to_string())),
            list(|it| it.is_eligible.then(|| it.broker.to_string())),
            list(|it| Some(format!("{}:{}", it.broker, it.lag.filter(|it| *it != 0)?))),
            Cell::from(word(one.condition())).toned(tone),
        ]);
    }
    table
}

/// What a reassignment does with the replica.
fn sign(replica: &Replica) -> &'static str {
    match (replica.is_adding, replica.is_removing) {
        (true, _) => "+",
        (_, true) => "-",
        (_, _) => "",
    }
}

/// A line for each broker and reason: one that is down has the same for all of its replicas.
fn reasons(listed: &[&Placement<'_>]) -> Vec<String> {
    let mut all = BTreeMap::<(i32, String), Vec<String>>::new();
    for one in listed {
        for replica in &one.replicas {
            let Some(why) = replica.explanation() else { continue };
            let name = format!("{}-{}", one.topic, one.partition);
            all.entry((replica.broker, why)).or_default().push(name);
        }
    }
    let line = |((broker, why), names): ((i32, String), Vec<String>)| match names.len() - 1 {
        0 => format!("{} on broker {broker}: {why}", names[0]),
        more => format!("{} and {more} more of these on broker {broker}: {why}", names[0]),
    };
    all.into_iter().map(line).collect()
}
