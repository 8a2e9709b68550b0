//! `uringlog backup`: copies a data directory, the *source*, as of one instant. The copy looks like
//! the directory of a cleanly stopped Kafka broker.
//!
//! 1. `live`, `stopped` or `store` fixes where each log ends, and opens its segments.
//! 2. `reuse` finds the bytes that the previous backup, or an interrupted run, has copied already.
//! 3. `copy` copies the remaining bytes and checks each batch.
//! 4. `folder` links all the copies into a new directory, where recovery makes the indexes.
//! 5. `inventory` reads that directory and the previous backup, and `comparison` decides whether
//!    the new backup is worse.
//! 6. `destination` exchanges the two backups.
//!
//! `directory` runs these steps. `remote` backs up to a bucket, and leaves step 4 to the restore.
//! `restore` copies a backup into a new data directory.
//!
//! No file of a finished backup is ever written again, and no file of the source at all.
//!
//! This module is not a stable interface.

mod error;

mod files;

mod meter;

mod manifest;

mod source;

mod tiered;

mod dependencies;

mod live;

mod stopped;

mod served;

mod destination;

mod pool;

mod reuse;

mod copy;

mod folder;

mod overlap;

mod comparison;

mod inventory;

mod secrets;

mod permissions;

mod job;

mod store;

mod directory;

mod remote;

pub mod restore;

use std::fs;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::{Path, PathBuf};

pub use comparison::Regression;
pub(crate) use destination::WORK_SUFFIX;
pub use error::BackupError;
use error::failed;
pub(crate) use inventory::image_in;
use job::Job;
pub use source::SourceState;
pub use tiered::Dependency;

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::store::is_store;
use crate::bucket::Location;
use crate::config::ServerConfig;
use crate::format::properties::{self, MetaProperties};
use crate::units::{BrokerId, Timestamp};

/// The number of partitions that are processed at a time. A small partition spends most of its time
/// in syncs.
const THREADS: usize = 4;

/// The options of `uringlog backup`.
#[derive(Clone, Debug, Default)]
pub struct BackupOptions {
    /// The data directory.
    pub directory: PathBuf,
    /// The place of the backup: a directory, or `s3://BUCKET/PREFIX`.
    pub destination: PathBuf,
    /// The number of backups that a bucket keeps; by default as many as the previous run kept.
    pub keep: Option<NonZeroUsize>,
    /// The folder for the temporary files of a backup to a bucket.
    pub work_parent: Option<PathBuf>,
    /// The highest rate at which records may be read.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Whether the previous backup's records are read and checked before they are reused.
    pub rechecks: bool,
    /// Whether damage in the source is only a warning.
    pub allows_damage: bool,
    /// Whether the previous backup is replaced even by a worse one. Damage is then a warning too.
    pub accepts_loss: bool,
    /// The settings with a bucket's endpoint and keys; by default those of the AWS tools.
    pub config: Option<ServerConfig>,
    /// Whether progress goes to standard error.
    pub shows_progress: bool,
}

impl BackupOptions {
    /// Whether damage is only a warning.
    fn tolerates_damage(&self) -> bool {
        self.allows_damage || self.accepts_loss
    }
}

/// A finished backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    /// The state that the source was in.
    pub state: SourceState,
    /// The broker of a cluster whose replicas were copied; it is `None` for a standalone server.
    pub member: Option<BrokerId>,
    /// The backup's number among the backups of a bucket.
    pub number: Option<u64>,
    /// The instant that the backup shows.
    pub time: Timestamp,
    /// The number of partitions, including those of internal topics and the metadata log.
    pub partitions: usize,
    /// The size of all segments.
    pub bytes: u64,
    /// The bytes that an earlier run had copied.
    pub reused_bytes: u64,
    /// The bytes that are new, and that share their blocks with the source.
    pub cloned_bytes: u64,
    /// Set if the backup lists segments of tiered topics, which stay in their bucket.
    pub tiered: Option<Dependency>,
    /// A line for each thing that is damaged, left out or replaced.
    pub warnings: Vec<String>,
}

/// Takes a backup.
///
/// # Errors
/// [`BackupError`]. The previous backup is then unchanged.
pub fn run(options: &BackupOptions) -> Result<Summary, BackupError> {
    if Location::of(&options.directory)?.is_some() {
        return Err(BackupError::RemoteDirectory);
    }
    let identity = read_identity(&options.directory)?;
    match Location::of(&options.destination)? {
        Some(_) if is_store(&options.directory) => Err(BackupError::StoreToBucket),
        Some(location) => remote::run(options, &identity, &location),
        None if options.keep.is_some() => Err(BackupError::OnlyForBuckets("--keep")),
        None if options.work_parent.is_some() => Err(BackupError::OnlyForBuckets("--work-dir")),
        None => directory::run(options, &identity),
    }
}

/// Reads the source's `meta.properties`. A store of the library has none, and gets a substitute.
fn read_identity(directory: &Path) -> Result<MetaProperties, BackupError> {
    // A directory that is absent or unreadable is reported under its own name.
    fs::read_dir(directory).map_err(failed("read", directory))?;
    if is_store(directory) {
        return Ok(store::identity());
    }

    let path = directory.join(properties::FILE_NAME);
    if !path.try_exists().map_err(failed("read", &path))? {
        return Err(BackupError::NoData(directory.to_owned()));
    }
    let bytes = fs::read(&path).map_err(failed("read", &path))?;
    if bytes == properties::UNFINISHED_RESTORE.as_bytes() {
        return Err(DirectoryError::UnfinishedRestore(directory.to_owned()).into());
    }
    properties::parse(&bytes).map_err(std::io::Error::other).map_err(failed("read", &path))
}

/// Fails if the new backup is worse than the previous one, unless the operator accepts the loss.
/// Returns a warning for each accepted regression.
fn check_regressions(
    options: &BackupOptions,
    destination: &Path,
    regressions: Vec<Regression>,
) -> Result<Vec<String>, BackupError> {
    if !regressions.is_empty() && !options.accepts_loss {
        return Err(BackupError::Worse(destination.to_owned(), regressions));
    }
    let warning = |regression| format!("the backup is replaced although {regression}");
    Ok(regressions.iter().map(warning).collect())
}
