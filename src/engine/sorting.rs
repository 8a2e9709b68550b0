//! A stable sort that is compiled once, for code off the hot path.
//!
//! The standard library compiles about 9 KB of sorting code for each element type and closure.
//! This one sorts indexes through a `dyn` comparison, and then swaps the elements into place.

use std::cmp::Ordering;

/// Stable sorts for a slice. Sorting a slice that is already in order allocates nothing.
pub trait DynSort<T> {
    /// Sorts as [`slice::sort_by`] does.
    fn dyn_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts as [`slice::sort_by_key`] does.
    fn dyn_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.dyn_sort_by(|left, right| key(left).cmp(&key(right)));
    }

    /// Sorts as [`slice::sort`] does.
    fn dyn_sort(&mut self)
    where
        T: Ord,
    {
        self.dyn_sort_by(T::cmp);
    }
}

impl<T> DynSort<T> for [T] {
    fn dyn_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let mut compare_at = |left: usize, right: usize| compare(&self[left], &self[right]);
        if let Some(sources) = sorted_indexes(self.len(), &mut compare_at) {
            permute(sources, &mut |left, right| self.swap(left, right));
        }
    }
}

/// Returns the indexes below `count`, sorted by `compare`, or `None` if they are already in order.
#[inline(never)]
fn sorted_indexes(
    count: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Option<Vec<usize>> {
    let is_sorted = (1..count).all(|index| compare(index - 1, index).is_le());
    if is_sorted {
        return None;
    }
    let mut indexes: Vec<usize> = (0..count).collect();
    indexes.sort_by(|left, right| compare(*left, *right));
    Some(indexes)
}

/// Moves the element at `sources[index]` to `index`, by following each cycle of the permutation.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for cycle_start in 0..sources.len() {
        let mut index = cycle_start;
        loop {
            let source = sources[index];
            // Mark the index as done, so that its cycle is not followed again.
            sources[index] = index;
            if source == cycle_start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_stable_sort(keys in prop::collection::vec(0..9_u8, 0..60)) {
            let mut ours = keys.into_iter().enumerate().collect::<Vec<_>>();
            let mut expected = ours.clone();
            ours.dyn_sort_by_key(|(_, key)| *key);
            expected.sort_by_key(|(_, key)| *key);
            prop_assert_eq!(ours, expected);
        }
    }
}
