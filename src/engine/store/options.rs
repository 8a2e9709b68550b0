//! The options of a store, and each thread's share of its memory and disk.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Error;
use super::log_options::check_range;
use crate::disk::faults::FaultHook;
use crate::logger;
use crate::ring::affinity::allowed_cores;
use crate::ring::probe;
use crate::ring::{RingError, RingOptions, limits, memlock};
use crate::shard::journals::ReplayLimits;
use crate::shard::runtime::RuntimeKind;
use crate::shard::{
    CleanerOptions, EngineKind, EngineOptions, JournalOptions, ThreadOptions, WriteBehind,
};
use crate::units::{ByteCount, u64_of};

const THREADS_MAX: usize = 256;
/// The size of all commit journals together, unless that leaves a thread less than 1 MiB.
const JOURNAL_BYTES_DEFAULT: u64 = 16 << 20;
const JOURNAL_BYTES: RangeInclusive<u64> = (1 << 20)..=(1 << 30);
/// By default, the journals and the reserve take at most the disk's size divided by this number.
const DISK_DIVISOR: u64 = 4;
const WRITE_CACHE_BYTES: u64 = 64 << 20;
const RETENTION_CHECK_MS: u64 = 1_000;
/// A store uses one in this many of the available file descriptors, and leaves the rest to the
/// program.
const DESCRIPTOR_SHARE: usize = 4;
const FILES_PER_THREAD_MIN: usize = 32;
/// A store's rings take one part in this many of the locked memory that the process has left,
/// because the program may open further stores.
const RING_MEMORY_SHARE: u64 = 8;

/// The options for a store's threads and I/O. They are not stored, so they may differ each time the
/// store is opened.
#[derive(Clone)]
#[must_use]
pub struct StoreOptions {
    pub(super) threads: usize,
    cores: Vec<usize>,
    pub(super) kind: Option<EngineKind>,
    /// `None` stands for the default, which a small disk lowers.
    journal_bytes: Option<u64>,
    pub(super) polls: bool,
    faults: Option<FaultHook>,
}

impl Default for StoreOptions {
    fn default() -> StoreOptions {
        StoreOptions {
            threads: 1,
            cores: Vec::new(),
            kind: None,
            journal_bytes: None,
            polls: true,
            faults: None,
        }
    }
}

impl StoreOptions {
    /// The defaults: one thread that is not pinned, with io_uring if the kernel allows it.
    pub fn new() -> StoreOptions {
        StoreOptions::default()
    }

    /// Spreads the logs over this many threads, from 1 to 256. Each has its own ring and journal.
    /// Other threads do the blocking work, such as opening files.
    pub fn threads(self, threads: usize) -> StoreOptions {
        StoreOptions { threads, ..self }
    }

    /// Pins the threads to these cores, round-robin.
    pub fn pin_to(self, cores: impl IntoIterator<Item = usize>) -> StoreOptions {
        StoreOptions { cores: cores.into_iter().collect(), ..self }
    }

    /// Chooses between io_uring and plain system calls, without a fallback.
    pub fn engine(self, kind: EngineKind) -> StoreOptions {
        StoreOptions { kind: Some(kind), ..self }
    }

    /// Sets the size of the commit journal: 1 MiB to 1 GiB, and 16 MiB by default, or less on a
    /// disk below 112 MiB. The threads divide it in whole MiB, and each has at least one. A small
    /// journal saves disk space, and slows a steady stream of appends.
    ///
    /// A store also holds a reserve, whether it is open or closed: half the journal's size, plus 4
    /// MiB. So a store takes 28 MiB by default, and 5.5 MiB with the smallest journal.
    pub fn journal_bytes(self, journal_bytes: u64) -> StoreOptions {
        StoreOptions { journal_bytes: Some(journal_bytes), ..self }
    }

    /// Allows or forbids polling for a lone caller that appends or [reads](crate::Log::read) in a
    /// tight loop. It is allowed by default.
    ///
    /// Such a caller and its store's thread then stay awake while they wait for each other. That
    /// saves them their wake-ups, and keeps two cores busy for as long as the loop runs. A store
    /// never polls on one core, under a CPU quota, on a slow device, or while its cores are busy.
    pub fn polling(self, polls: bool) -> StoreOptions {
        StoreOptions { polls, ..self }
    }

    /// Lets a test fail or stall the disk's operations.
    #[doc(hidden)]
    pub fn faults(self, faults: FaultHook) -> StoreOptions {
        StoreOptions { faults: Some(faults), ..self }
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        if !(1..=THREADS_MAX).contains(&self.threads) {
            let message = format!("threads is {}, and must be 1 to {THREADS_MAX}", self.threads);
            return Err(Error::InvalidOption(message));
        }
        let allowed = allowed_cores();
        if let Some(core) = self.cores.iter().find(|core| !allowed.contains(core)) {
            let message = format!("pin_to names core {core}, and this thread may use {allowed:?}");
            return Err(Error::InvalidOption(message));
        }
        check_range("journal_bytes", self.total_journal_bytes(), JOURNAL_BYTES)
    }

    /// Lowers the default size of the journals, so that they and the reserve fit a small disk.
    pub(super) fn fit_disk(&self, disk_size: ByteCount, reserve_size: ByteCount) -> StoreOptions {
        let room_bytes = (disk_size.0 / DISK_DIVISOR).saturating_sub(reserve_size.0);
        // The reserve grows by half of the journals' size.
        let fitting_bytes = (room_bytes * 2 / 3).min(JOURNAL_BYTES_DEFAULT);
        StoreOptions { journal_bytes: self.journal_bytes.or(Some(fitting_bytes)), ..self.clone() }
    }

    fn total_journal_bytes(&self) -> u64 {
        self.journal_bytes.unwrap_or(JOURNAL_BYTES_DEFAULT)
    }

    pub(super) fn journal_options(&self) -> JournalOptions {
        let mib = ((self.total_journal_bytes() >> 20) / u64_of(self.threads)).max(1);
        JournalOptions { bytes: ByteCount(mib << 20), ..JournalOptions::default() }
    }

    /// The disk space that a replay of the commit journals may need. Logs are synced one after
    /// another as a journal fills, so the segments lack at most about half of a journal's capacity.
    pub(super) fn unwritten_bytes_max(&self) -> ByteCount {
        let bytes_per_thread = self.journal_options().bytes.0 / 2;
        ByteCount(bytes_per_thread * u64_of(self.threads))
    }

    pub(super) fn replay_limits(&self) -> ReplayLimits {
        ReplayLimits {
            files_max: self.files_per_thread() * self.threads,
            ..ReplayLimits::default()
        }
    }

    fn files_per_thread(&self) -> usize {
        let descriptors = limits::descriptors_for_files() / DESCRIPTOR_SHARE;
        (descriptors / self.threads).max(FILES_PER_THREAD_MIN)
    }

    pub(super) fn thread_options(&self, shard: usize) -> ThreadOptions {
        let core = self.cores.iter().cycle().nth(shard).copied();
        // Tokio suffices, because the engine has its own ring for files and a store has no sockets.
        ThreadOptions { name: format!("uringlog-{shard}"), core, runtime: RuntimeKind::Tokio }
    }

    /// The options of each thread's engine, without its journal.
    pub(super) fn engine_options(&self, directory: &Path) -> Result<EngineOptions, Error> {
        let kind = self.choose_engine()?;
        let ring_bytes = memlock::room_for_rings() / RING_MEMORY_SHARE / u64_of(self.threads);
        let ring = RingOptions::default().within(ring_bytes);
        if kind == EngineKind::Ring && ring.entries < RingOptions::default().entries {
            logger::info!("{}", memlock::shortened_warning(ring.entries));
        }
        let cache_bytes = ByteCount(WRITE_CACHE_BYTES / u64_of(self.threads));
        Ok(EngineOptions {
            ring,
            retention_check_ms: RETENTION_CHECK_MS,
            first_retention_ms: RETENTION_CHECK_MS,
            files_max: self.files_per_thread(),
            cleaner: CleanerOptions::default().share(self.threads),
            write_behind: Some(WriteBehind {
                is_direct_on_plain_files: true,
                ..WriteBehind::new(cache_bytes)
            }),
            faults: self.faults.clone(),
            ..EngineOptions::new(directory, kind)
        })
    }

    fn choose_engine(&self) -> Result<EngineKind, Error> {
        let room = || memlock::check_room(u64_of(self.threads));
        match self.kind {
            Some(EngineKind::PlainFile) => Ok(EngineKind::PlainFile),
            Some(EngineKind::Ring) => {
                room().map_err(|error| Error::from_engine(error.into()))?;
                Ok(EngineKind::Ring)
            }
            None => match check_kernel().and_then(|()| room()) {
                Ok(()) => Ok(EngineKind::Ring),
                Err(error) => {
                    logger::warn!("{error}. The store uses plain files instead");
                    Ok(EngineKind::PlainFile)
                }
            },
        }
    }
}

/// Tests io_uring, unless an earlier store has found that it works. If the process has lost the
/// right to a ring since then, each shard falls back by itself.
fn check_kernel() -> Result<(), RingError> {
    static HAS_PASSED: AtomicBool = AtomicBool::new(false);
    if !HAS_PASSED.load(Ordering::Relaxed) {
        probe::check_for_files()?;
        HAS_PASSED.store(true, Ordering::Relaxed);
    }
    Ok(())
}

impl std::fmt::Debug for StoreOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoreOptions")
            .field("threads", &self.threads)
            .field("cores", &self.cores)
            .field("engine", &self.kind)
            .field("journal_bytes", &self.total_journal_bytes())
            .field("polling", &self.polls)
            .finish_non_exhaustive()
    }
}
