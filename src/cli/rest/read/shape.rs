//! Renders records, the end of a stream and errors in each response format.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use serde_json::value::RawValue;

use super::progress::{EventKind, Progress};
use super::refusal;
use crate::query::record_json::{self, Located};
use crate::rest::error::RestError;

/// The format of a read's response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// A line of JSON for each record.
    Ndjson,
    /// A server-sent event for each record.
    Events,
    /// Each value and a line break.
    Lines,
    /// The values with nothing between them.
    Binary,
    /// Redpanda's array, with keys and values as JSON.
    ArrayOfJson,
    /// Redpanda's array, with keys and values in base64.
    ArrayOfBase64,
    /// Each record's partition, timestamp and offset in big-endian; used internally by `from=-N`.
    Marks,
}

impl Shape {
    pub fn content_type(self) -> &'static str {
        match self {
            Shape::Ndjson => "application/x-ndjson",
            Shape::Events => "text/event-stream",
            Shape::Lines => "text/plain; charset=utf-8",
            Shape::Binary | Shape::Marks => "application/octet-stream",
            Shape::ArrayOfJson => "application/vnd.kafka.json.v2+json",
            Shape::ArrayOfBase64 => "application/vnd.kafka.binary.v2+json",
        }
    }

    pub fn is_array(self) -> bool {
        matches!(self, Shape::ArrayOfJson | Shape::ArrayOfBase64)
    }

    /// Fails if the record can't be rendered in this format.
    pub fn check(self, located: &Located<'_>) -> Result<(), RestError> {
        if self != Shape::ArrayOfJson {
            return Ok(());
        }
        for (name, bytes) in [("key", located.record.key), ("value", located.record.value)] {
            let Some(bytes) = bytes.filter(|bytes| !bytes.is_empty()) else { continue };
            if serde_json::from_slice::<&RawValue>(bytes).is_err() {
                return Err(refusal::not_json(name, located.offset));
            }
        }
        Ok(())
    }

    /// Renders a record. `progress` is the position after the record. Every array element begins
    /// with a comma.
    pub fn write(
        self,
        out: &mut impl Write,
        located: &Located<'_>,
        progress: &Progress,
    ) -> io::Result<()> {
        let value = located.record.value.unwrap_or_default();
        match self {
            Shape::Ndjson => record_json::write_line(out, located),
            Shape::Events => {
                write!(out, "id: {}\ndata: ", progress.event_id(EventKind::Intermediate))?;
                record_json::write_line(out, located)?;
                out.write_all(b"\n")
            }
            Shape::Lines => {
                out.write_all(value)?;
                out.write_all(b"\n")
            }
            Shape::Binary => out.write_all(value),
            Shape::Marks => {
                out.write_all(&located.partition.to_be_bytes())?;
                out.write_all(&located.record.timestamp.0.to_be_bytes())?;
                out.write_all(&located.offset.to_be_bytes())
            }
            Shape::ArrayOfJson | Shape::ArrayOfBase64 => {
                out.write_all(b",{\"topic\":")?;
                serde_json::to_writer(&mut *out, located.topic)?;
                out.write_all(b",\"key\":")?;
                self.embed(out, located.record.key)?;
                out.write_all(b",\"value\":")?;
                self.embed(out, located.record.value)?;
                write!(out, ",\"partition\":{},\"offset\":{}}}", located.partition, located.offset)
            }
        }
    }

    /// Writes a key or a value inside an array element.
    fn embed(self, out: &mut impl Write, bytes: Option<&[u8]>) -> io::Result<()> {
        match bytes {
            Some(bytes) if self == Shape::ArrayOfBase64 => {
                write!(out, "\"{}\"", Base64Display::new(bytes, &BASE64_STANDARD))
            }
            Some(bytes) if !bytes.is_empty() => out.write_all(bytes),
            Some(_) | None => out.write_all(b"null"),
        }
    }
}

/// Renders an event that only updates the client's last id. It has empty data, since some clients
/// ignore an event without data.
pub fn position_event(id: &str) -> String {
    format!("event: position\nid: {id}\ndata: {{}}\n\n")
}

/// The event that ends a stream which has sent everything.
pub fn end_event(progress: &Progress) -> String {
    format!("event: end\nid: {}\ndata: {{}}\n\n", progress.event_id(EventKind::Last))
}

/// The event that ends a stream early. It leaves the client's last id as it is.
pub fn error_event(error: &RestError) -> String {
    format!("event: error\ndata: {}\n\n", error_json(error))
}

pub fn error_json(error: &RestError) -> String {
    serde_json::json!({"error_code": error.error_code, "message": error.message}).to_string()
}
