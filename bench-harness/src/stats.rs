//! Medians, with their ranges and intervals.

use crate::measure::{f64_of, u64_of};

/// Median with the least and the greatest of some values.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Spread {
    /// The smallest value.
    pub min: f64,
    /// The middle value, or the mean of the two middle values if their number is even.
    pub median: f64,
    /// The largest value.
    pub max: f64,
}

/// The median and range of the values, or `None` if there are none.
pub fn spread(values: &[f64]) -> Option<Spread> {
    trimmed(values, 0)
}

/// Returns the median and the range without the lowest and the highest quarter of the values.
pub fn middle_half(values: &[f64]) -> Option<Spread> {
    trimmed(values, values.len() / 4)
}

/// The median with the sign test's interval, which assumes nothing about the distribution.
pub fn median_interval(values: &[f64]) -> Option<Spread> {
    let (cut, _confidence) = interval_of(values.len());
    trimmed(values, cut)
}

/// Returns the number of values that the sign test's interval leaves out at each end, and the
/// interval's confidence. The interval is the narrowest with at least 90 % confidence, or the whole
/// range if there is none.
pub fn interval_of(count: usize) -> (usize, f64) {
    let real = |number: usize| f64_of(u64_of(number));
    // `chance` is the binomial probability that exactly `cut` values lie below the true median, and
    // `outside` is the probability that the interval misses the true median.
    let mut chance = 0.5_f64.powf(real(count));
    let mut cut = 0;
    let mut outside = 2.0 * chance;
    loop {
        chance *= real(count - cut) / real(cut + 1);
        if 0.1 < outside + 2.0 * chance {
            return (cut, 1.0 - outside);
        }
        cut += 1;
        outside += 2.0 * chance;
    }
}

/// Returns the median and the range without the `cut` lowest and the `cut` highest values.
fn trimmed(values: &[f64], cut: usize) -> Option<Spread> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let min = *sorted.get(cut)?;
    let max = *sorted.iter().nth_back(cut)?;
    Some(Spread { min, median: median_of_sorted(&sorted), max })
}

/// The median of sorted values. There must be at least one.
pub fn median_of_sorted(sorted: &[f64]) -> f64 {
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 {
        sorted[middle]
    } else {
        f64::midpoint(sorted[middle - 1], sorted[middle])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_those_of_the_binomial_distribution() {
        for (count, cut, outside) in [(3, 0, 0.25), (5, 0, 0.0625), (8, 1, 18.0 / 256.0)] {
            assert_eq!(interval_of(count), (cut, 1.0 - outside));
        }
        let of = median_interval(&[8.0, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0]);
        assert_eq!(of, Some(Spread { min: 2.0, median: 4.5, max: 7.0 }));
    }

    #[test]
    fn medians_have_their_range() {
        assert_eq!(spread(&[]), None);
        let of = |values: &[f64]| spread(values).map(|found| (found.min, found.median, found.max));
        assert_eq!(of(&[3.0]), Some((3.0, 3.0, 3.0)));
        assert_eq!(of(&[3.0, 1.0]), Some((1.0, 2.0, 3.0)));
        assert_eq!(of(&[9.0, 1.0, 2.0]), Some((1.0, 2.0, 9.0)));
    }
}
