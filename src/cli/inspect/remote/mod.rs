//! `uringlog remote download`, `repair` and `take-over`. They change a stopped data directory,
//! and delete no object. After a kill the directory can be served, and a second run finishes.

mod directory;

mod download;

mod local_damage;

mod staging;

mod side_files;

mod metadata_log;

pub mod takeover;

mod repair;

mod lost_folders;

mod unlisted;

mod import;

mod rebuild;

mod orphans;

mod survey;

mod mending;

mod rewrite;

mod fetched_log;

mod substitutes;

mod evidence;

mod losses;

use std::io;
use std::path::Path;

pub use download::{DownloadOptions, Downloaded, download};
pub use repair::{RepairOptions, Repaired, repair};

use crate::broker::files::directory::DirectoryError;
use crate::bucket::BucketError;
use crate::disk::log_file::LogFileError;
use crate::inspect::convert::ConvertError;
use crate::tiered::objects::ObjectError;

/// The most objects that a tool reads at a time.
pub const READS_MAX: usize = 4;
/// A tool reads an object in ranges of this size.
pub const RANGE_BYTES: u64 = 8 << 20;

/// The remedy for an object whose records are nowhere else, if a listing may not show its damage.
pub(super) const RESTORE_OR_RECHECK: &str = "put the object back, or stop the server and give its \
    records up with `uringlog remote repair --accept-loss`; if that finds no fault, add --recheck \
    and --topic";

/// Why a command fails, with the remedy.
#[derive(Debug, thiserror::Error)]
pub enum RemoteError {
    /// The directory is in use, or a file cannot be read or written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The metadata cannot be read, or a file cannot be replaced.
    #[error(transparent)]
    Root(#[from] ConvertError),
    /// A segment cannot be read.
    #[error(transparent)]
    Log(#[from] LogFileError),
    /// A request to the object store has failed.
    #[error(transparent)]
    Store(#[from] BucketError),
    /// A `.log` object is missing or damaged.
    #[error("{0}; {RESTORE_OR_RECHECK}")]
    Damaged(ObjectError),
    /// Neither the options nor the directory name a bucket.
    #[error("the directory records no bucket; name it with --remote s3://BUCKET/PREFIX")]
    NoBucket,
    /// A check has failed.
    #[error("{0}")]
    Refused(String),
}

fn failed(path: &Path) -> impl Fn(io::Error) -> RemoteError {
    |error| DirectoryError::File { path: path.to_owned(), error }.into()
}
