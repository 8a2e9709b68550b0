//! Each setting of a log swept, by the library: what becomes of segments, indexes and old records.
//!
//! Records that are an hour apart, by their timestamps, stand in for days of real time.

use std::time::{Duration, Instant};

use serde_json::Value;
use uringlog::shard::JournalMode;
use uringlog::{Timestamp, now};

use super::each;
use crate::cell::{Context, Mode};
use crate::engines::files::Segment;
use crate::engines::reach::{NO_LIMIT, Reach, Settings};
use crate::engines::sink::Sink;
use crate::engines::{batches, library};
use crate::experiments::appends;
use crate::failure::{Doing, ExperimentError};
use crate::measure::u64_of;
use crate::record::{Better, Kind, Picture, Recorder, Table, Unit, unit};

const HOUR_MS: u64 = 3_600_000;
/// Records that are an hour apart: two weeks.
const HOURLY: u64 = 336;
/// Bytes appended where sizes are swept.
const VOLUME: u64 = 16 << 20;
/// Values of these batches, one in each.
const VALUE_BYTES: usize = 16_000;
/// Where retention is swept, a segment spans a day.
const DAY_HOURS: u64 = 24;
/// How often retention looks, where it is to be seen.
const RETENTION_MS: u64 = 50;
const RULE: &str = "the rule";
const HOURS: Unit = Unit { name: "hours", better: Better::None };

/// Every sweep, and the table of what came of it.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let mut table = Table::new(
        "What each setting does",
        &["setting", "value", "segments", "bytes of closed indexes", "readable from offset"],
    );
    by_rolling(context, recorder, &mut table)?;
    by_retention(context, recorder, &mut table)?;
    recorder.table(table);
    recorder.note(
        "Sweeps over hours are of records whose timestamps are an hour apart, 336 of them; \
         nothing waits for real hours. A segment.ms of n hours closes segments of n + 1 such \
         records, since a segment rolls when it is older than that, not when it is as old.",
    );
    Ok(())
}

fn row(table: &mut Table, setting: &str, value: u64, found: &LogOnDisk) {
    let cells = [value, u64_of(found.segments.len()), found.closed_index_bytes(), found.log_start];
    let cells = cells.iter().map(u64::to_string);
    table.row([setting.to_owned()].into_iter().chain(cells).collect());
}

/// A log's files, and the offset from which it can be read.
struct LogOnDisk {
    segments: Vec<Segment>,
    log_start: u64,
}

impl LogOnDisk {
    async fn of(log: &Sink) -> Result<LogOnDisk, ExperimentError> {
        Ok(LogOnDisk { segments: log.settled_segments(0).await?, log_start: log.start(0).await? })
    }

    fn closed_index_bytes(&self) -> u64 {
        let closed = self.segments.split_last().map_or(&[][..], |split| split.1);
        closed.iter().filter_map(|segment| segment.index).map(|size| size.bytes).sum()
    }

    fn expect_segments(&self, expected: u64, recorder: &mut Recorder) {
        recorder.expect("segments", self.segments.len(), expected, RULE);
        recorder.figure("segments", self.segments.len(), unit::COUNT);
    }
}

/// A new log with these settings, filled and looked at.
fn filled(
    context: &Context,
    settings: Settings<'_>,
    fill: impl AsyncFnOnce(&Sink) -> Result<(), ExperimentError>,
) -> Result<LogOnDisk, ExperimentError> {
    let folder = tempfile::tempdir_in(&context.folder).doing("make a folder for a log")?;
    let mut options = library::options(context)?;
    options.directory = folder.path().join("data");
    options.first_retention_ms = RETENTION_MS;
    options.retention_check_ms = RETENTION_MS;
    // Nothing here is synced, so nothing would be written to it.
    options.journals.mode = JournalMode::Never;
    let unsynced = context.in_mode(Mode::PageCache);
    let settings = [settings, &[("retention.ms", NO_LIMIT)]].concat();
    library::with_engine(context, options, async |engine| {
        let log = Reach::Library(&unsynced, engine).topic("settings", 1, &settings).await?;
        fill(&log).await?;
        LogOnDisk::of(&log).await
    })
}

/// An hour apart, the last one half an hour ago: no age is a whole number of hours.
async fn hourly(log: &Sink) -> Result<(), ExperimentError> {
    let last = now().0 - (HOUR_MS / 2).cast_signed();
    for hours in (0..HOURLY).rev() {
        let at = Timestamp(last - (hours * HOUR_MS).cast_signed());
        log.append(0, batches::uniform(&[b"an hour"], at)).await?;
    }
    Ok(())
}

/// The settings of segments and indexes, with a new log for each point.
fn by_rolling(
    context: &Context,
    recorder: &mut Recorder,
    table: &mut Table,
) -> Result<(), ExperimentError> {
    let batch = batches::uniform(&[&batches::bytes(VALUE_BYTES, context.seed)], now());
    let with_batches = |settings: Settings<'_>, count: u64| {
        let fill = async |log: &Sink| appends::timed(context, log, &batch, count).await.map(drop);
        filled(context, settings, fill)
    };
    let length = batch.size().0;
    let count = VOLUME.div_ceil(length);
    each(context, recorder, "segment_bytes", |bytes, recorder| {
        let found = with_batches(&[("segment.bytes", bytes)], count)?;
        found.expect_segments(count.div_ceil(bytes / length), recorder);
        row(table, "segment.bytes", bytes, &found);
        Ok(())
    })?;
    each(context, recorder, "segment_hours", |hours, recorder| {
        let found = filled(context, &[("segment.ms", hours * HOUR_MS)], hourly)?;
        found.expect_segments(HOURLY.div_ceil(hours + 1), recorder);
        row(table, "segment.ms, in hours", hours, &found);
        Ok(())
    })?;
    each(context, recorder, "index_interval_bytes", |interval, recorder| {
        // Two segments, of which the first one's index is looked at.
        let segment: u64 = 4 << 20;
        let settings = [("segment.bytes", segment), ("index.interval.bytes", interval)];
        let found = with_batches(&settings, segment.div_ceil(length) + 2)?;
        // An entry when more than the interval was appended since the last one, never for the
        // first batch.
        let entries = (segment / length - 1) / (interval / length + 1);
        recorder.expect("closed_index_bytes", found.closed_index_bytes(), 8 * entries, RULE);
        recorder.figure("closed_index_bytes", found.closed_index_bytes(), unit::BYTES);
        row(table, "index.interval.bytes", interval, &found);
        Ok(())
    })?;
    each(context, recorder, "index_bytes", |bytes, recorder| {
        let settings = [("index.interval.bytes", 0), ("segment.index.bytes", bytes)];
        let found = with_batches(&settings, count)?;
        // No batch finds room for an entry in a full index, and the first needs none.
        found.expect_segments(count.div_ceil(bytes / 8 + 1), recorder);
        row(table, "segment.index.bytes", bytes, &found);
        Ok(())
    })
}

/// On one log: shorter and shorter, whatever order they are given in.
fn by_retention(
    context: &Context,
    recorder: &mut Recorder,
    table: &mut Table,
) -> Result<(), ExperimentError> {
    let asked = context.parameters.numbers("retention_hours");
    let mut points = asked.clone();
    points.sort_unstable_by(|one, other| other.cmp(one));
    filled(context, &[("segment.ms", DAY_HOURS * HOUR_MS)], async |log| {
        hourly(log).await?;
        for hours in points {
            recorder.vary("retention_hours", hours);
            log.set("retention.ms", hours * HOUR_MS).await?;
            let expected = first_kept(hours);
            let found = after_passes(context, log, expected).await?;
            recorder.expect("log_start_offset", found.log_start, expected, RULE);
            recorder.figure("log_start_offset", found.log_start, unit::OFFSET);
            recorder.figure("oldest_record_age", HOURLY - found.log_start, HOURS);
            row(table, "retention.ms, in hours", hours, &found);
        }
        Ok(())
    })?;
    recorder.vary("retention_hours", Value::from(asked));
    Ok(())
}

/// A segment goes when its newest record is older than that. The active one is never asked: all of
/// it would have to be older.
fn first_kept(hours: u64) -> u64 {
    let count = HOURLY;
    let span = DAY_HOURS + 1;
    // Record n is count - 1 - n hours and a half old.
    let is_gone = |segment: &u64| hours <= count - segment * span;
    (1..=count / span).filter(is_gone).map(|number| number * span).max().unwrap_or_default()
}

/// Until retention has moved the log's start as far as it is to and the files have followed, and
/// one pass more, which must not move it further.
async fn after_passes(
    context: &Context,
    log: &Sink,
    expected: u64,
) -> Result<LogOnDisk, ExperimentError> {
    const MOST: Duration = Duration::from_secs(10);
    let pass = Duration::from_millis(2 * RETENTION_MS);
    let until = Instant::now() + MOST;
    while Instant::now() < until {
        context.check()?;
        let LogOnDisk { segments, log_start } = LogOnDisk::of(log).await?;
        if expected <= log_start && segments.first().is_some_and(|segment| expected <= segment.base)
        {
            break;
        }
        tokio::time::sleep(pass / 4).await;
    }
    tokio::time::sleep(pass).await;
    LogOnDisk::of(log).await
}

/// Declares the pictures of the sweeps.
pub fn pictures(recorder: &mut Recorder) {
    for (parameter, setting) in
        [("segment_bytes", "segment.bytes"), ("segment_hours", "segment.ms, in hours")]
    {
        recorder.picture(Picture::new(
            &format!("segments-by-{}", parameter.replace('_', "-")),
            &format!("Segments against {setting}"),
            "The number of segments that the same records make.",
            Kind::scaling(&["segments"], parameter),
        ));
    }
    recorder.picture(Picture::new(
        "lifetime-by-retention",
        "Age of the oldest record against retention.ms",
        "The age of the oldest record that retention leaves, where a segment spans a day.",
        Kind::scaling(&["oldest_record_age"], "retention_hours"),
    ));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 336 records, 25 in a segment, the newest half an hour old.
    #[test]
    fn whole_segments_go_when_their_newest_record_is_old_enough() {
        // The newest record of segment 12 is number 324, 11.5 hours old; of segment 11, 36.5.
        assert_eq!([first_kept(11), first_kept(12), first_kept(36)], [325, 300, 300]);
        assert_eq!([first_kept(37), first_kept(335)], [275, 0]);
    }
}
