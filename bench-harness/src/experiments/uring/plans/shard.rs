//! One shard without a network or a runtime: the engine's [`Logs`] on a disk, turned until every
//! log's high watermark has passed its batch.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use uringlog::disk::plan::Steps;
use uringlog::disk::{Disk, Finished, Lane, Plan, Step};
use uringlog::log::manager::journal::JournalCounters;
use uringlog::log::{AppendOrigin, Journal, LogConfig, LogSpec, Logs, PartitionLog};
use uringlog::shard::JournalFile;
use uringlog::shard::journals::nonce;
use uringlog::units::{LeaderEpoch, TopicId};
use uringlog::{Durability, RecordBatch, now};

use crate::failure::{Doing, ExperimentError};

/// How often the logs are asked for background work that no append waits for (flushes of sealed
/// segments).
const CHORES_EVERY: Duration = Duration::from_secs(1);

/// The work that was handed to the disk.
#[derive(Clone, Copy, Default)]
pub struct Handed {
    pub plans: u64,
    /// Steps that sync a file or a directory.
    pub syncs: u64,
    /// The syncs that no append waits for.
    pub settling_syncs: u64,
    pub durable_writes: u64,
}

/// How one turn went.
pub struct Turned {
    pub took: Duration,
    /// Whether files were synced during the turn to free the journal's space.
    pub is_syncing_segments: bool,
}

/// All logs of a shard, and the disk under them.
pub struct Shard {
    disk: Box<dyn Disk>,
    logs: Logs,
    partitions: u32,
    /// Plans of the housekeeping lane that are under way.
    housekeeping: usize,
    /// Whether a housekeeping plan was under way at any time since the turn began.
    is_syncing_segments: bool,
    chores_at: Instant,
    handed: Handed,
    /// Whether housekeeping plans are dropped, so that the journal's space is never freed.
    keeps_records: bool,
}

impl Shard {
    /// Makes `partitions` new logs under `root`.
    pub fn create(
        mut disk: Box<dyn Disk>,
        root: &Path,
        partitions: u32,
        durability: Durability,
        journal: Option<JournalFile>,
    ) -> Result<Shard, ExperimentError> {
        let journal = journal.map(|file| file.open(&mut *disk, partitions)).transpose();
        let mut shard = Shard {
            disk,
            logs: Logs::new(journal.map_err(|error| ExperimentError::Wrong(error.to_string()))?),
            partitions,
            housekeeping: 0,
            is_syncing_segments: false,
            chores_at: Instant::now(),
            handed: Handed::default(),
            keeps_records: false,
        };
        for number in 0..partitions {
            shard.create_log(root, number, durability);
        }
        shard.turn_until(|log| !log.is_planned())?;
        Ok(shard)
    }

    fn create_log(&mut self, root: &Path, number: u32, durability: Durability) {
        let directory: Arc<Path> = root.join(format!("bench-{number}")).into();
        let spec = LogSpec {
            number,
            directory,
            topic_id: TopicId([0xb7; 16]),
            config: LogConfig::defaults(durability),
            leader_epoch: LeaderEpoch(0),
            jitter_seed: 0,
        };
        let (log, mut plan) = PartitionLog::create(spec, now());
        // Names need not survive a crash here; thousands of syncs would take longer than the run.
        let steps = plan.steps.into_iter().filter(|step| !is_sync(step));
        plan.steps = Steps::from_iter(steps);
        self.logs.insert(log);
        self.submit(plan);
    }

    /// Returns the journal's counters.
    pub fn journal_counters(&self) -> JournalCounters {
        self.logs.journal().map_or_else(JournalCounters::default, Journal::counters)
    }

    /// From now on no file is synced to give the journal its space back.
    pub fn keep_records(&mut self) {
        self.keeps_records = true;
        // Producers would wait for those syncs before the journal is full.
        (0..self.partitions).for_each(|number| self.logs.prioritize(number));
    }

    /// Returns the work that was handed to the disk since the last call.
    pub fn take_handed(&mut self) -> Handed {
        std::mem::take(&mut self.handed)
    }

    /// Runs one turn: appends the batches to the logs round-robin, and waits until every high
    /// watermark has passed them.
    pub fn turn(&mut self, batches: &mut Vec<RecordBatch>) -> Result<Turned, ExperimentError> {
        self.reap(false)?;
        self.is_syncing_segments = 0 < self.housekeeping;
        let started = Instant::now();
        self.append(batches)?;
        self.turn_until(|log| log.cursors().high_watermark == log.cursors().next)?;
        let took = started.elapsed();
        let is_syncing_segments = self.is_syncing_segments;
        if CHORES_EVERY <= self.chores_at.elapsed() {
            self.chores_at = Instant::now();
            self.logs.tick(now(), nonce());
        }
        Ok(Turned { took, is_syncing_segments })
    }

    fn append(&mut self, batches: &mut Vec<RecordBatch>) -> Result<(), ExperimentError> {
        let now = now();
        for (number, batch) in (0..self.partitions).cycle().zip(batches.drain(..)) {
            let appended = self.logs.append(number, batch, AppendOrigin::Unverified, now);
            appended.map_err(|error| ExperimentError::Wrong(error.to_string()))?;
        }
        Ok(())
    }

    /// Submits plans and reaps their outcomes until `is_there` holds for every log.
    fn turn_until(&mut self, is_there: fn(&PartitionLog) -> bool) -> Result<(), ExperimentError> {
        let mut plans = Vec::new();
        let mut waiting = (0..self.partitions).peekable();
        loop {
            if self.logs.wants_end() {
                self.logs.end(now(), &mut plans);
                plans.drain(..).for_each(|plan| self.submit(plan));
            }
            self.disk.enter();
            while waiting.next_if(|number| is_there(self.logs.log(*number))).is_some() {}
            // An append that finds the journal full would wait for the syncs that `keep_records`
            // drops.
            let is_held = self.keeps_records && self.journal_counters().full != 0;
            if waiting.peek().is_none() || is_held {
                return Ok(());
            }
            self.reap(true)?;
        }
    }

    fn submit(&mut self, plan: Plan) {
        if plan.tag.lane == Lane::Housekeeping {
            if self.keeps_records {
                return;
            }
            self.housekeeping += 1;
            self.is_syncing_segments = true;
        }
        let handed = &mut self.handed;
        handed.plans += 1;
        for step in &plan.steps {
            let is_syncing_segments = is_sync(step) && plan.tag.lane == Lane::Housekeeping;
            handed.syncs += u64::from(is_sync(step));
            handed.settling_syncs += u64::from(is_syncing_segments);
            handed.durable_writes += u64::from(matches!(step, Step::WriteDurable { .. }));
        }
        self.disk.submit(plan);
    }

    /// Completes all finished plans. With `wait`, it first blocks until one has finished.
    fn reap(&mut self, wait: bool) -> Result<(), ExperimentError> {
        let mut next = self.disk.reap(wait);
        if wait && next.is_none() {
            return Err(ExperimentError::Wrong(
                "a batch is not shown, and nothing is under way".to_owned(),
            ));
        }
        while let Some(finished) = next {
            self.finish(finished)?;
            next = self.disk.reap(false);
        }
        Ok(())
    }

    fn finish(&mut self, finished: Finished) -> Result<(), ExperimentError> {
        if let Err(failure) = finished.result {
            return Err(ExperimentError::Wrong(format!("a plan failed: {failure:?}")));
        }
        self.housekeeping -= usize::from(finished.plan.tag.lane == Lane::Housekeeping);
        self.logs.complete(finished, now());
        Ok(())
    }
}

fn is_sync(step: &Step) -> bool {
    matches!(step, Step::Sync { .. } | Step::SyncDirectory { .. })
}

/// Removes what [`Shard::create`] has made; journals stay.
pub fn remove_logs(root: &Path, partitions: u32) -> Result<(), ExperimentError> {
    for number in 0..partitions {
        let folder = root.join(format!("bench-{number}"));
        std::fs::remove_dir_all(folder).doing("remove a partition")?;
    }
    Ok(())
}
