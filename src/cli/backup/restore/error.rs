//! The errors of a restore.

use std::path::PathBuf;

use crate::backup::error::{BackupError, listed};
use crate::bucket::Location;
use crate::inspect::verify::VerifyError;

/// The reason why a restore has failed. The backup is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The directory that is named as the backup has no manifest.
    #[error(
        "{} is no backup: it has no uringlog-backup.json. The backup comes first, then the new \
         directory; `uringlog backup` copies a data directory", .0.display()
    )]
    NoBackup(PathBuf),
    /// A backup was killed between the two renames with which it replaces the previous backup.
    #[error("an interrupted run has left the backup in {}: restore that directory", .0.display())]
    MovedAside(PathBuf),
    /// Another process has locked the backup, and may write to it.
    #[error(
        "{} is in use: wait for the backup to it, or stop the server that runs on it", .0.display()
    )]
    InUse(PathBuf),
    /// The backup's newest records may be in commit journals.
    #[error(
        "a server has run on {path} and was not stopped cleanly: `uringlog backup {path} COPY` \
         recovers a copy with all its records, which can be restored", path = .0.display()
    )]
    Crashed(PathBuf),
    /// The new directory would lie in the backup.
    #[error("{} lies inside the backup: name a place apart from it", .0.display())]
    Nested(PathBuf),
    /// The new directory already has files.
    #[error(
        "{} is not empty (it has {name}), so it is left alone: name a new directory, or rename \
         this one. It may have newer records than the backup", directory.display()
    )]
    NotEmpty {
        /// The new directory.
        directory: PathBuf,
        /// The name of one of the directory's entries.
        name: String,
    },
    /// Another process writes to the new directory.
    #[error("{} is in use by a server or another restore: name a new directory", .0.display())]
    Busy(PathBuf),
    /// The backup fails its checks.
    #[error(
        "the backup in {} is damaged, and nothing was restored:{}\nRestore another backup if \
         there is one. --allow-damage copies this one as it is, for `uringlog repair`; damaged or \
         missing records are then lacking", .0.display(), listed(.1)
    )]
    Damaged(PathBuf, Vec<String>),
    /// No file list lies under the prefix.
    #[error("{0} has no backup: check the prefix, and that `uringlog backup` has finished once")]
    EmptyPrefix(Location),
    /// The bucket has other backups than the chosen one.
    #[error("{0} has no backup {1}: --list shows its backups")]
    NoSuchBackup(Location, u64),
    /// The chosen backup's file list cannot be read.
    #[error("{0} is damaged: find another backup with --list, and choose it with --backup")]
    DamagedList(String),
    /// An object of the backup is missing or changed.
    #[error(
        "the backup is damaged, and nothing was restored: {0}. If the server still has its data, \
         repair the backup with `uringlog backup --recheck`. Otherwise choose another backup with \
         --list and --backup, or add --allow-damage to restore this one without the damaged records"
    )]
    DamagedObject(String),
    /// A newer backup has deleted the chosen one during the restore.
    #[error(
        "a newer backup has replaced backup {0} during the restore: pause the backups or raise \
         their --keep, and run the command again"
    )]
    Replaced(u64),
    /// The backup can't be checked at all.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// A step that backups use too has failed, such as an operation on a file.
    #[error(transparent)]
    File(#[from] BackupError),
}
