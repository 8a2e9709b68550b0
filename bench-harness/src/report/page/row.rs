//! One figure of every contender, in all rounds.

use std::collections::BTreeMap;

use serde_json::Value;

use super::ratio::Ratio;
use super::verdict::Verdict;
use crate::cell::EngineName;
use crate::engines::server;
use crate::record::{Better, Figure, Place};
use crate::report::chart::{Bar, Scale, digits};
use crate::report::load::Run;
use crate::report::markdown::plain;
use crate::stats::{Spread, middle_half};

/// A server or library that the page compares with others.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Contender {
    /// The name in the recorded figures.
    engine: &'static str,
    /// The name on the page.
    pub label: &'static str,
}

pub const URINGLOG: Contender = Contender::new("uring", "uringlog");
pub const URINGLOG_NO_SYNC: Contender =
    Contender::new(server::URING_NO_SYNC, "uringlog without syncs");
pub const SYNCING_KAFKA: Contender = Contender::new("kafka", "Kafka with syncs");
pub const KAFKA_NO_SYNC: Contender = Contender::new(server::KAFKA_NO_SYNC, "Kafka without syncs");
pub const FLOOR: Contender = Contender::new(server::FLOOR, "the floor");
/// Beside its own variants, uringlog is named by its engine.
pub const RING: Contender = URINGLOG.called("io_uring");
/// This contender stands for one of two engines, which [`Row::engine`] chooses.
pub const PLAIN: Contender = Contender::new("plain", "plain files");
pub const DIRECT: Contender = Contender::new("plain-direct", "plain files with direct I/O");

/// Two contenders, of which `one` is judged against `other`.
#[derive(Clone, Copy)]
pub struct Pair {
    pub one: Contender,
    pub other: Contender,
}

/// Parameters and the values that they must have; null for one that must be absent.
pub type Only = [(String, Value)];

/// The runs that a table takes its figures from.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub runs: &'a [Run],
    /// The label of a file system, or `None` for the first one that an experiment has run on.
    pub file_system: Option<&'a str>,
}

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
    pub spread: Spread,
}

/// A line of a table. It is empty if the runs lack its figure.
#[derive(Clone, Default)]
pub struct Row<'a> {
    pub label: String,
    figures: Vec<&'a Figure>,
}

impl Contender {
    pub const fn new(engine: &'static str, label: &'static str) -> Contender {
        Contender { engine, label }
    }

    /// Returns this contender under another name on the page.
    pub const fn called(self, label: &'static str) -> Contender {
        Contender { label, ..self }
    }

    pub const fn against(self, other: Contender) -> Pair {
        Pair { one: self, other }
    }
}

impl<'a> Scope<'a> {
    /// Selects the first run that has the experiment. Device mode is preferred.
    pub fn experiment(self, name: &str) -> Option<ExperimentFigures<'a>> {
        let is_wanted = |place: &&Place| {
            place.experiment == name
                && self.file_system.is_none_or(|label| label == place.file_system)
        };
        self.runs.iter().find_map(|run| {
            let places = run.figures.iter().map(|figure| &figure.place).filter(is_wanted);
            let place = places.min_by_key(|place| place.mode != "device")?;
            Some(ExperimentFigures { run, place })
        })
    }
}

impl<'a> ExperimentFigures<'a> {
    /// Whether something that was recorded at `place` with `parameters` is selected.
    pub fn has(&self, place: &Place, parameters: &BTreeMap<String, Value>, only: &Only) -> bool {
        let is_same_place = place.experiment == self.place.experiment
            && place.mode == self.place.mode
            && place.file_system == self.place.file_system;
        let has_value =
            |(name, value): &(String, Value)| parameters.get(name).unwrap_or(&Value::Null) == value;
        is_same_place && only.iter().all(has_value)
    }

    pub fn figures(&self, name: &str, only: &Only) -> Vec<&'a Figure> {
        let named = self.run.figures.iter().filter(|figure| figure.figure == name);
        named.filter(|figure| self.has(&figure.place, &figure.parameters, only)).collect()
    }

    /// In `label`, the word RATE stands for the rate that was offered.
    pub fn row(&self, label: &str, name: &str, only: &Only) -> Row<'a> {
        let mut row = Row { label: String::new(), figures: self.figures(name, only) };
        let rate = amount(row.parameter("rate").unwrap_or_default(), "bytes/s");
        row.label = label.replace("RATE", &rate);
        row
    }
}

pub fn only(parameter: &str, value: impl Into<Value>) -> [(String, Value); 1] {
    [(parameter.to_owned(), value.into())]
}

/// Formats a value with its unit.
pub fn amount(value: f64, unit: &str) -> String {
    match unit {
        "ns" | "bytes/s" => Scale::of_unit(unit).shown(value),
        "s" => Scale::Time.shown(1e9 * value),
        "bytes" => Scale::Throughput.shown(value).replace("/s", ""),
        "ratio" => format!("{:.0} %", 100.0 * value),
        "records/s" => format!("{}/s", with_commas(three_digits(value))),
        _ => format!("{} {}", digits(value), plain(unit.trim_start_matches("CPU "))),
    }
}

/// Formats a whole number with commas between its thousands.
pub fn with_commas(count: f64) -> String {
    indicatif::HumanFloatCount(count.round()).to_string()
}

/// Rounds a positive value to three significant digits.
fn three_digits(value: f64) -> f64 {
    let step = 10_f64.powf(value.max(1.0).log10().floor() - 2.0);
    (value / step).round() * step
}

impl Rounds {
    pub fn new(values: BTreeMap<(u32, u64), f64>) -> Option<Rounds> {
        let numbers: Vec<f64> = values.values().copied().collect();
        Some(Rounds { spread: middle_half(&numbers)?, values })
    }
}

impl Row<'_> {
    pub fn unit(&self) -> &str {
        self.figures.first().map_or("", |figure| &figure.unit)
    }

    pub fn parameter(&self, name: &str) -> Option<f64> {
        self.figures.first()?.parameters.get(name)?.as_f64()
    }

    /// Whether the figure was recorded with this flag set.
    pub fn has_flag(&self, name: &str) -> bool {
        let value = self.figures.first().and_then(|figure| figure.parameters.get(name));
        value == Some(&Value::Bool(true))
    }

    /// The value of a figure that is read from the files, and so is the same on every engine.
    pub fn value(&self) -> Option<f64> {
        self.figures.first()?.number()
    }

    /// Returns the name under which a contender's figures were recorded. Plain files do best with a
    /// pool of threads under a load, and without one if a single request is in flight.
    pub fn engine(&self, contender: Contender) -> &'static str {
        if contender.engine != PLAIN.engine {
            return contender.engine;
        }
        let mut by_preference =
            [EngineName::PlainFile, EngineName::PlainPool].map(EngineName::name);
        let is_under_load = self.parameter("turn").is_some();
        if is_under_load {
            by_preference.reverse();
        }
        let [preferred, other] = by_preference;
        let has_preferred = self.figures.iter().any(|figure| figure.place.engine == preferred);
        if has_preferred { preferred } else { other }
    }

    /// Whether the recorder has marked a percentile as having fewer than ten values above it.
    pub fn is_thin(&self, contender: Contender) -> bool {
        self.figures_of(contender).any(|figure| {
            let is_marked = figure.unit == "ns" && figure.better == Better::None;
            is_marked && !figure.figure.starts_with("generator")
        })
    }

    /// Returns a contender's figure, if it may be quoted.
    pub fn get(&self, contender: Contender) -> Option<Rounds> {
        if self.is_thin(contender) {
            return None;
        }
        let mut values = BTreeMap::new();
        for figure in self.figures_of(contender) {
            let turn = figure.parameters.get("turn").and_then(Value::as_u64).unwrap_or(0);
            if let Some(number) = figure.number() {
                values.insert((figure.place.round, turn), number);
            }
        }
        Rounds::new(values)
    }

    pub fn median(&self, contender: Contender) -> Option<f64> {
        Some(self.get(contender)?.spread.median)
    }

    pub fn shown(&self, contender: Contender) -> Option<String> {
        Some(amount(self.median(contender)?, self.unit()))
    }

    /// Returns the pair's ratio, if the figure is a cost or a speed and not a description of the
    /// run.
    pub fn ratio(&self, pair: Pair) -> Option<Ratio> {
        self.better()?;
        Ratio::paired(&self.get(pair.one)?, &self.get(pair.other)?)
    }

    /// Returns the verdict on the pair's first contender. A size is neither fast nor slow.
    pub fn verdict(&self, pair: Pair) -> Option<Verdict> {
        if self.unit() == "bytes" {
            return None;
        }
        Some(Verdict::of(self.ratio(pair)?.direction, self.better()?))
    }

    pub fn bar(&self, contender: Contender) -> Option<Bar> {
        let Spread { min: low, median: value, max: high } = self.get(contender)?.spread;
        let engine = self.engine(contender).to_owned();
        let label = contender.label.to_owned();
        Some(Bar { group: String::new(), label, engine, low, value, high })
    }

    fn better(&self) -> Option<Better> {
        let mut directions = self.figures.iter().map(|figure| figure.better);
        directions.find(|better| matches!(better, Better::Lower | Better::Higher))
    }

    fn figures_of(&self, contender: Contender) -> impl Iterator<Item = &Figure> {
        let engine = self.engine(contender);
        self.figures.iter().copied().filter(move |figure| figure.place.engine == engine)
    }
}
