//! One figure of every contender, in all rounds.

use std::collections::BTreeMap;

use serde_json::Value;

use super::ratio::Ratio;
use crate::record::{Better, Figure, Place};
use crate::report::chart::{Bar, Scale, digits};
use crate::report::load::Run;
use crate::report::markdown::plain;
use crate::stats::{Spread, middle_half};

/// An engine as the figures name it, and as the page does.
pub type Contender = (&'static str, &'static str);

pub const URINGLOG: Contender = ("uring", "uringlog");
pub const KAFKA: Contender = (crate::engines::server::KAFKA_NO_SYNC, "default Kafka");
pub const SYNCING_KAFKA: Contender = ("kafka", "Kafka with syncs");
pub const FLOOR: Contender = (crate::engines::server::FLOOR, "the floor");
/// Beside its own variants, uringlog is named by its engine.
pub const RING: Contender = ("uring", "io_uring");
pub const PLAIN: Contender = ("plain-pool", "plain files");
pub const DIRECT: Contender = ("plain-direct", "plain files with direct I/O");

/// Parameters and the values that they must have; null for one that must be absent.
pub type Only = [(String, Value)];

/// The figures of one experiment in one run, durability mode and file system.
pub struct ExperimentFigures<'a> {
    pub run: &'a Run,
    /// Selects the experiment, mode and file system. Its engine and round are ignored.
    pub place: &'a Place,
}

/// A contender's figure by round and turn. A turn is one of the alternating measurements within a
/// round; it is 0 for a figure that has none.
pub struct Rounds {
    pub values: BTreeMap<(u32, u64), f64>,
    /// The median, and the bounds of the middle half of the values.
    pub of: Spread,
}

#[derive(Default)]
pub struct Row<'a> {
    pub what: String,
    figures: Vec<&'a Figure>,
}

impl<'a> ExperimentFigures<'a> {
    /// Selects the first run that has the experiment, and in it the first file system. Device mode
    /// is preferred.
    pub fn of(runs: &'a [Run], experiment: &str) -> Option<ExperimentFigures<'a>> {
        runs.iter().find_map(|run| {
            let places = run.figures.iter().map(|figure| &figure.place);
            let places = places.filter(|place| place.experiment == experiment);
            Some(ExperimentFigures {
                run,
                place: places.min_by_key(|place| place.mode != "device")?,
            })
        })
    }

    pub fn has(&self, place: &Place, parameters: &BTreeMap<String, Value>, only: &Only) -> bool {
        let Place { experiment, mode, file_system, .. } = self.place;
        (experiment, mode, file_system) == (&place.experiment, &place.mode, &place.file_system)
            && only
                .iter()
                .all(|(name, value)| parameters.get(name).unwrap_or(&Value::Null) == value)
    }

    pub fn figures(&self, name: &str, only: &Only) -> Vec<&'a Figure> {
        let all = self.run.figures.iter().filter(|figure| figure.figure == name);
        all.filter(|figure| self.has(&figure.place, &figure.parameters, only)).collect()
    }

    /// In `what`, the word RATE stands for the rate that was offered.
    pub fn row(&self, what: &str, name: &str, only: &Only) -> Row<'a> {
        let row = Row { what: String::new(), figures: self.figures(name, only) };
        let rate = amount(row.parameter("rate").unwrap_or_default(), "bytes/s");
        Row { what: what.replace("RATE", &rate), ..row }
    }
}

pub fn only(parameter: &str, value: impl Into<Value>) -> [(String, Value); 1] {
    [(parameter.to_owned(), value.into())]
}

/// A value with its unit.
pub fn amount(value: f64, unit: &str) -> String {
    match unit {
        "ns" | "bytes/s" => Scale::of_unit(unit).shown(value),
        "s" => Scale::Time.shown(1e9 * value),
        "bytes" => Scale::Throughput.shown(value).replace("/s", ""),
        "ratio" => format!("{:.0} %", 100.0 * value),
        _ => format!("{} {}", digits(value), plain(unit.trim_start_matches("CPU "))),
    }
}

impl Rounds {
    pub fn new(values: BTreeMap<(u32, u64), f64>) -> Option<Rounds> {
        Some(Rounds { of: middle_half(&Vec::from_iter(values.values().copied()))?, values })
    }
}

impl Row<'_> {
    pub fn unit(&self) -> &str {
        self.figures.first().map_or("", |figure| &figure.unit)
    }

    pub fn parameter(&self, name: &str) -> Option<f64> {
        self.figures.first()?.parameters.get(name)?.as_f64()
    }

    /// The value of a figure that is read from the files, and so is the same on every engine.
    pub fn value(&self) -> Option<f64> {
        self.figures.first()?.number()
    }

    /// Whether the figure is a cost or a speed, and not a description of the run.
    pub fn is_judged(&self) -> bool {
        self.figures.iter().any(|figure| matches!(figure.better, Better::Lower | Better::Higher))
    }

    /// Whether the recorder has marked a percentile as having fewer than ten values above it.
    pub fn is_thin(&self, of: Contender) -> bool {
        let is_marked = |figure: &Figure| figure.unit == "ns" && figure.better == Better::None;
        self.of(of).any(|figure| is_marked(figure) && !figure.figure.starts_with("generator"))
    }

    /// A contender's figure, if it may be quoted.
    pub fn get(&self, of: Contender) -> Option<Rounds> {
        let turn =
            |figure: &Figure| figure.parameters.get("turn").and_then(Value::as_u64).unwrap_or(0);
        let values = self
            .of(of)
            .filter_map(|figure| Some(((figure.place.round, turn(figure)), figure.number()?)));
        if self.is_thin(of) { None } else { Rounds::new(values.collect()) }
    }

    pub fn shown(&self, of: Contender) -> Option<String> {
        Some(amount(self.get(of)?.of.median, self.unit()))
    }

    pub fn ratio(&self, one: Contender, other: Contender) -> Option<Ratio> {
        Ratio::paired(&self.get(one)?, &self.get(other)?)
    }

    pub fn bar(&self, of: Contender) -> Option<Bar> {
        let Spread { min: low, median: value, max: high } = self.get(of)?.of;
        let engine = of.0.to_owned();
        let label = of.1.to_owned();
        Some(Bar { group: String::new(), label, engine, low, value, high })
    }

    fn of(&self, of: Contender) -> impl Iterator<Item = &Figure> {
        self.figures.iter().copied().filter(move |figure| figure.place.engine == of.0)
    }
}
