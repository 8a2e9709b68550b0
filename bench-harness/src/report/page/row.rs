//! One figure for every contender, without what is not to be quoted; and tables of such rows.

use std::collections::BTreeMap;

use serde_json::Value;

use super::ratio::{Direction, Ratio};
use crate::record::{Better, Figure, Place};
use crate::report::chart::{Scale, digits};
use crate::report::load::Run;
use crate::report::markdown::{plain, table};
use crate::stats::{Spread, middle_half, spread};

/// A column of the page.
pub struct Contender {
    pub name: &'static str,
    /// The engines that may stand for it. The first one gives it its colour.
    pub engines: &'static [&'static str],
}

pub const CONTENDERS: [Contender; 4] = [
    Contender { name: "io_uring", engines: &["uring"] },
    Contender {
        name: "plain files",
        engines: &["plain-file", "plain-pool", "plain-no-write-cache"],
    },
    Contender { name: "plain files with direct I/O", engines: &["plain-direct"] },
    Contender { name: "Kafka", engines: &["kafka"] },
];
pub const RING: usize = 0;
pub const PLAIN: usize = 1;
pub const DIRECT: usize = 2;
pub const KAFKA: usize = 3;

/// A median is of no use if the middle half of the rounds spans a greater factor.
const SCATTER_MAX: f64 = 3.0;

/// Parameters and the values that they must have; null for one that must be absent.
pub type Only = [(String, Value)];

/// The figures of one experiment in one run, durability mode and file system.
pub struct Source<'a> {
    pub run: &'a Run,
    /// Its engine and round mean nothing.
    pub place: &'a Place,
}

/// A contender's figure in each round.
pub struct Rounds {
    pub engine: &'static str,
    pub values: BTreeMap<u32, f64>,
    pub of: Spread,
    /// Why it is not to be quoted.
    pub doubt: Option<&'static str>,
}

/// A figure of each of [`CONTENDERS`].
pub struct Row {
    pub what: String,
    pub unit: String,
    pub cells: [Option<Rounds>; 4],
}

impl<'a> Source<'a> {
    /// From the first run that has the experiment: its first file system, in device mode if it can.
    pub fn of(runs: &'a [Run], experiment: &str) -> Option<Source<'a>> {
        runs.iter().find_map(|run| {
            let places = run.figures.iter().map(|it| &it.place);
            let places = places.filter(|it| it.experiment == experiment);
            Some(Source { run, place: places.min_by_key(|it| it.tier != "device")? })
        })
    }

    pub fn has(&self, place: &Place, parameters: &BTreeMap<String, Value>, only: &Only) -> bool {
        let Place { experiment, tier, file_system, .. } = self.place;
        (experiment, tier, file_system) == (&place.experiment, &place.tier, &place.file_system)
            && only.iter().all(|(name, it)| parameters.get(name).unwrap_or(&Value::Null) == it)
    }

    pub fn figures(&self, name: &str, only: &Only) -> Vec<&'a Figure> {
        let all = self.run.figures.iter().filter(|it| it.figure == name);
        all.filter(|it| self.has(&it.place, &it.parameters, only)).collect()
    }

    /// Builds a figure's row. If several engines may stand for a contender, the best median counts.
    pub fn row(&self, what: &str, name: &str, only: &Only) -> Row {
        let figures = self.figures(name, only);
        let unit = figures.first().map_or_else(String::new, |it| it.unit.clone());
        let sign = if is_rate(&unit) { 1.0 } else { -1.0 };
        let cells = CONTENDERS.map(|contender| {
            let all = contender.engines.iter().filter_map(|it| rounds(&figures, it));
            all.max_by(|one, other| (sign * one.of.median).total_cmp(&(sign * other.of.median)))
        });
        Row { what: what.to_owned(), unit, cells }
    }

    /// With the same engines as another row, so that a contender is one configuration in both.
    pub fn row_like(&self, other: &Row, what: &str, name: &str, only: &Only) -> Row {
        let (figures, mut row) = (self.figures(name, only), self.row(what, name, only));
        for (cell, like) in row.cells.iter_mut().zip(&other.cells) {
            if let Some(like) = like {
                *cell = rounds(&figures, like.engine);
            }
        }
        row
    }
}

/// Collects one engine's values from the figures.
pub fn rounds(figures: &[&Figure], engine: &'static str) -> Option<Rounds> {
    let own = || figures.iter().filter(|it| it.place.engine == engine);
    let values: BTreeMap<u32, f64> =
        own().filter_map(|it| Some((it.place.round, it.number()?))).collect();
    let list: Vec<f64> = values.values().copied().collect();
    // The recorder marks a quantile that has fewer than ten values above it.
    let is_thin = own().any(|it| it.unit == "ns" && it.better == Better::None);
    let doubt = is_thin.then_some("Too few samples for the percentile");
    Some(Rounds { engine, values, of: spread(&list)?, doubt })
}

/// The middle half, if that is all that can be said.
fn scatter(values: &[f64]) -> Option<Spread> {
    middle_half(values).filter(|it| SCATTER_MAX * it.min < it.max)
}

fn is_rate(unit: &str) -> bool {
    unit.ends_with("/s")
}

/// A value with its unit.
pub fn amount(value: f64, unit: &str) -> String {
    match unit {
        "ns" | "bytes/s" => Scale::of_unit(unit).shown(value),
        "s" => Scale::Time.shown(1e9 * value),
        "bytes" => Scale::Throughput.shown(value).replace("/s", ""),
        "ratio" | "count" => digits(value),
        _ => format!("{} {}", digits(value), plain(unit.trim_start_matches("CPU "))),
    }
}

impl Row {
    /// A contender's figure, if it may be quoted.
    pub fn get(&self, at: usize) -> Option<&Rounds> {
        self.cells[at].as_ref().filter(|it| it.doubt.is_none())
    }

    pub fn shown(&self, at: usize) -> Option<String> {
        let (rounds, shown) = (self.get(at)?, |it| amount(it, &self.unit));
        Some(match scatter(&Vec::from_iter(rounds.values.values().copied())) {
            Some(of) => format!("{} to {}", shown(of.min), shown(of.max)),
            None => shown(rounds.of.median),
        })
    }

    pub fn ratio(&self, one: usize, other: usize) -> Option<Ratio> {
        Ratio::paired(&self.get(one)?.values, &self.get(other)?.values)
    }

    /// Whether the rounds show the one contender to be worse than the other.
    pub fn loses(&self, one: usize, other: usize) -> bool {
        let worse = if is_rate(&self.unit) { Direction::Lower } else { Direction::Higher };
        self.ratio(one, other).is_some_and(|it| it.direction == worse)
    }

    /// What was measured and is not shown: why, and of whom.
    pub fn left_out(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let cells = self.cells.iter().zip(CONTENDERS);
        cells.filter_map(|(cell, contender)| Some((cell.as_ref()?.doubt?, contender.name)))
    }
}

/// The contenders' medians, each rival's followed by io_uring's ratio to it.
pub fn compared(head: &str, rows: &[Row]) -> String {
    let mut heads = vec![head, CONTENDERS[RING].name];
    heads.extend(CONTENDERS[PLAIN..].iter().flat_map(|it| [it.name, "io_uring ÷ that"]));
    let cells = |row: &Row| {
        let ratio = |at: usize| {
            row.get(RING).and(row.get(at))?;
            Some(row.ratio(RING, at).map_or("too noisy".to_owned(), |it| it.shown()))
        };
        let rivals = (PLAIN..=KAFKA).map(|at| [row.shown(at), ratio(at)]);
        let cells = [Some(row.what.clone()), row.shown(RING)].into_iter().chain(rivals.flatten());
        cells.map(Option::unwrap_or_default).collect()
    };
    table(&heads, rows.iter().map(cells).collect())
}
