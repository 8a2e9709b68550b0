//! The page's answer: three sentences and one chart that compare io_uring with plain files.

use itertools::Itertools;

use super::contender::AGAINST_PLAIN;
use super::ratios::{self, Comparison};
use super::row::{Row, Scope};
use super::{Page, experiments, keys};
use crate::report::chart::factor;
use crate::report::intervals::{RatioChart, Verdict};
use crate::report::markdown::plain;

const TITLE: &str = "io_uring or plain files? uringlog against the best plain files";
const INTRODUCTION: &str = "uringlog uses io_uring, and *the best plain files* are the same server \
    with ordinary system calls, in the measured configuration that did best in each figure.";

/// The figures of one disk that both contenders have.
struct Compared<'a> {
    disk: String,
    rows: Vec<Row<'a>>,
}

pub fn add(page: &mut Page, scope: Scope) {
    let comparisons = comparisons();
    let Some(chart) = ratios::chart(TITLE, scope, &comparisons) else { return };
    let mut disks = Vec::new();
    for disk in scope.disks() {
        let rows =
            comparisons.iter().flat_map(|comparison| comparison.measured(disk)).collect_vec();
        if !rows.is_empty() {
            disks.push(Compared { disk: plain(&disk.name()), rows });
        }
    }
    let counts = disks.iter().map(Compared::counts).join("; on ");
    let gain = largest(&chart, Verdict::Better, "gain");
    let loss = largest(&chart, Verdict::Worse, "loss");
    let answer = answer(&disks);
    let sentences = format!(
        "{INTRODUCTION} **{answer}**: on {counts}. In the chart it has {gain}, and {loss}."
    );
    page.paragraph(&sentences);
    page.summarize(&sentences);
    page.show_ratios("ring", &chart);
}

fn comparisons() -> [Comparison; 3] {
    let pair = AGAINST_PLAIN;
    [
        Comparison { heading: "Writes", pair, rows: |disk| keys::rows(disk, &[&keys::WRITES]) },
        Comparison {
            heading: "Reads",
            pair,
            rows: |disk| keys::rows(disk, &[&keys::READING, &keys::CATCHING_UP]),
        },
        Comparison {
            heading: "Rolling, the index and retention",
            pair,
            rows: experiments::latency_rows,
        },
    ]
}

/// States what holds for more than half of the figures of every disk.
fn answer(disks: &[Compared]) -> &'static str {
    let is_mostly = |verdicts: &[Verdict]| {
        disks.iter().all(|disk| {
            let count: usize = verdicts.iter().map(|verdict| disk.count(*verdict)).sum();
            disk.rows.len() < 2 * count
        })
    };
    if is_mostly(&[Verdict::Better]) {
        "In most figures, io_uring is better than the best plain files"
    } else if is_mostly(&[Verdict::Worse]) {
        "In most figures, io_uring is worse than the best plain files"
    } else if is_mostly(&[Verdict::Undecided]) {
        "Most figures need more rounds to decide"
    } else if is_mostly(&[Verdict::Level, Verdict::Undecided]) {
        "Most figures show no clear difference between the two"
    } else {
        "The result is mixed"
    }
}

impl Compared<'_> {
    fn count(&self, verdict: Verdict) -> usize {
        let ratios = self.rows.iter().filter_map(|row| row.ratio(AGAINST_PLAIN));
        ratios.filter(|ratio| ratio.verdict == verdict).count()
    }

    fn counts(&self) -> String {
        let [better, worse, level, undecided] = Verdict::ALL.map(|verdict| self.count(verdict));
        format!(
            "{}, uringlog is **better in {better} and worse in {worse}** of {} figures ({level} \
             level, {undecided} undecided)",
            self.disk,
            self.rows.len(),
        )
    }
}

/// Names the ratio with this verdict that is furthest from 1.
fn largest(chart: &RatioChart, verdict: Verdict, noun: &str) -> String {
    let mut text = format!("no clear {noun}");
    let mut distance_max = 0.0;
    for line in chart.groups.iter().flat_map(|group| &group.lines) {
        for (mark, disk) in line.marks.iter().zip(&chart.columns) {
            let Some(mark) = mark else { continue };
            let distance = mark.ratio.median.ln().abs();
            if mark.verdict == verdict && distance_max < distance {
                distance_max = distance;
                let times = factor(mark.ratio.median);
                let disk = plain(disk);
                text = format!("its largest {noun} in *{}* ({times}× on {disk})", line.label);
            }
        }
    }
    text
}
