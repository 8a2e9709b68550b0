//! Appends on a shard. Appends that arrive together for the same log share one record batch.

use std::rc::Rc;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::pending::Reply;
use super::shard::{OpenLog, Shard};
use super::{Error, Log, LogOptions, Record};
use crate::format::batch::Codec;
use crate::format::record::BatchBuilder;
use crate::shard::runtime;
use crate::units::{Timestamp, TopicId, u64_of};

/// The size limit of a batch that several appends share. It is small because a read fetches whole
/// batches, and because damage makes a whole batch unreadable.
const SHARED_BYTES_MAX: u64 = 64 << 10;

/// The records of one call, which are stored together or not at all.
pub(super) struct Append {
    log: Log,
    records: SmallVec<[Record; 1]>,
    /// An upper bound on the size of the records in a batch.
    pub bytes_max: usize,
    pub reply: Reply<u64>,
}

impl Append {
    pub fn new(log: Log, records: SmallVec<[Record; 1]>, reply: Reply<u64>) -> Append {
        // Even an empty append takes room in the queue.
        let bytes_max = records.iter().map(Record::bytes_max).sum::<usize>().max(1);
        Append { log, records, bytes_max, reply }
    }

    /// Returns the open log that this append goes to, if the append is valid for that log.
    fn find_log_and_check(&self, shard: &Shard) -> Result<Rc<OpenLog>, Error> {
        let log = shard.find(&self.log)?;
        self.check(&log.options.borrow())?;
        Ok(log)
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
    /// Adds an append to the batch of its log, or fails the append if it is invalid.
    pub fn add(&mut self, shard: &Rc<Shard>, append: Append, now: Timestamp) {
        let log = match append.find_log_and_check(shard) {
            Ok(log) => log,
            Err(error) => {
                shard.queue.release(append.bytes_max);
                append.reply.send(Err(error));
                return;
            }
        };

        let batch = self.by_log.entry(append.log.id()).or_insert_with(|| Batch::new(log.clone()));
        if !batch.has_room(&append) {
            let full_batch = std::mem::replace(batch, Batch::new(log));
            full_batch.submit(shard);
        }
        batch.add(append, now);
    }

    /// Hands all batches to their logs.
    pub fn submit(&mut self, shard: &Rc<Shard>) {
        for (_, batch) in self.by_log.drain() {
            batch.submit(shard);
        }
    }
}

struct Batch {
    log: Rc<OpenLog>,
    builder: BatchBuilder,
    callers: SmallVec<[Caller; 2]>,
    /// The room that the batch's appends take in the shard's queue.
    admitted_bytes: usize,
}

/// The caller of one append in a batch.
struct Caller {
    reply: Reply<u64>,
    /// The number of records in the batch before the first record of this append.
    offset_delta: u32,
}

impl Batch {
    fn new(log: Rc<OpenLog>) -> Batch {
        let builder = BatchBuilder::new(Codec::None);
        Batch { log, builder, callers: SmallVec::new(), admitted_bytes: 0 }
    }

    fn has_room(&self, append: &Append) -> bool {
        // Compression can make a batch longer, and must not take a shared one beyond the limit.
        let limit = SHARED_BYTES_MAX.min(self.log.options.borrow().batch_limit() / 2);
        self.callers.is_empty() || u64_of(self.builder.size() + append.bytes_max) <= limit
    }

    fn add(&mut self, append: Append, now: Timestamp) {
        let offset_delta = self.builder.count().unsigned_abs();
        self.callers.push(Caller { reply: append.reply, offset_delta });
        self.admitted_bytes += append.bytes_max;
        for record in &append.records {
            record.add_to(&mut self.builder, now);
        }
    }

    /// Appends the batch to its log. A new task waits until the batch is stored, and then sends
    /// each caller its result.
    fn submit(self, shard: &Rc<Shard>) {
        let Batch { log, builder, callers, admitted_bytes } = self;
        let in_flight = log.partition.append(builder.build()).map(|appended| {
            let until_stored = log.partition.wait_for_high_watermark(appended.due);
            (appended.base_offset, until_stored)
        });

        let shard = shard.clone();
        runtime::spawn(async move {
            let result = match in_flight {
                Ok((base_offset, until_stored)) => until_stored.await.map(|()| base_offset),
                Err(error) => Err(error),
            };
            let result = result.map_err(|error| shard.root_cause(&log, Error::from_append(error)));
            log.publish_offsets();
            shard.queue.release(admitted_bytes);

            for caller in callers {
                let offset_delta = u64::from(caller.offset_delta);
                let first_offset = result.clone().map(|base_offset| base_offset.0 + offset_delta);
                caller.reply.send(first_offset);
            }
        });
    }
}
