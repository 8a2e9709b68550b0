//! The *writes* of a log: the calls that begin in the order in which they were made.
//!
//! Appends go on beside a flush or a deletion. But all writes are *deferred* during a cut, and
//! after an append that waits for a compaction.

use std::pin::pin;
use std::rc::Rc;

use super::Error;
use super::append::{Append, Batches};
use super::ledger::Ticket;
use super::open_log::OpenLog;
use super::shard::Shard;
use crate::format::store_files::Cut;
use crate::shard::{now, runtime};
use crate::units::{Offset, Timestamp};

/// The room that a change takes in the shard's queue. Any room makes a close wait for the change.
const CHANGE_BYTES: usize = 1;

pub(super) enum Write {
    Append(Append),
    Change(Change, Ticket<()>),
}

/// A write other than an append. A log has one of them running at a time.
#[derive(Clone, Copy)]
pub(super) enum Change {
    Flush,
    DeleteBefore(Offset),
    Cut(Cut),
}

impl Write {
    pub fn bytes(&self) -> usize {
        match self {
            Write::Append(append) => append.bytes_max,
            Write::Change(..) => CHANGE_BYTES,
        }
    }

    pub fn fail(self, error: Error) {
        match self {
            Write::Append(append) => append.ticket.refuse(error),
            // The appends behind the cut would get other offsets than their caller expects.
            Write::Change(Change::Cut(_), ticket) => ticket.refuse(error),
            Write::Change(_, ticket) => ticket.finish(Err(error)),
        }
    }
}

impl Shard {
    /// Begins a write that the queue has admitted.
    pub fn begin(self: &Rc<Self>, write: Write, batches: &mut Batches, now: Timestamp) {
        let handle = match &write {
            Write::Append(append) => &append.ticket.receipt.log,
            Write::Change(_, ticket) => &ticket.receipt.log,
        };
        let log = match self.find(handle).and_then(OpenLog::if_usable) {
            Ok(log) => log,
            Err(error) => return self.fail(write, error),
        };
        if let Some(deferred) = &mut *log.deferred_writes.borrow_mut() {
            return deferred.push(write);
        }
        match write {
            Write::Append(append) => batches.add(self, log, append, now),
            Write::Change(change, ticket) => {
                batches.submit(self);
                if matches!(change, Change::Cut(_)) {
                    log.deferred_writes.replace(Some(Vec::new()));
                }
                let earlier_batches = log.begun_batches.get();
                runtime::spawn(self.clone().change(log, change, ticket, earlier_batches));
            }
        }
    }

    /// Defers an append and all later writes until the log is compacted.
    pub fn defer_for_compaction(self: &Rc<Self>, log: Rc<OpenLog>, append: Write) {
        log.deferred_writes.replace(Some(Vec::new()));
        let shard = self.clone();
        runtime::spawn(async move {
            let _alone = log.changing.lock().await;
            log.until_finished(log.begun_batches.get()).await;
            match log.compact_for_room().await {
                Ok(()) => shard.release_deferred(&log, Some(append)),
                Err(error) => {
                    shard.fail(append, shard.root_cause(&log, error));
                    shard.release_deferred(&log, None);
                }
            }
        });
    }

    /// Fails a write that the queue has admitted.
    pub fn fail(&self, write: Write, error: Error) {
        self.queue.release(write.bytes());
        write.fail(error);
    }

    fn release_deferred(self: &Rc<Self>, log: &OpenLog, first: Option<Write>) {
        let mut batches = Batches::default();
        for write in first.into_iter().chain(log.deferred_writes.take().unwrap_or_default()) {
            self.begin(write, &mut batches, now());
        }
        batches.submit(self);
    }

    async fn change(
        self: Rc<Self>,
        log: Rc<OpenLog>,
        change: Change,
        ticket: Ticket<()>,
        earlier_batches: u64,
    ) {
        let _alone = log.changing.lock().await;
        let mut work = pin!(async {
            self.find(&log.handle)?;
            // A deletion of acknowledged records may be what the earlier appends wait for.
            if !matches!(change, Change::DeleteBefore(offset) if offset.0 <= log.handle.end()) {
                log.until_finished(earlier_batches).await;
            }
            match change {
                Change::Flush => log.sync().await,
                Change::DeleteBefore(offset) => log.delete_before(&self, offset).await,
                Change::Cut(cut) => log.cut(&self, cut).await,
            }
        });
        // A cut that has stalled is durable already, and nobody has to wait for its room.
        let (result, has_stalled) = tokio::select! {
            biased;
            result = &mut work => (result, false),
            () = log.until_cut_stalls() => (Ok(()), true),
        };
        log.publish_offsets();
        self.queue.release(CHANGE_BYTES);
        match result {
            Ok(()) => ticket.finish(Ok(())),
            Err(error) => Write::Change(change, ticket).fail(self.root_cause(&log, error)),
        }
        if let Change::Cut(_) = change {
            self.release_deferred(&log, None);
        }

        if has_stalled {
            // A failure takes the log offline, which its later calls report.
            let _ = work.await;
        }
    }
}
