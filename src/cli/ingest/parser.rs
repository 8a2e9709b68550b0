//! The parser holds back a sample from the start of an input, and infers from it the options that
//! are not given. It then passes the sample and the rest of the input to a [`Divider`].

use memchr::{memchr, memchr2, memchr2_iter, memrchr2};

use super::csv::{self, Layout};
use super::divider::{Divider, LineCount};
use super::encoding::Decoder;
use super::time::{self, Times};
use super::{Format, Options, ParseError, Parsed, Reading, Rejected, Skipped};

/// The highest number of lines in a sample. Empty lines don't count.
pub const SAMPLE_LINES_MAX: usize = 200;
/// The largest size of a sample.
pub const SAMPLE_BYTES_MAX: usize = 128 << 10;

/// The size of the pieces into which [`parse`] cuts a body, which bounds the memory for converting
/// an encoding such as UTF-16.
const PIECE_BYTES: usize = 256 << 10;

/// Hands each record of a body to `each`, and stops at the first error of either. The values of CSV
/// repeat the header's names, so together they can be far larger than the body.
///
/// # Errors
/// [`ParseError`], or the error of `each`.
pub fn parse<E: From<ParseError>>(
    body: &[u8],
    options: &Options,
    mut each: impl FnMut(Parsed<'_>) -> Result<(), E>,
) -> Result<(), E> {
    parse_each::<E>(body, options, |record| match record {
        Ok(parsed) => each(parsed),
        Err(rejected) => Err(ParseError::from(rejected).into()),
    })?;
    Ok(())
}

/// Hands each record of a body to `each`, whether it is good or bad, and returns the reading.
///
/// # Errors
/// A [`ParseError`] that concerns the whole input, or the error of `each`.
pub fn parse_each<E: From<ParseError>>(
    body: &[u8],
    options: &Options,
    mut each: impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
) -> Result<Reading, E> {
    let mut parser = Parser::new(options.clone());
    parser.lacks_newlines = options.format == Format::Lines && memchr(b'\n', body).is_none();
    for piece in body.chunks(PIECE_BYTES) {
        parser.push::<E>(piece, &mut each)?;
    }
    parser.finish::<E>(&mut each)?;
    Ok(parser.reading().expect("the end of the input ends the sample"))
}

/// The reason why a sample ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SampleEnd {
    /// The input has ended.
    Input,
    /// The sample has reached its limit of lines or bytes.
    Limit,
    /// The input is slow, or can't be decoded any further.
    Pause,
}

/// Parses an input that arrives in pieces. After the sample, a record is handed on as soon as its
/// last byte is there. The sample ends at the same byte however the input is cut.
///
/// The callback also gets the faults that concern one record only, and may skip that record by
/// returning `Ok`. After any error that a method returns, the parser is of no more use.
pub struct Parser {
    options: Options,
    decoder: Decoder,
    /// Whether the whole input is known to have no newline, so that carriage returns end lines.
    lacks_newlines: bool,
    /// The lines that [`Options::skip_lines`] has removed before the sample.
    lines_before: LineCount,
    sample: Vec<u8>,
    sample_lines: usize,
    /// `None` until the sample has ended.
    divider: Option<Divider>,
}

impl Parser {
    /// A parser at the start of an input.
    pub fn new(options: Options) -> Parser {
        Parser {
            decoder: Decoder::new(options.charset),
            options,
            lacks_newlines: false,
            lines_before: LineCount::default(),
            sample: Vec::new(),
            sample_lines: 0,
            divider: None,
        }
    }

    /// Takes the next piece of the input.
    ///
    /// # Errors
    /// A [`ParseError`] after which the next record can't be found, or the error of `each`.
    pub fn push<E: From<ParseError>>(
        &mut self,
        piece: &[u8],
        mut each: impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.decode::<E>(piece, false, &mut each)
    }

    /// Ends the sample early, because the input is slow. This does nothing while the sample has no
    /// record.
    ///
    /// # Errors
    /// As [`Parser::push`].
    pub fn settle<E: From<ParseError>>(
        &mut self,
        mut each: impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let has_record = match self.options.format {
            Format::Csv => csv::has_data(self.whole_lines(), self.lines_before, &self.options),
            _ => !self.sample.is_empty(),
        };
        if has_record { self.end_sample::<E>(SampleEnd::Pause, &mut each) } else { Ok(()) }
    }

    /// Ends the input, whose last record needs no line end.
    ///
    /// # Errors
    /// As [`Parser::push`].
    pub fn finish<E: From<ParseError>>(
        &mut self,
        mut each: impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.decode::<E>(&[], true, &mut each)?;
        let Some(divider) = &mut self.divider else { return Ok(()) };
        divider.finish::<E>(&mut each)
    }

    /// Describes how the input is read. Returns `None` until the sample has ended.
    pub fn reading(&self) -> Option<Reading> {
        self.divider.as_ref().map(Divider::reading)
    }

    /// Takes the list of the lines that were left out so far. A later reading omits these lines.
    pub fn take_skipped(&mut self) -> Skipped {
        self.divider.as_mut().map(Divider::take_skipped).unwrap_or_default()
    }

    fn decode<E: From<ParseError>>(
        &mut self,
        piece: &[u8],
        is_last: bool,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        let text = match self.options.format {
            Format::Binary => piece.into(),
            _ => self.decoder.decode(piece, is_last),
        };
        let mut rest = &*text;
        let failure = self.decoder.failure();

        if self.divider.is_none() {
            if self.sample.is_empty() && self.options.skip_lines > 0 {
                rest = self.skip_lines(rest);
            }
            rest = self.extend_sample(rest);
            if !rest.is_empty() {
                self.end_sample::<E>(SampleEnd::Limit, each)?;
            } else if failure.is_some() {
                self.end_sample::<E>(SampleEnd::Pause, each)?;
            } else if is_last {
                self.end_sample::<E>(SampleEnd::Input, each)?;
            }
        }
        let Some(divider) = &mut self.divider else { return Ok(()) };
        divider.push::<E>(rest, each)?;
        match failure {
            Some(cause) => Err(divider.error_here(cause).into()),
            None => Ok(()),
        }
    }

    /// Drops the lines that [`Options::skip_lines`] asks for, and returns the rest. The line ends
    /// directly after those lines are dropped too, so that a carriage return and its newline are
    /// not counted as two line ends.
    fn skip_lines<'a>(&mut self, mut text: &'a [u8]) -> &'a [u8] {
        while let Some(first) = text.first() {
            let is_line_end = matches!(first, b'\n' | b'\r');
            if !is_line_end && self.lines_before.line() > self.options.skip_lines {
                break;
            }
            let used = memchr2(b'\n', b'\r', text).map_or(text.len(), |at| at + 1);
            self.lines_before.add(&text[..used]);
            text = &text[used..];
        }
        text
    }

    /// Appends text to the sample, and returns the part for which the sample has no room.
    fn extend_sample<'a>(&mut self, text: &'a [u8]) -> &'a [u8] {
        let needs_sample = self.options.format == Format::Csv || Times::need_sample(&self.options);
        if !needs_sample || self.sample_lines == SAMPLE_LINES_MAX {
            return text;
        }

        let mut used = text.len().min(SAMPLE_BYTES_MAX - self.sample.len());
        for at in memchr2_iter(b'\n', b'\r', &text[..used]) {
            let previous_byte = text[..at].last().or(self.sample.last());
            let is_empty_line = matches!(previous_byte, None | Some(b'\n' | b'\r'));
            if !is_empty_line {
                self.sample_lines += 1;
            }
            if self.sample_lines == SAMPLE_LINES_MAX {
                used = at + 1;
                break;
            }
        }
        self.sample.extend_from_slice(&text[..used]);
        &text[used..]
    }

    /// The sample up to its last line end.
    fn whole_lines(&self) -> &[u8] {
        let length = memrchr2(b'\n', b'\r', &self.sample).map_or(0, |at| at + 1);
        &self.sample[..length]
    }

    /// Infers the open options, and hands the records of the sample to `each`.
    fn end_sample<E: From<ParseError>>(
        &mut self,
        end: SampleEnd,
        each: &mut impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        if let Some(format) = &self.options.time_format {
            time::check_format(format).map_err(|cause| ParseError { line: 1, cause })?;
        }
        let layout = match self.options.format {
            Format::Csv => Some(csv::infer(&self.sample, self.lines_before, end, &self.options)?),
            Format::Lines | Format::Ndjson | Format::Json | Format::Binary => None,
        };
        let times = if Times::need_sample(&self.options) {
            self.infer_times(layout.clone(), end)
        } else {
            Times::default()
        };

        let divider = self.new_divider(layout, times);
        let sample = std::mem::take(&mut self.sample);
        self.divider.insert(divider).push::<E>(&sample, each)
    }

    fn new_divider(&self, layout: Option<Layout>, times: Times) -> Divider {
        Divider::new(self.options.clone(), layout, times, self.lines_before, self.lacks_newlines)
    }

    /// Makes a first pass over the sample, only to collect its times.
    fn infer_times(&self, layout: Option<Layout>, end: SampleEnd) -> Times {
        let mut first_pass = self.new_divider(layout, Times::collecting());
        // Faults are ignored here. The second pass meets them again, and reports them in their
        // order.
        let outcome = first_pass.push::<ParseError>(&self.sample, &mut |_| Ok(()));
        if outcome.is_ok() && end == SampleEnd::Input {
            let _ = first_pass.finish::<ParseError>(&mut |_| Ok(()));
        }
        first_pass.into_times().inferred()
    }
}
