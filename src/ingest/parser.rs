//! Divides an input into records, however it is cut into pieces, and counts its lines.

use memchr::{memchr, memchr2, memchr2_iter};

use super::encoding::{self, BYTE_ORDER_MARK, Decoder};
use super::fields::{self, Found};
use super::rows::Rows;
use super::values::Values;
use super::{Cause, Format, Options, ParseError, Parsed, json};

/// Bytes that [`parse`] converts from UTF-16 at once.
const PIECE_BYTES: usize = 256 << 10;
/// What a record may have in the input beyond its limit: a byte order mark and a line end.
const FRAMING_BYTES: usize = 8;

/// Hands each record of a body to `each`, and stops at the first error of either. The values of CSV
/// repeat the header's names, so together they can be far larger than the body.
///
/// # Errors
/// [`ParseError`], or what `each` fails with.
pub fn parse<E: From<ParseError>>(
    body: &[u8],
    options: &Options,
    mut each: impl FnMut(Parsed<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut parser = Parser::new(options.clone());
    if options.format == Format::Lines && memchr(b'\n', body).is_none() {
        parser.ends = Ends::AnyLineEnd;
    }
    for piece in body.chunks(PIECE_BYTES) {
        parser.push::<E>(piece, |record| each(record?))?;
    }
    parser.finish::<E>(|record| each(record?))
}

/// What the next bytes of an input are.
pub(super) enum Scan {
    /// So many, at least one, stand between records.
    Between(usize),
    /// The record ends after so many.
    End(usize),
    /// All belong to a record that goes on.
    More,
}

/// What ends a record.
enum Ends {
    Nothing,
    Newline,
    /// A carriage return too.
    AnyLineEnd,
    Value(Values),
    Row(Box<Rows>),
}

/// The line ends so far. Carriage returns count only as long as there is no newline.
#[derive(Default)]
struct LineCount {
    newlines: u64,
    returns: u64,
}

impl LineCount {
    fn add(&mut self, bytes: &[u8]) {
        for at in memchr2_iter(b'\n', b'\r', bytes) {
            self.newlines += u64::from(bytes[at] == b'\n');
            self.returns += u64::from(bytes[at] == b'\r');
        }
    }

    fn line(&self) -> u64 {
        1 + if self.newlines > 0 { self.newlines } else { self.returns }
    }
}

/// Parses an input that arrives in pieces. A record is handed on as soon as its last byte is there.
///
/// The callback also gets the errors that concern one record only, and may skip that record by
/// returning `Ok`. After any error that a method returns, the parser is of no more use.
pub struct Parser {
    options: Options,
    decoder: Decoder,
    ends: Ends,
    lines: LineCount,
    /// Where the current record begins.
    line: u64,
    /// What earlier pieces had of the current record.
    begun: Vec<u8>,
    /// Whether the current record is too large, and has been reported.
    is_skipping: bool,
}

impl Parser {
    /// A parser at the start of an input.
    pub fn new(options: Options) -> Parser {
        let ends = match options.format {
            Format::Lines => Ends::Newline,
            Format::Ndjson => Ends::AnyLineEnd,
            Format::Json => Ends::Value(Values::default()),
            Format::Csv => Ends::Row(Box::new(Rows::new(options.separator))),
            Format::Binary => Ends::Nothing,
        };
        let (decoder, lines) = (Decoder::default(), LineCount::default());
        Parser { options, decoder, ends, lines, line: 1, begun: Vec::new(), is_skipping: false }
    }

    /// Takes the next piece of the input.
    ///
    /// # Errors
    /// A [`ParseError`] after which the next record can't be found, or what `each` fails with.
    pub fn push<E: From<ParseError>>(
        &mut self,
        piece: &[u8],
        mut each: impl FnMut(Result<Parsed<'_>, ParseError>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.decode::<E>(piece, false, &mut each)
    }

    /// Ends the input, whose last record needs no line end.
    ///
    /// # Errors
    /// As [`Parser::push`].
    pub fn finish<E: From<ParseError>>(
        &mut self,
        mut each: impl FnMut(Result<Parsed<'_>, ParseError>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.decode::<E>(&[], true, &mut each)?;
        if !self.is_skipping && (!self.begun.is_empty() || self.options.format == Format::Binary) {
            let last = std::mem::take(&mut self.begun);
            self.record::<E>(&last, &mut each)?;
        }
        match &self.ends {
            Ends::Value(values) => values.finish().map_err(|cause| self.here(cause).into()),
            Ends::Nothing | Ends::Newline | Ends::AnyLineEnd | Ends::Row(_) => Ok(()),
        }
    }

    fn decode<E: From<ParseError>>(
        &mut self,
        piece: &[u8],
        is_last: bool,
        each: &mut impl FnMut(Result<Parsed<'_>, ParseError>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.options.format == Format::Binary {
            return self.divide::<E>(piece, each);
        }
        let text = self.decoder.decode(piece, is_last);
        self.divide::<E>(&text, each)?;
        self.decoder.failure().map_or(Ok(()), |cause| Err(self.here(cause).into()))
    }

    fn divide<E: From<ParseError>>(
        &mut self,
        mut text: &[u8],
        each: &mut impl FnMut(Result<Parsed<'_>, ParseError>) -> Result<(), E>,
    ) -> Result<(), E> {
        while !text.is_empty() {
            if self.begun.is_empty() && !self.is_skipping {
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
            Ends::Row(rows) => rows.find_end(text),
            Ends::Value(values) => return values.scan(text),
        };
        Ok(last.map_or(Scan::More, |at| Scan::End(at + 1)))
    }

    /// Takes the next part of the current record.
    fn take<E: From<ParseError>>(
        &mut self,
        part: &[u8],
        is_end: bool,
        each: &mut impl FnMut(Result<Parsed<'_>, ParseError>) -> Result<(), E>,
    ) -> Result<(), E> {
        let bytes_max = self.options.record_bytes_max;
        let size = self.begun.len() + part.len();
        if self.is_skipping || size > bytes_max.saturating_add(FRAMING_BYTES) {
            let error = ParseError { line: self.line, cause: Cause::TooLarge(bytes_max) };
            let inner = if is_end { without_line_end(part) } else { part };
            if !self.can_skip(&self.begun) || !self.can_skip(inner) {
                return Err(error.into());
            }
            self.begun.clear();
            let is_reported = std::mem::replace(&mut self.is_skipping, !is_end);
            return if is_reported { Ok(()) } else { each(Err(error)) };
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

    /// Whether a malformed record with these bytes may be left out. A header may not, nor what
    /// spans lines: an unclosed quote or bracket takes in the good records after it.
    fn can_skip(&self, bytes: &[u8]) -> bool {
        match &self.ends {
            Ends::Nothing | Ends::Newline | Ends::AnyLineEnd => true,
            Ends::Row(rows) if !rows.has_header() => false,
            Ends::Row(_) | Ends::Value(_) => memchr2(b'\n', b'\r', bytes).is_none(),
        }
    }

    fn record<E: From<ParseError>>(
        &mut self,
        mut bytes: &[u8],
        each: &mut impl FnMut(Result<Parsed<'_>, ParseError>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.options.format != Format::Binary {
            // In any line, since `cat` leaves the marks of all files in its output.
            bytes = without_line_end(bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes));
        }
        let (line, bytes_max) = (self.line, self.options.record_bytes_max);
        let error = match self.interpret(bytes) {
            Ok(None) => return Ok(()),
            Ok(Some((value, Found { key, timestamp }))) if value.len() <= bytes_max => {
                return each(Ok(Parsed { key: key.as_deref(), value, timestamp, line }));
            }
            Ok(Some(_)) => ParseError { line, cause: Cause::TooLarge(bytes_max) },
            Err(error) => error,
        };
        let is_well_formed = matches!(
            error.cause,
            Cause::NoField { .. }
                | Cause::AmbiguousField(_)
                | Cause::NoObject(_)
                | Cause::EmptyTime
                | Cause::NoTime(_)
                | Cause::AmbiguousDate(_)
                | Cause::AmbiguousNumber(_)
                | Cause::RoundedNumber(_)
                | Cause::TimeFormat { .. }
                | Cause::Before1970(_)
        );
        if self.can_skip(if is_well_formed { &[] } else { bytes }) {
            return each(Err(error));
        }
        Err(error.into())
    }

    /// The value and the fields of a record; nothing for a blank line or a header.
    fn interpret<'a>(
        &'a mut self,
        bytes: &'a [u8],
    ) -> Result<Option<(&'a [u8], Found<'a>)>, ParseError> {
        let (options, line) = (&self.options, self.line);
        let at = |cause| ParseError { line, cause };
        if let Ends::Row(rows) = &mut self.ends {
            return rows.convert(bytes, line, options).map_err(at);
        }
        match options.format {
            Format::Lines | Format::Json if bytes.is_empty() => Ok(None),
            Format::Lines | Format::Binary if !options.has_fields() => {
                Ok(Some((bytes, Found::default())))
            }
            Format::Lines | Format::Ndjson if bytes.trim_ascii().is_empty() => Ok(None),
            Format::Lines | Format::Ndjson | Format::Json | Format::Csv | Format::Binary => {
                let text = encoding::text(bytes).map_err(at)?;
                json::validate(text, line, options.format)?;
                Ok(Some((bytes, fields::of_json(text, options).map_err(at)?)))
            }
        }
    }

    fn here(&self, cause: Cause) -> ParseError {
        ParseError { line: self.lines.line(), cause }
    }
}

/// Python's csv module ends a line with two carriage returns on Windows.
fn without_line_end(mut line: &[u8]) -> &[u8] {
    while let [rest @ .., b'\n' | b'\r'] = line {
        line = rest;
    }
    line
}
