//! Assembles a shard from its parts, and runs its turns.

use std::cell::{Cell, RefCell};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use rustc_hash::{FxHashMap, FxHashSet};
use rustix::net::SendFlags;
use tokio::io::unix::AsyncFd;
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::disk::plain::PlainDisk;
use crate::disk::reopening::Reopening;
use crate::disk::workers::Workers;
use crate::disk::{Finished, Lane, PlanTag, Step};
use crate::logger;
use crate::ring::{Outgoing, RingDisk, RingOptions, Writes, limits};
use crate::shard::directory::{EngineError, Hooks, Hosting};
use crate::shard::options::EngineOptions;
use crate::shard::partitions::{PartitionCell, SharedLogs};
use crate::shard::plans::{
    EngineKind, PendingWrites, Records, Scheduling, SealedFiles, Spared, Splice, Storage,
};
use crate::shard::reading::{Allowance, IndexCache, Loans, ReadAhead};
use crate::shard::runtime::alarm::Alarm;
use crate::shard::runtime::clock::now;
use crate::shard::runtime::stats::Stats;
use crate::shard::upkeep::{
    BackgroundTasks, Cleaner, Maintenance, ProducerUsage, Rest, StateUsage, Truncations,
};

/// The state of one shard, which its [`Engine`] and all its [`Partition`]s share.
pub struct Core {
    /// The options that the engine was started with.
    pub options: EngineOptions,
    /// The disk that runs the plans.
    pub(super) storage: RefCell<Reopening<Storage>>,
    /// The partitions, by the numbers of their logs. A number is never used twice.
    pub(super) partitions: RefCell<FxHashMap<u32, Rc<PartitionCell>>>,
    /// The numbers of the logs, by their directories.
    pub(crate) by_directory: RefCell<FxHashMap<Arc<Path>, u32>>,
    /// The numbers of the damaged replicas, which wait to be truncated and fetched again. With this
    /// set, no timer has to search all logs for them.
    pub(super) damaged: RefCell<FxHashSet<u32>>,
    /// The number that the next log or journal gets.
    pub(crate) next_owner: Cell<u32>,
    /// The logs. They are changed through [`Core::in_turn`], and each cell reads its own log here.
    pub(crate) logs: Rc<SharedLogs>,
    /// Wakes the `flusher` task when a turn gets its first work.
    pub(crate) turn_begun: Notify,
    pub(super) records: Records,
    /// The state of the background syncs and the durable points.
    pub(super) maintenance: Maintenance,
    /// The state of the timers' rest.
    pub(super) rest: Rest,
    /// Notified when the write cache gets its first unwritten bytes.
    pub(crate) unwritten_begun: Notify,
    /// The plans whose outcome goes to a waiting task and not to their log.
    pub(crate) awaited_plans: RefCell<FxHashMap<PlanTag, oneshot::Sender<Finished>>>,
    /// The splices in flight, by token.
    pub(crate) splices: RefCell<FxHashMap<u64, Splice>>,
    /// The token that the next read or splice gets.
    pub(crate) next_token: Cell<u64>,
    /// The writes in flight, whose ages show a stalled disk.
    pub pending_writes: RefCell<PendingWrites>,
    /// The shard's counters and histograms.
    pub stats: Stats,
    /// The sealed segments whose files are open.
    pub(crate) sealed: RefCell<SealedFiles>,
    /// The pages that readers have read from the indexes of sealed segments.
    pub(super) index_cache: RefCell<IndexCache>,
    /// The descriptors that are lent to other shards.
    pub(crate) loans: RefCell<Loans>,
    /// For each plan in flight, the files that it was to close but that a response still needs.
    pub(super) spared: RefCell<Spared>,
    /// Whether [`Engine::close`] has been called.
    pub(crate) stopped: Cell<bool>,
    /// Whether the journal was out of use when its state was last logged.
    pub(crate) is_journal_frozen: Cell<bool>,
    /// The state of retention and the other periodic tasks.
    pub background: BackgroundTasks,
    /// The state of compaction.
    pub cleaner: Cleaner,
    /// The state that all truncations share.
    pub(super) truncations: Truncations,
    /// The threads that confirm transaction indexes, that is, compare them with their segments.
    pub(super) confirmers: Workers,
    /// The threads that open partitions and do the broker's other blocking work.
    pub workers: Workers,
    /// The shard's use of its limits on producer state.
    pub(crate) state_usage: StateUsage,
    pub(super) producer_usage: ProducerUsage,
    /// The thread that writes loss reports. There is only one, so that a second attempt at a report
    /// runs after the first.
    pub(crate) reporter: Workers,
    /// The threads that check batches and search indexes for readers.
    pub(super) checkers: Workers,
    /// A check takes a permit before its descriptor, so that waiting checks hold none.
    pub(super) check_permits: Semaphore,
    /// The remaining budget for checking batches a second time.
    pub(super) recheck_allowance: RefCell<Allowance>,
    /// The state of read-ahead for consumers that lag.
    pub(super) read_ahead: ReadAhead,
    /// The shard's side of the directory's scheduler.
    pub(super) scheduling: Scheduling,
    /// The decisions that the host has taken over.
    pub(super) hooks: RefCell<Hooks>,
    /// The locked directory, until [`Engine::close`]. It is dropped after the disk.
    pub(super) hosting: RefCell<Hosting>,
}

impl Core {
    /// Gives each socket as many of its bytes as it has room for. A failure leaves them unsent, and
    /// the next send meets it again.
    pub fn send_without_waiting(&self, sends: &mut [Outgoing<'_>]) {
        let mut storage = self.storage.borrow_mut();
        // A lone send costs less as a system call.
        if 1 < sends.len()
            && let Some(ring) = storage.below().ring()
        {
            self.stats.ring_sends.add(ring.send_all(sends));
            drop(storage);
            // No event would come for the completions that the batch has collected.
            return self.reap();
        }
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        for send in sends.iter_mut().filter(|send| !send.unsent.is_empty()) {
            let taken = rustix::net::send(send.socket, send.unsent, flags).unwrap_or(0);
            send.unsent = &send.unsent[taken..];
        }
    }
}

/// Ends every turn that has work: asks the logs for their plans and submits them in one system
/// call.
pub async fn flusher(core: Rc<Core>) {
    let mut plans = Vec::new();
    // A shard that lacks the descriptor for a timer seals each record at once.
    let alarm = Alarm::new().ok();
    loop {
        core.turn_begun.notified().await;
        core.take_in_appends().await;
        if let Some(alarm) = &alarm {
            core.delay_record(alarm).await;
        }
        core.choose_plan_bytes();

        let is_dirty = core.logs.borrow().is_dirty();
        core.stats.turns.add(u64::from(is_dirty));
        core.cleaner.turn_ends();
        core.in_turn(|logs| logs.end(now(), &mut plans));
        if core.logs.borrow().wants_end() {
            core.turn_begun.notify_one();
        }
        let submitted_at = Instant::now();

        // A log whose batches go only to the journal record has no plan of its own, but the
        // statistics count one for it.
        core.stats.plans.add(core.logs.borrow().cached());
        core.note_turn(&plans, submitted_at);

        for plan in plans.drain(..) {
            if plan.tag.lane == Lane::Append
                && let Some(partition) = core.cell(plan.tag.owner)
            {
                let has_sync = plan.steps.iter().any(|step| matches!(step, Step::Sync { .. }));
                partition.note_submission(submitted_at, has_sync, &core.stats);
            }
            core.schedule(plan);
        }
        core.scheduling.turn_ended.notify_waiters();
        core.enter_and_reap();
        core.spread_timers(submitted_at);
    }
}

/// Takes the completions whenever the disk's descriptor signals that there are some.
pub async fn reaper(core: Rc<Core>, descriptor: AsyncFd<OwnedFd>) {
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
        core.enter_and_reap();
    }
}

/// Sets up the disk that the options ask for.
pub(crate) fn open_storage(options: &EngineOptions) -> Result<Reopening<Storage>, EngineError> {
    let descriptors_max = options.files_max.min(limits::read().descriptors_for_files());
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
