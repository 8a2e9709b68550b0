//! How far the rounds of a figure have moved from one run to the other, and how sure that is.

use crate::record::Figure;
use crate::report::ranks::{PAIRS_MIN, rank_sum, signed_rank};
use crate::stats::{Spread, spread};

/// Fewer rounds on either side can't pass a rank test.
const ROUNDS_MIN: usize = 3;

/// All in natural logarithms of B over A.
pub struct Shift {
    /// Of the pairs; without pairs, of the medians and of the ends of the ranges.
    pub moved: Spread,
    /// The p-values of a fall and of a rise; `None` with too few rounds.
    pub chances: Option<[f64; 2]>,
    /// How far from zero all of `moved` must stay for the rounds' scatter not to explain it.
    pub scatter: f64,
}

impl Shift {
    /// `None` unless all values are positive numbers.
    pub fn of(before: &[&Figure], after: &[&Figure], is_paired: bool) -> Option<Shift> {
        let log = |it: &&Figure| it.number().filter(|it| 0.0 < *it).map(f64::ln);
        let old: Vec<f64> = before.iter().map(log).collect::<Option<_>>()?;
        let new: Vec<f64> = after.iter().map(log).collect::<Option<_>>()?;
        let (old, new) = (by_round(before, &old), by_round(after, &new));
        let pair = |of: &(u32, f64)| Some(new.iter().find(|it| it.0 == of.0)?.1 - of.1);
        let rises: Vec<f64> = old.iter().filter_map(pair).collect();
        if is_paired && PAIRS_MIN <= rises.len() {
            let (moved, falls) = (spread(&rises)?, rises.iter().map(|it| -it).collect::<Vec<_>>());
            let chances = Some([signed_rank(&falls), signed_rank(&rises)]);
            let scatter = ranges(rises.len() - 1) * (moved.max - moved.min);
            return Some(Shift { moved, chances, scatter });
        }
        let [old, new] = [old, new].map(|it| it.iter().map(|it| it.1).collect::<Vec<_>>());
        let (a, b, rounds) = (spread(&old)?, spread(&new)?, old.len().min(new.len()));
        Some(Shift {
            moved: Spread { min: b.min - a.max, median: b.median - a.median, max: b.max - a.min },
            chances: (ROUNDS_MIN <= rounds).then(|| [rank_sum(&new, &old), rank_sum(&old, &new)]),
            scatter: ranges(rounds) * (a.max - a.min).max(b.max - b.min),
        })
    }

    /// By how much all rounds have moved the same way; negative when they haven't.
    pub fn gap(&self) -> f64 {
        self.moved.min.max(-self.moved.max)
    }
}

/// What was recorded several times in a round is one observation.
fn by_round(figures: &[&Figure], values: &[f64]) -> Vec<(u32, f64)> {
    let mut rounds = std::collections::BTreeMap::<u32, Vec<f64>>::new();
    for (figure, value) in figures.iter().zip(values) {
        rounds.entry(figure.place.round).or_default().push(*value);
    }
    rounds.into_iter().filter_map(|(round, all)| Some((round, spread(&all)?.median))).collect()
}

/// The range of few rounds understates their scatter, so it counts several times.
fn ranges(rounds: usize) -> f64 {
    match rounds {
        ..=3 => 4.0,
        4 => 2.0,
        _ => 1.0,
    }
}
