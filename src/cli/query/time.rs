//! Times as people write them. What time it is now is an argument.

use std::str::FromStr;

pub use crate::config::span::Span;
use crate::config::span::digits;
pub(crate) use crate::config::span::{DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS};

const FORMS: &str =
    "2026-11-30, 2026-11-30T14:00[:00[.000]][Z|+01:00], @MILLISECONDS, now, or 15m (ago)";

/// A point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum When {
    /// Milliseconds since 1970.
    At(i64),
    /// So many milliseconds before now.
    Ago(i64),
}

impl When {
    /// In milliseconds since 1970.
    pub fn ms(self, now: i64) -> i64 {
        match self {
            When::At(ms) => ms,
            When::Ago(span) => now.saturating_sub(span).max(0),
        }
    }

    /// A hint, if it is a recent time in another unit than milliseconds.
    pub fn unit_hint(self) -> Option<String> {
        let When::At(number) = self else { return None };
        let (unit, ms) = match number.checked_ilog10()? + 1 {
            10 => ("seconds", number * SECOND_MS),
            16 => ("microseconds", number / 1_000),
            19 => ("nanoseconds", number / 1_000_000),
            _ => return None,
        };
        Some(format!(
            "@{number} looks like {unit}, but @ takes milliseconds; for {} write @{ms}",
            utc(ms)
        ))
    }
}

impl FromStr for When {
    type Err = String;

    fn from_str(text: &str) -> Result<When, String> {
        let wrong = || format!("{text:?} is no time; write {FORMS}");
        if text == "now" {
            return Ok(When::Ago(0));
        }
        if let Some(ms) = text.strip_prefix('@') {
            let ms = digits(ms).ok_or_else(wrong)?;
            return Ok(When::At(ms));
        }
        if let Ok(Span(ms)) = text.parse() {
            return Ok(When::Ago(ms));
        }
        calendar(text).map(When::At).ok_or_else(wrong)
    }
}

/// The time now, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    crate::shard::now().0
}

/// A time in UTC to the millisecond, in the form of RFC 3339; a dash for what is no time.
pub fn utc(ms: i64) -> String {
    if ms < 0 {
        return "-".to_owned();
    }
    let (year, month, day) = civil(ms.div_euclid(DAY_MS));
    let rest = ms.rem_euclid(DAY_MS);
    let hour = rest / HOUR_MS;
    let minute = rest % HOUR_MS / MINUTE_MS;
    let second = rest % MINUTE_MS / SECOND_MS;
    let milli = rest % SECOND_MS;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// A date, perhaps a time, perhaps a zone; UTC without one.
fn calendar(text: &str) -> Option<i64> {
    let (date, time) = match text.split_once(['T', 't', ' ']) {
        Some((date, time)) => (date, time),
        None => (text, "00:00"),
    };
    let [year, month, day] = numbers(date, '-', [4, 2, 2])?;
    if !(1..=12).contains(&month) || !(1970..=9999).contains(&year) {
        return None;
    }
    let days = days_of(year, month, day);
    // A day that the month doesn't have is another month's.
    if civil(days) != (year, month, day) {
        return None;
    }
    let (clock, zone_ms) = zone(time)?;
    Some(days * DAY_MS + clock_ms(clock)? - zone_ms)
}

/// The clock, and how far the zone is ahead of UTC.
fn zone(time: &str) -> Option<(&str, i64)> {
    if let Some(clock) = time.strip_suffix(['Z', 'z']) {
        return Some((clock, 0));
    }
    let Some(at) = time.find(['+', '-']) else { return Some((time, 0)) };
    let (clock, zone) = time.split_at(at);
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    let [hours, minutes] = match &zone[1..] {
        short if short.len() == 2 => [digits(short)?, 0],
        basic if basic.len() == 4 => digits(basic).map(|it| [it / 100, it % 100])?,
        extended => numbers(extended, ':', [2, 2])?,
    };
    (hours <= 18 && minutes < 60).then_some((clock, sign * (hours * HOUR_MS + minutes * MINUTE_MS)))
}

fn clock_ms(clock: &str) -> Option<i64> {
    let (whole, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let [hour, minute, second] = match whole.matches(':').count() {
        1 => {
            let [hour, minute] = numbers(whole, ':', [2, 2])?;
            [hour, minute, 0]
        }
        _ => numbers(whole, ':', [2, 2, 2])?,
    };
    if fraction.is_empty() || !fraction.bytes().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let milli = digits(&format!("{fraction:0<3.3}"))?;
    let is_valid = hour < 24 && minute < 60 && second < 60;
    is_valid.then_some(hour * HOUR_MS + minute * MINUTE_MS + second * SECOND_MS + milli)
}

/// Numbers of so many digits with `between` between them.
fn numbers<const N: usize>(text: &str, between: char, lengths: [usize; N]) -> Option<[i64; N]> {
    let mut found = [0; N];
    let mut parts = text.split(between);
    for (number, length) in found.iter_mut().zip(lengths) {
        *number = digits(parts.next().filter(|part| part.len() == length)?)?;
    }
    parts.next().is_none().then_some(found)
}

/// Days from 1970 to a day of the calendar, which repeats every 400 years; a year that begins in
/// March has its leap day at the end.
fn days_of(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year.div_euclid(400);
    let of_era = year.rem_euclid(400);
    let month_from_march = (month + 9) % 12;
    let of_year = (153 * month_from_march + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

/// The day of the calendar, so many days from 1970.
fn civil(days: i64) -> (i64, i64, i64) {
    let shifted = days + 719_468;
    let era = shifted.div_euclid(146_097);
    let of_era = shifted.rem_euclid(146_097);
    let of_era_years = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * of_era_years + of_era_years / 4 - of_era_years / 100);
    let month_from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    (of_era_years + 400 * era + i64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (text, ms) in [
            ("@0", 0),
            ("@1700000000123", 1_700_000_000_123),
            ("1970-01-01", 0),
            ("2000-02-29", 951_782_400_000),
            ("2023-11-14T22:13:20.123Z", 1_700_000_000_123),
            ("2023-11-14t22:13:20.123456789012345678901z", 1_700_000_000_123),
            ("2023-11-14 22:13:20.123", 1_700_000_000_123),
            ("2023-11-14T22:13:20.1", 1_700_000_000_100),
            ("2023-11-14T23:13+01:00", 1_699_999_980_000),
            ("2023-11-14T16:43-05:30", 1_699_999_980_000),
            ("2023-11-14T16:43-0530", 1_699_999_980_000),
            ("2023-11-14T23:13+01", 1_699_999_980_000),
            ("2100-03-01T00:00", 4_107_542_400_000),
        ] {
            assert_eq!(text.parse(), Ok(When::At(ms)), "{text}");
        }
        for bad in [
            "",
            "@",
            "@-1",
            "@1x",
            "yesterday",
            "2023-02-29",
            "2023-13-01",
            "2023-00-10",
            "2023-1-1",
            "2023-11-14T",
            "2023-11-14T25:00",
            "2023-11-14T22:60",
            "2023-11-14T2:00",
            "2023-11-14T22:13:20.",
            "2023-11-14T22:13:20.éé",
            "2023-11-14T22:13+1:00",
            "2023-11-14T22:13+99:00",
            "15",
            "-15m",
            "15x",
            "15m ago",
            "99999999999999999999",
            "1969-12-31",
        ] {
            let error = bad.parse::<When>().expect_err(bad);
            assert!(error.contains("2026-11-30T14:00"), "{error}");
        }
    }

    #[test]
    fn spans_are_added_up() {
        for (text, ms) in [
            ("90s", 90_000),
            ("15m", 900_000),
            ("15min", 900_000),
            ("1d12h", 129_600_000),
            ("250ms", 250),
            ("2w", 1_209_600_000),
            ("PT1H30M", 5_400_000),
            ("P1D", 86_400_000),
            ("P1DT1S", 86_401_000),
        ] {
            assert_eq!(text.parse(), Ok(Span(ms)), "{text}");
        }
        for bad in ["", "P", "PT", "P1", "1", "s", "1y", "1s1s", "PT1D", "-1s", "1.5h", "1h 5m"] {
            bad.parse::<Span>().expect_err(bad);
        }
    }

    #[test]
    fn ago_is_before_now_and_after_1970() {
        assert_eq!("15m".parse::<When>().map(|it| it.ms(1_000_000)), Ok(100_000));
        assert_eq!(When::Ago(5).ms(3), 0);
        assert_eq!("now".parse::<When>().map(|it| it.ms(7)), Ok(7));
    }

    #[test]
    fn times_are_printed_as_they_are_read() {
        for ms in [0, 951_782_399_999, 951_782_400_000, 1_700_000_000_123, 4_107_542_400_000] {
            assert_eq!(utc(ms).parse(), Ok(When::At(ms)), "{}", utc(ms));
        }
        assert_eq!(utc(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        assert_eq!(utc(-1), "-");
    }
}
