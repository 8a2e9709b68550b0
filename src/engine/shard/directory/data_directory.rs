//! The data directory as all its shards share it, from the lock to the clean marker.
//!
//! ```text
//! lock -> new -> replay -> shards start, logs are recovered -> begin_stop -> shards close -> close
//! ```
//!
//! Nothing before the replay changes data, so a host can still refuse the directory. The calls here
//! block, and run on a thread of the host.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use tokio::sync::watch;

use super::durable_points::DurablePoints;
use super::error::EngineError;
use super::journal_preparation::{self, JournalOptions, Journals, ReplayLimits};
use super::space_claims::SpaceClaims;
use crate::disk::errors;
use crate::disk::lock::DirectoryLock;
use crate::disk::plain::create_directories;
use crate::disk::reserve::{Loan, Reserve};
use crate::disk::scheduler::Scheduler;
use crate::disk::thread_group::ThreadGroup;
use crate::format::clean_shutdown;
use crate::format::properties::DirectoryId;
use crate::log::JournalError;
use crate::logger;
use crate::shard::runtime::supervision::Poisoned;
use crate::units::ByteCount;

/// A locked data directory.
pub struct DataDirectory {
    /// The space that is held for a full disk.
    pub reserve: Arc<Reserve>,
    /// The scheduler of the background I/O.
    pub scheduler: Arc<Scheduler>,
    /// The shards and their workers.
    pub threads: ThreadGroup,
    pub(super) space_claims: SpaceClaims,
    shards: u32,
    opened_at: Instant,
    /// The file is read at the first use, because a bare engine leaves it alone.
    durable_points: OnceLock<Arc<DurablePoints>>,
    /// Whether a reserve is wanted, and the file system has not refused it.
    keeps_reserve: AtomicBool,
    /// Each shard's limit on *unwritten* bytes, which are in its journal but not yet in a segment.
    /// A replay needs disk space for them. Without a reserve there is no such limit.
    unwritten_limit: watch::Sender<Option<ByteCount>>,
    lock: Arc<DirectoryLock>,
}

/// The settings of a [`DataDirectory`].
pub struct DirectoryOptions {
    /// The number of shards.
    pub shards: u32,
    /// The reserve's size without the unwritten bytes. A size of 0 turns the reserve off.
    pub reserve_bytes: ByteCount,
    /// The group that the shards' threads join.
    pub threads: ThreadGroup,
}

/// The state of the logs when all shards have closed without a failure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// No log needs a recovery.
    Clean {
        /// The epoch that the clean marker names.
        broker_epoch: i64,
    },
    /// Some logs may still need the recovery from an earlier crash.
    Unrecovered,
}

/// The reason why a directory was not closed in order. The next start recovers it.
#[derive(Debug, thiserror::Error)]
pub enum CloseError {
    /// A shard or a worker has panicked.
    #[error(transparent)]
    Poisoned(#[from] Poisoned),
    /// The journals are empty, but could not be retired.
    #[error(transparent)]
    Journal(#[from] JournalError),
    /// The clean marker could not be written.
    #[error("{name}: {0}", name = clean_shutdown::FILE_NAME)]
    Marker(std::io::Error),
}

impl DataDirectory {
    /// Creates the directory if it is missing, and locks it.
    ///
    /// # Errors
    /// [`EngineError::Directory`], [`EngineError::Lock`].
    pub fn lock(path: &Path) -> Result<Arc<DirectoryLock>, EngineError> {
        create_directories(path)
            .map_err(|error| EngineError::Directory { path: path.to_owned(), error })?;
        Ok(Arc::new(DirectoryLock::open(path)?))
    }

    /// Takes over a locked directory.
    pub fn new(lock: Arc<DirectoryLock>, options: DirectoryOptions) -> Arc<DataDirectory> {
        let reserve = Reserve::new(lock.directory(), options.reserve_bytes);
        // No byte stays unwritten before the reserve holds space for it.
        let unwritten_limit = reserve.is_wanted().then_some(ByteCount(0));
        Arc::new(DataDirectory {
            keeps_reserve: AtomicBool::new(reserve.is_wanted()),
            reserve,
            scheduler: Scheduler::new(),
            threads: options.threads,
            space_claims: SpaceClaims::default(),
            shards: options.shards,
            opened_at: Instant::now(),
            durable_points: OnceLock::new(),
            unwritten_limit: watch::Sender::new(unwritten_limit),
            lock,
        })
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        self.lock.directory()
    }

    /// Removes the clean marker, and returns whether it was there. Until [`DataDirectory::close`],
    /// a stop counts as a crash.
    ///
    /// # Errors
    /// [`EngineError::Directory`].
    pub fn take_clean_marker(&self) -> Result<bool, EngineError> {
        let failed = |error| EngineError::Directory { path: self.path().to_owned(), error };
        self.lock.take_clean_marker().map_err(failed)
    }

    /// Replays the journals of the last run, and prepares one for each shard.
    ///
    /// # Errors
    /// As [`journal_preparation::start`].
    pub fn replay(
        &self,
        id: DirectoryId,
        options: JournalOptions,
        limits: ReplayLimits,
    ) -> Result<Journals, JournalError> {
        journal_preparation::start_within(self.path(), id, self.shards, options, limits)
    }

    /// The durable points of all partitions. The first call reads their file.
    pub fn durable_points(&self) -> &Arc<DurablePoints> {
        self.durable_points.get_or_init(|| Arc::new(DurablePoints::load(self.path())))
    }

    /// Brings the reserve to its size plus `unwritten_max`, as far as there is room. The shards
    /// then leave only as many bytes unwritten as the reserve covers.
    pub fn maintain_reserve(&self, unwritten_max: ByteCount) {
        if !self.keeps_reserve.load(Ordering::Relaxed) {
            return;
        }
        let covered = self.reserve.maintain(unwritten_max).unwrap_or_else(|error| {
            logger::info!("no space is held in reserve for a full disk: {error}");
            // A lack of descriptors passes, but a file system that refuses will do so again.
            let is_passing = errors::of_io(&error).is_some_and(|error| error.is_shortage());
            self.keeps_reserve.store(is_passing, Ordering::Relaxed);
            ByteCount(0)
        });
        let share = ByteCount(covered.0 / u64::from(self.shards));
        self.unwritten_limit.send_if_modified(|limit| limit.replace(share) != Some(share));
    }

    /// Lends the shards the space that they need to close on a full disk. The caller keeps the loan
    /// until after [`DataDirectory::close`]. After a panic the whole reserve stays for the replay.
    #[must_use]
    pub fn begin_stop(&self) -> Option<Loan> {
        (!self.threads.is_poisoned()).then(|| self.reserve.lend_for_stop())
    }

    /// Records that all shards have closed without a failure, so that the journals need no replay.
    ///
    /// # Errors
    /// [`CloseError`].
    pub fn close(&self, stop: Stop) -> Result<(), CloseError> {
        self.check_poison()?;
        journal_preparation::retire_journals(self.path())?;
        match stop {
            Stop::Clean { broker_epoch } => {
                self.lock.mark_clean(broker_epoch).map_err(CloseError::Marker)
            }
            Stop::Unrecovered => Ok(()),
        }
    }

    /// Fails if the state in memory must not reach the disk any more.
    ///
    /// # Errors
    /// A shard or a worker has panicked.
    pub fn check_poison(&self) -> Result<(), Poisoned> {
        if self.threads.is_poisoned() { Err(Poisoned) } else { Ok(()) }
    }

    pub(crate) fn opened_at(&self) -> Instant {
        self.opened_at
    }

    pub(crate) fn unwritten_limit(&self) -> watch::Receiver<Option<ByteCount>> {
        self.unwritten_limit.subscribe()
    }
}
