//! One case: two runs of a server on a copy of a directory.
//!
//! The first has no scrubber, which could mend a file before retention and compaction are misled by
//! it. The second has one, and shows that nothing is worse after a restart.

use std::path::Path;

use uringlog::Timestamp;

use super::bits::Flip;
use super::consumer::{self, EARLIEST, LATEST, patiently};
use super::history::{EXPIRED, directory};
use super::hit::{Hit, Hits, Place};
use super::image::{Image, split};
use super::judge::Judge;
use super::model::{METADATA, Model, Record, Topic};
use super::sweep::variable;
use super::{CheckResult, reports};
use crate::support::batch;
use crate::support::process::{Broker, Launch, Stopped};

/// A topic whose records expire at once, which shows when a retention pass has run.
const CANARY: &str = "canary";

/// After so many passes retention must have caught up with what the scrubber has mended.
const PASSES_MAX: usize = 4;

/// After the restart, every so many times and offsets are looked up in the partition that was hit,
/// and in the others. Requests take most of a case's time.
const HIT_STRIDE: usize = 3;
const OTHER_STRIDE: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    Right,
    ReportedLoss,
    /// See [`Hit::moved`].
    Moved,
    Refusal,
}

/// What all servers of the sweep have in common.
pub fn configured(launch: Launch) -> Launch {
    let settings = [
        "journal.enable=true",
        "journal.bytes=1048576",
        "uringlog.reserve.bytes=4096",
        "auto.create.topics.enable=false",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
        "transaction.max.timeout.ms=2147483647",
        "log.index.size.max.bytes=4096",
        "log.retention.ms=-1",
        "log.roll.ms=9000000000000",
        "log.segment.delete.delay.ms=0",
        "log.cleaner.backoff.ms=1",
    ];
    settings.into_iter().fold(launch, Launch::set)
}

/// With retention, compaction and one pass of the scrubber, from the start on.
pub fn working(launch: Launch) -> Launch {
    upkeeping(launch).set("uringlog.scrub.bytes.per.second=100000000000")
}

fn upkeeping(launch: Launch) -> Launch {
    let launch = launch.set("log.initial.task.delay.ms=0").set("log.retention.check.interval.ms=1");
    launch.set("log.cleaner.min.cleanable.ratio=0")
}

/// The outcome of each flip. All have one state and one engine.
pub fn flipped(flips: &[Flip]) -> CheckResult<Vec<Outcome>> {
    let directory = directory(flips[0].state);
    let mut image = directory.image.clone();
    flips.iter().for_each(|flip| image.file(&flip.path).flip(flip.byte, flip.bit));
    let mut hits = Hits::default();
    let mut model = directory.model.clone();
    for flip in flips {
        hits.0.push(Hit::of(flip, &directory.image).moved(flip, &image, &mut model));
    }
    run(&image, &model, &hits, flips[0].engine())
}

/// Without any excuse. Compaction must have done its work too.
pub fn control(image: &Image, model: &Model, engine: &str) -> CheckResult {
    run(image, model, &Hits::default(), engine).map(drop)
}

fn run(image: &Image, before: &Model, hits: &Hits, engine: &str) -> CheckResult<Vec<Outcome>> {
    // Syncs cost nothing on tmpfs.
    let root = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    let root = root.expect("a temporary directory");
    let root = root.path();
    let mut model = before.clone();
    image.write(root);
    let launch = configured(Launch::at(engine, root));
    let launch = variable("FLIPS_BINARY").into_iter().fold(launch, Launch::binary);
    let first = upkeeping(launch.clone()).set("uringlog.scrub.bytes.per.second=0");
    let broker = match first.try_start() {
        Ok(broker) => broker,
        Err(stopped) => return refusal(&stopped, hits, image, root).map(|outcome| vec![outcome]),
    };
    let mut judge = Judge::new(hits, broker.connect());
    let mut log = String::new();
    let verdict = Run { broker: &broker, root, hits, judge: &mut judge }.first(&mut model);
    stop(broker, verdict, &mut log)?;

    let broker =
        working(launch).try_start().map_err(|stopped| format!("no restart\n{}", stopped.output))?;
    judge.client = broker.connect();
    let verdict = Run { broker: &broker, root, hits, judge: &mut judge }.second(&mut model);
    stop(broker, verdict.map_err(|fault| format!("after the scrubber: {fault}")), &mut log)?;
    let losses = reports::check(root, hits, before, &judge.debts);
    let losses = losses.map_err(|fault| format!("{fault}\n{log}"))?.into_iter();
    let outcomes = losses.zip(&hits.0).map(|(is_lost, hit)| match (is_lost, hit.is_moved) {
        (true, _) => Outcome::ReportedLoss,
        (false, true) => Outcome::Moved,
        (false, false) => Outcome::Right,
    });
    Ok(outcomes.collect())
}

fn refusal(stopped: &Stopped, hits: &Hits, image: &Image, root: &Path) -> CheckResult<Outcome> {
    let [hit] = &hits.0[..] else { return Err(format!("no start\n{}", stopped.output)) };
    let Stopped { status, output } = stopped;
    let after = Image::read(root);
    let fault = if status.code().is_none() || output.contains("panicked") {
        format!("the start crashes: {status}")
    } else if !matches!(hit.place, Place::Identity) {
        "the start is refused for a file that is not one of identity".to_owned()
    } else if !output.contains(split(&hit.path).1) {
        "the refusal does not name the file".to_owned()
    } else if let changed @ [_, ..] = &after.differences(image)[..] {
        format!("the refused start has changed {changed:?}")
    } else {
        return Ok(Outcome::Refusal);
    };
    Err(format!("{fault}\n{output}"))
}

/// Adds the server's warnings to `log`, and that to a fault.
fn stop(broker: Broker, verdict: CheckResult, log: &mut String) -> CheckResult {
    let (Stopped { status, output }, _) = broker.stop();
    let is_alarm =
        |line: &&str| ["WARN", "ERROR", "panicked"].iter().any(|word| line.contains(word));
    log.extend(output.lines().filter(is_alarm).take(10).map(|line| format!("{line}\n")));
    let ended = if status.success() { Ok(()) } else { Err(format!("the stop fails: {status}")) };
    verdict.and(ended).map_err(|fault| format!("{fault}\n{log}"))
}

struct Run<'a, 'hit> {
    broker: &'a Broker,
    root: &'a Path,
    hits: &'a Hits,
    judge: &'a mut Judge<'hit>,
}

impl Run<'_, '_> {
    fn first(&mut self, model: &mut Model) -> CheckResult {
        self.judge.topics(model)?;
        self.judge.client.create(CANARY, 1, &[("retention.ms", "1")]);
        for topic in &model.topics {
            consumer::offset_at(&mut self.judge.client, topic.name, LATEST)?;
        }
        self.await_upkeep()?;
        // The first round of compaction dates the tombstones, and the second removes them.
        for topic in model.topics.iter_mut().filter(|topic| !topic.is_internal()) {
            self.judge.append(topic)?;
        }
        // The cleaner waits until the segments that were just sealed are flushed.
        self.await_upkeep()?;
        self.await_upkeep()?;
        for topic in model.topics.iter().filter(|topic| !topic.is_internal()) {
            self.judge.bounds(topic)?;
            // What has become of the other partitions' records is still so after the restart.
            if self.hits.of(topic.name).is_in(topic.name) {
                self.judge.lookups(topic, 1)?;
                self.judge.records(topic)?;
            }
        }
        self.judge.coordinators(model)
    }

    fn second(&mut self, model: &mut Model) -> CheckResult {
        patiently(|| holds(0 < self.broker.count("scrub_passes"), "the scrubber is at its pass"))?;
        self.judge.topics(model)?;
        for topic in model.topics.iter().filter(|topic| !topic.is_internal()) {
            self.await_retention(topic)?;
            self.judge.bounds(topic)?;
            self.judge.records(topic)?;
            let is_hit = self.hits.of(topic.name).is_in(topic.name);
            self.judge.lookups(topic, if is_hit { HIT_STRIDE } else { OTHER_STRIDE })?;
            if self.hits.0.is_empty() && topic.is_compacted() {
                self.await_compaction(topic)?;
            }
        }
        self.judge.coordinators(model)
    }

    /// After a loss in the metadata log, retention and compaction pause for a day.
    fn is_paused(&self) -> bool {
        self.root.join(format!("{METADATA}-0")).join(reports::FILE_NAME).exists()
    }

    /// Waits for a retention pass that begins after now, and until the cleaner has nothing to do.
    fn await_upkeep(&mut self) -> CheckResult {
        if self.is_paused() {
            return Ok(());
        }
        let client = &mut self.judge.client;
        let offset = consumer::append(client, CANARY, &batch::at(Timestamp(EXPIRED), &["old"]))?;
        let mut start = || client.list_offset(CANARY, 0, EARLIEST).1;
        patiently(|| holds(offset < start(), "retention does not run"))?;
        let dirty = || self.broker.gauge("cleaner_max_dirty_percent");
        patiently(|| holds(dirty() == 0, "the cleaner is at work"))
    }

    fn await_compaction(&mut self, topic: &Topic) -> CheckResult {
        let is_live = |record: &Record| topic.newest(&record.key) == Some(record);
        patiently(|| holds(self.judge.records(topic)?.iter().all(is_live), "old records stay"))
    }

    /// Retention may keep a segment whose own bytes it can't trust.
    fn await_retention(&mut self, topic: &Topic) -> CheckResult {
        if self.is_paused() || self.hits.of(topic.name).batch_in(topic.name).is_some() {
            return Ok(());
        }
        for _ in 0..PASSES_MAX {
            let start = consumer::offset_at(&mut self.judge.client, topic.name, EARLIEST)?;
            if topic.retained_from <= start || start < topic.start {
                return Ok(());
            }
            self.await_upkeep()?;
        }
        Err(format!("{}: retention keeps segments that are due", topic.name))
    }
}

fn holds(condition: bool, otherwise: &str) -> CheckResult {
    if condition { Ok(()) } else { Err(otherwise.to_owned()) }
}
