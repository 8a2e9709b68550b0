//! A stable sort that is compiled once, for code off the hot path.
//!
//! The standard library compiles about 9 KB of sorting code for each element type and closure.
//! This one sorts indexes through a `dyn` comparison, and then swaps the elements into place.

use std::cmp::Ordering;

/// The stable sorts of a slice. A slice that is in order already costs no allocation.
pub trait DynSort<T> {
    /// Sorts as [`slice::sort_by`] does.
    fn dyn_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Sorts as [`slice::sort_by_key`] does.
    fn dyn_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.dyn_sort_by(|one, other| key(one).cmp(&key(other)));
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
        let mut compare_at = |one: usize, other: usize| compare(&self[one], &self[other]);
        if let Some(sources) = sorted_indexes(self.len(), &mut compare_at) {
            permute(sources, &mut |one, other| self.swap(one, other));
        }
    }
}

/// The indexes below `count` in sorted order, or `None` if that is their own order.
#[inline(never)]
fn sorted_indexes(
    count: usize,
    compare: &mut dyn FnMut(usize, usize) -> Ordering,
) -> Option<Vec<usize>> {
    if (1..count).all(|index| compare(index - 1, index).is_le()) {
        return None;
    }
    let mut indexes = Vec::from_iter(0..count);
    indexes.sort_by(|one, other| compare(*one, *other));
    Some(indexes)
}

/// Moves the element at `sources[index]` to `index`, by following each cycle of the permutation.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for first in 0..sources.len() {
        let mut index = first;
        loop {
            // An index that is its own source has its element.
            let source = std::mem::replace(&mut sources[index], index);
            if source == first {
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
            let mut ours = Vec::from_iter(keys.into_iter().enumerate());
            let mut expected = ours.clone();
            ours.dyn_sort_by_key(|it| it.1);
            expected.sort_by_key(|it| it.1);
            prop_assert_eq!(ours, expected);
        }
    }
}
