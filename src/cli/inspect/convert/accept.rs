//! Clears the [marks](crate::broker::files::marks) of a stopped broker at the operator's request.
//! A mark records a problem that the broker has found and must remember across restarts.
//!
//! The file of the marks changes last, so a second run finishes an interrupted one.

use std::path::{Path, PathBuf};

use super::error::ConvertError;
use super::root::{PUBLIC, Root, metadata_key};
use crate::broker::files::marks::{self, ControllerLog, Marks};
use crate::format::clean_shutdown;

/// The marks that were cleared.
#[derive(Clone, Default, Debug)]
pub struct Accepted {
    /// Whether the broker had found another metadata log at the controllers.
    pub is_other_log: bool,
    /// The new name of the broker's copy of the old metadata log.
    pub old_metadata: Option<PathBuf>,
    /// The partitions that had not caught up since the directory was found to be an old copy.
    pub old_copy: Vec<String>,
    /// Whether the marks could not be read.
    pub was_unreadable: bool,
}

/// Clears the marks, unless this is a dry run.
///
/// # Errors
/// The directory is in use, is no data directory, or can't be written.
pub fn accept(directory: &Path, is_dry_run: bool) -> Result<Accepted, ConvertError> {
    let root = Root::read(directory)?;
    let stored_marks = Marks::read(&root.path);
    let was_unreadable = stored_marks.is_err();
    let Marks { mut controller_log, old_copy, .. } = stored_marks.unwrap_or_default();
    let is_other_log = controller_log == ControllerLog::Other;
    let has_marks = is_other_log || was_unreadable || !old_copy.is_empty();

    let old_copy = old_copy.into_iter().collect();
    let mut accepted = Accepted { is_other_log, old_metadata: None, old_copy, was_unreadable };
    if is_dry_run || !has_marks {
        return Ok(accepted);
    }

    if is_other_log {
        accepted.old_metadata = root.put_aside(&metadata_key())?;
        controller_log = ControllerLog::Accepted;
    }
    if root.path.join(clean_shutdown::FILE_NAME).exists() {
        root.withdraw_epoch()?;
    }
    let cleared = Marks { controller_log, ..Marks::default() };
    root.write(marks::FILE_NAME, cleared.encode().as_bytes(), PUBLIC)?;
    Ok(accepted)
}
