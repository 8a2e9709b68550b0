//! Checks a JSON value and goes through its members, without building a tree.

use std::borrow::Cow;
use std::fmt;

use memchr::memchr2_iter;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Cause, Format, ParseError, Spelling};
use crate::units::u64_of;

/// The deepest nesting of arrays and objects in one value. There is a limit because the parsers of
/// many consumers recurse.
pub const JSON_DEPTH_MAX: usize = 100;

/// Fails for JSON that is nested deeper than [`JSON_DEPTH_MAX`]. Nothing else is checked. The text
/// begins on `line`.
fn check_depth(json: &[u8], mut line: u64) -> Result<(), ParseError> {
    // Most values don't have enough opening brackets to be too deep.
    let may_be_too_deep =
        json.len() > JSON_DEPTH_MAX && memchr2_iter(b'{', b'[', json).nth(JSON_DEPTH_MAX).is_some();
    if !may_be_too_deep {
        return Ok(());
    }

    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\n' => line += 1,
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => {
                let escaped = bytes.next();
                if escaped == Some(&b'\n') {
                    line += 1;
                }
            }
            b'{' | b'[' if !is_in_string => depth += 1,
            b'}' | b']' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > JSON_DEPTH_MAX {
            return Err(ParseError { line, cause: Cause::TooDeep });
        }
    }
    Ok(())
}

/// The syntax error of a top-level value that has run into the next lines, with a hint at NDJSON.
/// The caller prefers this error to any fault in the encoding of those lines.
pub(super) fn overrun_error(bytes: &[u8], line: u64, spelling: Spelling) -> Option<ParseError> {
    let mut error = validate(&String::from_utf8_lossy(bytes), line, Format::Json).err()?;
    if let Cause::Json(why) = &mut error.cause {
        let name = if matches!(spelling, Spelling::Flag) { "input_format" } else { "format" };
        let option = spelling.option(name, "ndjson");
        *why = format!("{why}; if each line is a record, {option} checks the lines separately");
    }
    Some(error)
}

/// Fails unless the text, which begins on `line`, is one JSON value.
pub(super) fn validate(text: &str, line: u64, format: Format) -> Result<(), ParseError> {
    check_depth(text.as_bytes(), line)?;
    let Err(error) = serde_json::from_str::<IgnoredAny>(text) else { return Ok(()) };

    // The position in serde's message counts from the start of the value, so it is replaced.
    let message = error.to_string();
    let fault = message.split(" at line ").next().unwrap_or_default();
    let lines_before_fault = error.line().saturating_sub(1);
    let column = error.column();
    let mut why = if lines_before_fault > 0 {
        format!("{fault} at column {column}, in the value from line {line}")
    } else if format == Format::Json {
        format!("{fault} at byte {column} of the value")
    } else if matches!(text.trim(), "{" | "[" | "[{") {
        format!("{fault}; values that span lines need the format json, not ndjson")
    } else {
        format!("{fault} at column {column}")
    };

    if let Some(faulty_line) = text.split('\n').nth(lines_before_fault)
        && let Some(faulty_text) = faulty_line.get(column.saturating_sub(1)..)
        && let Some(hint) = foreign_syntax_hint(faulty_text)
    {
        why = format!("{why}; {hint}");
    }
    Err(ParseError { line: line + u64_of(lines_before_fault), cause: Cause::Json(why) })
}

/// Returns a hint if the text begins with syntax of another language, such as Python's `None`.
fn foreign_syntax_hint(text: &str) -> Option<&'static str> {
    const HINTS: &[(&[&str], &str)] = &[
        (&["NaN", "Inf", "inf"], "JSON has no NaN or Infinity, so write null or a string"),
        (&["None", "True", "False", "undefined"], "JSON's words are null, true and false"),
        (&["'", "“"], "JSON's strings have straight double quotes"),
        (&["//", "/*", "#"], "JSON has no comments"),
    ];
    for (prefixes, hint) in HINTS {
        if prefixes.iter().any(|prefix| text.starts_with(prefix)) {
            return Some(hint);
        }
    }
    None
}

/// Calls `each` with the name and the value of each member, both as they are written. Returns
/// whether the text, which is valid JSON, is an object.
pub(super) fn members<'a>(json: &'a str, each: impl FnMut(&'a str, &'a str)) -> bool {
    json.trim_start().starts_with('{')
        && serde_json::Deserializer::from_str(json).deserialize_map(MemberVisitor { each }).is_ok()
}

/// Returns the text of a JSON string, or any other value as it is written.
pub(super) fn unquoted(value: &str) -> Result<Cow<'_, str>, Cause> {
    let Some(content) = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) else {
        return Ok(Cow::Borrowed(value));
    };
    if !content.contains('\\') {
        return Ok(Cow::Borrowed(content));
    }
    match serde_json::from_str::<String>(value) {
        Ok(text) => Ok(Cow::Owned(text)),
        Err(_) => Err(Cause::Json("a field has half of a surrogate pair".to_owned())),
    }
}

struct MemberVisitor<F> {
    each: F,
}

impl<'a, F: FnMut(&'a str, &'a str)> Visitor<'a> for MemberVisitor<F> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((name, value)) = map.next_entry::<&'a RawValue, &'a RawValue>()? {
            (self.each)(name.get(), value.get());
        }
        Ok(())
    }
}
