//! The options of `run`, which are checked before anything runs.

use std::path::{Path, PathBuf};

use crate::cell::{EngineName, Mode};
use crate::clock;
use crate::failure::{DoingTo, ExperimentError};
use crate::machine::Where;
use crate::parameters::{Scale, Setting};

/// The default for `--rounds`. A quick run has one round instead.
const ROUNDS: u32 = 3;

/// The options of `run`.
#[derive(clap::Parser, Clone, Debug)]
pub struct Options {
    /// Experiments by name, or `all`.
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
    /// Engines to compare: uring, plain-file, kafka; for some experiments also plain-pool.
    #[arg(long, value_delimiter = ',', default_value = "uring,plain-file")]
    pub engines: Vec<EngineName>,
    /// Durability modes to compare: device, page-cache.
    #[arg(long, value_delimiter = ',', default_value = "device,page-cache")]
    pub durability: Vec<Mode>,
    /// A folder on a file system under test, and what to call it; may be repeated. Without it the
    /// output's own file system is used.
    #[arg(long, value_name = "PATH=LABEL")]
    pub fs: Vec<Where>,
    /// The phenomena and rough figures, in seconds.
    #[arg(long, conflicts_with = "full")]
    pub quick: bool,
    /// Figures to be quoted; takes hours.
    #[arg(long)]
    pub full: bool,
    /// How often each cell is run [default: 1 with --quick, else 3].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: Option<u32>,
    /// A new folder for raw data and report [default: results/run-DATE].
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Go on with the run in --out, which the same command began and did not complete: cells that
    /// are done stay.
    #[arg(long, requires = "out")]
    pub resume: bool,
    /// The seed of all random choices.
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// A parameter of every chosen experiment that has it (`list` shows them), or of one by
    /// EXPERIMENT.KEY=VALUE; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    pub set: Vec<Setting>,
    /// Whether the user has changed parameters, so that the experiments' usual times say nothing.
    #[arg(skip)]
    pub is_resized: bool,
    /// The fate of the results.
    #[arg(skip)]
    pub destination: Destination,
}

/// The place in which the user gets a run's results.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Destination {
    /// The folder `out`, which stays.
    #[default]
    Folder,
    /// The output of a command that passes the results on, and then removes `out`.
    Command,
    /// One file with the report, which `host` writes before it removes `out`.
    SingleFile,
}

impl Options {
    /// Returns the size of the run.
    pub fn scale(&self) -> Scale {
        match (self.quick, self.full) {
            (true, _) => Scale::Quick,
            (false, true) => Scale::Full,
            (false, false) => Scale::Normal,
        }
    }

    /// Returns the number of times that each cell runs.
    pub fn rounds(&self) -> u32 {
        self.rounds.unwrap_or(if self.quick { 1 } else { ROUNDS })
    }

    /// Whether Kafka is among the chosen engines.
    pub fn wants_kafka(&self) -> bool {
        self.engines.contains(&EngineName::Kafka)
    }

    /// Returns the folder for the raw data and the report.
    pub fn folder(&self) -> PathBuf {
        let default = || PathBuf::from(format!("results/run-{}", clock::stamp()));
        self.out.clone().unwrap_or_else(default)
    }

    /// Checks that every `--fs` names a writable folder and has a label of its own.
    pub fn check_places(&self) -> Result<(), ExperimentError> {
        for (number, place) in self.fs.iter().enumerate() {
            if !place.path.is_dir() {
                return Err(ExperimentError::Usage(format!(
                    "--fs {}={}: there is no such folder; make it, or mount the file system first",
                    place.path.display(),
                    place.label
                )));
            }
            tempfile::tempdir_in(&place.path).doing_to("write to", &place.path)?;
            if self.fs[..number].iter().any(|earlier| earlier.label == place.label) {
                let label = &place.label;
                let text = format!("--fs: two folders are called {label}; give each its own label");
                return Err(ExperimentError::Usage(text));
            }
        }
        Ok(())
    }

    /// The file systems under test; the output's own when none is named.
    pub fn places(&self, folder: &Path) -> Result<Vec<Where>, ExperimentError> {
        if !self.fs.is_empty() {
            return Ok(self.fs.clone());
        }
        let label = crate::measure::file_system(folder)?;
        Ok(vec![Where { path: folder.into(), label }])
    }
}
