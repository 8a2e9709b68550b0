//! `--skip-records`: leaves out the records that an earlier run has stored, and tells how to
//! continue a run that stops early.
//!
//! Records are numbered from 1 through all inputs, invalid records included. A line number would
//! not do, because one line of JSON may hold many records. The inputs are read from their start
//! again, so the header and the encoding are known.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

/// The most ranges that [`Cursor::advice`] lists.
const RANGES_SHOWN_MAX: usize = 1_000;

/// A set of records by their numbers. It is written as `120` for the first 120 records, or as
/// `120,131-140` if further records belong to it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecordSet {
    /// The ranges ascend, and neither touch nor are empty.
    ranges: Vec<Range<u64>>,
}

/// A text that is no [`RecordSet`].
#[derive(Debug, thiserror::Error)]
#[error("give a number of records, such as 120, and then any ascending ranges, as in 120,131-140")]
pub struct InvalidRecordSet;

impl RecordSet {
    /// Adds a range of record numbers. Ranges must be added in the order of their starts.
    pub(super) fn add(&mut self, numbers: Range<u64>) {
        if numbers.is_empty() {
            return;
        }
        match self.ranges.last_mut() {
            Some(last) if numbers.start <= last.end => last.end = last.end.max(numbers.end),
            _ => self.ranges.push(numbers),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    pub(super) fn ranges(&self) -> &[Range<u64>] {
        &self.ranges
    }

    fn contains(&self, number: u64) -> bool {
        let at = self.ranges.partition_point(|range| range.end <= number);
        self.ranges.get(at).is_some_and(|range| range.contains(&number))
    }
}

impl FromStr for RecordSet {
    type Err = InvalidRecordSet;

    fn from_str(text: &str) -> Result<RecordSet, InvalidRecordSet> {
        let number = |text: &str| text.parse::<u64>().map_err(|_| InvalidRecordSet);
        let mut parts = text.split(',');
        let leading_count = number(parts.next().unwrap_or_default())?;
        let mut end = leading_count.saturating_add(1);
        let mut set = RecordSet::default();
        set.add(1..end);
        for part in parts {
            let (first, last) = part.split_once('-').ok_or(InvalidRecordSet)?;
            let range = number(first)?..number(last)?.saturating_add(1);
            if range.start < end || range.is_empty() {
                return Err(InvalidRecordSet);
            }
            end = range.end;
            set.add(range);
        }
        Ok(set)
    }
}

impl fmt::Display for RecordSet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ranges = self.ranges.iter().peekable();
        let leading_range = ranges.next_if(|range| range.start == 1);
        let leading_count = leading_range.map_or(0, |range| range.end - 1);
        write!(formatter, "{leading_count}")?;
        for range in ranges {
            write!(formatter, ",{}-{}", range.start, range.end - 1)?;
        }
        Ok(())
    }
}

/// The position of a run in its inputs.
pub(super) struct Cursor {
    /// The records that `--skip-records` names.
    left_out: RecordSet,
    /// The number of the current record. Each earlier record was left out or given to the window.
    number: u64,
}

impl Cursor {
    pub(super) fn new(left_out: Option<&RecordSet>) -> Cursor {
        Cursor { left_out: left_out.cloned().unwrap_or_default(), number: 1 }
    }

    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Whether `--skip-records` leaves out the current record.
    pub(super) fn is_left_out(&self) -> bool {
        self.leaves_out(self.number)
    }

    /// Whether `--skip-records` leaves out the record with this number.
    pub(super) fn leaves_out(&self, number: u64) -> bool {
        self.left_out.contains(number)
    }

    pub(super) fn advance(&mut self) {
        self.number += 1;
    }

    /// A warning at the end of the inputs, if `--skip-records` names records beyond that end.
    pub(super) fn shortfall(&self) -> Option<String> {
        let last = self.left_out.ranges.last()?.end - 1;
        let count = self.number - 1;
        (count < last).then(|| {
            format!("--skip-records reaches record {last}, but the input has only {count}")
        })
    }

    /// Says how to continue, unless the run can simply be repeated. `unacknowledged` has the
    /// records that the window has taken and the broker has not confirmed.
    pub(super) fn advice(&self, mut unacknowledged: Vec<Range<u64>>) -> Option<String> {
        // A record before the current one is done unless it is unacknowledged. From the current
        // record on, only those are done that `--skip-records` names already.
        unacknowledged.sort_unstable_by_key(|range| range.start);
        let mut done = RecordSet::default();
        let mut start = 1;
        for gap in unacknowledged {
            done.add(start..gap.start);
            start = gap.end;
        }
        done.add(start..self.number);
        for range in &self.left_out.ranges {
            done.add(range.start.max(self.number)..range.end);
        }
        if done.is_empty() {
            return None;
        }
        let unlisted = done.ranges.split_off(done.ranges.len().min(RANGES_SHOWN_MAX));
        let repeated: u64 = unlisted.iter().map(|range| range.end - range.start).sum();
        let mut text =
            format!("to continue, repeat the command on the same input with --skip-records {done}");
        if repeated > 0 {
            text += &format!(" (this stores up to {repeated} later records a second time)");
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(given: &str, number: u64, unacknowledged: &[Range<u64>], expected: Option<&str>) {
        let cursor = Cursor { left_out: given.parse().expect("a set"), number };
        let advice = cursor.advice(unacknowledged.to_vec());
        assert_eq!(advice.as_deref().and_then(|text| text.rsplit(' ').next()), expected);
    }

    #[test]
    fn the_advice_names_exactly_the_records_that_are_done() {
        check("0", 1, &[], None);
        check("0", 8, &[], Some("7"));
        check("0", 8, &[6..7, 3..5], Some("2,5-5,7-7"));
        check("0", 8, &[1..3, 3..4], Some("0,4-7"));
        check("9,12-13", 4, &[], Some("9,12-13"));
        check("2,5-6", 5, &[], Some("6"));
    }

    #[test]
    fn ranges_must_ascend() {
        for text in ["", "-1", "1-2", "5,3-9", "5,9-7", "5,7"] {
            assert!(text.parse::<RecordSet>().is_err(), "{text}");
        }
    }
}
