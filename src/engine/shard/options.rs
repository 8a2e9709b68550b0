//! The settings of a shard's engine.

use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::faults::FaultHook;
use crate::disk::scheduler::Scheduler;
use crate::ring::RingOptions;
use crate::shard::directory::{JournalFile, JournalOptions};
use crate::shard::plans::{EngineKind, RunnerOptions, WriteBehind};
use crate::shard::reading::ReadingOptions;
use crate::shard::upkeep::{CleanerOptions, UpkeepOptions};
use crate::units::ByteCount;

/// The settings of one shard's engine.
#[derive(Clone)]
pub struct EngineOptions {
    /// The data directory.
    pub directory: PathBuf,
    /// Whether the plans run on io_uring or on plain files.
    pub kind: EngineKind,
    /// The ring's settings. Plain files use only the number of pipes.
    pub ring: RingOptions,
    /// Slices of at least this many bytes are sent from the page cache by splice.
    pub splice_bytes_min: ByteCount,
    /// The interval between retention passes (`log.retention.check.interval.ms`).
    pub retention_check_ms: u64,
    /// The delay before the first retention pass (`log.initial.task.delay.ms`).
    pub first_retention_ms: u64,
    /// The limit on the memory for cached pages of sealed segments' indexes, in the whole shard.
    pub sealed_index_bytes_max: ByteCount,
    /// The number of sealed segments whose files may be open at a time.
    pub sealed_files_max: usize,
    /// The limit on descriptors for files. The size of the ring's file table is set in `ring`. Both
    /// are reduced to what the process may have. Beyond the limit, files are closed and reopened on
    /// demand.
    pub files_max: usize,
    /// The settings for compaction.
    pub cleaner: CleanerOptions,
    /// The settings with which [`crate::Engine::open_directory`] prepares the commit journal.
    pub journals: JournalOptions,
    /// The prepared commit journal. Without one, every append plan in the device mode syncs its own
    /// files.
    pub journal: Option<JournalFile>,
    /// The settings for writing segments after the acknowledgement. With `None`, an append is in
    /// its segment's file when it is acknowledged.
    pub write_behind: Option<WriteBehind>,
    /// The faults that a test injects. It is `None` in production.
    pub faults: Option<FaultHook>,
}

impl EngineOptions {
    /// The default settings for a directory.
    pub fn new(directory: impl Into<PathBuf>, kind: EngineKind) -> EngineOptions {
        EngineOptions {
            directory: directory.into(),
            kind,
            ring: RingOptions::default(),
            splice_bytes_min: ByteCount(128 << 10),
            retention_check_ms: 300_000,
            first_retention_ms: 30_000,
            sealed_index_bytes_max: ByteCount(8 << 20),
            // The rest of the ring's file table is for active segments.
            sealed_files_max: 1024,
            files_max: 1 << 20,
            cleaner: CleanerOptions::default(),
            journals: JournalOptions::default(),
            journal: None,
            write_behind: None,
            faults: None,
        }
    }

    pub(super) fn for_runner(&self, scheduler: Arc<Scheduler>) -> RunnerOptions {
        let EngineOptions { kind, sealed_files_max, write_behind, .. } = *self;
        RunnerOptions { kind, sealed_files_max, write_behind, scheduler }
    }

    pub(super) fn for_reading(&self) -> ReadingOptions {
        let EngineOptions { sealed_index_bytes_max, splice_bytes_min, .. } = *self;
        ReadingOptions { sealed_index_bytes_max, splice_bytes_min, pipes_max: self.ring.pipes_max }
    }

    pub(super) fn for_upkeep(&self) -> UpkeepOptions {
        let EngineOptions { first_retention_ms, retention_check_ms, cleaner, .. } = *self;
        let faults = self.faults.clone();
        UpkeepOptions { first_retention_ms, retention_check_ms, cleaner, faults }
    }
}
