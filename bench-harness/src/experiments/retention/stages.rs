//! The two stages of a deletion, watched in the directory: files get the suffix `.deleted`, and
//! after a while they are gone.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, Instant};

use serde_json::Value;
use uringlog::format::names::{FileKind, SegmentFile, Suffix};
use uringlog::now;

use super::pause;
use crate::cell::Context;
use crate::engines::reach::{NO_LIMIT, Reach};
use crate::engines::sink::Sink;
use crate::engines::{batches, files};
use crate::experiments::roll_by_size::phenomenon;
use crate::experiments::roll_by_size::workload::{
    KAFKA, KIB_RECORDS_ONLY, NUMBERED_RECORDS, Workload,
};
use crate::failure::ExperimentError;
use crate::measure::{f64_of, u64_of};
use crate::record::{Kind, Picture, Recorder, Table, Unit, unit};

const RULE: &str = "the rule";
/// The stages of a directory. There is hardly time to list it between the move of the log start and
/// the first rename. If the active segment is deleted too, its successor exists by then.
const STAGES: [&str; 4] = ["before", "log start moved", "renamed", "gone"];
/// The time that a wait may last beyond its expected length.
const GRACE: Duration = Duration::from_secs(60);
/// This spans several passes: a log start that has not moved for so long will not move again.
const QUIET: Duration = Duration::from_millis(800);
/// The tolerance for an event that is seen late, or counted in whole milliseconds.
const LATE: Duration = Duration::from_millis(50);

/// The setting by which segments are deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// `retention.ms`.
    Time,
    /// `retention.bytes`.
    Size,
}

impl Rule {
    /// The name of the rule in figures.
    pub fn name(self) -> &'static str {
        match self {
            Rule::Time => "time",
            Rule::Size => "size",
        }
    }
}

type Listing = Vec<(String, files::Size)>;

/// One look at a directory.
#[derive(Clone, Default, Debug)]
struct DirectoryState {
    /// `.log` files by base offset.
    logs: BTreeMap<u64, u64>,
    /// `.log.deleted` files.
    deleted_logs: BTreeMap<u64, u64>,
    /// Files that bear `.deleted`, of any kind.
    deleted_files: usize,
}

impl DirectoryState {
    fn of(listing: &Listing) -> DirectoryState {
        let mut look = DirectoryState::default();
        for (name, size) in listing {
            let Some(file) = SegmentFile::parse(name) else { continue };
            let logs = match file.suffix {
                Suffix::None => &mut look.logs,
                Suffix::Deleted => {
                    look.deleted_files += 1;
                    &mut look.deleted_logs
                }
                _ => continue,
            };
            if file.kind == FileKind::Log {
                logs.insert(file.base.0, size.bytes);
            }
        }
        look
    }

    fn bytes(&self) -> (u64, u64) {
        (self.logs.values().sum(), self.deleted_logs.values().sum())
    }

    /// Whether nothing is left of what lies before the log start. Files follow it late when the
    /// device is slow: sealed segments are synced first.
    fn is_over(&self, log_start: u64) -> bool {
        self.deleted_files == 0 && self.logs.keys().all(|base| log_start <= *base)
    }

    /// Whether more files bear `.deleted` than in the `former` listing.
    fn is_first_stage(&self, former: &DirectoryState) -> bool {
        former.deleted_files < self.deleted_files
    }
}

/// The history of a log's directory during a deletion.
#[derive(Default)]
pub struct Stages {
    /// Every segment that there was, by base offset: bytes of its `.log`.
    all: BTreeMap<u64, u64>,
    deleted: BTreeMap<u64, u64>,
    kept: BTreeMap<u64, u64>,
    /// The directory at each of [`STAGES`]; empty when that was not seen.
    listings: [Listing; 4],
    earliest: u64,
    latest: u64,
    latest_after_one_more: u64,
    looks_without_active: u64,
    /// `retention.ms` by the rule of time.
    retention: Duration,
    /// From the newest record's time to the first `.deleted` name.
    renamed_after: Option<Duration>,
    /// From there until the last one is gone.
    gone_after: Option<Duration>,
    /// By the rule of size: when `retention.bytes` was set, and to what.
    limit: Option<(Instant, u64)>,
    /// Bytes that can be read and bytes renamed, whenever they changed, by time.
    bytes: Vec<(Instant, (u64, u64))>,
}

/// Fills a new topic, then sets its retention and watches the deletion.
///
/// # Errors
/// Fails if the log refuses an operation, or if the deletion does not happen in time.
pub async fn run(
    context: &Context,
    reach: &Reach<'_>,
    topic: &str,
    rule: Rule,
    workload: &Workload,
) -> Result<Stages, ExperimentError> {
    let parameters = &context.parameters;
    let delay_ms = parameters.number("file_delete_delay_ms");
    let mut settings = workload.settings().to_vec();
    settings.extend([("file.delete.delay.ms", delay_ms), ("retention.ms", NO_LIMIT)]);
    let sink = reach.topic(topic, 1, &settings).await?;
    let mut watch = Watch::new(&sink);
    watch.play(context, workload).await?;
    let retention_ms = parameters.number("retention_ms");
    if rule == Rule::Time {
        sink.set("retention.ms", retention_ms).await?;
    } else {
        // So that the picture shows the full log for a while.
        tokio::time::sleep(Duration::from_millis(delay_ms / 3).min(2 * QUIET)).await;
        let limit = parameters.number("retention_bytes");
        watch.history.limit = Some((Instant::now(), limit));
        sink.set("retention.bytes", limit).await?;
    }
    watch.moved = Instant::now();
    watch.follow(context, rule, retention_ms).await
}

/// Looks at a directory again and again.
struct Watch<'a> {
    sink: &'a Sink,
    /// Not later than the newest record's time.
    begun: Instant,
    /// When the log start was last seen to move.
    moved: Instant,
    renamed: Option<Instant>,
    now: DirectoryState,
    history: Stages,
}

impl<'a> Watch<'a> {
    fn new(sink: &'a Sink) -> Watch<'a> {
        let begun = Instant::now();
        let now = DirectoryState::default();
        let history = Stages::default();
        Watch { sink, begun, moved: begun, renamed: None, now, history }
    }

    /// Appends the workload and polls the directory meanwhile, so that no early deletion is
    /// missed.
    async fn play(
        &mut self,
        context: &Context,
        workload: &Workload,
    ) -> Result<(), ExperimentError> {
        // All records bear the time at which the first is appended.
        self.begun = Instant::now();
        let sink = self.sink;
        let mut playing = pin!(workload.play(context, sink));
        loop {
            tokio::select! {
                played = &mut playing => break played?,
                () = pause() => self.look().await?,
            }
        }
        self.look().await
    }

    async fn look(&mut self) -> Result<(), ExperimentError> {
        let earliest = self.sink.start(0).await?;
        let listing = files::listing(&self.sink.directory(0))?;
        let look = DirectoryState::of(&listing);
        let at = Instant::now();
        let history = &mut self.history;
        if earliest != history.earliest {
            history.earliest = earliest;
            self.moved = at;
        }
        if look.bytes() != self.now.bytes() {
            history.bytes.push((at, self.now.bytes()));
            history.bytes.push((at, look.bytes()));
        }
        history.all.extend(look.deleted_logs.iter().chain(&look.logs));
        history.deleted.extend(&look.deleted_logs);
        history.looks_without_active += u64::from(look.logs.is_empty());
        if 0 < look.deleted_files && self.renamed.is_none() {
            self.renamed = Some(at);
            history.renamed_after = Some(at - self.begun);
        }
        if 0 < look.deleted_files {
            history.gone_after = None;
        } else if let Some(renamed) = self.renamed {
            history.gone_after = history.gone_after.or(Some(at - renamed));
        }
        if look.is_first_stage(&self.now) {
            history.listings[2].clone_from(&listing);
        }
        // This is an index into `STAGES`. Stage 2, "renamed", was stored above.
        let number = match (self.renamed, history.earliest) {
            (None, 0) => 0,
            (None, _) => 1,
            (Some(_), _) => 3,
        };
        history.listings[number] = listing;
        self.now = look;
        Ok(())
    }

    /// Polls until the expired segments are gone and several more passes have changed nothing.
    async fn follow(
        mut self,
        context: &Context,
        rule: Rule,
        retention_ms: u64,
    ) -> Result<Stages, ExperimentError> {
        let delay_ms = context.parameters.number("file_delete_delay_ms");
        let until = Instant::now() + Duration::from_millis(retention_ms + delay_ms) + GRACE;
        self.history.retention = Duration::from_millis(retention_ms);
        let latest = self.sink.end(0).await?;
        let what = format!("deletion by {}", rule.name());
        let progress = context.progress(u64_of(self.history.all.len()), &what);
        let mut reported = 0;
        loop {
            context.check()?;
            self.look().await?;
            let is_due = self.is_due(context, rule, latest);
            let is_quiet = QUIET < self.moved.elapsed();
            if is_due && is_quiet && self.now.is_over(self.history.earliest) {
                break;
            }
            if until < Instant::now() {
                let start = self.history.earliest;
                let left = self.now.deleted_files;
                let text = format!("{what} stands still: {left} files, log start {start}");
                return Err(ExperimentError::Wrong(text));
            }
            pause().await;
            let deleted = u64_of(self.history.deleted.len());
            progress.advance(deleted - reported);
            reported = deleted;
        }
        self.finish(latest).await
    }

    /// Whether the log start has passed every segment that the rule deletes. If more segments
    /// are deleted, the checks find that afterwards.
    fn is_due(&self, context: &Context, rule: Rule, latest: u64) -> bool {
        let segments: Vec<_> =
            self.history.all.iter().filter(|(base, _)| **base < latest).collect();
        let sizes: Vec<u64> = segments.iter().map(|(_, bytes)| **bytes).collect();
        let left = match rule {
            Rule::Time => 0,
            Rule::Size => left_by_size(&sizes, context.parameters.number("retention_bytes")),
        };
        let first_kept = segments.get(segments.len() - left).map_or(latest, |(base, _)| **base);
        first_kept <= self.history.earliest
    }

    async fn finish(self, latest: u64) -> Result<Stages, ExperimentError> {
        let mut history = self.history;
        history.latest = latest;
        // So that the picture shows what is left for a while.
        tokio::time::sleep(history.gone_after.unwrap_or_default().min(4 * QUIET) / 3).await;
        history.bytes.push((Instant::now(), self.now.bytes()));
        // Leave out the empty segment that was created at the log end when all others expired.
        history.all.retain(|base, _| *base < latest);
        history.kept = self.now.logs;
        let value = batches::bytes(1, 0);
        self.sink.append(0, batches::uniform(&[&value], now())).await?;
        history.latest_after_one_more = self.sink.end(0).await?;
        Ok(history)
    }
}

fn bases(of: &BTreeMap<u64, u64>) -> Vec<u64> {
    of.keys().copied().collect()
}

fn sizes(of: &BTreeMap<u64, u64>) -> Vec<u64> {
    of.values().copied().collect()
}

impl Stages {
    /// Figures, checks, tables and series.
    pub fn record(
        &self,
        context: &Context,
        rule: Rule,
        workload: &Workload,
        recorder: &mut Recorder,
    ) {
        workload.declare(recorder);
        recorder.vary("rule", rule.name());
        self.figures(recorder);
        self.check_rule(context, rule, recorder);
        if let Some(expected) = Expected::of(context, rule, workload) {
            self.check_kafka(&expected, recorder);
        }
        self.tables(rule, workload, recorder);
        self.series(recorder);
        recorder.forget("rule");
    }

    fn figures(&self, recorder: &mut Recorder) {
        let lists: [(&str, Vec<u64>, Unit); 8] = [
            ("base_offsets", bases(&self.all), unit::OFFSET),
            ("log_bytes", sizes(&self.all), unit::BYTES),
            ("deleted_base_offsets", bases(&self.deleted), unit::OFFSET),
            ("deleted_log_bytes", sizes(&self.deleted), unit::BYTES),
            ("kept_base_offsets", bases(&self.kept), unit::OFFSET),
            ("kept_log_bytes", sizes(&self.kept), unit::BYTES),
            ("kept_index_bytes", self.left_of(FileKind::Index), unit::BYTES),
            ("kept_time_index_bytes", self.left_of(FileKind::TimeIndex), unit::BYTES),
        ];
        for (name, values, unit) in lists {
            recorder.figure(name, values, unit);
        }
        recorder.figure("kept_bytes", self.kept.values().sum::<u64>(), unit::BYTES);
        recorder.figure("earliest_offset", self.earliest, unit::OFFSET);
        recorder.figure("latest_offset", self.latest, unit::OFFSET);
        let after = self.latest_after_one_more;
        recorder.figure("latest_offset_after_one_more", after, unit::OFFSET);
        let without = self.looks_without_active;
        recorder.figure("looks_without_an_active_segment", without, unit::COUNT);
        let times = [("renamed_after", self.renamed_after), ("gone_after", self.gone_after)];
        for (name, time) in times {
            if let Some(time) = time {
                recorder.figure(name, time.as_secs_f64(), unit::SECONDS.told());
            }
        }
    }

    /// Returns the sizes of the files of one kind in the last listing.
    fn left_of(&self, kind: FileKind) -> Vec<u64> {
        let of_kind = |name: &str| SegmentFile::parse(name).is_some_and(|file| file.kind == kind);
        let last = self.listings.iter().rfind(|listing| !listing.is_empty()).into_iter().flatten();
        last.filter(|(name, _)| of_kind(name)).map(|(_, size)| size.bytes).collect()
    }

    /// Checks the rules that hold for all parameters.
    fn check_rule(&self, context: &Context, rule: Rule, recorder: &mut Recorder) {
        let parameters = &context.parameters;
        let mut expect = |name: &str, holds: bool| recorder.expect(name, holds, true, RULE);
        let first_kept = self.kept.keys().next().copied();
        expect("the_log_starts_with_a_segment", first_kept == Some(self.earliest));
        expect("offsets_go_on", self.latest_after_one_more == self.latest + 1);
        expect("there_is_always_an_active_segment", self.looks_without_active == 0);
        match rule {
            Rule::Time => {
                expect("all_records_go", self.earliest == self.latest);
                let is_late =
                    self.renamed_after.is_some_and(|after| self.retention <= after + LATE);
                expect("nothing_goes_before_retention_ms", is_late);
            }
            Rule::Size => {
                let limit = parameters.number("retention_bytes");
                let left = left_by_size(&sizes(&self.all), limit);
                let kept = self.kept.keys().filter(|base| **base < self.latest).count();
                expect("the_log_keeps_retention_bytes_and_no_segment_more", left == kept);
                let is_whole = self.deleted.len() + kept == self.all.len();
                expect("every_segment_is_kept_or_deleted", is_whole);
            }
        }
    }

    fn check_kafka(&self, expected: &Expected, recorder: &mut Recorder) {
        let lists = [
            ("base_offsets", bases(&self.all), expected.bases),
            ("deleted_log_bytes", sizes(&self.deleted), expected.deleted),
            ("kept_log_bytes", sizes(&self.kept), expected.kept),
            ("earliest_and_latest", vec![self.earliest, self.latest], &expected.ends[..]),
        ];
        for (name, measured, expected) in lists {
            recorder.expect(name, measured, Value::from(expected.to_vec()), KAFKA);
        }
        if let Some(expected) = expected.time_indexes {
            // There is no `.index`: retention asks for the newest time only.
            let indexes = self.left_of(FileKind::Index).len();
            recorder.expect("kept_indexes", u64_of(indexes), 0, KAFKA);
            let measured = self.left_of(FileKind::TimeIndex);
            let expected = Value::from(expected.to_vec());
            recorder.expect("kept_time_index_bytes", measured, expected, KAFKA);
        }
    }

    /// The directory at each stage.
    fn tables(&self, rule: Rule, workload: &Workload, recorder: &mut Recorder) {
        let stages = self.listings.iter().zip(STAGES).filter(|(listing, _)| !listing.is_empty());
        for (listing, stage) in stages {
            let title = format!("{}, by {}: {stage}", workload.title, rule.name());
            phenomenon::listing(listing, &title, recorder);
        }
        let title = format!("{}, by {}: offsets", workload.title, rule.name());
        let mut table = Table::new(&title, &["earliest", "latest", "latest after one more"]);
        let cells = [self.earliest, self.latest, self.latest_after_one_more];
        table.row(cells.iter().map(u64::to_string).collect());
        recorder.table(table);
    }

    fn series(&self, recorder: &mut Recorder) {
        let past = |at: Instant| recorder.elapsed().saturating_sub(at.elapsed());
        let points: Vec<_> = self.bytes.iter().map(|(at, bytes)| (past(*at), *bytes)).collect();
        let with_deleted_files = || points.iter().filter(|(_, (_, deleted))| 0 < *deleted);
        let renamed = with_deleted_files().next().map(|(at, _)| *at);
        let gone = with_deleted_files().next_back().map(|(at, _)| *at);
        for (at, (readable, deleted)) in points {
            recorder.sample_at("readable", at, f64_of(readable), unit::BYTES);
            recorder.sample_at("renamed to .deleted", at, f64_of(deleted), unit::BYTES);
        }
        if let (Some((set, limit)), Some((end, _))) = (self.limit, self.bytes.last()) {
            for at in [set, *end] {
                let at = recorder.elapsed().saturating_sub(at.elapsed());
                recorder.sample_at("retention.bytes", at, f64_of(limit), unit::BYTES);
            }
        }
        for (event, at) in [("renamed", renamed), ("gone", gone)] {
            if let Some(at) = at {
                recorder.event_at(event, at, "");
            }
        }
    }
}

/// Returns how many of the newest segments a `retention.bytes` of `limit` keeps.
fn left_by_size(sizes: &[u64], limit: u64) -> usize {
    let stays = |from: &usize| {
        let kept: u64 = sizes[*from..].iter().sum();
        // Without the first of these, less than the limit would be left.
        kept - sizes[*from] < limit
    };
    sizes.len() - (0..sizes.len()).find(stays).unwrap_or(sizes.len())
}

/// The files and offsets that Kafka leaves of a workload.
struct Expected {
    bases: &'static [u64],
    deleted: &'static [u64],
    kept: &'static [u64],
    ends: [u64; 2],
    /// Sizes of the time indexes, where only an empty segment is left.
    time_indexes: Option<&'static [u64]>,
}

impl Expected {
    fn of(context: &Context, rule: Rule, workload: &Workload) -> Option<Expected> {
        let is_two_mib = context.parameters.number("retention_bytes") == 2 << 20;
        if rule == Rule::Time && *workload == KIB_RECORDS_ONLY {
            return Some(Expected {
                bases: &[0, 1005, 2010, 3015],
                deleted: &[1_042_252, 1_042_252, 1_042_252, 1_021_531],
                kept: &[0],
                ends: [4000, 4000],
                time_indexes: Some(&[10_485_756]),
            });
        }
        let is_known = rule == Rule::Size && is_two_mib && *workload == NUMBERED_RECORDS;
        is_known.then_some(Expected {
            bases: &[0, 512, 1024, 1536, 2048],
            deleted: &[1_031_522, 1_031_656],
            kept: &[1_032_144, 1_032_144, 911_243],
            ends: [1024, 2500],
            time_indexes: None,
        })
    }
}

/// Adds the pictures of the stages for the configured workload.
pub fn pictures(context: &Context, recorder: &mut Recorder, through: &str) {
    let is_numbered = context.parameters.flag("numbered");
    let segment = context.parameters.number("segment_bytes");
    let delay = context.parameters.number("file_delete_delay_ms");
    for (rule, setting) in [(Rule::Time, "retention.ms"), (Rule::Size, "retention.bytes")] {
        let caption = format!(
            "Bytes in a partition's .log and .log.deleted files, read from its directory. The log \
             is filled with segments of {} KiB, and then {setting} is set. The marks are the first \
             renaming and the last unlinking, with file.delete.delay.ms={delay}. The write cache \
             is off, so that the files are current.",
            segment >> 10
        );
        let kind = Kind::timeline(
            &["readable", "renamed to .deleted", "retention.bytes"],
            &["renamed", "gone"],
        );
        let rule = rule.name();
        let title = format!("The two stages of a deletion by {setting}");
        recorder.picture(
            Picture::new(&format!("stages-by-{rule}"), &title, &caption, kind)
                .only("rule", rule)
                .only("through", through)
                .only("numbered", is_numbered),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_tell_live_files_from_renamed_ones() {
        let file = |name: &str, bytes| (name.to_owned(), files::Size { bytes, allocated: 0 });
        let listing = vec![
            file("00000000000000000000.log.deleted", 7),
            file("00000000000000000000.index.deleted", 8),
            file("00000000000000000005.log", 9),
            file("00000000000000000005.index", 10),
            file("partition.metadata", 5),
        ];
        let look = DirectoryState::of(&listing);
        assert_eq!((look.bytes(), look.deleted_files), ((9, 7), 2));
        assert!(look.is_first_stage(&DirectoryState::default()));
        assert!(!look.is_first_stage(&look));
        assert!(!look.is_over(5), "there are files still");
        let look = DirectoryState::of(&listing[2..].to_vec());
        assert!(look.is_over(5) && !look.is_over(6), "segment 5 is to go first");
    }

    #[test]
    fn size_leaves_at_least_the_limit() {
        let sizes = [1_031_522, 1_031_656, 1_032_144, 1_032_144, 911_243];
        assert_eq!(left_by_size(&sizes, 2 << 20), 3);
        for (sizes, limit, expected) in [
            (&[5, 5, 5][..], 10, 2),
            (&[5, 5, 5], 16, 3),
            (&[100, 50, 50], 100, 2),
            (&[5, 5], 0, 0),
        ] {
            assert_eq!(left_by_size(sizes, limit), expected, "{sizes:?} {limit}");
        }
    }
}
