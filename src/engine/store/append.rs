//! Appends on a shard. Appends that arrive together for the same log share one record batch.

use std::rc::Rc;
use std::sync::Arc;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::ledger::Ticket;
use super::open_log::OpenLog;
use super::sequence::Sequence;
use super::shard::Shard;
use super::write::Write;
use super::{Error, Log, LogOptions, Pending, Record};
use crate::format::batch::{Codec, HEADER_BYTES};
use crate::format::record::BatchBuilder;
use crate::log::AppendError;
use crate::shard::runtime;
use crate::units::{Offset, Timestamp, TopicId, u64_of};

/// The size limit of a batch that several appends share. It is small because a read fetches whole
/// batches, and because damage makes a whole batch unreadable.
const SHARED_BYTES_MAX: u64 = 64 << 10;
/// In a bounded log it is also at most this part of the bound, since only whole batches make room.
const SHARED_PARTS_MIN: u64 = 64;
/// An upper bound on the memory that a waiting append takes beside its records.
const WAITING_BYTES: usize = 2 * size_of::<Append>() + 128;

/// The records of one call, which are stored together or not at all.
pub(super) struct Append {
    records: SmallVec<Record, 1>,
    /// An upper bound on the size of the records in a batch.
    pub bytes_max: usize,
    pub ticket: Ticket<u64>,
}

impl Append {
    pub fn new(
        log: &Log,
        records: SmallVec<Record, 1>,
        offset: Option<Offset>,
        sequence: Option<Arc<Sequence>>,
    ) -> (Append, Pending<u64>) {
        // Even an empty append takes room in the queue.
        let bytes_max = records.iter().map(Record::bytes_max).sum::<usize>().max(1);
        let memory_bytes = bytes_max + size_of_val(&records[..]) + WAITING_BYTES;
        let (ticket, pending) = Ticket::new(log, memory_bytes, offset, sequence);
        (Append { records, bytes_max, ticket }, pending)
    }

    /// Checks in advance every rule for which the log would refuse a batch, so that one invalid
    /// append does not fail the others in its batch.
    fn check(&self, options: &LogOptions) -> Result<(), Error> {
        let invalid = |reason: &str| Err(Error::InvalidRecord(reason.to_owned()));
        if self.records.is_empty() {
            return invalid("a batch needs at least one record");
        }
        if options.is_compacted && !self.records.iter().all(Record::has_key) {
            return invalid("it has no key, which a compacted log needs");
        }
        if !self.records.iter().all(Record::has_valid_time) {
            return invalid("its time is before 1970, or more than 2^63 ms after it");
        }
        // The log checks the exact size. This lower bound avoids building a batch that cannot fit.
        let content_bytes: usize = self.records.iter().map(Record::content_bytes).sum();
        let bytes = u64_of(content_bytes + self.records.len());
        let limit = options.batch_limit();
        if bytes > limit {
            return Err(Error::TooLarge { bytes, limit });
        }
        Ok(())
    }
}

/// The batches that are being filled, one for each log.
#[derive(Default)]
pub(super) struct Batches {
    by_log: FxHashMap<TopicId, Batch>,
}

impl Batches {
    /// Adds an append to the batch of its log, or fails the append if it is invalid. At the bound
    /// of a compacted log, the append waits for a compaction.
    pub fn add(&mut self, shard: &Rc<Shard>, log: Rc<OpenLog>, append: Append, now: Timestamp) {
        let batch = self.by_log.entry(log.handle.id()).or_insert_with(|| Batch::new(log.clone()));
        // A conflict is certain only once the log has taken the records before it.
        if !batch.has_room(&append) || batch.check_offset(&append).is_err() {
            let full_batch = std::mem::replace(batch, Batch::new(log.clone()));
            full_batch.submit(shard);
        }
        if let Err(error) = batch.check_ledger(&append) {
            return shard.fail(Write::Append(append), error);
        }
        if let Err(error) = append.ticket.receipt.check_sequence().and(batch.check_offset(&append))
        {
            std::mem::replace(batch, Batch::new(log.clone())).submit(shard);
            return fail_after_batches(shard.clone(), log, append, error);
        }
        match batch.admit(&append) {
            Ok(()) => batch.add(append, now),
            Err(Error::Full { .. }) if log.may_compact_for_room() => {
                self.submit(shard);
                shard.defer_for_compaction(log, Write::Append(append));
            }
            Err(error) => shard.fail(Write::Append(append), error),
        }
    }

    /// Hands all batches to their logs.
    pub fn submit(&mut self, shard: &Rc<Shard>) {
        for (_, batch) in self.by_log.drain() {
            batch.submit(shard);
        }
    }
}

/// Fails an append of a sequence, without barring those of other handles. The error waits for the
/// log's unfinished batches, so that its caller can read the records that it has missed.
fn fail_after_batches(shard: Rc<Shard>, log: Rc<OpenLog>, append: Append, error: Error) {
    append.ticket.receipt.note_failure(&error);

    // A flush waits for this result as for that of a batch.
    log.note_begun();
    let until_stored = log.partition.wait_for_high_watermark(log.partition.cursors().next);
    runtime::spawn(async move {
        let error = match (error, until_stored.await) {
            // Some of the records before the next offset were not stored.
            (Error::Conflict { .. }, Err(cause)) => Error::from_append(cause),
            (error, _) => error,
        };
        log.publish_offsets();
        shard.queue.release(append.bytes_max);
        append.ticket.finish(Err(shard.root_cause(&log, error)));
        log.note_finished();
    });
}

struct Batch {
    log: Rc<OpenLog>,
    builder: BatchBuilder,
    callers: SmallVec<Caller, 2>,
    /// The room that the batch's appends take in the shard's queue.
    admitted_bytes: usize,
}

/// The caller of one append in a batch.
struct Caller {
    ticket: Ticket<u64>,
    /// The number of records in the batch before the first record of this append.
    offset_delta: u32,
}

impl Batch {
    fn new(log: Rc<OpenLog>) -> Batch {
        let builder = BatchBuilder::new(Codec::None);
        Batch { log, builder, callers: SmallVec::new(), admitted_bytes: 0 }
    }

    fn has_room(&self, append: &Append) -> bool {
        let options = self.log.options.borrow();
        // Compression can make a batch longer, and must not take a shared one beyond the limit.
        let limit = SHARED_BYTES_MAX
            .min(options.batch_limit() / 2)
            .min(options.bytes_max.unwrap_or(u64::MAX) / SHARED_PARTS_MIN);
        let fits = u64_of(self.builder.size() + append.bytes_max) <= limit;
        self.callers.is_empty() || (fits && !options.is_truncatable)
    }

    /// Fails if the log forbids holes, and an earlier failure has barred the append.
    fn check_ledger(&self, append: &Append) -> Result<(), Error> {
        if !self.log.options.borrow().forbids_holes() {
            return Ok(());
        }
        self.log.handle.ledger().check(append.ticket.receipt.number)
    }

    /// Fails if the append would not get the offset that it names.
    fn check_offset(&self, append: &Append) -> Result<(), Error> {
        let Some(Offset(offset)) = append.ticket.receipt.offset else { return Ok(()) };
        let staged_records = u64::from(self.builder.count().unsigned_abs());
        let next = self.log.partition.cursors().next.0 + staged_records;
        if offset == next { Ok(()) } else { Err(Error::Conflict { offset, next }) }
    }

    /// Checks that the append is valid, and stays within the log's bound.
    fn admit(&self, append: &Append) -> Result<(), Error> {
        let options = self.log.options.borrow();
        append.check(&options)?;

        let Some(limit) = options.bytes_max else { return Ok(()) };
        let size = self.log.size.with_unfinished() + u64_of(self.builder.size() - HEADER_BYTES);
        if 0 < size && limit < size + u64_of(HEADER_BYTES + append.bytes_max) {
            return Err(Error::Full { size, limit });
        }
        Ok(())
    }

    fn add(&mut self, append: Append, now: Timestamp) {
        let offset_delta = self.builder.count().unsigned_abs();
        self.callers.push(Caller { ticket: append.ticket, offset_delta });
        self.admitted_bytes += append.bytes_max;
        self.builder.reserve(append.bytes_max);
        for record in &append.records {
            record.add_to(&mut self.builder, now);
        }
    }

    /// Appends the batch to its log. A new task waits until the batch is stored, and then sends
    /// each caller its result.
    fn submit(self, shard: &Rc<Shard>) {
        let Batch { log, builder, callers, admitted_bytes } = self;
        if callers.is_empty() {
            return;
        }
        let shard = shard.clone();
        let finished_log = log.clone();
        let finish = move |result: Result<Offset, AppendError>| {
            let result =
                result.map_err(|error| shard.root_cause(&finished_log, Error::from_append(error)));
            finished_log.publish_offsets();
            shard.queue.release(admitted_bytes);
            shard.note_answer();
            // The new task runs after those of the other batches that are stored by now.
            if (1 < callers.len() || shard.queue.is_writing())
                && let Some(deferral) = shard.queue.waiters.defer()
            {
                runtime::spawn(async move { drop(deferral) });
            }
            for Caller { ticket, offset_delta } in callers {
                match &result {
                    Ok(base_offset) => ticket.finish(Ok(base_offset.0 + u64::from(offset_delta))),
                    Err(error) => ticket.refuse(error.clone()),
                }
            }
        };

        let appended = match log.append(builder.build()) {
            Ok(appended) => appended,
            Err(error) => return finish(Err(error)),
        };
        let until_stored = log.partition.wait_for_high_watermark(appended.due);
        runtime::spawn(async move {
            finish(until_stored.await.map(|()| appended.base_offset));
            log.note_finished();
        });
    }
}
