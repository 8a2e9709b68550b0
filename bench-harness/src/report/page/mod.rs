//! The page that is read, and its appendix. A section appears only if the runs have its figures.

mod appendix;
mod bottleneck;
mod checks;
mod contender;
mod device;
mod device_use;
pub mod experiments;
mod findings;
mod first_screen;
mod footprint;
mod growth;
mod kafka;
mod keys;
mod library;
mod loads;
mod pauses;
mod ratio;
mod ratios;
mod replay;
mod row;
mod setup;

use std::mem::take;

use itertools::Itertools;

use super::chart::{Chart, unique};
use super::intervals::RatioChart;
use super::load::Run;
use super::markdown::{anchor, plain, plain_paragraph, table};
use super::{Form, Layout, draw, names};
use crate::record::input::missing_records;
use contender::{Contender, Pair};
use row::{Row, Scope, amount};

pub const TITLE: &str = "How fast is uringlog?";

/// The page as it is being written.
pub struct Page<'a> {
    /// Markdown.
    pub text: String,
    /// The warnings and findings of `text`, as plain text for a terminal.
    pub summary: String,
    /// Paths from the page's folder, and their SVG.
    pub pictures: Vec<(String, String)>,
    /// The position in `text` at which the appendix begins.
    pub appendix_at: usize,
    pub(super) layout: &'a Layout,
    /// A link to each section so far.
    contents: Vec<String>,
    /// The omissions that are yet to be listed.
    left_out: Vec<Omission>,
    /// Whether a table has the mark of a busy generator, which is yet to be explained.
    has_busy_mark: bool,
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
        contents: Vec::new(),
        left_out: Vec::new(),
        has_busy_mark: false,
    };
    if !note.is_empty() {
        page.paragraph(&format!("> {}", plain_paragraph(note)));
    }
    for warning in setup::warnings(runs) {
        page.warn(&warning);
    }
    first_screen::add(&mut page, scope);
    if let Some(warning) = pauses::warning(runs) {
        page.warn(&warning);
    }

    let contents_at = page.text.len();
    page.paragraph(&setup::contenders(runs, &contender::MAIN));
    loads::throughput(&mut page, scope);
    loads::costs(&mut page, scope);
    replay::section(&mut page, scope);
    experiments::sections(&mut page, scope);
    loads::catching_up(&mut page, scope);
    kafka::section(&mut page, scope);
    footprint::section(&mut page, scope);
    library::section(&mut page, scope);
    page.closing(runs);
    let links = page.contents.join(" · ");
    let contents = format!("Contents: {links} · [Appendix]({})\n\n", layout.tables());
    page.text.insert_str(contents_at, &contents);

    page.appendix_at = page.text.len();
    appendix::add(&mut page, scope);
    page
}

impl Page<'_> {
    /// Begins a section. The contents list its heading up to the first colon.
    fn heading(&mut self, text: &str) {
        self.paragraph(&format!("## {text}"));
        let title = text.split(':').next().unwrap_or_default();
        self.contents.push(format!("[{title}](#{})", anchor(text)));
    }

    /// Adds a block of Markdown, unless it is empty.
    fn paragraph(&mut self, markdown: &str) {
        if !markdown.is_empty() {
            self.text += &format!("{}\n\n", markdown.trim_end());
        }
    }

    fn warn(&mut self, markdown: &str) {
        self.paragraph(&format!("> {markdown}"));
        self.summarize(markdown);
    }

    fn summarize(&mut self, markdown: &str) {
        self.summary += &format!("{}\n", markdown.replace('*', ""));
    }

    fn show(&mut self, name: &str, chart: &Chart, caption: &str) {
        self.picture(name, &chart.title, draw::svg(chart));
        self.paragraph(&plain(caption));
    }

    fn show_ratios(&mut self, name: &str, chart: &RatioChart) {
        self.picture(name, &chart.title, chart.svg());
        self.summarize(&chart.text());
    }

    fn picture(&mut self, name: &str, title: &str, svg: String) {
        let path = self.layout.picture(name);
        self.paragraph(&format!("![{}]({path})", plain(title)));
        self.pictures.push((path, svg));
    }

    /// Adds a table of the contenders' medians on a disk, and of each pair's verdict and ratio.
    fn compare(&mut self, disk: Scope, rows: &[Row], contenders: &[Contender], pairs: &[Pair]) {
        let mut heads = vec![disk.with_name("measurement"), "the device's limit".to_owned()];
        heads.extend(contenders.iter().map(|contender| contender.label.to_owned()));
        heads.extend(pairs.iter().map(|pair| pair.label()));

        let mut lines = Vec::new();
        for row in rows {
            let limit = match row.device.limit {
                Some(limit) if !contenders.is_empty() => amount(limit, row.unit()),
                Some(_) | None => String::new(),
            };
            let mut cells = vec![row.label.clone(), limit];
            for contender in contenders {
                let mut cell = row.shown(*contender).unwrap_or_default();
                if self.is_in_appendix() && !cell.is_empty() {
                    cell += &row.device.remark(*contender);
                }
                cells.push(cell);
                self.has_busy_mark |= row.has_busy_generator(*contender);
                self.note_omissions(disk, row, *contender);
            }
            cells.extend(pairs.iter().map(|pair| comparison(row, *pair)));
            lines.push(cells);
        }
        self.text += &table(&heads.iter().map(String::as_str).collect_vec(), lines);
    }

    fn note_omissions(&mut self, disk: Scope, row: &Row, contender: Contender) {
        let subject = format!("{} ({})", row.label, disk.with_name(contender.label));
        if row.is_thin(contender) {
            self.leave_out("Too few samples for the percentile", subject);
        } else if let Some((kept, measured)) = row.kept_rounds(contender) {
            let lost = measured - kept;
            let subject = format!("{lost} of {measured} for {subject}");
            self.leave_out("Rounds in which the machine was paused", subject);
        }
    }

    /// Explains the mark §, if a table since the last explanation has it.
    fn explain_busy_generator(&mut self) {
        if take(&mut self.has_busy_mark) {
            self.paragraph(
                "§ marks a load in which the load generator was over 90 % busy in some turns. The \
                 server may be faster than that, so those turns count in no verdict.",
            );
        }
    }

    fn is_in_appendix(&self) -> bool {
        self.appendix_at != 0
    }

    fn leave_out(&mut self, reason: &'static str, subject: String) {
        self.left_out.push(Omission { reason, subject });
    }

    fn closing(&mut self, runs: &[Run]) {
        self.heading("About the results");
        for description in unique(runs.iter().map(setup::description)) {
            self.paragraph(&description);
        }
        self.paragraph(&format!(
            "A result is the median of its rounds. A ratio above 1 is always better, and \
             its interval is in brackets. *Better* and *worse* need a difference of 10 %, and an \
             interval that excludes 1. *Level* is a smaller difference with a narrow interval. All \
             else is *undecided*. [The appendix]({}) has the method, the numbers of rounds and all \
             results.",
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
            for experiment in missing_records(&run.folder, &run.state.cells) {
                self.leave_out("Its `record.jsonl` is missing", plain(experiment));
            }
            for experiment in run.lost_lines.keys() {
                self.leave_out("Recorded lines are missing", plain(experiment));
            }
            for note in run.state.skipped.iter().filter(|note| !note.contains("no such thing")) {
                self.leave_out("Not run", plain(note));
            }
            for cell in run.state.cells.iter().filter(|cell| cell.state != "done") {
                let place = &cell.place;
                let why = cell.reason.as_deref().unwrap_or_default();
                let engine = if place.engine == "none" {
                    "all engines"
                } else {
                    contender::label_of(&place.engine)
                };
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
    if row.is_limited_by_generator(pair) {
        return "no verdict: busy generator".to_owned();
    }
    let Some(ratio) = row.ratio(pair) else { return String::new() };
    format!("{}: {}", ratio.verdict.word(), ratio.shown())
}
