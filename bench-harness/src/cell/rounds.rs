//! The order in which contenders take their turns.

/// Returns the order of `count` contenders in one round of a Williams design, in which each
/// contender follows each other one equally often. This matters because a cell leaves work to the
/// device and the host, so a contender that always followed Kafka would pay for it.
pub fn order(count: usize, round: u32) -> Vec<usize> {
    let round = usize::try_from(round).expect("rounds are few");
    // The first round is 0, 1, count - 1, 2, count - 2 and so on. Each later round adds 1.
    let first = |at: usize| if at.is_multiple_of(2) { count - at / 2 } else { at.div_ceil(2) };
    let mut order: Vec<usize> = (0..count).map(|at| (first(at) + round) % count).collect();
    if !count.is_multiple_of(2) && !round.is_multiple_of(2) {
        order.reverse();
    }
    order
}

/// The contender of each turn, when each of `count` contenders gets `each` turns.
pub fn turns(count: usize, first_round: u32, each: usize) -> impl Iterator<Item = usize> {
    (first_round..).take(each).flat_map(move |round| order(count, round))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_engine_follows_each_other_one_equally_often() {
        for count in 2..=5_u8 {
            let orders = (0..2 * count).map(|round| order(count.into(), round.into()));
            let orders: Vec<_> = orders.collect();
            let pairs: Vec<_> = orders.iter().flat_map(|order| order.windows(2)).collect();
            for (one, other) in (0..count).flat_map(|one| (0..count).map(move |other| (one, other)))
            {
                let found = pairs.iter().filter(|pair| ***pair == [one, other].map(usize::from));
                assert_eq!(found.count(), if one == other { 0 } else { 2 }, "{orders:?}");
            }
        }
    }
}
