//! Checks a JSON value and goes through its members, without building a tree.

use std::borrow::Cow;
use std::fmt;

use memchr::memchr2_iter;
use serde::de::{Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Cause, Format, ParseError, Spelling};
use crate::units::u64_of;

/// Levels of arrays and objects in one value. Many consumers' parsers recurse.
pub const JSON_DEPTH_MAX: usize = 100;

/// Fails for JSON that is nested deeper than [`JSON_DEPTH_MAX`]. Nothing else is checked.
fn check_depth(json: &[u8]) -> Result<(), ParseError> {
    if json.len() <= JSON_DEPTH_MAX || memchr2_iter(b'{', b'[', json).nth(JSON_DEPTH_MAX).is_none()
    {
        return Ok(());
    }
    let mut depth = 0_usize;
    let mut line = 1;
    let mut is_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\n' => line += 1,
            b'"' => is_string = !is_string,
            b'\\' if is_string => line += u64::from(bytes.next() == Some(&b'\n')),
            b'{' | b'[' if !is_string => depth += 1,
            b'}' | b']' if !is_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > JSON_DEPTH_MAX {
            return Err(ParseError { line, cause: Cause::TooDeep });
        }
    }
    Ok(())
}

/// The syntax error of a top-level value that has run into the next lines. It overrides any fault
/// in the encoding of those lines.
pub(super) fn overrun(bytes: &[u8], line: u64, spelling: Spelling) -> Option<ParseError> {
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
    check_depth(text.as_bytes()).map_err(|it| ParseError { line: line + it.line - 1, ..it })?;
    let Err(error) = serde_json::from_str::<IgnoredAny>(text) else { return Ok(()) };
    let message = error.to_string();
    let what = message.split(" at line ").next().unwrap_or_default();
    let below = u64_of(error.line().saturating_sub(1));
    let column = error.column();
    let why = match format {
        _ if below > 0 => format!("{what} at column {column}, in the value from line {line}"),
        Format::Json => format!("{what} at byte {column} of the value"),
        _ if matches!(text.trim(), "{" | "[" | "[{") => {
            format!("{what}; values that span lines need the format json, not ndjson")
        }
        _ => format!("{what} at column {column}"),
    };
    let at_fault = text.split('\n').nth(error.line().saturating_sub(1));
    let why = match at_fault.and_then(|it| it.get(column.saturating_sub(1)..)).and_then(habit) {
        Some(habit) => format!("{why}; {habit}"),
        None => why,
    };
    Err(ParseError { line: line + below, cause: Cause::Json(why) })
}

/// Names the habit of another language with which the rest of a line begins.
fn habit(rest: &str) -> Option<&'static str> {
    const HABITS: &[(&[&str], &str)] = &[
        (&["NaN", "Inf", "inf"], "JSON has no NaN or Infinity, so write null or a string"),
        (&["None", "True", "False", "undefined"], "JSON's words are null, true and false"),
        (&["'", "“"], "JSON's strings have straight double quotes"),
        (&["//", "/*", "#"], "JSON has no comments"),
    ];
    HABITS.iter().find(|(starts, _)| starts.iter().any(|it| rest.starts_with(it))).map(|it| it.1)
}

/// Calls `each` with the name and the value of each member, both as they are written. Returns
/// whether the text, which is valid JSON, is an object.
pub(super) fn members<'a>(json: &'a str, each: impl FnMut(&'a str, &'a str)) -> bool {
    json.trim_start().starts_with('{')
        && serde_json::Deserializer::from_str(json).deserialize_map(Members(each)).is_ok()
}

/// The text of a string; any other value as it is written.
pub(super) fn unquoted(value: &str) -> Result<Cow<'_, str>, Cause> {
    match value.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        None => Ok(Cow::Borrowed(value)),
        Some(plain) if !plain.contains('\\') => Ok(Cow::Borrowed(plain)),
        Some(_) => serde_json::from_str::<String>(value)
            .map(Cow::Owned)
            .map_err(|_| Cause::Json("a field has half of a surrogate pair".to_owned())),
    }
}

struct Members<F>(F);

impl<'a, F: FnMut(&'a str, &'a str)> Visitor<'a> for Members<F> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((name, value)) = map.next_entry::<&'a RawValue, &'a RawValue>()? {
            (self.0)(name.get(), value.get());
        }
        Ok(())
    }
}
