//! Inspects the outer object of Confluent's v1 and v2 bodies, `{"records":[...]}`.

use std::fmt;

use axum::http::header::{ACCEPT, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

use super::embedded::{self, Embedded, Text};
use crate::rest::error::RestError;

const EXAMPLE: &str = r#"{"records":[{"value":...}]}"#;
const TYPES: &str = "Content-Type application/vnd.kafka.json.v2+json for JSON values, or \
                     application/vnd.kafka.binary.v2+json for base64";
/// The length of a string's start that is tested for base64. It is a multiple of four.
const SAMPLE_BYTES_MAX: usize = 4096;

/// The body's outer object. Other fields are ignored, since clients send schema fields with any
/// media type.
#[derive(Deserialize)]
struct Envelope<'a> {
    #[serde(borrow)]
    records: Option<&'a RawValue>,
}

/// One element of `records`. Unknown fields are refused, or an event that is not wrapped in `value`
/// would be stored as null.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Element<'a> {
    #[serde(borrow)]
    pub key: Option<&'a RawValue>,
    #[serde(borrow)]
    pub value: Option<&'a RawValue>,
    pub partition: Option<i32>,
}

/// The sender of `application/vnd.kafka.v1+json`. Confluent defines that type as base64, but
/// rsyslog uses it for JSON values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum V1Sender {
    /// A client that names one of Confluent's types in `Accept`.
    Confluent,
    /// A client without such an `Accept` and without a `User-Agent`.
    LikeRsyslog,
    Unknown,
}

impl V1Sender {
    pub fn of(headers: &HeaderMap) -> V1Sender {
        let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
        if accepted.any(|types| types.to_ascii_lowercase().contains("vnd.kafka")) {
            return V1Sender::Confluent;
        }
        if headers.contains_key(USER_AGENT) { V1Sender::Unknown } else { V1Sender::LikeRsyslog }
    }

    /// Decides how the keys and values of this sender's body are encoded.
    pub fn embedded(self, body: &[u8]) -> Result<Embedded, RestError> {
        let array = records(body).ok().or_else(|| bare_records(body));
        let survey = Survey::of(array.unwrap_or_default());
        let is_mostly_base64 = survey.fields < 2 * survey.base64_fields;
        let is_all_base64 = 0 < survey.fields && survey.base64_fields == survey.fields;

        if self == V1Sender::Confluent && is_mostly_base64 {
            return Ok(Embedded::Base64);
        }
        if !is_all_base64 || self == V1Sender::LikeRsyslog {
            return Ok(Embedded::Json);
        }
        if 0 < survey.evident_base64_fields {
            return Ok(Embedded::Base64);
        }
        Err(RestError::unsupported(format!(
            "the values may be JSON strings or base64, and application/vnd.kafka.v1+json is \
             in use for both; send {TYPES}"
        )))
    }
}

/// Returns the value of `records`, as a part of the body.
pub fn records(body: &[u8]) -> Result<&[u8], RestError> {
    if body.trim_ascii().is_empty() {
        return Err(no_records());
    }
    let envelope: Envelope<'_> = embedded::object(body, 1, EXAMPLE)?;
    let records = envelope.records.ok_or_else(no_records)?;
    Ok(records.get().as_bytes())
}

/// Returns the array of a body that has no field but `records`. The array is not parsed, so it may
/// have a malformed element.
pub fn bare_records(body: &[u8]) -> Option<&[u8]> {
    let mut rest = body.trim_ascii().strip_suffix(b"}")?;
    for token in ["{", "\"records\"", ":"] {
        rest = rest.strip_prefix(token.as_bytes())?.trim_ascii();
    }
    (rest.starts_with(b"[") && rest.ends_with(b"]")).then_some(rest)
}

/// Whether the body has exactly the form of Confluent's v2.
pub fn is_v2(body: &[u8]) -> bool {
    let Some(array) = bare_records(body) else { return false };
    let survey = Survey::of(array);
    0 < survey.values && !survey.has_other_json
}

pub fn no_records() -> RestError {
    let message = format!("records is missing or empty; the body is of the form {EXAMPLE}");
    RestError::new(StatusCode::UNPROCESSABLE_ENTITY, 422, message)
}

/// Counts the kinds of keys and values in an array of records.
#[derive(Default)]
struct Survey {
    /// Whether the text is anything but one array of well-formed records.
    has_other_json: bool,
    /// The number of values that are not null.
    values: usize,
    /// The number of keys and values that are not null.
    fields: usize,
    /// The number of those fields that are strings of valid base64.
    base64_fields: usize,
    /// The number of base64 fields that can't be ordinary words, because they have padding or
    /// decode to text.
    evident_base64_fields: usize,
}

impl Survey {
    fn of(array: &[u8]) -> Survey {
        let mut survey = Survey::default();
        let mut json = serde_json::Deserializer::from_slice(array);
        let outcome = json.deserialize_seq(&mut survey).and_then(|()| json.end());
        if outcome.is_err() {
            survey.has_other_json = true;
        }
        survey
    }

    fn count(&mut self, field: &RawValue) {
        self.fields += 1;
        let Ok(Text(text)) = serde_json::from_str(field.get()) else { return };
        let sample = &text.as_bytes()[..text.len().min(SAMPLE_BYTES_MAX)];
        let Ok(decoded) = STANDARD.decode(sample) else { return };
        self.base64_fields += 1;

        let decodes_to_text = std::str::from_utf8(&decoded).is_ok_and(|decoded| {
            !decoded.is_empty() && !decoded.trim_ascii_end().contains(char::is_control)
        });
        if decodes_to_text || text.ends_with('=') {
            self.evident_base64_fields += 1;
        }
    }
}

impl<'a> Visitor<'a> for &mut Survey {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut array: A) -> Result<(), A::Error> {
        while let Some(json) = array.next_element::<&'a RawValue>()? {
            let element = embedded::object::<Element<'_>>(json.get().as_bytes(), 1, EXAMPLE);
            let Ok(element) = element else {
                self.has_other_json = true;
                continue;
            };
            if let Some(key) = element.key {
                self.count(key);
            }
            if let Some(value) = element.value {
                self.values += 1;
                self.count(value);
            }
        }
        Ok(())
    }
}
