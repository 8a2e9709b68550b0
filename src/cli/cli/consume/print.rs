//! Decodes fetched batches, and prints their records.

use std::io::Write;

use super::follower::Chunk;
use crate::cli::command::CommandError;
use crate::cli::record_format::{Located, RecordFormat};
use crate::client::{Aborted, Batches};
use crate::format::record::{RecordView, RecordsIter};
use crate::format::stored::{self, check_crc};
use crate::query::bounds::is_in_period;
use crate::query::record_json;
use crate::units::{ByteCount, u64_of};

/// The limit for a batch's decompressed size, which protects against decompression bombs.
const BATCH_BYTES_MAX: ByteCount = ByteCount(256 << 20);

/// The form in which a record is printed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Style {
    /// According to a format string such as `%k %s\n`.
    Format(RecordFormat),
    /// As a line of JSON.
    Json,
}

impl Style {
    pub(super) fn print(
        &self,
        out: &mut impl Write,
        record: &Located<'_>,
    ) -> Result<(), CommandError> {
        let written = match self {
            Style::Format(format) => format.print(out, record),
            Style::Json => record_json::write_line(out, record),
        };
        written.map_err(CommandError::Output)
    }
}

pub(super) struct Printer<W> {
    /// A cursor's `topic` is an index into this list.
    pub topics: Vec<String>,
    pub style: Style,
    /// The number of records that may still be printed.
    pub remaining: u64,
    /// Older records are left out. They can occur anywhere, since times need not rise with offsets.
    pub since: Option<i64>,
    /// Records of this time or later are left out.
    pub before: Option<i64>,
    pub out: W,
}

impl<W: Write> Printer<W> {
    pub(super) fn flush(&mut self) -> Result<(), CommandError> {
        self.out.flush().map_err(CommandError::Output)
    }

    /// Prints the selected records of a chunk. Returns the first offset that was neither printed
    /// nor skipped.
    pub(super) fn print(&mut self, chunk: &Chunk) -> Result<i64, CommandError> {
        self.print_while(chunk, |_, _| Ok(true))
    }

    /// Prints like [`Printer::print`], but stops when `should_continue` returns false. That
    /// function is called before each record, with the output and the first unprocessed offset.
    pub(super) fn print_while(
        &mut self,
        chunk: &Chunk,
        mut should_continue: impl FnMut(&mut W, i64) -> Result<bool, CommandError>,
    ) -> Result<i64, CommandError> {
        let mut position = chunk.cursor.next;
        let mut is_stopped = false;
        for_each_record(chunk, |offset, record| {
            if is_stopped || self.remaining == 0 {
                return Ok(());
            }
            if !should_continue(&mut self.out, position)? {
                is_stopped = true;
                return Ok(());
            }

            // A record outside the time range counts as processed too.
            position = offset.saturating_add(1);
            if !is_in_period(record.timestamp.0, self.since, self.before) {
                return Ok(());
            }
            self.remaining -= 1;
            let topic = &self.topics[chunk.cursor.topic];
            let partition = chunk.cursor.partition;
            self.style.print(&mut self.out, &Located { topic, partition, offset, record })
        })?;
        if is_stopped || self.remaining == 0 {
            return Ok(position);
        }
        // The last batch may reach beyond the end at which printing stops.
        Ok(chunk.cursor.end.map_or(chunk.next, |end| end.min(chunk.next)))
    }
}

/// Calls `visit` with the offset and the record, for each record in the range of the chunk's
/// cursor. Control batches and the batches of aborted transactions are skipped.
pub(super) fn for_each_record(
    chunk: &Chunk,
    mut visit: impl FnMut(i64, RecordView<'_>) -> Result<(), CommandError>,
) -> Result<(), CommandError> {
    let mut aborted = Aborted::new(&chunk.aborted);
    for batch in Batches::new(&chunk.records) {
        let (header, bytes) = batch.map_err(|error| damage_error(chunk, &error))?;
        if chunk.cursor.end.is_some_and(|end| end <= header.base_offset) {
            break;
        }
        if aborted.is_hidden(&header) {
            continue;
        }
        check_crc(&header, bytes).map_err(|error| damage_error(chunk, &error))?;
        let unpacked = stored::unpack(&header, bytes, BATCH_BYTES_MAX);
        let (header, payload) = unpacked.map_err(|error| damage_error(chunk, &error))?;
        for record in RecordsIter::new(&header, &payload) {
            let record = record.map_err(|error| damage_error(chunk, &error))?;
            let offset = header.base_offset.saturating_add(i64::from(record.offset_delta));
            if chunk.cursor.end.is_some_and(|end| end <= offset) {
                break;
            }
            if offset >= chunk.cursor.next {
                visit(offset, record)?;
            }
        }
    }
    Ok(())
}

fn damage_error(chunk: &Chunk, error: &dyn std::fmt::Display) -> CommandError {
    let partition = chunk.cursor.partition;
    let next = chunk.cursor.next;
    let bytes = u64_of(chunk.records.len());
    let place = format!("partition {partition}, in {bytes} bytes fetched from offset {next} on");
    CommandError::Usage(format!("{place}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::super::follower::Cursor;
    use super::*;
    use crate::cli::record_format;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord};
    use crate::units::{LeaderEpoch, Offset, Timestamp};

    fn chunk(next: i64, end: Option<i64>) -> Chunk {
        let mut records = Vec::new();
        for (base, codec) in [(10, Codec::None), (13, Codec::Zstd)] {
            let mut builder = BatchBuilder::new(codec);
            for (delta, value) in (0..).zip([&b"a"[..], b"b", b"c"]) {
                builder.push(&NewRecord::value(Timestamp(100 + delta), value));
            }
            let mut batch = builder.build();
            batch.assign(Offset(base), LeaderEpoch(0));
            records.extend_from_slice(batch.as_bytes());
        }
        let cursor = Cursor { topic: 0, partition: 0, next, end };
        Chunk { cursor, next: 16, aborted: Vec::new(), records: records.into() }
    }

    fn print(
        chunk: &Chunk,
        count: Option<u64>,
        before: Option<i64>,
    ) -> Result<(String, i64), CommandError> {
        let style = Style::Format(RecordFormat::parse("%o%s ").expect("known tokens"));
        let remaining = count.unwrap_or(u64::MAX);
        let topics = vec!["t".to_owned()];
        let mut printer =
            Printer { topics, style, remaining, since: None, before, out: Vec::new() };
        let position = printer.print(chunk)?;
        Ok((String::from_utf8(printer.out).expect("ASCII"), position))
    }

    #[test]
    fn records_outside_of_what_is_wanted_are_not_printed() {
        let check = |chunk: &Chunk, count, before, expected: &str, position| {
            let printed = print(chunk, count, before).expect("well-formed");
            assert_eq!(printed, (expected.to_owned(), position));
        };
        check(&chunk(0, None), None, None, "10a 11b 12c 13a 14b 15c ", 16);
        check(&chunk(12, Some(14)), None, None, "12c 13a ", 14);
        check(&chunk(11, None), Some(2), None, "11b 12c ", 13);
        check(&chunk(0, None), None, Some(101), "10a 13a ", 16);
        RecordFormat::parse(record_format::DEFAULT).expect("the default is a format");
    }

    #[test]
    fn a_batch_with_a_wrong_crc_is_named() {
        let good = chunk(0, None);
        let mut bytes = good.records.to_vec();
        bytes[70] ^= 1;
        let bad = Chunk { records: bytes.into(), ..good };
        let error = print(&bad, None, None).expect_err("the CRC is wrong").to_string();
        assert!(error.contains("CRC-32C"), "{error}");
    }
}
