//! A folder that must not outlast a failure, because it may hold a whole segment.

use std::fs;
use std::path::{Path, PathBuf};

/// The folder is removed when this is dropped.
pub(super) struct WorkFolder {
    path: PathBuf,
    is_kept: bool,
}

impl WorkFolder {
    pub fn new(path: PathBuf) -> WorkFolder {
        WorkFolder { path, is_kept: false }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for WorkFolder {
    fn drop(&mut self) {
        if !self.is_kept {
            // The server's next start removes a folder that stays.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}
