//! Runs the plans on the shard's disk, and completes them.
//!
//! A *plan* is an ordered list of file operations with one outcome. This folder also decides when
//! a file is closed, and so owns the rule that no reader loses its file (`pins`, `sealed_files`).

pub(crate) mod blocking_read;
mod completion;
mod file_access;
mod forced_stop;
mod log_files;
mod pending_writes;
mod pins;
mod record_pacing;
mod running_journal;
mod scheduling;
mod sealed_files;
mod splices;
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
use self::splices::Splice;
use self::storage::Aside;
use crate::disk::reopening::Reopening;
use crate::disk::scheduler::Scheduler;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Disk, FileId, Finished, Plan, PlanTag};
use crate::ring::RingDisk;
use crate::shard::directory::Host;
use crate::shard::partitions::Partitions;
use crate::shard::runtime::Stats;
use crate::shard::runtime::stats::ShardStats;
use crate::shard::runtime::watchdog::WriteAges;
use crate::sys::residency::Residency;

pub(crate) use self::file_access::open_to_read;
pub(crate) use self::pins::{FilePin, Pins};
pub(crate) use self::running_journal::CloseJournalError;
pub use self::storage::{EngineKind, Storage};
pub use self::write_behind::WriteBehind;
pub(crate) use self::write_behind::{follow_unwritten_limit, write_out_periodically};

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
    /// The splices in flight, by token.
    splices: RefCell<FxHashMap<u64, Splice>>,
    /// The token that the next read or splice gets.
    next_token: Cell<u64>,
    pending_writes: RefCell<PendingWrites>,
    sealed: RefCell<SealedFiles>,
    spared: RefCell<Spared>,
    /// The mappings of the files whose pages were tested since the last tick.
    mappings: RefCell<FxHashMap<FileId, Residency>>,
    write_behind: Option<WriteBehind>,
    /// Whether the journal was out of use when its state was last logged.
    is_journal_frozen: Cell<bool>,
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
            splices: RefCell::default(),
            next_token: Cell::new(0),
            pending_writes: RefCell::default(),
            sealed: RefCell::new(SealedFiles::new(options.sealed_files_max)),
            spared: RefCell::default(),
            mappings: RefCell::default(),
            write_behind: options.write_behind,
            is_journal_frozen: Cell::new(false),
            stats,
            partitions,
            host,
        }
    }

    pub(crate) fn kind(&self) -> EngineKind {
        self.kind
    }

    /// Borrows the ring, if the disk has one. Call [`PlanRunner::reap`] after entering it.
    pub(crate) fn ring(&self) -> Option<RefMut<'_, RingDisk>> {
        RefMut::filter_map(self.storage.borrow_mut(), |storage| storage.below().ring()).ok()
    }

    /// Submits a plan whose outcome goes to its log.
    pub(crate) fn submit(&self, mut plan: Plan) {
        self.drop_closed_mappings(&plan);
        self.spare_pinned(&mut plan);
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

    /// Completes every plan and splice that has finished.
    ///
    /// While the ring looks for a finished splice it may collect finished plans, and the other way
    /// round. The ring's descriptor signals each completion only once, so the loop runs until no
    /// outcome of either kind is left.
    pub(crate) fn reap(&self) {
        loop {
            let has_reaped = self.reap_plan() || self.reap_splice();
            if !has_reaped && !self.has_outcomes() {
                return;
            }
        }
    }

    fn has_outcomes(&self) -> bool {
        self.ring().is_some_and(|ring| ring.has_outcomes())
    }

    /// Completes one finished plan. Returns whether there was one.
    fn reap_plan(&self) -> bool {
        let wait = false;
        let finished = self.storage.borrow_mut().reap(wait);
        let Some(finished) = finished else { return false };
        self.finish(finished);
        true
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

    /// Returns a new token, which identifies one read or splice.
    pub(crate) fn read_number(&self) -> u64 {
        let token = self.next_token.get();
        self.next_token.set(token + 1);
        token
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
        let mut snapshot = stats.snapshot(ring, self.journal_stats());
        if let Some(ring) = self.ring() {
            snapshot.inline_splices = ring.inline_splices();
        }
        snapshot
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
