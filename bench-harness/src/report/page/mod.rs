//! The one page that is read: question, machine, verdicts, pictures. Every part has a limit, so it
//! stays within 300 lines.

mod answer;
mod grid;
mod pictures;
mod questions;
mod table;

use super::chart::unique;
use super::load::Run;
use super::markdown::{fenced, plain};
use super::{Layout, draw};
use crate::record::Line;
use crate::record::output::State;
use crate::registry::EXPERIMENTS;
use answer::Answer;
use questions::QUESTIONS;

pub const TITLE: &str = "What does io_uring buy a partition log?";

const PICTURES_MAX: usize = 8;
/// With fewer of its own, the page borrows pictures from the appendix.
const PICTURES_MIN: usize = 6;
/// Further runs are in the appendix only.
const RUNS_MAX: usize = 7;

const QUESTION: &str = "\
    The same Kafka log, with io_uring and with ordinary system calls, in turns on one machine. \
    *Durable* (the device tier) means that a batch is on the device when it is acknowledged; Kafka \
    promises that with `flush.messages=1`. In the *page-cache* tier no acknowledgement waits for \
    a sync.\n\n";

/// A picture on the page.
pub struct Shown {
    /// From the page's folder.
    pub path: String,
    pub title: String,
    pub caption: String,
    pub svg: String,
}

/// The page's Markdown, and the pictures that it shows.
pub(super) fn of(
    all: &[Run],
    layout: &Layout,
    note: &str,
    spare: Vec<Shown>,
) -> (String, Vec<Shown>) {
    let runs = &all[..all.len().min(RUNS_MAX)];
    let ask = |question| runs.iter().filter_map(move |run| Answer::of(run, question));
    let mut answers: Vec<Answer> = QUESTIONS.iter().copied().flat_map(ask).collect();
    answers.sort_by_cached_key(|it| (it.verdict().is_none(), it.verdict()));
    let own = pictures::all(runs, &answers).into_iter().take(PICTURES_MAX);
    let own = own.map(|(name, chart, caption)| {
        let (path, svg) = (layout.picture(name), draw::svg(&chart));
        Shown { path, svg, title: chart.title, caption }
    });
    let mut shown: Vec<Shown> = own.collect();
    shown.extend(spare.into_iter().take(PICTURES_MIN.saturating_sub(shown.len())));

    let mut text = format!("# {TITLE}\n\n{QUESTION}");
    for warning in warnings(all, &answers, note) {
        text += &format!("> {warning}\n\n");
    }
    text += &table::summary(&answers);
    text += &machines(runs);
    text += &table::verdicts(&answers);
    text += &grid::section(runs);
    if !shown.is_empty() {
        text += "## Pictures\n\n";
    }
    for it in &shown {
        text += &format!("![{}]({})\n\n{}\n\n", plain(&it.title), it.path, plain(&it.caption));
    }
    text += &appendix(all, layout);
    let commands: Vec<_> = runs.iter().map(|it| it.state.command.as_str()).collect();
    (text + "## Commands\n\n" + &fenced(&commands), shown)
}

/// What a reader must know before quoting anything.
fn warnings(runs: &[Run], answers: &[Answer], note: &str) -> Vec<String> {
    let mut all = Vec::from_iter((!note.is_empty()).then(|| plain(note)));
    let partial = runs.iter().filter(|it| it.state.state != State::Complete).map(|run| {
        let cells = &run.state.cells;
        let done = cells.iter().filter(|it| it.state == "done").count();
        let failed = cells.iter().find(|it| it.state == "failed").and_then(|it| it.reason.as_ref());
        let why = failed.map_or(String::new(), |it| format!(" (first failure: {it})"));
        plain(&format!("run {} finished {done} of {} cells{why}", run.label, run.state.planned))
    });
    let partial = partial.collect::<Vec<_>>().join("; ");
    all.extend((!partial.is_empty()).then(|| format!("**Partial:** {partial}.")));
    let mut doubts = Vec::new();
    if runs.iter().any(|it| it.machine.build == "debug" || it.machine.scale == "quick") {
        doubts.push("**Not for quoting:** the times of a quick run or a debug build say little.");
    }
    if answers.iter().any(|it| it.verdict().is_some() && it.rounds() < super::ranks::PAIRS_MIN) {
        doubts.push("**Few rounds:** a difference seen in fewer than five may be chance.");
    }
    if super::names(runs).iter().any(|it| 0 < checks(runs, it).1) {
        doubts.push("**Checks failed:** see the appendix.");
    }
    all.extend((!doubts.is_empty()).then(|| doubts.join(" ")));
    if RUNS_MAX < runs.len() {
        all.push(format!("This page has the first {RUNS_MAX} runs; the appendix has all."));
    }
    all
}

fn machines(runs: &[Run]) -> String {
    let host = |run: &Run| {
        let it = &run.machine;
        let gigabytes = it.memory_bytes / 1_000_000_000;
        format!("{} cores ({}), {gigabytes} GB, Linux {}", it.cores, it.processor, it.kernel)
    };
    let hosts = unique(runs.iter().map(host));
    let file_systems = unique(runs.iter().flat_map(|it| &it.machine.file_systems).map(|it| {
        let kind = it.kind.split(' ').next().unwrap_or_default();
        format!("{} ({kind}, {})", it.label, it.device.split(',').next().unwrap_or_default())
    }));
    let mut text = format!(
        "## Machine\n\n{}. Clients share the machine with the server, which has one shard. File \
         systems: {}.\n\n| run | date | revision | scale | load before | experiments |\n|{}\n",
        plain(&hosts.join("; ")),
        plain(&file_systems.join(", ")),
        "---|".repeat(6),
    );
    for run in runs {
        let it = &run.machine;
        let on = if 1 < hosts.len() { format!(", on {}", host(run)) } else { String::new() };
        let (label, names) = (run.label.clone() + &on, super::names(std::slice::from_ref(run)));
        let day = it.date.split('T').next().unwrap_or_default();
        let cells = [&label, day, &it.revision, &it.scale, &it.load_before, &names.join(", ")];
        text += &format!("| {} |\n", cells.map(plain).join(" | "));
    }
    let skipped = runs.iter().flat_map(|it| &it.state.skipped);
    let skipped = unique(skipped.filter(|it| !it.contains("no such thing")).map(|it| plain(it)));
    if !skipped.is_empty() {
        text += &format!("\nSkipped: {}.\n", skipped.join("; "));
    }
    text + "\n"
}

fn appendix(runs: &[Run], layout: &Layout) -> String {
    let mut text = format!(
        "## Appendix\n\nOne file for each experiment, and one on [the runs and their noise]({}).\
         \n\n| experiment | question | checks of behaviour |\n|---|---|---|\n",
        layout.appendix("runs")
    );
    for name in super::names(runs) {
        let question = EXPERIMENTS.iter().find(|it| it.name == name).map_or("", |it| it.question);
        let checks = match checks(runs, &name) {
            (0, _) => "none".to_owned(),
            (all, 0) => format!("{all} passed"),
            (all, failed) => format!("**{failed} of {all} failed**"),
        };
        let (path, name) = (layout.appendix(&name), plain(&name));
        text += &format!("| [{name}]({path}) | {question} | {checks} |\n");
    }
    text + "\n"
}

/// How many there are, and how many failed.
fn checks(runs: &[Run], experiment: &str) -> (usize, usize) {
    runs.iter().flat_map(|it| it.lines(experiment)).fold((0, 0), |(all, failed), it| match it {
        Line::Check { expected, measured, .. } => {
            (all + 1, failed + usize::from(expected != measured))
        }
        _ => (all, failed),
    })
}

/// Names the run where another one answers the same question.
fn which_run(answer: &Answer, all: &[Answer]) -> String {
    let key = |it: &Answer| (it.question.work, it.question.figure);
    let is_alone = all.iter().filter(|it| key(it) == key(answer)).count() == 1;
    if is_alone { String::new() } else { format!(" (run {})", answer.run.label) }
}

fn rounds(count: usize) -> String {
    if count == 1 { "1 round".to_owned() } else { format!("{count} rounds") }
}
