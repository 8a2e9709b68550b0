//! Why a directory is not converted.

use std::path::{Path, PathBuf};

use crate::broker::files::directory::DirectoryError;
use crate::inspect::image::ReadError;

/// How many things a message names before it counts the rest.
const NAMED_MAX: usize = 10;

/// The reason and its remedy.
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
        /// The directory that it is about.
        path: PathBuf,
        /// What is wrong, and what to do.
        reason: String,
    },
}

pub(super) fn refused(path: &Path, reason: impl Into<String>) -> ConvertError {
    ConvertError::Refused { path: path.to_owned(), reason: reason.into() }
}

/// For what a file operation returns.
pub(super) fn failed(path: &Path) -> impl FnOnce(std::io::Error) -> ConvertError {
    |error| DirectoryError::File { path: path.to_owned(), error }.into()
}

/// The first few of them, and how many more there are.
pub(super) fn listed(items: &[String], separator: &str) -> String {
    let named = items[..items.len().min(NAMED_MAX)].join(separator);
    match items.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named}{separator}and {more} more"),
    }
}
