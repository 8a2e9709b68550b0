//! Decodes the JSON records of Confluent's v2 and v3 bodies, with their embedded keys and values.

use std::borrow::Cow;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::destination::Destination;
use crate::ingest::{Format, Options};
use crate::rest::error::RestError;
use crate::units::u64_of;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// The encoding of a key or value inside JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Embedded {
    /// Any JSON, stored as its text. A string keeps its quotes.
    Json,
    /// A string of base64.
    Base64,
    /// A string, stored without quotes.
    Text,
}

/// A JSON string, which is copied only if it has escapes.
#[derive(Deserialize)]
pub struct Text<'a>(#[serde(borrow)] pub Cow<'a, str>);

impl Embedded {
    /// Decodes `json` into `buffer`. `line` and `what` locate the value in an error message.
    pub fn decode<'b>(
        self,
        json: Option<&RawValue>,
        buffer: &'b mut Vec<u8>,
        line: u64,
        what: &str,
    ) -> Result<Option<&'b [u8]>, RestError> {
        let Some(json) = json.map(RawValue::get) else { return Ok(None) };
        buffer.clear();
        let invalid = |expected: &str| {
            RestError::bad_request(format!("{what} is not {expected}")).at_line(line)
        };
        match self {
            Embedded::Json => compact(json, buffer),
            Embedded::Base64 => {
                let not_base64 = || invalid("a string of base64, which the binary type needs");
                let Text(text) = serde_json::from_str(json).map_err(|_| not_base64())?;
                BASE64.decode_vec(text.as_bytes(), buffer).map_err(|_| not_base64())?;
            }
            Embedded::Text => {
                let Text(text) = serde_json::from_str(json).map_err(|_| invalid("a string"))?;
                buffer.extend_from_slice(text.as_bytes());
            }
        }
        Ok(Some(buffer.as_slice()))
    }
}

/// The parser's options for splitting a body into record objects. An escape turns one byte into
/// six, so an object above this size limit can't be a record that the topic accepts.
pub fn options(destination: &Destination) -> Options {
    let mut options = Options::new(Format::Json);
    options.record_bytes_max = 8 * destination.batch_bytes_max + (64 << 10);
    options
}

/// Deserializes a JSON object that begins on `line`. Unlike serde, it refuses an array of the
/// fields.
pub fn object<'a, T: Deserialize<'a>>(
    json: &'a [u8],
    line: u64,
    example: &str,
) -> Result<T, RestError> {
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(
            RestError::bad_request(format!("expected an object such as {example}")).at_line(line)
        );
    }
    serde_json::from_slice(json).map_err(|error| {
        let line = line + u64_of(error.line().saturating_sub(1));
        let text = error.to_string();
        // The position in serde's message is relative to the object, so it is cut off.
        let cause = text.rsplit_once(" at line ").map_or(text.as_str(), |(cause, _)| cause);
        RestError::bad_request(cause).at_line(line)
    })
}

/// Writes valid JSON as Confluent's proxy does, without spaces and needless escapes. The bytes of a
/// key decide its partition, so they must not depend on the client's JSON library.
fn compact(json: &str, out: &mut Vec<u8>) {
    let mut rest = json;
    loop {
        let (outside_strings, from_quote) = rest.split_at(rest.find('"').unwrap_or(rest.len()));
        out.extend(outside_strings.bytes().filter(|byte| !byte.is_ascii_whitespace()));
        if from_quote.is_empty() {
            return;
        }

        // A string with escapes is decoded and encoded again. Decoding fails for half of a
        // surrogate pair, which can only be written as an escape. Such a string is copied as it is.
        let (literal, after) = from_quote.split_at(string_length(from_quote.as_bytes()));
        if literal.contains('\\')
            && let Ok(text) = serde_json::from_str::<String>(literal)
        {
            serde_json::to_writer(&mut *out, &text).expect("memory takes it");
        } else {
            out.extend_from_slice(literal.as_bytes());
        }
        rest = after;
    }
}

/// The length of the string literal at the start of `json`, including its quotes.
fn string_length(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(rest) = json.get(at..)
        && let Some(skipped) = memchr::memchr2(b'"', b'\\', rest)
    {
        at += skipped;
        if json[at] == b'"' {
            return at + 1;
        }
        // A backslash is skipped together with the byte that it escapes.
        at += 2;
    }
    json.len()
}
