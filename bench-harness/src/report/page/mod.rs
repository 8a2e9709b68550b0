//! The page that is read, and its appendix. A section appears only if the runs have its figures.

mod appendix;
mod device;
pub mod experiments;
mod growth;
mod kafka;
mod keys;
mod library;
mod ratio;
mod ring;
mod row;
mod verdict;

use itertools::Itertools;

use super::chart::{Axis, Chart, Panel, Scale, unique};
use super::load::Run;
use super::markdown::{plain, table};
use super::{Form, Layout, draw, names};
use crate::machine::{FileSystem, UNKNOWN_REVISION};
use crate::measure::{f64_of, usize_of};
use crate::record::machine::MachineRecord;
use crate::record::output::State;
use crate::stats::spread;
use keys::Key;
use ratio::ROUNDS_MIN;
use row::{Contender, ExperimentFigures, Pair, Row, Scope};

pub const TITLE: &str = "How fast is uringlog?";

/// The page as it is being written.
pub struct Page<'a> {
    /// Markdown.
    pub text: String,
    /// The headings, warnings and findings of `text`, as plain text for a terminal.
    pub summary: String,
    /// Paths from the page's folder, and their SVG.
    pub pictures: Vec<(String, String)>,
    /// The position in `text` at which the appendix begins.
    pub appendix_at: usize,
    layout: &'a Layout,
    /// The omissions that are yet to be listed.
    left_out: Vec<Omission>,
}

/// Something that a run was to measure, and that the page does not show.
#[derive(PartialEq)]
struct Omission {
    reason: &'static str,
    subject: String,
}

/// Builds the page from runs that hold finished cells only.
pub(super) fn of<'a>(runs: &[Run], layout: &'a Layout, note: &str) -> Page<'a> {
    let scope = Scope { runs, file_system: None };
    let mut page = Page {
        text: format!("# {TITLE}\n\n"),
        summary: String::new(),
        pictures: Vec::new(),
        appendix_at: 0,
        layout,
        left_out: Vec::new(),
    };
    if !note.is_empty() {
        page.paragraph(&format!("> {}", plain(note)));
    }
    for warning in warnings(runs) {
        page.paragraph(&format!("> {warning}"));
        page.summarize(&warning);
    }
    for description in unique(runs.iter().map(setup)) {
        page.paragraph(&description);
    }

    ring::section(&mut page, scope);
    experiments::sections(&mut page, scope);
    ring::further_file_systems(&mut page, scope);
    kafka::section(&mut page, scope);
    growth::section(&mut page, scope);
    library::section(&mut page, scope);
    page.closing(runs);

    page.appendix_at = page.text.len();
    appendix::add(&mut page, scope);
    page
}

impl Page<'_> {
    fn heading(&mut self, text: &str) {
        self.paragraph(&format!("## {text}"));
        self.summarize(&format!("\n{text}"));
    }

    fn subheading(&mut self, text: &str) {
        self.paragraph(&format!("### {text}"));
        self.summarize(text);
    }

    /// Adds a block of Markdown, unless it is empty.
    fn paragraph(&mut self, markdown: &str) {
        if !markdown.is_empty() {
            self.text += &format!("{}\n\n", markdown.trim_end());
        }
    }

    /// Adds a paragraph that the summary repeats.
    fn finding(&mut self, markdown: &str) {
        self.paragraph(markdown);
        self.summarize(markdown);
    }

    /// Adds a list that the summary repeats.
    fn findings(&mut self, sentences: &[String]) {
        if !sentences.is_empty() {
            self.finding(&sentences.iter().map(|sentence| format!("- {sentence}")).join("\n"));
        }
    }

    fn summarize(&mut self, markdown: &str) {
        self.summary += &format!("{}\n", markdown.replace("**", ""));
    }

    fn show(&mut self, name: &str, chart: &Chart, caption: &str) {
        let path = self.layout.picture(name);
        self.paragraph(&format!("![{}]({path})", plain(&chart.title)));
        self.paragraph(&plain(caption));
        self.pictures.push((path, draw::svg(chart)));
    }

    /// Adds a picture with a panel of bars for each key, if there is any bar.
    fn bars(&mut self, name: &str, title: &str, scope: Scope, keys: &[Key], of: &[Contender]) {
        let experiments = [keys::ONE_HOST, keys::READS];
        let Some(source) = experiments.iter().find_map(|name| scope.experiment(name)) else {
            return;
        };
        let panels = keys.iter().map(|key| {
            let row = key.row(scope);
            let axis = Axis::linear("", Scale::of_unit(row.unit()));
            let better = if axis.scale == Scale::Throughput { "more" } else { "less" };
            let title = format!("{} ({better} is better)", row.label);
            let bars = of.iter().filter_map(|contender| row.bar(*contender)).collect();
            Panel { title, bars, ..Panel::new(axis.clone(), axis) }
        });
        let chart = chart(&source, title, panels.collect());
        if !chart.panels.is_empty() {
            self.show(name, &chart, "");
        }
    }

    /// Adds a table of the contenders' medians, and of each pair's verdict and ratio.
    fn compare(&mut self, rows: &[Row], contenders: &[Contender], pairs: &[Pair]) {
        let mut heads = vec!["figure".to_owned()];
        heads.extend(contenders.iter().map(|contender| contender.label.to_owned()));
        heads.extend(pairs.iter().map(|pair| format!("{} ÷ {}", pair.one.label, pair.other.label)));

        let mut lines = Vec::new();
        for row in rows {
            let mut cells = vec![row.label.clone()];
            for contender in contenders {
                cells.push(row.shown(*contender).unwrap_or_default());
                if row.is_thin(*contender) {
                    let subject = format!("{} ({})", row.label, contender.label);
                    self.leave_out("Too few samples for the percentile", subject);
                }
            }
            cells.extend(pairs.iter().map(|pair| comparison(row, *pair)));
            lines.push(cells);
        }
        self.text += &table(&heads.iter().map(String::as_str).collect_vec(), lines);
    }

    fn leave_out(&mut self, reason: &'static str, subject: String) {
        self.left_out.push(Omission { reason, subject });
    }

    fn closing(&mut self, runs: &[Run]) {
        self.paragraph("## About the figures");
        self.paragraph(&format!(
            "A figure is the median of its rounds, and a ratio has its interval in brackets. \
             *Faster* and *slower* need a difference of 10 %, and an interval that excludes 1. \
             *Level* is a smaller difference with a narrow interval. All else is *undecided*. [The \
             appendix]({}) has the method and further figures.",
            self.layout.tables(),
        ));
        self.leave_out_unfinished(runs);
        self.omissions();
        if self.layout.form == Form::Run {
            let link = |name: &str| format!("[{}]({})", plain(name), self.layout.appendix(name));
            let links = names(runs).iter().map(String::as_str).chain(["runs"]).map(link).join(", ");
            self.paragraph(&format!("All checks and figures: {links}."));
        }
    }

    /// Notes what the command line asked for, and did not get.
    fn leave_out_unfinished(&mut self, runs: &[Run]) {
        for run in runs {
            for note in run.state.skipped.iter().filter(|note| !note.contains("no such thing")) {
                self.leave_out("Not run", plain(note));
            }
            for cell in run.state.cells.iter().filter(|cell| cell.state != "done") {
                let place = &cell.place;
                let why = cell.reason.as_deref().unwrap_or_default();
                let engine = if place.engine == "none" { "all engines" } else { &place.engine };
                let reason = match cell.state.as_str() {
                    "skipped" => "Skipped, whole or in part",
                    _ => "Rounds that failed",
                };
                self.leave_out(reason, plain(&format!("{} on {engine} ({why})", place.experiment)));
            }
        }
    }

    /// Lists the omissions so far, by their reasons.
    fn omissions(&mut self) {
        let omissions = unique(self.left_out.drain(..));
        if omissions.is_empty() {
            return;
        }
        self.text += "Left out:\n\n";
        for reason in unique(omissions.iter().map(|omission| omission.reason)) {
            let with_reason = omissions.iter().filter(|omission| omission.reason == reason);
            let subjects = with_reason.map(|omission| &omission.subject).join("; ");
            self.text += &format!("- {reason}: {subjects}.\n");
        }
        self.text += "\n";
    }
}

/// Formats a table's cell with a pair's verdict and ratio.
fn comparison(row: &Row, pair: Pair) -> String {
    let Some(ratio) = row.ratio(pair) else { return String::new() };
    match row.verdict(pair) {
        Some(verdict) => format!("{}: {}", verdict.word(), ratio.shown()),
        None => ratio.shown(),
    }
}

/// Returns the warnings that a reader must see before quoting anything.
fn warnings(runs: &[Run]) -> Vec<String> {
    let mut warnings = Vec::new();
    for run in runs {
        if run.state.state != State::Complete {
            let done = run.state.cells.iter().filter(|cell| cell.state == "done").count();
            let planned = run.state.planned;
            let label = plain(&run.label);
            warnings
                .push(format!("**Partial:** {label} finished {done} of {planned} measurements."));
        }
        if run.machine.build == "debug" || run.machine.scale == "quick" {
            warnings.push("**Not for quoting:** a quick run or a debug build is too rough.".into());
        }
        let needs_rounds = run.figures.iter().any(|figure| !figure.parameters.contains_key("turn"));
        if needs_rounds && usize_of(run.machine.rounds.into()) < ROUNDS_MIN {
            warnings.push(
                "**Few rounds:** one or two show the behaviour and the size of a figure, but can't \
                 tell a difference between engines from noise. Use `--rounds 5` for that."
                    .to_owned(),
            );
        }
    }
    unique(warnings.into_iter())
}

/// Builds a chart of medians, without its empty panels.
fn chart(source: &ExperimentFigures, title: &str, mut panels: Vec<Panel>) -> Chart {
    panels.retain(|panel| !panel.is_empty());
    let subtitle = format!("Median and middle half of the rounds; {}", short_setup(source));
    Chart { title: title.to_owned(), subtitle, panels }
}

/// Describes the setup in a subtitle, for readers who get the picture without its page.
fn short_setup(source: &ExperimentFigures) -> String {
    let machine = &source.run.machine;
    let mode = if source.place.mode == "page-cache" { "page-cache mode, " } else { "" };
    let file_system = &source.place.file_system;
    format!("{mode}{file_system}, {}, {}", cores(machine), build(machine))
}

/// Describes a run's build, machine and first disk.
fn setup(run: &Run) -> String {
    let machine = &run.machine;
    let day = machine.date.split('T').next().unwrap_or_default();
    let mut text = plain(&format!(
        "{} was measured on {day}. Servers and clients share {} ({}), {} GB of memory and \
         Linux {}.",
        build(machine),
        cores(machine),
        machine.processor,
        machine.memory_bytes / 1_000_000_000,
        machine.kernel,
    ));
    if let Some(file_system) = machine.file_systems.first() {
        text += &format!(" {}", disk(std::slice::from_ref(run), file_system));
    }
    text
}

fn build(machine: &MachineRecord) -> String {
    let MachineRecord { version, revision, .. } = machine;
    if revision == UNKNOWN_REVISION {
        format!("uringlog {version}")
    } else {
        format!("uringlog {version} ({revision})")
    }
}

fn cores(machine: &MachineRecord) -> String {
    match machine.cores_usable {
        1 => "1 core".to_owned(),
        count => format!("{count} cores"),
    }
}

/// Describes a file system, and the time of a sync on it.
fn disk(runs: &[Run], file_system: &FileSystem) -> String {
    let mut text = format!("The disk has {}", file_system.short_kind());
    let samples = runs.iter().flat_map(|run| &run.noise);
    let samples = samples.filter(|sample| sample.file_system == file_system.label);
    let sync_times: Vec<f64> = samples.map(|sample| f64_of(sample.sync_ns)).collect();
    if let Some(times) = spread(&sync_times) {
        let [median, min, max] =
            [times.median, times.min, times.max].map(|ns| Scale::Time.shown(ns));
        text += &format!(", where appending 4 KiB and syncing took {median} ({min} to {max})");
    }
    text += ".";
    if file_system.is_on_loop_device() {
        text += " It is a loop device, so each request also passes through another file system.";
    }
    plain(&text)
}
