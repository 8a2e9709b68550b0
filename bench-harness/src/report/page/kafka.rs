//! The section that compares uringlog with Kafka: both with syncs, both without, and the defaults.

use super::contender::{BOTH_BY_DEFAULT, BOTH_WITH_SYNCS, BOTH_WITHOUT_SYNCS};
use super::keys::{self, CATCHING_UP, READING, THREE_BROKERS, WRITES};
use super::ratios::{self, Comparison};
use super::row::{Row, Scope};
use super::{Page, growth};

pub fn section(page: &mut Page, scope: Scope) {
    let comparisons = [
        Comparison { heading: "Both with syncs", pair: BOTH_WITH_SYNCS, rows },
        Comparison { heading: "Both without syncs", pair: BOTH_WITHOUT_SYNCS, rows },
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
}

fn rows(disk: Scope<'_>) -> Vec<Row<'_>> {
    let mut rows = keys::rows(disk, &[&WRITES, &READING, &CATCHING_UP, &THREE_BROKERS]);
    rows.extend(growth::rows(disk, growth::CPU));
    rows.extend(growth::rows(disk, growth::P99));
    rows
}
