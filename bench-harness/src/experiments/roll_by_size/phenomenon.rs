//! Reads the names and sizes of a log's files, and compares them with those that Kafka leaves.

use serde_json::Value;

use super::workload::{
    KAFKA, KIB_RECORDS, KIB_RECORDS_ONLY, NUMBERED_RECORDS, TWO_PARTITIONS, Workload,
};
use crate::cell::Context;
use crate::engines::files::{self, Segment, Size};
use crate::engines::sink::Sink;
use crate::failure::ExperimentError;
use crate::measure::f64_of;
use crate::record::{Kind, Picture, Recorder, Table, Unit, unit};

/// Points of the series, about.
const SAMPLES_MAX: u64 = 400;
const RULE: &str = "a batch that doesn't fit segment.bytes begins the next segment";

/// An index without a limit of its own is made this long, cut to whole entries of 8 and 12 bytes.
const INDEX_BYTES: u64 = 10 << 20;
const TIME_INDEX_BYTES: u64 = INDEX_BYTES / 12 * 12;

/// The files that a partition should have, according to `source`. An empty list is not checked.
struct Expected {
    source: &'static str,
    base_offsets: &'static [u64],
    log_bytes: &'static [u64],
    closed_index_bytes: &'static [u64],
    end: u64,
}

fn expected(workload: &Workload, partition: u32) -> Option<Expected> {
    let workload = Workload { title: "", ..workload.clone() };
    let is = |other: &Workload| workload == Workload { title: "", ..other.clone() };
    if is(&KIB_RECORDS) {
        return Some(Expected {
            source: KAFKA,
            base_offsets: &[0, 1028, 2033, 3038],
            log_bytes: &[1_044_700, 1_042_252, 1_042_252, 1_021_531],
            closed_index_bytes: &[528, 528, 528],
            end: 4023,
        });
    }
    if is(&KIB_RECORDS_ONLY) {
        return Some(Expected {
            source: KAFKA,
            base_offsets: &[0, 1005, 2010, 3015],
            log_bytes: &[1_042_252, 1_042_252, 1_042_252, 1_021_531],
            closed_index_bytes: &[528, 528, 528],
            end: 4000,
        });
    }
    if is(&NUMBERED_RECORDS) {
        return Some(Expected {
            source: KAFKA,
            base_offsets: &[0, 512, 1024, 1536, 2048],
            log_bytes: &[1_031_522, 1_031_656, 1_032_144, 1_032_144, 911_243],
            closed_index_bytes: &[120, 120, 120, 120],
            end: 2500,
        });
    }
    // Partition 0 gets 129 batches and partition 1 gets 128. A segment holds 64 batches, and
    // the last batch has 32 records.
    let (base_offsets, end): (&[u64], u64) = match partition {
        0 => (&[0, 4992, 9984], 10_016),
        _ => (&[0, 4992], 9984),
    };
    is(&TWO_PARTITIONS).then_some(Expected {
        source: RULE,
        base_offsets,
        log_bytes: &[],
        closed_index_bytes: &[],
        end,
    })
}

/// Appends the workload, and records how the first partition's active segment grows meanwhile.
pub async fn growth(
    context: &Context,
    sink: &Sink,
    workload: &Workload,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let every = workload.records.div_ceil(workload.batch_records * SAMPLES_MAX);
    let mut batches = 0_u64;
    let mut base = 0;
    let sample_active_segment = || -> Result<(), ExperimentError> {
        batches += 1;
        if batches.is_multiple_of(every)
            && let Some(active) = files::segments(&sink.directory(0))?.last()
        {
            if base != active.base {
                base = active.base;
                recorder.event_at("new segment", recorder.elapsed(), &format!("offset {base}"));
            }
            recorder.sample("active segment", f64_of(bytes(active.log)), unit::BYTES);
            recorder.sample("segment.bytes", f64_of(workload.segment_bytes), unit::BYTES);
        }
        Ok(())
    };
    workload.play_watched(context, sink, sample_active_segment).await?;
    recorder.picture(Picture::new(
        "active-segment",
        "Size of the active segment while records are appended",
        "The length of the newest .log file, read from the directory between appends. A mark \
         gives the offset at which a new segment begins. The write cache is off, so that the \
         files are current.",
        Kind::timeline(&["active segment", "segment.bytes"], &["new segment"]),
    ));
    Ok(())
}

/// Records and checks the figures of every partition, and lists the files of the first.
pub async fn record(
    sink: &Sink,
    workload: &Workload,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    for partition in 0..sink.partitions() {
        if 1 < workload.partitions {
            recorder.vary("partition", partition);
        }
        let (segments, end) = figures(sink, partition, recorder).await?;
        if let Some(expected) = expected(workload, partition) {
            check(&segments, end, &expected, recorder);
        }
        if partition == 0 {
            listing(&files::listing(&sink.directory(0))?, workload.title, recorder);
        }
    }
    recorder.forget("partition");
    Ok(())
}

fn bytes(size: Option<Size>) -> u64 {
    size.unwrap_or_default().bytes
}

fn list(segments: &[Segment], of: impl Fn(&Segment) -> u64) -> Vec<u64> {
    segments.iter().map(of).collect()
}

/// Records base offsets and sizes of a partition's segments; returns them, and where the log ends.
pub async fn figures(
    sink: &Sink,
    partition: u32,
    recorder: &mut Recorder,
) -> Result<(Vec<Segment>, u64), ExperimentError> {
    let folder = sink.directory(partition);
    let found = sink.settled_segments(partition).await?;
    let end = sink.end(partition).await?;
    let segments = found.as_slice();
    let Some((active, closed)) = segments.split_last() else {
        return Err(ExperimentError::Wrong(format!("there is no segment in {}", folder.display())));
    };
    let logs = |segment: &Segment| bytes(segment.log);
    let bases = list(segments, |segment| segment.base);
    let with_end: Vec<u64> = bases.iter().copied().chain([end]).collect();
    let lists: [(&str, Vec<u64>, Unit); 8] = [
        ("base_offsets", bases, unit::OFFSET),
        ("base_offsets_and_end", with_end, unit::OFFSET),
        ("log_bytes", list(segments, logs), unit::BYTES),
        ("closed_log_bytes", list(closed, logs), unit::BYTES),
        ("index_bytes", list(segments, |segment| bytes(segment.index)), unit::BYTES),
        ("closed_index_bytes", list(closed, |segment| bytes(segment.index)), unit::BYTES),
        ("time_index_bytes", list(segments, |segment| bytes(segment.time_index)), unit::BYTES),
        ("closed_time_index_bytes", list(closed, |segment| bytes(segment.time_index)), unit::BYTES),
    ];
    for (name, values, unit) in lists {
        recorder.figure(name, values, unit);
    }
    let index = active.index.unwrap_or_default();
    let time_index = active.time_index.unwrap_or_default();
    recorder.figure("log_end_offset", end, unit::OFFSET);
    recorder.figure("segments", u64::try_from(segments.len()).expect("few"), unit::COUNT);
    recorder.figure("active_log_bytes", logs(active), unit::BYTES);
    recorder.figure("active_index_bytes", index.bytes, unit::BYTES);
    recorder.figure("active_time_index_bytes", time_index.bytes, unit::BYTES);
    let told = unit::BYTES.told();
    recorder.figure("active_index_allocated_bytes", index.allocated, told);
    recorder.figure("active_time_index_allocated_bytes", time_index.allocated, told);
    Ok((found, end))
}

fn check(segments: &[Segment], end: u64, expected: &Expected, recorder: &mut Recorder) {
    let (active, closed) = segments.split_last().expect("a log has a segment");
    let source = expected.source;
    let mut lists = |name: &str, measured: Vec<u64>, expected: &[u64], by: &str| {
        if !expected.is_empty() {
            recorder.expect(name, measured, Value::from(expected.to_vec()), by);
        }
    };
    lists("base_offsets", list(segments, |segment| segment.base), expected.base_offsets, source);
    lists("log_bytes", list(segments, |segment| bytes(segment.log)), expected.log_bytes, source);
    let indexes = list(closed, |segment| bytes(segment.index));
    lists("closed_index_bytes", indexes, expected.closed_index_bytes, source);
    recorder.expect("log_end_offset", end, expected.end, source);
    recorder.expect("active_index_bytes", bytes(active.index), INDEX_BYTES, KAFKA);
    let time_index = bytes(active.time_index);
    recorder.expect("active_time_index_bytes", time_index, TIME_INDEX_BYTES, KAFKA);
}

/// Records a directory listing as a table.
pub fn listing(files: &[(String, Size)], title: &str, recorder: &mut Recorder) {
    let mut table = Table::new(title, &["bytes", "allocated", "file"]);
    for (name, size) in files {
        table.row(vec![size.bytes.to_string(), size.allocated.to_string(), name.clone()]);
    }
    recorder.table(table);
}

/// Adds a note that explains the listings.
pub fn notes(recorder: &mut Recorder) {
    recorder.note(
        "All records of a workload have one timestamp, so a closed time index needs one entry of \
         12 bytes. An active index is a sparse file: `allocated` is what it takes on disk. A \
         `.snapshot` file holds the state of idempotent producers, of which there are none here.",
    );
}
