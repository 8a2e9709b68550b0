//! The *writes* of a log: the calls that begin in the order in which they were made.
//!
//! Appends go on beside a flush or a deletion, but all writes behind a cut wait for its end.

use std::rc::Rc;

use super::Error;
use super::append::{Append, Batches};
use super::ledger::Ticket;
use super::open_log::OpenLog;
use super::shard::Shard;
use crate::format::store::Cut;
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
            Write::Append(append) => append.ticket.finish(Err(error)),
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
            Err(error) => {
                self.queue.release(write.bytes());
                return write.fail(error);
            }
        };
        if let Some(held) = &mut *log.behind_cut.borrow_mut() {
            return held.push(write);
        }
        match write {
            Write::Append(append) => batches.add(self, log, append, now),
            Write::Change(change, ticket) => {
                batches.submit(self);
                if matches!(change, Change::Cut(_)) {
                    log.behind_cut.replace(Some(Vec::new()));
                }
                let earlier_batches = log.begun_batches.get();
                runtime::spawn(self.clone().change(log, change, ticket, earlier_batches));
            }
        }
    }

    async fn change(
        self: Rc<Self>,
        log: Rc<OpenLog>,
        change: Change,
        ticket: Ticket<()>,
        earlier_batches: u64,
    ) {
        let _alone = log.changing.lock().await;
        let number = ticket.receipt.number;
        let result = async {
            self.find(&log.handle)?;
            // A deletion of acknowledged records may be what the earlier appends wait for.
            if !matches!(change, Change::DeleteBefore(offset) if offset.0 <= log.handle.end()) {
                log.until_finished(earlier_batches).await;
            }
            match change {
                Change::Flush => log.sync().await.and(log.handle.ledger().take_unseen(number)),
                Change::DeleteBefore(offset) => log.delete_before(&self, offset).await,
                Change::Cut(cut) => log.cut(&self, cut).await,
            }
        };
        let result = result.await.map_err(|error| self.root_cause(&log, error));
        log.publish_offsets();
        self.queue.release(CHANGE_BYTES);

        let Change::Cut(_) = change else { return ticket.finish(result) };
        match result {
            Ok(()) => ticket.finish(Ok(())),
            // The appends behind the cut would get other offsets than their caller expects.
            Err(error) => ticket.refuse(error),
        }
        let mut batches = Batches::default();
        for write in log.behind_cut.take().unwrap_or_default() {
            self.begin(write, &mut batches, now());
        }
        batches.submit(&self);
    }
}
