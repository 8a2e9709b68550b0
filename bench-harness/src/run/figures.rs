//! `figures`: the one run whose results are published.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::cells::Choice;
use super::comparison::{APPENDIX_ROUNDS, PARTS, Part, ROUNDS, Size, setting};
use super::options::Destination;
use super::resume::without_option;
use crate::cell::{Appendix, EngineName, Interrupt, Mode};
use crate::clock;
use crate::failure::{DoingTo, ExperimentError};
use crate::machine::{FileSystem, Where};
use crate::measure::file_system;
use crate::parameters::{Setting, check_keys};
use crate::record::Output;
use crate::record::output::{RUN_FILE, State};
use crate::registry;
use crate::report::load::Run;
use crate::report::{CHECKED_EXPERIMENTS, publish};
use crate::terminal::{Terminal, print_result};

/// The run's folder inside `--out` until it is published.
const WORK: &str = "run-figures";
/// The experiments that follow the comparison of the ring with plain files.
const FURTHER_EXPERIMENTS: [&str; 3] = ["growth", "costs", "restart"];
/// The further experiments that count their rounds by the parameter `turns`, and their usual
/// numbers of rounds. One stall decides the p99 of a turn of three brokers, so they get all.
const FURTHER_TURNS: [(&str, u32); 3] =
    [("growth", APPENDIX_ROUNDS), ("cluster", ROUNDS), ("embedded", ROUNDS)];
const STARTUP_ONLY: &str = "restart.part=startup";
/// These sizes let the whole run end within two hours on two cores.
const SETTINGS_UNLESS_QUICK: [&str; 9] = [
    "restart.startup_partitions=100",
    "restart.startup_bytes=500000000",
    "roll-by-size.cost_rolls=100",
    "retention.cost_segments=1000",
    // On a slow disk, the commit journal would absorb much of a shorter turn.
    "one-host.turn_ms=2000",
    "one-host.turn_bytes_max=800000000",
    "one-host.kafka_warm_up_ms=15000",
    "catch-up.kafka_warm_up_ms=15000",
    "growth.kafka_warm_up_ms=15000",
];
const CLUSTER_UNLESS_QUICK: &str = "cluster.kafka_warm_up_ms=120000";

/// The options of `figures`.
#[derive(clap::Args)]
pub struct Options {
    /// The folder whose published set is replaced; its file system is the one under test [default:
    /// results, or results/run-quick with --quick].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    #[command(flatten)]
    size: Size,
    /// Go on with the run that the same command began and did not publish.
    #[arg(long)]
    resume: bool,
    /// Leave Kafka out.
    #[arg(long)]
    without_kafka: bool,
    /// Measure only three brokers, in about ten minutes, and keep the other figures.
    #[arg(long, conflicts_with = "without_kafka")]
    cluster: bool,
    /// Measure on this folder's file system, and not on that of --out.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Repeat the main comparisons with plain files and Kafka on this folder's file system.
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    repeat_on: Option<PathBuf>,
    /// Change a parameter, as with `run`; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<Setting>,
}

/// Measures, and replaces the published set if all went well.
///
/// # Errors
/// Fails before the run if the options would spoil the set, and after it if a result is missing.
pub fn run(options: &Options) -> Result<(), ExperimentError> {
    let default = if options.size.quick { "results/run-quick" } else { "results" };
    let out = options.out.clone().unwrap_or_else(|| default.into());
    let work = out.join(WORK);
    check(options, &work)?;
    publish::check(&out)?;
    let is_measured = options.resume
        && Run::load(&work).is_ok_and(|run| {
            let command = without_option(&crate::machine::command());
            run.state.state == State::Complete && run.state.command == command
        });
    if !is_measured {
        let narrowed = |choice| narrow(choice, options.size);
        let interrupt = Interrupt::listen()?;
        let mut measured = super::run_narrowed(run_options(options, &work)?, &narrowed, interrupt);
        if measured.is_ok() && !options.size.quick {
            measured = check_none_skipped(&work);
        }
        if measured.is_err() && work.join(RUN_FILE).exists() {
            let work = work.display();
            Terminal::new()
                .tell(&format!("nothing is published; add --resume to go on with {work}"));
        }
        measured?;
    }

    publish::replace(&work, &out, options.cluster)?;
    let raw = (0..)
        .map(|number| out.join(format!("run-{}-{number}", clock::stamp())))
        .find(|path| !path.exists());
    let raw = raw.expect("there are numbers enough");
    fs::rename(&work, &raw).doing_to("rename", &work)?;
    let page = out.join("report.md");
    print_result(&format!("published: {}; raw data: {}", page.display(), raw.display()))
}

fn check(options: &Options, work: &Path) -> Result<(), ExperimentError> {
    let why = if cfg!(debug_assertions) && !options.size.quick {
        "this is a debug build, whose times say little; build with --release, or add --quick".into()
    } else if !options.resume && work.exists() {
        format!("{} holds an unpublished run; add --resume, or remove it", work.display())
    } else if !options.without_kafka && super::machine::java() == "none" {
        "Kafka needs java in the path; install it, or add --without-kafka".to_owned()
    } else {
        return Ok(());
    };
    Err(ExperimentError::Usage(why))
}

/// Whether a setting names a parameter that only the experiment `loads` has. Scripts set such
/// parameters, and `loads` then runs too and gets a table in the appendix.
fn needs_loads(settings: &[Setting]) -> Result<bool, ExperimentError> {
    let published = registry::chosen(&usual_experiments())?;
    let published: Vec<_> = published.iter().map(|experiment| experiment.declared()).collect();
    let loads = [registry::chosen(&["loads".to_owned()])?[0].declared()];
    Ok(settings.iter().any(|setting| {
        let setting = std::slice::from_ref(setting);
        check_keys(&loads, setting).is_ok() && check_keys(&published, setting).is_err()
    }))
}

/// Returns the experiments that need neither Kafka nor another program.
fn usual_experiments() -> Vec<String> {
    let parts = PARTS.iter().map(|part| part.experiment);
    parts.chain(FURTHER_EXPERIMENTS).map(str::to_owned).collect()
}

/// Translates the options of `figures` into those of `run`.
fn run_options(options: &Options, work: &Path) -> Result<super::Options, ExperimentError> {
    let size = options.size;
    let mut names = Vec::new();
    let mut set = Vec::new();
    if !options.cluster {
        names = usual_experiments();
        names.extend(CHECKED_EXPERIMENTS.map(str::to_owned));
        if needs_loads(&options.set)? {
            names.push("loads".to_owned());
        }
        // The published counts do not depend on the disk's speed.
        set = size.settings(Duration::ZERO);
        if registry::embedded_program().is_some() {
            names.push("embedded".to_owned());
        }
        set.push(setting(STARTUP_ONLY));
        if !size.quick {
            set.extend(SETTINGS_UNLESS_QUICK.map(setting));
        }
    }

    let mut engines = EngineName::KNOWN.to_vec();
    if options.without_kafka {
        engines.retain(|engine| *engine != EngineName::Kafka);
    } else {
        names.push("cluster".to_owned());
        set.extend((!size.quick).then(|| setting(CLUSTER_UNLESS_QUICK)));
    }
    for (name, usual) in FURTHER_TURNS {
        if names.iter().any(|chosen| chosen == name) {
            let turns = size.rounds.unwrap_or(usual.min(size.main_rounds()));
            set.push(setting(&format!("{name}.turns={turns}")));
        }
    }
    set.extend(options.set.iter().cloned());

    Ok(super::Options {
        names,
        engines,
        durability: Mode::ALL.to_vec(),
        fs: places(options, work)?,
        quick: size.quick,
        full: false,
        rounds: Some(size.main_rounds()),
        out: Some(work.to_owned()),
        resume: options.resume,
        seed: 1,
        set,
        is_resized: !options.set.is_empty(),
        destination: Destination::Folder,
    })
}

/// Returns the file systems under test. An empty list stands for that of the run's own folder.
fn places(options: &Options, work: &Path) -> Result<Vec<Where>, ExperimentError> {
    let Some(second) = &options.repeat_on else {
        return options.dir.iter().map(|dir| place(dir)).collect();
    };
    let out = work.parent().expect("the run's folder is inside --out");
    fs::create_dir_all(out).doing_to("make the folder", out)?;
    let first = place(options.dir.as_deref().unwrap_or(out))?;
    let mut second = place(second)?;
    if second.label == first.label {
        second.label += "-2";
    }
    Ok(vec![first, second])
}

/// Labels a folder by its model, or else by the type of its file system.
fn place(path: &Path) -> Result<Where, ExperimentError> {
    let kind = file_system(path)?;
    let label = match FileSystem::of(path, &kind)?.model {
        Some(model) => format!("{model}-model"),
        None => kind,
    };
    Ok(Where { path: path.into(), label })
}

/// Restricts an experiment to the engines, modes, file systems and rounds that the pages show.
fn narrow(choice: Choice, size: Size) -> Choice {
    match Part::of(&choice) {
        Some(part) => part.narrow(choice, size),
        None => narrow_further(choice, size),
    }
}

fn narrow_further(mut choice: Choice, size: Size) -> Choice {
    let name = choice.experiments[0].name;
    choice.file_systems = 0..1;
    if CHECKED_EXPERIMENTS.contains(&name) {
        choice.engines.retain(|engine| EngineName::ALL.contains(engine));
    } else if name != "loads" {
        choice.engines.retain(|engine| [EngineName::Uring, EngineName::Kafka].contains(engine));
    }
    if name != "costs" {
        choice.modes.retain(|mode| *mode == Mode::Device);
    }
    match name {
        // The main tables have the start-up times and the idle memory of these two.
        "restart" | "costs" => {
            choice.appendix = Appendix::Rounds(APPENDIX_ROUNDS);
            // Only a part of them runs, so their own estimates would be too high.
            choice.seconds = (!size.quick).then_some(20);
        }
        "loads" => {}
        _ => choice.rounds = 1,
    }
    choice
}

/// Fails if a cell was skipped, because a set with a gap is not published. Skipped cells are marked
/// as failed, so that `--resume` repeats them.
fn check_none_skipped(work: &Path) -> Result<(), ExperimentError> {
    let mut state = Run::load(work)?.state;
    let mut why = None;
    for cell in state.cells.iter_mut().filter(|cell| cell.state == "skipped") {
        "failed".clone_into(&mut cell.state);
        why = Some(format!("{}: {}", cell.place.shown(), cell.reason.clone().unwrap_or_default()));
    }
    let Some(why) = why else { return Ok(()) };
    state.state = State::Partial;
    Output::reopen(work).write_state(&state)?;
    Err(ExperimentError::Skipped(why))
}
