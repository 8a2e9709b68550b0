//! The marker that tells a copy of a backup, made to be served, from the backup itself. Both have
//! the backup's manifest.

use std::path::Path;

use crate::broker::files::directory::{DirectoryError, replace};
use crate::format::root_files::BACKUP_RESTORED;

const TEXT: &str = "This data directory was made from a backup, and is no backup itself.\n";

/// Writes the marker durably.
pub fn mark(copy: &Path) -> Result<(), DirectoryError> {
    replace(&copy.join(BACKUP_RESTORED), TEXT.as_bytes())
}
