//! The section that compares uringlog with Kafka: both with syncs, and both by default.

use super::Page;
use super::contender::{BOTH_BY_DEFAULT, BOTH_WITH_SYNCS};
use super::keys::{
    self, Key, LARGE, P99, REPLAY, REPLAY_TOTAL, SMALL, SMALL_CPU, TLS_CPU, TLS_REPLAY,
};
use super::ratios::{self, Comparison};
use super::row::{Row, Scope};

pub fn section(page: &mut Page, scope: Scope) {
    let comparisons = [
        Comparison { heading: "Both sync before they acknowledge", pair: BOTH_WITH_SYNCS, rows },
        Comparison { heading: "The defaults: only uringlog syncs", pair: BOTH_BY_DEFAULT, rows },
    ];
    let Some(chart) = ratios::chart("uringlog against Kafka", scope, &comparisons) else { return };
    page.heading("Against Kafka");
    page.summarize("Against Kafka");
    page.paragraph(
        "By default, uringlog syncs a record to the disk before it acknowledges it, and Kafka does \
         not. The chart's upper group makes Kafka sync too, and its lower group compares the two \
         defaults. Without syncs, a short load can end before its records reach the disk, which \
         the throughput tables mark with †. The appendix also compares both without syncs.",
    );
    page.show_ratios("against-kafka", &chart);
}

fn rows(disk: Scope<'_>) -> Vec<Row<'_>> {
    let shown = [SMALL, SMALL_CPU, TLS_CPU, P99, LARGE, REPLAY, REPLAY_TOTAL, TLS_REPLAY];
    keys::rows(disk, &[&shown.map(Key::main)])
}
