//! The output folder of a run. It is created before any cell runs, and written during the run.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::figure::{self, Figure};
use crate::failure::{DoingTo, ExperimentError};

/// Holds the state of the run and its cells. Its presence marks a folder that holds a run.
pub const RUN_FILE: &str = "run.json";
/// The figures.
pub const RESULTS_FILE: &str = "results.json";
/// Describes the machine and the options of the run.
pub const MACHINE_FILE: &str = "machine.json";
/// The calibration loop.
pub const NOISE_FILE: &str = "noise.jsonl";
/// Lines of one experiment that aren't series.
pub const RECORD_FILE: &str = "record.jsonl";
/// Series, events and counters of one experiment.
pub const SERIES_FILE: &str = "series.jsonl";

/// The state of a run as a whole.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The run has not ended yet, or was killed.
    Running,
    /// Every cell ran to its end.
    Complete,
    /// The run was interrupted, or cells failed.
    Partial,
}

/// The outcome of one cell.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct CellState {
    /// Identifies the cell.
    #[serde(flatten)]
    pub place: super::Place,
    /// `done`, `failed`, `skipped` or `interrupted`.
    pub state: String,
    /// The reason for any state other than `done`.
    pub reason: Option<String>,
    /// The duration of the cell.
    pub seconds: f64,
    /// The number of lines that the cell has added to [`RECORD_FILE`] and [`SERIES_FILE`]. It is
    /// unknown in a published set, and in a run of an earlier release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lines: Option<usize>,
}

/// The content of `run.json`.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RunState {
    /// The state of the run as a whole.
    pub state: State,
    /// The command line that repeats the run.
    pub command: String,
    /// The start time in UTC.
    pub started: String,
    /// The end time in UTC, once the run has ended.
    pub ended: Option<String>,
    /// The number of cells that the run is to have.
    pub planned: usize,
    /// The outcomes of the cells that have run so far.
    pub cells: Vec<CellState>,
    /// A message with the reason for each engine or experiment that is left out.
    pub skipped: Vec<String>,
}

/// The output folder of a run in progress.
#[derive(Clone, Debug)]
pub struct Output {
    folder: PathBuf,
}

impl Output {
    /// Makes the folder, or takes an empty one; checks that it can be written to.
    ///
    /// # Errors
    /// Fails if the folder is not empty, or cannot be made or written to.
    pub fn create(folder: &Path) -> Result<Output, ExperimentError> {
        if folder.join(RUN_FILE).exists() {
            return Err(ExperimentError::Usage(format!(
                "{} holds a run already; name another folder with --out, or go on with this one \
                 by --resume if it is not complete",
                folder.display()
            )));
        }
        fs::create_dir_all(folder).doing_to("make the folder", folder)?;
        if fs::read_dir(folder).doing_to("list", folder)?.next().is_some() {
            return Err(ExperimentError::Usage(format!(
                "{} holds other files; name a new folder with --out, or an empty one",
                folder.display()
            )));
        }
        let output = Output { folder: folder.into() };
        output.write_figures(&[])?;
        Ok(output)
    }

    /// Opens a folder that already holds a run.
    pub fn reopen(folder: &Path) -> Output {
        Output { folder: folder.into() }
    }

    /// Returns the folder's path.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Writes all figures anew.
    pub fn write_figures(&self, figures: &[Figure]) -> Result<(), ExperimentError> {
        self.write(RESULTS_FILE, &figure::to_text(figures))
    }

    /// Writes the current state of the run.
    pub fn write_state(&self, state: &RunState) -> Result<(), ExperimentError> {
        self.write_json(RUN_FILE, state)
    }

    /// Writes a file of indented JSON.
    pub fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), ExperimentError> {
        let text = serde_json::to_string_pretty(value).expect("strings and numbers only");
        self.write(name, &(text + "\n"))
    }

    /// Replaces a file atomically, so that a kill leaves either the old or the new content.
    pub fn write(&self, name: &str, text: &str) -> Result<(), ExperimentError> {
        let path = self.folder.join(name);
        let new = self.folder.join(format!("{name}.new"));
        fs::write(&new, text).doing_to("write", &path)?;
        fs::rename(&new, &path).doing_to("write", &path)
    }

    /// Appends lines to a file.
    pub fn append(&self, name: &str, text: &str) -> Result<(), ExperimentError> {
        let path = self.folder.join(name);
        let file = File::options().create(true).append(true).open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes())).doing_to("write to", &path)
    }
}

/// A line of a `.jsonl` file.
pub fn json_line(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("strings and numbers only") + "\n"
}

/// Replaces each character that is awkward in a file name by a hyphen.
pub fn file_name(text: &str) -> String {
    text.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter), "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_holds_a_run_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let output = Output::create(&folder.path().join("a/b")).expect("a new folder");
        output.write(RUN_FILE, "{}").expect("it can be written to");
        let refused = Output::create(output.folder()).expect_err("it holds a run").to_string();
        assert!(refused.contains("holds a run already; name another"), "{refused}");
        let refused = Output::create(folder.path()).expect_err("it holds a folder").to_string();
        assert!(refused.contains("holds other files"), "{refused}");
    }

    #[test]
    fn a_folder_that_cannot_be_made_is_named() {
        let refused = Output::create(Path::new("/proc/none/run")).expect_err("proc is no place");
        let text = refused.to_string();
        assert!(text.starts_with("cannot make the folder /proc/none/run: "), "{text}");
    }
}
