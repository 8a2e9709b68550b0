//! Compares uringlog's store with okaywal and raft-engine. The harness's README has the method.

mod load;

mod contender;
mod device;
mod page_cache;
mod threads;

mod okaywal_log;
mod plain_files;
mod raft_engine_log;
mod uringlog_store;

mod measure;
mod report;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use crate::contender::AnyError;
use crate::load::{DEFAULT_LOADS, LOADS, Load};
use crate::measure::{Sample, Trial, appends, reads};
use crate::okaywal_log::OkaywalLog;
use crate::plain_files::PlainFiles;
use crate::raft_engine_log::RaftEngineLog;
use crate::uringlog_store::{UringlogStore, UringlogTasks};

/// Compares uringlog's store with okaywal and raft-engine: durable appends, reopening and reading.
#[derive(Parser)]
struct Options {
    /// A directory on the file system to measure [default: the one of --out]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Where results.json goes
    #[arg(long, default_value = "results/run-embedded")]
    out: PathBuf,
    /// How long each contender appends, for each load and round: 0.1 to 60
    #[arg(long, default_value = "2", value_parser = parse_seconds)]
    seconds: Duration,
    /// Repetitions
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// The loads to run, with commas; may be repeated
    #[arg(long, value_delimiter = ',', value_parser = LOADS.map(|load| load.name))]
    #[arg(default_values = DEFAULT_LOADS)]
    load: Vec<String>,
    /// The loads whose records are reopened and read [default: those of --load]
    #[arg(long, value_delimiter = ',', value_parser = LOADS.map(|load| load.name))]
    read: Vec<String>,
    /// Only append
    #[arg(long, conflicts_with = "read")]
    no_reads: bool,
}

fn main() -> Result<(), AnyError> {
    let options = Options::parse();
    if cfg!(debug_assertions) {
        eprintln!("This is a debug build, whose figures say little.");
    }
    let results = options.out.join("results.json");
    if results.exists() {
        return Err(format!("{} exists; choose another --out", results.display()).into());
    }
    let directory = options.dir.as_ref().unwrap_or(&options.out);
    fs::create_dir_all(&options.out)?;
    fs::create_dir_all(directory)?;

    let duration = options.seconds;
    let mut appenders = [
        appends::<UringlogStore>,
        appends::<OkaywalLog>,
        appends::<UringlogTasks>,
        appends::<RaftEngineLog>,
        appends::<PlainFiles>,
    ];
    let mut readers =
        [reads::<UringlogStore>, reads::<OkaywalLog>, reads::<RaftEngineLog>, reads::<PlainFiles>];
    let read_loads = if options.read.is_empty() { &options.load } else { &options.read };
    let mut samples: Vec<Sample> = Vec::new();
    for round in 0..options.rounds {
        for load in LOADS {
            let mut measurements = Vec::new();
            if is_named(load, &options.load) {
                measurements.extend(appenders);
            }
            if is_named(load, read_loads) && !options.no_reads {
                measurements.extend(readers);
            }
            if measurements.is_empty() {
                continue;
            }
            eprintln!("round {} of {}: {}", round + 1, options.rounds, load.name);
            for measure in measurements {
                samples.extend(measure(Trial { parent: directory, load, round, duration })?);
            }
            // An interrupted run keeps the figures that it has.
            fs::write(&results, report::json(&samples, directory, duration))?;
        }
        // The order changes, so that no contender always runs first.
        appenders.rotate_left(1);
        readers.rotate_left(1);
    }
    report::print_tables(&samples);
    println!("All rounds are in {}.", results.display());
    Ok(())
}

fn is_named(load: Load, names: &[String]) -> bool {
    names.iter().any(|name| name == load.name)
}

fn parse_seconds(text: &str) -> Result<Duration, AnyError> {
    let seconds: f64 = text.parse()?;
    if !(0.1..=60.0).contains(&seconds) {
        return Err("it must be between 0.1 and 60".into());
    }
    Ok(Duration::from_secs_f64(seconds))
}
