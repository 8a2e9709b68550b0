//! Medians and ranges, and means of ratios.

use crate::measure::{f64_of, u64_of};

/// Median with the least and the greatest of some values.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Spread {
    /// The least.
    pub min: f64,
    /// The one in the middle; the mean of the two in the middle when there is none.
    pub median: f64,
    /// The greatest.
    pub max: f64,
}

/// Of at least one value.
pub fn spread(values: &[f64]) -> Option<Spread> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let (min, max) = (*sorted.first()?, *sorted.last()?);
    Some(Spread { min, median: median_of_sorted(&sorted), max })
}

/// With its standard error; of at least two positive values.
pub fn geometric_mean(ratios: &[f64]) -> Option<(f64, f64)> {
    let count = f64_of(u64_of(ratios.len()));
    let mean = ratios.iter().map(|it| it.ln()).sum::<f64>() / count;
    let squares: f64 = ratios.iter().map(|it| (it.ln() - mean).powi(2)).sum();
    let error = (squares / (count - 1.0) / count).sqrt();
    (1 < ratios.len()).then(|| (mean.exp(), mean.exp() * error))
}

/// Of at least one value.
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
    fn a_ratio_and_its_inverse_cancel() {
        assert_eq!((geometric_mean(&[]), geometric_mean(&[2.0])), (None, None));
        let (mean, error) = geometric_mean(&[0.5, 2.0]).expect("two values");
        assert!((mean - 1.0).abs() < 1e-12 && (error - 2.0_f64.ln()).abs() < 1e-12);
    }

    #[test]
    fn medians_have_their_range() {
        assert_eq!(spread(&[]), None);
        let of = |values: &[f64]| spread(values).map(|it| (it.min, it.median, it.max));
        assert_eq!(of(&[3.0]), Some((3.0, 3.0, 3.0)));
        assert_eq!(of(&[3.0, 1.0]), Some((1.0, 2.0, 3.0)));
        assert_eq!(of(&[9.0, 1.0, 2.0]), Some((1.0, 2.0, 9.0)));
    }
}
