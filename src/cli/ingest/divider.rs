//! Divides an input into records, however it is cut into pieces, and counts its lines.

use memchr::{memchr, memchr2, memchr2_iter};

use super::csv::{Layout, Rows};
use super::encoding::{self, BYTE_ORDER_MARK};
use super::fields::{self, KeyAndTimestamp};
use super::time::Times;
use super::values::Values;
use super::{
    Cause, Format, Options, ParseError, Parsed, RECORD_BYTES_MAX, Reading, Rejected, Skipped, json,
};

/// The bytes by which a record in the input may exceed its limit: a byte order mark and a line end.
const FRAMING_BYTES: usize = 8;

/// The meaning of the next bytes of an input.
pub(super) enum Scan {
    /// This many bytes, at least one, stand between two records.
    Between(usize),
    /// The current record ends after this many bytes.
    End(usize),
    /// All the bytes belong to a record that goes on after them.
    More,
}

/// The rule that finds the end of a record.
enum Boundary {
    /// The whole input is one record.
    InputEnd,
    Newline,
    /// A newline or a carriage return.
    AnyLineEnd,
    Value(Values),
    Row(Box<Rows>),
}

/// The place of some bytes in their record.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    /// The record ends with these bytes.
    Last,
    /// More bytes of the record follow.
    NotLast,
}

/// Counts the line ends so far. Carriage returns count only as long as there is no newline.
#[derive(Clone, Copy, Default)]
pub(super) struct LineCount {
    newlines: u64,
    returns: u64,
}

impl LineCount {
    pub(super) fn add(&mut self, bytes: &[u8]) {
        for at in memchr2_iter(b'\n', b'\r', bytes) {
            self.newlines += u64::from(bytes[at] == b'\n');
            self.returns += u64::from(bytes[at] == b'\r');
        }
    }

    /// The number of the current line, counted from 1.
    pub(super) fn line(&self) -> u64 {
        1 + if self.newlines > 0 { self.newlines } else { self.returns }
    }
}

/// A record that is too large. Its end shows whether an unclosed quote is the cause.
struct Oversize {
    bytes: usize,
    spans_lines: bool,
    is_reported: bool,
}

/// Reads the records of an input, once all its options are given or inferred.
pub(super) struct Divider {
    options: Options,
    boundary: Boundary,
    times: Times,
    lines: LineCount,
    /// The line on which the current record begins.
    record_line: u64,
    /// The bytes of the current record that came in earlier pieces, up to the size limit.
    buffered: Vec<u8>,
    oversize: Option<Oversize>,
}

impl Divider {
    /// CSV has a layout, and the other formats have none.
    pub(super) fn new(
        options: Options,
        layout: Option<Layout>,
        times: Times,
        lines: LineCount,
        lacks_newlines: bool,
    ) -> Divider {
        let boundary = match (layout, options.format) {
            (Some(layout), _) => Boundary::Row(Box::new(Rows::new(layout))),
            (None, Format::Lines) if !lacks_newlines => Boundary::Newline,
            (None, Format::Lines | Format::Ndjson | Format::Csv) => Boundary::AnyLineEnd,
            (None, Format::Json) => Boundary::Value(Values::default()),
            (None, Format::Binary) => Boundary::InputEnd,
        };
        Divider {
            options,
            boundary,
            times,
            lines,
            record_line: lines.line(),
            buffered: Vec::new(),
            oversize: None,
        }
    }

    pub(super) fn reading(&self) -> Reading {
        let mut reading = Reading {
            format: self.options.format,
            table: None,
            warning: None,
            times: self.times.describe(&self.options),
            skipped: Skipped::default(),
        };
        if let Boundary::Row(rows) = &self.boundary {
            reading.table = Some(rows.describe());
            reading.warning = rows.warning();
            reading.skipped = rows.skipped.clone();
        }
        reading
    }

    pub(super) fn take_skipped(&mut self) -> Skipped {
        let Boundary::Row(rows) = &mut self.boundary else { return Skipped::default() };
        std::mem::take(&mut rows.skipped)
    }

    pub(super) fn into_times(self) -> Times {
        self.times
    }

    pub(super) fn finish<E: From<ParseError>>(
        &mut self,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.buffered.is_empty() || self.options.format == Format::Binary {
            self.add_part::<E>(&[], Part::Last, each)?;
        }
        match &self.boundary {
            Boundary::Value(values) => {
                values.finish().map_err(|cause| self.error_here(cause).into())
            }
            Boundary::Row(rows) => Ok(rows.finish(&self.options)?),
            Boundary::InputEnd | Boundary::Newline | Boundary::AnyLineEnd => Ok(()),
        }
    }

    pub(super) fn push<E: From<ParseError>>(
        &mut self,
        mut text: &[u8],
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        while !text.is_empty() {
            if self.buffered.is_empty() {
                self.record_line = self.lines.line();
            }
            let used = match self.scan(text).map_err(|cause| self.error_here(cause))? {
                Scan::Between(used) => used,
                Scan::End(used) => {
                    self.add_part::<E>(&text[..used], Part::Last, each)?;
                    used
                }
                Scan::More => {
                    self.add_part::<E>(text, Part::NotLast, each)?;
                    text.len()
                }
            };
            self.lines.add(&text[..used]);
            text = &text[used..];
        }
        Ok(())
    }

    fn scan(&mut self, text: &[u8]) -> Result<Scan, Cause> {
        let last_byte_at = match &mut self.boundary {
            Boundary::InputEnd => None,
            Boundary::Newline => memchr(b'\n', text),
            Boundary::AnyLineEnd => memchr2(b'\n', b'\r', text),
            Boundary::Row(rows) => rows.find_end(text, self.record_line),
            Boundary::Value(values) => return values.scan(text),
        };
        Ok(last_byte_at.map_or(Scan::More, |at| Scan::End(at + 1)))
    }

    /// Takes the next bytes of the current record, and hands the record on if it is complete.
    fn add_part<E: From<ParseError>>(
        &mut self,
        bytes: &[u8],
        part: Part,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let buffer_bytes_max = self.options.record_bytes_max.saturating_add(FRAMING_BYTES);
        let room = buffer_bytes_max - self.buffered.len();
        if self.oversize.is_some() || bytes.len() > room {
            self.count_oversize(bytes, part);
            self.buffered.extend_from_slice(&bytes[..room.min(bytes.len())]);
            return self.skip_oversize::<E>(part, each);
        }

        // A record that lies in one piece is not copied.
        if part == Part::Last && self.buffered.is_empty() {
            return self.emit_record::<E>(bytes, each);
        }
        self.buffered.extend_from_slice(bytes);
        if part == Part::Last {
            let record = std::mem::take(&mut self.buffered);
            self.emit_record::<E>(&record, each)?;
        }
        Ok(())
    }

    /// Notes the next bytes of a record that is too large.
    fn count_oversize(&mut self, bytes: &[u8], part: Part) {
        let oversize = self.oversize.get_or_insert_with(|| Oversize {
            bytes: self.buffered.len(),
            spans_lines: spans_lines(&self.buffered),
            is_reported: false,
        });
        oversize.bytes = oversize.bytes.saturating_add(bytes.len());
        let has_line_end = part == Part::Last && self.options.format != Format::Json;
        let content = if has_line_end { without_line_end(bytes) } else { bytes };
        oversize.spans_lines |= spans_lines(content);
    }

    /// Reports a record that is too large. This waits for the record's end, unless the record has
    /// grown so large that it seems to have none.
    fn skip_oversize<E: From<ParseError>>(
        &mut self,
        part: Part,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let is_due =
            |oversize: &mut Oversize| part == Part::Last || oversize.bytes > RECORD_BYTES_MAX;
        let Some(oversize) = self.oversize.take_if(is_due) else { return Ok(()) };

        let quote_fault = match &self.boundary {
            Boundary::Row(rows) if oversize.spans_lines => rows.quote_fault(&self.options),
            _ => None,
        };
        let bytes_max = self.options.record_bytes_max;
        let line = self.record_line;
        let cause = quote_fault.unwrap_or(Cause::TooLarge(bytes_max));
        if !self.can_skip(oversize.spans_lines) {
            return Err(ParseError { line, cause }.into());
        }
        if !oversize.is_reported {
            each(Err(Rejected { line, cause, bytes: &self.buffered[..bytes_max] }))?;
        }

        match part {
            Part::Last => self.buffered.clear(),
            Part::NotLast => self.oversize = Some(Oversize { is_reported: true, ..oversize }),
        }
        Ok(())
    }

    /// Whether the latest record may be left out for its fault. If the record spans lines, its end
    /// has to be certain, because an unclosed quote or bracket swallows the good records after it.
    fn can_skip(&self, spans_lines: bool) -> bool {
        match &self.boundary {
            Boundary::InputEnd | Boundary::Newline | Boundary::AnyLineEnd => true,
            Boundary::Row(rows) => rows.can_skip(spans_lines),
            Boundary::Value(values) => values.can_skip(spans_lines),
        }
    }

    /// Hands a complete record to `each`, as parsed or as rejected.
    fn emit_record<E: From<ParseError>>(
        &mut self,
        mut bytes: &[u8],
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.options.format != Format::Binary {
            // Any line may begin with a byte order mark, since `cat` keeps those of all its files.
            bytes = without_line_end(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes));
        }
        let line = self.record_line;
        let bytes_max = self.options.record_bytes_max;
        let error = match self.interpret(bytes) {
            Ok(None) => return Ok(()),
            Ok(Some((value, KeyAndTimestamp { key, timestamp }))) if value.len() <= bytes_max => {
                return each(Ok(Parsed { key: key.as_deref(), value, timestamp, line }));
            }
            Ok(Some(_)) => ParseError { line, cause: Cause::TooLarge(bytes_max) },
            Err(error) => error,
        };
        if self.can_skip(spans_lines(bytes)) {
            let ParseError { line, cause } = error;
            let bytes = &bytes[..bytes.len().min(bytes_max)];
            return each(Err(Rejected { line, cause, bytes }));
        }
        if let Boundary::Value(values) = &self.boundary
            && values.is_top_level()
            && spans_lines(bytes)
        {
            let overrun = json::overrun_error(bytes, line, self.options.spelling);
            return Err(overrun.unwrap_or(error).into());
        }
        Err(error.into())
    }

    /// The value and the fields of a record; `None` for a blank line or a header.
    fn interpret<'a>(
        &'a mut self,
        bytes: &'a [u8],
    ) -> Result<Option<(&'a [u8], KeyAndTimestamp<'a>)>, ParseError> {
        let options = &self.options;
        let line = self.record_line;
        let on_line = |cause| ParseError { line, cause };
        if let Boundary::Row(rows) = &mut self.boundary {
            return rows.convert(bytes, line, options, &mut self.times).map_err(on_line);
        }
        match options.format {
            Format::Lines | Format::Json if bytes.is_empty() => Ok(None),
            Format::Lines | Format::Binary if !options.has_fields() => {
                Ok(Some((bytes, KeyAndTimestamp::default())))
            }
            Format::Lines | Format::Ndjson if bytes.trim_ascii().is_empty() => Ok(None),
            Format::Lines | Format::Ndjson | Format::Json | Format::Csv | Format::Binary => {
                let text = encoding::text(bytes).map_err(on_line)?;
                json::validate(text, line, options.format)?;
                let fields = fields::of_json(text, options, &mut self.times).map_err(on_line)?;
                Ok(Some((bytes, fields)))
            }
        }
    }

    pub(super) fn error_here(&self, cause: Cause) -> ParseError {
        ParseError { line: self.lines.line(), cause }
    }
}

fn spans_lines(bytes: &[u8]) -> bool {
    memchr2(b'\n', b'\r', bytes).is_some()
}

/// Removes all trailing carriage returns and newlines. There may be several: on Windows, Python's
/// csv module ends a line with two carriage returns.
fn without_line_end(mut line: &[u8]) -> &[u8] {
    while let [rest @ .., b'\n' | b'\r'] = line {
        line = rest;
    }
    line
}
