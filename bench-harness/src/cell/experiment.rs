//! What an experiment declares about itself.

use super::{Context, EngineName, Mode};
use crate::failure::ExperimentError;
use crate::parameters::{Declared, Parameter, Scaled};
use crate::record::Recorder;

/// One question, and the function that answers it with figures.
pub struct Experiment {
    /// As the command line and every recorded line name it.
    pub name: &'static str,
    /// What it answers, in one line.
    pub question: &'static str,
    /// What `--set` may change.
    pub parameters: &'static [Parameter],
    /// Engines that it can run on, one cell for each; empty: one cell, whose engine is "none".
    pub engines: &'static [EngineName],
    /// Modes that it tells apart, one cell for each; empty: one cell, whose mode is "none".
    pub modes: &'static [Mode],
    /// Whether there is a cell for each file system; otherwise the first one is used.
    pub file_systems: bool,
    /// How long a cell takes, roughly, in seconds.
    pub seconds: Scaled<u64>,
    /// Carries out one cell.
    pub run: fn(&Context, &mut Recorder) -> Result<(), ExperimentError>,
}

impl Experiment {
    /// What settings are checked against.
    pub fn declared(&self) -> Declared {
        Declared { name: self.name, parameters: self.parameters }
    }
}
