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
    /// So many, at least one, stand between records.
    Between(usize),
    /// The record ends after so many.
    End(usize),
    /// All belong to a record that goes on.
    More,
}

/// The rule that finds the end of a record.
enum Ends {
    Nothing,
    Newline,
    /// A carriage return too.
    AnyLineEnd,
    Value(Values),
    Row(Box<Rows>),
}

/// The line ends so far. Carriage returns count only as long as there is no newline.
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

/// Reads an input whose reading has been decided.
pub(super) struct Divider {
    options: Options,
    ends: Ends,
    times: Times,
    lines: LineCount,
    /// Where the current record begins.
    line: u64,
    /// The part of the current record that earlier pieces had, up to the size limit.
    begun: Vec<u8>,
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
        let ends = match (layout, options.format) {
            (Some(layout), _) => Ends::Row(Box::new(Rows::new(layout))),
            (None, Format::Lines) if !lacks_newlines => Ends::Newline,
            (None, Format::Lines | Format::Ndjson | Format::Csv) => Ends::AnyLineEnd,
            (None, Format::Json) => Ends::Value(Values::default()),
            (None, Format::Binary) => Ends::Nothing,
        };
        Divider {
            options,
            ends,
            times,
            lines,
            line: lines.line(),
            begun: Vec::new(),
            oversize: None,
        }
    }

    pub(super) fn reading(&self) -> Reading {
        let mut reading = Reading {
            format: self.options.format,
            table: None,
            times: self.times.describe(&self.options),
            skipped: Skipped::default(),
        };
        if let Ends::Row(rows) = &self.ends {
            reading.table = Some(rows.describe());
            reading.skipped = rows.skipped.clone();
        }
        reading
    }

    pub(super) fn take_skipped(&mut self) -> Skipped {
        let Ends::Row(rows) = &mut self.ends else { return Skipped::default() };
        std::mem::take(&mut rows.skipped)
    }

    pub(super) fn into_times(self) -> Times {
        self.times
    }

    pub(super) fn finish<E: From<ParseError>>(
        &mut self,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        if !self.begun.is_empty() || self.options.format == Format::Binary {
            self.take::<E>(&[], true, each)?;
        }
        match &self.ends {
            Ends::Value(values) => values.finish().map_err(|cause| self.here(cause).into()),
            Ends::Row(rows) => Ok(rows.finish(&self.options)?),
            Ends::Nothing | Ends::Newline | Ends::AnyLineEnd => Ok(()),
        }
    }

    pub(super) fn push<E: From<ParseError>>(
        &mut self,
        mut text: &[u8],
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        while !text.is_empty() {
            if self.begun.is_empty() {
                self.line = self.lines.line();
            }
            let used = match self.scan(text).map_err(|cause| self.here(cause))? {
                Scan::Between(used) => used,
                Scan::End(used) => self.take::<E>(&text[..used], true, each).map(|()| used)?,
                Scan::More => self.take::<E>(text, false, each).map(|()| text.len())?,
            };
            self.lines.add(&text[..used]);
            text = &text[used..];
        }
        Ok(())
    }

    fn scan(&mut self, text: &[u8]) -> Result<Scan, Cause> {
        let last = match &mut self.ends {
            Ends::Nothing => None,
            Ends::Newline => memchr(b'\n', text),
            Ends::AnyLineEnd => memchr2(b'\n', b'\r', text),
            Ends::Row(rows) => rows.find_end(text, self.line),
            Ends::Value(values) => return values.scan(text),
        };
        Ok(last.map_or(Scan::More, |at| Scan::End(at + 1)))
    }

    /// Takes the next part of the current record.
    fn take<E: From<ParseError>>(
        &mut self,
        part: &[u8],
        is_end: bool,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let room = self.options.record_bytes_max.saturating_add(FRAMING_BYTES) - self.begun.len();
        if self.oversize.is_some() || part.len() > room {
            let oversize = self.oversize.get_or_insert_with(|| Oversize {
                bytes: self.begun.len(),
                spans_lines: spans_lines(&self.begun),
                is_reported: false,
            });
            oversize.bytes = oversize.bytes.saturating_add(part.len());
            let has_line_end = is_end && self.options.format != Format::Json;
            oversize.spans_lines |=
                spans_lines(if has_line_end { without_line_end(part) } else { part });
            self.begun.extend_from_slice(&part[..room.min(part.len())]);
            return self.skip_oversize::<E>(is_end, each);
        }
        if is_end && self.begun.is_empty() {
            return self.record::<E>(part, each);
        }
        self.begun.extend_from_slice(part);
        if is_end {
            let whole = std::mem::take(&mut self.begun);
            self.record::<E>(&whole, each)?;
        }
        Ok(())
    }

    /// Reports a record that is too large at its end, or as soon as it seems to have no end.
    fn skip_oversize<E: From<ParseError>>(
        &mut self,
        is_end: bool,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(oversize) = self.oversize.take_if(|it| is_end || it.bytes > RECORD_BYTES_MAX)
        else {
            return Ok(());
        };
        let of_quotes = match &self.ends {
            Ends::Row(rows) if oversize.spans_lines => rows.quote_fault(&self.options),
            _ => None,
        };
        let bytes_max = self.options.record_bytes_max;
        let line = self.line;
        let cause = of_quotes.unwrap_or(Cause::TooLarge(bytes_max));
        if !self.can_skip(oversize.spans_lines) {
            return Err(ParseError { line, cause }.into());
        }
        if !oversize.is_reported {
            each(Err(Rejected { line, cause, bytes: &self.begun[..bytes_max] }))?;
        }
        match is_end {
            true => self.begun.clear(),
            false => self.oversize = Some(Oversize { is_reported: true, ..oversize }),
        }
        Ok(())
    }

    /// Whether the latest record may be left out for its fault. A record that spans lines needs a
    /// certain end, because an unclosed quote or bracket takes in the good records after it.
    fn can_skip(&self, spans_lines: bool) -> bool {
        match &self.ends {
            Ends::Nothing | Ends::Newline | Ends::AnyLineEnd => true,
            Ends::Row(rows) => rows.can_skip(spans_lines),
            Ends::Value(values) => values.can_skip(spans_lines),
        }
    }

    fn record<E: From<ParseError>>(
        &mut self,
        mut bytes: &[u8],
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.options.format != Format::Binary {
            // In any line, since `cat` leaves the marks of all files in its output.
            bytes = without_line_end(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes));
        }
        let line = self.line;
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
        if matches!(&self.ends, Ends::Value(values) if values.is_top_level()) && spans_lines(bytes)
        {
            return Err(json::overrun(bytes, line, self.options.spelling).unwrap_or(error).into());
        }
        Err(error.into())
    }

    /// The value and the fields of a record; nothing for a blank line or a header.
    fn interpret<'a>(
        &'a mut self,
        bytes: &'a [u8],
    ) -> Result<Option<(&'a [u8], KeyAndTimestamp<'a>)>, ParseError> {
        let options = &self.options;
        let line = self.line;
        let at = |cause| ParseError { line, cause };
        if let Ends::Row(rows) = &mut self.ends {
            return rows.convert(bytes, line, options, &mut self.times).map_err(at);
        }
        match options.format {
            Format::Lines | Format::Json if bytes.is_empty() => Ok(None),
            Format::Lines | Format::Binary if !options.has_fields() => {
                Ok(Some((bytes, KeyAndTimestamp::default())))
            }
            Format::Lines | Format::Ndjson if bytes.trim_ascii().is_empty() => Ok(None),
            Format::Lines | Format::Ndjson | Format::Json | Format::Csv | Format::Binary => {
                let text = encoding::text(bytes).map_err(at)?;
                json::validate(text, line, options.format)?;
                Ok(Some((bytes, fields::of_json(text, options, &mut self.times).map_err(at)?)))
            }
        }
    }

    pub(super) fn here(&self, cause: Cause) -> ParseError {
        ParseError { line: self.lines.line(), cause }
    }
}

fn spans_lines(bytes: &[u8]) -> bool {
    memchr2(b'\n', b'\r', bytes).is_some()
}

/// Python's csv module ends a line with two carriage returns on Windows.
fn without_line_end(mut line: &[u8]) -> &[u8] {
    while let [rest @ .., b'\n' | b'\r'] = line {
        line = rest;
    }
    line
}
