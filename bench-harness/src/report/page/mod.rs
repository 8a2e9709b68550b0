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
    /// Why, and what.
    left_out: Vec<(&'static str, String)>,
}

/// Builds the page from runs that hold finished cells only.
pub(super) fn of<'a>(runs: &[Run], layout: &'a Layout, note: &str) -> Page<'a> {
    let text = format!("# {TITLE}\n\n");
    let (pictures, ratios, ranges, left_out) = Default::default();
    let mut page = Page { text, pictures, appendix_at: None, layout, ratios, ranges, left_out };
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
        let quotients = Vec::from_iter(rivals.iter().map(|it| format!("{} ÷ {}", first.1, it.1)));
        let mut lines = Vec::new();
        for row in rows {
            let mut cells = vec![row.what.clone()];
            cells.extend(contenders.iter().map(|it| row.shown(*it).unwrap_or_default()));
            for (rival, head) in rivals.iter().zip(&quotients) {
                let ratio = row.ratio(first, *rival).filter(|_| row.is_judged());
                let mut cell = ratio.map(|it| it.shown()).unwrap_or_default();
                if self.appendix_at.is_none() && ratio.is_some_and(|it| it.is_wide()) {
                    self.ranges.push(vec![row.what.clone(), head.clone(), cell]);
                    cell = format!("[a wide range]({}#wide-ranges)", self.layout.tables());
                }
                self.ratios.extend(ratio);
                cells.push(cell);
            }
            for it in contenders.iter().filter(|it| row.is_thin(**it)) {
                let what = format!("{} ({})", row.what, it.1);
                self.left_out.push(("Too few samples for the percentile", what));
            }
            lines.push(cells);
        }
        let heads = ["figure"].into_iter().chain(contenders.iter().map(|it| it.1));
        self.text +=
            &table(&Vec::from_iter(heads.chain(quotients.iter().map(String::as_str))), lines);
    }

    /// What a reader must know before quoting anything.
    fn warn(&mut self, runs: &[Run], note: &str) {
        let mut all = Vec::from_iter((!note.is_empty()).then(|| plain(note)));
        for run in runs {
            let cells = &run.state.cells;
            let planned = run.state.planned;
            if run.state.state != State::Complete {
                let done = cells.iter().filter(|it| it.state == "done").count();
                let label = plain(&run.label);
                all.push(format!(
                    "**Partial:** {label} finished {done} of {planned} measurements."
                ));
            }
            if run.machine.build == "debug" || run.machine.scale == "quick" {
                all.push("**Not for quoting:** a quick run or a debug build is too rough.".into());
            }
            let needs_rounds = run.figures.iter().any(|it| !it.parameters.contains_key("turn"));
            if needs_rounds && usize_of(run.machine.rounds.into()) < ROUNDS_MIN {
                all.push(
                    "**Few rounds:** one or two show the behaviour and the size of a figure, but \
                     can't tell a difference between engines from noise. Use `--rounds 5` for that."
                        .to_owned(),
                );
            }
        }
        self.text.extend(unique(all.into_iter()).iter().map(|it| format!("> {it}\n\n")));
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
            let link = |it: &str| format!("[{}]({})", plain(it), self.layout.appendix(it));
            let links = Vec::from_iter(names(runs).iter().map(|it| link(it)).chain([link("runs")]));
            self.text += &format!("All checks and figures: {}.\n\n", links.join(", "));
        }
    }

    fn leave_out_unfinished(&mut self, runs: &[Run]) {
        let all = &mut self.left_out;
        for run in runs {
            let skipped = run.state.skipped.iter().filter(|it| !it.contains("no such thing"));
            all.extend(skipped.map(|it| ("Not run", plain(it))));
            for cell in run.state.cells.iter().filter(|it| it.state != "done") {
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
        let list = unique(all.iter().map(|it| it.0)).into_iter().map(|why| {
            let what: Vec<_> =
                all.iter().filter(|it| it.0 == why).map(|it| it.1.as_str()).collect();
            format!("- {why}: {}.\n", what.join("; "))
        });
        if !all.is_empty() {
            self.text += &format!("Left out:\n\n{}\n", list.collect::<String>());
        }
    }
}

/// For a picture that is passed on alone.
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
        let it = &run.machine;
        let disk = it.file_systems.first().map_or_else(String::new, |disk| {
            let here = run.noise.iter().filter(|it| it.file_system == disk.label);
            let syncs = spread(&here.map(|it| f64_of(it.sync_ns)).collect::<Vec<_>>());
            let syncs = syncs.map_or_else(String::new, |it| {
                let [median, min, max] =
                    [it.median, it.min, it.max].map(|it| Scale::Time.shown(it));
                format!(", where appending 4 KiB and syncing took {median} ({min} to {max})")
            });
            format!(" The disk has {}{syncs}.", disk.kind.split(" (").next().unwrap_or_default())
        });
        let day = it.date.split('T').next();
        let gigabytes = it.memory_bytes / 1_000_000_000;
        let day = day.unwrap_or_default();
        let revision = &it.revision;
        plain(&format!(
            "Measured on {day} at revision {revision}, on {} cores ({}) that the clients share, \
             with {gigabytes} GB and Linux {}.{disk}",
            it.cores, it.processor, it.kernel
        )) + "\n\n"
    };
    unique(runs.iter().map(line)).concat()
}
