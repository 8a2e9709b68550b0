//! Relates a cell's figures to the [pauses](crate::pauses) of their turns. A figure that belongs to
//! no turn has the whole cell as its turn.
//!
//! | figure | holds |
//! |---|---|
//! | `paused_stolen`, `paused_throttled`, `paused_gaps` | the three counts |
//! | `paused_share` | the greatest of them, as a share of the turn |
//!
//! If a turn has measured only one latency, the latency's name precedes these names.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Better, Figure, Place, Unit, unit};
use crate::pauses::Pauses;

pub const PAUSED_SHARE: &str = "paused_share";
pub const PAUSED_STOLEN: &str = "paused_stolen";
pub const PAUSED_THROTTLED: &str = "paused_throttled";
pub const PAUSED_GAPS: &str = "paused_gaps";

/// A time in which one contender was measured.
pub struct Turn {
    pub place: Place,
    pub parameters: BTreeMap<String, Value>,
    /// The only latency that the turn has measured. Otherwise all figures of the parameters count.
    pub latency: Option<String>,
    pub pauses: Pauses,
}

/// Removes the tail latencies of spoiled turns, marks their other measurements, and adds the
/// figures of the pauses.
pub fn judge(figures: &mut Vec<Figure>, mut turns: Vec<Turn>, of_cell: Pauses) {
    let mut whole_cell = None;
    for figure in figures.iter_mut().filter(|figure| is_measured(figure)) {
        let own = turns.iter().filter(|turn| turn.has(figure));
        if let Some(is_spoiled) = own.map(|turn| turn.pauses.is_spoiled()).max() {
            figure.is_paused = is_spoiled;
            continue;
        }
        figure.is_paused = of_cell.is_spoiled();
        whole_cell.get_or_insert_with(|| Turn {
            place: figure.place.clone(),
            parameters: figure.parameters.clone(),
            latency: None,
            pauses: of_cell,
        });
    }
    figures.retain(|figure| !(figure.is_paused && is_tail_latency(figure)));
    turns.extend(whole_cell);
    figures.extend(turns.iter().flat_map(Turn::figures));
}

fn is_measured(figure: &Figure) -> bool {
    matches!(figure.better, Better::Lower | Better::Higher)
        || figure.unit == unit::NS.name
        || is_tail_latency(figure)
}

fn is_tail_latency(figure: &Figure) -> bool {
    let name = &figure.figure;
    let is_extreme = name.ends_with("_max") || name.starts_with("longest");
    let is_tail = name.contains("p9") || (is_extreme && figure.unit == unit::NS.name);
    // A list is a course over time, in which a pause shows as what it is.
    is_tail && figure.number().is_some()
}

impl Turn {
    /// A figure that lacks one of the turn's parameters sums up several turns.
    fn has(&self, figure: &Figure) -> bool {
        let agrees = |(name, value)| self.parameters.get(name) == Some(value);
        let latency_of_figure = figure.figure.rsplit_once('_').map(|(latency, _quantile)| latency);
        let is_covered = self.latency.is_none() || self.latency.as_deref() == latency_of_figure;
        is_covered
            && self.place.engine == figure.place.engine
            && figure.parameters.iter().all(agrees)
    }

    fn figures(&self) -> [Figure; 4] {
        let prefix = self.latency.as_ref().map(|name| format!("{name}_")).unwrap_or_default();
        let figure = |name: &str, value: f64, unit: Unit| Figure {
            place: self.place.clone(),
            parameters: self.parameters.clone(),
            figure: format!("{prefix}{name}"),
            value: value.into(),
            unit: unit.name.to_owned(),
            better: Better::None,
            is_paused: self.pauses.is_spoiled(),
        };
        [
            figure(PAUSED_SHARE, self.pauses.share(), unit::RATIO),
            figure(PAUSED_STOLEN, self.pauses.stolen.as_secs_f64(), unit::SECONDS),
            figure(PAUSED_THROTTLED, self.pauses.throttled.as_secs_f64(), unit::SECONDS),
            figure(PAUSED_GAPS, self.pauses.gaps.as_secs_f64(), unit::SECONDS),
        ]
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn turn(number: u64, lost_ms: u64) -> Turn {
        let gaps = Duration::from_millis(lost_ms);
        Turn {
            place: Place::example("uring", 0),
            parameters: BTreeMap::from([("turn".to_owned(), number.into())]),
            latency: None,
            pauses: Pauses { period: Duration::from_secs(1), gaps, ..Pauses::default() },
        }
    }

    #[test]
    fn only_a_turn_that_lost_over_two_per_cent_loses_its_tail() {
        let mut figures = Vec::new();
        for (number, name) in itertools::iproduct!(0..3, ["fetch_p50", "fetch_p99"]) {
            let [template, ..] = turn(number, 0).figures();
            figures.push(Figure { figure: name.to_owned(), unit: "ns".to_owned(), ..template });
        }
        judge(&mut figures, vec![turn(0, 19), turn(1, 21)], turn(2, 500).pauses);
        let marks = |name: &str| {
            let named = figures.iter().filter(|figure| figure.figure == name);
            Vec::from_iter(named.map(|figure| figure.is_paused))
        };
        assert_eq!(marks("fetch_p99"), [false]);
        assert_eq!(marks("fetch_p50"), [false, true, true]);
        assert_eq!(marks(PAUSED_SHARE), [false, true, true]);
    }

    #[test]
    fn a_latency_with_a_turn_of_its_own_is_judged_by_that_turn_alone() {
        for (own_ms, cell_ms, kept) in [(30, 0, "read_cold_p99"), (0, 30, "read_p99")] {
            let [template, ..] = turn(0, 0).figures();
            let named = |name: &str| Figure { figure: name.to_owned(), ..template.clone() };
            let mut figures = vec![named("read_p99"), named("read_cold_p99")];
            let own = Turn { latency: Some("read".to_owned()), ..turn(0, own_ms) };
            judge(&mut figures, vec![own], turn(0, cell_ms).pauses);
            let names = Vec::from_iter(figures.iter().map(|figure| figure.figure.as_str()));
            assert_eq!(names[..2], [kept, "read_paused_share"]);
        }
    }
}
