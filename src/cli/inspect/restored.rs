//! Marks a directory that was restored from a backup in order to be served. Such a directory has
//! the backup's manifest, so only the marker file distinguishes it from the backup itself.

use std::path::Path;

use crate::broker::files::directory::{DirectoryError, replace};
use crate::format::root_files::BACKUP_RESTORED;

const TEXT: &str = "This data directory was made from a backup, and is no backup itself.\n";

/// Writes the marker durably.
pub fn mark(copy: &Path) -> Result<(), DirectoryError> {
    replace(&copy.join(BACKUP_RESTORED), TEXT.as_bytes())
}
