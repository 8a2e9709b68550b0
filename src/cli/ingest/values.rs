//! Finds where the values of a JSON input end, so that an array of any length is read element by
//! element. Only what stands between the values is checked here.

use memchr::memchr3;

use super::Cause;
use super::divider::Scan;

/// What has come before the next value.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Place {
    #[default]
    Top,
    ArrayStart,
    AfterElement,
    AfterComma,
}

/// What the scan is in the middle of.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Inside {
    #[default]
    Nothing,
    /// A number or a word that is a value of its own.
    Scalar,
    Brackets,
    String,
    Escape,
}

#[derive(Default)]
pub(super) struct Values {
    place: Place,
    inside: Inside,
    /// Open brackets of the current value.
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
    is_found: bool,
}

impl Overrun {
    fn outside_string(&mut self, byte: u8) {
        if !byte.is_ascii_whitespace()
            && let Some(previous) = self.previous.replace(byte)
        {
            self.has_stray_quote |= previous == b'"' && !matches!(byte, b',' | b':' | b']' | b'}');
            self.is_found |= byte == b'{' && !matches!(previous, b',' | b':' | b'[');
        }
    }

    fn inside_string(&mut self, text: &[u8]) {
        self.is_found |= self.has_stray_quote && text.contains(&b'{');
    }
}

impl Values {
    /// Looks at the next bytes, of which there is at least one.
    pub(super) fn scan(&mut self, text: &[u8]) -> Result<Scan, Cause> {
        if self.inside != Inside::Nothing {
            return Ok(self.scan_value(text));
        }
        let blank = text.iter().take_while(|it| b" \t\r\n".contains(it)).count();
        if blank > 0 {
            return Ok(Scan::Between(blank));
        }
        self.place = match (self.place, text[0]) {
            (Place::Top, b'[') => Place::ArrayStart,
            (Place::ArrayStart | Place::AfterElement, b']') => Place::Top,
            (Place::AfterElement, b',') => Place::AfterComma,
            (Place::AfterElement, _) => return Err(wrong("expected `,` or `]` after an element")),
            (Place::AfterComma, b']') => return Err(wrong("trailing comma")),
            (_, b',' | b']' | b'}') => return Err(wrong("expected a value")),
            (place, first) => {
                self.place = if place == Place::Top { place } else { Place::AfterElement };
                self.inside = if is_delimiter(first) { Inside::Brackets } else { Inside::Scalar };
                self.overrun = Overrun::default();
                return Ok(self.scan_value(text));
            }
        };
        Ok(Scan::Between(1))
    }

    /// Whether the latest value can be left out without losing the values after it.
    pub(super) fn can_skip(&self, spans_lines: bool) -> bool {
        let is_delimited = self.inside == Inside::Nothing && self.is_balanced;
        !self.overrun.is_found && (is_delimited || !spans_lines)
    }

    pub(super) fn is_top_level(&self) -> bool {
        self.place == Place::Top
    }

    /// Fails if the input has ended inside the top-level array.
    pub(super) fn finish(&self) -> Result<(), Cause> {
        if self.is_top_level() { Ok(()) } else { Err(wrong("the array is not closed")) }
    }

    fn scan_value(&mut self, text: &[u8]) -> Scan {
        let mut at = 0;
        while at < text.len() {
            if self.inside == Inside::String {
                let plain = memchr3(b'"', b'\\', b'\n', &text[at..]);
                self.overrun.inside_string(&text[at..plain.map_or(text.len(), |it| at + it)]);
                let Some(plain) = plain else { break };
                at += plain;
            } else if self.inside == Inside::Brackets {
                self.overrun.outside_string(text[at]);
            }
            match (self.inside, text[at]) {
                (Inside::Scalar, byte) if is_delimiter(byte) => return self.end(at),
                (Inside::Brackets, b'"') | (Inside::Escape, _) => self.inside = Inside::String,
                (Inside::Brackets, b'{' | b'[') => self.depth += 1,
                (Inside::Brackets, b'}' | b']') => self.depth -= 1,
                (Inside::String, b'\\') => self.inside = Inside::Escape,
                (Inside::String, b'"') => self.inside = Inside::Brackets,
                // No string spans lines, so the value is refused now and not at the input's end.
                (Inside::String, _) => return self.end(at),
                _ => {}
            }
            at += 1;
            if self.inside == Inside::Brackets && self.depth == 0 {
                return self.end(at);
            }
        }
        Scan::More
    }

    fn end(&mut self, used: usize) -> Scan {
        self.is_balanced = self.depth == 0 && self.inside != Inside::String;
        self.inside = Inside::Nothing;
        self.depth = 0;
        Scan::End(used)
    }
}

fn is_delimiter(byte: u8) -> bool {
    b" \t\r\n,[]{}\"".contains(&byte)
}

fn wrong(why: &str) -> Cause {
    Cause::Json(why.to_owned())
}
