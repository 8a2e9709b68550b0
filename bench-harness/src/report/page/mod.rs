//! The page that is read, and its appendix. The page has the answer, the three experiments, the
//! ring against plain files, and growth.

mod answer;
mod appendix;
pub mod experiments;
mod loads;
mod ratio;
mod row;

use super::chart::{Chart, Scale, unique};
use super::load::Run;
use super::markdown::{plain, table};
use super::{Layout, draw, names};
use crate::measure::{f64_of, usize_of};
use crate::record::output::State;
use crate::stats::spread;
use ratio::{ROUNDS_MIN, Ratio};
use row::{Contender, ExperimentFigures, Row};

pub const TITLE: &str = "How fast is uringlog, and why?";

/// The page as it is being written.
pub struct Page<'a> {
    /// Markdown.
    pub text: String,
    /// Paths from the page's folder, and their SVG.
    pub pictures: Vec<(String, String)>,
    /// Where in `text` the appendix begins.
    pub appendix_at: Option<usize>,
    layout: &'a Layout,
    /// All comparisons so far.
    ratios: Vec<Ratio>,
    /// Table rows with the wide comparisons that the page leaves to the appendix.
    ranges: Vec<Vec<String>>,
    /// Omissions that are yet to be listed, each as the reason and the thing that was left out.
    left_out: Vec<(&'static str, String)>,
}

/// Builds the page from runs that hold finished cells only.
pub(super) fn of<'a>(runs: &[Run], layout: &'a Layout, note: &str) -> Page<'a> {
    let text = format!("# {TITLE}\n\n");
    let mut page = Page {
        text,
        pictures: Default::default(),
        appendix_at: None,
        layout,
        ratios: Default::default(),
        ranges: Default::default(),
        left_out: Default::default(),
    };
    page.warn(runs, note);
    answer::first_screen(&mut page, runs);
    experiments::sections(&mut page, runs);
    loads::ring(&mut page, runs);
    loads::growth(&mut page, runs);
    page.closing(runs);
    page.appendix_at = Some(page.text.len());
    appendix::add(&mut page, runs);
    page
}

impl Page<'_> {
    fn show(&mut self, name: &str, chart: &Chart, caption: &str) {
        let path = self.layout.picture(name);
        let shown = format!("![{}]({path})\n\n{}", plain(&chart.title), plain(caption));
        self.text += &format!("{}\n\n", shown.trim_end());
        self.pictures.push((path, draw::svg(chart)));
    }

    /// Adds a table of the contenders' medians, and of the first one's ratios to the others.
    fn compare(&mut self, rows: &[Row], contenders: &[Contender]) {
        let first = contenders[0];
        let rivals = &contenders[1..];
        let quotients =
            Vec::from_iter(rivals.iter().map(|contender| format!("{} ÷ {}", first.1, contender.1)));
        let mut lines = Vec::new();
        for row in rows {
            let mut cells = vec![row.what.clone()];
            cells.extend(
                contenders.iter().map(|contender| row.shown(*contender).unwrap_or_default()),
            );
            for (rival, head) in rivals.iter().zip(&quotients) {
                let ratio = if row.is_judged() { row.ratio(first, *rival) } else { None };
                let mut cell = ratio.map(|ratio| ratio.shown()).unwrap_or_default();
                if self.appendix_at.is_none() && ratio.is_some_and(|ratio| ratio.is_wide()) {
                    self.ranges.push(vec![row.what.clone(), head.clone(), cell]);
                    cell = format!("[a wide range]({}#wide-ranges)", self.layout.tables());
                }
                self.ratios.extend(ratio);
                cells.push(cell);
            }
            for contender in contenders.iter().filter(|contender| row.is_thin(**contender)) {
                let what = format!("{} ({})", row.what, contender.1);
                self.left_out.push(("Too few samples for the percentile", what));
            }
            lines.push(cells);
        }
        let heads = ["figure"].into_iter().chain(contenders.iter().map(|contender| contender.1));
        self.text +=
            &table(&Vec::from_iter(heads.chain(quotients.iter().map(String::as_str))), lines);
    }

    /// Adds the warnings that a reader must see before quoting anything.
    fn warn(&mut self, runs: &[Run], note: &str) {
        let mut all = Vec::from_iter((!note.is_empty()).then(|| plain(note)));
        for run in runs {
            let cells = &run.state.cells;
            let planned = run.state.planned;
            if run.state.state != State::Complete {
                let done = cells.iter().filter(|cell| cell.state == "done").count();
                let label = plain(&run.label);
                all.push(format!(
                    "**Partial:** {label} finished {done} of {planned} measurements."
                ));
            }
            if run.machine.build == "debug" || run.machine.scale == "quick" {
                all.push("**Not for quoting:** a quick run or a debug build is too rough.".into());
            }
            let needs_rounds =
                run.figures.iter().any(|figure| !figure.parameters.contains_key("turn"));
            if needs_rounds && usize_of(run.machine.rounds.into()) < ROUNDS_MIN {
                all.push(
                    "**Few rounds:** one or two show the behaviour and the size of a figure, but \
                     can't tell a difference between engines from noise. Use `--rounds 5` for that."
                        .to_owned(),
                );
            }
        }
        self.text.extend(unique(all.into_iter()).iter().map(|note| format!("> {note}\n\n")));
    }

    fn closing(&mut self, runs: &[Run]) {
        self.text += &format!(
            "## More cores\n\nThese figures say nothing about scaling. On a larger host, `cargo \
             run --release -p bench-harness -- run cores` measures it. `docs/dev/scaling.md` \
             estimates the limits.\n\n## About the figures\n\n{}A ratio is bold if the rounds show \
             a difference of 10 % or more, and its interval follows in brackets. [The \
             appendix]({}) has the method, the tables against Kafka, and what other features \
             cost.\n\n",
            machines(runs),
            self.layout.tables(),
        );
        self.leave_out_unfinished(runs);
        self.omissions();
        if !self.layout.is_published {
            let link = |name: &str| format!("[{}]({})", plain(name), self.layout.appendix(name));
            let links =
                Vec::from_iter(names(runs).iter().map(|name| link(name)).chain([link("runs")]));
            self.text += &format!("All checks and figures: {}.\n\n", links.join(", "));
        }
    }

    fn leave_out_unfinished(&mut self, runs: &[Run]) {
        let all = &mut self.left_out;
        for run in runs {
            let skipped = run.state.skipped.iter().filter(|note| !note.contains("no such thing"));
            all.extend(skipped.map(|note| ("Not run", plain(note))));
            for cell in run.state.cells.iter().filter(|cell| cell.state != "done") {
                let place = &cell.place;
                let why = cell.reason.as_deref().unwrap_or_default();
                let on = if place.engine == "none" { "all engines" } else { &place.engine };
                let what = plain(&format!("{} on {on} ({why})", place.experiment));
                all.push((
                    if cell.state == "skipped" {
                        "Skipped, whole or in part"
                    } else {
                        "Rounds that failed"
                    },
                    what,
                ));
            }
        }
    }

    fn omissions(&mut self) {
        let all = unique(self.left_out.drain(..));
        let list = unique(all.iter().map(|entry| entry.0)).into_iter().map(|why| {
            let what: Vec<_> =
                all.iter().filter(|entry| entry.0 == why).map(|entry| entry.1.as_str()).collect();
            format!("- {why}: {}.\n", what.join("; "))
        });
        if !all.is_empty() {
            self.text += &format!("Left out:\n\n{}\n", list.collect::<String>());
        }
    }
}

/// Describes the setup in a subtitle, for readers who get the picture without its page.
fn setting(source: &ExperimentFigures) -> String {
    let machine = &source.run.machine;
    let place = source.place;
    let mode = if place.mode == "page-cache" { "page-cache mode, " } else { "" };
    let cores = machine.cores;
    let revision = &machine.revision;
    format!("{mode}{}, a host with {cores} cores, revision {revision}", place.file_system)
}

/// The machine and its disk, in a line for each run.
fn machines(runs: &[Run]) -> String {
    let line = |run: &Run| {
        let machine = &run.machine;
        let disk = machine.file_systems.first().map_or_else(String::new, |disk| {
            let here = run.noise.iter().filter(|sample| sample.file_system == disk.label);
            let syncs = spread(&here.map(|sample| f64_of(sample.sync_ns)).collect::<Vec<_>>());
            let syncs = syncs.map_or_else(String::new, |spread| {
                let [median, min, max] =
                    [spread.median, spread.min, spread.max].map(|time| Scale::Time.shown(time));
                format!(", where appending 4 KiB and syncing took {median} ({min} to {max})")
            });
            format!(" The disk has {}{syncs}.", disk.kind.split(" (").next().unwrap_or_default())
        });
        let day = machine.date.split('T').next();
        let gigabytes = machine.memory_bytes / 1_000_000_000;
        let day = day.unwrap_or_default();
        let revision = &machine.revision;
        plain(&format!(
            "Measured on {day} at revision {revision}, on {} cores ({}) that the clients share, \
             with {gigabytes} GB and Linux {}.{disk}",
            machine.cores, machine.processor, machine.kernel
        )) + "\n\n"
    };
    unique(runs.iter().map(line)).concat()
}
