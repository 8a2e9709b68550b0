//! Runs the plans on the shard's disk, and completes them.
//!
//! A *plan* is an ordered list of file operations with one outcome. This folder also decides when
//! a file is closed, and so owns the rule that no reader loses its file (`pins`, `sealed_files`).

pub(crate) mod blocking_read;
mod completion;
mod file_access;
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

use std::future::Future;

use tokio::sync::oneshot;

use self::storage::Aside;
use crate::disk::writeback::WritebackPriority;
use crate::disk::{Disk, Finished, Plan};
use crate::shard::core::Core;

pub(crate) use self::file_access::open_to_read;
pub use self::pending_writes::PendingWrites;
pub(crate) use self::pins::{FilePin, Pinned, Spared};
pub(crate) use self::record_pacing::Records;
pub(crate) use self::running_journal::CloseJournalError;
pub(crate) use self::scheduling::Scheduling;
pub use self::sealed_files::SealedFiles;
pub(crate) use self::splices::Splice;
pub use self::storage::{EngineKind, Storage};
pub use self::write_behind::WriteBehind;
pub(crate) use self::write_behind::{follow_unwritten_limit, write_out_periodically};

impl Core {
    /// Submits a plan whose outcome goes to its log.
    pub(crate) fn submit(&self, mut plan: Plan) {
        self.read_ahead.note_submission(&plan);
        self.spare_pinned(&mut plan);
        self.pending_writes.borrow_mut().begin(plan.tag);
        self.scheduling.note_submission(&plan);
        self.storage.borrow_mut().submit(plan);
    }

    /// Submits a plan whose outcome goes to the returned receiver and not to its log. The plan
    /// enters the kernel with the next [`Core::enter_and_reap`].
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
        self.storage.borrow_mut().below().ring().is_some_and(|ring| ring.has_outcomes())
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
    pub fn set_writeback_priority(&self, priority: WritebackPriority) {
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
}
