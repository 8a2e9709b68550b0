//! Puts the comparisons with plain files into words: where io_uring gains, and where it does not.

use itertools::Itertools;

use super::contender::AGAINST_PLAIN;
use super::row::Row;
use crate::report::chart::factor;
use crate::report::intervals::Verdict;

/// The beginnings of the figures' names, and the plain words that precede a load.
const QUANTITIES: [(&str, &str); 4] = [
    ("throughput", "the throughput of"),
    ("CPU", "the CPU time for"),
    ("p50", "the median latency of"),
    ("p9", "the tail latency of"),
];

/// The outcome of one row on one disk.
pub struct Finding<'a> {
    pub row: &'a Row<'a>,
    pub disk: &'a str,
    pub verdict: Verdict,
    /// The factor between the two contenders, which is at least 1.
    pub factor: f64,
}

impl<'a> Finding<'a> {
    pub fn of(row: &'a Row<'a>, disk: &'a str) -> Option<Finding<'a>> {
        let ratio = row.ratio(AGAINST_PLAIN)?;
        let median = ratio.spread.median;
        Some(Finding { row, disk, verdict: ratio.verdict, factor: median.max(median.recip()) })
    }
}

/// Returns the report's first sentences, which name every kind of work once.
pub fn answer(findings: &[Finding]) -> String {
    if findings.iter().all(|finding| finding.verdict == Verdict::Undecided) {
        return "**The comparisons need more rounds to decide.**".to_owned();
    }
    let has = |work: &str, verdict| {
        findings.iter().any(|finding| finding.row.work == work && finding.verdict == verdict)
    };
    let kinds_with = |gains, losses| {
        let mut kinds = findings.iter().map(|finding| finding.row.work).unique().collect_vec();
        kinds.retain(|work| has(work, Verdict::Better) == gains);
        kinds.retain(|work| has(work, Verdict::Worse) == losses);
        kinds
    };
    let is_faster = |work: &&str| {
        let mut gains = findings.iter().filter(|finding| finding.verdict == Verdict::Better);
        gains.any(|finding| finding.row.work == *work && !finding.row.label.contains(", CPU"))
    };
    let (faster, cheaper): (Vec<_>, Vec<_>) =
        kinds_with(true, false).into_iter().partition(is_faster);
    let mut gains = Vec::new();
    for (kinds, words) in [(faster, "is faster at"), (cheaper, "saves CPU time at")] {
        if !kinds.is_empty() {
            gains.push(format!("{words} {}", listed(&kinds)));
        }
    }
    let gains = if gains.is_empty() { "has no clear gain".into() } else { gains.join(", and ") };

    let mut text = format!("**Compared with ordinary system calls, io_uring {gains}.**");
    for (kinds, words) in [
        (kinds_with(false, false), "It makes no clear difference to"),
        (kinds_with(true, true), "It both gains and loses at"),
        (kinds_with(false, true), "It loses at"),
    ] {
        if !kinds.is_empty() {
            text += &format!(" {words} {}.", listed(&kinds));
        }
    }
    text
}

/// Returns a sentence each for the largest gain and the largest loss, if there are any.
pub fn extremes(findings: &[Finding]) -> Vec<String> {
    let sentence = |(verdict, noun)| {
        let alike = findings.iter().filter(|finding| finding.verdict == verdict);
        let largest = alike.max_by(|one, other| one.factor.total_cmp(&other.factor))?;
        let (load, figure) = largest.row.label.split_once(", ")?;
        let (_, quantity) = QUANTITIES.into_iter().find(|(start, _)| figure.starts_with(start))?;
        let times = factor(largest.factor);
        Some(format!("Its largest {noun} is {times}×, in {quantity} {load} on {}.", largest.disk))
    };
    [(Verdict::Better, "gain"), (Verdict::Worse, "loss")].into_iter().filter_map(sentence).collect()
}

fn listed(items: &[&str]) -> String {
    match items {
        [] | [_] => items.concat(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}
