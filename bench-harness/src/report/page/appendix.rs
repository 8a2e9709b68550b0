//! `figures.md`: the tables that the page leaves out, each with its method.

use itertools::{Itertools, iproduct};
use serde_json::Value;

use super::keys::{self, Key, catch_up, cluster, read, write};
use super::row::{
    Contender, DIRECT, ExperimentFigures, FLOOR, KAFKA_NO_SYNC, PLAIN, Pair, Row, SYNCING_KAFKA,
    Scope, URINGLOG, URINGLOG_NO_SYNC, amount, only,
};
use super::{Page, device, growth, library, warnings};
use crate::record::{Line, Place};
use crate::report::chart::{digits, unique};
use crate::report::load::Run;
use crate::report::markdown::{fenced, table};
use crate::stats::{Spread, spread};

/// Every server that a load may have. A table leaves out those that did not take part.
const SERVERS: [Contender; 7] =
    [URINGLOG, PLAIN, DIRECT, SYNCING_KAFKA, URINGLOG_NO_SYNC, KAFKA_NO_SYNC, FLOOR];
/// The page has the ratios of the other pairs.
const PAIRS: [Pair; 2] = [URINGLOG.against(KAFKA_NO_SYNC), URINGLOG.against(FLOOR)];

const ABOUT_WRITES: [Key; 7] = [
    // Only with a consumer does the write cache grow to its full size.
    write("1 MB batches and a consumer, resident memory", "tail", "memory"),
    write("generator's delay, p99 at RATE", "paced", "generator_late_p99"),
    write("generator busy, small batches", "keyed", "generator_busy"),
    write("generator busy, 1 MB batches", "large", "generator_busy"),
    write("generator busy, with a consumer", "tail", "generator_busy"),
    write("Java's compilers, small batches", "keyed", "compiler_share"),
    write("Java's compilers at RATE", "paced", "compiler_share"),
];
const ABOUT_READS: [Key; 3] = [
    read("generator busy, warm reads", "warm", "generator_busy"),
    read("generator busy, cold reads", "cold", "generator_busy"),
    read("generator busy, many consumers", "fanout", "generator_busy"),
];
const ABOUT_CATCHING_UP: [Key; 2] = [
    catch_up("generator's delay alone, p99", "producer", "generator_late_p99"),
    catch_up("generator's delay beside catching up, p99", "both", "generator_late_p99"),
];
const ABOUT_THREE_BROKERS: [Key; 5] = [
    cluster("three brokers, CPU at RATE", "paced_cpu_per_gb"),
    cluster("three brokers, resident memory", "memory"),
    cluster("generator's delay, p99 at RATE", "generator_late_p99"),
    cluster("Java's compilers at full speed", "compiler_share"),
    cluster("Java's compilers at RATE", "paced_compiler_share"),
];
const METHOD: &str = "\
    - The contenders alternate within each round, and a figure is the median of its rounds.\n\
    - A ratio is the quotient of two figures. Its interval is the sign test's for the ratios \
    within the rounds, widened if necessary to include that quotient. It has 90 % confidence or \
    more from five rounds on, and is not corrected for the number of comparisons.\n\
    - A ratio that is uncertain by more than 30 %, or undecided, is given only as a range.\n";
const METHOD_OF_LOADS: &str = "\
    - CPU is that of the server's process with its io_uring workers. *The whole machine's CPU* \
    adds the kernel's writeback and interrupts.\n\
    - A latency counts from when the request was due, so it includes *the generator's delay*. A \
    generator that is nearly always busy may be what limits the throughput.\n";
const METHOD_OF_KAFKA: &str = "\
    - The share of Java's compilers is left out of Kafka's CPU time, but not of its throughput and \
    latency.\n\
    - Without syncs, a throughput includes what the page cache has taken and the disk has not \
    yet.\n";
/// The cases of `restart` that are shown, with their row names. `killed-cold` is left out: its kill
/// follows a much smaller load, so it doesn't compare with these.
const STARTS: [(&str, &str); 3] = [
    ("killed-warm", "after a kill"),
    ("stopped-warm", "after a stop"),
    ("stopped-cold", "after a stop, cold"),
];

pub fn add(page: &mut Page, scope: Scope) {
    page.paragraph("# Appendix to the report");
    for warning in warnings(scope.runs) {
        page.paragraph(&format!("> {warning}"));
    }
    loads(page, scope);
    let of_floor = ["cpu_per_request", "produce_p50", "produce_p99", "generator_busy"];
    by_load(page, scope, "floor", &of_floor);
    by_load(page, scope, "loads", &["drain_throughput", "cpu_per_gb", "memory", "client_busy"]);
    if let Some(source) = scope.experiment(library::EXPERIMENT) {
        page.paragraph("## The library");
        let rows = library::rows(scope, "reopening after appends", "reopen_time");
        page.compare(&rows, &library::CONTENDERS, &library::PAIRS);
        page.paragraph(&notes(source.run, library::EXPERIMENT));
    }
    method(page, scope);
    if let Some(source) = &scope.experiment("restart") {
        start_up(page, source);
    }
    for run in scope.runs {
        costs(page, run);
    }
    page.omissions();
}

/// Adds a table with all servers for each experiment whose loads the page shows.
fn loads(page: &mut Page, scope: Scope) {
    let mut section = |title: &str, experiment: &str, rows: &[Row]| {
        let Some(source) = scope.experiment(experiment) else { return };
        page.paragraph(&format!("## {title}"));
        page.compare(rows, &SERVERS, &PAIRS);
        let parameter = if experiment == growth::EXPERIMENT { "partitions" } else { "load" };
        device::add(page, &source, parameter, &[], &SERVERS);
        page.paragraph(&notes(source.run, experiment));
    };
    let writes = keys::rows(scope, &[&keys::WRITES, &keys::FURTHER_WRITES, &ABOUT_WRITES]);
    section("Writes", keys::ONE_HOST, &writes);
    let reads = keys::rows(scope, &[&keys::MAIN_READS, &keys::FURTHER_READS, &ABOUT_READS]);
    section("Reads", keys::READS, &reads);
    let catching_up = keys::rows(scope, &[&keys::CATCHING_UP, &ABOUT_CATCHING_UP]);
    section("A producer beside consumers that catch up", keys::CATCH_UP, &catching_up);
    let three_brokers = keys::rows(scope, &[&keys::THREE_BROKERS, &ABOUT_THREE_BROKERS]);
    section("Three brokers", keys::CLUSTER, &three_brokers);

    let delay = growth::Measure { label: "generator's delay", figure: "generator_late_p99" };
    let by_measure = [growth::CPU, growth::P99, delay].map(|measure| growth::rows(scope, measure));
    section("More partitions", growth::EXPERIMENT, &by_measure.concat());
}

/// Adds the table of an experiment that is no part of the published set, and may have any engines.
fn by_load(page: &mut Page, scope: Scope, experiment: &str, figures: &[&str]) {
    let Some(source) = scope.experiment(experiment) else { return };
    let all = source.figures(figures[1], &[]);
    let loads = unique(all.iter().filter_map(|figure| figure.parameters.get("load")?.as_str()));
    let rows = iproduct!(loads, ["throughput"].iter().chain(figures)).map(|(load, figure)| {
        let at_full_speed = [only("load", load), only("rate", Value::Null)].concat();
        source.row(&format!("{load}, `{figure}`"), figure, &at_full_speed)
    });
    let variants = ["plain-direct", "plain-pool", "plain-file", "plain-no-write-cache"];
    let mut contenders = vec![URINGLOG, KAFKA_NO_SYNC, SYNCING_KAFKA, FLOOR];
    contenders.extend(variants.map(|engine| Contender::new(engine, engine)));
    let pairs = contenders[1..].iter().map(|rival| URINGLOG.against(*rival)).collect_vec();
    page.paragraph(&format!("## The experiment `{experiment}`"));
    page.compare(&rows.collect_vec(), &contenders, &pairs);
    device::add(page, &source, "load", &only("rate", Value::Null), &contenders);
}

fn method(page: &mut Page, scope: Scope) {
    let figures = || scope.runs.iter().flat_map(|run| &run.figures);
    let mut text = METHOD.to_owned();
    if figures().any(|figure| figure.figure == "generator_busy") {
        text += METHOD_OF_LOADS;
    }
    if figures().any(|figure| figure.figure == "compiler_share") {
        text += METHOD_OF_KAFKA;
    }
    if figures().any(|figure| figure.figure == device::FIGURE) {
        text += device::METHOD;
    }
    if ["restart", "costs"].iter().any(|experiment| scope.experiment(experiment).is_some()) {
        text += "- In the sections below, the brackets hold the range of all rounds.\n";
    }
    page.paragraph("## Method");
    page.paragraph(&text);
    page.paragraph(&fenced(&unique(scope.runs.iter().map(|run| run.state.command.as_str()))));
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
        vec![row.label.clone(), ours, kafka]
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
