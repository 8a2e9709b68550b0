//! The command `journal`, which stands for a `run` of that experiment.

use std::fs;
use std::path::Path;

use clap::Parser;

use super::Options;
use super::options::Destination;
use crate::failure::{Doing, ExperimentError};
use crate::machine::Where;
use crate::record::output::json_line;
use crate::registry::journal;
use crate::report::load::Run;
use crate::terminal::print_result;

/// Runs the experiment `journal`, prints its report, and writes the files that `--out` names.
pub fn journal(given: &journal::Options) -> Result<(), ExperimentError> {
    let settings = given.settings().into_iter().map(|setting| format!("--set={setting}"));
    let words = ["journal".to_owned(), format!("--rounds={}", given.rounds)];
    temporary(words.into_iter().chain(settings), given.dirs.clone(), |folder, figures| {
        let page = |name| fs::read_to_string(folder.join("appendix").join(name));
        let pages = ["journal.md", "runs.md"].map(|name| page(name).unwrap_or_default());
        let report = pages.concat().replace("(runs.md)", "(#runs)");
        print_result(&report)?;
        let Some(path) = &given.out else { return Ok(()) };
        fs::write(path, report).doing("write the report")?;
        fs::write(path.with_extension("jsonl"), figures).doing("write the raw figures")
    })
}

/// Makes a run with these arguments in a temporary folder. `keep` gets the folder and the figures
/// as JSON lines, even if the run was interrupted or a cell failed.
fn temporary(
    words: impl Iterator<Item = String>,
    fs: Vec<Where>,
    keep: impl FnOnce(&Path, &str) -> Result<(), ExperimentError>,
) -> Result<(), ExperimentError> {
    let options = Options::parse_from(["bench-harness run".to_owned()].into_iter().chain(words));
    let top = tempfile::tempdir().doing("make a folder for the run")?;
    let folder = top.path().join(&options.names[0]);
    let out = Some(folder.clone());
    let outcome = super::run(Options { fs, out, destination: Destination::Command, ..options });
    let kept = Run::load(&folder).and_then(|run| {
        keep(&folder, &run.figures.iter().map(json_line).collect::<String>())?;
        let skipped = run.state.cells.into_iter().find(|cell| cell.state == "skipped");
        match skipped {
            Some(cell) => Err(ExperimentError::Skipped(cell.reason.unwrap_or_default())),
            None => Ok(()),
        }
    });
    outcome.and(kept)
}
