//! The time of an event, in the spellings that programs and spreadsheets write.
//!
//! A time without a zone is in UTC. What could mean two times is refused, whatever the other
//! records look like.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use super::Cause;
use super::error::excerpt;
use crate::units::Timestamp;

/// No spelling is longer.
const TIME_BYTES_MAX: usize = 100;
/// The end of the year 9999.
const MILLISECONDS_MAX: i64 = 253_402_300_799_999;

/// Dates beside ISO 8601's. With dots the day comes first everywhere.
const DATES: &[&str] = &[
    "%Y-%m-%d",
    "%Y/%m/%d",
    "%Y.%m.%d",
    "%d.%m.%Y",
    "%d/%b/%Y",
    "%d %b %Y",
    "%d %B %Y",
    "%d-%b-%Y",
    "%d-%b-%y",
    "%b %d, %Y",
    "%B %d, %Y",
    "%b %d %Y",
    "%B %d %Y",
];
const CLOCKS: &[&str] = &["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M"];
const WEEKDAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];
/// Hours ahead of UTC. Names that several zones share, such as CST and IST, are left out.
const ZONES: &[(&str, i32)] = &[
    ("CET", 1),
    ("CEST", 2),
    ("EET", 2),
    ("EEST", 3),
    ("EST", -5),
    ("EDT", -4),
    ("MST", -7),
    ("MDT", -6),
    ("PST", -8),
    ("PDT", -7),
];

/// The time that a text means: ISO 8601 and its relatives, a date with the name of its month, or
/// seconds, milliseconds, microseconds or nanoseconds since 1970, told apart by their size.
///
/// # Errors
/// [`Cause`].
pub fn event_time(text: &str) -> Result<Timestamp, Cause> {
    let text = checked(text)?;
    // As Windows PowerShell writes a time in JSON.
    if let Some(ms) = text.strip_prefix("/Date(").and_then(|it| it.strip_suffix(")/")) {
        return event_time_as(ms, "ms");
    }
    let ms = match Decimal::parse(text.strip_prefix('@').unwrap_or(text)) {
        Some(number) if number.is_negative => Some(-1),
        Some(number) => {
            Some(by_size(text, &number).ok_or_else(|| Cause::AmbiguousNumber(excerpt(text)))?)
        }
        None if has_day_or_month_first(text) => return Err(Cause::AmbiguousDate(excerpt(text))),
        None => iso_8601(text).or_else(|| spelled_out(text)),
    };
    since_1970(text, ms.ok_or_else(|| Cause::NoTime(excerpt(text)))?)
}

/// The time that a text means in a format: a unit (`s`, `ms`, `us`, `ns`) or a layout of
/// `strptime`.
///
/// # Errors
/// [`Cause`].
pub fn event_time_as(text: &str, format: &str) -> Result<Timestamp, Cause> {
    let text = checked(text)?;
    let ms = match unit_digits(format) {
        Some(digits) => Decimal::parse(text)
            .and_then(|number| if number.is_negative { Some(-1) } else { number.ms(digits) })
            .ok_or_else(|| "it is no number, or one beyond the year 9999".to_owned()),
        // In C and Python, %z also takes +01:00 and Z.
        None if format.contains("%z") => by_layout(text, format).or_else(|why| {
            let with = |zone: &str| by_layout(text, &format.replace("%z", zone)).ok();
            with("%:z").or_else(|| with("Z")).ok_or(why)
        }),
        None if format.contains('%') => by_layout(text, format),
        None if ["auto", "iso8601", "rfc3339"].contains(&&*format.to_ascii_lowercase()) => {
            return event_time(text);
        }
        None => Err("a format is s, ms, us, ns or a layout such as %d/%m/%Y %H:%M:%S".to_owned()),
    };
    let misfit = |why| Cause::TimeFormat { text: excerpt(text), format: excerpt(format), why };
    since_1970(text, ms.map_err(misfit)?)
}

fn checked(text: &str) -> Result<&str, Cause> {
    match text.trim() {
        "" => Err(Cause::EmptyTime),
        text if text.len() > TIME_BYTES_MAX => Err(Cause::NoTime(excerpt(text))),
        text if is_rounded(text) => Err(Cause::RoundedNumber(excerpt(text))),
        text => Ok(text),
    }
}

/// A spreadsheet saves a long number as it shows it: 1.79605E+12 is off by up to 83 minutes.
fn is_rounded(text: &str) -> bool {
    text.contains("E+") && Decimal::parse(text).is_some_and(|it| it.digits().count() <= 6)
}

fn since_1970(text: &str, ms: i64) -> Result<Timestamp, Cause> {
    if ms < 0 { Err(Cause::Before1970(excerpt(text))) } else { Ok(Timestamp(ms)) }
}

/// How many decimal places of a second a unit has.
fn unit_digits(format: &str) -> Option<i32> {
    let name = format.to_ascii_lowercase();
    let unit = name.trim_start_matches("epoch").trim_start_matches("unix");
    match unit.trim_start_matches(['-', '_']) {
        "" | "s" | "%s" | "second" | "seconds" => Some(0),
        "ms" | "millis" | "milliseconds" => Some(3),
        "us" | "µs" | "micros" | "microseconds" => Some(6),
        "ns" | "nanos" | "nanoseconds" => Some(9),
        _ => None,
    }
}

/// A number in its digits: a float would round nanoseconds to another millisecond.
struct Decimal<'a> {
    is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: i32,
}

impl<'a> Decimal<'a> {
    fn parse(text: &'a str) -> Option<Decimal<'a>> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, ""));
        let is_number = whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit());
        let exponent = i32::from(exponent.parse::<i8>().ok()?);
        let is_negative = text.starts_with('-');
        let number = Decimal { is_negative, whole, fraction, exponent };
        (is_number && !whole.is_empty()).then_some(number)
    }

    fn digits(&self) -> impl Iterator<Item = i64> {
        self.whole.bytes().chain(self.fraction.bytes()).map(|digit| i64::from(digit - b'0'))
    }

    /// How many of its digits stand before the point.
    fn point(&self) -> Option<i32> {
        Some(i32::try_from(self.whole.len()).ok()? + self.exponent)
    }

    /// In milliseconds, if it counts a unit with so many decimal places of a second.
    fn ms(&self, unit_digits: i32) -> Option<i64> {
        let count = usize::try_from(self.point()? + 3 - unit_digits).unwrap_or(0);
        let mut digits = self.digits().chain(std::iter::repeat(0)).take(count);
        let ms = digits.try_fold(0_i64, |sum, digit| sum.checked_mul(10)?.checked_add(digit))?;
        (ms <= MILLISECONDS_MAX).then_some(ms)
    }
}

/// A number in the unit that puts it between 1973 and 2286, or a date without separators.
fn by_size(text: &str, number: &Decimal<'_>) -> Option<i64> {
    let Some(zeros) = number.digits().position(|digit| digit != 0) else { return Some(0) };
    let compact = |layout| {
        let is_recent = text.starts_with("19") || text.starts_with("20");
        by_layout(text, layout).ok().filter(|_| is_recent)
    };
    match number.point()? - i32::try_from(zeros).ok()? {
        8 => compact("%Y%m%d"),
        9 | 10 => number.ms(0),
        // 202611301400 is a minute of 2026 as well as a millisecond of 1976.
        12 if compact("%Y%m%d%H%M").is_some() => None,
        12 | 13 => number.ms(3),
        14 => compact("%Y%m%d%H%M%S%.f"),
        15 | 16 => number.ms(6),
        18 | 19 => number.ms(9),
        _ => None,
    }
}

/// Whether it begins like 03/04/2026 or 3-4-26.
fn has_day_or_month_first(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    matches!(digits, 1 | 2) && matches!(text.as_bytes()[digits..], [b'/' | b'-', b'0'..=b'9', ..])
}

fn iso_8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset,
        // There is no database to look up a zone such as [Europe/Paris].
        None if text.ends_with(']') => return None,
        None => Offset::UTC,
    };
    ms(pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight())), offset)
}

/// A date, perhaps a clock and perhaps a zone: RFC 2822, Apache's logs and the like.
fn spelled_out(text: &str) -> Option<i64> {
    let text = text.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(text);
    let is_weekday = |start: &str| WEEKDAYS.iter().any(|day| day.eq_ignore_ascii_case(start));
    let text = match text.get(..3).is_some_and(is_weekday) {
        true => text.trim_start_matches(char::is_alphabetic).trim_start_matches([',', ' ']),
        false => text,
    };
    let reordered = with_year_before_clock(text);
    let text = reordered.as_deref().unwrap_or(text);
    let (date, rest) = DATES.iter().find_map(|layout| leading_date(text, layout))?;
    let rest = rest.trim_start_matches(['T', 't', ' ', ':', ',', '_']).replace(',', ".");
    // Newer Java and browsers put a narrow space before AM and PM.
    let rest = rest.replace(['\u{202f}', '\u{a0}'], " ");
    let clock = CLOCKS.iter().find_map(|layout| {
        let (parsed, used) = BrokenDownTime::parse_prefix(layout, &rest).ok()?;
        Some((parsed.to_time().ok()?, rest.get(used..)?))
    });
    match clock {
        Some((clock, rest)) => ms(date.to_datetime(clock), zone(rest)?),
        None if rest.is_empty() => ms(date.to_datetime(Time::midnight()), Offset::UTC),
        None => None,
    }
}

/// C's `asctime` and the `date` command put the year last, after the clock and the zone.
fn with_year_before_clock(text: &str) -> Option<String> {
    let words = Vec::from_iter(text.split_whitespace());
    let [month, day, clock @ .., year] = words.as_slice() else { return None };
    let is_year_last = clock.first()?.contains(':') && year.bytes().all(|it| it.is_ascii_digit());
    is_year_last.then(|| format!("{month} {day} {year} {}", clock.join(" ")))
}

/// The date at the start of a text, and the rest.
fn leading_date<'a>(text: &'a str, layout: &str) -> Option<(Date, &'a str)> {
    let (parsed, used) = BrokenDownTime::parse_prefix(layout, text).ok()?;
    let (date, rest) = (parsed.to_date().ok()?, text.get(used..)?);
    let is_whole = date.year() >= 1000 && !rest.starts_with(|it: char| it.is_ascii_digit());
    is_whole.then_some((date, rest))
}

/// `Z`, `UTC`, `CET`, `+01`, `+0100`, `GMT+01:00`. An offset may be followed by its name.
fn zone(text: &str) -> Option<Offset> {
    let upper = text.trim().to_ascii_uppercase();
    let bare = ["UTC", "GMT", "UT", "Z"].iter().find_map(|name| upper.strip_prefix(name));
    let text = bare.unwrap_or(upper.as_str()).trim_start();
    if text.is_empty() {
        return Some(Offset::UTC);
    }
    if let Some((_, hours)) = ZONES.iter().find(|(name, _)| *name == text) {
        return Offset::from_seconds(hours * 3_600).ok();
    }
    let (offset, name) = text.split_once(' ').unwrap_or((text, ""));
    let digits = offset.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
    let is_name = name.starts_with('(') || name.bytes().all(|it| it.is_ascii_alphabetic());
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    let seconds = sign * (i32::from(hours) * 3_600 + i32::from(minutes) * 60);
    Offset::from_seconds(seconds).ok().filter(|_| is_name && hours < 24 && minutes < 60)
}

fn by_layout(text: &str, layout: &str) -> Result<i64, String> {
    let parsed = BrokenDownTime::parse(layout, text).map_err(|error| error.to_string())?;
    if let Some(instant) = parsed.timestamp() {
        return Ok(instant.as_millisecond());
    }
    let civil = parsed.to_datetime().map_err(|error| error.to_string())?;
    if civil.year() < 1000 {
        return Err("%Y is a year of four digits, %y one of two".to_owned());
    }
    if parsed.offset().is_none() && parsed.iana_time_zone().is_some() {
        return Err("a zone has to be an offset (%z), not a name".to_owned());
    }
    ms(civil, parsed.offset().unwrap_or(Offset::UTC)).ok_or_else(|| "it is too late".to_owned())
}

fn ms(civil: DateTime, offset: Offset) -> Option<i64> {
    Some(offset.to_timestamp(civil).ok()?.as_millisecond())
}
