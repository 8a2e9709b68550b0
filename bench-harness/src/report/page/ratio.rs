//! One figure divided by another, and what the rounds allow to be said of that.

use super::row::Rounds;
use crate::report::chart::factor;
use crate::report::intervals::Verdict;
use crate::stats::{Spread, median_interval};

/// With fewer rounds, nothing is called better, worse or level.
pub const ROUNDS_MIN: usize = 3;
/// A smaller factor does not count as a difference, however narrow its interval is.
pub const DIFFERENCE_MIN: f64 = 1.1;
/// A ratio whose interval reaches further than this factor from it is shown only as a range.
const REACH_MAX: f64 = 1.3;

/// The quotient of two medians, which a reader can check, in the interval of the rounds' ratios.
/// A quotient above 1 is the better result.
#[derive(Clone, Copy, Debug)]
pub struct Ratio {
    pub spread: Spread,
    pub verdict: Verdict,
    /// The number of rounds that both have.
    pub rounds: usize,
}

impl Ratio {
    /// Returns `None` if the two have no round in common, or a median is zero.
    pub fn paired(one: &Rounds, other: &Rounds) -> Option<Ratio> {
        let ratios =
            one.values.iter().filter_map(|(round, value)| Some(value / other.values.get(round)?));
        let ratios: Vec<f64> = ratios.filter(|ratio| ratio.is_normal()).collect();
        let median = one.spread.median / other.spread.median;
        if !median.is_normal() {
            return None;
        }
        let interval = median_interval(&ratios)?;
        let min = interval.min.min(median);
        let max = interval.max.max(median);
        let spread = Spread { min, median, max };

        let rounds = ratios.len();
        let is_small = 1.0 / DIFFERENCE_MIN < median && median < DIFFERENCE_MIN;
        let verdict = if rounds < ROUNDS_MIN {
            Verdict::Undecided
        } else if is_small && is_narrow(spread, 1.0) && is_narrow(spread, median) {
            Verdict::Level
        } else if !is_small && 1.0 < min {
            Verdict::Better
        } else if !is_small && max < 1.0 {
            Verdict::Worse
        } else {
            Verdict::Undecided
        };
        Some(Ratio { spread, verdict, rounds })
    }

    /// Formats the ratio. An uncertain one is only a range.
    pub fn shown(&self) -> String {
        let Spread { min, median, max } = self.spread;
        let is_certain = is_narrow(self.spread, median);
        let [min, median, max] = [min, median, max].map(factor);
        match self.verdict {
            Verdict::Undecided if self.rounds < ROUNDS_MIN => format!("{median}×, may be noise"),
            Verdict::Level => format!("{median}× ({min} to {max})"),
            Verdict::Better | Verdict::Worse if is_certain => {
                format!("**{median}×** ({min} to {max})")
            }
            Verdict::Better | Verdict::Worse | Verdict::Undecided => format!("{min}× to {max}×"),
        }
    }
}

/// Whether both ends of an interval lie within [`REACH_MAX`] of a value.
fn is_narrow(interval: Spread, around: f64) -> bool {
    // The margin absorbs the rounding of a quotient that is exactly at the limit.
    let reach = (interval.max / around).max(around / interval.min);
    reach <= REACH_MAX + 1e-9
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
        let cases: [(&[f64], &str, Verdict); 8] = [
            (&[0.5, 0.6, 0.7], "**0.6×** (0.5 to 0.7)", Verdict::Worse),
            (&[1.3, 1.5, 1.4, 1.2, 1.82], "**1.4×** (1.2 to 1.8)", Verdict::Better),
            (&[1.3, 1.5, 1.4, 1.2, 1.9], "1.2× to 1.9×", Verdict::Better),
            (&[1.05, 1.06, 1.07, 1.08, 1.12], "1.07× (1.05 to 1.12)", Verdict::Level),
            (&[0.8, 1.0, 1.01], "1× (0.8 to 1.01)", Verdict::Level),
            (&[0.99, 1.2, 1.4], "0.99× to 1.4×", Verdict::Undecided),
            (&[0.99, 1.2, 1.25], "0.99× to 1.2×", Verdict::Undecided),
            (&[3.0, 3.0], "3×, may be noise", Verdict::Undecided),
        ];
        for (factors, shown, verdict) in cases {
            let ratio = Ratio::paired(&rounds(factors), &rounds(&vec![1.0; factors.len()]));
            assert_eq!(
                ratio.map(|ratio| (ratio.shown(), ratio.verdict)),
                Some((shown.into(), verdict))
            );
        }
    }
}
