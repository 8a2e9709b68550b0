//! Times in a layout of `strptime` that the user gives.

use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::Offset;

use super::{ms, normalized};

/// Each part of a time, with the directives that set it.
const PARTS: [(&str, &str); 6] = [
    ("year", "YyGgFDs"),
    ("month", "mbBhFDjUVWs"),
    ("day", "deFDjUVWs"),
    ("hour", "HkIlTRs"),
    ("minute", "MTRs"),
    ("second", "STs"),
];
const CASE: &str = "%m is the month and %M the minute";

/// Fails for a layout that would give wrong times, because `strptime` lets a later field overwrite
/// an earlier one.
pub(super) fn check(layout: &str) -> Result<(), String> {
    let bare = layout.replace("%%", "");
    let directives =
        bare.split('%').skip(1).filter_map(|it| it.chars().find(char::is_ascii_alphabetic));
    let count = |letters: &str| directives.clone().filter(|it| letters.contains(*it)).count();
    if let Some((part, _)) = PARTS.iter().find(|(_, letters)| count(letters) > 1) {
        let hint = if count("s") > 0 { "%S is the second and %s the whole time" } else { CASE };
        return Err(format!("it has the {part} twice; {hint}"));
    }
    let last = PARTS.iter().rposition(|(_, letters)| count(letters) > 0).unwrap_or(0);
    if let Some((part, _)) = PARTS[..=last.max(2)].iter().find(|(_, letters)| count(letters) == 0) {
        return Err(format!("it has no {part}; a whole layout is %Y-%m-%d %H:%M:%S"));
    }
    if bare.contains("%H:%m") || bare.contains("%I:%m") {
        return Err(format!("it has the month after the hour; {CASE}"));
    }
    if count("Il") > 0 && count("pP") == 0 {
        return Err("%I needs %p for AM or PM; %H is the hour from 0 to 23".to_owned());
    }
    Ok(())
}

/// The milliseconds of a text whose spaces are [`normalized`].
pub(super) fn read(text: &str, layout: &str) -> Result<i64, String> {
    let layout = normalized(layout);
    exactly(text, &layout).or_else(|why| {
        // In C and Python, %z also takes +01:00 and Z.
        let zones = ["%:z", "Z", "z"].into_iter().filter(|_| layout.contains("%z"));
        zones
            .map(|zone| layout.replace("%z", zone))
            .find_map(|it| exactly(text, &it).ok())
            .ok_or(why)
    })
}

fn exactly(text: &str, layout: &str) -> Result<i64, String> {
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
