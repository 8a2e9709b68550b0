//! Records in `uringlog-remote.json` that a directory was restored from a copy of its backups.

use std::path::Path;

use super::Root;
use crate::broker::files::directory::{DirectoryError, replace};
use crate::bucket::Location;
use crate::format::root_files::REMOTE_LOCATION;
use crate::tiered::document;

/// The extent of the copy that a directory was restored from.
pub enum RestoredCopy {
    /// The tiered prefix was copied too, to this location.
    WithTieredPrefix(Location),
    /// Only the backups were copied, to this location.
    OnlyBackups(Location),
}

impl RestoredCopy {
    /// Records the copy in the directory at `root`. Does nothing if that directory has no readable
    /// `uringlog-remote.json`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn record(&self, root: &Path) -> Result<(), DirectoryError> {
        let directory = Root { path: root, reserve: None };
        let Some(mut last) = directory.last_owned() else { return Ok(()) };
        match self {
            RestoredCopy::WithTieredPrefix(tiered) => {
                last.url = tiered.to_string();
                last.copied_backups = None;
            }
            RestoredCopy::OnlyBackups(backups) => last.copied_backups = Some(backups.to_string()),
        }
        replace(&root.join(REMOTE_LOCATION), &document::encode(&last))
    }
}

/// The URL of [`RestoredCopy::OnlyBackups`], until the directory becomes an owner.
pub fn copied_backups(root: &Path) -> Option<String> {
    let last = Root { path: root, reserve: None }.last_owned()?;
    last.copied_backups
}
