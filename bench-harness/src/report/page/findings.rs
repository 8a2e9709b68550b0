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
}

/// Returns a sentence for each of the three verdicts, unless nothing is decided.
pub fn sentences(chart: &RatioChart) -> Vec<String> {
    if chart.marks().all(|mark| mark.verdict == Verdict::Undecided) {
        return Vec::new();
    }
    let openings = [
        (Verdict::Better, "io_uring wins"),
        (Verdict::Level, "It is level"),
        (Verdict::Worse, "It loses"),
    ];
    openings.map(|(verdict, opening)| sentence(chart, verdict, opening)).into()
}

fn sentence(chart: &RatioChart, verdict: Verdict, opening: &str) -> String {
    let mut findings = chart.lines().filter_map(|line| finding(line, verdict)).collect_vec();
    // One disk makes a gain or a loss, but level takes them all.
    if verdict == Verdict::Level {
        findings.retain(|finding| finding.disks.len() == chart.columns.len());
    }
    if findings.is_empty() {
        return format!("{opening} in no row of the chart.");
    }

    let disk_sets = findings.iter().map(|finding| &finding.disks).unique();
    let most_disks_first = disk_sets.sorted_by_key(|disks| (Reverse(disks.len()), *disks));
    let clauses = most_disks_first.map(|disks| clause(chart, &findings, disks)).join("; ");
    if verdict == Verdict::Level {
        return format!("{opening} {clauses}.");
    }
    let ratios = chart.marks().filter(|mark| mark.verdict == verdict).map(|mark| mark.ratio.median);
    let largest = ratios.map(|ratio| ratio.max(ratio.recip())).fold(1.0, f64::max);
    format!("{opening}, by up to {}×, {clauses}.", factor(largest))
}

fn finding(line: &RatioLine, verdict: Verdict) -> Option<Finding<'_>> {
    let (load, figure) = line.label.split_once(", ")?;
    let (_, quantity) = QUANTITIES.into_iter().find(|(start, _)| figure.starts_with(start))?;
    let has_verdict = |mark: &Option<Mark>| mark.is_some_and(|mark| mark.verdict == verdict);
    let disks = line.marks.iter().positions(has_verdict).collect_vec();
    (!disks.is_empty()).then_some(Finding { quantity, load, disks })
}

/// Lists the findings that hold on exactly these disks, and names the disks unless they are all.
fn clause(chart: &RatioChart, findings: &[Finding], disks: &[usize]) -> String {
    let mut phrases = Vec::new();
    for (_, quantity) in QUANTITIES {
        let alike = findings.iter().filter(|finding| finding.quantity == quantity);
        let loads = alike.filter(|finding| finding.disks == disks).map(|finding| finding.load);
        let loads = loads.collect_vec();
        if !loads.is_empty() {
            phrases.push(format!("in {quantity} {}", listed(&loads, " and ")));
        }
    }
    let places = listed(&phrases, ", and ");
    if disks.len() == chart.columns.len() {
        return places;
    }
    let names = disks.iter().map(|column| plain(&chart.columns[*column])).collect_vec();
    format!("on {} {places}", listed(&names, " and "))
}

fn listed(items: &[impl AsRef<str>], before_last: &str) -> String {
    let items = items.iter().map(AsRef::as_ref).collect_vec();
    match &items[..] {
        [] | [_] => items.concat(),
        [others @ .., last] => format!("{}{before_last}{last}", others.join(", ")),
    }
}
