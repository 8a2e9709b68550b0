//! One figure divided by another within each round, and what that allows to be said.

use std::collections::BTreeMap;

use crate::report::chart::factor;
use crate::stats::{Spread, median_interval, spread};

/// With fewer rounds, nothing is called higher, lower or level.
pub const ROUNDS_MIN: usize = 3;
/// A smaller factor is no difference, however sure it is.
const DIFFERENCE_MIN: f64 = 1.1;
/// "Level, within" more than this says nothing.
const PERCENT_MAX: f64 = 100.0;

/// The side of 1 on which a ratio lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Higher,
    Level,
    Lower,
    /// There are too few rounds to tell.
    Open,
}

/// The median of the rounds' ratios, with its interval.
#[derive(Clone, Copy, Debug)]
pub struct Ratio {
    pub of: Spread,
    pub direction: Direction,
}

impl Ratio {
    /// Takes the ratio in each round that both sides have. Returns `None` if there is no such
    /// round, or if the ratios scatter beyond use.
    pub fn paired(one: &BTreeMap<u32, f64>, other: &BTreeMap<u32, f64>) -> Option<Ratio> {
        let ratios = one.iter().filter_map(|(round, it)| Some(it / other.get(round)?));
        let ratios: Vec<f64> = ratios.filter(|it| it.is_normal()).collect();
        let of = median_interval(&ratios)?;
        let direction = match of {
            _ if ratios.len() < ROUNDS_MIN => Direction::Open,
            _ if 1.0 < of.min && DIFFERENCE_MIN <= of.median => Direction::Higher,
            _ if of.max < 1.0 && of.median <= 1.0 / DIFFERENCE_MIN => Direction::Lower,
            _ => Direction::Level,
        };
        let ratio = Ratio { of, direction };
        (direction != Direction::Level || ratio.within() <= PERCENT_MAX).then_some(ratio)
    }

    /// By how many percent either figure may exceed the other: the far end of the interval.
    pub fn within(&self) -> f64 {
        (100.0 * (self.of.max.max(1.0 / self.of.min) - 1.0) - 1e-9).ceil().max(1.0)
    }

    /// For a table.
    pub fn shown(&self) -> String {
        let [median, min, max] = [self.of.median, self.of.min, self.of.max].map(factor);
        match self.direction {
            Direction::Level => format!("level, within {} %", self.within()),
            Direction::Open => format!("{median}×, may be noise"),
            Direction::Higher | Direction::Lower => format!("**{median}×** ({min} to {max})"),
        }
    }

    /// What follows "is" in a sentence.
    pub fn against(&self, other: &str) -> String {
        let median = factor(self.of.median);
        match self.direction {
            Direction::Level => format!("level with {other}, within {} %", self.within()),
            Direction::Open => format!("{median}× {other} (in too few rounds to be sure)"),
            Direction::Higher | Direction::Lower => format!("{median}× {other}"),
        }
    }
}

/// Sums up the loads' ratios, as in "higher in 2 of 7 loads (1.2× to 1.5×) and …".
pub fn tally(ratios: &[Option<Ratio>]) -> Option<String> {
    let kinds = [
        (Direction::Higher, "higher"),
        (Direction::Lower, "lower"),
        (Direction::Level, "level"),
        (Direction::Open, "undecided"),
    ];
    let mut parts = Vec::new();
    for (direction, word) in kinds {
        let all: Vec<Ratio> =
            ratios.iter().flatten().copied().filter(|it| it.direction == direction).collect();
        let Some(mut size) = range(&all) else { continue };
        if direction == Direction::Level {
            size = format!("within {} %", all.iter().map(Ratio::within).fold(0.0, f64::max));
        }
        let loads = if ratios.len() == 1 { "load" } else { "loads" };
        let of = if parts.is_empty() { format!(" of {} {loads}", ratios.len()) } else { "".into() };
        parts.push(format!("{word} in {}{of} ({size})", all.len()));
    }
    let noisy = ratios.iter().filter(|it| it.is_none()).count();
    parts.extend((0 < noisy).then(|| format!("too noisy to tell in {noisy}")));
    listed(parts)
}

/// From the least median to the greatest.
pub fn range(ratios: &[Ratio]) -> Option<String> {
    let of = spread(&Vec::from_iter(ratios.iter().map(|it| it.of.median)))?;
    let [least, most] = [of.min, of.max].map(factor);
    Some(if least == most { format!("{most}×") } else { format!("{least}× to {most}×") })
}

/// "a, b and c".
pub fn listed(mut parts: Vec<String>) -> Option<String> {
    let last = parts.pop()?;
    Some(if parts.is_empty() { last } else { format!("{} and {last}", parts.join(", ")) })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On a machine whose speed doubles from round to round.
    fn ratio(factors: &[f64]) -> Option<Ratio> {
        let speed = |round: u32| f64::from(1 << round);
        let one = (0..).zip(factors).map(|(round, it)| (round, it * speed(round))).collect();
        Ratio::paired(&one, &(0..20).map(|round| (round, speed(round))).collect())
    }

    #[test]
    fn a_ratio_says_no_more_than_its_rounds_allow() {
        let cases: [(&[f64], Option<&str>); 8] = [
            (&[1.3, 1.5, 1.4, 1.2, 9.0], Some("**1.4×** (1.2 to 9)")),
            (&[0.5, 0.6, 0.7], Some("**0.6×** (0.5 to 0.7)")),
            (&[1.3, 1.5, 1.4, 1.2, 0.99], Some("level, within 50 %")),
            (&[1.05, 1.06, 1.07, 1.08, 1.121], Some("level, within 13 %")),
            (&[0.8, 1.0, 1.01], Some("level, within 25 %")),
            (&[3.0, 3.0], Some("3×, may be noise")),
            (&[0.25, 1.0, 3.0], None),
            (&[], None),
        ];
        for (factors, expected) in cases {
            assert_eq!(ratio(factors).map(|it| it.shown()).as_deref(), expected, "{factors:?}");
        }
    }

    #[test]
    fn a_tally_names_every_outcome() {
        let all = [1.5, 0.5, 1.04, 1.2, f64::NAN].map(|it| ratio(&[it; 5]));
        let expected = "higher in 2 of 5 loads (1.2× to 1.5×), lower in 1 (0.5×), level in 1 \
                        (within 4 %) and too noisy to tell in 1";
        assert_eq!((tally(&all).as_deref(), tally(&[])), (Some(expected), None));
    }
}
