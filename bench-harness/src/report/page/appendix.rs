//! `figures.md`: the tables that the page leaves out, each with its method.

use itertools::{Itertools, iproduct};
use serde_json::Value;

use super::Page;
use super::loads::{self, CLUSTER, GROWTH, Key, growth_rows, row};
use super::row::{
    Contender, DIRECT, ExperimentFigures, FLOOR, KAFKA, PLAIN, SYNCING_KAFKA, URINGLOG, amount,
    only,
};
use crate::record::{Line, Place};
use crate::report::chart::{digits, unique};
use crate::report::load::Run;
use crate::report::markdown::{fenced, table};
use crate::stats::{Spread, spread};

const RIVALS: [Contender; 4] = [URINGLOG, KAFKA, SYNCING_KAFKA, FLOOR];
const ONE_HOST: [Key; 7] = [
    ("small batches, the whole machine's CPU", "keyed", "machine_cpu_per_gb"),
    ("1 MB batches, the whole machine's CPU", "large", "machine_cpu_per_gb"),
    ("generator's delay, p99 at RATE", "paced", "generator_late_p99"),
    ("generator busy, small batches", "keyed", "generator_busy"),
    ("generator busy, with a consumer", "tail", "generator_busy"),
    ("Java's compilers, small batches", "keyed", "compiler_share"),
    ("Java's compilers at RATE", "paced", "compiler_share"),
];
const THREE_BROKERS: [Key; 9] = [
    loads::THREE,
    loads::THREE_CPU,
    ("three brokers, resident memory", CLUSTER, "memory"),
    ("three brokers, p50 at RATE", CLUSTER, "paced_p50"),
    ("three brokers, p99 at RATE", CLUSTER, "paced_p99"),
    ("three brokers, CPU at RATE", CLUSTER, "paced_cpu_per_gb"),
    ("generator's delay, p99 at RATE", CLUSTER, "generator_late_p99"),
    ("Java's compilers at full speed", CLUSTER, "compiler_share"),
    ("Java's compilers at RATE", CLUSTER, "paced_compiler_share"),
];
const READS: [Key; 17] = [
    ("warm, throughput", "warm", "throughput"),
    ("warm, the whole machine's CPU", "warm", "machine_cpu_per_gb"),
    ("warm, generator busy", "warm", "generator_busy"),
    ("cold, throughput", "cold", "throughput"),
    ("cold, the whole machine's CPU", "cold", "machine_cpu_per_gb"),
    ("cold, generator busy", "cold", "generator_busy"),
    ("small, CPU per fetch", "small", "cpu_per_response"),
    ("small, p50 of a fetch", "small", "fetch_p50"),
    ("small, p99 of a fetch", "small", "fetch_p99"),
    ("fanout, CPU per fetch", "fanout", "cpu_per_response"),
    ("fanout, p50 from producer to consumer", "fanout", "end_to_end_p50"),
    ("fanout, p99 from producer to consumer", "fanout", "end_to_end_p99"),
    ("fanout, generator busy", "fanout", "generator_busy"),
    ("wide, the whole machine's CPU as a share of a core", "wide", "machine_busy"),
    ("wide, CPU per fetch", "wide", "cpu_per_response"),
    ("wide, p50 from producer to consumer", "wide", "end_to_end_p50"),
    ("wide, p99 from producer to consumer", "wide", "end_to_end_p99"),
];
const METHOD: &str = "\
    - The contenders alternate within each round, and a figure is the median of its rounds.\n\
    - A ratio is the quotient of two figures. Its interval is the sign test's for the ratios \
    within the rounds, widened if necessary to include that quotient. It has 90 % confidence or \
    more from five rounds on, and is not corrected for the number of comparisons.\n\
    - A comparison that is uncertain by more than 30 % is given only as a range.\n\
    - *Default Kafka* acknowledges from the page cache. *Kafka with syncs* has `flush.messages=1`, \
    and so promises what uringlog does by default. *The floor* only receives, checks, journals \
    and stores batches: it has no reads, recovery, producer state or limits.\n\
    - CPU is that of the server's process with its io_uring workers. *The whole machine's CPU* \
    adds the kernel's writeback and interrupts. The share of Java's compilers is left out of \
    both, but not of throughput and latency.\n\
    - On a virtual machine that gives idle memory back to its host, new page cache is slow to \
    touch. That can overstate the gain of direct I/O.\n\
    - A latency counts from when the request was due, so it includes *the generator's delay*. A \
    generator that is over 90 % busy may be what limits the throughput.\n";
/// The cases of `restart` that are shown, with their row names. `killed-cold` is left out: its kill
/// follows a much smaller load, so it doesn't compare with these.
const STARTS: [(&str, &str); 3] = [
    ("killed-warm", "after a kill"),
    ("stopped-warm", "after a stop"),
    ("stopped-cold", "after a stop, cold"),
];

pub fn add(page: &mut Page, runs: &[Run]) {
    page.text += "# Appendix to the report\n\n";
    page.warn(runs, "");
    let rows = |keys: &[Key]| keys.iter().map(|key| row(runs, *key)).collect_vec();
    let growth = GROWTH.into_iter().chain([("generator's delay", "generator_late_p99")]);
    for (title, experiment, rows) in [
        ("One broker", "one-host", rows(&[&loads::ONE_HOST[..], &ONE_HOST].concat())),
        ("Three brokers", CLUSTER, rows(&THREE_BROKERS)),
        ("More partitions", "growth", growth.flat_map(|key| growth_rows(runs, key)).collect()),
    ] {
        if let Some(source) = ExperimentFigures::of(runs, experiment) {
            page.text += &format!("## {title}\n\n");
            page.compare(&rows, &RIVALS);
            page.text += &(notes(source.run, experiment) + "\n");
        }
    }
    reads(page, runs);
    by_load(page, runs, "floor", &["cpu_per_request", "produce_p99", "generator_busy"]);
    by_load(page, runs, "loads", &["drain_throughput", "cpu_per_gb", "memory", "client_busy"]);
    let ranges = table(&["figure", "ratio", "range"], std::mem::take(&mut page.ranges));
    if !ranges.is_empty() {
        page.text += "## Wide ranges\n\nThe report's tables leave these comparisons open.\n\n";
        page.text += &ranges;
    }
    let narrow = page.ratios.iter().filter(|ratio| ratio.reach(ratio.of.median) <= 20.0).count();
    let commands = fenced(&unique(runs.iter().map(|run| run.state.command.as_str())));
    page.text += &format!(
        "## Method\n\n{METHOD}- Of the {} ratios here and in the report, {narrow} have an interval \
         that stays within 20 % of them.\n- In the sections below, the brackets hold the range of \
         all rounds.\n\n{commands}\n",
        page.ratios.len(),
    );
    if let Some(source) = &ExperimentFigures::of(runs, "restart") {
        start_up(page, source);
    }
    runs.iter().for_each(|run| costs(page, run));
    page.omissions();
}

fn reads(page: &mut Page, runs: &[Run]) {
    let Some(source) = ExperimentFigures::of(runs, "reads") else { return };
    let rows = READS.map(|(what, load, figure)| source.row(what, figure, &only("load", load)));
    page.text += "## Reads\n\n";
    page.compare(&rows, &[URINGLOG, ("plain-file", "plain-file"), DIRECT, PLAIN, KAFKA]);
    page.text += &(notes(source.run, "reads") + "\n");
}

/// The table of an experiment that is no part of the published set, and may have any engines.
fn by_load(page: &mut Page, runs: &[Run], experiment: &str, figures: &[&str]) {
    let Some(source) = ExperimentFigures::of(runs, experiment) else { return };
    let all = source.figures(figures[1], &[]);
    let loads = unique(all.iter().filter_map(|figure| figure.parameters.get("load")?.as_str()));
    let rows = iproduct!(loads, ["throughput"].iter().chain(figures)).map(|(load, figure)| {
        let at_full_speed = [only("load", load), only("rate", Value::Null)].concat();
        source.row(&format!("{load}, `{figure}`"), figure, &at_full_speed)
    });
    let others = ["plain-file", "plain-no-write-cache"].map(|engine| (engine, engine));
    page.text += &format!("## The experiment `{experiment}`\n\n");
    page.compare(&rows.collect_vec(), &[&RIVALS[..], &[DIRECT, PLAIN], &others].concat());
}

/// An experiment's notes on its method, as items of a list.
fn notes(run: &Run, experiment: &str) -> String {
    let notes = run.lines(experiment).iter().filter_map(|line| match line {
        Line::Note { text, .. } => Some(format!("- {text}\n")),
        _ => None,
    });
    unique(notes).concat()
}

fn with_range(of: Spread, shown: impl Fn(f64) -> String) -> String {
    let [median, min, max] = [of.median, of.min, of.max].map(shown);
    if min == max { median } else { format!("{median} ({min} to {max})") }
}

fn start_up(page: &mut Page, source: &ExperimentFigures) {
    let rows = STARTS.map(|(case, what)| source.row(what, "first_ack", &only("case", case)));
    let set = ["startup_bytes", "startup_partitions"].map(|name| rows[0].parameter(name));
    let [Some(bytes), Some(partitions)] = set else { return };
    page.text += &format!(
        "## Start-up\n\nThe time runs from the start of the process to the first acknowledgement, \
         with {} in {partitions} partitions. Both servers sync. uringlog has one shard, and Kafka \
         a heap of 512 MB. The kill comes right after a load at full speed. *Cold* means that the \
         data files were dropped from the page cache.\n\n",
        amount(bytes, "bytes"),
    );
    let cells = rows.iter().map(|row| {
        let [ours, kafka] = [URINGLOG, SYNCING_KAFKA].map(|contender| {
            let of = row
                .get(contender)
                .and_then(|rounds| spread(&rounds.values.into_values().collect_vec()));
            of.map_or_else(String::new, |of| with_range(of, |value| amount(value, row.unit())))
        });
        vec![row.what.clone(), ours, kafka]
    });
    page.text += &table(&["start", "uringlog", "Kafka"], cells.collect());
}

/// Each round of `costs` records the same tables, and for each a note that begins with its title.
fn costs(page: &mut Page, run: &Run) {
    let tables = Vec::from_iter(run.lines("costs").iter().filter_map(|line| match line {
        Line::Table { place, title, columns, rows } => Some(((title, columns), place, rows)),
        _ => None,
    }));
    let notes = notes(run, "costs");
    let mut notes: Vec<&str> = notes.lines().collect();
    for (title, columns) in unique(tables.iter().map(|table| table.0)) {
        let own = tables.iter().filter(|table| table.0.0 == title);
        let own = Vec::from_iter(
            own.flat_map(|table| table.2.iter().map(|row| (case(table.1, row), row))),
        );
        let mut rows = unique(own.iter().map(|entry| entry.0.clone()));
        for row in &mut rows {
            let rounds =
                Vec::from_iter(own.iter().filter(|entry| entry.0 == *row).map(|entry| entry.1));
            for at in 1..columns.len() {
                let values: Vec<f64> =
                    Vec::from_iter(rounds.iter().filter_map(|cells| cells.get(at)?.parse().ok()));
                row.push(
                    spread(&values).map_or_else(String::new, |found| with_range(found, digits)),
                );
            }
        }
        let head = format!("- {title}: ");
        let method =
            notes.extract_if(.., |note| note.starts_with(&head)).map(|note| &note[head.len()..]);
        page.text += &format!("## {title}\n\n{}\n\n", method.collect::<Vec<_>>().join(" "));
        let heads = ["server", "mode"].into_iter().chain(columns.iter().map(String::as_str));
        page.text += &table(&heads.collect::<Vec<_>>(), rows);
    }
    page.text.extend(notes.iter().map(|note| format!("{note}\n\n")));
}

/// The text that tells a row from the others of its table.
fn case(place: &Place, row: &[String]) -> Vec<String> {
    let server = if place.engine == "kafka" { "Kafka" } else { "uringlog" };
    vec![server.to_owned(), place.mode.clone(), row.first().cloned().unwrap_or_default()]
}
