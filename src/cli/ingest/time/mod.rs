//! Parses the time of an event, in the spellings that programs and spreadsheets write.
//!
//! A time without a zone is in UTC. A text that could mean two times is refused.

mod unit;

mod number;

mod layout;

use std::borrow::Cow;

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;

use self::number::{Decimal, Unit};
pub(super) use self::unit::Times;
use super::error::excerpt;
use super::{Cause, Spelling};
use crate::units::Timestamp;

/// The length limit of a time. No spelling is longer.
const TIME_BYTES_MAX: usize = 100;
/// The number of decimals of a second that jiff reads. RFC 3339 allows any number.
const DECIMALS_MAX: usize = 9;

/// The layouts of dates that are read besides ISO 8601. A date with dots is not ambiguous, because
/// no country writes the month first in one.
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
/// The names of zones, with their hours ahead of UTC. Names that several zones share, such as CST
/// and IST, are left out.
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

/// The facts about a field of times that only several records can show.
#[derive(Clone, Copy, Default)]
struct Hints {
    /// Set if the numbers are clearly counts in this unit, although their times are unusually far
    /// from the present.
    old_unit: Option<Unit>,
    /// Whether the writer keeps all digits of its floats. A short float is then not rounded, but
    /// merely ends in zeros.
    is_exact: bool,
    /// Whether every number also spells a date without separators.
    is_compact: bool,
}

/// The time that a text means: ISO 8601 and its relatives, a date with the name of its month, or
/// seconds, milliseconds, microseconds or nanoseconds since 1970, told apart by their size.
///
/// # Errors
/// A [`Cause`] that says why the text can't be read.
pub fn event_time(text: &str) -> Result<Timestamp, Cause> {
    read(text, None, Hints::default(), Spelling::Query)
}

/// The time that a text means in a format: a unit such as `ms`, or a layout of `strptime`.
///
/// # Errors
/// A [`Cause`] that says why the text can't be read.
pub fn event_time_as(text: &str, format: &str) -> Result<Timestamp, Cause> {
    check_format(format)?;
    read(text, Some(format), Hints::default(), Spelling::Query)
}

/// Fails for a format that no time could be read with correctly.
pub(super) fn check_format(format: &str) -> Result<(), Cause> {
    if is_automatic(format) || Unit::named(format).is_some() {
        return Ok(());
    }
    let invalid = |why: String| Cause::BadTimeFormat { format: excerpt(format), why };
    if !format.contains('%') {
        let why = "give s, ms, us, ns, excel, ticks, filetime, ntp or a layout such as %d/%m/%Y";
        return Err(invalid(why.to_owned()));
    }
    layout::check(format).map_err(|error| invalid(error.to_string()))
}

fn is_automatic(format: &str) -> bool {
    ["auto", "iso8601", "rfc3339"].iter().any(|name| name.eq_ignore_ascii_case(format))
}

/// Parses a time. Without a `format`, or with an automatic one, the spelling is inferred.
fn read(
    text: &str,
    format: Option<&str>,
    hints: Hints,
    spelling: Spelling,
) -> Result<Timestamp, Cause> {
    let trimmed = text.trim();
    let no_time = || Cause::NoTime(excerpt(trimmed), spelling);
    if trimmed.is_empty() {
        return Err(Cause::EmptyTime);
    }
    if trimmed.len() > TIME_BYTES_MAX {
        return Err(no_time());
    }

    let text = &*normalized(trimmed);
    let number = Decimal::parse(text.strip_prefix('@').unwrap_or(text));
    if !hints.is_exact && number.as_ref().is_some_and(Decimal::is_rounded) {
        return Err(Cause::RoundedNumber(excerpt(text)));
    }

    let ms = if let Some(format) = format
        && !is_automatic(format)
    {
        read_in_format(text, number, format)?
    } else if let Some(number) = number {
        number.inferred_ms(hints, spelling)?
    } else if has_day_or_month_first(text) {
        return Err(ambiguous_date(text, spelling));
    } else {
        let text = &*to_nanoseconds(text);
        let ms = iso_8601(text).or_else(|| spelled_out(text)).or_else(|| powershell(text));
        ms.ok_or_else(no_time)?
    };
    if ms < 0 { Err(Cause::Before1970(excerpt(text))) } else { Ok(Timestamp(ms)) }
}

/// Reads a time in the unit or the layout that the user has given. `number` is the text as a
/// number, if it is one.
fn read_in_format(text: &str, number: Option<Decimal<'_>>, format: &str) -> Result<i64, Cause> {
    let mismatch = |why| Cause::TimeFormat { text: excerpt(text), format: excerpt(format), why };
    match Unit::named(format) {
        Some(unit) => {
            let ms = number.and_then(|number| number.ms(unit));
            ms.ok_or_else(|| mismatch("it is no number, or one beyond the year 9999".to_owned()))
        }
        None => {
            layout::read(&to_nanoseconds(text), format).map_err(|error| mismatch(error.to_string()))
        }
    }
}

/// Replaces Unicode's spaces by ordinary ones. Java, .NET and browsers put a narrow space before AM
/// and PM.
fn normalized(text: &str) -> Cow<'_, str> {
    if text.is_ascii() { text.into() } else { text.replace(char::is_whitespace, " ").into() }
}

/// Drops the decimals of a second beyond [`DECIMALS_MAX`].
fn to_nanoseconds(text: &str) -> Cow<'_, str> {
    let Some(point_at) = text.rfind(['.', ',']) else { return text.into() };
    let start = point_at + 1;
    let decimals = text[start..].bytes().take_while(u8::is_ascii_digit).count();
    if decimals <= DECIMALS_MAX {
        return text.into();
    }
    [&text[..start + DECIMALS_MAX], &text[start + decimals..]].concat().into()
}

/// Reads `/Date(1796047200000)/`, as Windows PowerShell writes a time in JSON.
fn powershell(text: &str) -> Option<i64> {
    let number = text.strip_prefix("/Date(")?.strip_suffix(")/")?;
    Decimal::parse(number)?.ms(Unit::Milliseconds)
}

/// The error for a date whose order of day and month is unknown. It suggests a layout for each
/// possible order, with the year and the clock as the text writes them.
fn ambiguous_date(text: &str, spelling: Spelling) -> Cause {
    let (date, clock) = text.split_once(' ').unwrap_or((text, ""));
    let mark = if date.contains('/') { '/' } else { '-' };
    let comma = if date.ends_with(',') { "," } else { "" };
    let year = date.trim_end_matches(',').rsplit(mark).next().unwrap_or_default();
    let year_layout = if year.len() == 2 { "%y" } else { "%Y" };
    let clocks = [" %I:%M:%S %p", " %I:%M %p", " %H:%M:%S", " %H:%M", " %T%.f", " %T%.f %z", ""];
    let fits_clock = |layout: &&str| BrokenDownTime::parse(layout.trim(), clock).is_ok();
    let clock_layout = clocks.into_iter().find(fits_clock).unwrap_or(" %H:%M");

    let rest = format!("{mark}{year_layout}{comma}{clock_layout}");
    let day_option = spelling.option("time_format", format!("%d{mark}%m{rest}"));
    let month_option = spelling.option("time_format", format!("%m{mark}%d{rest}"));
    let day_first = format!("the day comes first ({day_option})");
    let month_first = format!("the month comes first ({month_option})");

    // A number above 12 can only be the day. The date is refused all the same, but with one layout.
    let subject = format!("the time {:?}", excerpt(text));
    let mut must_be_day = date.split(mark).map(|number| matches!(number.parse(), Ok(13..=31_u8)));
    let first_must_be_day = must_be_day.next();
    let second_must_be_day = must_be_day.next();
    let order = match (first_must_be_day, second_must_be_day) {
        (Some(true), Some(false)) => day_first,
        (Some(false), Some(true)) => month_first,
        _ => return Cause::ambiguous(&subject, day_first, month_first),
    };
    Cause::Ambiguous(format!("{subject} needs a layout in which {order}"))
}

/// Whether the text begins like 03/04/2026 or 3-4-26.
fn has_day_or_month_first(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    matches!(digits, 1 | 2) && matches!(text.as_bytes()[digits..], [b'/' | b'-', b'0'..=b'9', ..])
}

fn iso_8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    // File names write a clock as 14-05, where the dash would pass for the sign of a zone.
    let clock = text.split_once(['T', 't', ' ']).map_or("", |(_, clock)| clock);
    if clock.as_bytes().get(2) == Some(&b'-') {
        return None;
    }
    let offset = match pieces.to_numeric_offset() {
        Some(offset) => offset,
        // There is no database to look up a zone such as [Europe/Paris].
        None if text.ends_with(']') => return None,
        None => Offset::UTC,
    };
    let time = pieces.time().unwrap_or(Time::midnight());
    unix_ms(pieces.date().to_datetime(time), offset)
}

/// Reads a date that may be followed by a clock and a zone, as in RFC 2822 and Apache's logs.
fn spelled_out(text: &str) -> Option<i64> {
    let text = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let text = without_weekday(text);
    let reordered = with_year_before_clock(text);
    let text = reordered.as_deref().unwrap_or(text);

    let (date, after_date) = DATES.iter().find_map(|layout| leading_date(text, layout))?;
    let rest = after_date.trim_start_matches(['T', 't', ' ', ':', ',', '_']).replace(',', ".");
    match CLOCKS.iter().find_map(|layout| leading_clock(&rest, layout)) {
        Some((clock, after_clock)) => unix_ms(date.to_datetime(clock), zone(after_clock)?),
        None if rest.is_empty() => unix_ms(date.to_datetime(Time::midnight()), Offset::UTC),
        None => None,
    }
}

fn without_weekday(text: &str) -> &str {
    let is_weekday = |start: &str| WEEKDAYS.iter().any(|day| day.eq_ignore_ascii_case(start));
    if !text.get(..3).is_some_and(is_weekday) {
        return text;
    }
    text.trim_start_matches(char::is_alphabetic).trim_start_matches([',', ' '])
}

/// C's `asctime` and the `date` command put the year last, after the clock and the zone. This moves
/// such a year to the date, and returns `None` for any other text.
fn with_year_before_clock(text: &str) -> Option<String> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let [month, day, clock @ .., year] = words.as_slice() else { return None };
    let is_year_last =
        clock.first()?.contains(':') && year.bytes().all(|byte| byte.is_ascii_digit());
    is_year_last.then(|| format!("{month} {day} {year} {}", clock.join(" ")))
}

/// The date at the start of a text, and the rest.
fn leading_date<'a>(text: &'a str, layout: &str) -> Option<(Date, &'a str)> {
    let (parsed, used) = BrokenDownTime::parse_prefix(layout, text).ok()?;
    let date = parsed.to_date().ok()?;
    let rest = text.get(used..)?;
    let is_whole = date.year() >= 1000 && !rest.starts_with(|next: char| next.is_ascii_digit());
    is_whole.then_some((date, rest))
}

/// The clock at the start of a text, and the rest.
fn leading_clock<'a>(text: &'a str, layout: &str) -> Option<(Time, &'a str)> {
    let (parsed, used) = BrokenDownTime::parse_prefix(layout, text).ok()?;
    Some((parsed.to_time().ok()?, text.get(used..)?))
}

/// Reads a zone such as `Z`, `UTC`, `CET`, `+01`, `+0100` or `GMT+01:00`. An offset may be followed
/// by the zone's name.
fn zone(text: &str) -> Option<Offset> {
    let upper = text.trim().to_ascii_uppercase();
    let after_utc = ["UTC", "GMT", "UT", "Z"].iter().find_map(|name| upper.strip_prefix(name));
    let text = after_utc.unwrap_or(upper.as_str()).trim_start();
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
    let hours = hours.parse::<u8>().ok()?;
    let minutes = minutes.parse::<u8>().ok()?;
    let is_name = name.starts_with('(') || name.bytes().all(|byte| byte.is_ascii_alphabetic());
    if !is_name || hours >= 24 || minutes >= 60 {
        return None;
    }

    let sign = if offset.starts_with('-') { -1 } else { 1 };
    Offset::from_seconds(sign * (i32::from(hours) * 3_600 + i32::from(minutes) * 60)).ok()
}

/// The milliseconds since 1970. Returns `None` if the time is out of range, or if no zone has this
/// offset: `14:00-15:00` is a range of times, and no time with an offset.
fn unix_ms(civil: DateTime, offset: Offset) -> Option<i64> {
    let is_zone = (-12 * 3_600..=14 * 3_600).contains(&offset.seconds());
    if !is_zone {
        return None;
    }
    Some(offset.to_timestamp(civil).ok()?.as_millisecond())
}
