//! Parses JSON or CSV on the thread that reads it. Records come through a bounded channel.

use std::io::Read;
use std::ops::Range;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use super::input::{self, CHUNK_BYTES, CHUNKS_MAX};
use crate::cli::args::Input;
use crate::cli::args::structure::{InputFormat, Structure};
use crate::cli::command::CommandError;
use crate::ingest::{
    Cause, Charset, Format, Options, ParseError, Parsed, Parser, Reading, Rejected, Skipped,
    Spelling,
};
use crate::units::Timestamp;

/// Records and errors in one chunk.
const ENTRIES_MAX: usize = 4_096;
/// The time for which the first records of a slow input wait for the rest of the sample.
pub(super) const SAMPLE_WAIT: Duration = Duration::from_secs(1);

/// Records of an input, and the errors between them.
#[derive(Default)]
pub(super) struct Chunk {
    /// The reading of the input, in one of its first chunks.
    pub reading: Option<Reading>,
    /// The lines that the parser has left out since the chunk before.
    pub skipped: Skipped,
    bytes: Vec<u8>,
    entries: Vec<Result<Entry, ParseError>>,
}

struct Entry {
    key: Option<Range<usize>>,
    value: Range<usize>,
    timestamp: Option<Timestamp>,
    line: u64,
}

impl Chunk {
    pub(super) fn records(&self) -> impl Iterator<Item = Result<Parsed<'_>, &ParseError>> {
        self.entries.iter().map(|entry| {
            entry.as_ref().map(|entry| Parsed {
                key: entry.key.clone().map(|key| &self.bytes[key]),
                value: &self.bytes[entry.value.clone()],
                timestamp: entry.timestamp,
                line: entry.line,
            })
        })
    }

    /// The first error, if it shows that the input has another encoding.
    pub(super) fn wrong_encoding(&self) -> Option<&ParseError> {
        let first = self.entries.iter().find_map(|entry| entry.as_ref().err());
        first.filter(|error| error.cause == Cause::NotUtf8)
    }

    fn push(&mut self, record: Result<Parsed<'_>, Rejected<'_>>) {
        let mut keep = |bytes: &[u8]| {
            self.bytes.extend_from_slice(bytes);
            self.bytes.len() - bytes.len()..self.bytes.len()
        };
        let entry = record.map(|Parsed { key, value, timestamp, line }| Entry {
            key: key.map(&mut keep),
            value: keep(value),
            timestamp,
            line,
        });
        self.entries.push(entry.map_err(ParseError::from));
    }
}

/// Why reading ends before the input does.
enum Stop {
    Unreadable(std::io::Error),
    Malformed(ParseError),
    /// The command has ended.
    Unwanted,
}

impl From<ParseError> for Stop {
    fn from(error: ParseError) -> Stop {
        Stop::Malformed(error)
    }
}

struct Outbox {
    open: Chunk,
    sender: mpsc::Sender<Result<Chunk, CommandError>>,
}

impl Outbox {
    /// Sends as soon as a chunk is full: few bytes of CSV can become many records.
    fn add(&mut self, record: Result<Parsed<'_>, Rejected<'_>>) -> Result<(), Stop> {
        self.open.push(record);
        let is_full =
            self.open.bytes.len() >= CHUNK_BYTES || self.open.entries.len() >= ENTRIES_MAX;
        if is_full { self.send() } else { Ok(()) }
    }

    fn send(&mut self) -> Result<(), Stop> {
        if self.open.entries.is_empty()
            && self.open.reading.is_none()
            && self.open.skipped.is_empty()
        {
            return Ok(());
        }
        self.sender.blocking_send(Ok(std::mem::take(&mut self.open))).map_err(|_| Stop::Unwanted)
    }
}

/// The records of the input. An error in place of a chunk is the last thing to come.
pub(super) fn read(
    input: Input,
    structure: Structure,
) -> mpsc::Receiver<Result<Chunk, CommandError>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    tokio::task::spawn_blocking(move || {
        let mut outbox = Outbox { open: Chunk::default(), sender };
        let parsed = parse(&input, &structure, &mut outbox);
        let error = match outbox.send().and(parsed) {
            Ok(()) | Err(Stop::Unwanted) => return,
            Err(Stop::Unreadable(source)) => {
                CommandError::Input { name: input.to_string(), source }
            }
            Err(Stop::Malformed(error)) => CommandError::Usage(format!("{input}, {error}")),
        };
        // Nobody is left to be told when the command has ended.
        let _ = outbox.sender.blocking_send(Err(error));
    });
    receiver
}

fn parse(input: &Input, structure: &Structure, outbox: &mut Outbox) -> Result<(), Stop> {
    let mut source = input::open(input).map_err(Stop::Unreadable)?;
    let mut piece = Vec::new();
    let mut has_more = read_first_line(&mut source, &mut piece).map_err(Stop::Unreadable)?;
    let mut parser = Parser::new(options(input, structure, &piece));
    let deadline = Instant::now() + SAMPLE_WAIT;
    let mut is_sampling = true;
    loop {
        let mut parsed = parser.push::<Stop>(&piece, |record| outbox.add(record));
        if parsed.is_ok() && !has_more {
            parsed = parser.finish::<Stop>(|record| outbox.add(record));
        } else if parsed.is_ok()
            && is_sampling
            && parser.reading().is_none()
            && !input::is_ready(&source, deadline).map_err(Stop::Unreadable)?
        {
            parsed = parser.settle::<Stop>(|record| outbox.add(record));
        }
        outbox.open.skipped = parser.take_skipped();
        if is_sampling {
            outbox.open.reading = parser.reading();
            is_sampling = outbox.open.reading.is_none();
        }
        if parsed.is_err() || !has_more {
            return parsed;
        }
        outbox.send()?;
        piece.clear();
        has_more = input::read_some(&mut source, &mut piece).map_err(Stop::Unreadable)? > 0;
    }
}

fn options(input: &Input, structure: &Structure, start: &[u8]) -> Options {
    let format = match structure.format() {
        Some(InputFormat::Lines) => Format::Lines,
        Some(InputFormat::Ndjson) => Format::Ndjson,
        Some(InputFormat::Json) => Format::Json,
        Some(InputFormat::Csv | InputFormat::Tsv) => Format::Csv,
        None => guess(input, start),
    };
    Options {
        key_field: structure.key_field.clone(),
        time_field: structure.time_field.clone(),
        time_format: structure.time_format.clone(),
        separator: structure.separator,
        header_row: structure.header_row,
        columns: structure.columns.clone(),
        quoting: structure.quoting,
        skip_lines: structure.skip_lines.unwrap_or(0),
        charset: structure.encoding.unwrap_or(Charset::UTF_8),
        declares_tsv: structure.format() == Some(InputFormat::Tsv),
        spelling: Spelling::Flag,
        ..Options::new(format)
    }
}

/// Reads until a line with content has ended, or a chunk is full. Returns whether more may come.
fn read_first_line(source: &mut impl Read, start: &mut Vec<u8>) -> std::io::Result<bool> {
    while start.len() < CHUNK_BYTES && !content(start).any(is_line_end) {
        if input::read_some(source, start)? == 0 {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The format by the first line, unless the file's name rules that out.
fn guess(input: &Input, start: &[u8]) -> Format {
    let mut line = content(start).take_while(|byte| !is_line_end(*byte)).filter(|it| *it != b' ');
    match (input::extension(input).as_str(), line.next(), line.last()) {
        ("csv" | "tsv", ..) => Format::Csv,
        // The name counts where the first line is cut short, but not for a lone brace.
        (_, Some(b'{'), Some(b'}')) | ("ndjson" | "jsonl", Some(b'{'), Some(_)) => Format::Ndjson,
        ("json", ..) | (_, Some(b'{' | b'['), _) => Format::Json,
        ("ndjson" | "jsonl", ..) => Format::Ndjson,
        _ => Format::Csv,
    }
}

/// The bytes after a byte order mark and blank lines, without the zeros of UTF-16.
pub(super) fn content(start: &[u8]) -> impl Iterator<Item = u8> {
    let bytes = start.iter().copied().filter(|byte| *byte != 0);
    bytes.skip_while(|byte| byte.is_ascii_whitespace() || b"\xef\xbb\xbf\xfe\xff".contains(byte))
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}
