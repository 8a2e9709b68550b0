//! Compares uringlog's store with okaywal and raft-engine. The harness's README has the method.

mod load;

mod contender;
mod threads;

mod okaywal_log;
mod raft_engine_log;
mod uringlog_store;

mod measure;
mod report;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;

use crate::contender::{AnyError, Contender};
use crate::load::{LOADS, Load};
use crate::measure::{Sample, measure};
use crate::okaywal_log::OkaywalLog;
use crate::raft_engine_log::RaftEngineLog;
use crate::uringlog_store::UringlogStore;

/// Compares uringlog's store with okaywal and raft-engine: durable appends, reopening and reading.
#[derive(Parser)]
struct Options {
    /// A directory on the file system to measure [default: the one of --out]
    #[arg(long)]
    dir: Option<PathBuf>,
    /// Where results.json goes
    #[arg(long, default_value = "results/run-embedded")]
    out: PathBuf,
    /// How long each contender appends, for each load and round
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=60))]
    seconds: u64,
    /// Repetitions
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Run only this load; may be repeated
    #[arg(long, value_parser = LOADS.map(|load| load.name))]
    load: Vec<String>,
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

    let duration = Duration::from_secs(options.seconds);
    let mut contenders =
        [measure::<UringlogStore>, measure::<OkaywalLog>, measure::<RaftEngineLog>];
    let mut samples: Vec<Sample> = Vec::new();
    for round in 0..options.rounds {
        for load in options.loads() {
            eprintln!("round {} of {}: {}", round + 1, options.rounds, load.name);
            for measure in contenders {
                samples.push(measure(directory, load, duration, round)?);
            }
            // An interrupted run keeps the figures that it has.
            fs::write(&results, report::json(&samples, directory, duration))?;
        }
        // The order changes, so that no contender always runs first.
        contenders.rotate_left(1);
    }
    let peers = [OkaywalLog::NAME, RaftEngineLog::NAME];
    report::print_tables(&samples, UringlogStore::NAME, peers);
    println!("All rounds are in {}.", results.display());
    Ok(())
}

impl Options {
    fn loads(&self) -> impl Iterator<Item = Load> {
        let is_named = |load: &Load| self.load.iter().any(|name| name == load.name);
        LOADS.into_iter().filter(move |load| self.load.is_empty() || is_named(load))
    }
}
