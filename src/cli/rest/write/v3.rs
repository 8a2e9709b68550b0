//! Parses Confluent's v3 bodies, which are a sequence of record objects.
//!
//! Confluent's proxy responds to each record as it arrives, and puts errors inside a 200. This port
//! waits for the end of the body, and puts errors inside a 200 only if the request asks for that.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::batches::{Header, Record};
use super::embedded::{self, Embedded, Text};
use super::intake::Intake;
use crate::ingest::{self, Parsed};
use crate::rest::error::RestError;
use crate::security::quoted;
use crate::units::Timestamp;

const EXAMPLE: &str = r#"{"value":{"type":"JSON","data":...}}"#;
/// The memory per byte of a record's JSON headers. The shortest header has 12 bytes, and needs
/// about ten times as many once parsed.
const HEADER_GROWTH_MAX: usize = 16;

/// The data that the response reports for a record, apart from its offset.
pub struct Summary {
    pub partition: i32,
    pub timestamp: Timestamp,
    pub key: Option<FieldSummary>,
    pub value: Option<FieldSummary>,
}

/// The data that the response reports for a key or a value.
#[derive(Clone, Copy)]
pub struct FieldSummary {
    pub encoding: Embedded,
    /// The decoded size in bytes.
    pub size: usize,
}

/// A decoded key or value.
#[derive(Clone, Copy)]
struct Field<'a> {
    encoding: Embedded,
    bytes: &'a [u8],
}

impl Field<'_> {
    fn summary(self) -> FieldSummary {
        FieldSummary { encoding: self.encoding, size: self.bytes.len() }
    }
}

/// The JSON object of one record.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Element<'a> {
    partition_id: Option<i32>,
    #[serde(borrow)]
    timestamp: Option<&'a RawValue>,
    #[serde(borrow)]
    headers: Option<&'a RawValue>,
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

/// The JSON object of a record header.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NamedValue<'a> {
    name: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

/// The JSON object of a key or a value.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Data<'a> {
    #[serde(borrow, rename = "type")]
    kind: Option<Text<'a>>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    // Generated clients send the fields for a schema registry as null.
    subject: Option<IgnoredAny>,
    subject_name_strategy: Option<IgnoredAny>,
    schema_id: Option<IgnoredAny>,
    schema_version: Option<IgnoredAny>,
    schema: Option<IgnoredAny>,
}

/// A header's name and value.
type OwnedHeader = (String, Option<Vec<u8>>);

/// Adds the records of a v3 body to the intake. Returns each record's summary, or `None` for an
/// invalid record.
pub fn parse(body: &[u8], intake: &mut Intake<'_>) -> Result<Vec<Option<Summary>>, RestError> {
    let mut summaries = Vec::new();
    let mut key_buffer = Vec::new();
    let mut value_buffer = Vec::new();
    intake.read(
        body,
        embedded::options(intake.batcher.destination),
        0,
        |intake, parsed| add_record(&parsed, &mut key_buffer, &mut value_buffer, intake),
        |memory, summary| memory.push(&mut summaries, summary),
    )?;
    if summaries.is_empty() {
        return Err(RestError::bad_request(format!(
            "line 1: the body has no record such as {EXAMPLE}"
        )));
    }
    Ok(summaries)
}

/// Confluent's name for an encoding, as in the field `type`.
pub fn type_name(embedded: Embedded) -> &'static str {
    match embedded {
        Embedded::Json => "JSON",
        Embedded::Base64 => "BINARY",
        Embedded::Text => "STRING",
    }
}

/// Decodes one record object, and adds the record to the intake.
fn add_record(
    parsed: &Parsed<'_>,
    key_buffer: &mut Vec<u8>,
    value_buffer: &mut Vec<u8>,
    intake: &mut Intake<'_>,
) -> Result<Summary, RestError> {
    let line = parsed.line;
    let element: Element<'_> = embedded::object(parsed.value, line, EXAMPLE)?;
    let header_bytes = element.headers.map_or(0, |json| json.get().len());
    intake.memory.charge_scratch(2 * parsed.value.len() + HEADER_GROWTH_MAX * header_bytes)?;

    let owned_headers = match element.headers {
        Some(json) => decode_headers(json, line)?,
        None => Vec::new(),
    };
    let headers: Vec<Header<'_>> =
        owned_headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref())).collect();
    let key = decode_field(element.key, key_buffer, line, "the key")?;
    let value = decode_field(element.value, value_buffer, line, "the value")?;
    let timestamp = element.timestamp.map(|json| decode_timestamp(json, line)).transpose()?;

    let partition = intake.push(&Record {
        line,
        partition: element.partition_id,
        timestamp,
        key: key.map(|field| field.bytes),
        value: value.map(|field| field.bytes),
        headers: &headers,
    })?;
    Ok(Summary {
        partition,
        timestamp: timestamp.unwrap_or(intake.batcher.now()),
        key: key.map(Field::summary),
        value: value.map(Field::summary),
    })
}

/// Decodes a key or a value into `buffer`. `line` and `what` locate it in an error message.
fn decode_field<'b>(
    json: Option<&RawValue>,
    buffer: &'b mut Vec<u8>,
    line: u64,
    what: &str,
) -> Result<Option<Field<'b>>, RestError> {
    let Some(json) = json else { return Ok(None) };
    let example = r#"{"type":"JSON","data":...}"#;
    let invalid = |why: &str| RestError::bad_request(format!("{what} {why}")).at_line(line);
    let Data { kind, data, subject, subject_name_strategy, schema_id, schema_version, schema } =
        embedded::object(json.get().as_bytes(), line, example)?;
    if subject.or(subject_name_strategy).or(schema_id).or(schema_version).or(schema).is_some() {
        return Err(invalid("names a schema or a subject, but there is no schema registry"));
    }
    let Some(Text(name)) = kind else {
        if data.is_none() {
            return Ok(None);
        }
        return Err(invalid(&format!("has no type; write it as {example}")));
    };
    let mut encodings = [Embedded::Json, Embedded::Base64, Embedded::Text].into_iter();
    let Some(encoding) =
        encodings.find(|&encoding| type_name(encoding).eq_ignore_ascii_case(&name))
    else {
        return Err(invalid(&format!(
            "has the type {}; without a schema registry the types are JSON, BINARY and STRING",
            quoted(&name)
        )));
    };
    let bytes = encoding.decode(data, buffer, line, what)?;
    Ok(bytes.map(|bytes| Field { encoding, bytes }))
}

fn decode_headers(json: &RawValue, line: u64) -> Result<Vec<OwnedHeader>, RestError> {
    let example = r#"{"name":"...","value":"BASE64"}"#;
    let listed: Vec<&RawValue> = serde_json::from_str(json.get()).map_err(|_| {
        RestError::bad_request(format!("headers is not an array of {example}")).at_line(line)
    })?;
    let header = |json: &RawValue| -> Result<OwnedHeader, RestError> {
        let NamedValue { name, value } = embedded::object(json.get().as_bytes(), line, example)?;
        let mut buffer = Vec::new();
        let what = "the value of a header";
        let is_present = Embedded::Base64.decode(value, &mut buffer, line, what)?.is_some();
        Ok((name, is_present.then_some(buffer)))
    };
    listed.into_iter().map(header).collect()
}

/// Decodes a timestamp, which is a JSON string or a number.
fn decode_timestamp(json: &RawValue, line: u64) -> Result<Timestamp, RestError> {
    let string = serde_json::from_str::<Text<'_>>(json.get());
    let text: &str = match &string {
        Ok(Text(text)) => text,
        Err(_) => json.get(),
    };
    // The parser's message would advise `time_format`, which this route lacks.
    ingest::event_time(text).map_err(|_| {
        let cause = format!(
            "the timestamp {} is invalid, ambiguous or before 1970; write it like \
             2026-11-30T14:00:00Z",
            quoted(text)
        );
        RestError::bad_request(cause).at_line(line)
    })
}
