//! Where a reader of records begins and where it stops.

use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::query::time::{Span, When, utc};

/// The years 2001 to 2286 in seconds since 1970.
const SECONDS: RangeInclusive<i64> = 1_000_000_000..=9_999_999_999;

/// Where to begin.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum From {
    /// At the oldest record.
    Earliest,
    /// Behind the newest record.
    Latest,
    /// At an offset.
    Offset(i64),
    /// At the first record of this time or later.
    Time(When),
}

impl FromStr for From {
    type Err = String;

    /// `earliest`, `latest`, an offset, or a time.
    fn from_str(text: &str) -> Result<From, String> {
        let parsed = match text {
            "earliest" | "beginning" | "start" => Some(From::Earliest),
            "latest" | "end" => Some(From::Latest),
            _ => offset(text).map(From::Offset).or_else(|| text.parse().ok().map(From::Time)),
        };
        parsed.ok_or_else(|| wrong(text, "begin: earliest, latest, OFFSET"))
    }
}

/// The value of `--from`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    /// A place in each partition.
    At(From),
    /// So many records before the end, all partitions together.
    Last(usize),
}

impl FromStr for Start {
    type Err = String;

    fn from_str(text: &str) -> Result<Start, String> {
        let back = text.strip_prefix('-').unwrap_or_default();
        match (back.parse(), back.parse()) {
            (Ok(count), _) => Ok(Start::Last(count)),
            (_, Ok(Span(ms))) => Ok(Start::At(From::Time(When::Ago(ms)))),
            _ => text.parse::<From>().map(Start::At).map_err(|why| why + "; -5 is the last five"),
        }
    }
}

/// Where to stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// Before this offset.
    Offset(i64),
    /// Before records of this time or later.
    Time(When),
}

impl FromStr for Until {
    type Err = String;

    /// An offset, or a time.
    fn from_str(text: &str) -> Result<Until, String> {
        let parsed = offset(text).map(Until::Offset).or_else(|| text.parse().ok().map(Until::Time));
        parsed.ok_or_else(|| wrong(text, "stop: OFFSET"))
    }
}

fn offset(text: &str) -> Option<i64> {
    text.parse::<i64>().ok().filter(|number| *number >= 0)
}

fn wrong(text: &str, forms: &str) -> String {
    let times = "2026-11-30T14:00, @MILLISECONDS or 15m (ago)";
    format!("{text:?} is no place to {forms}, {times}")
}

/// The offset, when the partition has it or ends there.
///
/// # Errors
/// A message with the offsets that it has.
pub(crate) fn in_range(
    offset: i64,
    partition: i32,
    earliest: i64,
    latest: i64,
) -> Result<i64, String> {
    if (earliest..=latest).contains(&offset) {
        return Ok(offset);
    }
    Err(format!(
        "offset {offset} is out of range: partition {partition} has {earliest} to {latest}"
    ))
}

/// The offset at which reading stops in a partition that now ends at `latest`, if it ever stops.
pub(crate) fn end_offset(until: Option<Until>, follows: bool, latest: i64) -> Option<i64> {
    match until {
        Some(Until::Offset(offset)) => Some(if follows { offset } else { offset.min(latest) }),
        Some(Until::Time(_)) | None => (!follows).then_some(latest),
    }
}

/// Whether a record's time is in `since..before`. Times need not rise with offsets, so a reader
/// tests every record.
pub(crate) fn is_in_period(time: i64, since: Option<i64>, before: Option<i64>) -> bool {
    since.is_none_or(|since| since <= time) && before.is_none_or(|before| time < before)
}

/// A hint for the first bound whose time seems to be in the wrong unit.
pub(crate) fn unit_hint(from: Option<From>, until: Option<Until>) -> Option<String> {
    let begin = if let Some(From::Time(when)) = from { Some(when) } else { None };
    let end = if let Some(Until::Time(when)) = until { Some(when) } else { None };
    begin.into_iter().chain(end).find_map(When::unit_hint)
}

/// A hint for an offset beyond a partition's end that may have been meant as a time.
pub(crate) fn offset_hint(offset: i64) -> Option<String> {
    let in_ms = [offset.saturating_mul(1_000), offset];
    let ms = in_ms.into_iter().find(|ms| SECONDS.contains(&(ms / 1_000)))?;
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
            let error = in_range(offset, 3, 5, 9).expect_err("outside");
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
            assert!(parse(bad).expect_err(bad).contains("no place to stop"));
        }
    }
}
