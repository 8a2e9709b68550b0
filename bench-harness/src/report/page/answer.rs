//! The sentences that state the findings. Only their figures come from the data. A sentence asks
//! for each comparison in the direction that it claims, and is withheld if the data disagree.

use super::Page;
use super::loads::{self, GROWTH, growth_rows, row};
use super::ratio::Direction::{self, Higher, Level, Lower};
use super::row::{
    Contender, DIRECT, ExperimentFigures, FLOOR, KAFKA, PLAIN, RING, Row, SYNCING_KAFKA, URINGLOG,
};
use crate::report::load::Run;

type Claim = fn(&[Run]) -> Option<String>;

const CLAIMS: [(&str, Claim); 5] = [
    ("one broker", one_broker),
    ("three brokers", three_brokers),
    ("the design and direct I/O", causes),
    ("io_uring", ring),
    ("where default Kafka is ahead", price),
];

pub fn first_screen(page: &mut Page, runs: &[Run]) {
    if ExperimentFigures::of(runs, "one-host").is_none() {
        page.text += "The answer comes from the experiment `one-host`, for which this run has no \
                      figures. `bench-harness figures` runs all that the page needs.\n\n";
        return;
    }
    for (subject, claim) in CLAIMS {
        page.text += &format!("- {}\n", claim(runs).unwrap_or_else(|| withheld(subject)));
    }
    page.text += "\n";
    let keys = [loads::SMALL, loads::SMALL_CPU, loads::SMALL_P99];
    let contenders = [
        (URINGLOG.0, "uringlog, which syncs by default"),
        (KAFKA.0, "default Kafka, which does not sync"),
        SYNCING_KAFKA,
        (FLOOR.0, "the floor, which only stores and syncs"),
    ];
    let title = "One broker on one core, with batches of 4 KB";
    page.show("against-kafka", &loads::bars(runs, title, &keys, &contenders), "");
}

fn withheld(subject: &str) -> String {
    format!("*This run does not confirm the usual finding on {subject}. See its tables.*")
}

fn one_broker(runs: &[Run]) -> Option<String> {
    let throughput = row(runs, loads::SMALL);
    Some(format!(
        "With small batches on one core, uringlog syncs to disk before it acknowledges and still \
         has **{} times the throughput of default Kafka**, which does not sync, and {} times that \
         of a Kafka that does.",
        times(&throughput, URINGLOG, KAFKA)?,
        times(&throughput, URINGLOG, SYNCING_KAFKA)?,
    ))
}

fn three_brokers(runs: &[Run]) -> Option<String> {
    Some(format!(
        "Three uringlog brokers with three replicas, all on one small host, have {} times the \
         throughput of default Kafka, and need {} less CPU per byte.",
        times(&row(runs, loads::THREE), URINGLOG, KAFKA)?,
        less(&row(runs, loads::THREE_CPU), URINGLOG, KAFKA)?,
    ))
}

/// Attributes the CPU savings to the design and to direct I/O. Plain files have uringlog's design
/// without io_uring or direct I/O, so a saving is due to the design if they achieve all of it.
fn causes(runs: &[Run]) -> Option<String> {
    let small = row(runs, loads::SMALL_CPU);
    let large = row(runs, loads::LARGE_CPU);
    claim(&small, RING, Level, PLAIN)?;
    claim(&large, RING, Level, DIRECT)?;
    large.ratio(PLAIN, KAFKA).filter(|ratio| 0.9 < ratio.of.median)?;
    Some(format!(
        "Compared with default Kafka, **the design** (grouped writes on one native thread) saves \
         {} of the CPU for small batches, and **direct I/O** saves up to {} for 1 MB batches.",
        less(&small, URINGLOG, KAFKA)?,
        less(&large, URINGLOG, KAFKA)?,
    ))
}

fn ring(runs: &[Run]) -> Option<String> {
    for key in [loads::SMALL, loads::SMALL_CPU, loads::LARGE, loads::LARGE_CPU] {
        claim(&row(runs, key), RING, Level, DIRECT)?;
    }
    Some(format!(
        "**io_uring itself adds little**: against ordinary system calls it saves {} of the CPU \
         under a light load, and next to nothing at full speed.",
        less(&row(runs, loads::LIGHT_CPU), RING, DIRECT)?,
    ))
}

fn price(runs: &[Run]) -> Option<String> {
    let (partitions, cpu) = on_most_partitions(runs)?;
    Some(format!(
        "**The price** is that one default Kafka broker has a {} lower median latency, writes 1 MB \
         batches {} times as fast, and on {partitions} partitions needs {cpu} less CPU and has a \
         far lower p99.",
        less(&row(runs, loads::SMALL_P50), KAFKA, URINGLOG)?,
        times(&row(runs, loads::LARGE), KAFKA, URINGLOG)?,
    ))
}

/// Returns the most partitions, and the CPU that Kafka saves there, if its p99 is far lower.
fn on_most_partitions(runs: &[Run]) -> Option<(String, String)> {
    let [cpu, p99] = GROWTH.map(|figure| growth_rows(runs, figure).pop().unwrap_or_default());
    p99.ratio(KAFKA, URINGLOG).filter(|ratio| ratio.direction == Lower && ratio.of.median < 0.5)?;
    Some((loads::partitions(&cpu), less(&cpu, KAFKA, URINGLOG)?))
}

pub fn on_growth(runs: &[Run]) -> String {
    let sentences = || {
        let mut fewer = growth_rows(runs, GROWTH[0]);
        let (most, _) = on_most_partitions(runs)?;
        fewer.pop();
        fewer.iter().try_for_each(|row| less(row, URINGLOG, KAFKA).map(drop))?;
        Some(format!(
            "Up to {} partitions on one core, uringlog needs less CPU than default Kafka. At \
             {most} it needs more, and its p99 is higher. uringlog writes and syncs every busy \
             partition's files within seconds, while Kafka leaves that to the kernel, whose work \
             is not counted.",
            loads::partitions(fewer.last()?),
        ))
    };
    sentences().unwrap_or_else(|| withheld("more partitions"))
}

/// Returns the ratio if it lies in that direction, and is sure enough to be quoted.
fn claim(row: &Row, one: Contender, is: Direction, other: Contender) -> Option<f64> {
    Some(row.ratio(one, other).filter(|ratio| ratio.direction == is && !ratio.is_wide())?.of.median)
}

fn times(row: &Row, one: Contender, other: Contender) -> Option<String> {
    claim(row, one, Higher, other).map(|ratio| format!("{ratio:.1}"))
}

fn less(row: &Row, one: Contender, other: Contender) -> Option<String> {
    claim(row, one, Lower, other).map(|ratio| format!("{:.0} %", 100.0 * (1.0 - ratio)))
}
