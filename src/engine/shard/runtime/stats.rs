//! A shard's counters, gauges and latency histograms.
//!
//! Only the shard itself writes them. Other threads ask through the shard's mailbox and get a copy.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;

use super::channel::Channel;
use crate::log::manager::journal::JournalCounters;
use crate::ring::RingCounters;
use crate::units::ByteCount;

/// The largest latency that a histogram records; longer ones count as this. The smallest is one
/// microsecond, and the precision is two significant digits.
const LATENCY_MAX_US: u64 = 60_000_000;

/// A count that only rises.
#[derive(Default)]
pub struct Count(Cell<u64>);

impl Count {
    /// Raises the count by `more`.
    pub fn add(&self, more: u64) {
        self.0.set(self.0.get().wrapping_add(more));
    }

    /// Copies the value of a count that is kept elsewhere.
    pub fn set(&self, count: u64) {
        self.0.set(count);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

/// The traffic counters of one partition.
#[derive(Default)]
pub struct Meter {
    pub records_in: Count,
    pub bytes_in: Count,
    /// This counter is atomic, because another shard may send a slice of the partition, and then
    /// counts its bytes.
    pub bytes_out: Arc<AtomicU64>,
}

/// A reading of a `Meter`.
#[derive(Clone, Copy)]
pub struct Traffic {
    /// The records that were appended.
    pub records_in: u64,
    /// The bytes that were appended.
    pub bytes_in: u64,
    /// The bytes that were sent to readers.
    pub bytes_out: u64,
}

/// A snapshot of the journal's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JournalStats {
    /// The counts of the journal's work so far.
    pub counters: JournalCounters,
    /// The bytes that a replay would read.
    pub used: ByteCount,
    /// The bytes that the journal can hold.
    pub capacity: ByteCount,
    /// Whether the journal takes appends.
    pub is_serving: bool,
}

impl Meter {
    pub fn read(&self) -> Traffic {
        let bytes_out = self.bytes_out.load(Ordering::Relaxed);
        Traffic { records_in: self.records_in.get(), bytes_in: self.bytes_in.get(), bytes_out }
    }
}

/// A histogram of the durations of one stage of the work, in microseconds.
pub struct StageTimes(RefCell<Histogram<u64>>);

impl Default for StageTimes {
    fn default() -> Self {
        let significant_digits = 2;
        let histogram = Histogram::new_with_bounds(1, LATENCY_MAX_US, significant_digits)
            .expect("the bounds are constants that hdrhistogram takes");
        StageTimes(RefCell::new(histogram))
    }
}

/// A gauge: a value that rises and falls.
#[derive(Default)]
pub struct Level(Cell<u64>);

impl Level {
    /// Sets the current value.
    pub fn set(&self, value: u64) {
        self.0.set(value);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.get()
    }
}

impl StageTimes {
    /// Records one duration.
    pub fn record(&self, took: Duration) {
        self.record_many(took, 1);
    }

    /// Records the same duration `count` times.
    pub fn record_many(&self, took: Duration, count: u64) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(LATENCY_MAX_US);
        self.0.borrow_mut().saturating_record_n(micros.max(1), count);
    }

    fn copy(&self) -> Histogram<u64> {
        self.0.borrow().clone()
    }
}

/// Defines [`Stats`] and its copy [`ShardStats`] from one list of metrics. The name of a field is
/// also the name of its metric, and its `doc` attribute is the metric's help text.
macro_rules! stats {
    (
        counts { $($(#[doc = $count_doc:literal])* $count:ident,)* }
        levels { $($(#[doc = $level_doc:literal])* $level:ident,)* }
        stages { $($(#[doc = $doc:literal])* $stage:ident,)* }
    ) => {
        /// A shard's own counters.
        #[derive(Default)]
        pub struct Stats {
            $($(#[doc = $count_doc])* pub $count: Count,)*
            $($(#[doc = $level_doc])* pub $level: Level,)*
            $($(#[doc = $doc])* pub $stage: StageTimes,)*
        }

        /// A copy of everything a shard counts.
        #[derive(Clone, Debug)]
        pub struct ShardStats {
            /// Name, help text and value of each counter.
            counts: Vec<(&'static str, &'static str, u64)>,
            /// Name, help text and value of each gauge.
            levels: Vec<(&'static str, &'static str, u64)>,
            /// The name of each stage, and its latencies in microseconds.
            pub stages: Vec<(&'static str, Histogram<u64>)>,
            /// The storage ring's counters; `None` on plain files.
            pub ring: Option<RingCounters>,
            /// The commit journal's statistics, or `None` if the shard has no journal.
            pub journal: Option<JournalStats>,
        }

        impl ShardStats {
            /// The help text of each entry of `stages`, in the same order.
            pub const STAGE_HELP: &[&str] = &[$(concat!($($doc),*),)*];
        }

        impl Stats {
            /// Returns a copy of all values, together with those of the ring and the journal.
            pub fn snapshot(
                &self,
                ring: Option<RingCounters>,
                journal: Option<JournalStats>,
            ) -> ShardStats {
                ShardStats {
                    counts: vec![$((
                        stringify!($count),
                        concat!($($count_doc),*),
                        self.$count.get(),
                    ),)*],
                    levels: vec![$((
                        stringify!($level),
                        concat!($($level_doc),*),
                        self.$level.get(),
                    ),)*],
                    stages: vec![$((stringify!($stage), self.$stage.copy()),)*],
                    ring,
                    journal,
                }
            }
        }
    };
}

stats! {
    counts {
        #[doc = "Batches appended."]
        batches,
        #[doc = "Bytes of batches appended."]
        bytes_in,
        #[doc = "Bytes of batches sent to consumers."]
        bytes_out,
        #[doc = "Bytes that readers got from the write cache."]
        cache_bytes_out,
        #[doc = "Bytes that readers got from read buffers, after a load past the page cache."]
        buffer_bytes_out,
        #[doc = "Bytes that were spliced from the page cache to sockets."]
        spliced_bytes_out,
        #[doc = "Bytes loaded and checked for readers past the page cache, by direct I/O."]
        direct_read_bytes,
        #[doc = "Bytes loaded and checked for readers through the page cache."]
        buffered_read_bytes,
        #[doc = "Bytes written to segments past the page cache, by direct I/O."]
        direct_bytes,
        #[doc = "Times that the write cache had no room for a batch."]
        write_cache_full,
        #[doc = "Times that appends waited for space in the commit journal or the write cache."]
        space_waits,
        #[doc = "Visits of partitions by periodic tasks. Quiet partitions get none."]
        timer_visits,
        #[doc = "Visits of partitions by Fetch requests. A session's idle partitions get none."]
        fetch_visits,
        #[doc = "Writes of appended batches to a partition."]
        plans,
        #[doc = "Passes of the event loop that began a write."]
        turns,
        #[doc = "Segments deleted by retention."]
        segments_deleted,
        #[doc = "Times that retention stopped at a timestamp over an hour in the future."]
        retention_blocked,
        #[doc = "Wrong indexes or index entries that reads have found and bypassed."]
        index_faults,
        #[doc = "Requests received."]
        requests,
        #[doc = "Sends that were entries of the ring, in a batch with others."]
        ring_sends,
        #[doc = "Calls of splice(2), on either engine."]
        ring_inline_sends,
        #[doc = "Connections accepted."]
        connections_opened,
        #[doc = "Connections ended."]
        connections_closed,
        #[doc = "Connections ended because of what the client sent."]
        connections_refused,
        #[doc = "Connections that went to the shard that has their partitions."]
        connections_moved,
        #[doc = "Slices of answers that travelled by splice."]
        slices_spliced,
        #[doc = "Slices of answers that were copied to their socket."]
        slices_copied,
        #[doc = "Completed rounds of compaction."]
        cleaner_rounds,
        #[doc = "Rounds of compaction given up, because the log changed or space was short."]
        cleaner_aborted,
        #[doc = "Rounds of compaction that failed. Their partitions are no longer compacted."]
        cleaner_failed,
        #[doc = "Bytes read by cleaning, both passes."]
        cleaner_bytes_read,
        #[doc = "Bytes written by cleaning."]
        cleaner_bytes_written,
        #[doc = "Records that cleaning left out."]
        cleaner_records_dropped,
        #[doc = "Losses that recovery, readers and the scrubber have reported in lost.jsonl."]
        losses,
        #[doc = "Offsets known to be lost, counted since the start."]
        lost_offsets,
        #[doc = "Times that a partition's appends had to wait for background syncs."]
        plans_held,
        #[doc = "Bytes of segments that the scrubber has read."]
        scrub_bytes,
        #[doc = "Passes of the scrubber over all partitions; counted by shard 0."]
        scrub_passes,
        #[doc = "Seconds in which a request waited for memory, sampled once a second."]
        memory_wait_seconds,
        #[doc = "Times that requests of slow senders were moved from memory to a temporary file."]
        memory_spills,
        #[doc = "Times that the disk had no room for a slow sender's request, so others waited."]
        memory_spills_refused,
        #[doc = "Segments that were rolled early to free the memory of their indexes."]
        memory_rolls,
        #[doc = "Fetch requests that polled, for lack of memory to wait on their partitions."]
        memory_polls,
        #[doc = "Idle producers that were forgotten before their expiry, to make room."]
        producers_forgotten,
    }
    levels {
        #[doc = "Memory of the write cache."]
        write_cache_bytes,
        #[doc = "Memory of the read buffers."]
        read_buffer_bytes,
        #[doc = "Disk space for acknowledged records that their segments do not have yet."]
        unwritten_bytes,
        #[doc = "The limit of unwritten_bytes, from the reserve. Further records wait for writes."]
        unwritten_limit_bytes,
        #[doc = "Partitions that have yet to be opened or recovered."]
        partitions_unopened,
        #[doc = "Bytes that recovery would read after a crash; 0 without background syncs."]
        recovery_tail_bytes,
        #[doc = "Age of the oldest acknowledged record that waits for its background sync."]
        unsynced_age_seconds,
        #[doc = "When the newest loss in a lost.jsonl was found, also by an earlier run; or 0."]
        last_loss_timestamp_seconds,
        #[doc = "Partitions that can't be cleaned."]
        cleaner_uncleanable_partitions,
        #[doc = "The largest uncompacted share of any log at the cleaner's last check."]
        cleaner_max_dirty_percent,
        #[doc = "How full the last round's map of keys was."]
        cleaner_map_percent,
        #[doc = "Most slices of cleaning that began while an append waited."]
        cleaner_turn_slices_max,
        #[doc = "Requests that wait for memory before they are read."]
        memory_waiting_requests,
    }
    stages {
        #[doc = "From a whole Produce frame to its batches being appended."]
        parse,
        #[doc = "From an append to the submission of its write."]
        wait_for_turn,
        #[doc = "From submission to completion of a write without a sync."]
        write,
        #[doc = "From submission to completion of a write that ends in a sync."]
        sync,
        #[doc = "From the beginning of a cleaning round to its end."]
        clean,
        #[doc = "From an answer being due to its last byte having been sent."]
        answer,
    }
}

impl ShardStats {
    /// Returns the name, help text and value of each counter. The ring's counters are included, and
    /// are 0 on plain files.
    pub fn counts(&self) -> Vec<(&'static str, &'static str, u64)> {
        let ring = self.ring.unwrap_or_default();
        let mut counts = self.counts.clone();
        counts.extend([
            ("ring_chains", "Groups of linked io_uring entries submitted.", ring.chains),
            ("ring_linked_sqes", "Entries that were linked to a successor.", ring.linked_sqes),
            ("ring_sqes", "Entries submitted to the shard's io_uring.", ring.sqes),
            ("ring_enters", "Calls of io_uring_enter by the shard.", ring.enters),
            ("ring_splices", "Always 0: splices are system calls.", 0),
            ("ring_syncs", "Syncs of files and directories.", ring.syncs),
            (
                "ring_short_writes",
                "Writes and reads that moved less than wanted.",
                ring.short_writes,
            ),
            ("ring_punts", "Entries seen to be handed to a kernel worker.", ring.punts),
            ("ring_inline_plans", "Writes by system call instead of io_uring.", ring.inline_plans),
            ("ring_waited", "Operations that waited for a free slot.", ring.waited),
            ("ring_durable_writes", "Durable writes in place.", ring.durable_writes),
            ("ring_fixed_writes", "Durable writes of registered buffers.", ring.fixed_writes),
            ("ring_thread_writes", "Always 0: io_uring makes all durable writes.", 0),
        ]);

        let journal_counters = self.journal.map(|journal| journal.counters).unwrap_or_default();
        counts.extend(journal_counts(journal_counters));
        counts
    }

    /// Returns the name, help text and value of each gauge.
    pub fn gauges(&self) -> Vec<(&'static str, &'static str, u64)> {
        let used_bytes = self.journal.map_or(0, |journal| journal.used.0);
        let capacity = self.journal.map_or(0, |journal| journal.capacity.0);
        let is_serving = self.journal.is_some_and(|journal| journal.is_serving);

        let mut gauges = vec![
            (
                "journal_used_bytes",
                "Bytes of the commit journal that a replay would look at.",
                used_bytes,
            ),
            ("journal_bytes", "Capacity of the commit journal.", capacity),
            (
                "journal_serving",
                "1 while the commit journal takes appends; 0 if it is absent or has failed.",
                u64::from(is_serving),
            ),
        ];
        gauges.extend(self.levels.iter().copied());
        gauges
    }

    /// Adds the counters of the channel on which the shard sends to the other shards.
    pub fn with_channel<L>(mut self, channel: &Channel<L>) -> ShardStats {
        self.counts.extend([
            ("handovers", "Requests and results sent to other shards.", channel.messages.get()),
            ("handover_messages", "Messages sent to other shards.", channel.bundles.get()),
            ("handover_wakeups", "Messages that had to wake their shard.", channel.wakeups.get()),
        ]);
        self
    }

    /// Returns the value of the counter with this name.
    pub fn count(&self, name: &str) -> Option<u64> {
        let (_, _, value) = self.counts().into_iter().find(|(counter, _, _)| *counter == name)?;
        Some(value)
    }
}

fn journal_counts(journal: JournalCounters) -> [(&'static str, &'static str, u64); 7] {
    [
        ("journal_records", "Records of the commit journal.", journal.records),
        ("journal_plans", "Writes that the commit journal made durable.", journal.plans),
        ("journal_copied_bytes", "Bytes copied into the commit journal.", journal.copied),
        ("journal_written_bytes", "Bytes of the journal's padded records.", journal.written),
        ("journal_full", "Writes that bypassed a full commit journal.", journal.full),
        ("journal_large", "Writes too large for the commit journal.", journal.large),
        ("journal_settles", "Syncs to free space in the journal.", journal.segment_syncs),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::runtime::stats::Stats;

    #[test]
    fn a_snapshot_holds_every_counter_and_stage() {
        let stats = Stats::default();
        stats.batches.add(3);
        stats.sync.record(Duration::from_millis(5));
        let copy = stats.snapshot(None, None);
        assert_eq!(copy.count("batches"), Some(3));
        assert_eq!(copy.count("ring_chains"), Some(0));
        let (_, sync) = copy.stages.iter().find(|(name, _)| *name == "sync").expect("a stage");
        assert_eq!(sync.len(), 1);
        assert!((4_900..=5_100).contains(&sync.max()));
    }
}
