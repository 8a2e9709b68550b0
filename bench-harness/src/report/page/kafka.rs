//! The section that compares uringlog with Kafka: both with syncs, and both without.

use super::Page;
use super::keys::{self, CATCHING_UP, MAIN_READS, THREE_BROKERS, WRITES};
use super::row::{FLOOR, KAFKA_NO_SYNC, Pair, SYNCING_KAFKA, Scope, URINGLOG, URINGLOG_NO_SYNC};
use super::verdict::Headline;

/// A comparison that has a subsection of its own.
struct Comparison {
    title: &'static str,
    pair: Pair,
}

/// Under its subsection's title, a contender needs only its product's name.
const LIKE_WITH_LIKE: [Comparison; 2] = [
    Comparison { title: "Both with syncs", pair: URINGLOG.against(SYNCING_KAFKA.called("Kafka")) },
    Comparison {
        title: "Both without syncs",
        pair: URINGLOG_NO_SYNC.called("uringlog").against(KAFKA_NO_SYNC.called("Kafka")),
    },
];
const DEFAULTS: Comparison = Comparison {
    title: "The two defaults: uringlog with syncs, Kafka without",
    pair: URINGLOG.against(KAFKA_NO_SYNC.called("Kafka")),
};

pub fn section(page: &mut Page, scope: Scope) {
    let rows = keys::rows(scope, &[&WRITES, &MAIN_READS, &CATCHING_UP, &THREE_BROKERS]);
    let is_measured = |pair: Pair| rows.iter().any(|row| row.verdict(pair).is_some());
    let mut comparisons = LIKE_WITH_LIKE.iter().chain([&DEFAULTS]);
    if !comparisons.any(|comparison| is_measured(comparison.pair)) {
        return;
    }
    page.heading("Against Kafka");
    page.paragraph(&introduction(scope));
    picture(page, scope);

    let mut headlines = Vec::from(keys::write_headlines(scope));
    headlines.push(keys::cluster_headline(scope));
    for Comparison { title, pair } in LIKE_WITH_LIKE {
        if is_measured(pair) {
            page.subheading(title);
            let mut findings = sentences(&headlines, pair);
            findings.extend(sentences(&keys::read_headlines(scope), pair));
            page.findings(&findings);
            let mut shared = rows.clone();
            shared.retain(|row| row.verdict(pair).is_some());
            page.compare(&shared, &[pair.one, pair.other], &[pair]);
        }
    }
    if is_measured(DEFAULTS.pair) {
        page.subheading(DEFAULTS.title);
        page.findings(&sentences(&headlines, DEFAULTS.pair));
    }
}

fn sentences(headlines: &[Headline], pair: Pair) -> Vec<String> {
    headlines.iter().filter_map(|headline| headline.sentence(pair)).collect()
}

fn introduction(scope: Scope) -> String {
    let mut text =
        "By default, uringlog syncs a record to the disk before it acknowledges it, and \
                    Kafka does not. `--durability page-cache` turns uringlog's syncs off, and \
                    `flush.messages=1` turns Kafka's on."
            .to_owned();
    if keys::SMALL.row(scope).has_flag("idempotent") {
        text += " The producers of the write loads are idempotent, as Kafka's Java client is.";
    }
    text
}

fn picture(page: &mut Page, scope: Scope) {
    if keys::SMALL.row(scope).get(FLOOR).is_some() {
        page.paragraph(
            "*The floor* is a minimal server that only receives, checks, syncs and stores batches. \
             It has no reads, recovery, producer state or limits, and so shows the least CPU time \
             that a durable broker needs.",
        );
    }
    let contenders = [
        URINGLOG.called("uringlog with syncs (default)"),
        SYNCING_KAFKA,
        URINGLOG_NO_SYNC,
        KAFKA_NO_SYNC.called("Kafka without syncs (default)"),
        // Some panels lack the floor. It comes last, so that the others keep their colours.
        FLOOR.called("the floor, with syncs"),
    ];
    let shown = [keys::SMALL, keys::SMALL_CPU, keys::LARGE];
    page.bars("against-kafka", "One broker on one core", scope, &shown, &contenders);
}
