//! Formats times and durations for people.

use crate::query::time::{self, DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS};

/// Formats a timestamp in UTC, such as `2023-11-14 22:13:20.123`. A negative timestamp becomes
/// `no time`.
pub fn utc(ms: i64) -> String {
    if ms < 0 {
        return "no time".to_owned();
    }
    time::utc(ms).replace('T', " ").trim_end_matches('Z').to_owned()
}

/// Formats a duration in its largest unit and the next smaller one, such as `1 min 1 s`. A negative
/// duration becomes `0 ms`.
pub fn span(ms: i64) -> String {
    let units = [(DAY_MS, "d"), (HOUR_MS, "h"), (MINUTE_MS, "min"), (SECOND_MS, "s"), (1, "ms")];
    let Some(largest) = units.iter().position(|(unit_ms, _)| *unit_ms <= ms) else {
        return "0 ms".to_owned();
    };
    let (unit_ms, unit) = units[largest];
    let mut text = format!("{} {unit}", ms / unit_ms);

    if let Some((smaller_ms, smaller_unit)) = units.get(largest + 1) {
        let count = ms % unit_ms / smaller_ms;
        if count != 0 {
            text.push_str(&format!(" {count} {smaller_unit}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_those_of_the_calendar() {
        for (ms, text) in [
            (0, "1970-01-01 00:00:00.000"),
            (951_782_399_999, "2000-02-28 23:59:59.999"),
            (951_782_400_000, "2000-02-29 00:00:00.000"),
            (1_700_000_000_123, "2023-11-14 22:13:20.123"),
            (4_107_542_400_000, "2100-03-01 00:00:00.000"),
            (-1, "no time"),
        ] {
            assert_eq!(utc(ms), text);
        }
    }

    #[test]
    fn spans_have_two_units() {
        for (ms, text) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (61_005, "1 min 1 s"),
            (3_600_000, "1 h"),
            (604_800_001, "7 d"),
            (90_061_000, "1 d 1 h"),
        ] {
            assert_eq!(span(ms), text);
        }
    }
}
