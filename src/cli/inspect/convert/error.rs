//! The error of a conversion, and helpers that build its messages.

use std::path::{Path, PathBuf};

use crate::broker::files::directory::DirectoryError;
use crate::inspect::image::ReadError;

/// The number of items that a message names. It only counts the rest.
const NAMED_MAX: usize = 10;

/// The reason why a directory is not converted. The message includes the remedy.
#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    /// A file can't be read or written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The metadata log can't be read.
    #[error("{0}; nothing was changed. `uringlog verify` says more")]
    Metadata(#[from] ReadError),
    /// A check has failed.
    #[error("{}: {reason}. Nothing was changed", .path.display())]
    Refused {
        /// The directory that has failed the check.
        path: PathBuf,
        /// The problem and its remedy.
        reason: String,
    },
}

pub(super) fn refused(path: &Path, reason: impl Into<String>) -> ConvertError {
    ConvertError::Refused { path: path.to_owned(), reason: reason.into() }
}

/// Returns a function for `map_err` that adds the path to the error of a file operation.
pub(super) fn file_error(path: &Path) -> impl FnOnce(std::io::Error) -> ConvertError {
    |error| DirectoryError::File { path: path.to_owned(), error }.into()
}

/// Joins the first few items, and appends the number of the others.
pub(super) fn join_first_few(items: &[String], separator: &str) -> String {
    if items.len() <= NAMED_MAX {
        return items.join(separator);
    }
    let (named, others) = items.split_at(NAMED_MAX);
    format!("{}{separator}and {} more", named.join(separator), others.len())
}
