//! Parses Confluent's v2 and v1 bodies: `{"records":[{"key":K,"value":V,"partition":N}]}`.

use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::batches::{Batcher, Record};
use super::embedded::{self, Embedded};
use super::media::BYTE_ORDER_MARK;
use super::parameters::Parameters;
use super::plain::each_record;
use crate::ingest;
use crate::rest::error::RestError;
use crate::units::u64_of;

const EXAMPLE: &str = r#"{"records":[{"value":...}]}"#;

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
struct Element<'a> {
    #[serde(borrow)]
    key: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    partition: Option<i32>,
}

/// Adds the records of a v2 body to the batcher, and returns the partition of each.
pub fn parse(
    body: &[u8],
    embedded: Embedded,
    may_be_empty: bool,
    parameters: &Parameters,
    batcher: &mut Batcher<'_>,
) -> Result<Vec<i32>, RestError> {
    parameters.refuse_fields()?;
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body);
    ingest::check_depth(body)?;
    if body.trim_ascii().is_empty() {
        return Err(no_records());
    }
    let envelope: Envelope<'_> = embedded::object(body, 1, EXAMPLE)?;
    let records = envelope.records.ok_or_else(no_records)?.get().as_bytes();
    let before = &body[..records.as_ptr().addr() - body.as_ptr().addr()];
    let lines_before = u64_of(memchr::memchr_iter(b'\n', before).count());
    if !records.starts_with(b"[") {
        return Err(RestError::bad_request(format!(
            "line {}: records is not an array",
            lines_before + 1
        )));
    }
    let headers = parameters.headers();
    let (mut partitions, mut key, mut value) = (Vec::new(), Vec::new(), Vec::new());
    let options = embedded::options(batcher.to);
    each_record(records, &options, lines_before, batcher, |batcher, parsed| {
        let line = parsed.line;
        batcher.memory.charge_scratch(2 * parsed.value.len())?;
        let element: Element<'_> = embedded::object(parsed.value, line, r#"{"value":...}"#)?;
        let partition = batcher.push(&Record {
            line,
            partition: element.partition.or(parameters.partition),
            timestamp: parameters.timestamp,
            key: embedded.decode(element.key, &mut key, line, "the key")?.or(parameters.key()),
            value: embedded.decode(element.value, &mut value, line, "the value")?,
            headers: &headers,
        })?;
        batcher.memory.push(&mut partitions, partition)
    })?;
    if partitions.is_empty() && !may_be_empty {
        return Err(no_records());
    }
    Ok(partitions)
}

fn no_records() -> RestError {
    let message = format!("records is missing or empty; the body is of the form {EXAMPLE}");
    RestError::new(StatusCode::UNPROCESSABLE_ENTITY, 422, message)
}
