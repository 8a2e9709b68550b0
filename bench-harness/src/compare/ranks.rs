//! Rank tests, one-sided: how often chance alone would put values this far up. A round that a
//! neighbour has disturbed counts as one rank, however far off it is.

use crate::measure::{f64_of, u64_of};

/// What chance may explain of a finding. A hair more, as three rounds against three give just 1/20.
pub const LEVEL: f64 = 0.05 + 1e-12;
/// Fewer pairs can't reach [`LEVEL`].
pub const PAIRS_MIN: usize = 5;
/// With more values the distribution of a rank sum is as good as normal, and slow to count.
const EXACT_MAX: usize = 40;

/// Wilcoxon's signed-rank test that the differences of pairs lie above zero.
pub fn signed_rank(differences: &[f64]) -> f64 {
    let differences: Vec<f64> =
        differences.iter().copied().filter(|difference| *difference != 0.0).collect();
    let ranks =
        doubled_ranks(&differences.iter().map(|difference| difference.abs()).collect::<Vec<_>>());
    let seen: usize =
        ranks.iter().zip(&differences).filter(|pair| 0.0 < *pair.1).map(|pair| pair.0).sum();
    let all: usize = ranks.iter().sum();
    if EXACT_MAX < ranks.len() {
        let variance = real(ranks.iter().map(|rank| rank * rank).sum()) / 4.0;
        return normal_tail((real(seen) - 1.0 - real(all) / 2.0) / variance.sqrt());
    }
    let mut ways = vec![0.0; all + 1];
    ways[0] = 1.0;
    for rank in ranks {
        for sum in (rank..=all).rev() {
            ways[sum] += ways[sum - rank];
        }
    }
    tail(&ways, seen)
}

/// The Mann-Whitney test that `high` lies above `low`, for rounds that are no pairs.
pub fn rank_sum(low: &[f64], high: &[f64]) -> f64 {
    let ranks = doubled_ranks(&[high, low].concat());
    let seen: usize = ranks[..high.len()].iter().sum();
    let all: usize = ranks.iter().sum();
    if EXACT_MAX < ranks.len() {
        let mean = real(high.len() * (ranks.len() + 1));
        return normal_tail((real(seen) - 1.0 - mean) / (mean * real(low.len()) / 3.0).sqrt());
    }
    let mut ways = vec![vec![0.0; all + 1]; high.len() + 1];
    ways[0][0] = 1.0;
    for rank in ranks {
        for taken in (0..high.len()).rev() {
            for sum in rank..=all {
                ways[taken + 1][sum] += ways[taken][sum - rank];
            }
        }
    }
    tail(&ways[high.len()], seen)
}

/// The greatest of these p-values that is still a finding among so many (Benjamini and Hochberg);
/// zero when none is.
pub fn cutoff(mut chances: Vec<f64>) -> f64 {
    chances.sort_by(f64::total_cmp);
    let holds =
        |(at, chance): &(usize, &f64)| **chance <= LEVEL * real(at + 1) / real(chances.len());
    chances.iter().enumerate().rfind(holds).map_or(0.0, |pair| *pair.1)
}

/// Doubled, so that the mean rank of equal values is an integer.
fn doubled_ranks(values: &[f64]) -> Vec<usize> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let rank = |of: &f64| {
        sorted.partition_point(|value| value < of) + sorted.partition_point(|value| value <= of) + 1
    };
    values.iter().map(rank).collect()
}

fn tail(ways: &[f64], from: usize) -> f64 {
    ways[from..].iter().sum::<f64>() / ways.iter().sum::<f64>()
}

/// By the approximation of Börjesson and Sundberg, which keeps its precision far out.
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
