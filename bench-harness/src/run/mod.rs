//! Carries out a run: it runs the cells one after another, and writes their results as they come.

pub mod cells;
pub mod commands;
mod comparison;
pub mod figures;
pub mod host;
pub mod machine;
pub mod options;
mod resume;

use std::time::{Duration, Instant};

pub use options::Options;

use cells::{Cell, Choice};
use options::Destination;

use crate::cell::{Appendix, Context, Endings, EngineName, Interrupt};
use crate::failure::{Doing, DoingTo, ExperimentError};
use crate::machine::Where;
use crate::noise::{self, Noise, PassTimes};
use crate::parameters::{Parameters, Scale, check_keys};
use crate::pauses::PauseMeter;
use crate::record::machine::MachineRecord;
use crate::record::output::{CellState, MACHINE_FILE, NOISE_FILE, RunState, State, json_line};
use crate::record::{Figure, Output, Place, Recorder};
use crate::terminal::Terminal;
use crate::{clock, registry, report};

/// The name of a cell's working folder begins with this. A kill leaves such a folder behind.
const CELL_PREFIX: &str = "bench-harness-";
/// A file system with less space than this is full.
const SPACE_MIN: u64 = 2 << 20;

/// A run under way.
struct Run {
    options: Options,
    places: Vec<Where>,
    output: Output,
    terminal: Terminal,
    interrupt: Interrupt,
    started: Instant,
    state: RunState,
    figures: Vec<Figure>,
}

/// Runs the experiments that the options name, and writes the report.
///
/// # Errors
/// Fails before the run for bad options, and at its end if a cell failed or it was interrupted.
pub fn run(options: Options) -> Result<(), ExperimentError> {
    let options = Options { is_resized: !options.set.is_empty(), ..options };
    run_narrowed(options, &|choice| choice, Interrupt::listen()?)
}

/// Like [`run`], but `narrow` restricts the choice for each experiment.
fn run_narrowed(
    options: Options,
    narrow: &dyn Fn(Choice) -> Choice,
    interrupt: Interrupt,
) -> Result<(), ExperimentError> {
    let experiments = registry::chosen(&options.names)?;
    let declared: Vec<_> = experiments.iter().map(|experiment| experiment.declared()).collect();
    check_keys(&declared, &options.set)?;
    for experiment in declared {
        Parameters::new(experiment, options.scale(), &options.set)?;
    }
    options.check_places()?;

    let (engines, mut skipped) = usable_engines(&options);
    let mut cells = Vec::new();
    for experiment in experiments {
        let choice = Choice {
            experiments: vec![experiment],
            engines: engines.clone(),
            modes: options.durability.clone(),
            file_systems: 0..options.fs.len().max(1),
            rounds: options.rounds(),
            appendix: Appendix::EveryRound,
            seconds: None,
        };
        let (planned, left_out) = cells::plan(&narrow(choice));
        cells.extend(planned);
        skipped.extend(left_out);
    }
    if cells.is_empty() {
        return Err(ExperimentError::Usage(format!(
            "nothing is left to run: {}",
            skipped.join("; ")
        )));
    }

    let folder = options.folder();
    let output = if options.resume {
        resume::check(&folder)?;
        Output::reopen(&folder)
    } else {
        Output::create(&folder)?
    };
    let places = options.places(&folder)?;
    let machine = MachineRecord::here(&options, &places)?;
    let (state, figures) = if options.resume {
        resume::reopen(&output, &machine)?
    } else {
        output.write_json(MACHINE_FILE, &machine)?;
        (initial_state(machine, cells.len(), skipped), Vec::new())
    };
    output.write_state(&state)?;

    uringlog::ring::limits::raise_nofile();
    let terminal = match options.destination {
        Destination::Folder | Destination::Command => Terminal::new(),
        Destination::SingleFile => Terminal::new().brief(),
    };
    let run = Run {
        options,
        places,
        output,
        terminal,
        interrupt,
        started: Instant::now(),
        state,
        figures,
    };
    run.run_cells(&cells)
}

fn initial_state(machine: MachineRecord, planned: usize, skipped: Vec<String>) -> RunState {
    RunState {
        state: State::Running,
        command: machine.command,
        started: machine.date,
        ended: None,
        planned,
        cells: Vec::new(),
        skipped,
    }
}

/// Returns the chosen engines that can run on this machine, and a message for each that cannot.
fn usable_engines(options: &Options) -> (Vec<EngineName>, Vec<String>) {
    let mut skipped = Vec::new();
    let mut engines = options.engines.clone();
    if options.wants_kafka() && machine::java() == "none" {
        engines.retain(|engine| *engine != EngineName::Kafka);
        skipped.push(
            "kafka: this column is skipped, as there is no java in the path (Debian: \
             apt-get install default-jdk-headless)"
                .to_owned(),
        );
    }
    (engines, skipped)
}

impl Run {
    /// Runs the cells that have no outcome yet, and ends the run.
    fn run_cells(mut self, cells: &[Cell]) -> Result<(), ExperimentError> {
        let labels: Vec<String> = self.places.iter().map(|place| place.label.clone()).collect();
        let is_over = |cell: &&Cell| {
            self.state.cells.iter().any(|outcome| outcome.place == cell.place(&labels))
        };
        let cells: Vec<&Cell> = cells.iter().filter(|cell| !is_over(cell)).collect();
        self.announce(&cells);
        // The bar weighs cells by their estimates, because one may take as long as fifty others.
        let scale = self.options.scale();
        let total_seconds = estimate(&cells, scale).as_secs().max(1);
        let percent_after =
            |count| 100 * estimate(&cells[..count], scale).as_secs() / total_seconds;
        let bar = self.terminal.task(100, "the whole run, in per cent");
        self.calibrate("before", 0);
        for (number, cell) in cells.iter().enumerate() {
            if self.interrupt.is_set() {
                break;
            }
            self.run_cell(cell, cell.place(&labels), cells.len() - number - 1)?;
            self.calibrate("between", cell.file_system);
            bar.advance(percent_after(number + 1) - percent_after(number));
        }
        drop(bar);
        self.calibrate("after", 0);
        self.end()
    }

    fn announce(&self, cells: &[&Cell]) {
        for skipped in &self.state.skipped {
            self.terminal.tell(&format!("skipped: {skipped}"));
        }
        if !self.state.cells.is_empty() {
            self.terminal.tell(&format!("{} cells are done already", self.state.cells.len()));
        }
        let time = about(estimate(cells, self.options.scale()));
        let folder = self.output.folder().display();
        let count = cells.len();
        let message = match self.options.destination {
            Destination::Folder if self.options.is_resized => {
                format!("cells to run: {count}; raw data and report in {folder}")
            }
            Destination::Folder => {
                format!("cells to run: {count}, {time}; raw data and report in {folder}")
            }
            Destination::Command => format!("cells to run: {count}"),
            Destination::SingleFile => format!("{count} measurements, {time}"),
        };
        self.terminal.tell(&message);
        if cfg!(debug_assertions) {
            self.terminal.tell("this is a debug build: its times say little");
        }
    }

    /// Records one pass of the calibration loop. A failure is only printed, because a cell has
    /// reported a full disk already or will report it.
    fn calibrate(&self, when: &str, file_system: usize) {
        let place = &self.places[file_system];
        let measured = tempfile::tempdir_in(&place.path)
            .doing_to("make a folder in", &place.path)
            .and_then(|folder| noise::measure(folder.path()));
        let written = measured.and_then(|PassTimes { cpu_ns, sync_ns }| {
            let noise = Noise {
                when: when.to_owned(),
                file_system: place.label.clone(),
                seconds: self.started.elapsed().as_secs_f64(),
                cpu_ns,
                sync_ns,
            };
            self.output.append(NOISE_FILE, &json_line(&noise))
        });
        if let Err(failure) = written {
            self.terminal.tell(&format!("calibration: {}", explained(&failure)));
        }
    }

    /// Runs one cell and records its outcome. A failure of the cell is not an error here: only a
    /// failure that makes the rest of the run pointless is.
    fn run_cell(
        &mut self,
        cell: &Cell,
        place: Place,
        cells_left: usize,
    ) -> Result<(), ExperimentError> {
        let parameters =
            Parameters::new(cell.experiment.declared(), self.options.scale(), &self.options.set)?;
        let mut recorder = Recorder::new(
            self.output.clone(),
            self.terminal.clone(),
            place.clone(),
            parameters.values().clone(),
        );
        let started = Instant::now();
        let pauses = PauseMeter::start();
        let outcome = self.carry_out(cell, parameters, &mut recorder);
        recorder.judge_turns(pauses.stop());
        let lines = Some(recorder.line_count());
        let (figures, recorded) = recorder.finish();
        self.figures.extend(figures);

        let outcome = outcome.and(recorded);
        let (state, reason) = match &outcome {
            Ok(()) => ("done", None),
            Err(ExperimentError::Skipped(why)) => ("skipped", Some(why.clone())),
            Err(ExperimentError::Interrupted) => ("interrupted", Some("interrupted".to_owned())),
            Err(failure) => ("failed", Some(explained(failure))),
        };
        let seconds = started.elapsed().as_secs_f64();
        let why = reason.as_ref().map_or(String::new(), |why| format!(": {why}"));
        let shown = place.shown();
        self.terminal.tell(&format!("{shown}: {state} in {seconds:.1} s{why} ({cells_left} left)"));
        self.state.cells.push(CellState { place, state: state.to_owned(), reason, seconds, lines });
        self.output.write_figures(&self.figures)?;
        self.output.write_state(&self.state)
    }

    fn carry_out(
        &self,
        cell: &Cell,
        parameters: Parameters,
        recorder: &mut Recorder,
    ) -> Result<(), ExperimentError> {
        let place = &self.places[cell.file_system];
        let folder = tempfile::Builder::new()
            .prefix(CELL_PREFIX)
            .tempdir_in(&place.path)
            .doing_to("make a folder in", &place.path)?;
        let context = Context {
            parameters,
            scale: self.options.scale(),
            engines: cell.engines.clone(),
            round: cell.round,
            appendix: cell.appendix,
            is_round_of_appendix: cell.is_round_of_appendix,
            seed: self.options.seed,
            file_system: place.label.clone(),
            folder: folder.path().to_owned(),
            logs: self.output.folder().join(cell.experiment.name),
            endings: Endings::default(),
            engine: cell.engine,
            mode: cell.mode,
            terminal: self.terminal.clone(),
            interrupt: self.interrupt.clone(),
        };
        // The cell gets its own thread, because engines pin their thread to a core, and so that a
        // panic ends only this cell.
        let carried_out = std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().name(cell.experiment.name.to_owned());
            let spawned = thread.spawn_scoped(scope, || (cell.experiment.run)(&context, recorder));
            let panicked =
                |_| Err(ExperimentError::Wrong("it panicked; see the message above".to_owned()));
            spawned.doing("start a thread")?.join().unwrap_or_else(panicked)
        });
        let carried_out = carried_out.map_err(|failure| match failure {
            ExperimentError::Interrupted | ExperimentError::Skipped(_) => failure,
            failure => with_space_left(context.endings.explain(failure), place),
        });
        let removed = folder.close().doing("remove the folder of the cell");
        carried_out.and(removed)
    }

    fn end(mut self) -> Result<(), ExperimentError> {
        let is_whole = self.state.cells.len() == self.state.planned
            && self.state.cells.iter().all(|cell| cell.state == "done" || cell.state == "skipped");
        self.state.state = if is_whole { State::Complete } else { State::Partial };
        self.state.ended = Some(clock::now());
        self.output.write_state(&self.state)?;
        let folders = vec![self.output.folder().to_owned()];
        let report = report::write(&report::Options { folders, ..Default::default() })?;
        if self.options.destination == Destination::Folder {
            self.terminal.print(&format!("report: {}", report.display()));
        }

        let failed = self.state.cells.iter().filter(|cell| cell.state == "failed").count();
        if self.interrupt.is_set() {
            return Err(ExperimentError::Interrupted);
        }
        if 0 < failed {
            let planned = self.state.planned;
            return Err(ExperimentError::Wrong(format!(
                "{failed} of {planned} cells failed; see the report"
            )));
        }
        Ok(())
    }
}

fn estimate(cells: &[&Cell], scale: Scale) -> Duration {
    let seconds =
        cells.iter().map(|cell| cell.seconds.unwrap_or(cell.experiment.seconds.of(scale)));
    Duration::from_secs(seconds.sum())
}

/// Formats an estimated duration in a coarse unit.
fn about(time: Duration) -> String {
    match time.as_secs() {
        seconds @ ..100 => format!("about {seconds} s"),
        seconds @ 100..6000 => format!("about {} min", seconds.div_ceil(60)),
        seconds => format!("about {:.1} h", Duration::from_secs(seconds).as_secs_f64() / 3600.0),
    }
}

/// Adds to `failure` that the file system is full, if it is. A server may not report that itself.
fn with_space_left(failure: ExperimentError, place: &Where) -> ExperimentError {
    let Ok(space) = rustix::fs::statvfs(&place.path) else { return failure };
    let left = space.f_bavail * space.f_frsize;
    if SPACE_MIN <= left || is_full(&failure.to_string()) {
        return failure;
    }
    let label = &place.label;
    ExperimentError::Wrong(format!(
        "{failure} ({label}: {left} bytes left: No space left on device)"
    ))
}

/// Whether an error message of the system or of uringlog reports a full disk.
fn is_full(text: &str) -> bool {
    text.to_lowercase().contains("no space left")
}

/// Formats the failure, with a remedy if one is known.
pub fn explained(failure: &ExperimentError) -> String {
    let text = failure.to_string();
    let remedy = "; free some space, or name a folder on another file system with --fs";
    if is_full(&text) { text + remedy } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_about() {
        let shown = |seconds| about(Duration::from_secs(seconds));
        assert_eq!((shown(99), shown(100)), ("about 99 s".to_owned(), "about 2 min".to_owned()));
        assert_eq!(shown(9000), "about 2.5 h");
    }

    #[test]
    fn a_full_disk_has_a_remedy() {
        let full = std::io::Error::from_raw_os_error(libc::ENOSPC);
        let path = std::path::Path::new("/x");
        let failure = Err::<(), _>(full).doing_to("write", path).expect_err("full");
        assert!(explained(&failure).ends_with("on another file system with --fs"));
        assert_eq!(explained(&ExperimentError::Interrupted), "interrupted");
    }
}
