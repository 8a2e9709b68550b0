//! The [`Recorder`], which collects an experiment's results and writes them to files.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::figure::{self, Figure, Unit, unit};
use super::latency::{self, Latency};
use super::line::{Line, Place};
use super::output::{Output, RECORD_FILE, SERIES_FILE, file_name, json_line};
use super::picture::Picture;
use super::turns::{self, Turn};
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::f64_of;
use crate::pauses::Pauses;
use crate::terminal::Terminal;

/// Lines are buffered up to this size, so that a measurement does not wait for a write per line.
const HELD_BYTES_MAX: usize = 64 << 10;
/// A new line also causes a write if the last write is this long ago.
const HELD_MAX: Duration = Duration::from_secs(5);
/// The quantiles of a latency that become figures, with their names.
const QUANTILES: [(&str, f64); 6] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999), ("max", 1.0)];
/// `compare` judges a quantile only if at least this many values lie above it.
const ABOVE_MIN: f64 = 10.0;

/// A table as the terminal and the report show it.
pub struct Table {
    /// The title above the table.
    pub title: String,
    /// The column headings.
    pub columns: Vec<String>,
    /// The rows, each with one entry for each column.
    pub rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates a table without rows.
    pub fn new(title: &str, columns: &[&str]) -> Table {
        let columns = columns.iter().map(|column| (*column).to_owned()).collect();
        Table { title: title.to_owned(), columns, rows: Vec::new() }
    }

    /// Adds a row.
    pub fn row(&mut self, cells: Vec<String>) {
        assert_eq!(cells.len(), self.columns.len(), "{}: a cell for each head", self.title);
        self.rows.push(cells);
    }
}

/// Collects all results of one cell. Recording never returns an error: [`Recorder::finish`] reports
/// the first write that failed.
pub struct Recorder {
    output: Output,
    terminal: Terminal,
    place: Place,
    parameters: BTreeMap<String, Value>,
    started: Instant,
    /// The buffered lines for [`RECORD_FILE`].
    record: String,
    /// The buffered lines for [`SERIES_FILE`].
    series: String,
    line_count: usize,
    figures: Vec<Figure>,
    turns: Vec<Turn>,
    mismatches: Vec<String>,
    /// The number of histograms so far, which makes their file names unique.
    histograms: usize,
    last_flush: Instant,
    first_error: Option<ExperimentError>,
}

impl Recorder {
    /// Creates the recorder for a cell whose parameters have these values.
    pub fn new(
        output: Output,
        terminal: Terminal,
        place: Place,
        parameters: BTreeMap<String, Value>,
    ) -> Recorder {
        let folder = output.folder().join(&place.experiment);
        let first_error =
            std::fs::create_dir_all(&folder).doing_to("make the folder", &folder).err();
        Recorder {
            output,
            terminal,
            place,
            parameters,
            started: Instant::now(),
            record: String::new(),
            series: String::new(),
            line_count: 0,
            figures: Vec::new(),
            turns: Vec::new(),
            mismatches: Vec::new(),
            histograms: 0,
            last_flush: Instant::now(),
            first_error,
        }
    }

    /// Sets a parameter for everything that is recorded from now on, such as a point of a sweep.
    pub fn vary(&mut self, parameter: &str, value: impl Into<Value>) {
        self.parameters.insert(parameter.to_owned(), value.into());
    }

    /// Removes a parameter that [`Recorder::vary`] has added.
    pub fn forget(&mut self, parameter: &str) {
        self.parameters.remove(parameter);
    }

    /// Records everything from now on under this engine name. It is for experiments that compare
    /// variants within one cell.
    pub fn as_engine(&mut self, name: &str) {
        name.clone_into(&mut self.place.engine);
    }

    /// Returns the time since the cell began, which is the time axis of series and events.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Records a figure, whose value is a number or a list of numbers.
    ///
    /// # Panics
    /// For any other value.
    pub fn figure(&mut self, name: &str, value: impl Into<Value>, unit: Unit) {
        let value = value.into();
        assert!(figure::is_measure(&value), "{name}: a number or a list of them, not {value}");
        self.figures.push(Figure {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            figure: name.to_owned(),
            value,
            unit: unit.name.to_owned(),
            better: unit.better,
            is_paused: false,
        });
    }

    /// Records the pauses of the turn whose figures have the current engine and parameters.
    pub fn turn(&mut self, pauses: Pauses) {
        self.add_turn(None, pauses);
    }

    /// Like [`Recorder::latency`], for a latency that was measured in a turn of its own. The
    /// cell's preparations then neither hide a pause nor spoil the latency.
    pub fn latency_of_turn(&mut self, name: &str, latency: &Latency, pauses: Pauses) {
        self.latency(name, latency);
        self.add_turn(Some(name.to_owned()), pauses);
    }

    fn add_turn(&mut self, latency: Option<String>, pauses: Pauses) {
        let place = self.place.clone();
        self.turns.push(Turn { place, parameters: self.parameters.clone(), latency, pauses });
    }

    /// Applies the pauses of the turns, and those of the whole cell, to the figures.
    pub fn judge_turns(&mut self, of_cell: Pauses) {
        turns::judge(&mut self.figures, take(&mut self.turns), of_cell);
    }

    /// Records a check that `measured` equals `expected`. `source` says where the expectation comes
    /// from. A difference fails the cell at its end.
    pub fn expect(
        &mut self,
        name: &str,
        measured: impl Into<Value>,
        expected: impl Into<Value>,
        source: &str,
    ) {
        let measured = measured.into();
        let expected = expected.into();
        if measured != expected {
            self.mismatches.push(format!("{name} is {measured}, not {expected} ({source})"));
        }
        self.line(Line::Check {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            figure: name.to_owned(),
            expected,
            measured,
            source: source.to_owned(),
        });
    }

    /// Writes the histograms of `latency` to files, and records its quantiles as the figures
    /// `NAME_p50` and so on.
    pub fn latency(&mut self, name: &str, latency: &Latency) {
        let total = latency.total();
        let file = self.file_name(name);
        let path = |extension: &str| format!("{}/{file}.{extension}", self.place.experiment);
        let written = self
            .output
            .write(&path("hlog"), &latency.log(&name.replace([' ', ','], "-")))
            .and_then(|()| self.output.write(&path("hgrm"), &latency::hgrm(&total)));
        self.keep_first_error(written);
        self.line(Line::Latency {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            latency: name.to_owned(),
            count: total.len(),
            file,
        });
        self.figure(&format!("{name}_count"), total.len(), unit::COUNT.told());
        if total.is_empty() {
            return;
        }
        for (quantile_name, quantile) in QUANTILES {
            let above = f64_of(total.len()) * (1.0 - quantile);
            let unit = if ABOVE_MIN <= above { unit::NS } else { unit::NS.told() };
            let value = total.value_at_quantile(quantile);
            self.figure(&format!("{name}_{quantile_name}"), value, unit);
        }
    }

    fn file_name(&mut self, name: &str) -> String {
        self.histograms += 1;
        let number = self.histograms;
        let Place { engine, mode, file_system, round, .. } = &self.place;
        file_name(&format!("{name}.{engine}.{mode}.{file_system}.r{round}.{number}"))
    }

    /// Records a value of a series at the current time.
    pub fn sample(&mut self, series: &str, value: f64, unit: Unit) {
        self.sample_at(series, self.started.elapsed(), value, unit);
    }

    /// Records a value of a series at a time since the cell began.
    pub fn sample_at(&mut self, series: &str, at: Duration, value: f64, unit: Unit) {
        self.line(Line::Sample {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            series: series.to_owned(),
            unit: unit.name.to_owned(),
            seconds: at.as_secs_f64(),
            value,
        });
    }

    /// Records an event, such as a roll or a retention pass, at a time since the cell began.
    pub fn event_at(&mut self, event: &str, at: Duration, label: &str) {
        self.line(Line::Event {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            event: event.to_owned(),
            seconds: at.as_secs_f64(),
            label: label.to_owned(),
        });
    }

    /// Records the current value of a counter.
    pub fn counter(&mut self, counter: &str, value: u64) {
        self.line(Line::Counter {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            counter: counter.to_owned(),
            seconds: self.started.elapsed().as_secs_f64(),
            value,
        });
    }

    /// Records a table. In the first round it is also printed.
    pub fn table(&mut self, table: Table) {
        if self.place.round == 0 {
            let Place { engine, mode, file_system, .. } = &self.place;
            let title = format!("{} ({engine}, {mode}, {file_system})", table.title);
            self.terminal.print_table(&title, &aligned(&table));
        }
        self.line(Line::Table {
            place: self.place.clone(),
            title: table.title,
            columns: table.columns,
            rows: table.rows,
        });
    }

    /// Records a note that explains an unexpected result. The report shows each text once.
    pub fn note(&mut self, text: &str) {
        self.line(Line::Note { place: self.place.clone(), text: text.to_owned() });
    }

    /// Declares a picture for the report. Every cell declares it, and it is drawn once.
    pub fn picture(&mut self, picture: Picture) {
        self.line(Line::Picture { experiment: self.place.experiment.clone(), picture });
    }

    /// Returns the number of lines that the cell has recorded so far.
    pub fn line_count(&self) -> usize {
        self.line_count
    }

    fn line(&mut self, line: Line) {
        self.line_count += 1;
        match line {
            Line::Sample { .. } | Line::Event { .. } | Line::Counter { .. } => {
                self.series += &json_line(&line);
            }
            _ => self.record += &json_line(&line),
        }
        let held = self.record.len() + self.series.len();
        if HELD_BYTES_MAX <= held || HELD_MAX <= self.last_flush.elapsed() {
            self.flush();
        }
    }

    /// Writes the buffered lines. Long cells call this now and then, so that a kill loses little.
    pub fn flush(&mut self) {
        self.last_flush = Instant::now();
        let held = [(RECORD_FILE, take(&mut self.record)), (SERIES_FILE, take(&mut self.series))];
        for (name, text) in held {
            if !text.is_empty() {
                let written =
                    self.output.append(&format!("{}/{name}", self.place.experiment), &text);
                self.keep_first_error(written);
            }
        }
    }

    fn keep_first_error(&mut self, outcome: Result<(), ExperimentError>) {
        if let Err(failure) = outcome {
            self.first_error.get_or_insert(failure);
        }
    }

    /// Ends the cell. Returns its figures, and an error if a write or a check has failed.
    pub fn finish(mut self) -> (Vec<Figure>, Result<(), ExperimentError>) {
        self.flush();
        // Even an empty file shows that no record has been lost.
        let created = self.output.append(&format!("{}/{RECORD_FILE}", self.place.experiment), "");
        self.keep_first_error(created);
        let outcome = match self.first_error {
            Some(failure) => Err(failure),
            None if self.mismatches.is_empty() => Ok(()),
            None => Err(ExperimentError::Wrong(self.mismatches.join("; "))),
        };
        (self.figures, outcome)
    }
}

/// Formats the table with aligned columns. Numbers are aligned to the right.
fn aligned(table: &Table) -> String {
    let width = |at: usize| {
        let cells = table.rows.iter().chain([&table.columns]).map(|row| row[at].chars().count());
        cells.max().unwrap_or_default()
    };
    let widths: Vec<usize> = (0..table.columns.len()).map(width).collect();
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).map(|(cell, width)| {
            let is_number = cell.starts_with(|letter: char| letter.is_ascii_digit());
            if is_number { format!("{cell:>width$}") } else { format!("{cell:width$}") }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    let lines: Vec<_> = [&table.columns].into_iter().chain(&table.rows).map(line).collect();
    lines.join("\n") + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place() -> Place {
        Place { file_system: "ext4 (root)".to_owned(), ..Place::example("uring", 1) }
    }

    fn recorder(folder: &std::path::Path) -> Recorder {
        let output = Output::create(&folder.join("out")).expect("a new folder");
        let parameters = BTreeMap::from([("size".to_owned(), 10.into())]);
        Recorder::new(output, Terminal::quiet(), place(), parameters)
    }

    #[test]
    fn everything_is_in_files_when_the_cell_is_over() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut recorder = recorder(folder.path());
        recorder.figure("sizes", vec![1, 2], unit::BYTES);
        recorder.vary("size", 20);
        let mut latency = Latency::new();
        latency.record(Duration::from_millis(1));
        recorder.latency("append", &latency);
        recorder.sample("rate", 5.0, unit::RECORDS_PER_SECOND);
        recorder.event_at("roll", Duration::from_secs(1), "segment 2");
        recorder.counter("syncs", 7);
        recorder.note("it differs");
        let (figures, outcome) = recorder.finish();
        outcome.expect("nothing is wrong");
        assert_eq!(figures[0].parameters["size"], 10);
        let p50 = figures.iter().find(|figure| figure.figure == "append_p50").expect("a quantile");
        assert_eq!(p50.parameters["size"], 20);
        assert_eq!(p50.better, figure::Better::None, "one value is too few to judge");
        let names: Vec<_> = std::fs::read_dir(folder.path().join("out/test"))
            .expect("its folder")
            .map(|entry| entry.expect("an entry").file_name().to_string_lossy().into_owned())
            .collect();
        let count = |end: &str| names.iter().filter(|name| name.ends_with(end)).count();
        assert_eq!((count(".hlog"), count(".hgrm"), count(".jsonl")), (1, 1, 2), "{names:?}");
        let series = folder.path().join("out/test/series.jsonl");
        let series = std::fs::read_to_string(series).expect("series");
        let lines: Vec<Line> =
            series.lines().map(|line| serde_json::from_str(line).expect("a line")).collect();
        assert_eq!(lines.len(), 3);
        assert!(matches!(&lines[1], Line::Event { label, .. } if label == "segment 2"));
        assert_eq!(lines[2].place(), Some(&place()));
    }

    #[test]
    fn a_figure_that_is_not_as_expected_fails_the_cell() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut recorder = recorder(folder.path());
        recorder.expect("sizes", vec![1, 2], vec![1, 2], "the rule");
        recorder.expect("bases", vec![0, 9], vec![0, 8], "the rule");
        let (_, outcome) = recorder.finish();
        let text = outcome.expect_err("a mismatch").to_string();
        assert_eq!(text, "wrong: bases is [0,9], not [0,8] (the rule)");
    }

    #[test]
    fn tables_are_aligned() {
        let mut table = Table::new("t", &["file", "bytes"]);
        table.row(vec!["a.log".to_owned(), "7".to_owned()]);
        assert_eq!(aligned(&table), "file   bytes\na.log      7\n");
    }
}
