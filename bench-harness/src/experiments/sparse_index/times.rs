//! Lookups by timestamp: the time index names an offset, the offset index gives its position, and
//! headers and records are read from there. This module also times reads and lookups in a warmed-up
//! server or library.

use std::fs::File;
use std::path::Path;
use std::time::Instant;

use rustix::process::Pid;
use uringlog::{BatchBuilder, Codec, NewRecord, RecordBatch, Timestamp, now};

use super::index::{self, Walk, targets};
use super::phenomenon::Contents;
use crate::cell::Context;
use crate::engines::sink::Sink;
use crate::engines::{batches, files};
use crate::experiments::page_cache;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::u64_of;
use crate::pauses::PauseMeter;
use crate::record::{Kind, Latency, Picture, Recorder, Table, Unit, unit};

/// The name of the topic that [`fill`] fills.
pub const TOPIC: &str = "times";
/// Records of a batch, one each millisecond.
const BATCH_RECORDS: u64 = 10;
/// Milliseconds since the first record.
const MS: Unit = Unit { name: "ms", better: crate::record::Better::Exact };
const RULE: &str = "a record each millisecond, the first one with offset 0";

/// Appends records, one each millisecond up to now; returns the time of the first.
async fn fill(context: &Context, sink: &Sink) -> Result<Timestamp, ExperimentError> {
    let count = context.parameters.number("time_records");
    let first = now().0 - i64::try_from(count).expect("records of a run are few");
    let value = batches::bytes(context.parameters.length("time_record_size"), context.seed);
    let progress = context.progress(count, "records with a time each");
    let mut at = 0;
    while at < count {
        context.check()?;
        let records = BATCH_RECORDS.min(count - at);
        sink.append(0, batch(at, records, first, &value)).await?;
        at += records;
        progress.advance(records);
    }
    Ok(Timestamp(first))
}

fn batch(at: u64, records: u64, first: i64, value: &[u8]) -> RecordBatch {
    let mut batch = BatchBuilder::new(Codec::None);
    for number in at..at + records {
        let number = i64::try_from(number).expect("records of a run are few");
        batch.push(&NewRecord::value(Timestamp(first + number), value));
    }
    batch.build()
}

/// Fills the topic, and goes through one lookup step by step; returns the first record's time.
///
/// # Errors
/// Fails if no record has the time, or if the log refuses an operation.
pub async fn run(
    context: &Context,
    sink: &Sink,
    recorder: &mut Recorder,
) -> Result<Timestamp, ExperimentError> {
    let count = context.parameters.number("time_records");
    let wanted = context.parameters.number("lookup_ms");
    if count <= wanted {
        return Err(ExperimentError::Usage(format!(
            "lookup_ms={wanted}: time_records={count} end before that; lower the one, or raise the \
             other"
        )));
    }
    let first = fill(context, sink).await?;
    let segments = files::settled_segments(&sink.directory(0)).await?;
    let segment =
        segments.first().ok_or_else(|| ExperimentError::Wrong("there is no segment".into()))?;
    if segments.len() != 1 {
        return Err(ExperimentError::Wrong(format!("{} segments, not one", segments.len())));
    }
    let contents = Contents::read(&sink.directory(0), segment)?;
    let lookup = Lookup::run(&contents, first, wanted)?;
    lookup.record(recorder);
    recorder.figure("time_index_entries", u64_of(contents.times.len() / 12), unit::COUNT);
    recorder.figure("time_index_file_bytes", u64_of(contents.times.len()), unit::BYTES);
    recorder.figure("time_offset_index_bytes", u64_of(contents.index.len()), unit::BYTES);
    let found = sink.offset_for_timestamp(0, at(first, wanted)).await?;
    recorder.expect("time_found_offset", found.unwrap_or(u64::MAX), wanted, RULE);
    recorder.figure("time_found_offset", found.unwrap_or(u64::MAX), unit::OFFSET);
    Ok(first)
}

fn at(first: Timestamp, ms: u64) -> Timestamp {
    Timestamp(first.0 + i64::try_from(ms).expect("records of a run are few"))
}

/// Reads at random offsets and lookups of random times; `reader` is the process that has the log.
///
/// # Errors
/// Fails on a wrong response, or if the log refuses an operation.
pub async fn latencies(
    context: &Context,
    sink: &Sink,
    first: Timestamp,
    reader: Pid,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let number = |name: &str| context.parameters.number(name);
    let offsets = |count: u64| targets(count, 0..number("time_records"), context.seed);
    let read = async |offset: u64| -> Result<(), ExperimentError> {
        if sink.read(0, offset, 1).await?.is_empty() {
            return Err(ExperimentError::Wrong(format!("nothing was read at offset {offset}")));
        }
        Ok(())
    };
    let find = async |offset: u64| -> Result<(), ExperimentError> {
        match sink.offset_for_timestamp(0, at(first, offset)).await? {
            Some(found) if found == offset => Ok(()),
            found => Err(ExperimentError::Wrong(format!("{found:?} for the time of {offset}"))),
        }
    };
    // Each kind has a pass of its own: taken in pairs, the second would find the batch in the
    // processor's cache. The first passes fill the page cache and let Java compile.
    let hot = offsets(number("hot_lookups"));
    let cold = offsets(number("cold_lookups"));
    timed(context, &hot, None, &read).await?;
    timed(context, &hot, None, &find).await?;
    take_turn(recorder, "read_at_offset", timed(context, &hot, None, &read)).await?;
    take_turn(recorder, "find_timestamp", timed(context, &hot, None, &find)).await?;
    let log = sink.directory(0).join(format!("{:020}.log", 0));
    page_cache::sync_file(&log)?;
    let before = page_cache::device_bytes_of(reader);
    let cold_reads = timed(context, &cold, Some(log.as_path()), &read);
    take_turn(recorder, "read_at_offset_cold", cold_reads).await?;
    let bytes = page_cache::device_bytes_of(reader).saturating_sub(before) / u64_of(cold.len());
    recorder.figure("read_at_offset_cold_device_bytes", bytes, unit::BYTES.told());
    Ok(())
}

/// Runs the lookups, and records their latency with the pauses of that time.
async fn take_turn(
    recorder: &mut Recorder,
    name: &str,
    lookups: impl Future<Output = Result<Latency, ExperimentError>>,
) -> Result<(), ExperimentError> {
    let meter = PauseMeter::start();
    let latency = lookups.await?;
    recorder.latency_of_turn(name, &latency, meter.stop());
    Ok(())
}

/// Times one lookup after the other. Before each, the page cache drops the `cold` file, if any.
pub async fn timed(
    context: &Context,
    offsets: &[u64],
    cold: Option<&Path>,
    look_up: &impl AsyncFn(u64) -> Result<(), ExperimentError>,
) -> Result<Latency, ExperimentError> {
    let progress = context.progress(u64_of(offsets.len()), "lookups");
    let mut latency = Latency::new();
    for offset in offsets {
        context.check()?;
        if let Some(path) = cold {
            page_cache::drop_file(path)?;
        }
        let started = Instant::now();
        look_up(*offset).await?;
        latency.record(started.elapsed());
        progress.advance(1);
    }
    Ok(latency)
}

/// The steps of one lookup by time. Times are milliseconds since the first record.
struct Lookup {
    wanted: u64,
    /// The time and offset of the last time index entry at or before the target.
    entry: Option<(u64, u64)>,
    /// The offset of the last offset index entry at or before `entry`. The walk begins there.
    floor_offset: u64,
    floor_position: u64,
    headers: u64,
    batch: index::Batch,
}

impl Lookup {
    fn run(contents: &Contents, first: Timestamp, wanted: u64) -> Result<Lookup, ExperimentError> {
        let target = at(first, wanted);
        let entries = index::time_entries(&contents.times, contents.base);
        let above = entries.partition_point(|(timestamp, _)| *timestamp <= target.0);
        let entry = above.checked_sub(1).map(|index| entries[index]);
        let entry_offset = entry.map_or(contents.base, |(_, offset)| offset);
        let (floor_offset, floor_position) = contents.floor(entry_offset, |_| {});

        let file = File::open(&contents.log).doing_to("open", &contents.log)?;
        let mut walk = Walk::new(&file, floor_position, contents.log_bytes);
        let batch = loop {
            match walk.next()? {
                Some(batch) if batch.max_timestamp < target.0 => {}
                Some(batch) => break batch,
                None => {
                    return Err(ExperimentError::Wrong(format!(
                        "no batch at {wanted} ms or later"
                    )));
                }
            }
        };
        let since = |ms: i64| u64::try_from(ms - first.0).unwrap_or_default();
        let entry = entry.map(|(ms, offset)| (since(ms), offset));
        Ok(Lookup { wanted, entry, floor_offset, floor_position, headers: walk.headers, batch })
    }

    fn record(&self, recorder: &mut Recorder) {
        let Lookup { wanted, entry, floor_offset, floor_position, headers, batch } = self;
        let title = format!("Lookup of the record at {wanted} ms, step by step");
        let mut table = Table::new(&title, &["step", "what", "found"]);
        let mut row = |what: &str, found: String| {
            table.row(vec![(table.rows.len() + 1).to_string(), what.to_owned(), found]);
        };
        let named =
            entry.map_or("none".to_owned(), |(ms, offset)| format!("{ms} ms, offset {offset}"));
        row("last entry of the time index up to that", named);
        let named = format!("offset {floor_offset}, position {floor_position}");
        row("last entry of the offset index up to that offset", named);
        row("headers read from there", headers.to_string());
        let named = format!("offsets {} to {}, position {}", batch.base, batch.last, batch.at);
        row("first batch with that time or a later one", named);
        recorder.table(table);
        let (ms, offset) = entry.unwrap_or_default();
        recorder.figure("time_floor_ms", ms, MS);
        recorder.figure("time_floor_offset", offset, unit::OFFSET);
        recorder.figure("time_walk_from_position", *floor_position, unit::POSITION);
        recorder.figure("time_walk_headers", *headers, unit::COUNT);
        recorder.figure("time_batch_offset", batch.base, unit::OFFSET);
        recorder.figure("time_batch_position", batch.at, unit::POSITION);
    }
}

/// Returns a segment size that holds all records of the topic.
pub fn segment_bytes(context: &Context) -> u64 {
    let parameters = &context.parameters;
    let batches = parameters.number("time_records").div_ceil(BATCH_RECORDS);
    let batch = batches::length(BATCH_RECORDS, parameters.number("time_record_size")) + 64;
    (batches * batch).clamp(1 << 20, (1 << 31) - 1)
}

/// Adds the pictures of the latencies.
pub fn pictures(recorder: &mut Recorder) {
    recorder.picture(
        Picture::new(
            "fetch-latency",
            "Fetches at random offsets, from the page cache and from the device",
            "Through the server with syncs and one shard, restarted so that its write cache \
             is empty. One fetch is in flight and returns one batch of ten records. Before each \
             cold one the .log file is dropped from the page cache; its index stays in memory, \
             and the host of a virtual disk may still cache the file.",
            Kind::percentiles(&["read_at_offset", "read_at_offset_cold"]),
        )
        .only("through", "wire"),
    );
    for (through, how) in [("library", "by the library"), ("wire", "through the wire")] {
        recorder.picture(
            Picture::new(
                &format!("lookups-{through}"),
                &format!("Read at an offset, find a timestamp, {how}"),
                "One lookup at a time, at random, with the file in the page cache. A read returns \
                 one batch; a lookup by time returns an offset.",
                Kind::percentiles(&["read_at_offset", "find_timestamp"]),
            )
            .only("through", through),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_record_has_its_own_millisecond() {
        let batch = batch(20, 10, 1000, &[1; 50]);
        let header = batch.header();
        assert_eq!(
            (header.base_timestamp, header.max_timestamp),
            (Timestamp(1020), Timestamp(1029))
        );
        assert_eq!(header.record_count, 10);
    }
}
