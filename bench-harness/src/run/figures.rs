//! `figures`: the one run whose results are published.

use std::fs;
use std::path::{Path, PathBuf};

use super::cells::Choice;
use super::resume::without_option;
use crate::cell::{EngineName, Mode};
use crate::clock;
use crate::failure::{DoingTo, ExperimentError};
use crate::machine::Where;
use crate::measure::file_system;
use crate::parameters::{Setting, check_keys};
use crate::record::Output;
use crate::record::output::{RUN_FILE, State};
use crate::registry;
use crate::report::load::Run;
use crate::report::publish;

/// The run's folder inside `--out` until it is published.
const WORK: &str = "run-figures";
const EXPERIMENTS: [&str; 8] = [
    "roll-by-size",
    "sparse-index",
    "retention",
    "one-host",
    "growth",
    "reads",
    "costs",
    "restart",
];
/// Pairs of an experiment that has only one cell and a parameter that counts its rounds.
const TURNS: [(&str, &str); 5] = [
    ("one-host", "turns"),
    ("one-host", "paced_turns"),
    ("growth", "turns"),
    ("reads", "turns"),
    ("cluster", "turns"),
];
const SETTINGS: [&str; 5] = [
    "roll-by-size.details=false",
    "sparse-index.details=false",
    "retention.details=false",
    "retention.cost_interval_us=5000",
    "restart.part=startup",
];
const SETTINGS_UNLESS_QUICK: [&str; 7] = [
    "retention.cost_segments=3000",
    "retention.cost_before_ms=1000",
    "retention.file_delete_delay_ms=2000",
    "sparse-index.time_records=30000",
    "sparse-index.cold_lookups=1000",
    "restart.startup_partitions=100",
    "restart.startup_bytes=500000000",
];

/// What `figures` takes.
#[derive(clap::Args)]
pub struct Options {
    /// The folder whose published set is replaced; its file system is the one under test [default:
    /// results, or results/run-quick with --quick].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Rough figures in a few minutes, to try the command.
    #[arg(long)]
    quick: bool,
    /// How often each measurement is made [default: 1 with --quick, else 3 to 21].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: Option<u32>,
    /// Go on with the run that the same command began and did not publish.
    #[arg(long)]
    resume: bool,
    /// Leave Kafka out.
    #[arg(long)]
    without_kafka: bool,
    /// Measure only three brokers, in about 16 minutes, and keep the other figures.
    #[arg(long, conflicts_with = "without_kafka")]
    cluster: bool,
    /// Measure on this folder's file system, and not on that of --out.
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Change a parameter, as with `run`; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<Setting>,
}

/// Measures, and replaces the published set if all went well.
///
/// # Errors
/// Fails before the run if the options would spoil the set, and after it if a result is missing.
pub fn run(options: &Options) -> Result<(), ExperimentError> {
    let default = if options.quick { "results/run-quick" } else { "results" };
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
        let narrowed = |choice: &mut Choice| narrow(choice, options);
        let mut measured = super::run_narrowed(run_options(options, &work)?, &narrowed);
        if measured.is_ok() && !options.quick {
            measured = check_none_skipped(&work);
        }
        if measured.is_err() && work.join(RUN_FILE).exists() {
            eprintln!("nothing is published; add --resume to go on with {}", work.display());
        }
        measured?;
    }

    publish::replace(&work, &out, options.cluster)?;
    let raw = (0..)
        .map(|number| out.join(format!("run-{}-{number}", clock::stamp())))
        .find(|path| !path.exists());
    let raw = raw.expect("there are numbers enough");
    fs::rename(&work, &raw).doing_to("rename", &work)?;
    println!("published: {}; raw data: {}", out.join("report.md").display(), raw.display());
    Ok(())
}

fn check(options: &Options, work: &Path) -> Result<(), ExperimentError> {
    let why = if cfg!(debug_assertions) && !options.quick {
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
    let published = registry::chosen(&EXPERIMENTS.map(str::to_owned))?;
    let published: Vec<_> = published.iter().map(|experiment| experiment.declared()).collect();
    let loads = [registry::chosen(&["loads".to_owned()])?[0].declared()];
    Ok(settings.iter().any(|setting| {
        let setting = std::slice::from_ref(setting);
        check_keys(&loads, setting).is_ok() && check_keys(&published, setting).is_err()
    }))
}

/// Translates the options of `figures` into those of `run`.
fn run_options(options: &Options, work: &Path) -> Result<super::Options, ExperimentError> {
    let mut names = if options.cluster { Vec::new() } else { EXPERIMENTS.to_vec() };
    let mut engines = EngineName::KNOWN.to_vec();
    if options.without_kafka {
        engines.retain(|engine| *engine != EngineName::Kafka);
    } else {
        names.push("cluster");
    }
    if !options.cluster && needs_loads(&options.set)? {
        names.push("loads");
    }

    let mut settings = Vec::new();
    if !options.cluster {
        settings.extend(SETTINGS.map(str::to_owned));
        if !options.quick {
            settings.extend(SETTINGS_UNLESS_QUICK.map(str::to_owned));
        }
    }
    if let Some(rounds) = options.rounds {
        for (experiment, parameter) in TURNS {
            if names.contains(&experiment) {
                settings.push(format!("{experiment}.{parameter}={rounds}"));
            }
        }
    }
    let settings = settings.iter().map(|text| text.parse().expect("key=value"));

    let default_rounds = if options.quick { None } else { Some(21) };
    let place = |path: &PathBuf| Ok(Where { path: path.clone(), label: file_system(path)? });
    Ok(super::Options {
        names: names.iter().copied().map(str::to_owned).collect(),
        engines,
        durability: Mode::ALL.to_vec(),
        fs: options.dir.iter().map(place).collect::<Result<_, ExperimentError>>()?,
        quick: options.quick,
        full: false,
        rounds: options.rounds.or(default_rounds),
        out: Some(work.to_owned()),
        resume: options.resume,
        seed: 1,
        set: settings.chain(options.set.clone()).collect(),
        is_temporary: false,
    })
}

/// Restricts an experiment to the engines and modes that the published pages show. It also limits
/// the rounds, and estimates the time of the parts that run.
fn narrow(choice: &mut Choice, options: &Options) {
    use EngineName::{Kafka, PlainDirect, PlainFile, PlainPool, Uring};
    let name = choice.experiments[0].name;
    let usual = |rounds: u32| options.rounds.unwrap_or(rounds);
    // With one request in flight, plain files do best without a pool. Under load they need it.
    let (engines, rounds_max, seconds): (&[EngineName], u32, Option<u64>) = match name {
        "roll-by-size" => (&[Uring, PlainFile], usual(13), Some(8)),
        "sparse-index" => (&[Uring, PlainFile], usual(21), Some(3)),
        "retention" => (&[Uring, PlainFile], usual(13), Some(10)),
        "restart" => (&[Uring, Kafka], 3, Some(45)),
        "costs" => (&[Uring, Kafka], 3, Some(40)),
        "loads" => (EngineName::KNOWN, usual(5), None),
        "reads" => (&[Uring, PlainDirect, Kafka], 1, None),
        "growth" | "cluster" => (&[Uring, Kafka], 1, None),
        _ => (&[Uring, PlainPool, PlainDirect, Kafka], 1, None),
    };
    choice.engines.retain(|engine| engines.contains(engine));
    choice.modes.retain(|mode| *mode == Mode::Device || name == "costs");
    choice.rounds = choice.rounds.min(rounds_max);
    choice.seconds = if options.quick { None } else { seconds };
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
