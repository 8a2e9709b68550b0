//! Reads times in a *layout*: a format of `strptime`, such as `%d.%m.%Y`.

use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;

use super::{normalized, unix_ms};

/// The parts of a time from the largest to the smallest, each with the letters of the directives
/// that set it.
const PARTS: [(&str, &str); 6] = [
    ("year", "YyGgFDs"),
    ("month", "mbBhFDjUVWs"),
    ("day", "deFDjUVWs"),
    ("hour", "HkIlTRs"),
    ("minute", "MTRs"),
    ("second", "STs"),
];
/// The number of leading [`PARTS`] that every layout needs.
const DATE_PARTS: usize = 3;

const MONTH_HINT: &str = "%m is the month and %M the minute";
const SECOND_HINT: &str = "%S is the second and %s the whole time";

/// The reason why a layout would give wrong times.
#[derive(Debug, thiserror::Error)]
pub(super) enum LayoutError {
    #[error("it has the {part} twice; {hint}")]
    RepeatedPart { part: &'static str, hint: &'static str },
    #[error("it has no {0}; a whole layout is %Y-%m-%d %H:%M:%S")]
    MissingPart(&'static str),
    #[error("it has the month after the hour; {MONTH_HINT}")]
    MonthAfterHour,
    #[error("%I needs %p for AM or PM; %H is the hour from 0 to 23")]
    MissingAmOrPm,
}

/// The reason why a text is no time in a layout.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Mismatch(#[from] jiff::Error),
    #[error("%Y is a year of four digits, %y one of two")]
    ShortYear,
    #[error("a zone has to be an offset (%z), not a name")]
    NamedZone,
    #[error("it is too late")]
    OutOfRange,
}

/// Fails for a layout that would give wrong times. `strptime` itself accepts such layouts: for
/// example, it lets a later directive overwrite an earlier one.
pub(super) fn check(layout: &str) -> Result<(), LayoutError> {
    let unescaped = layout.replace("%%", "");
    // Flags and a width may stand between a percent sign and its letter.
    let directives = unescaped
        .split('%')
        .skip(1)
        .filter_map(|after_percent| after_percent.chars().find(char::is_ascii_alphabetic));
    let count =
        |letters: &str| directives.clone().filter(|&letter| letters.contains(letter)).count();

    for (part, letters) in PARTS {
        if count(letters) > 1 {
            let hint = if count("s") > 0 { SECOND_HINT } else { MONTH_HINT };
            return Err(LayoutError::RepeatedPart { part, hint });
        }
    }

    // A layout needs the whole date, and every part that is larger than its smallest one.
    let smallest = PARTS.iter().rposition(|(_, letters)| count(letters) > 0).unwrap_or(0);
    for (part, letters) in &PARTS[..DATE_PARTS.max(smallest + 1)] {
        if count(letters) == 0 {
            return Err(LayoutError::MissingPart(part));
        }
    }

    if unescaped.contains("%H:%m") || unescaped.contains("%I:%m") {
        return Err(LayoutError::MonthAfterHour);
    }
    if count("Il") > 0 && count("pP") == 0 {
        return Err(LayoutError::MissingAmOrPm);
    }
    Ok(())
}

/// Returns the milliseconds since 1970. The spaces in `text` must be [`normalized`].
pub(super) fn read(text: &str, layout: &str) -> Result<i64, ReadError> {
    let layout = normalized(layout);
    let outcome = read_exactly(text, &layout);
    if outcome.is_err() && layout.contains("%z") {
        // In C and Python, %z also takes +01:00 and Z.
        for zone in ["%:z", "Z", "z"] {
            if let Ok(ms) = read_exactly(text, &layout.replace("%z", zone)) {
                return Ok(ms);
            }
        }
    }
    outcome
}

fn read_exactly(text: &str, layout: &str) -> Result<i64, ReadError> {
    let parsed = BrokenDownTime::parse(layout, text)?;
    if let Some(instant) = parsed.timestamp() {
        return Ok(instant.as_millisecond());
    }
    let civil = parsed.to_datetime()?;
    if civil.year() < 1000 {
        return Err(ReadError::ShortYear);
    }
    if parsed.offset().is_none() && parsed.iana_time_zone().is_some() {
        return Err(ReadError::NamedZone);
    }
    unix_ms(civil, parsed.offset().unwrap_or(Offset::UTC)).ok_or(ReadError::OutOfRange)
}
