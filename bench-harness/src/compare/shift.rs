//! How far the rounds of a figure have moved from one run to the other, and how sure that is.

use std::collections::BTreeMap;

use super::ranks::{PAIRS_MIN, rank_sum, signed_rank};
use crate::record::Figure;
use crate::stats::{Spread, spread};

/// Fewer rounds on either side can't pass a rank test.
const ROUNDS_MIN: usize = 3;

/// All in natural logarithms of B over A.
pub struct Shift {
    /// The change within the pairs. Without pairs, the change of the medians and of the ends of the
    /// ranges.
    pub moved: Spread,
    /// The p-values of a fall and of a rise; `None` with too few rounds.
    pub chances: Option<[f64; 2]>,
    /// How far from zero all of `moved` must stay for the rounds' scatter not to explain it.
    pub scatter: f64,
}

impl Shift {
    /// `None` unless all values are positive numbers.
    pub fn of(before: &[&Figure], after: &[&Figure], is_paired: bool) -> Option<Shift> {
        let old = by_round(before)?;
        let new = by_round(after)?;
        let rises: Vec<f64> =
            old.iter().filter_map(|(at, before)| Some(new.get(at)? - before)).collect();
        if is_paired && PAIRS_MIN <= rises.len() {
            let moved = spread(&rises)?;
            let falls = rises.iter().map(|rise| -rise).collect::<Vec<_>>();
            let chances = Some([signed_rank(&falls), signed_rank(&rises)]);
            let scatter = ranges(rises.len() - 1) * (moved.max - moved.min);
            return Some(Shift { moved, chances, scatter });
        }
        let [old, new] = [old, new].map(|rounds| Vec::from_iter(rounds.into_values()));
        let a = spread(&old)?;
        let b = spread(&new)?;
        let rounds = old.len().min(new.len());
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

/// The logarithm of each round. What was recorded several times in a round is one observation.
fn by_round(figures: &[&Figure]) -> Option<BTreeMap<u32, f64>> {
    let mut rounds = BTreeMap::<u32, Vec<f64>>::new();
    for figure in figures {
        let value = figure.number().filter(|number| 0.0 < *number)?;
        rounds.entry(figure.place.round).or_default().push(value.ln());
    }
    rounds.into_iter().map(|(round, all)| Some((round, spread(&all)?.median))).collect()
}

/// The range of few rounds understates their scatter, so it counts several times.
fn ranges(rounds: usize) -> f64 {
    match rounds {
        ..=3 => 4.0,
        4 => 2.0,
        _ => 1.0,
    }
}
