//! Runs the plans on the shard's disk, and completes them.
//!
//! A *plan* is an ordered list of file operations with one outcome. This folder also decides when
//! a file is closed, and so owns the rule that no reader loses its file (`pins`, `sealed_files`).

mod completion;
mod forced_stop;
mod log_files;
mod pending_writes;
mod pins;
mod record_pacing;
mod running_journal;
mod scheduling;
mod sealed_files;
mod storage;
mod turn;
pub mod write_behind;

use std::cell::{Cell, RefCell, RefMut};
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use tokio::sync::{Notify, oneshot};

use self::pending_writes::PendingWrites;
use self::pins::Spared;
use self::record_pacing::Records;
use self::scheduling::Scheduling;
use self::sealed_files::SealedFiles;
use self::storage::Aside;
use crate::disk::reopening::Reopening;
use crate::disk::scheduler::Scheduler;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Disk, FileId, Finished, Lane, Plan, PlanTag, Step};
use crate::ring::RingDisk;
use crate::shard::directory::Host;
use crate::shard::partitions::{PartitionCell, Partitions};
use crate::shard::runtime::Stats;
use crate::shard::runtime::stats::ShardStats;
use crate::shard::runtime::watchdog::WriteAges;
use crate::units::Offset;

pub(crate) use self::pins::{Pins, Unpinned};
pub(crate) use self::running_journal::CloseJournalError;
pub use self::storage::{EngineKind, Storage};
pub use self::write_behind::WriteBehind;
pub(crate) use self::write_behind::{follow_unwritten_limit, write_out_periodically};

/// The owner in the tag of a plan that belongs to no log.
const NO_LOG: u32 = u32::MAX;

/// The disk of one shard, and all that is in flight on it.
pub struct PlanRunner {
    kind: EngineKind,
    storage: RefCell<Reopening<Storage>>,
    /// Notified when a turn gets its first work.
    turn_begun: Notify,
    /// Notified when the plans of a turn are submitted.
    turn_ended: Notify,
    /// Notified when the write cache gets its first unwritten bytes.
    unwritten_begun: Notify,
    records: Records,
    scheduling: Scheduling,
    /// The plans whose outcome goes to a waiting task and not to their log.
    awaited_plans: RefCell<FxHashMap<PlanTag, oneshot::Sender<Finished>>>,
    /// The number of the next plan that belongs to no log.
    next_unowned: Cell<u64>,
    pending_writes: RefCell<PendingWrites>,
    sealed: RefCell<SealedFiles>,
    spared: RefCell<Spared>,
    write_behind: Option<WriteBehind>,
    /// Whether the journal was out of use when its state was last logged.
    is_journal_frozen: Cell<bool>,
    /// The time from which the journal's next record drops it from the page cache.
    next_eviction_us: Cell<u64>,
    stats: Rc<Stats>,
    partitions: Rc<Partitions>,
    host: Rc<Host>,
}

/// The settings of a [`PlanRunner`].
pub(crate) struct RunnerOptions {
    pub kind: EngineKind,
    pub sealed_files_max: usize,
    pub write_behind: Option<WriteBehind>,
    pub scheduler: Arc<Scheduler>,
}

impl PlanRunner {
    pub(crate) fn new(
        storage: Reopening<Storage>,
        options: RunnerOptions,
        partitions: Rc<Partitions>,
        host: Rc<Host>,
        stats: Rc<Stats>,
    ) -> PlanRunner {
        PlanRunner {
            kind: options.kind,
            storage: RefCell::new(storage),
            turn_begun: Notify::new(),
            turn_ended: Notify::new(),
            unwritten_begun: Notify::new(),
            records: Records::default(),
            scheduling: Scheduling::new(options.scheduler),
            awaited_plans: RefCell::default(),
            next_unowned: Cell::new(0),
            pending_writes: RefCell::default(),
            sealed: RefCell::new(SealedFiles::new(options.sealed_files_max)),
            spared: RefCell::default(),
            write_behind: options.write_behind,
            is_journal_frozen: Cell::new(false),
            next_eviction_us: Cell::new(0),
            stats,
            partitions,
            host,
        }
    }

    pub(crate) fn kind(&self) -> EngineKind {
        self.kind
    }

    /// Borrows the disk, for the descriptors and the names of its files.
    pub(crate) fn storage(&self) -> RefMut<'_, Reopening<Storage>> {
        self.storage.borrow_mut()
    }

    /// Borrows the list of open sealed segments.
    pub(crate) fn sealed_files(&self) -> RefMut<'_, SealedFiles> {
        self.sealed.borrow_mut()
    }

    /// Borrows the ring, if the disk has one. Call [`PlanRunner::reap`] after entering it.
    pub(crate) fn ring(&self) -> Option<RefMut<'_, RingDisk>> {
        RefMut::filter_map(self.storage.borrow_mut(), |storage| storage.below().ring()).ok()
    }

    /// Submits a plan whose outcome goes to its log.
    pub(crate) fn submit(&self, mut plan: Plan) {
        self.spared.borrow_mut().spare_pinned(&mut plan, &self.partitions);
        self.pending_writes.borrow_mut().begin(plan.tag);
        self.scheduling.note_submission(&plan);
        self.storage.borrow_mut().submit(plan);
    }

    /// Submits a plan whose outcome goes to the returned receiver and not to its log. The plan
    /// enters the kernel with the next [`PlanRunner::enter_and_reap`].
    pub(crate) fn start(&self, plan: Plan) -> oneshot::Receiver<Finished> {
        let (sender, receiver) = oneshot::channel();
        let previous_sender = self.awaited_plans.borrow_mut().insert(plan.tag, sender);
        assert!(previous_sender.is_none(), "two plans with one tag are under way");
        self.submit(plan);
        receiver
    }

    /// Starts a plan at once, and returns a future for its outcome. The log is not told of it.
    pub(crate) fn run(&self, plan: Plan) -> impl Future<Output = Finished> + use<> {
        let receiver = self.start(plan);
        self.enter_and_reap();
        async move { receiver.await.expect("the engine answers every plan") }
    }

    /// Runs synchronous code, such as a recovery, that uses the disk on behalf of `owner`. The
    /// shard blocks meanwhile. Other plans that finish during that time are handled afterwards.
    pub(crate) fn blocking<T>(&self, owner: u32, code: impl FnOnce(&mut dyn Disk) -> T) -> T {
        let mut other_plans = Vec::new();
        let outcome = {
            let mut storage = self.storage.borrow_mut();
            let mut disk = Aside::new(&mut *storage, &mut other_plans, owner);
            code(&mut disk)
        };
        for finished in other_plans {
            self.finish(finished);
        }
        outcome
    }

    /// Passes all submitted plans to the kernel, and completes those that have already finished.
    /// With plain files, that is every plan except those that another thread syncs.
    pub fn enter_and_reap(&self) {
        self.storage.borrow_mut().enter();
        self.reap();
    }

    /// Completes every plan that has finished.
    pub(crate) fn reap(&self) {
        loop {
            let wait = false;
            let finished = self.storage.borrow_mut().reap(wait);
            let Some(finished) = finished else { return };
            self.finish(finished);
        }
    }

    /// Completes the plans whose outcomes the ring has collected in passing, if there are any.
    pub(crate) fn reap_collected(&self) {
        if self.ring().is_some_and(|ring| ring.has_collected()) {
            self.reap();
        }
    }

    /// Tells the disk how soon the background syncs are needed.
    pub(crate) fn set_writeback_priority(&self, priority: WritebackPriority) {
        self.storage.borrow_mut().below().set_writeback_priority(priority);
    }

    /// With plain files, moves the syncs of appends to other threads from now on.
    pub(super) fn sync_in_pool(&self) {
        if let Storage::Plain(plain) = self.storage.borrow_mut().below() {
            plain.sync_appends_in_background();
        }
    }

    /// Makes a plan of one step that belongs to no log.
    pub(crate) fn unowned_plan(&self, step: Step) -> Plan {
        let number = self.next_unowned.replace(self.next_unowned.get() + 1);
        let tag = PlanTag { owner: NO_LOG, lane: Lane::Read, number };
        Plan { tag, steps: [step].into_iter().collect() }
    }

    /// Closes a file that no log has any more.
    pub(crate) fn close(&self, file: FileId) {
        self.submit(self.unowned_plan(Step::Close { file }));
    }

    /// Counts a sealed segment's `.log` as open, and closes other files that exceed the limit.
    pub(crate) fn note_open(&self, cell: &PartitionCell, segment: Offset) {
        let closings = self.sealed_files().note_open(cell, segment, &self.partitions);
        for plan in closings {
            self.submit(plan);
        }
    }

    /// A snapshot of the shard's counters and latency histograms.
    pub(crate) fn snapshot(&self) -> ShardStats {
        let ring = self.ring().map(|ring| ring.counters());
        let stats = &self.stats;
        let cache = self.partitions.logs().cache_stats().unwrap_or_default();
        stats.write_cache_bytes.set(cache.bytes.0);
        stats.unwritten_bytes.set(cache.unwritten.0);
        stats.unwritten_limit_bytes.set(cache.unwritten_max.0);
        stats.write_cache_full.set(cache.full);
        stats.space_waits.set(self.partitions.logs().space_waits());
        stats.timer_visits.set(self.partitions.logs().timer_visits());
        stats.direct_bytes.set(self.storage.borrow_mut().below().direct_bytes());
        stats.snapshot(ring, self.journal_stats())
    }

    /// The number of descriptors in the engine's cache of open files.
    pub fn cached_descriptors(&self) -> usize {
        self.storage.borrow_mut().below().cached_descriptors()
    }

    /// Ages the writes in flight by one beat of the watchdog, and reports their ages.
    pub fn beat(&self) -> WriteAges {
        self.pending_writes.borrow_mut().beat()
    }

    /// Makes the kernel forget the registered buffers that the logs have dropped.
    pub(crate) fn unregister_dropped(&self) {
        self.storage.borrow_mut().unregister_dropped();
    }
}
