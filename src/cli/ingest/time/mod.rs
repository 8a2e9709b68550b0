//! The time of an event, in the spellings that programs and spreadsheets write.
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

/// No spelling is longer.
const TIME_BYTES_MAX: usize = 100;
/// The decimals of a second that jiff reads. RFC 3339 allows any number.
const DECIMALS_MAX: usize = 9;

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

/// The facts about a field of times that only several records can show.
#[derive(Clone, Copy, Default)]
struct Hints {
    /// The unit of a field whose times are clearly counts, although they are far from the present.
    old_unit: Option<Unit>,
    /// Whether floats keep their digits, so that a short one merely ends in zeros.
    is_exact: bool,
    /// Whether every number also spells a date without separators.
    is_compact: bool,
}

/// The time that a text means: ISO 8601 and its relatives, a date with the name of its month, or
/// seconds, milliseconds, microseconds or nanoseconds since 1970, told apart by their size.
///
/// # Errors
/// [`Cause`].
pub fn event_time(text: &str) -> Result<Timestamp, Cause> {
    read(text, None, Hints::default(), Spelling::Query)
}

/// The time that a text means in a format: a unit such as `ms`, or a layout of `strptime`.
///
/// # Errors
/// [`Cause`].
pub fn event_time_as(text: &str, format: &str) -> Result<Timestamp, Cause> {
    check_format(format)?;
    read(text, Some(format), Hints::default(), Spelling::Query)
}

/// Fails for a format that no time could be read with correctly.
pub(super) fn check_format(format: &str) -> Result<(), Cause> {
    let checked = match format {
        _ if is_automatic(format) || Unit::named(format).is_some() => Ok(()),
        _ if format.contains('%') => layout::check(format),
        _ => Err("give s, ms, us, ns, excel, ticks, filetime, ntp or a layout such as %d/%m/%Y"
            .to_owned()),
    };
    checked.map_err(|why| Cause::BadTimeFormat { format: excerpt(format), why })
}

fn is_automatic(format: &str) -> bool {
    ["auto", "iso8601", "rfc3339"].iter().any(|it| it.eq_ignore_ascii_case(format))
}

fn read(
    text: &str,
    format: Option<&str>,
    hints: Hints,
    spelling: Spelling,
) -> Result<Timestamp, Cause> {
    let no_time = || Cause::NoTime(excerpt(text.trim()), spelling);
    let text = &*match text.trim() {
        "" => return Err(Cause::EmptyTime),
        text if text.len() > TIME_BYTES_MAX => return Err(no_time()),
        text => normalized(text),
    };
    let number = Decimal::parse(text.strip_prefix('@').unwrap_or(text));
    if !hints.is_exact && number.as_ref().is_some_and(Decimal::is_rounded) {
        return Err(Cause::RoundedNumber(excerpt(text)));
    }
    let ms = match (format.filter(|it| !is_automatic(it)), number) {
        (Some(format), number) => match Unit::named(format) {
            Some(unit) => number
                .and_then(|it| it.ms(unit))
                .ok_or_else(|| "it is no number, or one beyond the year 9999".to_owned()),
            None => layout::read(&to_nanoseconds(text), format),
        }
        .map_err(|why| Cause::TimeFormat {
            text: excerpt(text),
            format: excerpt(format),
            why,
        })?,
        (None, Some(number)) => number.inferred_ms(hints, spelling)?,
        (None, None) if has_day_or_month_first(text) => {
            return Err(ambiguous_date(text, spelling));
        }
        (None, None) => {
            let text = &*to_nanoseconds(text);
            iso_8601(text)
                .or_else(|| spelled_out(text))
                .or_else(|| powershell(text))
                .ok_or_else(no_time)?
        }
    };
    if ms < 0 { Err(Cause::Before1970(excerpt(text))) } else { Ok(Timestamp(ms)) }
}

/// Replaces Unicode's spaces. Java, .NET and browsers put a narrow one before AM and PM.
fn normalized(text: &str) -> Cow<'_, str> {
    if text.is_ascii() { text.into() } else { text.replace(char::is_whitespace, " ").into() }
}

/// Drops the decimals of a second beyond [`DECIMALS_MAX`].
fn to_nanoseconds(text: &str) -> Cow<'_, str> {
    let Some(start) = text.rfind(['.', ',']).map(|at| at + 1) else { return text.into() };
    match text[start..].bytes().take_while(u8::is_ascii_digit).count() {
        ..=DECIMALS_MAX => text.into(),
        count => [&text[..start + DECIMALS_MAX], &text[start + count..]].concat().into(),
    }
}

/// Reads `/Date(1796047200000)/`, as Windows PowerShell writes a time in JSON.
fn powershell(text: &str) -> Option<i64> {
    Decimal::parse(text.strip_prefix("/Date(")?.strip_suffix(")/")?)?.ms(Unit::Milliseconds)
}

/// Names the possible orders of day and month, in layouts that have the text's own year and clock.
fn ambiguous_date(text: &str, spelling: Spelling) -> Cause {
    let (date, clock) = text.split_once(' ').unwrap_or((text, ""));
    let mark = if date.contains('/') { '/' } else { '-' };
    let comma = if date.ends_with(',') { "," } else { "" };
    let is_short = date.trim_end_matches(',').rsplit(mark).next().is_some_and(|it| it.len() == 2);
    let clocks = [" %I:%M:%S %p", " %I:%M %p", " %H:%M:%S", " %H:%M", " %T%.f", " %T%.f %z", ""];
    let fits = |layout: &&str| BrokenDownTime::parse(layout.trim(), clock).is_ok();
    let clock = clocks.into_iter().find(fits).unwrap_or(" %H:%M");
    let rest = format!("{mark}{}{comma}{clock}", if is_short { "%y" } else { "%Y" });
    let [day, month] = [format!("%d{mark}%m{rest}"), format!("%m{mark}%d{rest}")]
        .map(|it| spelling.option("time_format", it));
    let [day, month] =
        [format!("the day comes first ({day})"), format!("the month comes first ({month})")];
    let subject = format!("the time {:?}", excerpt(text));
    let mut are_days = date.split(mark).map(|it| matches!(it.parse(), Ok(13..=31_u8)));
    let order = match (are_days.next(), are_days.next()) {
        (Some(true), Some(false)) => day,
        (Some(false), Some(true)) => month,
        _ => return Cause::ambiguous(&subject, day, month),
    };
    Cause::Ambiguous(format!("{subject} needs a layout in which {order}"))
}

/// Whether it begins like 03/04/2026 or 3-4-26.
fn has_day_or_month_first(text: &str) -> bool {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    matches!(digits, 1 | 2) && matches!(text.as_bytes()[digits..], [b'/' | b'-', b'0'..=b'9', ..])
}

fn iso_8601(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    // In 14-05, as file names have it, the dash would pass for the sign of a zone.
    let clock = text.split_once(['T', 't', ' ']).map_or("", |it| it.1);
    if clock.as_bytes().get(2) == Some(&b'-') {
        return None;
    }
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
    let date = parsed.to_date().ok()?;
    let rest = text.get(used..)?;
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
    let hours = hours.parse::<u8>().ok()?;
    let minutes = minutes.parse::<u8>().ok()?;
    let is_name = name.starts_with('(') || name.bytes().all(|it| it.is_ascii_alphabetic());
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    let seconds = sign * (i32::from(hours) * 3_600 + i32::from(minutes) * 60);
    Offset::from_seconds(seconds).ok().filter(|_| is_name && hours < 24 && minutes < 60)
}

fn ms(civil: DateTime, offset: Offset) -> Option<i64> {
    // No zone lies beyond these, so 14:00-15:00 is a range of times.
    let is_zone = (-12 * 3_600..=14 * 3_600).contains(&offset.seconds());
    is_zone.then_some(offset.to_timestamp(civil).ok()?.as_millisecond())
}
