//! Measures how a retention pass that deletes segments of other logs on the same shard slows the
//! appends and fetches of one log.
//!
//! An append and a fetch come at even distances. One that begins late, because the shard was busy,
//! counts from when it was to begin: a stall is felt by all that would have come meanwhile.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use serde_json::Value;
use tokio::time::sleep;
use uringlog::{Partition, RecordBatch, Timestamp, now};

use super::{CHECK_MS, pause};
use crate::cell::Context;
use crate::engines::reach::{NO_LIMIT, Reach};
use crate::engines::server::{Server, block_on_last_core};
use crate::engines::sink::Sink;
use crate::engines::{batches, files, library};
use crate::experiments::page_cache::sync_file_system;
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::u64_of;
use crate::pauses::{PauseMeter, Pauses};
use crate::record::picture::names;
use crate::record::{Kind, Latency, Picture, Recorder, Table, unit};

const RULE: &str = "all segments older than retention.ms go";
/// The age of the records that are to be deleted. It exceeds [`RETENTION_MS`].
const OLD_MS: i64 = 2 * 3_600_000;
const RETENTION_MS: u64 = 3_600_000;
/// From one record to the next, by their times; more than `segment.ms`, so that each rolls.
const STEP_MS: i64 = 2;
const VALUE_BYTES: usize = 1000;
/// The precision of timers. A request that starts later than this was kept waiting.
const TIMER: Duration = Duration::from_millis(2);
/// The time that a wait may last beyond its expected length.
const GRACE: Duration = Duration::from_secs(120);
/// The interval of the shard's housekeeping. Each run renames or unlinks a segment of a partition.
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_millis(200);
/// Open files of sealed segments, so that those of many partitions fit the ring's table.
const SEALED_FILES_MAX: usize = 64;
/// Sealed segments that may wait for their sync while old ones are made; each has three files open.
/// The shard's chores begin with them at their next look only, so that a wait after each roll would
/// take minutes for thousands of segments.
const UNSYNCED_MAX: u64 = 512;
/// Points of the series.
const SAMPLES_MAX: usize = 500;

/// A sweep's point.
struct Point {
    segments: u64,
    partitions: u64,
}

impl Point {
    fn new(segments: u64, partitions_max: u64) -> Point {
        Point { segments, partitions: partitions_max.min(segments) }
    }

    /// Segments of a partition that are to go.
    fn of_partition(&self, number: u64) -> u64 {
        self.segments / self.partitions + u64::from(number < self.segments % self.partitions)
    }

    fn most(&self) -> u64 {
        self.segments.div_ceil(self.partitions)
    }

    /// Whether what was sealed is to be synced before the next turn.
    fn syncs_after(&self, turn: u64) -> bool {
        turn == self.most() || turn.is_multiple_of((UNSYNCED_MAX / self.partitions).max(1))
    }
}

/// Measures every point of the sweep: on the server if there is one, or through the library.
pub fn run(
    context: &Context,
    server: Option<&Server>,
    recorder: &mut Recorder,
) -> Result<(), ExperimentError> {
    let mut sweep = context.parameters.numbers("cost_segments");
    if !context.parameters.flag("details") {
        sweep = sweep.into_iter().max().into_iter().collect();
    }
    let columns =
        ["segments", "partitions", "pass, s", "append p99, us", "fetch p99, us", "slowest, us"];
    let mut table = Table::new("During a pass of retention", &columns);
    for segments in &sweep {
        let point = Point::new(*segments, context.parameters.number("cost_partitions"));
        recorder.vary("cost_segments", *segments);
        let measured = match server {
            Some(server) => block_on_last_core(measure(context, &Reach::Wire(server), &point))?,
            None => by_library(context, &point)?,
        };
        record(&point, &measured, recorder, &mut table);
    }
    recorder.table(table);
    let how = match server {
        Some(_) => "Through the server, with uringlog's write cache if appends are synced",
        None => "Through the library, without a write cache",
    };
    pictures(context, recorder, &sweep, how);
    recorder.vary("cost_segments", Value::from(sweep));
    recorder.note(
        "Segments that a timed pass deletes have one record each and are spread over partitions \
         of the shard, as on a broker where many logs expire together.",
    );
    Ok(())
}

fn by_library(context: &Context, point: &Point) -> Result<Measured, ExperimentError> {
    let folder = context.folder.join(format!("cost-{}", point.segments));
    let mut options = library::options(context)?;
    options.directory = folder.clone();
    options.retention_check_ms = CHECK_MS;
    options.first_retention_ms = CHECK_MS;
    options.sealed_files_max = SEALED_FILES_MAX;
    let measured = library::with_engine(context, options, async |engine| {
        measure(context, &Reach::Library(context, engine), point).await
    })?;
    std::fs::remove_dir_all(&folder).doing_to("remove what was measured in", &folder)?;
    Ok(measured)
}

/// The start and the end of a retention pass.
struct Pass {
    /// The moment at which the first file was renamed.
    began: Instant,
    /// The moment at which no file of a deleted segment was left.
    ended: Instant,
}

/// The measurements at one point of the sweep.
struct Measured {
    before: Latencies,
    during: Latencies,
    turns: Vec<Turn>,
    pass: Pass,
    segments_deleted: u64,
    files_removed: u64,
    interval: Duration,
}

#[derive(Default)]
struct Latencies {
    append: Latency,
    fetch: Latency,
    pauses: Pauses,
}

impl Latencies {
    fn record(&mut self, turn: &Turn) {
        self.append.record(turn.append);
        self.fetch.record(turn.fetch);
    }
}

async fn measure(
    context: &Context,
    reach: &Reach<'_>,
    point: &Point,
) -> Result<Measured, ExperimentError> {
    let partitions = u32::try_from(point.partitions).expect("at most 400");
    let old = format!("old-{}", point.segments);
    let busy = format!("busy-{}", point.segments);
    // These logs roll with every record of a later time, and keep all for now.
    let settings = [("retention.ms", NO_LIMIT), ("segment.ms", 1), ("file.delete.delay.ms", 0)];
    let old = reach.topic(&old, partitions, &settings).await?;
    fill(context, &old, point).await?;
    if let Reach::Wire(server) = reach {
        settle(server).await;
    }
    let initial = count(&old)?;
    let busy_log = reach.topic(&busy, 1, &[("retention.ms", NO_LIMIT)]).await?;
    let mut busy = Busy::new(context, busy_log).await?;
    let until = Instant::now() + Duration::from_millis(context.parameters.number("cost_before_ms"));
    let meter = PauseMeter::start();
    let mut turns = busy.turns(context, || until <= Instant::now()).await?;
    let mut before = Latencies { pauses: meter.stop(), ..Latencies::default() };
    let meter = PauseMeter::start();
    let watch = Watch::start(&old, point);
    let progress = context.progress(point.segments, "deletion while others append and fetch");
    let expiry = old.set("retention.ms", RETENTION_MS);
    let ((), later_turns) = tokio::try_join!(expiry, busy.turns(context, || watch.is_over()))?;
    turns.extend(later_turns);
    let pass = watch.end()?;
    let mut during = Latencies { pauses: meter.stop(), ..Latencies::default() };
    for turn in &turns {
        let latencies = if turn.ended < pass.began { &mut before } else { &mut during };
        latencies.record(turn);
    }
    progress.advance(point.segments);
    let left = count(&old)?;
    Ok(Measured {
        before,
        during,
        turns,
        pass,
        segments_deleted: initial.segments - left.segments,
        files_removed: initial.files - left.files,
        interval: busy.interval,
    })
}

/// Waits a few seconds at most until a server is idle: it does not say how far it has synced.
async fn settle(server: &Server) {
    for _ in 0..25 {
        let before = server.cpu();
        sleep(HOUSEKEEPING_INTERVAL).await;
        if server.cpu().saturating_sub(before) < HOUSEKEEPING_INTERVAL / 5 {
            return;
        }
    }
}

fn directories(sink: &Sink) -> Vec<PathBuf> {
    (0..sink.partitions()).map(|partition| sink.directory(partition)).collect()
}

/// The numbers of segments and files in a topic's directories.
#[derive(Clone, Copy, Default)]
struct Count {
    segments: u64,
    files: u64,
}

fn count(sink: &Sink) -> Result<Count, ExperimentError> {
    let mut sum = Count::default();
    for directory in directories(sink) {
        sum.segments += u64_of(files::segments(&directory)?.len());
        sum.files += u64_of(files::listing(&directory)?.len());
    }
    Ok(sum)
}

/// Fills each log with old segments of one record, and an active segment with a current record.
async fn fill(context: &Context, old: &Sink, point: &Point) -> Result<(), ExperimentError> {
    let first = now().0 - OLD_MS;
    let progress = context.progress(point.most() + 1, "making old segments");
    for turn in 0..=point.most() {
        context.check()?;
        let mut appends = Vec::new();
        for number in 0..old.partitions() {
            let count = point.of_partition(number.into());
            let step = i64::try_from(turn).expect("few") * STEP_MS;
            let at = if turn < count { Timestamp(first + step) } else { now() };
            if turn <= count {
                appends.push(old.append(number, batches::uniform(&[b"old"], at)));
            }
        }
        try_join_all(appends).await?;
        if point.syncs_after(turn) {
            for partition in old.of_library() {
                flushed(context, partition).await?;
            }
        }
        progress.advance(1);
    }
    // What is left to write would disturb the pass.
    sync_file_system(&context.folder)
}

/// Waits until the segments sealed so far are on the device, so that their files can be closed.
async fn flushed(context: &Context, partition: &Partition) -> Result<(), ExperimentError> {
    let until = Instant::now() + GRACE;
    // Each record has a segment, so the last one is where the active one begins.
    let base = partition.cursors().next.0 - 1;
    while partition.cursors().recovery_point.0 < base {
        context.check()?;
        if until < Instant::now() {
            let directory = partition.directory().display();
            return Err(ExperimentError::Wrong(format!(
                "{directory}: a sealed segment isn't synced"
            )));
        }
        pause().await;
    }
    Ok(())
}

/// When an append and the fetch behind it were due, and how long they took.
struct Turn {
    due: Instant,
    ended: Instant,
    append: Duration,
    fetch: Duration,
}

/// A log that takes a batch at even distances, each of which is fetched then.
struct Busy {
    log: Sink,
    appended: u64,
    batch: RecordBatch,
    due: Instant,
    interval: Duration,
}

impl Busy {
    /// Warms the log up and chooses the interval: the configured one or, with `details`, a
    /// longer one if that is needed to leave the log idle for half the time.
    async fn new(context: &Context, log: Sink) -> Result<Busy, ExperimentError> {
        const WARM_UP: u32 = 20;
        let value = batches::bytes(VALUE_BYTES, context.seed);
        let batch = batches::uniform(&[&value], now());
        let due = Instant::now();
        let interval = Duration::ZERO;
        let mut busy = Busy { log, appended: 0, batch, due, interval };
        // Java compiles meanwhile.
        let until = due + Duration::from_millis(context.parameters.number("cost_before_ms"));
        busy.turns(context, || until <= Instant::now()).await?;
        let started = Instant::now();
        for _ in 0..WARM_UP {
            busy.due = Instant::now();
            busy.turn().await?;
        }
        let asked = Duration::from_micros(context.parameters.number("cost_interval_us"));
        // The page compares engines, so there all get the same load.
        let is_adapted = context.parameters.flag("details");
        let needed = started.elapsed() * 2 / WARM_UP;
        busy.interval = if is_adapted { asked.max(needed) } else { asked };
        busy.due = Instant::now();
        Ok(busy)
    }

    /// Takes turns until `is_over`, and then one more, so that even the quickest pass has a
    /// turn.
    async fn turns(
        &mut self,
        context: &Context,
        is_over: impl Fn() -> bool,
    ) -> Result<Vec<Turn>, ExperimentError> {
        let mut turns = Vec::new();
        let mut is_last = false;
        while !is_last {
            context.check()?;
            is_last = is_over();
            turns.push(self.turn().await?);
        }
        Ok(turns)
    }

    async fn turn(&mut self) -> Result<Turn, ExperimentError> {
        sleep(self.due.saturating_duration_since(Instant::now())).await;
        let due = self.due;
        let began = began(due);
        self.log.append(0, batches::copy(&self.batch)).await?;
        let append = began.elapsed();
        let began = Instant::now();
        let bytes_max = u32::try_from(self.batch.as_bytes().len()).expect("one small record");
        let read = self.log.read(0, self.appended, bytes_max).await?;
        self.appended += 1;
        if read.len() != self.batch.as_bytes().len() {
            let text = format!("{} of {bytes_max} acknowledged bytes can be read", read.len());
            return Err(ExperimentError::Wrong(text));
        }
        self.due += self.interval;
        Ok(Turn { due, ended: Instant::now(), append, fetch: began.elapsed() })
    }
}

/// Returns the start of a request's latency: `due` if the request is later than a timer explains,
/// so that its wait counts, and the present otherwise.
fn began(due: Instant) -> Instant {
    let now = Instant::now();
    if due + TIMER < now { due } else { now }
}

/// Looks at directories from a thread of its own, so that looking takes no time of the shard's.
struct Watch {
    thread: Option<JoinHandle<Result<Pass, ExperimentError>>>,
    is_given_up: Arc<AtomicBool>,
}

impl Watch {
    fn start(old: &Sink, point: &Point) -> Watch {
        let most = u32::try_from(point.most()).unwrap_or(u32::MAX);
        let until =
            Instant::now() + HOUSEKEEPING_INTERVAL.saturating_mul(most.saturating_mul(8)) + GRACE;
        let is_given_up = Arc::new(AtomicBool::new(false));
        // Pair each directory with the base offset of its last segment that is to be deleted.
        let lasts = (0..).map(|number| point.of_partition(number) - 1);
        let mut left: Vec<_> = directories(old).into_iter().zip(lasts).collect();
        let flag = is_given_up.clone();
        let watched = move || {
            let mut began = None;
            loop {
                if left.iter().any(|(path, _)| !log_of(path, 0).exists()) {
                    began.get_or_insert_with(Instant::now);
                }
                let mut waiting = Vec::new();
                for (path, last) in left {
                    // A listing takes a core's time and the directory's lock, so it comes last.
                    let log = log_of(&path, last);
                    let is_there = log.exists() || log.with_added_extension("deleted").exists();
                    if is_there || !is_clean(&path)? {
                        waiting.push((path, last));
                    }
                }
                left = waiting;
                if left.is_empty() {
                    let ended = Instant::now();
                    return Ok(Pass { began: began.unwrap_or(ended), ended });
                }
                if until < Instant::now() || flag.load(Ordering::Relaxed) {
                    let text = format!("{} logs still have files of deleted segments", left.len());
                    return Err(ExperimentError::Wrong(text));
                }
                std::thread::sleep(TIMER);
            }
        };
        Watch { thread: Some(std::thread::spawn(watched)), is_given_up }
    }

    fn is_over(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    /// Waits for the thread, and returns the times that it observed.
    fn end(mut self) -> Result<Pass, ExperimentError> {
        let failed =
            || ExperimentError::Wrong("the thread that looks at directories failed".to_owned());
        let thread = self.thread.take().ok_or_else(failed)?;
        thread.join().map_err(|_| failed())?
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.is_given_up.store(true, Ordering::Relaxed);
    }
}

fn log_of(directory: &Path, base: u64) -> PathBuf {
    directory.join(format!("{base:020}.log"))
}

/// Whether only the active segment is left, and no file of another.
fn is_clean(directory: &Path) -> Result<bool, ExperimentError> {
    let listing = files::listing(directory)?;
    let logs = listing.iter().filter(|(name, _)| name.contains(".log")).count();
    Ok(logs == 1 && !listing.iter().any(|(name, _)| name.ends_with(".deleted")))
}

fn record(point: &Point, measured: &Measured, recorder: &mut Recorder, table: &mut Table) {
    let Measured { before, during, pass, .. } = measured;
    recorder.latency_of_turn("append_before_pass", &before.append, before.pauses);
    recorder.latency_of_turn("append_during_pass", &during.append, during.pauses);
    recorder.latency_of_turn("fetch_before_pass", &before.fetch, before.pauses);
    recorder.latency_of_turn("fetch_during_pass", &during.fetch, during.pauses);
    recorder.expect("segments_deleted", measured.segments_deleted, point.segments, RULE);
    recorder.figure("segments_deleted", measured.segments_deleted, unit::COUNT);
    // It varies by a few files from round to round, so `compare` must not take it as exact.
    recorder.figure("files_removed", measured.files_removed, unit::COUNT.told());
    let seconds = (pass.ended - pass.began).as_secs_f64();
    recorder.figure("pass_time", seconds, unit::SECONDS);
    let interval = measured.interval.as_secs_f64() * 1e9;
    recorder.figure("cost_interval_used", interval, unit::NS.told());
    let us = |latency: &Latency, quantile| latency.total().value_at_quantile(quantile) / 1000;
    let slowest = us(&during.append, 1.0).max(us(&during.fetch, 1.0));
    table.row(vec![
        point.segments.to_string(),
        point.partitions.to_string(),
        format!("{seconds:.2}"),
        us(&during.append, 0.99).to_string(),
        us(&during.fetch, 0.99).to_string(),
        slowest.to_string(),
    ]);
    series(measured, recorder);
}

fn series(measured: &Measured, recorder: &mut Recorder) {
    let past = |recorder: &Recorder, at: Instant| recorder.elapsed().saturating_sub(at.elapsed());
    let every = measured.turns.len().div_ceil(SAMPLES_MAX).max(1);
    for turns in measured.turns.chunks(every) {
        let at = past(recorder, turns[0].due);
        let slowest = |of: fn(&Turn) -> Duration| {
            let most = turns.iter().map(of).max().unwrap_or_default();
            most.as_secs_f64() * 1e9
        };
        recorder.sample_at("slowest append", at, slowest(|turn| turn.append), unit::NS);
        recorder.sample_at("slowest fetch", at, slowest(|turn| turn.fetch), unit::NS);
    }
    let Pass { began, ended } = measured.pass;
    for (event, at) in [("pass begins", began), ("files are gone", ended)] {
        let at = past(recorder, at);
        recorder.event_at(event, at, "");
    }
}

fn pictures(context: &Context, recorder: &mut Recorder, sweep: &[u64], how: &str) {
    let Some(most) = sweep.iter().max() else { return };
    let interval = Duration::from_micros(context.parameters.number("cost_interval_us"));
    let longer = if context.parameters.flag("details") {
        ", or at twice the time of both requests if that is longer"
    } else {
        ""
    };
    let caption = format!(
        "{how}. One partition gets an append of 1 KB and a fetch of it every {} ms{longer}. \
         Meanwhile retention deletes {most} one-record segments of other partitions on the same \
         shard. An append that is over 2 ms late counts from when it was due.",
        interval.as_secs_f64() * 1e3
    );
    recorder.picture(
        Picture::new(
            "pass-times",
            &format!("Appends and fetches while {most} segments are deleted"),
            &caption,
            Kind::timeline(
                &["slowest append", "slowest fetch"],
                &["pass begins", "files are gone"],
            ),
        )
        .only("cost_segments", *most),
    );
    for (what, latencies) in [
        ("append", names(&["append_before_pass", "append_during_pass"])),
        ("fetch", names(&["fetch_before_pass", "fetch_during_pass"])),
    ] {
        recorder.picture(
            Picture::new(
                &format!("pass-{what}-latency"),
                &format!("The {what} before and during a pass that deletes {most} segments"),
                &caption,
                Kind::Percentiles { latencies },
            )
            .only("cost_segments", *most),
        );
    }
    recorder.picture(Picture::new(
        "pass-scaling",
        "Slowest append and fetch against the segments that a pass deletes",
        &caption,
        Kind::scaling(&["append_during_pass_max", "fetch_during_pass_max"], "cost_segments"),
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_are_spread_evenly() {
        for (segments, partitions) in [(1, 20), (20, 20), (10_000, 400), (105, 10)] {
            let point = Point::new(segments, partitions);
            let sum: u64 =
                (0..point.partitions).map(|partition| point.of_partition(partition)).sum();
            assert_eq!(sum, segments);
            assert!((0..point.partitions).all(|partition| {
                let count = point.of_partition(partition);
                0 < count && count <= point.most() && point.most() <= count + 1
            }));
        }
    }

    #[test]
    fn what_waits_for_its_sync_is_bounded() {
        for partitions in [1, 8, 400, 10_000] {
            let point = Point::new(100_000, partitions);
            let mut waiting = 0;
            for turn in 0..=point.most() {
                waiting += point.partitions;
                assert!(waiting <= UNSYNCED_MAX.max(point.partitions) + point.partitions);
                waiting = if point.syncs_after(turn) { 0 } else { waiting };
            }
            assert_eq!(waiting, 0, "{partitions} partitions");
        }
    }

    #[test]
    fn a_directory_is_clean_when_one_segment_is_left() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str| std::fs::write(folder.path().join(name), b"x").expect("a file");
        let is_clean = || is_clean(folder.path()).expect("a listing");
        write("00000000000000000001.log");
        write("00000000000000000001.index");
        assert!(is_clean());
        write("00000000000000000000.index.deleted");
        assert!(!is_clean());
        std::fs::remove_file(folder.path().join("00000000000000000000.index.deleted"))
            .expect("it is there");
        write("00000000000000000000.log");
        assert!(!is_clean());
    }

    #[test]
    fn what_was_kept_waiting_counts_from_when_it_was_due() {
        let now = Instant::now();
        let late = now.checked_sub(Duration::from_millis(50)).expect("up for longer than that");
        assert_eq!(began(late), late);
        assert!(now <= began(now));
    }
}
