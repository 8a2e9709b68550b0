//! Spans of time as people write them.

use std::str::FromStr;

/// One second in milliseconds.
pub const SECOND_MS: i64 = 1_000;
/// One minute.
pub const MINUTE_MS: i64 = 60 * SECOND_MS;
/// One hour.
pub const HOUR_MS: i64 = 60 * MINUTE_MS;
/// One day.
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

/// This text is not a span of time.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{0:?} is no span; write 90s, 15m, 2h, 1d")]
pub struct InvalidSpan(String);

impl FromStr for Span {
    type Err = InvalidSpan;

    /// Parses `90s`, `1d12h`, or an ISO 8601 duration without months and years, such as `P1DT12H`.
    fn from_str(text: &str) -> Result<Span, InvalidSpan> {
        let parsed = match text.strip_prefix(['P', 'p']) {
            Some(iso) => iso_span(iso),
            None => units(text, SHORT_UNITS),
        };
        parsed.map(Span).ok_or_else(|| InvalidSpan(text.to_owned()))
    }
}

/// Parses a number without a sign.
pub fn digits(text: &str) -> Option<i64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

/// Adds up numbers with their units, such as `1d12h`, in milliseconds. Each unit may occur once,
/// and nothing may stand between the parts.
fn units(text: &str, known: &[(&str, i64)]) -> Option<i64> {
    let mut rest = text;
    let mut total_ms = 0_i64;
    let mut used_units = Vec::new();
    while !rest.is_empty() {
        let number_end = rest.find(|letter: char| !letter.is_ascii_digit())?;
        let (number, after_number) = rest.split_at(number_end);
        let next_digit = after_number.find(|letter: char| letter.is_ascii_digit());
        let (unit, after_unit) = after_number.split_at(next_digit.unwrap_or(after_number.len()));

        let (_, unit_ms) = known.iter().find(|(name, _)| *name == unit)?;
        if used_units.contains(&unit) {
            return None;
        }
        used_units.push(unit);

        let part_ms = digits(number)?.checked_mul(*unit_ms)?;
        total_ms = total_ms.checked_add(part_ms)?;
        rest = after_unit;
    }
    if used_units.is_empty() { None } else { Some(total_ms) }
}

fn iso_span(text: &str) -> Option<i64> {
    let upper = text.to_ascii_uppercase();
    let (days, time) = match upper.split_once('T') {
        Some((days, time)) if !time.is_empty() => (days, time),
        Some(_) => return None,
        None => (upper.as_str(), ""),
    };
    let in_days = match days {
        "" if time.is_empty() => return None,
        "" => 0,
        days => units(days, &[("D", DAY_MS), ("W", 7 * DAY_MS)])?,
    };
    let in_time = match time {
        "" => 0,
        time => units(time, &[("H", HOUR_MS), ("M", MINUTE_MS), ("S", SECOND_MS)])?,
    };
    in_days.checked_add(in_time)
}
