//! Lines of `record.jsonl` and `series.jsonl`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::picture::Picture;

/// The cell that something was recorded in.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Place {
    /// Name of the experiment.
    pub experiment: String,
    /// Name of the engine, or "none".
    pub engine: String,
    /// Name of the mode, or "none".
    #[serde(rename = "tier")]
    pub mode: String,
    /// Label of the file system.
    pub file_system: String,
    /// The number of the round, counted from 0.
    pub round: u32,
}

impl Place {
    /// Whether a record with this place belongs to `cell`. An experiment that compares variants
    /// records each under its own engine name, which begins with the name of the cell's engine, if
    /// the cell has one.
    pub fn is_of(&self, cell: &Place) -> bool {
        let is_here = Place { engine: cell.engine.clone(), ..self.clone() } == *cell;
        is_here && (cell.engine == "none" || self.engine.starts_with(&cell.engine))
    }

    /// Formats the place for messages.
    pub fn shown(&self) -> String {
        let Place { experiment, engine, mode, file_system, round } = self;
        format!("{experiment}, {engine}, {mode}, {file_system}, round {round}")
    }

    /// Some cell, for tests.
    #[cfg(test)]
    pub fn example(engine: &str, round: u32) -> Place {
        Place {
            experiment: "test".to_owned(),
            engine: engine.to_owned(),
            mode: "device".to_owned(),
            file_system: "ext4".to_owned(),
            round,
        }
    }
}

/// One line.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Line {
    /// A figure that must have a certain value.
    Check {
        #[serde(flatten)]
        place: Place,
        parameters: BTreeMap<String, Value>,
        figure: String,
        expected: Value,
        measured: Value,
        source: String,
    },
    /// A table as it is shown.
    Table {
        #[serde(flatten)]
        place: Place,
        title: String,
        columns: Vec<String>,
        rows: Vec<Vec<String>>,
    },
    /// An explanation of an unexpected result.
    Note {
        #[serde(flatten)]
        place: Place,
        text: String,
    },
    /// A picture for the report to draw.
    Picture { experiment: String, picture: Picture },
    /// Histograms in a file of the same folder.
    Latency {
        #[serde(flatten)]
        place: Place,
        parameters: BTreeMap<String, Value>,
        latency: String,
        count: u64,
        file: String,
    },
    /// One value of a series, at a time since the cell began.
    Sample {
        #[serde(flatten)]
        place: Place,
        parameters: BTreeMap<String, Value>,
        series: String,
        unit: String,
        seconds: f64,
        value: f64,
    },
    /// An event, at a time since the cell began.
    Event {
        #[serde(flatten)]
        place: Place,
        parameters: BTreeMap<String, Value>,
        event: String,
        seconds: f64,
        label: String,
    },
    /// A reading of a counter.
    Counter {
        #[serde(flatten)]
        place: Place,
        parameters: BTreeMap<String, Value>,
        counter: String,
        seconds: f64,
        value: u64,
    },
}

impl Line {
    /// The cell that recorded the line. A picture has none, since it is declared for all cells.
    pub fn place(&self) -> Option<&Place> {
        match self {
            Line::Check { place, .. }
            | Line::Table { place, .. }
            | Line::Note { place, .. }
            | Line::Latency { place, .. }
            | Line::Sample { place, .. }
            | Line::Event { place, .. }
            | Line::Counter { place, .. } => Some(place),
            Line::Picture { .. } => None,
        }
    }
}
