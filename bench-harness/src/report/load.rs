//! A recorded run, read back from its folder.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::failure::{DoingTo, ExperimentError};
use crate::noise::Noise;
use crate::record::input::{
    each_line, experiment_folders, histograms, tell_missing_records, whole,
};
use crate::record::latency::Slice;
use crate::record::machine::MachineRecord;
use crate::record::output::{
    MACHINE_FILE, NOISE_FILE, RECORD_FILE, RESULTS_FILE, RUN_FILE, RunState, SERIES_FILE,
};
use crate::record::{Figure, Line, Place};
use crate::terminal::Terminal;

/// Everything of a run but the histograms, which are read when they are drawn.
pub struct Run {
    /// A short name that is unique among the runs of a report.
    pub label: String,
    /// The run's folder.
    pub folder: PathBuf,
    /// How far the run and each of its cells got.
    pub state: RunState,
    /// The machine that the run was measured on.
    pub machine: MachineRecord,
    /// Timings of the calibration loop, which show how noisy the machine was.
    pub noise: Vec<Noise>,
    /// The figures of all experiments.
    pub figures: Vec<Figure>,
    /// Experiments that the report was told to leave out.
    pub left_out: Vec<String>,
    /// The lines of the record and series files, by experiment.
    pub lines: BTreeMap<String, Vec<Line>>,
    /// The number of recorded lines that those files lack, for each experiment that lacks any.
    pub lost_lines: BTreeMap<String, usize>,
}

/// Latencies as recorded: what they are of, and where their histograms are.
pub struct LatencyFile<'a> {
    /// The cell that recorded the latencies.
    pub place: &'a Place,
    /// The parameters that the latencies were measured with.
    pub parameters: &'a BTreeMap<String, Value>,
    /// The latency's name.
    pub latency: &'a str,
    /// The run that recorded the latencies.
    pub run: &'a Run,
    /// The name of the histogram log, without the extension.
    pub file: &'a str,
}

impl LatencyFile<'_> {
    /// The path of the histogram log, relative to the run's folder.
    pub fn path(&self) -> String {
        format!("{}/{}.hlog", self.place.experiment, self.file)
    }

    /// The histograms over time. A file that is gone or damaged has none. It causes only a
    /// warning, because the figures do not depend on it.
    pub fn slices(&self) -> Vec<Slice> {
        histograms(&self.run.folder.join(self.path())).unwrap_or_else(|error| {
            Terminal::new().tell(&format!("a picture lacks its latencies: {error}"));
            Vec::new()
        })
    }
}

impl Run {
    /// Reads a run.
    pub fn load(folder: &Path) -> Result<Run, ExperimentError> {
        if !folder.join(RUN_FILE).is_file() {
            return Err(ExperimentError::Usage(format!(
                "{} holds no run: there is no {RUN_FILE} in it",
                folder.display()
            )));
        }
        let state: RunState = whole(&folder.join(RUN_FILE))?;
        let figures: Vec<Figure> = whole(&folder.join(RESULTS_FILE))?;
        let mut lines = BTreeMap::new();
        for path in experiment_folders(folder, &state.cells)? {
            let mut of_experiment: Vec<Line> = each_line(&path.join(RECORD_FILE))?;
            of_experiment.extend(each_line(&path.join(SERIES_FILE))?);
            if let Some(name) = path.file_name()
                && !of_experiment.is_empty()
            {
                lines.insert(name.to_string_lossy().into_owned(), of_experiment);
            }
        }
        let lost_lines = lost_lines(&state, &lines);
        let name = folder.canonicalize().doing_to("find", folder)?;
        let label = name.file_name().map_or_else(String::new, |file| file.to_string_lossy().into());
        Ok(Run {
            label,
            folder: folder.into(),
            state,
            machine: whole(&folder.join(MACHINE_FILE))?,
            noise: each_line(&folder.join(NOISE_FILE))?,
            figures,
            left_out: Vec::new(),
            lines,
            lost_lines,
        })
    }

    /// Tells the user of the files and lines that the run has recorded, and that are gone.
    pub fn tell_losses(&self) {
        tell_missing_records(&self.folder, &self.state.cells);
        for (experiment, count) in &self.lost_lines {
            let path = self.folder.join(experiment);
            Terminal::new().tell(&format!(
                "{}: {RECORD_FILE} and {SERIES_FILE} lack {count} of the recorded lines, so \
                 checks, notes or pictures are missing",
                path.display()
            ));
        }
    }

    /// Drops what was recorded in cells that failed, failed a check or were cut short.
    pub fn drop_unfinished(&mut self) {
        // A cell that skipped a part keeps its other parts. Its state does not show whether their
        // checks failed, so the checks are read here.
        let is_wrong = |cell: &Place| {
            self.lines(&cell.experiment).iter().any(|line| {
                matches!(line, Line::Check { place, expected, measured, .. }
                    if expected != measured && place.is_of(cell))
            })
        };
        let unfinished = self.state.cells.iter().filter(|cell| match cell.state.as_str() {
            "done" => false,
            "skipped" => is_wrong(&cell.place),
            _ => true,
        });
        let unfinished = Vec::from_iter(unfinished.map(|cell| cell.place.clone()));
        let is_kept = |place: &Place| !unfinished.iter().any(|cell_place| place.is_of(cell_place));
        self.figures.retain(|figure| is_kept(&figure.place));
        for lines in self.lines.values_mut() {
            lines.retain(|line| line.place().is_none_or(is_kept));
        }
    }

    /// Names of its experiments, some more than once.
    pub fn experiments(&self) -> impl Iterator<Item = &String> {
        let cells = self.state.cells.iter().map(|cell| &cell.place.experiment);
        self.lines.keys().chain(cells).filter(|name| !self.left_out.contains(name))
    }

    /// Lines of an experiment.
    pub fn lines(&self, experiment: &str) -> &[Line] {
        self.lines.get(experiment).map_or(&[], Vec::as_slice)
    }

    /// Latencies of an experiment.
    pub fn latencies(&self, experiment: &str) -> Vec<LatencyFile<'_>> {
        let lines = self.lines(experiment).iter();
        let latencies = lines.filter_map(|line| match line {
            Line::Latency { place, parameters, latency, file, .. } => {
                Some(LatencyFile { place, parameters, latency, file, run: self })
            }
            _ => None,
        });
        latencies.collect()
    }
}

/// Counts, for each experiment, the lines of its finished cells that were not `found`.
fn lost_lines(state: &RunState, found: &BTreeMap<String, Vec<Line>>) -> BTreeMap<String, usize> {
    let mut lost = BTreeMap::<String, usize>::new();
    for cell in state.cells.iter().filter(|cell| cell.state == "done") {
        let count = lost.entry(cell.place.experiment.clone()).or_default();
        *count = count.saturating_add(cell.lines.unwrap_or(0));
    }
    for (experiment, count) in &mut lost {
        *count = count.saturating_sub(found.get(experiment).map_or(0, Vec::len));
    }
    lost.retain(|_, count| 0 < *count);
    lost
}

/// The lines of an experiment in all runs, each with its run.
pub fn lines_of<'a>(
    runs: &'a [Run],
    experiment: &'a str,
) -> impl Iterator<Item = (&'a Run, &'a Line)> {
    runs.iter().flat_map(move |run| run.lines(experiment).iter().map(move |line| (run, line)))
}

/// The figures of an experiment in all runs, each with its run.
pub fn figures_of<'a>(
    runs: &'a [Run],
    experiment: &'a str,
) -> impl Iterator<Item = (&'a Run, &'a Figure)> {
    let all = runs.iter().flat_map(|run| run.figures.iter().map(move |figure| (run, figure)));
    all.filter(move |pair| pair.1.place.experiment == experiment)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_without_a_run_is_named() {
        let folder = tempfile::tempdir().expect("a folder");
        let none = Run::load(folder.path()).err().expect("no run").to_string();
        assert!(none.contains("holds no run"), "{none}");
    }
}
