//! Appends on a shard: those that arrive together for one log share a batch.

use std::rc::Rc;

use rustc_hash::FxHashMap;
use smallvec::SmallVec;

use super::pending::{Reply, answer};
use super::shard::{OpenLog, Shard};
use super::{Error, Log, LogOptions, Record};
use crate::format::batch::Codec;
use crate::format::record::BatchBuilder;
use crate::shard::runtime;
use crate::units::{Timestamp, TopicId, u64_of};

/// A reader gets whole batches, and damage takes whole batches, so shared ones stay small.
const SHARED_BYTES_MAX: u64 = 64 << 10;

/// The records of one call, which are stored together or not at all.
pub(super) struct Append {
    log: Log,
    records: SmallVec<[Record; 1]>,
    /// The most bytes that the records take in a batch.
    pub bytes_max: usize,
    reply: Reply<u64>,
}

impl Append {
    pub fn new(log: Log, records: SmallVec<[Record; 1]>, reply: Reply<u64>) -> Append {
        // Even an empty append takes room in the queue.
        let bytes_max = records.iter().map(Record::bytes_max).sum::<usize>().max(1);
        Append { log, records, bytes_max, reply }
    }

    /// Finds all that would make the log refuse a batch which this append shares with others.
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
        // The log checks the exact size. This spares it the building of a hopeless batch.
        let content_bytes: usize = self.records.iter().map(Record::content_bytes).sum();
        let bytes = u64_of(content_bytes + self.records.len());
        let limit = options.batch_limit();
        if limit < bytes { Err(Error::TooLarge { bytes, limit }) } else { Ok(()) }
    }
}

/// The batches that are being filled, one for each log.
#[derive(Default)]
pub(super) struct Batches(FxHashMap<TopicId, Batch>);

impl Batches {
    pub fn add(&mut self, shard: &Rc<Shard>, append: Append, now: Timestamp) {
        let checked = shard.find(&append.log).and_then(|log| {
            append.check(&log.options.borrow())?;
            Ok(log)
        });
        let log = match checked {
            Ok(log) => log,
            Err(error) => {
                shard.queue.release(append.bytes_max);
                return answer(append.reply, Err(error));
            }
        };
        let batch = self.0.entry(append.log.id()).or_insert_with(|| Batch::new(log.clone()));
        if !batch.has_room(&append) {
            std::mem::replace(batch, Batch::new(log)).submit(shard);
        }
        batch.add(append, now);
    }

    /// Hands all batches to their logs.
    pub fn submit(&mut self, shard: &Rc<Shard>) {
        for (_, batch) in self.0.drain() {
            batch.submit(shard);
        }
    }
}

struct Batch {
    log: Rc<OpenLog>,
    builder: BatchBuilder,
    /// Each caller, with the number of records before its own.
    callers: SmallVec<[(Reply<u64>, u32); 2]>,
    admitted_bytes: usize,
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
        self.callers.push((append.reply, self.builder.count().unsigned_abs()));
        self.admitted_bytes += append.bytes_max;
        for record in &append.records {
            record.add_to(&mut self.builder, now);
        }
    }

    /// Appends the batch, and starts a task that answers its callers.
    fn submit(self, shard: &Rc<Shard>) {
        let Batch { log, builder, callers, admitted_bytes } = self;
        let appended = log.partition.append(builder.build());
        let staged = appended.map(|it| (it, log.partition.wait_for_high_watermark(it.due)));
        let shard = shard.clone();
        runtime::spawn(async move {
            let stored = match staged {
                Ok((appended, durable)) => durable.await.map(|()| appended.base_offset.0),
                Err(error) => Err(error),
            };
            let first = stored.map_err(|error| shard.explain(&log, Error::of_append(error)));
            log.publish_offsets();
            shard.queue.release(admitted_bytes);
            for (reply, before) in callers {
                answer(reply, first.clone().map(|it| it + u64::from(before)));
            }
        });
    }
}
