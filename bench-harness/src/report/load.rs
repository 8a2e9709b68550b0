//! A recorded run, read back from its folder.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use flate2::read::GzDecoder;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::failure::{DoingTo, ExperimentError};
use crate::noise::Noise;
use crate::record::latency::{self, Slice};
use crate::record::machine::MachineRecord;
use crate::record::output::{
    MACHINE_FILE, NOISE_FILE, RECORD_FILE, RESULTS_FILE, RUN_FILE, RunState, SERIES_FILE,
};
use crate::record::{Figure, Line, Place};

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

    /// The histograms over time; none when the file is gone or damaged.
    pub fn slices(&self) -> Vec<Slice> {
        let text = fs::read_to_string(self.run.folder.join(self.path())).unwrap_or_default();
        latency::parse_log(&text).unwrap_or_default()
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
        let figures: Vec<Figure> = whole(&folder.join(RESULTS_FILE))?;
        let mut lines = BTreeMap::new();
        for entry in fs::read_dir(folder).doing_to("list", folder)? {
            let path = entry.doing_to("list", folder)?.path();
            let mut of_experiment: Vec<Line> = each_line(&path.join(RECORD_FILE))?;
            of_experiment.extend(each_line(&path.join(SERIES_FILE))?);
            if let Some(name) = path.file_name()
                && !of_experiment.is_empty()
            {
                lines.insert(name.to_string_lossy().into_owned(), of_experiment);
            }
        }
        let name = folder.canonicalize().doing_to("find", folder)?;
        let label = name.file_name().map_or_else(String::new, |file| file.to_string_lossy().into());
        Ok(Run {
            label,
            folder: folder.into(),
            state: whole(&folder.join(RUN_FILE))?,
            machine: whole(&folder.join(MACHINE_FILE))?,
            noise: each_line(&folder.join(NOISE_FILE))?,
            figures,
            left_out: Vec::new(),
            lines,
        })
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

/// Reads a file, or its `.gz` form if it is absent: a published set compresses its large files.
fn read(path: &Path) -> io::Result<String> {
    match File::open(path.with_added_extension("gz")) {
        Ok(packed) if !path.exists() => io::read_to_string(GzDecoder::new(packed)),
        _ => fs::read_to_string(path),
    }
}

/// Reads a file that holds one JSON value.
pub fn whole<T: DeserializeOwned>(path: &Path) -> Result<T, ExperimentError> {
    let text = read(path).doing_to("read", path)?;
    serde_json::from_str(&text).map_err(|error| damaged(path, &error))
}

/// Reads a file with one JSON value a line. An absent file has no lines. The last line may be torn
/// by a kill, and is left out then.
fn each_line<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, ExperimentError> {
    let text = match read(path) {
        Err(_) if !path.with_added_extension("gz").exists() => return Ok(Vec::new()),
        text => text.doing_to("read", path)?,
    };
    let mut parsed = Vec::new();
    for line in text.split_inclusive('\n') {
        match serde_json::from_str(line) {
            Ok(line) => parsed.push(line),
            Err(_) if !line.ends_with('\n') => {}
            Err(error) => return Err(damaged(path, &error)),
        }
    }
    Ok(parsed)
}

fn damaged(path: &Path, error: &serde_json::Error) -> ExperimentError {
    ExperimentError::Wrong(format!("{} is damaged: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_last_line_is_left_out_and_a_damaged_one_is_not() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("noise.jsonl");
        fs::write(&path, "1\n2\n{\"a").expect("a file");
        assert_eq!(each_line::<u64>(&path).expect("lines"), [1, 2]);
        fs::write(&path, "1\nx\n2\n").expect("a file");
        let damaged = each_line::<u64>(&path).expect_err("not a number").to_string();
        assert!(damaged.contains("noise.jsonl is damaged"), "{damaged}");
        assert!(each_line::<u64>(&folder.path().join("none")).expect("no lines").is_empty());
        let none = Run::load(folder.path()).err().expect("no run").to_string();
        assert!(none.contains("holds no run"), "{none}");
    }
}
