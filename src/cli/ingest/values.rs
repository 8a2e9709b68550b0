//! Finds where the values of a JSON input end, so that an array of any length is read element by
//! element. Only the punctuation between the values is checked here; `json` checks each value.

use memchr::memchr3;

use super::Cause;
use super::divider::Scan;

/// The place of the scan between the values: at the top level, or in the top-level array.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Place {
    #[default]
    Top,
    ArrayStart,
    AfterElement,
    AfterComma,
}

/// The part of a value that the scan is in.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Inside {
    #[default]
    /// The scan is between two values.
    Nothing,
    /// A number or a word that is a value of its own.
    Scalar,
    /// Any other value, outside its strings.
    Brackets,
    String,
    /// A string, directly after a backslash.
    Escape,
}

#[derive(Default)]
pub(super) struct Values {
    place: Place,
    inside: Inside,
    /// The number of open brackets in the current value.
    depth: usize,
    /// Whether the latest value ended with all its brackets and strings closed.
    is_balanced: bool,
    overrun: Overrun,
}

/// Detects that a missing bracket or a stray quote has made a value run into the next values.
#[derive(Default)]
struct Overrun {
    /// The last byte outside strings that is not white space. A string counts as its quote.
    previous: Option<u8>,
    /// Whether a string was followed by text, so that strings and structure may be swapped.
    has_stray_quote: bool,
    is_detected: bool,
}

impl Overrun {
    fn outside_string(&mut self, byte: u8) {
        if byte.is_ascii_whitespace() {
            return;
        }
        if let Some(previous) = self.previous {
            let may_follow_string = matches!(byte, b',' | b':' | b']' | b'}');
            self.has_stray_quote |= previous == b'"' && !may_follow_string;
            // An object that begins where no value may begin is probably the next record.
            let may_begin_value = matches!(previous, b',' | b':' | b'[');
            self.is_detected |= byte == b'{' && !may_begin_value;
        }
        self.previous = Some(byte);
    }

    fn inside_string(&mut self, text: &[u8]) {
        self.is_detected |= self.has_stray_quote && text.contains(&b'{');
    }
}

impl Values {
    /// Scans the next bytes of the input. `text` must not be empty.
    pub(super) fn scan(&mut self, text: &[u8]) -> Result<Scan, Cause> {
        if self.inside != Inside::Nothing {
            return Ok(self.scan_value(text));
        }
        let blank_bytes = text.iter().take_while(|byte| b" \t\r\n".contains(byte)).count();
        if blank_bytes > 0 {
            return Ok(Scan::Between(blank_bytes));
        }

        self.place = match (self.place, text[0]) {
            (Place::Top, b'[') => Place::ArrayStart,
            (Place::ArrayStart | Place::AfterElement, b']') => Place::Top,
            (Place::AfterElement, b',') => Place::AfterComma,
            (Place::AfterElement, _) => {
                return Err(syntax_error("expected `,` or `]` after an element"));
            }
            (Place::AfterComma, b']') => return Err(syntax_error("trailing comma")),
            (_, b',' | b']' | b'}') => return Err(syntax_error("expected a value")),
            (_, first_byte) => {
                self.begin_value(first_byte);
                return Ok(self.scan_value(text));
            }
        };
        Ok(Scan::Between(1))
    }

    fn begin_value(&mut self, first_byte: u8) {
        if self.place != Place::Top {
            self.place = Place::AfterElement;
        }
        self.inside = if is_delimiter(first_byte) { Inside::Brackets } else { Inside::Scalar };
        self.overrun = Overrun::default();
    }

    /// Whether the latest value can be left out without losing the values after it.
    pub(super) fn can_skip(&self, spans_lines: bool) -> bool {
        let is_delimited = self.inside == Inside::Nothing && self.is_balanced;
        !self.overrun.is_detected && (is_delimited || !spans_lines)
    }

    pub(super) fn is_top_level(&self) -> bool {
        self.place == Place::Top
    }

    /// Fails if the input has ended inside the top-level array.
    pub(super) fn finish(&self) -> Result<(), Cause> {
        if self.is_top_level() { Ok(()) } else { Err(syntax_error("the array is not closed")) }
    }

    fn scan_value(&mut self, text: &[u8]) -> Scan {
        let mut at = 0;
        while at < text.len() {
            if self.inside == Inside::String {
                // Skip to the next byte that has a meaning in a string.
                let rest = &text[at..];
                let special_at = memchr3(b'"', b'\\', b'\n', rest);
                self.overrun.inside_string(&rest[..special_at.unwrap_or(rest.len())]);
                let Some(special_at) = special_at else { break };
                at += special_at;
            } else if self.inside == Inside::Brackets {
                self.overrun.outside_string(text[at]);
            }
            match (self.inside, text[at]) {
                (Inside::Scalar, byte) if is_delimiter(byte) => return self.end_value(at),
                (Inside::Brackets, b'"') | (Inside::Escape, _) => self.inside = Inside::String,
                (Inside::Brackets, b'{' | b'[') => self.depth += 1,
                (Inside::Brackets, b'}' | b']') => self.depth -= 1,
                (Inside::String, b'\\') => self.inside = Inside::Escape,
                (Inside::String, b'"') => self.inside = Inside::Brackets,
                // This is a newline, which no string may have. Ending the value here refuses it at
                // once, and not only at the end of the input.
                (Inside::String, _) => return self.end_value(at),
                _ => {}
            }
            at += 1;
            if self.inside == Inside::Brackets && self.depth == 0 {
                return self.end_value(at);
            }
        }
        Scan::More
    }

    fn end_value(&mut self, used: usize) -> Scan {
        self.is_balanced = self.depth == 0 && self.inside != Inside::String;
        self.inside = Inside::Nothing;
        self.depth = 0;
        Scan::End(used)
    }
}

fn is_delimiter(byte: u8) -> bool {
    b" \t\r\n,[]{}\"".contains(&byte)
}

fn syntax_error(why: &str) -> Cause {
    Cause::Json(why.to_owned())
}
