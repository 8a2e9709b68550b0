//! The table of experiments, and how one is added.
//!
//! # Adding an experiment
//!
//! 1. Write `experiments/NAME.rs` (or a folder) with one constant and one function:
//!
//! ```text
//! pub const EXPERIMENT: Experiment = Experiment {
//!     name: "roll-by-time",
//!     question: "When does a segment roll by age, and what does that cost?",
//!     parameters: PARAMETERS,                    // &[Parameter]: typed, bounded, with help
//!     engines: EngineName::ALL,                  // &[]: not one cell for each engine
//!     modes: Mode::ALL,                          // &[]: not one cell for each durability mode
//!     file_systems: true,                        // false: on the first --fs only
//!     seconds: Scaled { quick: 2, normal: 10, full: 60 },     // of one cell, about
//!     run,
//! };
//!
//! fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> { .. }
//! ```
//!
//! 2. Add it to [`EXPERIMENTS`], in the order of the reports. Nothing else is to be touched.
//!
//! # What the function gets and gives
//!
//! It is called once for each *cell*: engine x mode x file system x round, engines by turns. The
//! [`Context`] says which cell it is (`engine()`, `mode()`, `round`), how large it may be
//! (`scale`), what was set (`parameters`), and has an empty `folder` on the file system under test
//! that is removed afterwards. `context.check()?` in every loop, at least once a second, makes
//! Ctrl-C work; `context.progress(total, what)` shows how far it is.
//!
//! The [`Recorder`] takes everything that comes out, and writes it to files at once:
//! `figure` (a number or a list of numbers with a [`Unit`](crate::record::Unit)), `expect` (a
//! figure that must have a certain value, else the cell is failed), `latency` (histograms),
//! `sample`, `event_at` and `counter` (series), `table` (as the terminal and the report show it),
//! `note` (what differs and why), `picture` (what the report draws; data comes from what was
//! recorded under the names that the picture lists). `vary` sets a parameter from there on: a sweep
//! within a cell calls it for each point, and everything recorded afterwards carries that value.
//!
//! # What there is to work with
//!
//! [`engines`](crate::engines) has the ways to a log: `library::with_engine` runs async work on the
//! cell's engine in this process, `server::Server::start` starts it (or Kafka) as a process of its
//! own, and a `sink::Sink` takes batches either way. `batches` makes them, `files` reads segments
//! back from names and sizes, and `measure` has clocks and cores. A `Latency` is filled by
//! `record(took)`, or `record_at(at, took)` where the schedule counts.
//!
//! An [`ExperimentError`] ends the cell, not the run. Anything recorded before the error stays,
//! marked as partial. `ExperimentError::Skipped` says why a cell cannot run on this machine, which
//! is not a failure.
//!
//! [`Context`]: crate::cell::Context
//! [`Recorder`]: crate::record::Recorder

use itertools::Itertools;

use crate::cell::Experiment;
use crate::experiments;
use crate::failure::ExperimentError;

/// Measurements that are commands, with options of their own.
pub use experiments::{load, uring::journal, uring::replay};

pub use experiments::embedded::program as embedded_program;

/// Every experiment, in the order in which `all` runs them and reports show them.
pub const EXPERIMENTS: &[&Experiment] = &[
    &experiments::roll_by_size::EXPERIMENT,
    &experiments::roll_by_time::EXPERIMENT,
    &experiments::limits::EXPERIMENT,
    &experiments::sparse_index::EXPERIMENT,
    &experiments::retention::EXPERIMENT,
    &experiments::batch_on_disk::EXPERIMENT,
    &experiments::offsets::EXPERIMENT,
    &experiments::partitions::EXPERIMENT,
    &experiments::restart::EXPERIMENT,
    &experiments::uring::EXPERIMENT,
    &journal::EXPERIMENT,
    &experiments::loads::end_to_end::EXPERIMENT,
    &experiments::loads::EXPERIMENT,
    &experiments::loads::floor::EXPERIMENT,
    &experiments::device_limit::EXPERIMENT,
    &experiments::loads::one_host::EXPERIMENT,
    &experiments::loads::growth::EXPERIMENT,
    &experiments::loads::reads::EXPERIMENT,
    &experiments::loads::reads::catch_up::EXPERIMENT,
    &experiments::cluster::EXPERIMENT,
    &experiments::loads::grid::EXPERIMENT,
    &experiments::loads::scale::EXPERIMENT,
    &experiments::loads::cores::EXPERIMENT,
    &experiments::costs::EXPERIMENT,
    &experiments::embedded::EXPERIMENT,
    &experiments::soak::EXPERIMENT,
    &experiments::self_test::EXPERIMENT,
];

/// The experiments with these names; `all` stands for every one.
///
/// # Errors
/// Fails for an unknown name. The message lists the known ones.
pub fn chosen(names: &[String]) -> Result<Vec<&'static Experiment>, ExperimentError> {
    for name in names.iter().filter(|name| *name != "all") {
        if !EXPERIMENTS.iter().any(|experiment| experiment.name == name) {
            let known = EXPERIMENTS.iter().map(|experiment| experiment.name).join(", ");
            let text = format!("unknown experiment {name}; there are: all, {known}");
            return Err(ExperimentError::Usage(text));
        }
    }
    let is_chosen = |name: &str| names.iter().any(|chosen| chosen == "all" || chosen == name);
    Ok(EXPERIMENTS.iter().copied().filter(|experiment| is_chosen(experiment.name)).collect())
}

/// Returns the text that `bench-harness list` prints.
pub fn listing() -> String {
    let width =
        EXPERIMENTS.iter().map(|experiment| experiment.name.len()).max().unwrap_or_default();
    let mut text = String::new();
    for experiment in EXPERIMENTS {
        text += &format!("{:width$}  {}\n", experiment.name, experiment.question);
        for parameter in experiment.parameters {
            text += &format!("{:width$}    --set {}\n", "", parameter.describe());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_listed() {
        let listing = listing();
        assert!(EXPERIMENTS.iter().map(|experiment| experiment.name).all_unique());
        for experiment in EXPERIMENTS {
            let Experiment { name, question, parameters, .. } = experiment;
            assert!(listing.contains(question), "{name}");
            assert!(parameters.iter().map(|parameter| parameter.name).all_unique(), "{name}");
            for parameter in *parameters {
                assert!(parameter.is_consistent(), "{} of {name}", parameter.name);
            }
        }
    }

    #[test]
    fn unknown_names_are_refused_with_the_known_ones() {
        let refused = chosen(&["roll-by-size".to_owned(), "nonsense".to_owned()]);
        let text = refused.err().expect("an error").to_string();
        assert!(text.contains("unknown experiment nonsense"), "{text}");
        assert!(text.contains("roll-by-size"), "{text}");
        let all = chosen(&["all".to_owned()]).expect("all of them");
        assert_eq!(all.len(), EXPERIMENTS.len());
    }
}
