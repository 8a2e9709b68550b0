//! Every case on a fresh copy of the same directory: what opening it scans and rebuilds, what is
//! readable afterwards, and how long that takes.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Instant;

use uringlog::format::index::offset_index_used;
use uringlog::log::RecoveryReport;

use super::open::{self, Opened};
use super::scene::{self, Case, Scene, TOPIC};
use crate::cell::{Context, Mode};
use crate::engines::files;
use crate::engines::server::block_on;
use crate::engines::sink::Sink;
use crate::experiments::roll_by_size::workload::Workload;
use crate::experiments::sparse_index::index;
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::record::{Kind, Latency, Picture, Recorder, Table, Unit, unit};

const RULE: &str = "every byte from the recovery point's segment on is checked, no other";
/// Figures that follow from the parameters, but for what a journal restores.
const TOLD: Unit = unit::COUNT.told();

/// A segment as the killed server left it.
struct SegmentSummary {
    base: u64,
    bytes: u64,
    batches: u64,
}

/// The state of the log when its server was killed.
struct Before {
    /// The segments of partition 0.
    segments: Vec<SegmentSummary>,
    indexes: BTreeMap<u64, Vec<u8>>,
    /// Records of all partitions, all of them acknowledged.
    records: u64,
}

impl Before {
    fn read(data: &Path, records: u64) -> Result<Before, ExperimentError> {
        let directory = Scene::directory(data, 0);
        let mut segments = Vec::new();
        for segment in files::segments(&directory)? {
            let bytes = segment.log.map_or(0, |size| size.bytes);
            let batches = index::batches(&scene::log_path(&directory, segment.base), bytes)?;
            segments.push(SegmentSummary {
                base: segment.base,
                bytes,
                batches: u64_of(batches.len()),
            });
        }
        Ok(Before { segments, indexes: indexes(data)?, records })
    }
}

/// Used bytes of each `.index` of partition 0, by base offset.
fn indexes(data: &Path) -> Result<BTreeMap<u64, Vec<u8>>, ExperimentError> {
    let directory = Scene::directory(data, 0);
    let mut indexes = BTreeMap::new();
    for segment in files::segments(&directory)? {
        let path = scene::log_path(&directory, segment.base).with_extension("index");
        // A removed index counts as empty.
        let mut bytes = fs::read(path).unwrap_or_default();
        bytes.truncate(offset_index_used(&bytes));
        indexes.insert(segment.base, bytes);
    }
    Ok(indexes)
}

/// Fills a log with the workload, and runs every case on it.
pub fn run(
    context: &Context,
    workload: &Workload,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let partitions = workload.partition_count();
    let scene = Scene::make(context, partitions, &workload.settings(), async |sink| {
        workload.play(context, sink).await
    })?;
    let before = Before::read(&scene.prepare(Case::Killed)?, workload.records)?;
    recorder.figure("records_acknowledged", before.records, unit::COUNT);
    let bases: Vec<u64> = before.segments.iter().map(|segment| segment.base).collect();
    recorder.figure("base_offsets", bases, unit::OFFSET);
    let mut table = Table::new(
        "What a start scans and rebuilds",
        &[
            "case",
            "recovery point",
            "segments",
            "walked",
            "headers",
            "bytes checked",
            "indexes rebuilt",
            "cut off",
            "from journal",
            "readable",
            "lost",
            "open ms",
            "ready ms",
        ],
    );
    for case in Case::ALL {
        context.check()?;
        recorder.vary("case", case.name());
        let mut cells = vec![case.name().to_owned()];
        cells.extend(opened(context, &scene, *case, workload, &before, recorder)?);
        cells.extend(started(context, &scene, *case, partitions, &before, recorder)?);
        // Move the "open ms" cell to its column, after "readable" and "lost".
        let open = cells.remove(9);
        cells.insert(11, open);
        table.row(cells);
    }
    recorder.table(table);
    recorder.forget("case");
    pictures(recorder);
    notes(recorder);
    Ok(())
}

/// Opens a copy in this process, and returns its table cells. For Kafka most are dashes.
fn opened(
    context: &Context,
    scene: &Scene<'_>,
    case: Case,
    workload: &Workload,
    before: &Before,
    recorder: &mut Recorder,
) -> Result<Vec<String>, ExperimentError> {
    let partitions = workload.partition_count();
    let points = scene::recovery_points(&scene.prepare(case)?, partitions);
    let known: Vec<u64> = points.iter().flatten().copied().collect();
    recorder.figure("recovery_points", known, unit::OFFSET.told());
    let mut cells = vec![points[0].map_or("none".to_owned(), |offset| offset.to_string())];
    if context.engine().is_none_or(|engine| engine.of_library().is_none()) {
        cells.resize(9, "-".to_owned());
        return Ok(cells);
    }
    let mut latency = Latency::new();
    let mut last = None;
    for _ in 0..context.parameters.number("repeats") {
        let data = scene.prepare(case)?;
        let configure = |config: &mut uringlog::LogConfig| workload.configure(config);
        let opened = open::open(context, &data, partitions, configure)?;
        latency.record(opened.took);
        last = Some(opened);
    }
    recorder.latency("open", &latency);
    let opened = last.expect("once at least");
    cells.extend(figures(&opened, recorder));
    check(context, case, &opened, points[0], before, recorder);
    cells.push(format!("{:.1}", f64_of(latency.total().value_at_quantile(0.5)) / 1e6));
    Ok(cells)
}

fn figures(opened: &Opened, recorder: &mut Recorder) -> Vec<String> {
    let ends: Vec<u64> = opened.reports.iter().map(|report| report.log_end.0).collect();
    recorder.figure("log_end_offsets", ends, unit::OFFSET.told());
    let rebuilt = opened.reports.first().map(|report| &report.indexes_rebuilt);
    let rebuilt: Vec<u64> = rebuilt.into_iter().flatten().map(|base| base.0).collect();
    recorder.figure("rebuilt_index_bases", rebuilt, unit::OFFSET.told());
    let torn =
        |report: &RecoveryReport| report.truncated.iter().map(|tail| tail.bytes.0).sum::<u64>();
    let journals = || opened.journals.journals.iter();
    let counts = [
        ("segments", opened.sum(|report| u64_of(report.segments)), TOLD),
        ("segments_walked", opened.sum(|report| u64_of(report.walked)), TOLD),
        ("headers_read", opened.sum(|report| report.batches), TOLD),
        ("checked_bytes", opened.sum(|report| report.checked.0), unit::BYTES.told()),
        ("indexes_rebuilt", opened.rebuilt(), TOLD),
        ("cut_off_bytes", opened.sum(torn), unit::BYTES.told()),
        ("journal_records_replayed", journals().map(|journal| journal.records).sum(), TOLD),
        (
            "journal_bytes_restored",
            journals().map(|journal| journal.written.0).sum(),
            unit::BYTES.told(),
        ),
    ];
    for (name, value, unit) in counts {
        recorder.figure(name, value, unit);
    }
    // All but the journal's records have a column.
    let shown = counts.iter().filter(|(name, ..)| *name != "journal_records_replayed");
    shown.map(|(_, value, _)| value.to_string()).collect()
}

/// Checks the recovery report, but only in page-cache mode, where no journal changes the files.
fn check(
    context: &Context,
    case: Case,
    opened: &Opened,
    point: Option<u64>,
    before: &Before,
    recorder: &mut Recorder,
) {
    if context.mode() != Some(Mode::PageCache) || opened.reports.len() != 1 {
        return;
    }
    let total_bytes: u64 = before.segments.iter().map(|segment| segment.bytes).sum();
    let batches: u64 = before.segments.iter().map(|segment| segment.batches).sum();
    match case {
        Case::KilledBeforeCheckpoint => {
            recorder.expect(
                "checked_bytes",
                opened.sum(|report| report.checked.0),
                total_bytes,
                RULE,
            );
            recorder.expect("headers_read", opened.sum(|report| report.batches), batches, RULE);
        }
        Case::Killed if before.segments.iter().any(|segment| Some(segment.base) == point) => {
            let behind = before.segments.iter().filter(|segment| point <= Some(segment.base));
            let behind: u64 = behind.map(|segment| segment.bytes).sum();
            recorder.expect("checked_bytes", opened.sum(|report| report.checked.0), behind, RULE);
        }
        Case::IndexRemoved => {
            let segments = u64_of(before.segments.len());
            let by = "an index that is missing is built from the .log";
            recorder.expect("indexes_rebuilt", opened.rebuilt(), segments, by);
        }
        _ => {}
    }
}

/// Starts the server on a copy, times it until it is ready, and counts the readable records.
fn started(
    context: &Context,
    scene: &Scene<'_>,
    case: Case,
    partitions: u32,
    before: &Before,
    recorder: &mut Recorder,
) -> Result<Vec<String>, ExperimentError> {
    let mut latency = Latency::new();
    let mut records = 0;
    let repeats = context.parameters.number("repeats");
    for repeat in 0..repeats {
        let data = scene.prepare(case)?;
        let started = Instant::now();
        let server = scene.start()?;
        latency.record(started.elapsed());
        if repeat + 1 == repeats {
            recorder.figure("recovered_segments_said", recovered(&scene.said()), TOLD);
            records = block_on(async {
                let sink = Sink::attach(&server, TOPIC, partitions).await?;
                let mut records = 0;
                for partition in 0..partitions {
                    records += scene::readable(&sink, partition).await?;
                }
                Ok(records)
            })?;
            rebuilt(&data, before, recorder)?;
        }
        server.kill()?;
    }
    recorder.latency("ready", &latency);
    let lost = before.records.saturating_sub(records);
    recorder.figure("records_readable", records, TOLD);
    recorder.figure("records_lost", lost, TOLD);
    if case != Case::TornTail {
        recorder.expect("records_lost", lost, 0, "SIGKILL leaves the page cache as it is");
    }
    let ready = f64_of(latency.total().value_at_quantile(0.5)) / 1e6;
    Ok(vec![records.to_string(), lost.to_string(), format!("{ready:.1}")])
}

/// Compares the indexes of partition 0 with those from before the kill.
fn rebuilt(data: &Path, before: &Before, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let after = indexes(data)?;
    let lengths = |of: &BTreeMap<u64, Vec<u8>>| -> Vec<u64> {
        of.values().map(|index| u64_of(index.len())).collect()
    };
    recorder.figure("index_bytes_before", lengths(&before.indexes), unit::BYTES);
    recorder.figure("index_bytes_after", lengths(&after), unit::BYTES.told());
    let none = Vec::new();
    let differing = before
        .indexes
        .iter()
        .map(|(base, bytes)| scene::differing_bytes(bytes, after.get(base).unwrap_or(&none)));
    recorder.figure("index_bytes_differing", differing.sum::<u64>(), unit::BYTES.told());
    Ok(())
}

/// Counts the segments that Kafka's log reports as recovered. Other servers give 0.
fn recovered(server_log: &str) -> u64 {
    let is_recovery =
        |line: &&str| line.contains(TOPIC) && line.contains("Recovering unflushed segment");
    u64_of(server_log.lines().filter(is_recovery).count())
}

fn pictures(recorder: &mut Recorder) {
    let by_case = |figures: &[&str]| Kind::bars(figures, "case");
    recorder.picture(Picture::new(
        "scanned",
        "Bytes whose checksums a start computes",
        "For each way in which the server ended, counted while the library opens a copy of its \
         directory.",
        by_case(&["checked_bytes"]),
    ));
    recorder.picture(Picture::new(
        "headers",
        "Batch headers that a start reads",
        "The same starts: the headers that are read, whether or not the checksum is computed.",
        by_case(&["headers_read"]),
    ));
    recorder.picture(Picture::new(
        "time-to-ready",
        "From starting the process to serving",
        "It includes the start of the process, which for Kafka is a Java virtual machine.",
        by_case(&["ready_p50"]),
    ));
    recorder.picture(Picture::new(
        "time-to-open",
        "Journals replayed and all partitions opened, in this process",
        "The log's part of a restart, without the start of a process.",
        by_case(&["open_p50"]),
    ));
}

fn notes(recorder: &mut Recorder) {
    recorder.note(
        "A start scans every segment from the recovery point's on, and computes their checksums \
         only after an unclean stop. The recovery point follows every roll, and reaches the disk \
         with a checkpoint: once a minute by default, every 100 ms here.",
    );
    recorder
        .note("Both servers read the newest producer snapshot, and only the headers behind it.");
    recorder.note(
        "SIGKILL takes a process and leaves the page cache: nothing that was written is lost, in \
         either tier. A torn tail stands for a power cut. What was acknowledged from the page \
         cache and torn off is lost; in the device tier the journal puts it back as far as it \
         holds it, which is why it is asked for here (--set journal=auto leaves it to a probe of \
         the device). It has 4 MiB here, where 64 are the default. Replaying it writes to files \
         that are in place already, which makes old segments new again: their headers are then \
         read, too.",
    );
    recorder.note(
        "Kafka's time to ready includes its script's, which looks ten times a second. What it \
         scans is told by its log only: recovered_segments_said counts those lines.",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_about_this_topic_are_counted() {
        let said = "[LogLoader partition=restarts-0, dir=/d] Recovering unflushed segment 0. 0/2\n\
                    [LogLoader partition=other-0, dir=/d] Recovering unflushed segment 0. 0/1\n\
                    [LogLoader partition=restarts-0, dir=/d] Loading producer state\n\
                    [LogLoader partition=restarts-0, dir=/d] Recovering unflushed segment 7. 1/2\n";
        assert_eq!(recovered(said), 2);
    }
}
