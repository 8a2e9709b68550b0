//! Parses plain bodies: NDJSON, lines, JSON, CSV or one binary value.

use super::batches::{Batcher, Record};
use super::parameters::Parameters;
use crate::ingest::{self, Cause, Format, Options, ParseError, Parsed};
use crate::rest::error::RestError;

const JOINED: &str = "curl -d removes line breaks, so send a file with --data-binary";

/// Adds the records of a plain body to the batcher.
pub fn parse(
    body: &[u8],
    mut options: Options,
    parameters: &Parameters,
    batcher: &mut Batcher<'_>,
) -> Result<(), RestError> {
    options.record_bytes_max = batcher.to.batch_bytes_max;
    let is_one_line = !body.is_empty() && memchr::memchr2(b'\n', b'\r', body).is_none();
    if is_one_line && options.format == Format::Csv {
        return Err(RestError::bad_request(format!("line 1: no row follows the header; {JOINED}")));
    }
    let headers = parameters.headers();
    let added = each_record(body, &options, 0, batcher, |batcher, parsed| {
        let record = Record {
            line: parsed.line,
            partition: parameters.partition,
            timestamp: parsed.timestamp.or(parameters.timestamp),
            key: parsed.key.or(parameters.key()),
            value: Some(parsed.value),
            headers: &headers,
        };
        batcher.push(&record).map(drop)
    });
    added.map_err(|mut error| {
        if is_one_line && options.format == Format::Ndjson && body.windows(2).any(|it| it == b"}{")
        {
            error.message += &format!("; {JOINED}");
        }
        error
    })
}

/// Calls `each` for the records in a part of a body. `lines_before` is the number of line breaks
/// before the part.
pub fn each_record(
    part: &[u8],
    options: &Options,
    lines_before: u64,
    batcher: &mut Batcher<'_>,
    mut each: impl FnMut(&mut Batcher<'_>, Parsed<'_>) -> Result<(), RestError>,
) -> Result<(), RestError> {
    let outcome = ingest::parse(part, options, |parsed| {
        let line = lines_before + parsed.line;
        each(batcher, Parsed { line, ..parsed }).map_err(Failure::Record)
    });
    outcome.map_err(|failure| match failure {
        Failure::Record(error) => error,
        Failure::Parse(ParseError { line, cause }) => {
            let line = lines_before + line;
            match cause {
                Cause::TooLarge(_) => {
                    RestError::too_large(format!("line {line}: {}", batcher.to.too_large()))
                }
                cause => RestError::bad_request(format!("line {line}: {cause}")),
            }
        }
    })
}

enum Failure {
    Parse(ParseError),
    Record(RestError),
}

impl From<ParseError> for Failure {
    fn from(error: ParseError) -> Failure {
        Failure::Parse(error)
    }
}
