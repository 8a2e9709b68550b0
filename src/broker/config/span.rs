//! Spans of time as people write them.

use std::str::FromStr;

/// One second in milliseconds.
pub const SECOND_MS: i64 = 1_000;
/// One minute in milliseconds.
pub const MINUTE_MS: i64 = 60 * SECOND_MS;
/// One hour in milliseconds.
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
/// One day in milliseconds.
pub const DAY_MS: i64 = 24 * HOUR_MS;

const SHORT_UNITS: &[(&str, i64)] = &[
    ("ms", 1),
    ("s", SECOND_MS),
    ("m", MINUTE_MS),
    ("min", MINUTE_MS),
    ("h", HOUR_MS),
    ("d", DAY_MS),
    ("w", 7 * DAY_MS),
];

/// A span of time in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span(pub i64);

/// A text that is no span of time.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text:?} is no span; write 90s, 15m, 2h, 1d")]
pub struct SpanError {
    text: String,
}

impl FromStr for Span {
    type Err = SpanError;

    /// Parses `90s`, `1d12h`, or ISO 8601 without months and years, such as `P1DT12H`.
    fn from_str(text: &str) -> Result<Span, SpanError> {
        let ms = match text.strip_prefix(['P', 'p']) {
            Some(iso) => parse_iso(iso),
            None => sum_of_units(text, SHORT_UNITS),
        };
        ms.map(Span).ok_or_else(|| SpanError { text: text.to_owned() })
    }
}

/// Parses a number without a sign.
pub fn digits(text: &str) -> Option<i64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

/// Adds up numbers with units, such as `1d12h`, to milliseconds. Each unit may occur only once, and
/// nothing may stand between the parts.
fn sum_of_units(text: &str, units: &[(&str, i64)]) -> Option<i64> {
    if text.is_empty() {
        return None;
    }
    let mut rest = text;
    let mut total_ms = 0_i64;
    let mut used_units = Vec::new();
    while !rest.is_empty() {
        let number_end = rest.find(|letter: char| !letter.is_ascii_digit())?;
        let (number, after_number) = rest.split_at(number_end);
        let next_number = after_number.find(|letter: char| letter.is_ascii_digit());
        let (unit, after_unit) = after_number.split_at(next_number.unwrap_or(after_number.len()));

        let (_, unit_ms) = units.iter().find(|(name, _)| *name == unit)?;
        if used_units.contains(&unit) {
            return None;
        }
        used_units.push(unit);

        let part_ms = digits(number)?.checked_mul(*unit_ms)?;
        total_ms = total_ms.checked_add(part_ms)?;
        rest = after_unit;
    }
    Some(total_ms)
}

/// Parses the text after the `P` of a span in ISO 8601 to milliseconds.
fn parse_iso(text: &str) -> Option<i64> {
    let upper = text.to_ascii_uppercase();
    let (days, time) = match upper.split_once('T') {
        Some((days, time)) if !time.is_empty() => (days, time),
        Some(_) => return None,
        None => (upper.as_str(), ""),
    };
    let days_ms = match days {
        "" if time.is_empty() => return None,
        "" => 0,
        days => sum_of_units(days, &[("D", DAY_MS), ("W", 7 * DAY_MS)])?,
    };
    let time_ms = match time {
        "" => 0,
        time => sum_of_units(time, &[("H", HOUR_MS), ("M", MINUTE_MS), ("S", SECOND_MS)])?,
    };
    days_ms.checked_add(time_ms)
}
