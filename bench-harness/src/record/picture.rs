//! The pictures that experiments declare and the report draws.

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A picture. One is drawn for each mode and file system; engines are overlaid or stand side by
/// side.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Picture {
    /// The name of the picture's file, unique in the experiment: lower case, with hyphens.
    pub name: String,
    /// The title above the picture.
    pub title: String,
    /// A sentence or two on what the picture should show.
    pub see: String,
    /// The data and the kind of chart.
    pub draw: Kind,
    /// Pairs of a parameter and a value. Data with another value is left out.
    #[serde(default)]
    pub only: Vec<(String, Value)>,
    /// The marked values on the x axis of a [`Kind::Scaling`], each with its label.
    #[serde(default)]
    pub marks: Vec<(f64, String)>,
}

impl Picture {
    /// Declares a picture of all data that `draw` names.
    pub fn new(name: &str, title: &str, see: &str, draw: Kind) -> Picture {
        let name = name.to_owned();
        let title = title.to_owned();
        let see = see.to_owned();
        Picture { name, title, see, draw, only: Vec::new(), marks: Vec::new() }
    }

    /// Leaves out what was recorded with another value of the parameter.
    #[must_use]
    pub fn only(mut self, parameter: &str, value: impl Into<Value>) -> Picture {
        self.only.push((parameter.to_owned(), value.into()));
        self
    }

    /// Marks a place on the x axis of a [`Kind::Scaling`]: a default, a limit.
    #[must_use]
    pub fn mark(mut self, x: f64, label: &str) -> Picture {
        self.marks.push((x, label.to_owned()));
        self
    }
}

/// A kind of chart, with the names under which its data was recorded.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Kind {
    /// Latency by percentile, on the axis 1/(1-q): a line for each engine and latency, all rounds
    /// together.
    Percentiles { latencies: Vec<String> },
    /// Series over time, with events marked: a panel for each engine, of the first round.
    Timeline { series: Vec<String>, events: Vec<String> },
    /// How often which latency occurred when: a panel for each engine, of the first round.
    HeatMap { latency: String },
    /// Figures against a parameter, both axes logarithmic: a line for each engine and figure,
    /// median and range over the rounds.
    Scaling { figures: Vec<String>, against: String },
    /// Bars of figures, median with the range over the rounds; with `by`, a group of bars for each
    /// value of that parameter.
    Bars { figures: Vec<String>, by: Option<String> },
}

impl Kind {
    /// A [`Kind::Percentiles`].
    pub fn percentiles(latencies: &[&str]) -> Kind {
        Kind::Percentiles { latencies: names(latencies) }
    }

    /// A [`Kind::Timeline`].
    pub fn timeline(series: &[&str], events: &[&str]) -> Kind {
        Kind::Timeline { series: names(series), events: names(events) }
    }

    /// A [`Kind::Scaling`].
    pub fn scaling(figures: &[&str], against: &str) -> Kind {
        Kind::Scaling { figures: names(figures), against: against.to_owned() }
    }

    /// A [`Kind::Bars`] with a group for each value of a parameter.
    pub fn bars(figures: &[&str], by: &str) -> Kind {
        Kind::Bars { figures: names(figures), by: Some(by.to_owned()) }
    }
}

/// Names for a [`Kind`].
pub fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}
