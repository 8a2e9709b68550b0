//! A map from offsets to values, which keeps each run of equal values as one range.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::units::Offset;

/// Disjoint ranges of offsets with their values. Neighbours with equal values are joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeMap<V> {
    /// The start and value of each range, by its end.
    by_end: BTreeMap<Offset, (Offset, V)>,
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
        self.by_end.iter().map(|(end, (start, value))| (*start..*end, value))
    }

    /// The longest start of `offsets` that has one value, or none. `offsets` must not be empty.
    pub fn first_in(&self, offsets: Range<Offset>) -> (Range<Offset>, Option<&V>) {
        let (end, value) = match self.by_end.range(offsets.start + 1..).next() {
            Some((end, (start, value))) if *start <= offsets.start => (*end, Some(value)),
            Some((_, (start, _))) => (*start, None),
            None => (offsets.end, None),
        };
        (offsets.start..end.min(offsets.end), value)
    }

    /// Splits `offsets` into the ranges and the holes between them.
    pub fn within(
        &self,
        mut offsets: Range<Offset>,
    ) -> impl Iterator<Item = (Range<Offset>, Option<&V>)> {
        std::iter::from_fn(move || {
            let first = (!offsets.is_empty()).then(|| self.first_in(offsets.clone()))?;
            offsets.start = first.0.end;
            Some(first)
        })
    }

    /// Gives all of `offsets` this value.
    pub fn set(&mut self, offsets: Range<Offset>, value: V) {
        if offsets.is_empty() {
            return;
        }
        let Range { mut start, end } = offsets;
        self.remove(start..end);
        if let Some(&(earlier, _)) = self.by_end.get(&start).filter(|it| it.1 == value) {
            self.by_end.remove(&std::mem::replace(&mut start, earlier));
        }
        match self.by_end.range_mut(end..).next() {
            Some((_, next)) if next.0 == end && next.1 == value => next.0 = start,
            Some(_) | None => drop(self.by_end.insert(end, (start, value))),
        }
    }

    /// Makes `offsets` a hole.
    pub fn remove(&mut self, offsets: Range<Offset>) {
        while !offsets.is_empty()
            && let Some((&end, (start, value))) = self.by_end.range_mut(offsets.start + 1..).next()
            && *start < offsets.end
        {
            let head = (*start < offsets.start).then(|| (offsets.start, (*start, value.clone())));
            *start = offsets.end;
            if end <= offsets.end {
                self.by_end.remove(&end);
            }
            self.by_end.extend(head);
        }
    }
}
