//! What a roll would take if the files of the next segment were there already, under another name.
//!
//! Two sets of logs get the same batches on the engine's own disk. A plan is the list of file
//! operations that a log asks for. The first set's plans run unchanged, so the plan that rolls
//! creates the files. In the second set, the steps that create the files are taken out and run
//! beforehand under temporary names, and the plan that rolls only renames the files. The log is
//! unaware of this, so both sets must leave the same bytes under the same names, which is checked.

use std::hash::{DefaultHasher, Hasher};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use uringlog::disk::plain::PlainDisk;
use uringlog::disk::plan::{PlanTag, Steps};
use uringlog::disk::{Disk, FileId, Finished, Lane, Place, Plan, Step};
use uringlog::log::{AppendOrigin, LogConfig, LogSpec, PartitionLog};
use uringlog::ring::{RingDisk, RingOptions};
use uringlog::units::{LeaderEpoch, TopicId};
use uringlog::{Durability, EngineKind, RecordBatch, now};

use super::cost::Point;
use crate::cell::Context;
use crate::engines::{batches, files};
use crate::failure::{DoingTo, ExperimentError};
use crate::measure::f64_of;
use crate::record::{Kind, Latency, Picture, Recorder, unit};

/// Batches that fit a segment: the first rolls, the others are its neighbours.
const SEGMENT_BATCHES: u64 = 4;
/// Files that a log may have open: three of its active segment, three of the one before it until
/// that is flushed, a snapshot, and one that housekeeping opens.
const FILES_OF_A_LOG: u64 = 8;
/// Kafka neither loads nor cleans files with this suffix, since it goes by the end of a name.
const TEMPORARY_SUFFIX: &str = ".prepared";
/// Names of a segment's files end so.
const SEGMENT_SUFFIXES: [&str; 3] = [".log", ".index", ".timeindex"];

/// Latencies of plans by what they do.
#[derive(Default)]
struct Latencies {
    unprepared: Latency,
    prepared: Latency,
    preparation: Latency,
    neighbour: Latency,
}

/// Logs whose plans run as they are, or with their next segments prepared.
struct Set {
    logs: Vec<PartitionLog>,
    is_prepared: bool,
}

/// Measures every point of the sweep.
///
/// # Errors
/// Fails if the disk refuses an operation, or if the two sets leave different files.
pub fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let sweep = context.parameters.numbers("cost_partitions");
    for partitions in &sweep {
        let point = Point::new(context, *partitions);
        recorder.vary("cost_partitions", *partitions);
        let root = context.folder.join(format!("prepared-{partitions}"));
        let latencies = measure(context, &root, &point)?;
        std::fs::remove_dir_all(&root).doing_to("remove", &root)?;
        recorder.latency("write_that_rolls_unprepared", &latencies.unprepared);
        recorder.latency("write_that_rolls_prepared", &latencies.prepared);
        recorder.latency("preparation", &latencies.preparation);
        recorder.latency("write_without_a_roll", &latencies.neighbour);
        let median = |of: &Latency| f64_of(of.total().value_at_quantile(0.5));
        let ratio = median(&latencies.prepared) / median(&latencies.unprepared);
        recorder.figure("prepared_to_unprepared_p50", ratio, unit::RATIO);
    }
    pictures(recorder, &sweep);
    recorder.note(
        "The log does not prepare next segments. To see what that would save, its writes are timed \
         on the engine's disk, without shard and commit journal. In the prepared form the files \
         are created, sized and, in device mode, synced beforehand under temporary names, and the \
         roll renames them. The cell fails unless both forms leave the same files.",
    );
    Ok(())
}

fn measure(context: &Context, root: &Path, point: &Point) -> Result<Latencies, ExperimentError> {
    let mut disk = disk(context, 2 * point.partitions * FILES_OF_A_LOG)?;
    let mut sets = Vec::new();
    for is_prepared in [false, true] {
        sets.push(Set::create(disk.as_mut(), context, root, point, is_prepared)?);
    }
    let what = format!("{} partitions roll, prepared or not", point.partitions);
    let progress = context.progress(point.rolls * SEGMENT_BATCHES, &what);
    let mut latencies = Latencies::default();
    let batch = &point.batch;
    for turn in 0..=point.rolls * SEGMENT_BATCHES {
        context.check()?;
        // The set that goes first finds the disk in another state, so the order alternates.
        sets.reverse();
        for set in &mut sets {
            set.turn(disk.as_mut(), batch, turn, &mut latencies)?;
        }
        progress.advance(1);
    }
    check_the_same(root, point.partitions)?;
    Ok(latencies)
}

fn disk(context: &Context, files_max: u64) -> Result<Box<dyn Disk>, ExperimentError> {
    let files_max = u32::try_from(files_max).expect("two sets of at most 1,000 logs");
    let engine = context.engine().expect("the experiment has cells for engines");
    let (kind, _) = engine.of_library().ok_or(ExperimentError::Skipped("no library".to_owned()))?;
    Ok(match kind {
        EngineKind::Ring => {
            let options = RingOptions { files_max, ..RingOptions::default() };
            let ring = RingDisk::new(options);
            Box::new(ring.map_err(|error| ExperimentError::Wrong(error.to_string()))?)
        }
        EngineKind::PlainFile => {
            let files_max = usize::try_from(files_max).expect("usize is 64 bits");
            Box::new(PlainDisk::new(files_max, None))
        }
    })
}

fn directory(root: &Path, is_prepared: bool, number: u32) -> Arc<Path> {
    let form = if is_prepared { "prepared" } else { "unprepared" };
    root.join(format!("{form}-{number}")).into()
}

impl Set {
    fn create(
        disk: &mut dyn Disk,
        context: &Context,
        root: &Path,
        point: &Point,
        is_prepared: bool,
    ) -> Result<Set, ExperimentError> {
        std::fs::create_dir_all(root).doing_to("make", root)?;
        let partitions = u32::try_from(point.partitions).expect("at most 1,000");
        let mut config = LogConfig::defaults(context.durability());
        config.segment_bytes.0 = point.batch_bytes() * SEGMENT_BATCHES;
        config.preallocate = context.parameters.flag("preallocate");
        let mut logs = Vec::new();
        for number in 0..partitions {
            let spec = LogSpec {
                number: number + if is_prepared { partitions } else { 0 },
                directory: directory(root, is_prepared, number),
                topic_id: TopicId([0xb7; 16]),
                config: config.clone(),
                leader_epoch: LeaderEpoch(0),
                jitter_seed: 0,
            };
            let (mut log, plan) = PartitionLog::create(spec, now());
            log.complete(check_success(disk.run(plan))?, now());
            logs.push(log);
        }
        Ok(Set { logs, is_prepared })
    }

    /// Appends a batch to each log, submits the plans together, and times each to its
    /// completion.
    fn turn(
        &mut self,
        disk: &mut dyn Disk,
        batch: &RecordBatch,
        turn: u64,
        latencies: &mut Latencies,
    ) -> Result<(), ExperimentError> {
        let mut plans = Vec::new();
        for log in &mut self.logs {
            log.append(batches::copy(batch), AppendOrigin::Unverified, now())?;
            let plan = log.plan(now());
            plans.push(
                plan.ok_or_else(|| ExperimentError::Wrong("no write for a batch".to_owned()))?,
            );
        }
        let rolls = 0 < turn && turn.is_multiple_of(SEGMENT_BATCHES);
        if self.is_prepared && rolls {
            let is_synced = self.logs[0].config().durability() == Durability::Device;
            let before = plans.iter_mut().map(|plan| split_off_creation(plan, is_synced)).collect();
            for (took, _) in run_together(disk, before)? {
                latencies.preparation.record(took);
            }
        }
        let kind = match (rolls, self.is_prepared) {
            (true, true) => &mut latencies.prepared,
            (true, false) => &mut latencies.unprepared,
            (false, _) => &mut latencies.neighbour,
        };
        for (took, finished) in run_together(disk, plans)? {
            // Turn 0 creates the logs' first files, and is not counted.
            if 0 < turn {
                kind.record(took);
            }
            let partitions = self.logs.len();
            let number = usize::try_from(finished.plan.tag.owner).expect("usize is 64 bits");
            self.logs[number % partitions].complete(finished, now());
        }
        for log in &mut self.logs {
            run_housekeeping(log, disk)?;
        }
        Ok(())
    }
}

/// Flushes and closes what was sealed, so that the next turn finds a quiet disk.
fn run_housekeeping(log: &mut PartitionLog, disk: &mut dyn Disk) -> Result<(), ExperimentError> {
    while let Some(plan) = log.housekeeping(now()) {
        let completed = log.complete(check_success(disk.run(plan))?, now());
        for base in completed.sealed {
            if let Some(plan) = log.unload(base) {
                log.complete(check_success(disk.run(plan))?, now());
            }
        }
    }
    Ok(())
}

fn check_success(finished: Finished) -> Result<Finished, ExperimentError> {
    match &finished.result {
        Ok(()) => Ok(finished),
        Err(failure) => Err(ExperimentError::Wrong(format!("a write failed: {failure:?}"))),
    }
}

/// Submits all plans at once, and returns each with the time from then to its completion.
fn run_together(
    disk: &mut dyn Disk,
    plans: Vec<Plan>,
) -> Result<Vec<(Duration, Finished)>, ExperimentError> {
    let count = plans.len();
    let started = Instant::now();
    for plan in plans {
        disk.submit(plan);
    }
    disk.enter();
    let mut completions = Vec::with_capacity(count);
    while completions.len() < count {
        let finished = disk.reap(true).expect("one of the plans is under way");
        completions.push((started.elapsed(), check_success(finished)?));
    }
    Ok(completions)
}

/// Moves the steps that create a segment's files into a new plan, which uses temporary names, and
/// returns that plan. The original `plan` renames the files instead.
fn split_off_creation(plan: &mut Plan, is_synced: bool) -> Plan {
    let mut before = Steps::new();
    let mut rest = Steps::new();
    let mut created = Vec::<FileId>::new();
    let mut directory = None;
    for step in std::mem::take(&mut plan.steps) {
        match step {
            Step::Create { file, place } if is_segment_file(&place) => {
                let name = format!("{}{TEMPORARY_SUFFIX}", place.name).into_boxed_str();
                let from = Place { directory: place.directory.clone(), name };
                directory = Some(place.directory.clone());
                created.push(file);
                before.push(Step::Create { file, place: from.clone() });
                rest.push(Step::Rename { from, to: place });
            }
            Step::Allocate { file, .. } if created.contains(&file) => before.push(step),
            _ => rest.push(step),
        }
    }
    if is_synced {
        before.extend(created.into_iter().map(|file| Step::Sync { file }));
        if let Some(directory) = directory {
            before.push(Step::SyncDirectory { directory });
        }
    }
    plan.steps = rest;
    let tag = PlanTag { lane: Lane::Housekeeping, ..plan.tag };
    Plan { tag, steps: before }
}

fn is_segment_file(place: &Place) -> bool {
    SEGMENT_SUFFIXES.iter().any(|suffix| place.name.ends_with(suffix))
}

/// Checks that each pair of logs that got the same batches has the same file names and bytes.
fn check_the_same(root: &Path, partitions: u64) -> Result<(), ExperimentError> {
    for number in 0..u32::try_from(partitions).expect("at most 1,000") {
        let one = directory(root, false, number);
        let other = directory(root, true, number);
        if contents(&one)? != contents(&other)? {
            let one = one.display();
            let other = other.display();
            return Err(ExperimentError::Wrong(format!("{one} and {other} hold different files")));
        }
    }
    Ok(())
}

/// The properties by which files are compared.
#[derive(PartialEq)]
struct FileDigest {
    name: String,
    bytes: u64,
    hash: u64,
}

/// Returns a digest of each file in the directory, ordered by name.
fn contents(directory: &Path) -> Result<Vec<FileDigest>, ExperimentError> {
    let mut digests = Vec::new();
    for (name, size) in files::listing(directory)? {
        let path = directory.join(&name);
        // The two active indexes are read whole too, with the long holes after their entries.
        let mut hasher = DefaultHasher::new();
        hasher.write(&std::fs::read(&path).doing_to("read", &path)?);
        digests.push(FileDigest { name, bytes: size.bytes, hash: hasher.finish() });
    }
    Ok(digests)
}

fn pictures(recorder: &mut Recorder, sweep: &[u64]) {
    let forms = ["write_that_rolls_unprepared", "write_that_rolls_prepared"];
    let all = [&forms[..], &["write_without_a_roll"]].concat();
    for partitions in super::cost::sweep_ends(sweep) {
        recorder.picture(
            Picture::new(
                &format!("prepared-{partitions}"),
                &format!("Next segments prepared or not; {partitions} roll together"),
                "Writes that roll to a prepared segment, to a new one, and not at all; without \
                 shard and commit journal.",
                Kind::percentiles(&all),
            )
            .only("cost_partitions", *partitions),
        );
    }
    let medians: Vec<String> = all.iter().map(|name| format!("{name}_p50")).collect();
    recorder.picture(Picture::new(
        "prepared-scaling",
        "Median write against partitions that roll together, prepared or not",
        "Lines of one engine that meet mean that preparing saves nothing there.",
        Kind::Scaling { figures: medians, against: "cost_partitions".to_owned() },
    ));
}

#[cfg(test)]
mod tests {
    use super::*;
    use uringlog::ByteCount;

    #[test]
    fn what_makes_files_is_taken_out_and_renames_are_left() {
        let folder: Arc<Path> = Path::new("/t-0").into();
        let place = |name: &str| Place { directory: folder.clone(), name: name.into() };
        let file = |number| FileId { owner: 3, number };
        let tag = PlanTag { owner: 3, lane: Lane::Append, number: 0 };
        let length = ByteCount(120);
        let mut plan = Plan {
            tag,
            steps: Steps::from_iter([
                Step::Truncate { file: file(1), length },
                Step::Create { file: file(4), place: place("7.snapshot") },
                Step::Create { file: file(5), place: place("7.log") },
                Step::Create { file: file(6), place: place("7.index") },
                Step::Allocate { file: file(6), length },
                Step::Sync { file: file(5) },
            ]),
        };
        let before = split_off_creation(&mut plan, false);
        let created = [
            Step::Create { file: file(5), place: place("7.log.prepared") },
            Step::Create { file: file(6), place: place("7.index.prepared") },
            Step::Allocate { file: file(6), length },
        ];
        assert_eq!(before.steps, Steps::from_iter(created));
        assert_eq!(before.tag.lane, Lane::Housekeeping);
        let rest = [
            Step::Truncate { file: file(1), length },
            Step::Create { file: file(4), place: place("7.snapshot") },
            Step::Rename { from: place("7.log.prepared"), to: place("7.log") },
            Step::Rename { from: place("7.index.prepared"), to: place("7.index") },
            Step::Sync { file: file(5) },
        ];
        assert_eq!(plan.steps, Steps::from_iter(rest));
    }
}
