//! The broker's state for one data directory.

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use crate::broker::files::directory::DataDirectory;
use crate::broker::files::remote::{RemoteFiles, Root};
use crate::broker::files::startup_state::StartupState;
use crate::disk::reserve::Reserve;
use crate::format::properties::DirectoryId;
use crate::internals::{self, DirectoryOptions};
use crate::units::ByteCount;

/// A data directory in use.
pub struct LogDir {
    /// The files at the directory's root.
    pub root: DataDirectory,
    /// The engine's side of the directory, which the shards share.
    pub storage: Arc<internals::DataDirectory>,
    /// The space that is held for a full disk.
    pub reserve: Arc<Reserve>,
    /// Whether this run has made the [guard](super::remote_guard) durable.
    pub has_remote_guard: AtomicBool,
    pub(crate) remote: RemoteFiles,
    startup_state: OnceLock<StartupState>,
}

impl LogDir {
    /// Takes a directory whose journals have yet to be replayed.
    pub fn new(root: DataDirectory, shards: usize, reserve_bytes: ByteCount) -> LogDir {
        let shards = u32::try_from(shards).expect("shards are at most SHARDS_MAX");
        let options = DirectoryOptions { shards, reserve_bytes, threads: Default::default() };
        let storage = internals::DataDirectory::new(root.lock.clone(), options);
        LogDir {
            root,
            reserve: storage.reserve.clone(),
            storage,
            has_remote_guard: AtomicBool::new(false),
            remote: RemoteFiles::default(),
            startup_state: OnceLock::new(),
        }
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        self.root.path()
    }

    /// The directory's id, which broker registrations and partition records carry.
    pub fn id(&self) -> DirectoryId {
        self.root.id()
    }

    /// The handle through which the [`RemoteFiles`] are read and written.
    pub(crate) fn remote_root(&self) -> Root<'_> {
        Root { path: self.path(), reserve: Some(&self.reserve) }
    }

    /// Stores the state that the start has found after replaying the journals.
    pub(crate) fn note_startup_state(&self, state: StartupState) {
        self.startup_state.get_or_init(|| state);
    }

    /// The state in which the last run has left the directory.
    ///
    /// # Panics
    /// If the journals are still being replayed. No image and no partition exists at that time.
    pub fn startup_state(&self) -> &StartupState {
        self.startup_state.get().expect("the first image comes when it is known")
    }
}
