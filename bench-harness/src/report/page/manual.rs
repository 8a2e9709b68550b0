//! `figures.md`: the tables that the manual quotes beside the page, each with its method.

use super::loads::Loads;
use super::row::{KAFKA, RING, Row, Source, amount};
use super::{Page, machines, notes};
use crate::record::{Line, Place};
use crate::report::Layout;
use crate::report::chart::{digits, unique};
use crate::report::load::Run;
use crate::report::markdown::table;
use crate::stats::{Spread, spread};

/// The kill of `killed-cold` follows a much smaller load, so it doesn't compare with these.
const STARTS: [(&str, &str); 3] = [
    ("killed-warm", "after a kill"),
    ("stopped-warm", "after a stop"),
    ("stopped-cold", "after a stop, cold"),
];

pub(in crate::report) fn of(runs: &[Run], layout: &Layout) -> String {
    let mut page = Page::new("Further figures", layout);
    page.warn(runs, "");
    page.text += "From the same run as [the report](report.md). A figure is the median of its \
                  rounds, with their range in brackets.\n\n";
    page.text += &machines(runs);
    if let Some(loads) = Source::of(runs, "loads").map(Loads::of) {
        headline(&mut page, &loads, runs);
    }
    if let Some(source) = &Source::of(runs, "restart") {
        start_up(&mut page, source);
    }
    runs.iter().for_each(|run| costs(&mut page, run));
    page.omissions(runs);
    page.text.trim_end().to_owned() + "\n"
}

fn ranged(row: &Row, at: usize) -> String {
    row.get(at).map_or_else(String::new, |it| with_range(it.of, |it| amount(it, &row.unit)))
}

fn with_range(of: Spread, shown: impl Fn(f64) -> String) -> String {
    let [median, min, max] = [of.median, of.min, of.max].map(shown);
    if min == max { median } else { format!("{median} ({min} to {max})") }
}

fn start(source: &Source, case: &str, what: &str, figure: &str, until: &str) -> Row {
    source.row(&format!("start {what}, to {until}"), figure, &[("case".to_owned(), case.into())])
}

/// The README's table.
fn headline(page: &mut Page, loads: &Loads, runs: &[Run]) {
    let only = [("part".to_owned(), "footprint".into())];
    let idle = Source::of(runs, "costs").map(|it| it.row("memory when idle", "memory", &only));
    let start = Source::of(runs, "restart")
        .map(|it| start(&it, STARTS[0].0, STARTS[0].1, "first_ack", "the first acknowledgement"));
    let p99 = loads.p99(KAFKA).or_else(|| loads.p99(RING)).map(|it| &it.1);
    let rows = [
        Some(("throughput, ", &loads.throughput[0])),
        Some(("CPU time, ", &loads.cpu[0])),
        p99.map(|it| ("small keyed batches, ", it)),
        Some(("throughput, ", &loads.throughput[1])),
        Some(("CPU time, ", &loads.cpu[1])),
        idle.as_ref().map(|it| ("", it)),
        start.as_ref().map(|it| ("", it)),
    ];
    let rows = rows.into_iter().flatten().map(|(figure, row)| {
        let [ours, kafka] = [RING, KAFKA].map(|it| row.shown(it).unwrap_or_default());
        vec![format!("{figure}{}", row.what), ours, kafka]
    });
    page.text += "## Headline\n\nuringlog runs on io_uring. Both servers sync before they \
                  acknowledge. [The report](report.md#method) has the method of the loads, and the \
                  sections below have the rest.\n\n";
    page.text += &table(&["figure", "uringlog", "Kafka"], rows.collect());
}

fn start_up(page: &mut Page, source: &Source) {
    let ends = [("first_ack", "the first acknowledgement"), ("all_ready", "ready")];
    let rows = Vec::from_iter(
        STARTS.iter().flat_map(|it| ends.map(|end| start(source, it.0, it.1, end.0, end.1))),
    );
    let Some(first) = source.figures("first_ack", &[]).first().copied() else { return };
    let set = |name: &str| first.parameters.get(name).and_then(|it| it.as_f64()).unwrap_or(0.0);
    page.text += &format!(
        "## Start-up\n\nFrom the start of the process, with {} in {} partitions, in device mode. \
         uringlog has one shard, and Kafka a heap of 512 MB. The kill comes right after a load at \
         full speed. *Cold* means that the data files were dropped from the page cache; *ready* is \
         when the server says so.\n\n",
        amount(set("startup_bytes"), "bytes"),
        set("startup_partitions"),
    );
    let cells = rows.iter().map(|it| vec![it.what.clone(), ranged(it, RING), ranged(it, KAFKA)]);
    page.text += &table(&["time", "uringlog", "Kafka"], cells.collect());
    page.rows.extend(rows);
}

/// Each round of `costs` records the same tables, and for each a note that begins with its title.
fn costs(page: &mut Page, run: &Run) {
    let tables = Vec::from_iter(run.lines("costs").iter().filter_map(|it| match it {
        Line::Table { place, title, columns, rows } => Some(((title, columns), place, rows)),
        _ => None,
    }));
    let notes = notes(std::slice::from_ref(run), "costs");
    let mut notes: Vec<&str> = notes.lines().collect();
    for (title, columns) in unique(tables.iter().map(|it| it.0)) {
        let own = tables.iter().filter(|it| it.0.0 == title);
        let own = Vec::from_iter(own.flat_map(|it| it.2.iter().map(|row| (case(it.1, row), row))));
        let mut rows = unique(own.iter().map(|it| it.0.clone()));
        for row in &mut rows {
            let rounds = Vec::from_iter(own.iter().filter(|it| it.0 == *row).map(|it| it.1));
            for at in 1..columns.len() {
                let values: Vec<f64> =
                    Vec::from_iter(rounds.iter().filter_map(|it| it.get(at)?.parse().ok()));
                row.push(spread(&values).map_or_else(String::new, |it| with_range(it, digits)));
            }
        }
        let head = format!("- {title}: ");
        let method = notes.extract_if(.., |it| it.starts_with(&head)).map(|it| &it[head.len()..]);
        page.text += &format!("## {title}\n\n{}\n\n", method.collect::<Vec<_>>().join(" "));
        let heads = ["server", "mode"].into_iter().chain(columns.iter().map(String::as_str));
        page.text += &table(&heads.collect::<Vec<_>>(), rows);
    }
    page.text.extend(notes.iter().map(|it| format!("{it}\n\n")));
}

/// What tells a row from the others of its table.
fn case(place: &Place, row: &[String]) -> Vec<String> {
    let server = if place.engine == "kafka" { "Kafka" } else { "uringlog" };
    vec![server.to_owned(), place.tier.clone(), row.first().cloned().unwrap_or_default()]
}
