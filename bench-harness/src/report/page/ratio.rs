//! One figure divided by another, and what the rounds allow to be said of that.

use super::row::Rounds;
use crate::report::chart::factor;
use crate::stats::{Spread, median_interval};

/// With fewer rounds, nothing is called higher, lower or level.
pub const ROUNDS_MIN: usize = 3;
/// A smaller factor does not count as a difference, however narrow its interval is.
const DIFFERENCE_MIN: f64 = 1.1;
/// A ratio whose interval reaches further than this from it is shown only as a range.
const PERCENT_MAX: f64 = 30.0;

/// The side of 1 on which a ratio lies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Higher,
    Level,
    Lower,
    /// The rounds are too few, or scatter too much, to tell.
    Open,
}

/// The quotient of two medians, which a reader can check, in the interval of the rounds' ratios.
#[derive(Clone, Copy, Debug)]
pub struct Ratio {
    pub of: Spread,
    pub direction: Direction,
    has_few_rounds: bool,
}

impl Ratio {
    /// Returns `None` if the two have no round in common.
    pub fn paired(one: &Rounds, other: &Rounds) -> Option<Ratio> {
        let ratios =
            one.values.iter().filter_map(|(round, value)| Some(value / other.values.get(round)?));
        let ratios = Vec::from_iter(ratios.filter(|ratio| ratio.is_normal()));
        let median = one.of.median / other.of.median;
        let interval = median_interval(&ratios)?;
        let of = Spread { min: interval.min.min(median), median, max: interval.max.max(median) };
        let has_few_rounds = ratios.len() < ROUNDS_MIN;
        let mut ratio = Ratio { of, direction: Direction::Open, has_few_rounds };
        ratio.direction = match of {
            _ if has_few_rounds => Direction::Open,
            _ if 1.0 < of.min && DIFFERENCE_MIN <= median => Direction::Higher,
            _ if of.max < 1.0 && median <= 1.0 / DIFFERENCE_MIN => Direction::Lower,
            _ if ratio.reach(1.0).max(ratio.reach(median)) <= PERCENT_MAX => Direction::Level,
            _ => Direction::Open,
        };
        Some(ratio)
    }

    /// The distance from a value to the far end of the interval, in percent.
    pub fn reach(&self, from: f64) -> f64 {
        (100.0 * ((self.of.max / from).max(from / self.of.min) - 1.0) - 1e-9).ceil().max(1.0)
    }

    /// Whether only the interval may be quoted.
    pub fn is_wide(&self) -> bool {
        let is_open = self.direction == Direction::Open;
        !self.has_few_rounds && (is_open || PERCENT_MAX < self.reach(self.of.median))
    }

    pub fn shown(&self) -> String {
        let [median, min, max] = [self.of.median, self.of.min, self.of.max].map(factor);
        match self.direction {
            _ if self.is_wide() => format!("{min}× to {max}×"),
            Direction::Open => format!("{median}×, may be noise"),
            Direction::Level => format!("{median}× ({min} to {max})"),
            Direction::Higher | Direction::Lower => format!("**{median}×** ({min} to {max})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The machine's speed doubles from round to round.
    fn rounds(factors: &[f64]) -> Rounds {
        let values = (0..).zip(factors).map(|(at, factor)| ((at, 0), factor * f64::from(1 << at)));
        Rounds::new(values.collect()).expect("there are values")
    }

    #[test]
    fn a_ratio_says_no_more_than_its_rounds_allow() {
        let cases: [(&[f64], &str, Direction); 7] = [
            (&[0.5, 0.6, 0.7], "**0.6×** (0.5 to 0.7)", Direction::Lower),
            (&[1.3, 1.5, 1.4, 1.2, 1.82], "**1.4×** (1.2 to 1.8)", Direction::Higher),
            (&[1.3, 1.5, 1.4, 1.2, 1.9], "1.2× to 1.9×", Direction::Higher),
            (&[1.05, 1.06, 1.07, 1.08, 1.12], "1.07× (1.05 to 1.12)", Direction::Level),
            (&[0.8, 1.0, 1.01], "1× (0.8 to 1.01)", Direction::Level),
            (&[0.99, 1.2, 1.4], "0.99× to 1.4×", Direction::Open),
            (&[3.0, 3.0], "3×, may be noise", Direction::Open),
        ];
        for (factors, shown, direction) in cases {
            let ratio = Ratio::paired(&rounds(factors), &rounds(&vec![1.0; factors.len()]));
            assert_eq!(
                ratio.map(|ratio| (ratio.shown(), ratio.direction)),
                Some((shown.into(), direction))
            );
        }
    }
}
