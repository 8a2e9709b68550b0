//! The write cache of a shard: which log gets chunks of memory, and when these are written to the
//! log's files and evicted.
//!
//! Most bytes reach their files because the commit journal asks for a sync, or together with a
//! large append. This module adds *write-outs*, plans that write a log's cached bytes, for the
//! cases where only time or a full cache calls for one. These write-outs do not sync.
//!
//! Written chunks are kept only for logs that have readers, and are evicted oldest first. If no
//! chunk is available, a batch is written from its request's memory before it is acknowledged,
//! which slows its producer to the pace of the disk.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem::take;

use super::{Entries, Entry, Logs};
use crate::disk::mmap::Chunk;
use crate::disk::scheduler::depth::CHAINS_MIN;
use crate::log::partition::PartitionLog;
use crate::log::segments::cache::{CacheLimits, Pool};
use crate::log::state::LogState;
use crate::units::{ByteCount, Timestamp};

/// After this long without an append, a shard writes out everything, so that tools see it in the
/// files.
const IDLE_MS: u64 = 20;
/// A written chunk is kept this long, and a log counts as having readers this long after a read.
const RETAINED_MS: u64 = 4_000;
/// An allocation gives up after it has tried to evict this many chunks that were not written yet.
const SKIPS_MAX: usize = 16;

/// The current state and the counters of the write cache.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct CacheStats {
    /// The memory of all chunks.
    pub bytes: ByteCount,
    /// The journaled bytes that their files lack, plus one block for each log that has any.
    pub unwritten: ByteCount,
    /// The limit on `unwritten`, or the size of the cache if that is less.
    pub unwritten_max: ByteCount,
    /// The number of batches since the start for which there was no chunk.
    pub full: u64,
}

#[derive(Debug)]
pub(super) struct WriteBehind {
    pool: Pool,
    /// The chunks that logs were given, oldest first. Some have been evicted since.
    chunks: VecDeque<IssuedChunk>,
    /// The serial number of the newest chunk.
    last_serial: u64,
    /// The logs that wait for a write-out, by the time since which they have unwritten bytes. A log
    /// is here at most once.
    waiting: BinaryHeap<Reverse<(Timestamp, u32)>>,
    /// The logs for which this module has a write-out in flight.
    in_flight: Vec<u32>,
    /// The most such write-outs. Appends queue behind them at the device.
    in_flight_max: usize,
    last_append: Timestamp,
    /// Whether an allocation has failed since all waiting logs were last written out.
    is_short_of_chunks: bool,
    /// The sum of all [`CacheAccount::unwritten`].
    unwritten: ByteCount,
    /// The sum of all [`CacheAccount::stuck_bytes`].
    stuck_bytes: u64,
    /// See [`Logs::limit_unwritten`].
    unwritten_max: ByteCount,
    failed_allocations: u64,
}

/// A chunk that was given to a log.
#[derive(Clone, Copy, Debug)]
struct IssuedChunk {
    serial: u64,
    log_number: u32,
    /// The time at which the chunk was given out, or at which an eviction last skipped it.
    since: Timestamp,
}

/// One log's use of the cache, as the shard last counted it.
#[derive(Debug, Default)]
pub(super) struct CacheAccount {
    unwritten: ByteCount,
    /// Equal to `unwritten` while the log is out of service, when no write-out frees those bytes.
    /// Otherwise it is 0.
    stuck_bytes: u64,
    /// Whether the log is in [`WriteBehind::waiting`].
    is_waiting: bool,
    last_read: Option<Timestamp>,
}

/// Selects the waiting logs that are written out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Selection {
    /// The logs whose bytes have waited long enough, or any log if the cache has to be emptied.
    Due,
    /// The logs that have waited longest, whatever their age.
    Oldest,
}

/// The outcome of an attempt to evict a chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Eviction {
    /// The log no longer has the chunk.
    Done,
    /// The chunk stays, because it has unwritten bytes.
    Skipped,
}

impl Logs {
    /// Gives the shard a write cache. A journaled append is then acknowledged before it is written
    /// to its segment.
    pub fn write_behind(&mut self, limits: CacheLimits) {
        assert!(self.journal.is_some(), "only the journal can stand in for the files");
        self.write_behind = Some(WriteBehind {
            pool: Pool::new(limits),
            chunks: VecDeque::new(),
            last_serial: 0,
            waiting: BinaryHeap::new(),
            in_flight: Vec::new(),
            in_flight_max: CHAINS_MIN,
            last_append: Timestamp(0),
            is_short_of_chunks: false,
            unwritten: ByteCount(0),
            unwritten_max: ByteCount(u64::MAX),
            stuck_bytes: 0,
            failed_allocations: 0,
        });
    }

    /// Limits the unwritten bytes, and thus the disk space that a replay of the journal may need.
    /// Beyond the limit, appends wait for write-outs, or are written to their files before they are
    /// acknowledged.
    pub fn limit_unwritten(&mut self, bytes_max: ByteCount) {
        if let Some(cache) = &mut self.write_behind {
            cache.unwritten_max = bytes_max;
        }
    }

    pub(crate) fn limit_write_outs(&mut self, in_flight_max: usize) {
        if let Some(cache) = &mut self.write_behind {
            cache.in_flight_max = in_flight_max;
        }
    }

    /// Returns the state and the counters of the write cache, or `None` if the shard has none.
    pub fn cache_stats(&self) -> Option<CacheStats> {
        let cache = self.write_behind.as_ref()?;
        Some(CacheStats {
            bytes: cache.pool.bytes(),
            unwritten: cache.unwritten,
            unwritten_max: cache.unwritten_max.min(cache.pool.limits().bytes_max),
            full: cache.failed_allocations,
        })
    }

    /// Whether logs wait for a write-out. While they do, call [`Logs::write_out`] every few
    /// milliseconds.
    pub fn has_unwritten(&self) -> bool {
        self.write_behind.as_ref().is_some_and(|cache| !cache.waiting.is_empty())
    }

    /// Starts the write-outs that are due.
    pub fn write_out(&mut self, now: Timestamp) {
        self.start_write_outs(Selection::Due, now);
    }

    /// Starts write-outs that are not due yet, because appends wait for space. Returns whether any
    /// write-out is in flight.
    pub(super) fn write_out_oldest(&mut self, now: Timestamp) -> bool {
        self.start_write_outs(Selection::Oldest, now);
        self.write_behind.as_ref().is_some_and(|cache| !cache.in_flight.is_empty())
    }

    /// Keeps the shard from counting as idle while producers wait for space, and so send no
    /// appends.
    pub(super) fn note_busy(&mut self, now: Timestamp) {
        if let Some(cache) = &mut self.write_behind {
            cache.last_append = now;
        }
    }

    fn start_write_outs(&mut self, selection: Selection, now: Timestamp) {
        while let Some(number) = self.pop_waiting_log(selection, now) {
            self.log_mut(number).housekeeping.request_write_out();
            // If another plan of the log blocks the write-out, its completion starts the write-out.
            let is_started = self.start_housekeeping(number, now);
            let is_writing_out = is_started && self.log(number).housekeeping.is_writing_out();
            if is_writing_out && let Some(cache) = &mut self.write_behind {
                cache.in_flight.push(number);
            }
        }
    }

    /// Like [`Logs::change`], for an operation that stages a batch. The batch is copied to the
    /// write cache at once, while the checksum has left its bytes in the processor's cache.
    pub(super) fn stage_with<T>(
        &mut self,
        number: u32,
        now: Timestamp,
        stage: impl FnOnce(&mut PartitionLog) -> T,
    ) -> T {
        let outcome = self.change(number, stage);
        self.cache_staged(number, now);
        outcome
    }

    /// Copies a log's staged batches to the cache, as far as there is room.
    pub(super) fn cache_staged(&mut self, number: u32, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        cache.last_append = now;

        // The log copies what fits into its chunks, and then asks for another chunk.
        let entries = &mut self.entries;
        while let Some((chunk_start, chunk_bytes)) = entries.expect_mut(number).log.cache_staged() {
            let Some(chunk) = cache.allocate(chunk_bytes, entries, now) else {
                cache.is_short_of_chunks = true;
                cache.failed_allocations += 1;
                return;
            };
            cache.last_serial += 1;
            let serial = cache.last_serial;
            cache.chunks.push_back(IssuedChunk { serial, log_number: number, since: now });
            let log = &mut entries.expect_mut(number).log;
            log.cache.add(chunk_start, serial, chunk, cache.pool.limits());
        }
    }

    /// Counts the bytes that the log's files lack, and queues the log for a write-out. This runs
    /// after the log's plan or journal record has completed.
    pub(super) fn count_unwritten(&mut self, number: u32, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        let entry = self.entries.expect_mut(number);
        cache.recount(entry);
        cache.enqueue(entry, now);
    }

    /// Frees the chunks that a plan of the log has written, and starts the next write-out.
    pub(super) fn release_written(&mut self, number: u32, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        let entry = self.entries.expect_mut(number);
        cache.release_unread(entry, now);

        let has_write_out_ended =
            cache.in_flight.contains(&number) && !entry.log.housekeeping.is_writing_out();
        if has_write_out_ended {
            cache.remove_from_in_flight(number);
            self.write_out(now);
        }
    }

    /// Evicts old chunks and returns unused memory to the kernel.
    pub(super) fn shrink_cache(&mut self, now: Timestamp) {
        self.evict_old_chunks(now);
        if let Some(cache) = &mut self.write_behind {
            cache.pool.shrink(now);
        }
    }

    pub(super) fn evict_old_chunks(&mut self, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        while let Some(oldest) = cache.chunks.front()
            && elapsed_ms(oldest.since, now) >= RETAINED_MS
        {
            cache.evict_oldest(&mut self.entries, now);
        }
    }

    /// Takes the next log to write out from the waiting logs, unless too many are in flight.
    fn pop_waiting_log(&mut self, selection: Selection, now: Timestamp) -> Option<u32> {
        let cache = self.write_behind.as_mut()?;
        while cache.in_flight.len() < cache.in_flight_max {
            let Some(&Reverse((since, number))) = cache.waiting.peek() else {
                cache.is_short_of_chunks = false;
                return None;
            };
            let is_old = elapsed_ms(since, now) >= cache.pool.limits().unwritten_ms_max;
            let is_selected = selection == Selection::Oldest || is_old || cache.is_urgent(now);
            if !is_selected {
                return None;
            }

            cache.waiting.pop();
            let Some(entry) = self.entries.get_mut(number) else { continue };
            entry.account.is_waiting = false;
            if entry.log.cache.unwritten_since == Some(since) {
                return Some(number);
            }
            // Another plan has written the bytes that the log was queued for. It may have newer
            // unwritten bytes.
            cache.enqueue(entry, now);
        }
        None
    }
}

impl WriteBehind {
    /// Whether the log's staged bytes may be acknowledged before they are written to their file.
    pub(super) fn admits(&self, entry: &Entry) -> bool {
        self.unwritten + entry.log.staged_bytes() <= self.unwritten_max
    }

    /// Whether the log's staged bytes exceed the limit now, but could stay in the cache if other
    /// logs were written out first.
    pub(super) fn lacks_space(&self, entry: &Entry) -> bool {
        if self.admits(entry) {
            return false;
        }
        let log = &entry.log;
        let could_fit = self.stuck_bytes + log.staged_bytes().0 <= self.unwritten_max.0;
        could_fit && !log.active.needs_steps()
    }

    /// Brings the sums up to date with a log that may have changed.
    pub(super) fn recount(&mut self, entry: &mut Entry) {
        let unwritten = entry.log.unwritten_bytes();
        let stuck_bytes = if entry.log.state() == LogState::Serving { 0 } else { unwritten.0 };

        let account = &mut entry.account;
        self.unwritten = ByteCount(self.unwritten.0 - account.unwritten.0) + unwritten;
        self.stuck_bytes = self.stuck_bytes - account.stuck_bytes + stuck_bytes;
        account.unwritten = unwritten;
        account.stuck_bytes = stuck_bytes;
    }

    /// Takes a deleted, closed or truncated log out of the sums, and drops its chunks.
    pub(super) fn forget(&mut self, entry: &mut Entry) {
        let account = &mut entry.account;
        self.unwritten.0 -= account.unwritten.0;
        self.stuck_bytes -= account.stuck_bytes;
        account.unwritten = ByteCount(0);
        account.stuck_bytes = 0;

        self.remove_from_in_flight(entry.log.number());
        for chunk in entry.log.cache.drain() {
            drop(chunk);
        }
    }

    fn remove_from_in_flight(&mut self, number: u32) {
        self.in_flight.retain(|&other_number| other_number != number);
    }

    /// Whether logs are written out before their bytes have reached the maximum age.
    fn is_urgent(&self, now: Timestamp) -> bool {
        let is_idle = elapsed_ms(self.last_append, now) >= IDLE_MS;
        self.is_short() || is_idle
    }

    /// Whether the cache is short of memory, or near its limit on unwritten bytes.
    pub(super) fn is_short(&self) -> bool {
        let is_near_limit = self.unwritten.0 > self.unwritten_max.0 / 8 * 7;
        self.is_short_of_chunks || is_near_limit
    }

    /// Adds a log to the waiting logs if it has cached bytes that no plan is writing.
    fn enqueue(&mut self, entry: &mut Entry, now: Timestamp) {
        let Entry { log, account, .. } = entry;
        if log.state() != LogState::Serving || !log.has_unplanned_cached() {
            return;
        }
        let since = *log.cache.unwritten_since.get_or_insert(now);
        if !account.is_waiting {
            account.is_waiting = true;
            self.waiting.push(Reverse((since, log.number())));
        }
    }

    /// Frees the written chunks of a log that has no readers. They are then reused while they are
    /// still in the processor's cache.
    fn release_unread(&mut self, entry: &mut Entry, now: Timestamp) {
        let Entry { log, account, .. } = entry;
        let was_read = take(&mut log.cache.was_read);
        if was_read {
            account.last_read = Some(now);
        }

        let has_readers =
            account.last_read.is_some_and(|last_read| elapsed_ms(last_read, now) < RETAINED_MS);
        if has_readers {
            return;
        }
        while let Some(chunk) = log.cache.evict_full(log.boundaries.written()) {
            self.pool.release(chunk, now);
        }
    }

    /// Takes a chunk from the pool, and evicts the oldest chunks if the pool has none.
    fn allocate(&mut self, bytes: usize, entries: &mut Entries, now: Timestamp) -> Option<Chunk> {
        let mut skips = 0;
        loop {
            if let Some(chunk) = self.pool.take(bytes) {
                return Some(chunk);
            }
            if self.chunks.is_empty() || skips == SKIPS_MAX {
                return None;
            }
            if self.evict_oldest(entries, now) == Eviction::Skipped {
                skips += 1;
            }
        }
    }

    /// Tries to evict the oldest chunk. A chunk that has to stay counts as the newest from now on.
    fn evict_oldest(&mut self, entries: &mut Entries, now: Timestamp) -> Eviction {
        let oldest = self.chunks.pop_front().expect("the caller has looked");
        let Some(entry) = entries.get_mut(oldest.log_number) else { return Eviction::Done };
        let written = entry.log.boundaries.written();
        while let Some(chunk) = entry.log.cache.evict(oldest.serial, written) {
            self.pool.release(chunk, now);
        }

        if entry.log.cache.has(oldest.serial) {
            self.chunks.push_back(IssuedChunk { since: now, ..oldest });
            Eviction::Skipped
        } else {
            Eviction::Done
        }
    }
}

/// The distance between two times, in either direction. A clock that was set back thus makes
/// everything due at once, rather than nothing for a long time.
fn elapsed_ms(since: Timestamp, now: Timestamp) -> u64 {
    now.0.abs_diff(since.0)
}
