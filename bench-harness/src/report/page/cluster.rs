//! The section on three brokers. The turns of `cluster` count as its rounds.

use std::collections::BTreeMap;

use super::ratio::Ratio;
use super::row::{Source, amount};
use super::{Page, machines, notes};
use crate::record::{Better, Figure};
use crate::report::load::Run;
use crate::report::markdown::{fenced, table};
use crate::stats::spread;

pub const EXPERIMENT: &str = "cluster";
const OURS: &str = "uring";
const RIVALS: [&str; 2] = ["kafka-no-sync", "kafka"];
const HEADS: [&str; 6] = [
    "figure",
    "uringlog, syncing",
    "Kafka, not syncing",
    "uringlog ÷ that",
    "Kafka with `flush.messages=1`",
    "uringlog ÷ that",
];
const ROWS: [(&str, &str); 8] = [
    ("throughput", "throughput"),
    ("cpu_per_gb", "CPU time at full speed"),
    ("machine_cpu_per_gb", "the machine's, with writeback"),
    ("paced_cpu_per_gb", "CPU time at RATE"),
    ("paced_p50", "p50 at RATE"),
    ("paced_p99", "p99 at RATE"),
    ("memory", "memory"),
    ("compiler_share", "Java's compilers, as a share of CPU time"),
];

pub fn section(page: &mut Page, runs: &[Run]) {
    let Some(source) = Source::of(runs, EXPERIMENT) else { return };
    let first = source.figures("throughput", &[]).first().copied();
    let rate = first.and_then(|it| it.parameters.get("rate")?.as_f64()).unwrap_or_default();
    let rows = ROWS.map(|(name, what)| {
        row(what.replace("RATE", &amount(rate, "bytes/s")), &source.figures(name, &[]))
    });
    let against = |name, rival, that| {
        let ratio = ratio(&source.figures(name, &[]), rival);
        ratio.map_or_else(|| format!("too noisy to compare with {that}"), |it| it.against(that))
    };
    let own = std::slice::from_ref(source.run);
    page.text += &format!(
        "## Three brokers\n\nWith `acks=all` and three replicas, uringlog's CPU time per GB is {}, \
         and its throughput is {}. All brokers and the clients share {} cores and one disk, so \
         this says nothing about scaling, or about a network.\n\n",
        against("cpu_per_gb", RIVALS[0], "that of Kafka without syncs"),
        against("throughput", RIVALS[1], "that of Kafka with syncs"),
        source.run.machine.cores,
    );
    page.warn(own, "");
    page.text += &table(&HEADS, rows.into());
    page.text += &machines(own);
    page.text += &format!("{}\n{}\n", notes(own, EXPERIMENT), fenced(&[&source.run.state.command]));
}

fn row(what: String, figures: &[&Figure]) -> Vec<String> {
    let shown = |engine| {
        let of = spread(&Vec::from_iter(turns(figures, engine).into_values()));
        let of = of.filter(|it| 0.0 < it.max);
        of.map_or_else(String::new, |it| amount(it.median, &figures[0].unit))
    };
    let compared = |rival| ratio(figures, rival).map_or_else(String::new, |it| it.shown());
    let rivals = RIVALS.into_iter().flat_map(|it| [shown(it), compared(it)]);
    [what, shown(OURS)].into_iter().chain(rivals).collect()
}

fn ratio(figures: &[&Figure], rival: &str) -> Option<Ratio> {
    Ratio::paired(&turns(figures, OURS), &turns(figures, rival))
}

/// Without the quantiles that the recorder has marked as having too few values above them.
fn turns(figures: &[&Figure], engine: &str) -> BTreeMap<u32, f64> {
    let own = figures.iter().filter(|it| it.place.engine == engine);
    let own = own.filter(|it| it.unit != "ns" || it.better != Better::None);
    let numbered = own.filter_map(|it| {
        let number = |name: &str| u32::try_from(it.parameters.get(name)?.as_u64()?).ok();
        Some((it.place.round * number("turns")? + number("turn")?, it.number()?))
    });
    numbered.collect()
}
