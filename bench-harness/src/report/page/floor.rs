//! The experiment `floor`: each contender's CPU time, throughput and p99 as ratios to the floor's.

use serde_json::Value;

use super::Page;
use super::loads::CLIENTS_BUSY_MAX;
use super::ratio::Ratio;
use super::row::{CONTENDERS, Source, amount, rounds};
use crate::engines::server::FLOOR;
use crate::report::chart::unique;
use crate::report::load::Run;
use crate::report::markdown::table;

/// Names in the figures, and on the page.
const FIGURES: [(&str, &str); 3] =
    [("cpu_per_request", "CPU per request"), ("throughput", "throughput"), ("produce_p99", "p99")];

pub fn section(page: &mut Page, runs: &[Run]) {
    let Some(source) = Source::of(runs, "floor") else { return };
    page.text += "## Against the floor\n\nThe floor is the least that a durable broker must do on \
                  one thread: receive, check, cache, journal, respond, and write and sync the \
                  segments. It has no reads, recovery, producer state or limits. A p99 with too \
                  few samples is left out.\n\n";
    let all = source.figures("throughput", &[]);
    let mut loads = unique(all.iter().filter_map(|it| it.parameters.get("load")?.as_str()));
    for (name, head) in FIGURES {
        let mut heads = vec![head, "the floor"];
        heads.extend(CONTENDERS.iter().flat_map(|it| [it.name, "÷ the floor"]));
        let rows = loads.iter().filter_map(|load| cells(&source, name, load));
        page.text += &table(&heads, rows.collect());
    }
    loads.retain(|load| {
        let busy = rounds(&source.figures("generator_busy", &only(load)), FLOOR);
        busy.is_some_and(|it| CLIENTS_BUSY_MAX < it.of.median)
    });
    if !loads.is_empty() {
        page.text += &format!(
            "The load generator was over 90 % busy, so the floor can do better than shown, in: \
             {}.\n\n",
            loads.join(", ")
        );
    }
}

fn only(load: &str) -> [(String, Value); 1] {
    [("load".to_owned(), load.into())]
}

fn cells(source: &Source, name: &str, load: &str) -> Option<Vec<String>> {
    let floor =
        rounds(&source.figures(name, &only(load)), FLOOR).filter(|it| it.doubt.is_none())?;
    let row = source.row(load, name, &only(load));
    let mut cells = vec![load.to_owned(), amount(floor.of.median, &row.unit)];
    for at in 0..CONTENDERS.len() {
        let ratio = row.get(at).map(|it| Ratio::paired(&it.values, &floor.values));
        let ratio = ratio.map(|it| it.map_or("too noisy".to_owned(), |it| it.shown()));
        cells.extend([row.shown(at), ratio].map(Option::unwrap_or_default));
    }
    Some(cells)
}
