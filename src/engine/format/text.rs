//! Helpers for text files, which a person may have edited.

/// Decodes UTF-8 and strips a byte order mark. Returns `None` if the bytes are not UTF-8.
pub fn of(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(bytes).ok()?;
    Some(text.trim_start_matches('\u{feff}'))
}

/// The lines that are not blank, trimmed, each with its line number. The first line has number 1.
pub(super) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let trimmed_lines = text.lines().map(str::trim);
    (1..).zip(trimmed_lines).filter(|(_, line)| !line.is_empty())
}

/// Whether a character is unsafe to print: a control character, a line or paragraph separator, or a
/// character that changes the direction of the text.
pub fn is_unprintable(character: char) -> bool {
    character.is_control() || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}
