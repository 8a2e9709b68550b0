//! The errors of a backup. The *source* is the data directory that is backed up.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use super::comparison::Regression;
use crate::broker::files::directory::DirectoryError;
use crate::broker::files::store::StoreFileError;
use crate::bucket::{BucketError, Location};
use crate::config::ConfigError;
use crate::log::OpenError;
use crate::server::RecoverError;
use crate::tiered::owner;

/// The number of entries of a list that a message shows. The others are only counted.
const LISTED_MAX: usize = 10;

/// The reason why a backup has failed. The previous backup is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file of `--config` is refused.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An operation on a file or folder has failed.
    #[error("cannot {what} {}: {error}", path.display())]
    Io {
        /// The operation, as a verb such as "read".
        what: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// The process may have no further thread.
    #[error(transparent)]
    Thread(io::Error),
    /// No broker has used the source as its data directory.
    #[error("{} is no data directory: it has no meta.properties", .0.display())]
    NoData(PathBuf),
    /// The source needs a recovery, but lacks the metadata log that lists its partitions.
    #[error(
        "{} was not stopped cleanly, and has no __cluster_metadata-0 to recover it by: `uringlog \
         repair` with --to makes a usable copy", .0.display()
    )]
    NoMetadata(PathBuf),
    /// The source is a killed broker of a cluster, whose replicas only that cluster can recover.
    #[error(
        "{} belongs to a broker of a cluster, which is backed up while it runs or after a stop in \
         order; start it first", .0.display()
    )]
    Member(PathBuf),
    /// A program has the store open.
    #[error(
        "{} is a store that a program has open, so its files may lack the newest records; close \
         the store first", .0.display()
    )]
    OpenStore(PathBuf),
    /// The store was not closed.
    #[error(
        "{} is a store that was not closed in order, so its newest records may be only in its \
         journals; open it with its program, close it, and back it up then. A store does not \
         close in order while a log is unusable, which `uringlog verify` shows", .0.display()
    )]
    KilledStore(PathBuf),
    /// The store has a format that this release does not read.
    #[error(transparent)]
    Store(#[from] StoreFileError),
    /// A store cannot go to a bucket, where a backup's file list describes a server's directory.
    #[error("a store is backed up to a directory, not to a bucket")]
    StoreToBucket,
    /// The source and the backup would share files.
    #[error(
        "{} and {} are the same, or one lies inside the other: name a place apart from the data",
        .0.display(), .1.display()
    )]
    Nested(PathBuf, PathBuf),
    /// The destination has files, and is no backup.
    #[error(
        "{} is not empty and is no backup, so it is left alone: name a new or empty destination",
        .0.display()
    )]
    Foreign(PathBuf),
    /// The previous backup contains an unknown folder, which replacing the backup would remove.
    #[error("{} is no part of the backup, and would be removed: move it away", .0.display())]
    ForeignFolder(PathBuf),
    /// The previous backup may have records that the source lacks.
    #[error(
        "{path} is left as it is, because it may have records that the source lacks:{}\n\
         To keep both, back up somewhere else. To get the backup's records, run `uringlog \
         restore {path} NEW_DIR`. One run with --accept-loss replaces the backup, and loses for \
         good what only it has", listed(.1), path = .0.display()
    )]
    Worse(PathBuf, Vec<Regression>),
    /// The destination is another cluster's backup.
    #[error(
        "{path} is a backup of cluster {backup_cluster}, not of {source_cluster}, and may be the \
         only copy of its \
         records: name another destination. If that cluster's data directory was lost, run \
         `uringlog restore {path} NEW_DIR`", path = path.display()
    )]
    OtherCluster {
        /// The destination.
        path: PathBuf,
        /// The cluster id of the existing backup.
        backup_cluster: String,
        /// The cluster id of the source.
        source_cluster: String,
    },
    /// The destination is the backup of another broker of the cluster.
    #[error("{} is a backup of broker {id}: give each broker its own", .0.display(), id = .1)]
    OtherBroker(PathBuf, i32),
    /// The previous backup has a newer format than this release reads.
    #[error("a newer uringlog wrote {}: use that one, or another destination", .0.display())]
    Newer(PathBuf),
    /// The destination is a mount point, so it can't be exchanged with another directory.
    #[error(
        "{0} is a mount point, which cannot be replaced in one step: name a directory in it, such \
         as {0}/uringlog"
    )]
    MountPoint(String),
    /// The work folder can't be made beside the destination.
    #[error(
        "cannot make {}: {error}; a backup is put together beside DEST, so name a directory \
         inside one that this user may write to", path.display()
    )]
    NoWorkFolder {
        /// The folder for the unfinished backup.
        path: PathBuf,
        /// The operating system's error.
        error: io::Error,
    },
    /// Another user's run has left its work folder.
    #[error(
        "{} belongs to user {}, whose backup is running or was interrupted: run the command as \
         that user once, which removes it", .0.display(), .1
    )]
    OthersWorkFolder(PathBuf, u32),
    /// Another backup to the same destination is running.
    #[error("another backup to {} is running: wait for it, or end it", .0.display())]
    Busy(PathBuf),
    /// A server runs on the destination, or a restore reads it.
    #[error(
        "a server or a restore (process {}) runs on {}: wait for the restore, or name another \
         directory", .1, .0.display()
    )]
    Served(PathBuf, u32),
    /// A process holds the source's lock, and doesn't respond on the backup socket.
    #[error(
        "{} is in use, but not by a server that answers a backup ({reason}). If it is still \
         starting, try again; if it runs in a container, run the command in there; if it is Kafka \
         or an earlier uringlog, stop it first", directory.display()
    )]
    Unreachable {
        /// The source.
        directory: PathBuf,
        /// The error of the attempt to connect.
        reason: String,
    },
    /// The server doesn't serve this user.
    #[error("the server refuses: {0}")]
    Refused(String),
    /// The source has changed during each attempt.
    #[error("{0}; gave up after several attempts")]
    Changed(String),
    /// The source is damaged.
    #[error(
        "{0}. No backup was made or replaced. Add --allow-damage to back up what is sound, which \
         leaves out the damaged records. A repair of the source drops them too, so keep any \
         earlier backup that has them"
    )]
    Damaged(String),
    /// The bucket does not serve tiered objects that the backup would depend on.
    #[error(
        "no backup was made or replaced, because a restored server could not read these tiered \
         objects:{}\nPut them back, or copy them to a storage class that is no archive. `uringlog \
         verify --remote` on the source names other remedies. Add --allow-damage to back up \
         everything else", listed(.0)
    )]
    UnreadableObjects(Vec<String>),
    /// The source is a copy, or a former owner, of the directory that backs up to the destination.
    #[error(
        "{directory} is not the owner of {owned}, so it must not replace the owner's backups in \
         {destination}: name a new prefix. If it is to take the owner's place, run `uringlog \
         remote claim {directory} --remote {owned}` first"
    )]
    NotOwner {
        /// The source, quoted for a shell.
        directory: String,
        /// The prefix that has an owner, quoted for a shell.
        owned: String,
        /// The prefix of the backups.
        destination: String,
    },
    /// The destination has the backups of the owner of another tiered prefix than the source's.
    #[error(
        "the source is not the owner of {owned}, so it must not replace the owner's backups in \
         {destination}: name a new prefix. If the source has moved away from {owned}, and no \
         server uses that prefix any more, delete the object {owned}/{} and run the command again",
        owner::KEY
    )]
    OtherPrefix {
        /// The prefix of the backups.
        destination: String,
        /// The tiered prefix that the newest backup names.
        owned: String,
    },
    /// The destination may have the backups of the owner of another tiered prefix.
    #[error(
        "the backups in {destination} are those of a server with the tiered prefix {owned}, whose \
         owner cannot be checked: {error}. If that server still runs, name a new prefix. If the \
         source has taken its place, one run with --accept-loss continues its backups, and loses \
         for good what only the replaced ones have"
    )]
    UnknownOwner {
        /// The prefix of the backups.
        destination: String,
        /// The tiered prefix that the newest backup names.
        owned: String,
        /// The failed request to that prefix.
        error: BucketError,
    },
    /// The object store refuses uploads, even after the deletion of old backups.
    #[error(
        "{error}. No backup was made (old backups deleted: {deleted}). A run with a lower --keep \
         deletes old backups also in a full bucket, provided that the newest one is complete"
    )]
    StoreFull {
        /// The store's refusal.
        error: BucketError,
        /// The number of old backups that the run has deleted.
        deleted: usize,
    },
    /// The copy of a killed server's newest files can't be recovered.
    #[error("the server was killed, and a copy of its files cannot be recovered: {0}")]
    Recover(#[from] Box<RecoverError>),
    /// The indexes of a copied partition can't be made.
    #[error("cannot finish the copy of {0}: {1}")]
    Indexes(String, OpenError),
    /// A bucket is named as the data directory, so the arguments may be swapped.
    #[error(
        "the data directory cannot be in a bucket: write `uringlog backup DIR s3://BUCKET/PREFIX` \
         or `uringlog restore s3://BUCKET/PREFIX DIR`"
    )]
    RemoteDirectory,
    /// An option for buckets is given with a backup in a directory.
    #[error("{0} applies only to backups in a bucket (s3://BUCKET/PREFIX); leave it out")]
    OnlyForBuckets(&'static str),
    /// The temporary files of a backup to a bucket can't be written.
    #[error(
        "cannot write temporary files in {}: {}; name another directory with --work-dir",
        .0.display(), .1
    )]
    NoTemporaryFiles(PathBuf, io::Error),
    /// A run on another host, or with another work folder, holds the bucket's lock.
    #[error(
        "another backup to {0} is running: wait for it. If it was killed, its lock expires in {1} s"
    )]
    Locked(Location, i64),
    /// This run's lock in the bucket has expired, so another run may have deleted objects.
    #[error(
        "the lock in {0} could not be renewed in time: run the command again, which reuses the \
         uploaded data"
    )]
    LockExpired(Location),
    /// The object store has lost or changed an object that it acknowledged.
    #[error(
        "{0} was uploaded, but is now missing or changed: check the store and the bucket's \
         lifecycle rules, then run the command again with --recheck"
    )]
    NotStored(String),
    /// The newest backup in a bucket cannot be compared with the source.
    #[error(
        "the file list {0} is damaged, so the newest backup cannot be restored or compared with \
         the source: if the source is intact, run the command once with --accept-loss"
    )]
    DamagedList(String),
    /// The object store's listings contradict each other.
    #[error("the bucket did not list {0} at first, so no backup was made: run the command again")]
    Unlisted(String),
    /// The file list would be too large for a restore to read.
    #[error("the backup's file list would exceed {0} bytes: back up to a directory instead")]
    TooManyFiles(u64),
    /// A request to the object store has failed.
    #[error(transparent)]
    Bucket(#[from] BucketError),
    /// A file at the root of the copy can't be read or written.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
}

impl BackupError {
    /// Whether the copied data is kept for the next run. It is removed after any error that may
    /// mean that the disk is full.
    pub(super) fn is_worth_resuming(&self) -> bool {
        matches!(
            self,
            BackupError::ForeignFolder(_)
                | BackupError::Member(_)
                | BackupError::OtherCluster { .. }
                | BackupError::OtherBroker(..)
                | BackupError::Served(..)
                | BackupError::Unreachable { .. }
                | BackupError::Refused(_)
                | BackupError::Changed(_)
                | BackupError::Damaged(_)
        )
    }
}

/// Formats a list for a message. Each entry is indented, and follows a line break.
pub(super) fn listed(entries: &[impl Display]) -> String {
    let mut text = String::new();
    for entry in entries.iter().take(LISTED_MAX) {
        text += &format!("\n  {entry}");
    }
    let omitted = entries.len().saturating_sub(LISTED_MAX);
    if omitted > 0 {
        text += &format!("\n  and {omitted} more");
    }
    text
}

/// Returns a function for `map_err` that adds the operation and the path to an I/O error.
pub(super) fn failed(what: &'static str, path: &Path) -> impl Fn(io::Error) -> BackupError {
    move |error| BackupError::Io { what, path: path.to_owned(), error }
}
