//! The one page that is read: the answer, the three experiments, the loads, where io_uring loses,
//! and the method. Every sentence that states a result is computed from the figures.

mod answer;
mod cluster;
pub mod experiments;
mod floor;
mod loads;
pub mod manual;
mod ratio;
mod row;

use super::chart::{Chart, Scale, unique};
use super::load::Run;
use super::markdown::{fenced, plain, table};
use super::{Layout, draw, names};
use crate::measure::f64_of;
use crate::record::output::State;
use crate::stats::{interval_of, spread};
use loads::Loads;
use ratio::ROUNDS_MIN;
use row::{CONTENDERS, KAFKA, PLAIN, RING, Row, Source};

pub const TITLE: &str = "What does io_uring buy a partition log?";

/// The page as it is being written.
pub struct Page<'a> {
    /// Markdown.
    pub text: String,
    /// Paths from the page's folder, and their SVG.
    pub pictures: Vec<(String, String)>,
    layout: &'a Layout,
    /// All comparisons so far.
    rows: Vec<Row>,
    /// Why, and what.
    left_out: Vec<(&'static str, String)>,
}

/// Builds the page from runs that hold finished cells only. `of_cluster` may have been measured
/// apart from `runs`.
pub(super) fn of<'a>(runs: &[Run], of_cluster: &[Run], layout: &'a Layout, note: &str) -> Page<'a> {
    let mut page = Page::new(TITLE, layout);
    page.warn(runs, note);
    let loads = Source::of(runs, "loads").map(Loads::of);
    let top = page.text.len();
    page.text += &machines(runs);
    experiments::sections(&mut page, runs);
    page.text.insert_str(top, &answer::of(loads.as_ref(), &page.rows));
    if let Some(loads) = loads {
        loads.sections(&mut page);
    }
    page.losses();
    floor::section(&mut page, runs);
    cluster::section(&mut page, of_cluster);
    page.method(runs);
    page
}

impl<'a> Page<'a> {
    fn new(title: &str, layout: &'a Layout) -> Page<'a> {
        let text = format!("# {title}\n\n");
        Page { text, pictures: Vec::new(), layout, rows: Vec::new(), left_out: Vec::new() }
    }

    fn show(&mut self, name: &str, chart: &Chart, caption: &str) {
        let path = self.layout.picture(name);
        self.text += &format!("![{}]({path})\n\n{}\n\n", plain(&chart.title), plain(caption));
        self.pictures.push((path, draw::svg(chart)));
    }

    fn leave_out(&mut self, why: &'static str, what: String) {
        self.left_out.push((why, what));
    }

    /// What a reader must know before quoting anything.
    fn warn(&mut self, runs: &[Run], note: &str) {
        let mut all = Vec::from_iter((!note.is_empty()).then(|| plain(note)));
        for run in runs {
            let (cells, planned) = (&run.state.cells, run.state.planned);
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
            let needs_rounds =
                run.figures.iter().any(|it| it.place.experiment != cluster::EXPERIMENT);
            if needs_rounds && rounds(run) < ROUNDS_MIN {
                all.push(
                    "**Few rounds:** one or two show the behaviour and the size of a figure, but \
                     can't tell a difference between engines from noise. Use `--rounds 5` for that."
                        .to_owned(),
                );
            }
        }
        self.text.extend(unique(all.into_iter()).iter().map(|it| format!("> {it}\n\n")));
    }

    fn losses(&mut self) {
        let pairs = self.rows.iter().flat_map(|row| (PLAIN..=KAFKA).map(move |at| (row, at)));
        let ratios = pairs.filter_map(|(row, at)| Some((row, at, row.ratio(RING, at)?)));
        let judged: Vec<_> = ratios.filter(|it| it.2.direction != ratio::Direction::Open).collect();
        if judged.is_empty() {
            return;
        }
        let lost = judged.iter().filter(|it| it.0.loses(RING, it.1)).map(|(row, at, ratio)| {
            let [ours, theirs] = [RING, *at].map(|it| row.shown(it).unwrap_or_default());
            vec![row.what.clone(), CONTENDERS[*at].name.to_owned(), ours, theirs, ratio.shown()]
        });
        let lost: Vec<_> = lost.collect();
        let (count, all) = (lost.len(), judged.len());
        self.text += "## Where io_uring loses\n\n";
        self.text += &format!("It loses {count} of the {all} comparisons on this page.\n\n");
        self.text += &table(&["figure", "against", "io_uring", "the other", "ratio"], lost);
    }

    fn method(&mut self, runs: &[Run]) {
        let rounds = runs.iter().map(rounds).min().unwrap_or_default();
        let sure = match rounds {
            ..ROUNDS_MIN => String::new(),
            _ => format!(
                " With {rounds} rounds it holds the true median with {:.0} % confidence, whatever \
                 the distribution of the noise, so one disturbed round can widen it much. It is \
                 not corrected for the number of comparisons.",
                100.0 * interval_of(rounds).1
            ),
        };
        self.text += &format!(
            "## Method\n\n\
             - The contenders alternate within each round. A figure is the median of its rounds. \
             Where their middle half spans more than a factor of three, that range stands \
             instead.\n\
             - A ratio is the median of each round's ratio, so it can differ from the quotient of \
             two figures. Its interval, in brackets, is that of the sign test.{sure}\n\
             - *Level, within N %* means that the interval includes 1 or that the difference is \
             under 10 %. N is the far end of the interval; beyond 100 the table says *too noisy*.\n\
             - *Plain files* are uringlog with ordinary system calls, writing through the page \
             cache. Their forms sync on the shard's thread, on a pool of threads, or on a pool and \
             without uringlog's write cache. Of those that were run, the best counts in each row \
             of throughput, CPU time and memory; a load's p99 is that of its fastest form.\n"
        );
        self.text += &notes(runs, "loads");
        let commands = unique(runs.iter().map(|it| it.state.command.as_str()));
        self.text += &format!("\n{}\n", fenced(&commands));
        self.omissions(runs);
        if self.layout.is_published {
            self.text += "[Further figures](figures.md) has what other features cost.\n";
        } else {
            let link = |it: &str| format!("[{}]({})", plain(it), self.layout.appendix(it));
            let links: Vec<_> =
                names(runs).iter().map(|it| link(it)).chain([link("runs")]).collect();
            self.text +=
                &format!("The appendix has all checks and figures: {}.\n", links.join(", "));
        }
    }

    fn omissions(&mut self, runs: &[Run]) {
        let mut all = std::mem::take(&mut self.left_out);
        for row in &self.rows {
            all.extend(row.left_out().map(|(why, _)| {
                let who = Vec::from_iter(row.left_out().filter(|it| it.0 == why).map(|it| it.1));
                (why, format!("{} ({})", row.what, who.join(", ")))
            }));
        }
        for run in runs {
            let skipped = run.state.skipped.iter().filter(|it| !it.contains("no such thing"));
            all.extend(skipped.map(|it| ("Not run", plain(it))));
            for cell in run.state.cells.iter().filter(|it| it.state != "done") {
                let (place, why) = (&cell.place, cell.reason.as_deref().unwrap_or_default());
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
        let all = unique(all.into_iter());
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

fn rounds(run: &Run) -> usize {
    crate::measure::usize_of(run.machine.rounds.into())
}

/// What an experiment says of its method, as items of a list.
fn notes(runs: &[Run], experiment: &str) -> String {
    let lines = runs.iter().flat_map(|it| it.lines(experiment));
    let notes = lines.filter_map(|it| match it {
        crate::record::Line::Note { text, .. } => Some(format!("- {text}\n")),
        _ => None,
    });
    unique(notes).concat()
}

/// For a picture that is passed on alone.
fn setting(source: &Source) -> String {
    let (machine, place) = (&source.run.machine, source.place);
    let mode = if place.tier == "page-cache" { "page-cache" } else { "device" };
    let (cores, revision) = (machine.cores, &machine.revision);
    format!("{mode} mode, {}, {cores} cores, revision {revision}", place.file_system)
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
        let (day, gigabytes) = (it.date.split('T').next(), it.memory_bytes / 1_000_000_000);
        let (day, revision) = (day.unwrap_or_default(), &it.revision);
        plain(&format!(
            "Measured on {day} at revision {revision}, on {} cores ({}) that the clients share, \
             with {gigabytes} GB and Linux {}.{disk}",
            it.cores, it.processor, it.kernel
        )) + "\n\n"
    };
    unique(runs.iter().map(line)).concat()
}
