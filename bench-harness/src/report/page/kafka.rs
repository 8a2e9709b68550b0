//! The section that compares uringlog with Kafka: both with syncs, both without, and the defaults.

use super::Page;
use super::contender::{
    BOTH_BY_DEFAULT, BOTH_WITH_SYNCS, BOTH_WITHOUT_SYNCS, SYNCING_KAFKA, URINGLOG,
};
use super::keys::{self, COLD, LARGE, P99, SMALL, SMALL_CPU};
use super::ratios::{self, Comparison};
use super::row::{Row, Scope, only};

pub fn section(page: &mut Page, scope: Scope) {
    let comparisons = [
        Comparison { heading: "Both sync before they acknowledge", pair: BOTH_WITH_SYNCS, rows },
        Comparison { heading: "Neither syncs", pair: BOTH_WITHOUT_SYNCS, rows },
        Comparison { heading: "The defaults: only uringlog syncs", pair: BOTH_BY_DEFAULT, rows },
    ];
    let Some(chart) = ratios::chart("uringlog against Kafka", scope, &comparisons) else { return };
    page.heading("Against Kafka");
    page.summarize("Against Kafka");
    page.paragraph(
        "By default, uringlog syncs a record to the disk before it acknowledges it, and Kafka does \
         not. Only the first two groups compare like with like. Without syncs, a short \
         load can end before its records reach the disk, which the throughput tables mark with †.",
    );
    page.show_ratios("against-kafka", &chart);
    footprint(page, scope);
}

fn rows(disk: Scope<'_>) -> Vec<Row<'_>> {
    keys::rows(disk, &[&[SMALL, SMALL_CPU, P99, LARGE, COLD]])
}

/// Adds a table of memory and start-up times.
fn footprint(page: &mut Page, scope: Scope) {
    let cases = [
        ("memory when idle", "costs", "memory", "idle"),
        ("start-up after a stop", "restart", "first_ack", "stopped-warm"),
        ("start-up after a kill", "restart", "first_ack", "killed-warm"),
    ];
    for disk in scope.disks() {
        let rows = cases.map(|(label, experiment, figure, case)| {
            let source = disk.experiment(experiment);
            source.map(|source| source.row(label, figure, &only("case", case))).unwrap_or_default()
        });
        page.compare(disk, &rows, &[URINGLOG, SYNCING_KAFKA], &[]);
    }
}
