//! The command line.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::failure::ExperimentError;
use crate::registry::{journal, load, replay};
use crate::terminal::print_result;
use crate::{compare, floor, registry, report, run};

/// Experiments on a partition log, with latency histograms, engine against engine.
#[derive(Parser)]
#[command(version, about, max_term_width = 100)]
pub struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Compare io_uring with plain files on a disk, in about 25 minutes, and write one HTML file.
    Host(run::host::Options),
    /// Every experiment with the question that it answers, and what can be set.
    List,
    /// Run experiments, and write raw data and report to a new folder.
    Run(run::Options),
    /// Make all figures that the manual quotes, and replace the published results by them.
    Figures(run::figures::Options),
    /// Make the report anew from recorded data; with several folders, side by side.
    Report(report::Options),
    /// Compare two runs by a rank test; fails on a regression beyond the noise.
    Compare {
        /// Folder of the run before.
        #[arg(value_name = "DIR_A")]
        before: PathBuf,
        /// Folder of the run after.
        #[arg(value_name = "DIR_B")]
        after: PathBuf,
        /// Judge only figures whose name holds this text; may be repeated.
        #[arg(long, value_name = "TEXT")]
        only: Vec<String>,
    },
    /// Run two builds in interleaved pairs and compare them: for a busy machine.
    Pairs(compare::pairs::Options),
    /// Whether the histograms show a delay that is known: the same as `run self-test`.
    SelfTest {
        /// A new folder for raw data and report [default: results/run-DATE].
        #[arg(long, value_name = "DIR")]
        out: Option<PathBuf>,
    },
    /// Turns of one shard that are durable on the device: the commit journal against linked syncs
    /// and plain files.
    Journal(journal::Options),
    /// Open-loop load on any Kafka broker: latency from the scheduled time.
    #[command(subcommand)]
    Load(load::Load),
    /// How long a full commit journal takes to be put in place after a crash.
    Replay(replay::Options),
    /// The process that `run floor` starts.
    #[command(hide = true)]
    ServeFloor(floor::Options),
}

/// Runs the subcommand that the command line names.
pub fn execute(arguments: Arguments) -> Result<(), ExperimentError> {
    match arguments.command {
        Command::Host(options) => run::host::run(&options),
        Command::List => print_result(registry::listing().trim_end()),
        Command::Run(options) => run::run(options),
        Command::Figures(options) => run::figures::run(&options),
        Command::Report(options) => {
            let written = report::write(&options)?;
            print_result(&format!("report: {}", written.display()))
        }
        Command::Compare { before, after, only } => compare::run(&before, &after, &only),
        Command::Pairs(options) => compare::pairs::run(&options),
        Command::SelfTest { out } => {
            run::run(run::Options { out, ..Parser::parse_from(["run", "self-test", "--quick"]) })
        }
        Command::Journal(options) => run::commands::journal(&options),
        Command::Load(load) => load::run(&load),
        Command::Replay(options) => replay::run(&options),
        Command::ServeFloor(options) => floor::serve(&options),
    }
}
