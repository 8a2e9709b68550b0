//! Parses plain bodies: NDJSON, lines, JSON, CSV or one binary value.

use super::batches::Record;
use super::intake::Intake;
use super::invalid::INVALID_RECORDS_MAX;
use super::parameters::Parameters;
use crate::ingest::{Format, HeaderRow, Options, Parsed};
use crate::rest::error::RestError;

/// The hint for a body of one line that should have several.
const JOINED_LINES_HINT: &str = "curl -d removes line breaks, so send a file with --data-binary";
/// The size in a batch of a record whose value is one byte.
const RECORD_BYTES_MIN: usize = 8;

/// Adds the records of a plain body to the intake. For CSV, returns how the body was read.
pub fn parse(
    body: &[u8],
    mut options: Options,
    parameters: &Parameters,
    intake: &mut Intake<'_>,
) -> Result<Option<String>, RestError> {
    let format = options.format;
    options.record_bytes_max = intake.batcher.destination.batch_bytes_max;
    let is_one_line = !body.is_empty() && memchr::memchr2(b'\n', b'\r', body).is_none();
    if matches!(format, Format::Lines | Format::Ndjson) {
        check_line_count(body, intake)?;
    }
    let is_all_data = match options.header_row {
        Some(row) => row == HeaderRow::None,
        None => options.columns.is_some() && !options.declares_header,
    };
    // A binary file may lack line breaks too. It is left to the parser, whose error names its kind.
    if is_one_line && format == Format::Csv && !is_all_data && !body.contains(&0) {
        return Err(RestError::bad_request(format!(
            "line 1: no row follows the header; add header_row=none if the line is data; \
             {JOINED_LINES_HINT}"
        )));
    }
    let headers = parameters.headers();
    let add = |intake: &mut Intake<'_>, parsed: Parsed<'_>| {
        intake.push(&Record {
            line: parsed.line,
            partition: parameters.partition,
            timestamp: parsed.timestamp.or(parameters.timestamp),
            key: parsed.key.or(parameters.key()),
            value: Some(parsed.value),
            headers: &headers,
        })
    };
    let reading = intake.read(body, options, 0, add, |_, _| Ok(())).map_err(|mut error| {
        let has_adjacent_objects = || body.windows(2).any(|pair| pair == b"}{");
        if is_one_line && format == Format::Ndjson && has_adjacent_objects() {
            error.message += &format!("; {JOINED_LINES_HINT}");
        }
        error
    })?;
    Ok((format == Format::Csv).then(|| reading.to_string()))
}

/// Refuses a body with more lines than the memory budget can hold as records, before any is parsed.
fn check_line_count(body: &[u8], intake: &Intake<'_>) -> Result<(), RestError> {
    let check = |lines: usize| intake.memory.check(lines * RECORD_BYTES_MIN);
    // A line that is not empty has at least two bytes, so most bodies need no counting.
    let surely_fits = check(body.len() / 2).is_ok();
    // In UTF-16, the byte of a newline also occurs inside other characters.
    let is_utf16 = matches!(body, [0xfe | 0xff, ..]);
    if surely_fits || is_utf16 {
        return Ok(());
    }

    let begins_line = |pair: &&[u8]| pair[0] == b'\n' && pair[1].is_ascii_graphic();
    let lines = body.windows(2).filter(begins_line).count();
    let skippable_lines = if intake.invalid.is_some() { INVALID_RECORDS_MAX } else { 0 };
    check(lines.saturating_sub(skippable_lines))
}
