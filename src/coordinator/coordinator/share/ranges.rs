//! A map from offsets to values, which keeps each run of equal values as one range.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::units::Offset;

/// Disjoint ranges of offsets with their values. Neighbours with equal values are joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeMap<V> {
    /// The ranges by their exclusive ends, so that the first key above an offset belongs to the
    /// range that contains the offset or follows it.
    by_end: BTreeMap<Offset, Entry<V>>,
}

/// A range without its end, which is its key in the map.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Entry<V> {
    start: Offset,
    value: V,
}

impl<V> Default for RangeMap<V> {
    fn default() -> RangeMap<V> {
        RangeMap { by_end: BTreeMap::new() }
    }
}

impl<V: Clone + PartialEq> RangeMap<V> {
    /// The number of ranges.
    pub fn count(&self) -> usize {
        self.by_end.len()
    }

    /// The end of the last range.
    pub fn end(&self) -> Option<Offset> {
        self.by_end.keys().next_back().copied()
    }

    /// All ranges in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (Range<Offset>, &V)> {
        self.by_end.iter().map(|(end, entry)| (entry.start..*end, &entry.value))
    }

    /// Returns the longest prefix of `offsets` that lies in one range or in one hole, with the
    /// range's value. `offsets` must not be empty.
    pub fn first_in(&self, offsets: Range<Offset>) -> (Range<Offset>, Option<&V>) {
        let Some((&end, entry)) = self.by_end.range(offsets.start + 1..).next() else {
            return (offsets, None);
        };
        if entry.start <= offsets.start {
            (offsets.start..end.min(offsets.end), Some(&entry.value))
        } else {
            // The offsets begin in the hole before that range.
            (offsets.start..entry.start.min(offsets.end), None)
        }
    }

    /// Splits `offsets` into the ranges and the holes between them.
    pub fn within(
        &self,
        mut offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, Option<&V>)> {
        std::iter::from_fn(move || {
            if offsets.is_empty() {
                return None;
            }
            let (prefix, value) = self.first_in(offsets.clone());
            offsets.start = prefix.end;
            Some((prefix, value))
        })
    }

    /// Gives all of `offsets` this value.
    pub fn set(&mut self, offsets: Range<Offset>, value: V) {
        if offsets.is_empty() {
            return;
        }
        self.remove(offsets.clone());

        // Absorb a range with the same value that ends where the new one starts.
        let mut start = offsets.start;
        if let Some(previous) = self.by_end.get(&offsets.start)
            && previous.value == value
        {
            start = previous.start;
            self.by_end.remove(&offsets.start);
        }

        // Extend a range with the same value that starts where the new one ends.
        if let Some((_, next)) = self.by_end.range_mut(offsets.end..).next()
            && next.start == offsets.end
            && next.value == value
        {
            next.start = start;
        } else {
            self.by_end.insert(offsets.end, Entry { start, value });
        }
    }

    /// Makes `offsets` a hole.
    pub fn remove(&mut self, offsets: Range<Offset>) {
        if offsets.is_empty() {
            return;
        }
        // Each pass cuts the first range that overlaps `offsets`.
        while let Some((&end, entry)) = self.by_end.range_mut(offsets.start + 1..).next()
            && entry.start < offsets.end
        {
            let part_before = (entry.start < offsets.start).then(|| entry.clone());
            if offsets.end < end {
                // The part after the hole keeps the range's key.
                entry.start = offsets.end;
            } else {
                self.by_end.remove(&end);
            }
            if let Some(part_before) = part_before {
                self.by_end.insert(offsets.start, part_before);
            }
        }
    }
}
