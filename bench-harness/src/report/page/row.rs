//! One figure of every contender, in all rounds.

use std::collections::BTreeMap;

use itertools::{Itertools, MinMaxResult};
use serde_json::Value;

use super::contender::{BEST_PLAIN, Contender, OPPONENT, PLAIN_FILES, Pair};
use super::device_use::DeviceUse;
use super::ratio::{DIFFERENCE_MIN, Ratio};
use crate::machine::FileSystem;
use crate::record::{Better, Figure, Place};
use crate::report::chart::{Scale, digits};
use crate::report::load::Run;
use crate::report::markdown::plain;
use crate::stats::{Spread, middle_half};

/// A turn in which the load generator was busier than this gives no verdict on a throughput or a
/// latency, because the generator and not the server may have set it.
const GENERATOR_BUSY_MAX: f64 = 0.9;

/// Parameters and the values that they must have; null for one that must be absent.
pub type Only = [(String, Value)];

/// The runs that a table takes its figures from.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub runs: &'a [Run],
    /// A file system, or `None` for the first one that an experiment has run on.
    pub file_system: Option<&'a FileSystem>,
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
    /// The kind of work that the figure is of, in plain words.
    pub work: &'static str,
    /// Whether a chart shows the figure.
    pub is_main: bool,
    pub device: DeviceUse,
    figures: Vec<&'a Figure>,
    /// The figures `generator_busy` of the turns that give no verdict.
    busy_turns: Vec<&'a Figure>,
    /// For a p99, the figures of the same latency's p50, which no pause removes.
    medians: Vec<&'a Figure>,
}

impl<'a> Scope<'a> {
    /// Returns a scope for each file system of the runs.
    pub fn disks(self) -> Vec<Scope<'a>> {
        let all = self.runs.iter().flat_map(|run| &run.machine.file_systems);
        let distinct = all.unique_by(|disk| &disk.label);
        distinct.map(|disk| Scope { file_system: Some(disk), ..self }).collect()
    }

    pub fn name(self) -> String {
        self.file_system.map(FileSystem::name).unwrap_or_default()
    }

    /// Adds the disk's name to a text, if the disk is a model or one of several.
    pub fn with_name(self, text: &str) -> String {
        let is_model = self.file_system.is_some_and(|disk| disk.model.is_some());
        if is_model || 1 < self.disks().len() {
            format!("{text} on {}", plain(&self.name()))
        } else {
            text.to_owned()
        }
    }

    /// Selects the first run that has the experiment. Device mode is preferred.
    pub fn experiment(self, name: &str) -> Option<ExperimentFigures<'a>> {
        let is_wanted = |place: &&Place| {
            place.experiment == name
                && self.file_system.is_none_or(|disk| disk.label == place.file_system)
        };
        self.runs.iter().find_map(|run| {
            let places = run.figures.iter().map(|figure| &figure.place).filter(is_wanted);
            let place = places.min_by_key(|place| place.mode != "device")?;
            Some(ExperimentFigures { run, place })
        })
    }
}

impl<'a> ExperimentFigures<'a> {
    pub fn disk(&self) -> Option<&'a FileSystem> {
        self.run.machine.file_systems.iter().find(|disk| disk.label == self.place.file_system)
    }

    /// Returns the scope of this run and disk.
    pub fn scope(&self) -> Scope<'a> {
        Scope { runs: std::slice::from_ref(self.run), file_system: self.disk() }
    }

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

    /// In `label`, RATE stands for the offered rate, and TINY and FLEET for numbers of producers.
    pub fn row(&self, label: &str, name: &str, only: &Only) -> Row<'a> {
        let mut row = Row { figures: self.figures(name, only), ..Row::default() };
        if name == "throughput" || name.ends_with("_p50") || name.ends_with("_p99") {
            row.busy_turns = self.figures("generator_busy", only);
            row.busy_turns.retain(|figure| Some(GENERATOR_BUSY_MAX) < figure.number());
        }
        if let Some(latency) = name.strip_suffix("_p99") {
            row.medians = self.figures(&format!("{latency}_p50"), only);
        }
        let rate = amount(row.parameter("rate").unwrap_or_default(), "bytes/s");
        row.label = label.replace("RATE", &rate);
        for (word, parameter) in [("TINY", "tiny_producers"), ("FLEET", "fleet_producers")] {
            let count = with_commas(row.parameter(parameter).unwrap_or_default());
            row.label = row.label.replace(word, &count);
        }
        row
    }
}

fn round_and_turn(figure: &Figure) -> (u32, u64) {
    (figure.place.round, figure.parameters.get("turn").and_then(Value::as_u64).unwrap_or(0))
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

    /// The value of a figure that is read from the files, and so is the same on every engine.
    pub fn value(&self) -> Option<f64> {
        self.figures.first()?.number()
    }

    /// Whether a contender took part.
    pub fn has(&self, contender: Contender) -> bool {
        self.figures_of(contender).next().is_some()
    }

    /// Whether the row is a throughput that the device's limit sets for all these contenders, so
    /// that it cannot tell them apart.
    pub fn is_set_by_device(&self, contenders: &[Contender]) -> bool {
        let present = contenders.iter().filter_map(|contender| self.recorded_as(*contender));
        let medians = present.filter_map(|contender| Some((contender, self.median(contender)?)));
        let medians = medians.collect_vec();
        let is_at_limit = |(contender, median): &_| self.device.is_reached(*contender, *median);
        // A server that writes each byte twice reaches the limit with half the throughput.
        let are_alike = match medians.iter().map(|(_, median)| *median).minmax() {
            MinMaxResult::MinMax(least, most) => most < DIFFERENCE_MIN * least,
            MinMaxResult::NoElements | MinMaxResult::OneElement(_) => false,
        };
        are_alike && medians.iter().all(is_at_limit)
    }

    /// Counts the configurations of plain files that took part.
    pub fn configuration_count(&self) -> usize {
        PLAIN_FILES.into_iter().filter(|plain| self.has(*plain)).count()
    }

    /// Returns the numbers of kept and of measured rounds, if pauses have cost a tail latency some.
    pub fn kept_rounds(&self, contender: Contender) -> Option<(usize, usize)> {
        let contender = self.recorded_as(contender)?;
        let own = self.medians.iter().filter(|figure| figure.place.engine == contender.engine);
        let (kept, measured) = (self.figures_of(contender).count(), own.count());
        (kept < measured).then_some((kept, measured))
    }

    /// Returns the configuration of plain files that [`OPPONENT`] stands for.
    pub fn opponent(&self) -> Option<Contender> {
        PLAIN_FILES.into_iter().find(|plain| self.has(*plain))
    }

    /// Returns the configuration of plain files that has the best median, if several took part.
    fn best_plain(&self) -> Option<Contender> {
        if self.configuration_count() < 2 {
            return None;
        }
        let sign = if self.better() == Some(Better::Higher) { 1.0 } else { -1.0 };
        let scores =
            PLAIN_FILES.iter().filter_map(|plain| Some((*plain, sign * self.median(*plain)?)));
        let (best, _) = scores.max_by(|(_, one), (_, other)| one.total_cmp(other))?;
        Some(best)
    }

    /// Whether the recorder has marked a percentile as having fewer than ten values above it.
    pub fn is_thin(&self, contender: Contender) -> bool {
        let Some(contender) = self.recorded_as(contender) else { return false };
        self.figures_of(contender).any(|figure| {
            let is_marked = figure.unit == "ns" && figure.better == Better::None;
            is_marked && !figure.figure.starts_with("generator")
        })
    }

    /// Returns a contender's figure, if it may be quoted.
    pub fn get(&self, contender: Contender) -> Option<Rounds> {
        let contender = self.recorded_as(contender)?;
        if self.is_thin(contender) {
            return None;
        }
        let mut values = BTreeMap::new();
        for figure in self.figures_of(contender) {
            if let Some(number) = figure.number() {
                values.insert(round_and_turn(figure), number);
            }
        }
        Rounds::new(values)
    }

    pub fn median(&self, contender: Contender) -> Option<f64> {
        Some(self.get(contender)?.spread.median)
    }

    pub fn shown(&self, contender: Contender) -> Option<String> {
        let contender = self.recorded_as(contender)?;
        let median = self.median(contender)?;
        let excess = if self.device.is_exceeded(contender, median) { "†" } else { "" };
        let pause = if self.is_paused(contender) { "‡" } else { "" };
        let busy = if self.has_busy_generator(contender) { "§" } else { "" };
        Some(amount(median, self.unit()) + excess + pause + busy)
    }

    /// Whether the load generator may have been the limit in any of a contender's turns.
    pub fn has_busy_generator(&self, contender: Contender) -> bool {
        self.busy_turns_of(contender).next().is_some()
    }

    /// Whether a pair has no ratio because the load generator was too busy in most rounds.
    pub fn is_limited_by_generator(&self, pair: Pair) -> bool {
        let Some((one, other)) = self.get(pair.one).zip(self.get(pair.other)) else { return false };
        let common = one.values.keys().filter(|round| other.values.contains_key(round));
        let busy = common.clone().filter(|round| self.is_busy(pair, **round));
        common.count() < 2 * busy.count()
    }

    fn is_busy(&self, pair: Pair, round: (u32, u64)) -> bool {
        self.busy_turns_of(pair.one).chain(self.busy_turns_of(pair.other)).contains(&round)
    }

    fn busy_turns_of(&self, contender: Contender) -> impl Iterator<Item = (u32, u64)> {
        let engine = self.recorded_as(contender).map(|contender| contender.engine);
        let own = self.busy_turns.iter().filter(move |turn| engine == Some(&turn.place.engine));
        own.map(|turn| round_and_turn(turn))
    }

    /// Whether the figure is a throughput, and pauses of the machine have spoiled any of its turns.
    pub fn is_paused(&self, contender: Contender) -> bool {
        let Some(contender) = self.recorded_as(contender) else { return false };
        self.figures_of(contender).any(|figure| figure.is_paused && figure.better == Better::Higher)
    }

    fn recorded_as(&self, contender: Contender) -> Option<Contender> {
        if contender == OPPONENT {
            self.opponent()
        } else if contender == BEST_PLAIN {
            self.best_plain()
        } else {
            Some(contender)
        }
    }

    /// Returns how many times better the pair's first contender is, if the figure is a cost or a
    /// speed and not a description of the run. A round counts if both have it, and the generator
    /// was not too busy in it.
    pub fn ratio(&self, pair: Pair) -> Option<Ratio> {
        if self.is_limited_by_generator(pair) {
            return None;
        }
        let mut one = self.get(pair.one)?.values;
        let mut other = self.get(pair.other)?.values;
        one.retain(|round, _| other.contains_key(round) && !self.is_busy(pair, *round));
        other.retain(|round, _| one.contains_key(round));
        let one = Rounds::new(one)?;
        let other = Rounds::new(other)?;
        if self.better()? == Better::Higher {
            Ratio::paired(&one, &other)
        } else {
            Ratio::paired(&other, &one)
        }
    }

    fn better(&self) -> Option<Better> {
        let mut directions = self.figures.iter().map(|figure| figure.better);
        directions.find(|better| matches!(better, Better::Lower | Better::Higher))
    }

    fn figures_of(&self, contender: Contender) -> impl Iterator<Item = &Figure> {
        self.figures.iter().copied().filter(move |figure| figure.place.engine == contender.engine)
    }
}
