//! Measures the change of a figure between two runs, and its statistical significance.

use std::collections::BTreeMap;

use super::ranks::{PAIRS_MIN, rank_sum, signed_rank};
use crate::record::Figure;
use crate::stats::{Spread, spread};

/// Fewer rounds on either side can't pass a rank test.
const ROUNDS_MIN: usize = 3;

/// The change of a figure from run A to run B. Changes are natural logarithms of B over A.
pub struct Shift {
    /// The change within the pairs. Without pairs, the change of the medians and of the ends of the
    /// ranges.
    pub change: Spread,
    /// The results of the rank tests, or `None` with too few rounds.
    pub p_values: Option<PValues>,
    /// The rounds' scatter may explain the change unless all of `change` is this far from zero.
    pub scatter: f64,
}

/// The p-values of the one-sided tests that a figure has fallen and that it has risen.
#[derive(Clone, Copy)]
pub struct PValues {
    pub fall: f64,
    pub rise: f64,
}

impl Shift {
    /// Compares the rounds of a figure. Returns `None` unless all values are positive numbers.
    pub fn of(before: &[&Figure], after: &[&Figure], is_paired: bool) -> Option<Shift> {
        let old = by_round(before)?;
        let new = by_round(after)?;
        let rises: Vec<f64> =
            old.iter().filter_map(|(round, before)| Some(new.get(round)? - before)).collect();
        if is_paired && PAIRS_MIN <= rises.len() {
            let change = spread(&rises)?;
            let falls = rises.iter().map(|rise| -rise).collect::<Vec<_>>();
            let p_values = Some(PValues { fall: signed_rank(&falls), rise: signed_rank(&rises) });
            let scatter = range_factor(rises.len() - 1) * (change.max - change.min);
            return Some(Shift { change, p_values, scatter });
        }

        let old: Vec<f64> = old.into_values().collect();
        let new: Vec<f64> = new.into_values().collect();
        let a = spread(&old)?;
        let b = spread(&new)?;
        let rounds = old.len().min(new.len());
        let p_values = (ROUNDS_MIN <= rounds)
            .then(|| PValues { fall: rank_sum(&new, &old), rise: rank_sum(&old, &new) });
        Some(Shift {
            change: Spread { min: b.min - a.max, median: b.median - a.median, max: b.max - a.min },
            p_values,
            scatter: range_factor(rounds) * (a.max - a.min).max(b.max - b.min),
        })
    }

    /// Returns the least change of any round, which is negative unless all moved the same
    /// way.
    pub fn gap(&self) -> f64 {
        self.change.min.max(-self.change.max)
    }
}

/// Returns the logarithm of each round's value. Several values in a round count as their median.
fn by_round(figures: &[&Figure]) -> Option<BTreeMap<u32, f64>> {
    let mut rounds = BTreeMap::<u32, Vec<f64>>::new();
    for figure in figures {
        let value = figure.number().filter(|number| 0.0 < *number)?;
        rounds.entry(figure.place.round).or_default().push(value.ln());
    }
    rounds.into_iter().map(|(round, values)| Some((round, spread(&values)?.median))).collect()
}

/// The range of few rounds understates their scatter, so it counts several times.
fn range_factor(rounds: usize) -> f64 {
    match rounds {
        ..=3 => 4.0,
        4 => 2.0,
        _ => 1.0,
    }
}
