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

/// The most records and errors in one chunk.
const ENTRIES_MAX: usize = 4_096;
/// The longest time that the first records of a slow input wait for the rest of the *sample*: the
/// records from which the parser detects the details of the format.
pub(super) const SAMPLE_WAIT: Duration = Duration::from_secs(1);

/// Records of an input, and the errors between them.
#[derive(Default)]
pub(super) struct Chunk {
    /// The format that the parser has detected. Only the chunk that ends the sample has it.
    pub reading: Option<Reading>,
    /// The lines that the parser has left out since the chunk before.
    pub skipped: Skipped,
    /// The keys and values of all records.
    bytes: Vec<u8>,
    entries: Vec<Result<Entry, ParseError>>,
}

/// A record, with the ranges of its key and value in [`Chunk::bytes`].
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

    /// The times that the records have of their own.
    pub(super) fn times(&self) -> impl Iterator<Item = Timestamp> {
        self.entries.iter().flatten().filter_map(|entry| entry.timestamp)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        size_of::<Chunk>() + self.bytes.len() + size_of_val(self.entries.as_slice())
    }

    /// The first error, if it shows that the input has another encoding.
    pub(super) fn wrong_encoding(&self) -> Option<&ParseError> {
        let first = self.entries.iter().find_map(|entry| entry.as_ref().err());
        first.filter(|error| error.cause == Cause::NotUtf8)
    }

    fn push(&mut self, record: Result<Parsed<'_>, Rejected<'_>>) {
        let entry = match record {
            Ok(Parsed { key, value, timestamp, line }) => {
                let key = key.map(|key| self.store(key));
                let value = self.store(value);
                Ok(Entry { key, value, timestamp, line })
            }
            Err(rejected) => Err(ParseError::from(rejected)),
        };
        self.entries.push(entry);
    }

    /// Copies a key or a value into the chunk, and returns its range.
    fn store(&mut self, field: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(field);
        start..self.bytes.len()
    }

    fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.reading.is_none() && self.skipped.is_empty()
    }
}

/// The reason why reading ends before the input does.
enum Stop {
    Unreadable(std::io::Error),
    Malformed(ParseError),
    /// The command has ended.
    CommandEnded,
}

impl From<ParseError> for Stop {
    fn from(error: ParseError) -> Stop {
        Stop::Malformed(error)
    }
}

/// Collects records into chunks, and sends the chunks to the command.
struct Outbox {
    open: Chunk,
    sender: mpsc::Sender<Result<Chunk, CommandError>>,
}

impl Outbox {
    /// Adds a record. A full chunk is sent at once, since a few CSV bytes can become many records.
    fn add(&mut self, record: Result<Parsed<'_>, Rejected<'_>>) -> Result<(), Stop> {
        self.open.push(record);
        let is_full =
            self.open.bytes.len() >= CHUNK_BYTES || self.open.entries.len() >= ENTRIES_MAX;
        if is_full { self.send() } else { Ok(()) }
    }

    fn send(&mut self) -> Result<(), Stop> {
        if self.open.is_empty() {
            return Ok(());
        }
        let chunk = std::mem::take(&mut self.open);
        self.sender.blocking_send(Ok(chunk)).map_err(|_| Stop::CommandEnded)
    }
}

/// Starts parsing the input on another thread, and returns the channel of its chunks. Nothing
/// follows an error in the channel.
pub(super) fn read(
    input: Input,
    structure: Structure,
) -> mpsc::Receiver<Result<Chunk, CommandError>> {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let failures = sender.clone();
    let started = crate::threads::spawn("input", move || {
        let mut outbox = Outbox { open: Chunk::default(), sender };
        let parsed = parse(&input, &structure, &mut outbox);
        // The records before an error are sent first.
        let sent = outbox.send();
        let error = match sent.and(parsed) {
            Ok(()) | Err(Stop::CommandEnded) => return,
            Err(Stop::Unreadable(source)) => {
                CommandError::Input { name: input.to_string(), source }
            }
            Err(Stop::Malformed(error)) => CommandError::Usage(format!("{input}, {error}")),
        };
        // The send fails only if the command has ended, and then the error no longer matters.
        let _ = outbox.sender.blocking_send(Err(error));
    });
    if let Err(error) = started {
        // The channel is empty, so it takes the error.
        let _ = failures.try_send(Err(CommandError::Start(error)));
    }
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
        if parsed.is_ok() {
            if !has_more {
                parsed = parser.finish::<Stop>(|record| outbox.add(record));
            } else if is_sampling && parser.reading().is_none() {
                // If no more input arrives in time, the parser has to decide on a smaller sample.
                let is_ready = input::is_ready(&source, deadline).map_err(Stop::Unreadable)?;
                if !is_ready {
                    parsed = parser.settle::<Stop>(|record| outbox.add(record));
                }
            }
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

/// Returns the parser's options. `start` has the first line of the input.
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
        comments: structure.comments,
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

/// Guesses the format from the file's extension and the first and last byte of its first line.
fn guess(input: &Input, start: &[u8]) -> Format {
    let mut line =
        content(start).take_while(|byte| !is_line_end(*byte)).filter(|byte| *byte != b' ');
    let first_byte = line.next();
    let last_byte = line.last();
    match (input::extension(input).as_str(), first_byte, last_byte) {
        ("csv" | "tsv", ..) => Format::Csv,
        // If the first line begins an object and does not end it, the extension decides. But a
        // line with a lone brace means formatted JSON.
        (_, Some(b'{'), Some(b'}')) | ("ndjson" | "jsonl", Some(b'{'), Some(_)) => Format::Ndjson,
        ("json", ..) | (_, Some(b'{' | b'['), _) => Format::Json,
        ("ndjson" | "jsonl", ..) => Format::Ndjson,
        _ => Format::Csv,
    }
}

/// Returns the bytes after a byte order mark and blank lines, without the zero bytes of UTF-16.
pub(super) fn content(start: &[u8]) -> impl Iterator<Item = u8> {
    let bytes = start.iter().copied().filter(|byte| *byte != 0);
    bytes.skip_while(|byte| byte.is_ascii_whitespace() || b"\xef\xbb\xbf\xfe\xff".contains(byte))
}

fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}
