//! All that the broker holds of one data directory.

use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use crate::broker::files::directory::DataDirectory;
use crate::broker::files::remote::{RemoteFiles, Root};
use crate::broker::files::startup_state::StartupState;
use crate::disk::reserve::Reserve;
use crate::format::properties::DirectoryId;
use crate::units::ByteCount;

/// A data directory in use.
pub struct LogDir {
    /// The files at its root.
    pub root: DataDirectory,
    /// The space that is held for a full disk.
    pub reserve: Arc<Reserve>,
    /// Whether this run has made the [guard](super::remote_guard) durable.
    pub has_remote_guard: AtomicBool,
    pub(crate) remote: RemoteFiles,
    startup_state: OnceLock<StartupState>,
}

impl LogDir {
    /// The directory before its journals are replayed.
    pub fn new(root: DataDirectory, reserve_bytes: ByteCount) -> LogDir {
        let reserve = Reserve::new(root.path(), reserve_bytes);
        LogDir {
            root,
            reserve,
            has_remote_guard: false.into(),
            remote: RemoteFiles::default(),
            startup_state: OnceLock::new(),
        }
    }

    /// Where it is.
    pub fn path(&self) -> &Path {
        self.root.path()
    }

    /// The id that registrations and partition records know it by.
    pub fn id(&self) -> DirectoryId {
        self.root.id()
    }

    /// The place of the [`RemoteFiles`].
    pub(crate) fn remote_root(&self) -> Root<'_> {
        Root { path: self.path(), reserve: Some(&self.reserve) }
    }

    /// Keeps what the start has found, once the journals are replayed.
    pub(crate) fn note_startup_state(&self, state: StartupState) {
        self.startup_state.get_or_init(|| state);
    }

    /// What the last run has left.
    ///
    /// # Panics
    /// While the journals are being replayed: there is no image yet, and no partition.
    pub fn startup_state(&self) -> &StartupState {
        self.startup_state.get().expect("the first image comes when it is known")
    }
}
