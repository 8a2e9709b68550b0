//! Assembles a shard from its parts, and runs its turns.
//!
//! Everything here runs on one thread, and no mutable borrow is held across an `.await`. Each part
//! gets the parts below it when it is made, and can reach no other.

use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Arc;

use tokio::io::unix::AsyncFd;

use crate::disk::plain::PlainDisk;
use crate::disk::reopening::Reopening;
use crate::disk::scheduler::Scheduler;
use crate::logger;
use crate::ring::{Outgoing, RingDisk, RingOptions, Writes, limits};
use crate::shard::directory::{EngineError, Host};
use crate::shard::options::EngineOptions;
use crate::shard::partitions::Partitions;
use crate::shard::plans::{EngineKind, PlanRunner, Storage, write_out_periodically};
use crate::shard::reading::Reading;
use crate::shard::runtime::sockets::batch::send_batch;
use crate::shard::runtime::{self, Alarm, Stats, supervision};
use crate::shard::upkeep::{Upkeep, run_queued, tick_periodically};

/// The parts of one shard, which its `Engine` and all its `Partition`s share.
pub struct Core {
    /// The options that the engine was started with.
    pub options: EngineOptions,
    /// The shard's counters and histograms.
    pub stats: Rc<Stats>,
    /// Retention, compaction, syncs and limits.
    pub upkeep: Rc<Upkeep>,
    pub(crate) reading: Rc<Reading>,
    /// The disk and its plans.
    pub runner: Rc<PlanRunner>,
    /// The partitions and their logs.
    pub partitions: Rc<Partitions>,
    /// The shard's share of the data directory.
    pub host: Rc<Host>,
}

impl Core {
    /// Makes the parts, and starts their tasks on this thread's runtime.
    pub(super) fn start(
        options: EngineOptions,
        scheduler: Arc<Scheduler>,
    ) -> Result<Rc<Core>, EngineError> {
        let mut storage = open_storage(&options)?;
        let completions = storage.below().completions().map_err(EngineError::Runtime)?;
        let core = Rc::new(Core::assemble(options, storage, scheduler));
        if let Some(journal) = core.options.journal.clone() {
            core.runner.use_journal(journal)?;
        }

        supervision::spawn(flusher(core.clone()));
        let completions = runtime::watch_readable(completions).map_err(EngineError::Runtime)?;
        supervision::spawn(reaper(core.runner.clone(), completions));
        supervision::spawn(write_out_periodically(core.runner.clone()));
        supervision::spawn(tick_periodically(core.upkeep.clone()));
        supervision::spawn(run_queued(core.upkeep.clone()));
        Ok(core)
    }

    fn assemble(
        options: EngineOptions,
        storage: Reopening<Storage>,
        scheduler: Arc<Scheduler>,
    ) -> Core {
        let stats = Rc::new(Stats::default());
        let host = Rc::new(Host::new());
        let partitions = Rc::new(Partitions::new(host.clone(), stats.clone()));
        let runner = Rc::new(PlanRunner::new(
            storage,
            options.for_runner(scheduler),
            partitions.clone(),
            host.clone(),
            stats.clone(),
        ));
        let reading = Rc::new(Reading::new(
            options.for_reading(),
            runner.clone(),
            partitions.clone(),
            host.clone(),
            stats.clone(),
        ));
        let upkeep = Rc::new(Upkeep::new(
            options.for_upkeep(),
            reading.clone(),
            runner.clone(),
            partitions.clone(),
            host.clone(),
            stats.clone(),
        ));
        Core { options, stats, upkeep, reading, runner, partitions, host }
    }

    /// Whether a clean stop has begun.
    pub fn is_stopped(&self) -> bool {
        self.partitions.is_stopped()
    }

    /// Gives each socket as many of its bytes as it has room for.
    pub fn send_without_waiting(&self, sends: &mut [Outgoing<'_>]) {
        let has_used_ring = send_batch(self.runner.ring().as_deref_mut(), sends, &self.stats);
        if has_used_ring {
            // No event would come for the completions that the batch has collected.
            self.runner.reap();
        }
    }
}

/// Ends every turn that has work: asks the logs for their plans and submits them in one system
/// call.
async fn flusher(core: Rc<Core>) {
    let Core { runner, upkeep, .. } = &*core;
    let mut plans = Vec::new();
    // A shard that lacks the descriptor for a timer seals each record at once.
    let alarm = Alarm::new().ok();
    loop {
        runner.until_end_is_due(alarm.as_ref()).await;
        upkeep.cleaner().turn_ends();
        let submitted_at = runner.end_turn(&mut plans);
        for plan in plans.drain(..) {
            upkeep.schedule(plan);
        }
        runner.notify_turn_ended();
        runner.enter_and_reap();
        upkeep.spread_timers(submitted_at);
    }
}

/// Takes the completions whenever the disk's descriptor signals that there are some.
async fn reaper(runner: Rc<PlanRunner>, descriptor: AsyncFd<OwnedFd>) {
    loop {
        match descriptor.readable().await {
            // Readiness is cleared before draining, so that a later completion signals again.
            Ok(mut ready) => ready.clear_ready(),
            Err(error) => {
                // tokio fails here only while its runtime shuts down, which ends all other tasks.
                logger::error!(%error, "the storage ring can't be waited for");
                return;
            }
        }
        runner.enter_and_reap();
    }
}

/// Sets up the disk that the options ask for.
fn open_storage(options: &EngineOptions) -> Result<Reopening<Storage>, EngineError> {
    let descriptors_max = options.files_max.min(limits::descriptors_for_files());
    match options.kind {
        EngineKind::Ring => {
            let faults = options.faults.clone();
            let mut ring = RingDisk::new(RingOptions { faults, ..options.ring.clone() })?;
            let writes = options.ring.writes.unwrap_or_else(|| Writes::best_in(&options.directory));
            if writes == Writes::Inline {
                ring.write_inline(descriptors_max);
            }

            // Before Linux 6.9, each file in the ring's table also needs an ordinary descriptor.
            let files_max = if ring.is_all_in_chains() {
                ring.files_max()
            } else {
                ring.files_max().min(descriptors_max)
            };
            Ok(Reopening::new(Storage::Ring(Box::new(ring)), files_max))
        }
        EngineKind::PlainFile => {
            let mut plain = PlainDisk::new(descriptors_max, options.faults.clone());
            if let Some(write_behind) = options.write_behind
                && write_behind.is_direct_on_plain_files
            {
                plain.write_directly();
            }
            Ok(Reopening::new(Storage::Plain(Box::new(plain)), descriptors_max))
        }
    }
}
