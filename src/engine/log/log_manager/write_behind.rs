//! The write cache of a shard: who gets chunks, and when they are written out and evicted.
//!
//! Most bytes reach their files because the commit journal asks for a sync, or together with a
//! large append. This module adds the write-outs that only time or a full cache causes. They do not
//! sync.
//!
//! Written chunks are kept only for logs that have readers, and are evicted oldest first. If no
//! chunk can be had, a batch is written from its request's memory before it is acknowledged, which
//! slows its producer to the pace of the disk.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::mem::{replace, take};

use super::{Entries, Entry, Logs};
use crate::disk::mmap::Chunk;
use crate::log::cache::{CacheLimits, Pool};
use crate::log::{LogState, PartitionLog};
use crate::units::{ByteCount, Timestamp};

/// A shard without appends for so long writes out everything, so that tools see it in the files.
const IDLE_MS: u64 = 20;
/// How long a written chunk is kept, and how long a log counts as having readers.
const RETAINED_MS: u64 = 4_000;
/// Write-outs of this module in flight at a time; appends queue behind them in the kernel.
const IN_FLIGHT_MAX: usize = 4;
/// An eviction gives up after meeting so many unwritten chunks.
const SKIPS_MAX: usize = 16;

/// What the write cache has done since the start, and what it holds.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct CacheStats {
    /// Memory of all chunks.
    pub bytes: ByteCount,
    /// Journaled bytes that their files lack, and a block for each log that has any.
    pub unwritten: ByteCount,
    /// The limit on those bytes; the size of the cache where that is less.
    pub unwritten_max: ByteCount,
    /// Batches for which there was no chunk.
    pub full: u64,
}

#[derive(Debug)]
pub(super) struct WriteBehind {
    pool: Pool,
    /// Chunks in the order in which they were handed out. Some have been evicted since.
    chunks: VecDeque<Handout>,
    serials: u64,
    /// Logs with unwritten bytes, by the time since when; each at most once.
    waiting: BinaryHeap<Reverse<(Timestamp, u32)>>,
    in_flight: Vec<u32>,
    last_append: Timestamp,
    /// Whether an eviction has failed since all waiting logs were last written out.
    is_short: bool,
    /// The sum of all [`Account::unwritten`].
    unwritten: ByteCount,
    /// The sum of all [`Account::stuck`].
    stuck: u64,
    unwritten_max: ByteCount,
    full: u64,
}

#[derive(Clone, Copy, Debug)]
struct Handout {
    serial: u64,
    number: u32,
    since: Timestamp,
}

/// What the shard knows of one log's use of the cache.
#[derive(Debug, Default)]
pub(super) struct Account {
    unwritten: ByteCount,
    /// The unwritten bytes while the log is out of service, when no write-out frees them.
    stuck: u64,
    /// Whether the log stands in [`WriteBehind::waiting`].
    is_waiting: bool,
    last_read: Option<Timestamp>,
}

impl Logs {
    /// Gives the shard a write cache: a journaled append is acknowledged before its file has it.
    pub fn write_behind(&mut self, limits: CacheLimits) {
        assert!(self.journal.is_some(), "only the journal can stand in for the files");
        self.write_behind = Some(WriteBehind {
            pool: Pool::new(limits),
            chunks: VecDeque::new(),
            serials: 0,
            waiting: BinaryHeap::new(),
            in_flight: Vec::new(),
            last_append: Timestamp(0),
            is_short: false,
            unwritten: ByteCount(0),
            unwritten_max: ByteCount(u64::MAX),
            stuck: 0,
            full: 0,
        });
    }

    /// Bounds the disk space that a replay may need. Beyond it, appends wait for write-outs, or
    /// are written to their files before they are acknowledged.
    pub fn limit_unwritten(&mut self, bytes_max: ByteCount) {
        self.write_behind.iter_mut().for_each(|it| it.unwritten_max = bytes_max);
    }

    /// `None` without a write cache.
    pub fn cache_stats(&self) -> Option<CacheStats> {
        let WriteBehind { ref pool, unwritten, unwritten_max, full, .. } =
            *self.write_behind.as_ref()?;
        let unwritten_max = unwritten_max.min(pool.limits().bytes_max);
        Some(CacheStats { bytes: pool.bytes(), unwritten, unwritten_max, full })
    }

    /// Whether [`Logs::write_out`] has to be called every few milliseconds.
    pub fn has_unwritten(&self) -> bool {
        self.write_behind.as_ref().is_some_and(|it| !it.waiting.is_empty())
    }

    /// Starts the write-outs that are due.
    pub fn write_out(&mut self, now: Timestamp) {
        self.start_write_outs(false, now);
    }

    /// Starts write-outs whatever their age, for appends that wait. Returns whether any is in
    /// flight.
    pub(super) fn write_out_oldest(&mut self, now: Timestamp) -> bool {
        self.start_write_outs(true, now);
        self.write_behind.as_ref().is_some_and(|it| !it.in_flight.is_empty())
    }

    /// Producers that wait for space send nothing more, which must not pass for an idle shard.
    pub(super) fn note_busy(&mut self, now: Timestamp) {
        self.write_behind.iter_mut().for_each(|it| it.last_append = now);
    }

    fn start_write_outs(&mut self, is_awaited: bool, now: Timestamp) {
        while let Some(number) = self.next_due_write_out(is_awaited, now) {
            self.log_mut(number).housekeeping.wants_write_out = true;
            // If it is blocked, the completion of the log's other plan starts it.
            let is_started = self.start_housekeeping(number, now);
            if is_started && self.log(number).housekeeping.is_writing_out() {
                self.write_behind.iter_mut().for_each(|it| it.in_flight.push(number));
            }
        }
    }

    /// [`Logs::change`] for what stages a batch. That goes to the cache at once, while the
    /// processor still has its bytes from their checksum.
    pub(in crate::log) fn stage_with<T>(
        &mut self,
        number: u32,
        now: Timestamp,
        stage: impl FnOnce(&mut PartitionLog) -> T,
    ) -> T {
        let outcome = self.change(number, stage);
        self.cache_staged(number, now);
        outcome
    }

    /// Copies what a log has staged to the cache, as far as there is room.
    pub(super) fn cache_staged(&mut self, number: u32, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        cache.last_append = now;
        let entries = &mut self.entries;
        while let Some((to, wanted)) = entries.known(number).log.cache_staged() {
            let Some(chunk) = cache.allocate(wanted, entries, now) else {
                cache.is_short = true;
                cache.full = cache.full + 1;
                return;
            };
            cache.serials += 1;
            cache.chunks.push_back(Handout { serial: cache.serials, number, since: now });
            entries.known(number).log.cache.add(to, cache.serials, chunk, cache.pool.limits());
        }
    }

    /// Notes what the log's files lack, after its plan or its journal record has completed.
    pub(super) fn count_unwritten(&mut self, number: u32, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        let entry = self.entries.known(number);
        cache.recount(entry);
        cache.enqueue(entry, now);
    }

    /// Frees the chunks that a plan of the log has written, and starts the next write-out.
    pub(super) fn release_written(&mut self, number: u32, now: Timestamp) {
        let Some(cache) = &mut self.write_behind else { return };
        let entry = self.entries.known(number);
        cache.release_unread(entry, now);
        if cache.in_flight.contains(&number) && !entry.log.housekeeping.is_writing_out() {
            cache.in_flight.retain(|it| *it != number);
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
        while cache.chunks.front().is_some_and(|it| RETAINED_MS <= elapsed_ms(it.since, now)) {
            cache.evict_oldest(&mut self.entries, now);
        }
    }

    fn next_due_write_out(&mut self, is_awaited: bool, now: Timestamp) -> Option<u32> {
        let cache = self.write_behind.as_mut()?;
        while cache.in_flight.len() < IN_FLIGHT_MAX {
            cache.is_short &= !cache.waiting.is_empty();
            let Reverse((since, number)) = *cache.waiting.peek()?;
            let is_old = cache.pool.limits().unwritten_ms_max <= elapsed_ms(since, now);
            if !(is_awaited || is_old || cache.is_urgent(now)) {
                return None;
            }
            cache.waiting.pop();
            let Some(entry) = self.entries.get_mut(number) else { continue };
            entry.account.is_waiting = false;
            if entry.log.cache.unwritten_since == Some(since) {
                return Some(number);
            }
            // Another plan has written those bytes, and newer ones may be waiting.
            cache.enqueue(entry, now);
        }
        None
    }
}

impl WriteBehind {
    /// Whether the log's staged bytes may be acknowledged before their file has them.
    pub(super) fn admits(&self, entry: &Entry) -> bool {
        self.unwritten + entry.log.staged_bytes() <= self.unwritten_max
    }

    /// Whether the log's staged bytes could stay in the cache if others were written out first.
    pub(super) fn lacks_space(&self, entry: &Entry) -> bool {
        let log = &entry.log;
        let could_fit = || self.stuck + log.staged_bytes().0 <= self.unwritten_max.0;
        !self.admits(entry) && could_fit() && !log.active.needs_steps()
    }

    pub(super) fn recount(&mut self, Entry { log, account, .. }: &mut Entry) {
        let before = replace(&mut account.unwritten, log.unwritten_bytes());
        self.unwritten = ByteCount(self.unwritten.0 - before.0) + account.unwritten;
        let stuck = if log.state() == LogState::Serving { 0 } else { account.unwritten.0 };
        self.stuck = self.stuck - replace(&mut account.stuck, stuck) + stuck;
    }

    /// The log was deleted or closed.
    pub(super) fn forget(&mut self, Entry { log, account, .. }: &mut Entry) {
        self.unwritten = ByteCount(self.unwritten.0 - take(&mut account.unwritten).0);
        self.stuck -= take(&mut account.stuck);
        self.in_flight.retain(|it| *it != log.number());
        log.cache.drain().for_each(drop);
    }

    fn is_urgent(&self, now: Timestamp) -> bool {
        let is_filling = self.unwritten_max.0 / 8 * 7 < self.unwritten.0;
        self.is_short || is_filling || IDLE_MS <= elapsed_ms(self.last_append, now)
    }

    fn enqueue(&mut self, Entry { log, account, .. }: &mut Entry, now: Timestamp) {
        if log.state() != LogState::Serving || !log.has_unplanned_cached() {
            return;
        }
        let since = *log.cache.unwritten_since.get_or_insert(now);
        if !replace(&mut account.is_waiting, true) {
            self.waiting.push(Reverse((since, log.number())));
        }
    }

    /// Without readers a written chunk is reused at once, while the processor still caches it.
    fn release_unread(&mut self, Entry { log, account, .. }: &mut Entry, now: Timestamp) {
        if take(&mut log.cache.was_read) {
            account.last_read = Some(now);
        }
        if account.last_read.is_none_or(|it| RETAINED_MS <= elapsed_ms(it, now)) {
            while let Some(chunk) = log.cache.evict_full() {
                self.pool.release(chunk, now);
            }
        }
    }

    fn allocate(&mut self, wanted: usize, entries: &mut Entries, now: Timestamp) -> Option<Chunk> {
        let mut skips = 0;
        loop {
            let chunk = self.pool.take(wanted);
            if chunk.is_some() || self.chunks.is_empty() || skips == SKIPS_MAX {
                return chunk;
            }
            skips += usize::from(!self.evict_oldest(entries, now));
        }
    }

    /// Returns `false` if the oldest chunk has unwritten bytes; it counts as the newest then.
    fn evict_oldest(&mut self, entries: &mut Entries, now: Timestamp) -> bool {
        let oldest = self.chunks.pop_front().expect("the caller has looked");
        let Some(entry) = entries.get_mut(oldest.number) else { return true };
        while let Some(chunk) = entry.log.cache.evict(oldest.serial) {
            self.pool.release(chunk, now);
        }
        let stays = entry.log.cache.has(oldest.serial);
        if stays {
            self.chunks.push_back(Handout { since: now, ..oldest });
        }
        !stays
    }
}

/// A clock that was set back makes everything due, rather than nothing for a long time.
fn elapsed_ms(since: Timestamp, now: Timestamp) -> u64 {
    now.0.abs_diff(since.0)
}
