//! The verdicts: in a few lines, and as a table.

use std::collections::BTreeSet;

use super::answer::{Answer, Verdict};
use super::questions::{Measure, called};
use super::which_run;
use crate::report::chart::{Scale, factor, unique};
use crate::report::markdown::plain;
use crate::stats::spread;

/// Findings of a kind that the summary names.
const NAMED_MAX: usize = 3;

const KEY: &str = "\
    Under each file system stands io_uring ÷ the best alternative there, taken within each round: \
    the median, then the range.\n\
    Bold ratios carry a verdict, ▲ for io_uring and ▼ against it. A row's verdict \
    is that of most file systems. Sweeps are judged at their middle point, and work without a \
    stated rate runs at full speed.\n\n\
    - *wins*, *loses*: by 5 % or more, and a one-sided signed-rank test agrees (p ≤ 0.05, each \
    ratio on its own). That takes five rounds.\n\
    - *ahead*, *behind*: by 5 % or more, and all rounds agree, but they are too few for the test.\n\
    - *level*: within 5 % in every round. *mixed*: file systems contradict each other. *unclear*: \
    none of these.\n\n";

/// The largest differences of each kind.
pub fn summary(answers: &[Answer]) -> String {
    let mut found: Vec<_> =
        answers.iter().filter_map(|it| Some((it, it.verdict()?, it.ratio()?))).collect();
    if found.is_empty() {
        return "There is no verdict: that takes `run uring`, or `end-to-end` or `roll-by-size` \
                with both `uring` and `plain-file`.\n\n"
            .to_owned();
    }
    found.sort_by(|one, other| other.2.median.ln().abs().total_cmp(&one.2.median.ln().abs()));
    let line = |head: &str, is_it: fn(Verdict, Measure) -> bool| {
        let all = found.iter().filter(|it| is_it(it.1, it.0.question.measure));
        let mut seen = BTreeSet::new();
        let all = all.filter(|it| seen.insert((it.0.question.work, it.0.question.figure)));
        let named = all.take(NAMED_MAX).map(|(it, _, ratio)| {
            let (work, run) = (it.work(), plain(&which_run(it, answers)));
            let [median, min, max] = [ratio.median, ratio.min, ratio.max].map(factor);
            let range = if min == max { String::new() } else { format!(" ({min}..{max})") };
            format!("  - {work}{run}: {median}× the {}{range}\n", it.question.measure.name())
        });
        match named.collect::<String>() {
            none if none.is_empty() => format!("- **{head}**: no clear finding\n"),
            named => format!("- **{head}**\n{named}"),
        }
    };
    "The largest differences from the best alternative (median and range of all rounds and file \
     systems):\n\n"
        .to_owned()
        + &line("What it buys", |it, _| it.is_better())
        + &line("What it costs", |it, measure| it.is_worse() && measure == Measure::Cpu)
        + &line("Where it loses", |it, measure| it.is_worse() && measure != Measure::Cpu)
        + "\n"
}

/// A row for each answer; columns that would be empty are left out.
pub fn verdicts(answers: &[Answer]) -> String {
    let file_systems = unique(answers.iter().flat_map(|it| it.file_systems.iter().copied()));
    let Some(first) = file_systems.first() else { return String::new() };
    let head = ["work", "verdict", "io_uring", "best alternative", "Kafka"];
    let head = head.iter().chain(&file_systems).chain(&["rounds"]);
    let head: Vec<String> = head.map(|it| plain(it)).collect();
    let rows: Vec<_> = answers.iter().map(|it| row(it, answers, &file_systems)).collect();
    let used: Vec<_> =
        (0..head.len()).filter(|at| rows.iter().any(|it| !it[*at].is_empty())).collect();
    let line = |row: &Vec<String>| {
        format!("| {} |\n", used.iter().map(|at| &*row[*at]).collect::<Vec<_>>().join(" | "))
    };
    let mut text = format!("## Verdicts\n\n{}|{}\n", line(&head), "---|".repeat(used.len()));
    text.extend(rows.iter().map(line));
    text += &format!("\nAbsolute figures are medians on {}.\n", plain(first));
    text += if answers.iter().any(|it| it.verdict().is_some()) { KEY } else { "\n" };
    if answers.iter().any(Answer::has_late_generator) {
        text += "† The load generator was the bottleneck in at least one round.\n\n";
    }
    text
}

fn row(answer: &Answer, all: &[Answer], file_systems: &[&str]) -> Vec<String> {
    let (on, verdict) = (answer.file_systems[0], answer.verdict());
    let value = |engine: &str| {
        let of = answer.spread(engine, on, answer.point)?;
        let [median, min, max] = [of.median, of.min, of.max].map(|it| answer.shown(it));
        // Without ratios, nothing else shows the spread.
        let has_range = verdict.is_none() && min != max;
        Some(if has_range { format!("{median} ({min} to {max})") } else { median })
    };
    let work = format!(
        "{}: {}{}{}{}",
        answer.work(),
        answer.question.measure.name(),
        which_run(answer, all),
        if on == file_systems[0] { String::new() } else { format!(", figures on {on}") },
        if answer.has_late_generator() { " †" } else { "" },
    );
    let cells = [
        Some(plain(&work)),
        verdict.map(Verdict::name),
        value(answer.question.ours),
        answer.rival.and_then(|it| Some(format!("{} ({})", value(it)?, called(it)))),
        value("kafka"),
    ];
    let cells = cells.into_iter().chain(file_systems.iter().map(|it| ratio(answer, it)));
    cells.map(Option::unwrap_or_default).chain([answer.rounds().to_string()]).collect()
}

/// One cell: the median with its verdict, and the range.
pub fn ratio(answer: &Answer, file_system: &str) -> Option<String> {
    let ratios = answer.ratios(file_system);
    let of = spread(&ratios)?;
    let mut text = match (answer.verdict_on(file_system)?, Scale::Factor.shown(of.median)) {
        (verdict, median) if verdict.is_better() => format!("**{median}**\u{a0}▲"),
        (verdict, median) if verdict.is_worse() => format!("**{median}**\u{a0}▼"),
        (_, median) => median,
    };
    if 1 < ratios.len() {
        text += &format!(" ({}..{})", factor(of.min), factor(of.max));
    }
    if ratios.len() != answer.rounds() {
        text += &format!(", {}", super::rounds(ratios.len()));
    }
    Some(text)
}
