//! Spans of time as people write them.

use std::str::FromStr;

/// Milliseconds of each.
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

impl FromStr for Span {
    type Err = String;

    /// `90s`, `1d12h`, or ISO 8601 with days and less: `P1DT12H`.
    fn from_str(text: &str) -> Result<Span, String> {
        let parsed = match text.strip_prefix(['P', 'p']) {
            Some(iso) => iso_span(iso),
            None => units(text, SHORT_UNITS),
        };
        parsed.map(Span).ok_or_else(|| format!("{text:?} is no span; write 90s, 15m, 2h, 1d"))
    }
}

/// Parses a number without a sign.
pub fn digits(text: &str) -> Option<i64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

/// Numbers with their units, each at most once and without anything between: `1d12h`.
fn units(text: &str, known: &[(&str, i64)]) -> Option<i64> {
    let mut rest = text;
    let mut total = 0_i64;
    let mut seen = Vec::new();
    while !rest.is_empty() {
        let end = rest.find(|it: char| !it.is_ascii_digit())?;
        let (number, behind) = rest.split_at(end);
        let end = behind.find(|it: char| it.is_ascii_digit()).unwrap_or(behind.len());
        let (unit, behind) = behind.split_at(end);
        let (_, size) = known.iter().find(|(name, _)| *name == unit)?;
        if seen.contains(&unit) {
            return None;
        }
        seen.push(unit);
        total = total.checked_add(digits(number)?.checked_mul(*size)?)?;
        rest = behind;
    }
    (!seen.is_empty()).then_some(total)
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
