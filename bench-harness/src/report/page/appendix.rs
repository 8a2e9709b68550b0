//! `figures.md`: the tables that the page leaves out, each with its method.

use itertools::{Itertools, iproduct};
use serde_json::Value;

use super::contender::{
    AGAINST_BEST_PLAIN, AGAINST_PLAIN, BEST_PLAIN, BOTH_BY_DEFAULT, BOTH_WITH_SYNCS,
    BOTH_WITHOUT_SYNCS, FLOOR, KAFKA_NO_SYNC, MAIN, Pair, SERVERS, SYNCING_KAFKA, URINGLOG,
    URINGLOG_NO_SYNC, label_of,
};
use super::keys::{self, Key, catch_up, cluster, read, write};
use super::row::{ExperimentFigures, Row, Scope, amount, only};
use super::{
    Page, bottleneck, checks, device, device_use, experiments, growth, library, pauses, setup,
};
use crate::record::{Line, Place};
use crate::report::chart::{digits, unique};
use crate::report::load::Run;
use crate::report::markdown::{fenced, plain, table};
use crate::stats::{Spread, spread};

const PAIRS: [Pair; 6] = [
    AGAINST_PLAIN,
    AGAINST_BEST_PLAIN,
    BOTH_WITH_SYNCS,
    BOTH_WITHOUT_SYNCS,
    BOTH_BY_DEFAULT,
    URINGLOG.against(FLOOR),
];

const ABOUT_WRITES: [Key; 14] = [
    write("TINY producers, system calls per request", "tiny", "calls_per_request"),
    write("FLEET producers, system calls per request", "fleet", "calls_per_request"),
    write("4 kB batches, system calls per request", "keyed", "calls_per_request"),
    write("1 MB batches, system calls per request", "large", "calls_per_request"),
    write("generator's delay, p99 at RATE", "paced", "generator_late_p99"),
    write("generator busy, TINY producers", "tiny", "generator_busy"),
    write("generator busy, FLEET producers", "fleet", "generator_busy"),
    write("generator busy, with TLS", "tls", "generator_busy"),
    write("generator busy, 4 kB batches", "keyed", "generator_busy"),
    write("generator busy, 1 MB batches", "large", "generator_busy"),
    write("generator busy, with a consumer", "tail", "generator_busy"),
    write("Java's compilers, 4 kB batches", "keyed", "compiler_share"),
    write("Java's compilers, with TLS", "tls", "compiler_share"),
    write("Java's compilers at RATE", "paced", "compiler_share"),
];
const ABOUT_READS: [Key; 3] = [
    read("generator busy, reads from memory", "warm", "generator_busy"),
    read("generator busy, reads from disk", "cold", "generator_busy"),
    read("generator busy, many consumers", "fanout", "generator_busy"),
];
const ABOUT_REPLAYS: [Key; 5] = [
    read("memory limit in use before a replay", "replay", "memory_used_share"),
    read("Java's compilers, a replay", "replay", "compiler_share"),
    read("Java's compilers, a replay with TLS", "replay-tls", "compiler_share"),
    read("generator busy, a replay", "replay", "generator_busy"),
    read("generator busy, a replay with TLS", "replay-tls", "generator_busy"),
];
const ABOUT_CATCHING_UP: [Key; 4] = [
    catch_up("lagging consumers alone, throughput", "consumers", "throughput"),
    catch_up("generator's delay alone, p99", "producer", "generator_late_p99"),
    catch_up("generator's delay beside busy cores, p99", "busy", "generator_late_p99"),
    catch_up("generator's delay beside lagging consumers, p99", "both", "generator_late_p99"),
];
const ABOUT_THREE_BROKERS: [Key; 5] = [
    cluster("three brokers, CPU at RATE", "paced_cpu_per_gb"),
    cluster("three brokers, resident memory", "memory"),
    cluster("generator's delay, p99 at RATE", "generator_late_p99"),
    cluster("Java's compilers at full speed", "compiler_share"),
    cluster("Java's compilers at RATE", "paced_compiler_share"),
];
const METHOD: &str = "\
    - The contenders alternate within each round, and a result is the median of its rounds.\n\
    - A ratio is the quotient of two medians, over the rounds that both contenders have. It is \
    inverted for a time or a cost, so that more is better. Its interval is the sign test's for the \
    ratios within the rounds, widened if necessary to include that quotient. Its confidence is \
    75 % with three rounds, 87.5 % with four, and at least 90 % with more. It is not corrected for \
    the number of comparisons.\n\
    - A table gives only the range of a ratio that is undecided, or uncertain by more than 30 %.\n";
const METHOD_OF_LOADS: &str = "\
    - CPU is that of the server's process with its io_uring workers. *The whole machine's CPU* \
    adds the kernel's writeback and interrupts. *CPU with clients* is the busy time of all cores: \
    on loopback, either side may pay for the same work.\n\
    - A latency counts from when the request was due, so it includes *the generator's delay*.\n\
    - A turn in which the generator was over 90 % busy is left out of the ratios of throughput and \
    latency. If that holds for most rounds, there is no verdict.\n";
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
    for warning in setup::warnings(scope.runs) {
        page.paragraph(&format!("> {warning}"));
    }
    let mut further = SERVERS.into_iter().filter(|server| !MAIN.contains(server)).collect_vec();
    further.push(BEST_PLAIN);
    page.paragraph(&setup::contenders(scope.runs, &further));
    loads(page, scope);
    bottlenecks(page, scope);
    latencies(page, scope);
    checks::add(page, scope.runs);
    let of_floor =
        ["cpu_per_request", "produce_p50", "produce_p99", "calls_per_request", "generator_busy"];
    by_load(page, scope, "floor", &of_floor);
    by_load(page, scope, "loads", &["drain_throughput", "cpu_per_gb", "memory", "client_busy"]);
    if let Some(source) = scope.experiment(library::EXPERIMENT) {
        page.paragraph("## The library");
        library::tables(page, scope, &library::PAIRS);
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

/// Adds a section for each experiment whose loads the page shows.
fn loads(page: &mut Page, scope: Scope) {
    let sections: [(&str, &str, &[&[Key]]); 4] = [
        ("Writes", keys::ONE_HOST, &[&keys::WRITES, &ABOUT_WRITES]),
        ("Reads", keys::READS, &[&keys::REPLAYS, &keys::READING, &ABOUT_REPLAYS, &ABOUT_READS]),
        ("A producer and other work", keys::CATCH_UP, &[&keys::CATCHING_UP, &ABOUT_CATCHING_UP]),
        ("Three brokers", keys::CLUSTER, &[&keys::THREE_BROKERS, &ABOUT_THREE_BROKERS]),
    ];
    for (title, experiment, lists) in sections {
        load_section(page, scope, title, experiment, |disk| keys::rows(disk, lists));
    }
    let delay = growth::Measure { label: "generator's delay", figure: "generator_late_p99" };
    let rows = |disk| {
        [growth::CPU, growth::P99, delay].map(|measure| growth::rows(disk, measure)).concat()
    };
    load_section(page, scope, "More partitions", growth::EXPERIMENT, rows);
    growth::picture(page, scope);
}

/// Adds the tables of the medians, the ratios and the device's requests, for each disk.
fn load_section<'a>(
    page: &mut Page,
    scope: Scope<'a>,
    title: &str,
    experiment: &str,
    rows_on: impl Fn(Scope<'a>) -> Vec<Row<'a>>,
) {
    let Some(source) = scope.experiment(experiment) else { return };
    page.paragraph(&format!("## {title}"));
    let parameter = if experiment == growth::EXPERIMENT { "partitions" } else { "load" };
    for disk in scope.disks() {
        let rows = rows_on(disk);
        page.compare(disk, &rows, &SERVERS, &[]);
        page.compare(disk, &rows, &[], &PAIRS);
        device::add(page, disk, experiment, parameter, &[]);
    }
    page.paragraph(&notes(source.run, experiment));
}

fn bottlenecks(page: &mut Page, scope: Scope) {
    for disk in scope.disks() {
        let list = bottleneck::list(disk);
        if !list.is_empty() {
            page.paragraph(&format!("## What limits uringlog on {}", plain(&disk.name())));
            page.paragraph(&list);
        }
    }
}

fn latencies(page: &mut Page, scope: Scope) {
    if experiments::latency_rows(scope).is_empty() {
        return;
    }
    page.paragraph("## Rolling, the index and retention");
    let sizes = experiments::size_rows(scope)
        .into_iter()
        .filter_map(|row| Some(vec![row.label.clone(), amount(row.value()?, row.unit())]));
    page.text += &table(&["read from the files", "with every engine"], sizes.collect());
    for disk in scope.disks() {
        page.compare(disk, &experiments::latency_rows(disk), &SERVERS, &PAIRS);
    }
}

/// Adds the tables of an experiment that is no part of the published set, and may have any engines.
fn by_load(page: &mut Page, scope: Scope, experiment: &str, figures: &[&str]) {
    if scope.experiment(experiment).is_none() {
        return;
    }
    page.paragraph(&format!("## The experiment `{experiment}`"));
    let pairs = SERVERS[1..].iter().map(|rival| URINGLOG.against(*rival)).collect_vec();
    for disk in scope.disks() {
        let Some(source) = disk.experiment(experiment) else { continue };
        let all = source.figures(figures[1], &[]);
        let loads = unique(all.iter().filter_map(|figure| figure.parameters.get("load")?.as_str()));
        let rows = iproduct!(loads, ["throughput"].iter().chain(figures)).map(|(load, figure)| {
            let at_full_speed = [only("load", load), only("rate", Value::Null)].concat();
            source.row(&format!("{load}, `{figure}`"), figure, &at_full_speed)
        });

        page.compare(disk, &rows.collect_vec(), &SERVERS, &pairs);
        device::add(page, disk, experiment, "load", &only("rate", Value::Null));
    }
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
    if let Some(source) = scope.experiment(device_use::EXPERIMENT) {
        text += &notes(source.run, device_use::EXPERIMENT);
    }
    if ["restart", "costs"].iter().any(|experiment| scope.experiment(experiment).is_some()) {
        text += "- In the sections below, the brackets hold the range of all rounds.\n";
    }
    page.paragraph("## Method");
    page.paragraph(&text);
    page.paragraph(device_use::legend(&keys::rows(scope, &[&keys::THROUGHPUTS])));
    page.explain_busy_generator();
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
    page.text += &table(&["start", URINGLOG.label, SYNCING_KAFKA.label], cells.collect());
}

/// Each round of `costs` records the same tables, and for each a note that begins with its title.
fn costs(page: &mut Page, run: &Run) {
    let tables = Vec::from_iter(run.lines("costs").iter().filter_map(|line| match line {
        Line::Table { place, title, columns, rows } => {
            Some(((title, columns), place, without_spoiled_tails(run, place, columns, rows)))
        }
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
        let heads = ["server"].into_iter().chain(columns.iter().map(String::as_str));
        page.text += &table(&heads.collect::<Vec<_>>(), rows);
        if columns.iter().any(|column| column == "MB/s") {
            let source = ExperimentFigures { run, place: tables[0].1 };
            page.paragraph(&device_use::of_uncounted_writes(&source).unwrap_or_default());
        }
    }
    page.text.extend(notes.iter().map(|note| format!("{note}\n\n")));
}

/// Empties the columns of tail latencies, if pauses of the machine have spoiled the table's round.
fn without_spoiled_tails(
    run: &Run,
    place: &Place,
    columns: &[String],
    rows: &[Vec<String>],
) -> Vec<Vec<String>> {
    let mut rows = rows.to_vec();
    if pauses::has_spoiled(run, place) {
        for (cell, column) in rows.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
            if ["p9", "max", "longest"].iter().any(|word| column.contains(word)) {
                cell.clear();
            }
        }
    }
    rows
}

/// The text that tells a row from the others of its table.
fn case(place: &Place, row: &[String]) -> Vec<String> {
    let server = match (place.engine.as_str(), place.mode.as_str()) {
        ("uring", "page-cache") => URINGLOG_NO_SYNC.label.to_owned(),
        ("kafka", "page-cache") => KAFKA_NO_SYNC.label.to_owned(),
        (engine, "page-cache") => format!("{} without syncs", label_of(engine)),
        (engine, _) => label_of(engine).to_owned(),
    };
    vec![server, row.first().cloned().unwrap_or_default()]
}
