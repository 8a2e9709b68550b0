//! Formats the current time in UTC.

use jiff::Timestamp;

/// Returns the current time in the form `2026-11-30T08:26:00Z`.
pub fn now() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Returns the current time in a form for folder names: `20261130-082600`.
pub fn stamp() -> String {
    Timestamp::now().strftime("%Y%m%d-%H%M%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_have_their_forms() {
        let form = |text: String| text.replace(|letter: char| letter.is_ascii_digit(), "0");
        assert_eq!(form(now()), "0000-00-00T00:00:00Z");
        assert_eq!(form(stamp()), "00000000-000000");
    }
}
