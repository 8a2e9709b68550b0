//! The declaration of an experiment.

use super::{Context, EngineName, Mode};
use crate::failure::ExperimentError;
use crate::parameters::{Declared, Parameter, Scaled};
use crate::record::Recorder;

/// One question, and the function that answers it with figures.
pub struct Experiment {
    /// The name on the command line and in every recorded line.
    pub name: &'static str,
    /// The question that the experiment answers, in one line.
    pub question: &'static str,
    /// The parameters that `--set` may change.
    pub parameters: &'static [Parameter],
    /// The engines that get a cell each. If there are none, one cell has the engine "none".
    pub engines: &'static [EngineName],
    /// The modes that get a cell each. If there are none, one cell has the mode "none".
    pub modes: &'static [Mode],
    /// Whether there is a cell for each file system; otherwise the first one is used.
    pub file_systems: bool,
    /// The estimated duration of a cell, in seconds.
    pub seconds: Scaled<u64>,
    /// Carries out one cell.
    pub run: fn(&Context, &mut Recorder) -> Result<(), ExperimentError>,
}

impl Experiment {
    /// Returns the name and the parameters, against which settings are checked.
    pub fn declared(&self) -> Declared {
        Declared { name: self.name, parameters: self.parameters }
    }
}
