//! The bounds of a read: the offsets or times at which it begins and stops.

use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::query::time::{Span, When, utc};

/// The years 2001 to 2286 in seconds since 1970.
const SECONDS: RangeInclusive<i64> = 1_000_000_000..=9_999_999_999;

/// The forms of a time, as error messages list them.
const TIME_FORMS: &str = "2026-11-30T14:00, @MILLISECONDS or 15m (ago)";

/// The error for a text that is not a valid bound. Each variant holds the text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidBound {
    /// The text is no [`From`].
    #[error("{0:?} is no place to begin: earliest, latest, OFFSET, {TIME_FORMS}")]
    From(String),
    /// The text is no [`Start`].
    #[error(
        "{0:?} is no place to begin: earliest, latest, OFFSET, {TIME_FORMS}; -5 is the last five"
    )]
    Start(String),
    /// The text is no [`Until`].
    #[error("{0:?} is no place to stop: OFFSET, {TIME_FORMS}")]
    Until(String),
}

/// The error for an offset that lies outside its partition.
#[derive(Debug, thiserror::Error)]
#[error("offset {offset} is out of range: partition {partition} has {earliest} to {latest}")]
pub(crate) struct OutOfRange {
    offset: i64,
    partition: i32,
    earliest: i64,
    latest: i64,
}

/// The point in each partition at which a read begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum From {
    /// At the oldest record.
    Earliest,
    /// After the newest record.
    Latest,
    /// At an offset.
    Offset(i64),
    /// At the first record of this time or later.
    Time(When),
}

impl FromStr for From {
    type Err = InvalidBound;

    /// Parses `earliest`, `latest`, an offset, or a time.
    fn from_str(text: &str) -> Result<From, InvalidBound> {
        match text {
            "earliest" | "beginning" | "start" => return Ok(From::Earliest),
            "latest" | "end" => return Ok(From::Latest),
            _ => {}
        }
        if let Some(offset) = parse_offset(text) {
            return Ok(From::Offset(offset));
        }
        text.parse().map(From::Time).map_err(|_| InvalidBound::From(text.to_owned()))
    }
}

/// The value of `--from`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// A place in each partition.
    At(From),
    /// This number of records before the end, counted over all partitions.
    Last(usize),
}

impl FromStr for Start {
    type Err = InvalidBound;

    /// Parses a count such as `-5`, a time span such as `-15m`, or any [`From`].
    fn from_str(text: &str) -> Result<Start, InvalidBound> {
        let distance = text.strip_prefix('-').unwrap_or_default();
        if let Ok(count) = distance.parse::<usize>() {
            return Ok(Start::Last(count));
        }
        if let Ok(Span(ms)) = distance.parse() {
            return Ok(Start::At(From::Time(When::Ago(ms))));
        }
        text.parse().map(Start::At).map_err(|_| InvalidBound::Start(text.to_owned()))
    }
}

/// The point at which a read stops.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// Before this offset.
    Offset(i64),
    /// Before records of this time or later.
    Time(When),
}

impl FromStr for Until {
    type Err = InvalidBound;

    /// Parses an offset or a time.
    fn from_str(text: &str) -> Result<Until, InvalidBound> {
        if let Some(offset) = parse_offset(text) {
            return Ok(Until::Offset(offset));
        }
        text.parse().map(Until::Time).map_err(|_| InvalidBound::Until(text.to_owned()))
    }
}

fn parse_offset(text: &str) -> Option<i64> {
    text.parse::<i64>().ok().filter(|number| *number >= 0)
}

/// Returns the offset if the partition has it or ends at it.
///
/// # Errors
/// The offset is outside `earliest..=latest`.
pub(crate) fn in_range(
    offset: i64,
    partition: i32,
    earliest: i64,
    latest: i64,
) -> Result<i64, OutOfRange> {
    if (earliest..=latest).contains(&offset) {
        return Ok(offset);
    }
    Err(OutOfRange { offset, partition, earliest, latest })
}

/// Returns the offset at which reading stops in a partition that now ends at `latest`, or `None` if
/// reading never stops. A reader that `follows` waits for new records.
pub(crate) fn end_offset(until: Option<Until>, follows: bool, latest: i64) -> Option<i64> {
    match until {
        Some(Until::Offset(offset)) if follows => Some(offset),
        Some(Until::Offset(offset)) => Some(offset.min(latest)),
        Some(Until::Time(_)) | None if follows => None,
        Some(Until::Time(_)) | None => Some(latest),
    }
}

/// Whether a record's time is in `since..before`. Times need not rise with offsets, so a reader
/// tests every record.
pub(crate) fn is_in_period(time: i64, since: Option<i64>, before: Option<i64>) -> bool {
    since.is_none_or(|since| since <= time) && before.is_none_or(|before| time < before)
}

/// A hint for the first bound whose time seems to be in the wrong unit.
pub(crate) fn unit_hint(from: Option<From>, until: Option<Until>) -> Option<String> {
    if let Some(From::Time(when)) = from
        && let Some(hint) = when.unit_hint()
    {
        return Some(hint);
    }
    match until {
        Some(Until::Time(when)) => when.unit_hint(),
        Some(Until::Offset(_)) | None => None,
    }
}

/// A hint for an offset beyond a partition's end that may have been meant as a time.
pub(crate) fn offset_hint(offset: i64) -> Option<String> {
    // The number may be a plausible time in seconds or in milliseconds.
    let ms = if SECONDS.contains(&offset) {
        offset * 1_000
    } else if SECONDS.contains(&(offset / 1_000)) {
        offset
    } else {
        return None;
    };
    Some(format!("a bare number is an offset; for the time {} write @{ms}", utc(ms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_outside_a_partition_are_refused() {
        assert_eq!(in_range(5, 0, 5, 9).expect("the first"), 5);
        assert_eq!(in_range(9, 0, 5, 9).expect("the end"), 9);
        for offset in [4, 10] {
            let error = in_range(offset, 3, 5, 9).expect_err("outside").to_string();
            assert!(error.contains("partition 3 has 5 to 9"), "{error}");
        }
    }

    #[test]
    fn a_partition_ends_where_it_ended_or_where_it_is_told() {
        assert_eq!(end_offset(None, false, 9), Some(9));
        assert_eq!(end_offset(None, true, 9), None);
        assert_eq!(end_offset(Some(Until::Offset(5)), false, 9), Some(5));
        assert_eq!(end_offset(Some(Until::Offset(15)), false, 9), Some(9));
        assert_eq!(end_offset(Some(Until::Offset(15)), true, 9), Some(15));
    }

    #[test]
    fn places_to_begin() {
        let parse = |text: &str| text.parse::<From>();
        assert_eq!(parse("earliest").expect("fine"), From::Earliest);
        assert_eq!(parse("latest").expect("fine"), From::Latest);
        assert_eq!(parse("42").expect("fine"), From::Offset(42));
        let time = When::At(1_357_034_400_000);
        assert_eq!(parse("@1357034400000").expect("fine"), From::Time(time));
        assert_eq!(parse("2013-01-01T10:00").expect("fine"), From::Time(time));
        assert_eq!(parse("15m").expect("fine"), From::Time(When::Ago(900_000)));
        for bad in ["", "@", "-1", "@-1", "first", "4 2"] {
            parse(bad).expect_err(bad);
        }
    }

    #[test]
    fn places_to_stop() {
        let parse = |text: &str| text.parse::<Until>();
        assert_eq!(parse("42").expect("fine"), Until::Offset(42));
        assert_eq!(parse("now").expect("fine"), Until::Time(When::Ago(0)));
        for bad in ["latest", "-1", ""] {
            assert!(parse(bad).expect_err(bad).to_string().contains("no place to stop"));
        }
    }
}
