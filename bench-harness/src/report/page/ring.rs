//! The first section, which compares io_uring with plain files, and its repetitions on further file
//! systems.

use itertools::Itertools;

use super::keys::{self, CATCHING_UP, FURTHER_READS, FURTHER_WRITES, Key, MAIN_READS, WRITES};
use super::row::{DIRECT, PLAIN, Pair, RING, Row, Scope, amount};
use super::verdict::{Verdict, summary};
use super::{Page, disk, experiments};
use crate::report::markdown::plain;

const PAIRS: [Pair; 2] = [RING.against(PLAIN), RING.against(DIRECT)];
/// A core that is busy for this share of the time limits the throughput.
const SATURATED: f64 = 0.85;

pub fn section(page: &mut Page, scope: Scope) {
    let rows = rows(scope);
    let Some(pair) = main_pair(&rows) else { return };
    page.heading("io_uring or plain files?");
    page.paragraph(
        "Both are uringlog on one core, with the same log and the same durability. *Plain files* \
         use ordinary system calls, and write through the page cache.",
    );
    state_findings(page, scope, &rows, pair);
    table(page, &rows);

    page.paragraph(
        "The table has the main figures, and every other one of this report in which io_uring is \
         slower. For a time or for CPU, a ratio below 1 means faster.",
    );
    if rows.iter().any(|row| row.get(DIRECT).is_some()) {
        page.paragraph(
            "*Direct I/O* bypasses the page cache, as uringlog does on io_uring and where io_uring \
             is refused. So that column shows what io_uring itself contributes.",
        );
    }
    page.paragraph(&limits(scope));
    let title = "uringlog on io_uring and on plain files";
    let shown = [keys::SMALL, keys::LARGE, keys::LARGE_CPU, keys::COLD];
    page.bars("ring", title, scope, &shown, &[RING, PLAIN, DIRECT]);
}

/// Repeats the table for each file system after a run's first.
pub fn further_file_systems(page: &mut Page, scope: Scope) {
    let further = scope.runs.iter().flat_map(|run| run.machine.file_systems.iter().skip(1));
    for file_system in further.unique_by(|file_system| &file_system.label) {
        let scope = Scope { file_system: Some(&file_system.label), ..scope };
        let rows = rows(scope);
        let Some(pair) = main_pair(&rows) else { continue };
        page.heading(&format!("io_uring or plain files on {}?", plain(&file_system.label)));
        page.paragraph(&disk(scope.runs, file_system));
        page.paragraph(&summary(&rows, pair).unwrap_or_default());
        table(page, &rows);
        page.paragraph(&limits(scope));
    }
}

/// Returns the main rows, followed by the further rows in which io_uring loses.
fn rows(scope: Scope<'_>) -> Vec<Row<'_>> {
    let mut rows = keys::rows(scope, &[&WRITES, &MAIN_READS, &CATCHING_UP]);
    rows.extend(experiments::latency_rows(scope, "p50"));

    let mut further = keys::rows(scope, &[&FURTHER_WRITES, &FURTHER_READS]);
    further.extend(experiments::latency_rows(scope, "p90"));
    further.retain(|row| PAIRS.iter().any(|pair| row.verdict(*pair) == Some(Verdict::Slower)));
    rows.append(&mut further);
    rows
}

/// Returns the pair that the sentences are about, or `None` if the rows compare nothing.
fn main_pair(rows: &[Row]) -> Option<Pair> {
    PAIRS.into_iter().find(|pair| rows.iter().any(|row| row.verdict(*pair).is_some()))
}

fn state_findings(page: &mut Page, scope: Scope, rows: &[Row], pair: Pair) {
    page.finding(&summary(rows, pair).unwrap_or_default());

    let mut headlines = Vec::new();
    headlines.extend(keys::write_headlines(scope));
    headlines.extend(keys::read_headlines(scope));
    headlines.extend(experiments::headlines(scope));
    let mut sentences: Vec<String> =
        headlines.iter().filter_map(|headline| headline.sentence(pair)).collect();

    // No loss may be left to the table alone.
    let has_sentence = |row: &Row| headlines.iter().any(|headline| headline.row.label == row.label);
    let other_losses = rows
        .iter()
        .filter(|row| row.verdict(pair) == Some(Verdict::Slower) && !has_sentence(row))
        .map(|row| &row.label)
        .join("; ");
    if !other_losses.is_empty() {
        sentences.push(format!("Further figures in which io_uring is **slower**: {other_losses}."));
    }
    page.findings(&sentences);

    if pair.other != DIRECT
        && let Some(summary) = summary(rows, RING.against(DIRECT))
    {
        page.finding(&summary);
    }
}

fn table(page: &mut Page, rows: &[Row]) {
    page.compare(rows, &[RING, PLAIN, DIRECT], &PAIRS);
}

/// Lists what limits the throughput of io_uring in each load at full speed.
fn limits(scope: Scope) -> String {
    let loads = [
        (keys::SMALL, "small batches"),
        (keys::LARGE, "1 MB batches"),
        (keys::TAIL, "1 MB batches and a consumer"),
        (keys::WARM, "warm reads"),
        (keys::COLD, "cold reads"),
    ];
    loads.iter().filter_map(|(key, name)| limit(scope, *key, name)).join("\n")
}

fn limit(scope: Scope, throughput: Key, load: &str) -> Option<String> {
    let median = |key: Key| key.row(scope).median(RING);
    let gigabytes_per_second = median(throughput)? / 1e9;
    let server_busy = gigabytes_per_second * median(throughput.with_figure("cpu_per_gb"))?;
    let generator_busy = median(throughput.with_figure("generator_busy"))?;
    let server = amount(server_busy.min(1.0), "ratio");
    let generator = amount(generator_busy, "ratio");
    let source = scope.experiment(throughput.experiment)?;
    let shares_core = source.run.machine.cores_usable == 1;
    let cause = if shares_core && SATURATED <= server_busy + generator_busy {
        "the one core is the limit, which the server shares with the load generator".to_owned()
    } else if SATURATED <= server_busy {
        format!("the server's core is the limit: it is {server} busy")
    } else if SATURATED <= generator_busy {
        format!("the load generator is the limit: it is {generator} busy")
    } else if throughput == keys::WARM || source.place.file_system == "tmpfs" {
        format!(
            "no core is saturated: the server's is {server} busy, and the load generator \
             {generator}"
        )
    } else {
        format!(
            "the device is the limit: the server's core is {server} busy, and the load generator \
             {generator}"
        )
    };
    Some(format!("- With {load}, {cause}."))
}
