//! Values with units, such as `7d` and `10GiB`. They are converted where a person writes them,
//! because the wire protocol and the metadata log hold only Kafka's plain numbers.

use super::span::{HOUR_MS, MINUTE_MS, SECOND_MS, Span};

/// The words that name a unit of time in a setting's name, each with its length in milliseconds.
const TIME_UNITS: [(&str, i64); 4] =
    [("ms", 1), ("seconds", SECOND_MS), ("minutes", MINUTE_MS), ("hours", HOUR_MS)];
/// The endings of settings that count bytes without having that word in their names.
const SIZE_ENDINGS: [&str; 4] =
    [".buffer.size", ".receive.size", ".request.size", ".throttled.rate"];

/// A value whose unit is unknown, or doesn't suit its setting.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum UnitError {
    /// The setting counts this unit of time, and the value is no span.
    #[error("write a number of {0}, or a span such as 90s, 15min, 1d12h or 2w")]
    NotASpan(&'static str),
    /// The setting counts this unit of time, and the span is no multiple of the unit.
    #[error("the span must be a whole number of {0}")]
    NotWhole(&'static str),
    /// The setting counts bytes, and the value is no size.
    #[error("write a number of bytes, or a size such as 500MB or 1.5GiB")]
    NotASize,
}

/// Converts a span or a size to the unit in the setting's name. Other values stay as they are.
/// The name decides, and not our table, so that this works for any broker's settings.
///
/// # Errors
/// If the value's unit is unknown or doesn't suit the setting.
pub fn without_unit(name: &str, value: &str) -> Result<String, UnitError> {
    let text = value.trim();
    // A span in ISO 8601 begins with `P`.
    let has_unit = text.starts_with(|first: char| first.is_ascii_digit() || first == 'P')
        && text.ends_with(char::is_alphabetic);
    if !has_unit {
        return Ok(value.to_owned());
    }

    let name_has = |word: &str| name.split('.').any(|part| part == word);
    if let Some((unit, unit_ms)) = TIME_UNITS.into_iter().find(|(unit, _)| name_has(unit)) {
        // Units are case-sensitive: reading a month's `1M` as a minute would delete records.
        let Span(ms) = text.parse().map_err(|_| UnitError::NotASpan(unit))?;
        if ms % unit_ms != 0 {
            return Err(UnitError::NotWhole(unit));
        }
        return Ok((ms / unit_ms).to_string());
    }

    if name_has("bytes") || SIZE_ENDINGS.iter().any(|ending| name.ends_with(ending)) {
        let is_rate = name_has("rate") || name_has("second");
        let size = if is_rate { text.strip_suffix("/s").unwrap_or(text) } else { text };
        let bytes = parse_size(size).ok_or(UnitError::NotASize)?;
        return Ok(bytes.to_string());
    }
    Ok(value.to_owned())
}

/// Parses `500000`, `50MB` or `1.5GiB`. A letter alone is a power of 1024, as for curl and dd.
pub fn parse_size(text: &str) -> Option<u64> {
    let is_unit = |letter: char| !letter.is_ascii_digit() && letter != '.';
    let unit_start = text.find(is_unit).unwrap_or(text.len());
    let (number, unit) = text.split_at(unit_start);
    let factor: u128 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "tb" => 1_000_000_000_000,
        "k" | "ki" | "kib" => 1 << 10,
        "m" | "mi" | "mib" => 1 << 20,
        "g" | "gi" | "gib" => 1 << 30,
        "t" | "ti" | "tib" => 1 << 40,
        _ => return None,
    };

    // The arithmetic is exact: 1.5 is computed as 15 / 10.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let decimals = u32::try_from(fraction.len()).ok()?;
    let scale = 10_u128.checked_pow(decimals)?;
    let bytes = (u128::from(digits) * factor).div_ceil(scale);
    u64::try_from(bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_decides_the_unit() {
        for (name, value, expected) in [
            ("retention.ms", "7d", Some("604800000")),
            ("retention.ms", "PT1M", Some("60000")),
            ("retention.ms", "-1", Some("-1")),
            ("log.retention.hours", "1w", Some("168")),
            ("retention.bytes", "10GiB", Some("10737418240")),
            ("retention.bytes", "1.5 tb", Some("1500000000000")),
            ("leader.replication.throttled.rate", "5MB/s", Some("5000000")),
            ("broker.rack", "1d", Some("1d")),
            ("group.max.size", "1k", Some("1k")),
            ("log.retention.hours", "90m", None),
            ("retention.ms", "1M", None),
            ("retention.ms", "P1M", None),
            ("retention.ms", "99999999999999w", None),
            ("retention.bytes", "7d", None),
            ("retention.bytes", "1,5GB", None),
        ] {
            assert_eq!(without_unit(name, value).ok().as_deref(), expected, "{name}={value}");
        }
    }
}
