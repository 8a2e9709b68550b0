//! Holds back a sample of an input, infers the reading from the sample, and then reads the input.

use memchr::{memchr, memchr2, memchr2_iter, memrchr2};

use super::csv::{self, Layout};
use super::divider::{Divider, LineCount};
use super::encoding::Decoder;
use super::time::{self, Times};
use super::{Format, Options, ParseError, Parsed, Reading, Rejected, Skipped};

/// The lines of a sample, without empty lines.
pub const SAMPLE_LINES_MAX: usize = 200;
/// The size of a sample.
pub const SAMPLE_BYTES_MAX: usize = 128 << 10;

/// Bytes that [`parse`] converts from UTF-16 at once.
const PIECE_BYTES: usize = 256 << 10;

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
    parse_each::<E>(body, options, |record| each(record.map_err(ParseError::from)?)).map(drop)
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
    Input,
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
    /// Exists once the sample has ended.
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
    /// A [`ParseError`] after which the next record can't be found, or what `each` fails with.
    pub fn push<E: From<ParseError>>(
        &mut self,
        piece: &[u8],
        mut each: impl FnMut(Result<Parsed<'_>, Rejected<'_>>) -> Result<(), E>,
    ) -> Result<(), E> {
        self.decode::<E>(piece, false, &mut each)
    }

    /// Ends the sample early, because the input is slow. A sample without a record goes on.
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
        self.divider.as_mut().map_or(Ok(()), |divider| divider.finish::<E>(&mut each))
    }

    /// The reading that was taken, once the sample has ended.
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
        failure.map_or(Ok(()), |cause| Err(divider.here(cause).into()))
    }

    /// Returns the text after the lines to skip. Line ends that follow those lines go with them,
    /// because a carriage return and its newline must not be counted as two.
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

    /// Returns the part of the text for which the sample has no room.
    fn extend_sample<'a>(&mut self, text: &'a [u8]) -> &'a [u8] {
        let is_needed = self.options.format == Format::Csv || Times::need_sample(&self.options);
        if !is_needed || self.sample_lines == SAMPLE_LINES_MAX {
            return text;
        }
        let mut used = text.len().min(SAMPLE_BYTES_MAX - self.sample.len());
        for at in memchr2_iter(b'\n', b'\r', &text[..used]) {
            let before = text[..at].last().or(self.sample.last());
            self.sample_lines += usize::from(!matches!(before, None | Some(b'\n' | b'\r')));
            if self.sample_lines == SAMPLE_LINES_MAX {
                used = at + 1;
                break;
            }
        }
        self.sample.extend_from_slice(&text[..used]);
        &text[used..]
    }

    fn whole_lines(&self) -> &[u8] {
        &self.sample[..memrchr2(b'\n', b'\r', &self.sample).map_or(0, |at| at + 1)]
    }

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
        let times = match Times::need_sample(&self.options) {
            true => self.infer_times(layout.clone(), end),
            false => Times::default(),
        };
        let divider = self.new_divider(layout, times);
        self.divider.insert(divider).push::<E>(&std::mem::take(&mut self.sample), each)
    }

    fn new_divider(&self, layout: Option<Layout>, times: Times) -> Divider {
        Divider::new(self.options.clone(), layout, times, self.lines_before, self.lacks_newlines)
    }

    /// Reads the sample once only to collect its times.
    fn infer_times(&self, layout: Option<Layout>, end: SampleEnd) -> Times {
        let mut trial = self.new_divider(layout, Times::collecting());
        // The second pass meets the same faults, and reports them in their order.
        if trial.push::<ParseError>(&self.sample, &mut |_| Ok(())).is_ok()
            && end == SampleEnd::Input
        {
            let _ = trial.finish::<ParseError>(&mut |_| Ok(()));
        }
        trial.into_times().inferred()
    }
}
