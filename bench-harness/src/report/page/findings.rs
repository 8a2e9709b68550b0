//! Puts the rows of the first chart into sentences: where io_uring wins, is level and loses.

use std::cmp::Reverse;

use itertools::Itertools;

use crate::report::chart::factor;
use crate::report::intervals::{Mark, RatioChart, RatioLine, Verdict};
use crate::report::markdown::plain;

/// The beginnings of the figures' names, and the plain words that precede a load.
const QUANTITIES: [(&str, &str); 4] = [
    ("throughput", "the throughput of"),
    ("CPU", "the CPU time for"),
    ("p50", "the median latency of"),
    ("p9", "the tail latency of"),
];

/// A row of the chart that has the verdict in question on at least one disk.
struct Finding<'a> {
    quantity: &'static str,
    load: &'a str,
    /// The columns that have the verdict.
    disks: Vec<usize>,
    /// The largest factor between the two contenders in those columns.
    factor: f64,
}

/// The words with which a sentence states a verdict.
struct Wording {
    verdict: Verdict,
    at_start: &'static str,
    after_disks: &'static str,
}

const WORDINGS: [Wording; 3] = [
    Wording { verdict: Verdict::Better, at_start: "io_uring wins", after_disks: "io_uring wins" },
    Wording { verdict: Verdict::Level, at_start: "It is level", after_disks: "it is level" },
    Wording { verdict: Verdict::Worse, at_start: "It loses", after_disks: "it loses" },
];

/// Returns at least one sentence for each of the three verdicts, unless nothing is decided.
pub fn sentences(chart: &RatioChart) -> Vec<String> {
    if chart.marks().all(|mark| mark.verdict == Verdict::Undecided) {
        return Vec::new();
    }
    WORDINGS.iter().flat_map(|wording| of_verdict(chart, wording)).collect()
}

/// Returns a sentence for each set of disks on which rows have the verdict.
fn of_verdict(chart: &RatioChart, wording: &Wording) -> Vec<String> {
    let mut findings =
        chart.lines().filter_map(|line| finding(line, wording.verdict)).collect_vec();
    // One disk makes a gain or a loss, but level takes them all.
    if wording.verdict == Verdict::Level {
        findings.retain(|finding| finding.disks.len() == chart.columns.len());
    }
    if findings.is_empty() {
        return vec![format!("{} in no row of the chart.", wording.at_start)];
    }
    findings.sort_by_key(|finding| (Reverse(finding.disks.len()), finding.disks.clone()));
    let by_disks = findings.chunk_by(|one, other| one.disks == other.disks);
    by_disks.map(|findings| sentence(chart, wording, findings)).collect()
}

fn finding(line: &RatioLine, verdict: Verdict) -> Option<Finding<'_>> {
    let (load, figure) = line.label.split_once(", ")?;
    let (_, quantity) = QUANTITIES.into_iter().find(|(start, _)| figure.starts_with(start))?;
    let has_verdict = |mark: &Option<Mark>| mark.is_some_and(|mark| mark.verdict == verdict);
    let disks = line.marks.iter().positions(has_verdict).collect_vec();
    let ratios = disks.iter().filter_map(|disk| Some(line.marks[*disk]?.ratio.median));
    let factor = ratios.map(|ratio| ratio.max(ratio.recip())).reduce(f64::max)?;
    Some(Finding { quantity, load, disks, factor })
}

/// States findings that all hold on the same disks, and names the disks unless they are all.
fn sentence(chart: &RatioChart, wording: &Wording, findings: &[Finding]) -> String {
    let disks = &findings[0].disks;
    let mut text = if disks.len() == chart.columns.len() {
        wording.at_start.to_owned()
    } else {
        let names = disks.iter().map(|column| plain(&chart.columns[*column])).collect_vec();
        format!("On {}, {}", listed(&names, " and "), wording.after_disks)
    };
    if wording.verdict != Verdict::Level {
        let largest = findings.iter().map(|finding| finding.factor).fold(1.0, f64::max);
        let is_one_figure = findings.len() == 1 && disks.len() == 1;
        let bound = if is_one_figure { "" } else { "up to " };
        text += &format!(" by {bound}{}×", factor(largest));
    }

    let mut phrases = Vec::new();
    for (_, quantity) in QUANTITIES {
        let alike = findings.iter().filter(|finding| finding.quantity == quantity);
        let loads = alike.map(|finding| finding.load).collect_vec();
        if !loads.is_empty() {
            phrases.push(format!("in {quantity} {}", listed(&loads, " and ")));
        }
    }
    format!("{text} {}.", listed(&phrases, ", and "))
}

fn listed(items: &[impl AsRef<str>], before_last: &str) -> String {
    let items = items.iter().map(AsRef::as_ref).collect_vec();
    match &items[..] {
        [] | [_] => items.concat(),
        [others @ .., last] => format!("{}{before_last}{last}", others.join(", ")),
    }
}
