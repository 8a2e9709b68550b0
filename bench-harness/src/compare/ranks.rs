//! One-sided rank tests. Each returns a p-value: the probability that chance alone puts the values
//! this high. A round that another process has disturbed counts as one rank, however far off it is.

use crate::measure::{f64_of, u64_of};

/// The significance level. It is slightly above 5 %, because the best p-value of three rounds
/// against three is exactly 1/20.
pub const LEVEL: f64 = 0.05 + 1e-12;
/// Fewer pairs can't reach [`LEVEL`].
pub const PAIRS_MIN: usize = 5;
/// With more values the distribution of a rank sum is as good as normal, and slow to count.
const EXACT_MAX: usize = 40;

/// Wilcoxon's signed-rank test that the differences of pairs lie above zero.
pub fn signed_rank(differences: &[f64]) -> f64 {
    let differences: Vec<f64> =
        differences.iter().copied().filter(|difference| *difference != 0.0).collect();
    let magnitudes: Vec<f64> = differences.iter().map(|difference| difference.abs()).collect();
    let ranks = doubled_ranks(&magnitudes);
    let total: usize = ranks.iter().sum();
    let mut positive_sum = 0;
    for (rank, difference) in ranks.iter().zip(&differences) {
        if 0.0 < *difference {
            positive_sum += rank;
        }
    }

    if EXACT_MAX < ranks.len() {
        let variance = real(ranks.iter().map(|rank| rank * rank).sum()) / 4.0;
        return normal_tail((real(positive_sum) - 1.0 - real(total) / 2.0) / variance.sqrt());
    }

    // `ways[sum]` counts the subsets of the ranks that add up to `sum`.
    let mut ways = vec![0.0; total + 1];
    ways[0] = 1.0;
    for rank in ranks {
        for sum in (rank..=total).rev() {
            ways[sum] += ways[sum - rank];
        }
    }
    tail(&ways, positive_sum)
}

/// The Mann-Whitney test that `high` lies above `low`, for rounds that are no pairs.
pub fn rank_sum(low: &[f64], high: &[f64]) -> f64 {
    let ranks = doubled_ranks(&[high, low].concat());
    let high_sum: usize = ranks[..high.len()].iter().sum();
    let total: usize = ranks.iter().sum();
    if EXACT_MAX < ranks.len() {
        let mean = real(high.len() * (ranks.len() + 1));
        let variance = mean * real(low.len()) / 3.0;
        return normal_tail((real(high_sum) - 1.0 - mean) / variance.sqrt());
    }

    // `ways[taken][sum]` counts the subsets of `taken` ranks that add up to `sum`.
    let mut ways = vec![vec![0.0; total + 1]; high.len() + 1];
    ways[0][0] = 1.0;
    for rank in ranks {
        for taken in (0..high.len()).rev() {
            for sum in rank..=total {
                ways[taken + 1][sum] += ways[taken][sum - rank];
            }
        }
    }
    tail(&ways[high.len()], high_sum)
}

/// Returns the largest p-value that is still significant after the Benjamini-Hochberg correction
/// for the number of tests, or zero if none is.
pub fn cutoff(mut p_values: Vec<f64>) -> f64 {
    p_values.sort_by(f64::total_cmp);
    for (index, &p_value) in p_values.iter().enumerate().rev() {
        if p_value <= LEVEL * real(index + 1) / real(p_values.len()) {
            return p_value;
        }
    }
    0.0
}

/// Returns twice the rank of each value, so that the mean rank of equal values is an integer.
fn doubled_ranks(values: &[f64]) -> Vec<usize> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = |value: &f64| {
        let first_rank = sorted.partition_point(|other| other < value) + 1;
        let last_rank = sorted.partition_point(|other| other <= value);
        first_rank + last_rank
    };
    values.iter().map(rank).collect()
}

fn tail(ways: &[f64], from: usize) -> f64 {
    ways[from..].iter().sum::<f64>() / ways.iter().sum::<f64>()
}

/// Returns the probability that a standard normal variable exceeds `z`. It uses the approximation
/// of Börjesson and Sundberg, which stays precise far out in the tail.
fn normal_tail(z: f64) -> f64 {
    let density = (-z * z / 2.0).exp() / std::f64::consts::TAU.sqrt();
    let beyond = density / (0.661 * z.abs() + 0.339 * (z * z + 5.51).sqrt());
    if z < 0.0 { 1.0 - beyond } else { beyond }
}

fn real(count: usize) -> f64 {
    f64_of(u64_of(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chances_are_those_of_counting_all_orders() {
        assert_eq!(signed_rank(&[1.0, 2.0, 3.0, 4.0, 5.0]), 1.0 / 32.0);
        assert_eq!(signed_rank(&[1.0, -2.0, 3.0, 4.0, 500.0, 0.0]), 3.0 / 32.0);
        assert_eq!(signed_rank(&[1.0, -1.0, 1.0]), 0.5);
        assert_eq!(signed_rank(&[0.0]), 1.0);
        assert_eq!(rank_sum(&[1.0, 2.0, 3.0], &[4.0, 5.0, 6.0]), 0.05);
        assert_eq!(rank_sum(&[1.0, 2.0, 4.0, 0.0], &[3.0, 5.0]), 2.0 / 15.0);
        assert_eq!(rank_sum(&[1.0; 3], &[1.0; 3]), 1.0);
    }

    #[test]
    fn the_approximation_goes_on_where_counting_ends() {
        let from =
            |first: f64, count| (0..count).map(|step| first + real(step)).collect::<Vec<_>>();
        let paired = signed_rank(&from(-16.25, 41)) / signed_rank(&from(-15.75, 40));
        let apart = rank_sum(&from(-0.5, 21), &from(3.75, 20));
        let apart = apart / rank_sum(&from(0.0, 20), &from(3.75, 20));
        assert!((0.6..1.4).contains(&paired) && (0.6..1.4).contains(&apart), "{paired} {apart}");
        assert!((normal_tail(1.96) - 0.025).abs() < 1e-4);
    }

    #[test]
    fn one_lucky_figure_among_many_is_no_finding() {
        assert_eq!(cutoff(vec![0.03, 0.5, 0.9]), 0.0);
        assert_eq!(cutoff(vec![0.03, 0.9, 0.02]), 0.03);
    }
}
