//! Parses and prints times as people write them. A relative time such as `15m` is resolved only
//! when the caller passes in the current time.

use std::str::FromStr;

pub use crate::config::span::Span;
use crate::config::span::digits;
pub(crate) use crate::config::span::{DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS};

const FORMS: &str =
    "2026-11-30, 2026-11-30T14:00[:00[.000]][Z|+01:00], @MILLISECONDS, now, or 15m (ago)";

/// The days in an era of 400 years, after which the Gregorian calendar repeats.
const DAYS_PER_ERA: i64 = 146_097;
/// The days from 0000-03-01, where the first era begins, to 1970-01-01.
const DAYS_BEFORE_1970: i64 = 719_468;

/// The error for a text that is no [`When`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text:?} is no time; write {FORMS}")]
pub struct InvalidTime {
    text: String,
}

/// A day of the Gregorian calendar. Months and days count from 1.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Date {
    year: i64,
    month: i64,
    day: i64,
}

/// A point in time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum When {
    /// Milliseconds since 1970.
    At(i64),
    /// So many milliseconds before now.
    Ago(i64),
}

impl When {
    /// Returns the time in milliseconds since 1970. `now` has the same unit.
    pub fn ms(self, now: i64) -> i64 {
        match self {
            When::At(ms) => ms,
            When::Ago(span) => now.saturating_sub(span).max(0),
        }
    }

    /// Returns a hint if the number looks like a recent time in another unit than milliseconds.
    pub fn unit_hint(self) -> Option<String> {
        let When::At(number) = self else { return None };
        let digit_count = number.checked_ilog10()? + 1;
        let (unit, ms) = match digit_count {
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
    type Err = InvalidTime;

    fn from_str(text: &str) -> Result<When, InvalidTime> {
        let invalid = || InvalidTime { text: text.to_owned() };
        if text == "now" {
            return Ok(When::Ago(0));
        }
        if let Some(ms) = text.strip_prefix('@') {
            let ms = digits(ms).ok_or_else(invalid)?;
            return Ok(When::At(ms));
        }
        if let Ok(Span(ms)) = text.parse() {
            return Ok(When::Ago(ms));
        }
        parse_date_time(text).map(When::At).ok_or_else(invalid)
    }
}

/// The time now, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    crate::shard::now().0
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC. A negative time becomes a dash.
pub fn utc(ms: i64) -> String {
    if ms < 0 {
        return "-".to_owned();
    }
    let Date { year, month, day } = Date::from_days(ms.div_euclid(DAY_MS));
    let rest = ms.rem_euclid(DAY_MS);
    let hour = rest / HOUR_MS;
    let minute = rest % HOUR_MS / MINUTE_MS;
    let second = rest % MINUTE_MS / SECOND_MS;
    let milli = rest % SECOND_MS;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{milli:03}Z")
}

/// Parses a date with an optional time of day and zone into milliseconds since 1970. The default
/// zone is UTC.
fn parse_date_time(text: &str) -> Option<i64> {
    let (date, time) = text.split_once(['T', 't', ' ']).unwrap_or((text, "00:00"));
    let [year, month, day] = parse_numbers(date, '-', [4, 2, 2])?;
    if !(1..=12).contains(&month) || !(1970..=9999).contains(&year) {
        return None;
    }
    let date = Date { year, month, day };
    let days = date.to_days();
    // A day that the month lacks, such as February 30, comes back as a day of another month.
    if Date::from_days(days) != date {
        return None;
    }

    let (time_of_day, zone_ms) = split_zone(time)?;
    Some(days * DAY_MS + parse_time_of_day(time_of_day)? - zone_ms)
}

/// Splits a time into the time of day and the milliseconds by which its zone is ahead of UTC.
fn split_zone(time: &str) -> Option<(&str, i64)> {
    if let Some(time_of_day) = time.strip_suffix(['Z', 'z']) {
        return Some((time_of_day, 0));
    }
    let Some(sign_at) = time.find(['+', '-']) else { return Some((time, 0)) };
    let (time_of_day, zone) = time.split_at(sign_at);
    let sign = if zone.starts_with('-') { -1 } else { 1 };

    // After its sign, the zone has the form HH, HHMM or HH:MM.
    let zone = &zone[1..];
    let [hours, minutes] = match zone.len() {
        2 => [digits(zone)?, 0],
        4 => {
            let number = digits(zone)?;
            [number / 100, number % 100]
        }
        _ => parse_numbers(zone, ':', [2, 2])?,
    };
    if hours > 18 || minutes >= 60 {
        return None;
    }
    Some((time_of_day, sign * (hours * HOUR_MS + minutes * MINUTE_MS)))
}

/// Parses `HH:MM[:SS][.FRACTION]` into milliseconds since midnight.
fn parse_time_of_day(text: &str) -> Option<i64> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let [hour, minute, second] = match whole.matches(':').count() {
        1 => {
            let [hour, minute] = parse_numbers(whole, ':', [2, 2])?;
            [hour, minute, 0]
        }
        _ => parse_numbers(whole, ':', [2, 2, 2])?,
    };
    if fraction.is_empty() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    // The format cuts the fraction to three digits, or pads it with zeros.
    let milli = digits(&format!("{fraction:0<3.3}"))?;
    let is_valid = hour < 24 && minute < 60 && second < 60;
    is_valid.then_some(hour * HOUR_MS + minute * MINUTE_MS + second * SECOND_MS + milli)
}

/// Parses exactly `N` numbers with `separator` between them. `lengths` has their counts of digits.
fn parse_numbers<const N: usize>(
    text: &str,
    separator: char,
    lengths: [usize; N],
) -> Option<[i64; N]> {
    let mut numbers = [0; N];
    let mut parts = text.split(separator);
    for (number, length) in numbers.iter_mut().zip(lengths) {
        let part = parts.next()?;
        if part.len() != length {
            return None;
        }
        *number = digits(part)?;
    }
    parts.next().is_none().then_some(numbers)
}

// These are Howard Hinnant's algorithms `days_from_civil` and `civil_from_days`. They let the year
// begin in March, so that the leap day is its last day. From March on, five months have 153 days.
impl Date {
    /// Returns the number of days since 1970-01-01.
    fn to_days(self) -> i64 {
        let year_from_march = if self.month <= 2 { self.year - 1 } else { self.year };
        let era = year_from_march.div_euclid(400);
        let year_of_era = year_from_march.rem_euclid(400);
        let month_from_march = (self.month + 9) % 12;
        let day_of_year = days_before_month(month_from_march) + self.day - 1;
        era * DAYS_PER_ERA + days_before_year(year_of_era) + day_of_year - DAYS_BEFORE_1970
    }

    /// Returns the date that lies `days` after 1970-01-01.
    fn from_days(days: i64) -> Date {
        let days_since_year_0 = days + DAYS_BEFORE_1970;
        let era = days_since_year_0.div_euclid(DAYS_PER_ERA);
        let day_of_era = days_since_year_0.rem_euclid(DAYS_PER_ERA);
        // There is a leap day every 4 years, except every 100 years, but again every 400 years.
        let leap_days = day_of_era / 1_460 - day_of_era / 36_524 + day_of_era / 146_096;
        let year_of_era = (day_of_era - leap_days) / 365;
        let day_of_year = day_of_era - days_before_year(year_of_era);
        let month_from_march = (5 * day_of_year + 2) / 153;

        let day = day_of_year - days_before_month(month_from_march) + 1;
        let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
        let year_from_march = 400 * era + year_of_era;
        let year = if month <= 2 { year_from_march + 1 } else { year_from_march };
        Date { year, month, day }
    }
}

/// Returns the days from the start of an era to the start of one of its years.
fn days_before_year(year_of_era: i64) -> i64 {
    365 * year_of_era + year_of_era / 4 - year_of_era / 100
}

/// Returns the days from March 1 to the start of a month. March is month 0.
fn days_before_month(month_from_march: i64) -> i64 {
    (153 * month_from_march + 2) / 5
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
            let error = bad.parse::<When>().expect_err(bad).to_string();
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
        assert_eq!("15m".parse::<When>().map(|when| when.ms(1_000_000)), Ok(100_000));
        assert_eq!(When::Ago(5).ms(3), 0);
        assert_eq!("now".parse::<When>().map(|when| when.ms(7)), Ok(7));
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
