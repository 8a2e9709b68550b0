//! The values of `share.auto.offset.reset`.

const MILLISECOND_NS: i128 = 1_000_000;
const SECOND_NS: i128 = 1000 * MILLISECOND_NS;
const FRACTION_DIGITS_MAX: usize = 9;

/// The place at which a share-partition without a start offset begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetReset {
    /// The log start.
    Earliest,
    /// The high watermark.
    Latest,
    /// The first record that is at most so many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses `earliest`, `latest`, or `by_duration:` with a duration that is not negative.
    pub fn parse(text: &str) -> Option<OffsetReset> {
        match text {
            "earliest" => Some(OffsetReset::Earliest),
            "latest" => Some(OffsetReset::Latest),
            _ => {
                let duration = text.strip_prefix("by_duration:")?.to_ascii_uppercase();
                let ns = duration_ns(&duration)?;
                // Java's `Duration` keeps its seconds in a `long`.
                let fits_java = i64::try_from(ns / SECOND_NS).is_ok();
                if ns < 0 || !fits_java {
                    return None;
                }
                let ms = i64::try_from(ns / MILLISECOND_NS).unwrap_or(i64::MAX);
                Some(OffsetReset::ByDuration(ms))
            }
        }
    }
}

/// Parses ISO 8601 as Java does, since Apache brokers read the same stored value: days, hours,
/// minutes and seconds in this order, each with an optional sign.
fn duration_ns(text: &str) -> Option<i128> {
    let parts = text.strip_prefix(['+', '-']).unwrap_or(text).strip_prefix('P')?;
    if parts.is_empty() || parts.ends_with('T') {
        return None;
    }
    let (mut date, mut time) = parts.split_once('T').unwrap_or((parts, ""));
    let days = take_component(&mut date, 'D')?;
    let hours = take_component(&mut time, 'H')?;
    let minutes = take_component(&mut time, 'M')?;
    let rest_ns = if time.is_empty() { 0 } else { seconds_ns(time.strip_suffix('S')?)? };
    if !date.is_empty() {
        return None;
    }

    let total_minutes = (days * 24 + hours) * 60 + minutes;
    Some(sign(text) * (total_minutes * 60 * SECOND_NS + rest_ns))
}

/// Removes a number and its unit from the start of the text. A missing unit counts as 0.
fn take_component(text: &mut &str, unit: char) -> Option<i128> {
    let Some((number, rest)) = text.split_once(unit) else { return Some(0) };
    *text = rest;
    number.parse::<i64>().ok().map(i128::from)
}

/// Parses seconds with an optional fraction, such as `-1.5`, into nanoseconds.
fn seconds_ns(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
    if FRACTION_DIGITS_MAX < fraction.len() || fraction.starts_with(['+', '-']) {
        return None;
    }
    let whole: i64 = whole.parse().ok()?;
    // Padding the fraction to nine digits turns it into nanoseconds.
    let fraction_ns: i64 = format!("{fraction:0<FRACTION_DIGITS_MAX$}").parse().ok()?;
    Some(i128::from(whole) * SECOND_NS + sign(text) * i128::from(fraction_ns))
}

fn sign(text: &str) -> i128 {
    if text.starts_with('-') { -1 } else { 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_those_that_java_takes() {
        let parse = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
        for (text, ms) in [
            ("P1DT1H1M1.5S", 90_061_500),
            ("pt0s", 0),
            ("+P2D", 172_800_000),
            ("PT1M-0,25S", 59_750),
            ("-PT-1.S", 1000),
            ("PT9223372036854775807S", i64::MAX),
        ] {
            assert_eq!(parse(text), Some(OffsetReset::ByDuration(ms)), "{text}");
        }
        let wrong = "|P|PT|P1DT|1h|P1W|P1M|PT1M1H|PT1.5H|PT.5S|PT1| PT1H|-PT1H|PT-0.0001S|PT1.-5S|\
                     PT0.0123456789S|P9223372036854775807D";
        for text in wrong.split('|') {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
