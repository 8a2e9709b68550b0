//! Parses Confluent's v2 and v1 bodies: `{"records":[{"key":K,"value":V,"partition":N}]}`.

use super::batches::Record;
use super::embedded::{self, Embedded};
use super::envelope::{self, Element};
use super::intake::Intake;
use super::parameters::Parameters;
use crate::ingest::Parsed;
use crate::rest::error::RestError;
use crate::units::u64_of;

/// Adds the records of a v2 body to the intake. Returns each record's partition, or `None` for an
/// invalid record.
pub fn parse(
    body: &[u8],
    embedded: Embedded,
    parameters: &Parameters,
    intake: &mut Intake<'_>,
) -> Result<Vec<Option<i32>>, RestError> {
    parameters.refuse_fields()?;
    let records = match envelope::records(body) {
        // If invalid records are tolerated, one malformed element must not fail the whole body.
        Err(error) if intake.invalid.is_some() => envelope::bare_records(body).ok_or(error)?,
        records => records?,
    };
    // `records` is a slice of `body`, so their addresses give its position.
    let records_start = records.as_ptr().addr() - body.as_ptr().addr();
    let before = &body[..records_start];
    let lines_before = u64_of(memchr::memchr_iter(b'\n', before).count());
    if !records.starts_with(b"[") {
        return Err(RestError::bad_request("records is not an array").at_line(lines_before + 1));
    }
    let headers = parameters.headers();
    let mut partitions = Vec::new();
    let mut key_buffer = Vec::new();
    let mut value_buffer = Vec::new();
    let add = |intake: &mut Intake<'_>, parsed: Parsed<'_>| {
        let line = parsed.line;
        intake.memory.charge_scratch(2 * parsed.value.len())?;
        let element: Element<'_> = embedded::object(parsed.value, line, r#"{"value":...}"#)?;
        let key = embedded.decode(element.key, &mut key_buffer, line, "the key")?;
        let value = embedded.decode(element.value, &mut value_buffer, line, "the value")?;
        intake.push(&Record {
            line,
            partition: element.partition.or(parameters.partition),
            timestamp: parameters.timestamp,
            key: key.or(parameters.key()),
            value,
            headers: &headers,
        })
    };
    let options = embedded::options(intake.batcher.destination);
    intake.read(records, options, lines_before, add, |memory, partition| {
        memory.push(&mut partitions, partition)
    })?;
    Ok(partitions)
}
