//! The names at the root of a data directory, other than partitions' folders.
//!
//! If this layer has a module for a file's format, that module defines the file's name. The other
//! names are defined here. [`is_own`] knows both groups. Add each new file to its table, or a
//! backup will treat that file as one of the operator's.

use crate::format::{
    checkpoint, checksums, clean_shutdown, durable_points, journal, journal_count, loss_report,
    properties, store_files,
};

/// The file that a program locks while it uses the directory.
pub const LOCK: &str = ".lock";
/// The first metadata of a cluster, as Kafka's storage tool writes it.
pub const BOOTSTRAP: &str = "bootstrap.checkpoint";
/// The folder in which Kafka's tiered storage caches indexes.
pub const REMOTE_INDEXES: &str = "remote-log-index-cache";
/// An empty folder that keeps Kafka from starting while records are only in a bucket.
pub const REMOTE_GUARD: &str = "RUN_uringlog_remote_download_BEFORE_STARTING_KAFKA";
/// Kafka's temporary file for [`checkpoint::LOG_STARTS`]. The server leaves it empty, as a marker
/// that vanishes when another program writes that checkpoint.
pub const LOG_STARTS_MARKER: &str = "log-start-offset-checkpoint.tmp";
/// The id of the machine's boot in which the last server became ready.
pub const BOOT_ID: &str = "boot-id";
/// The marker of a server whose default was the page-cache mode.
pub const PAGE_CACHE_MODE: &str = "uringlog-page-cache";
/// The ends that logs have lost, until all consumer groups have gone back to them.
pub const CUTS: &str = "uringlog-cuts.jsonl";
/// The marker of a directory that a member of a cluster has used.
pub const CLUSTER_MEMBER: &str = "cluster-member";
/// The findings that a cluster member must remember across a restart, such as that its data
/// directory was restored to an earlier state.
pub const CLUSTER_MARKS: &str = "cluster-marks.json";
/// The suffix of each file that preserves committed batches which a follower has truncated.
pub const TRUNCATED_SUFFIX: &str = ".truncated";
/// The name of a `.truncated` file until it is complete.
pub const TRUNCATED_DRAFT: &str = "unfinished.truncated.tmp";
/// A standalone server's metadata, for the controllers of a new cluster.
pub const CLUSTER_FOUNDING: &str = "cluster-founding.checkpoint";
/// The retention and access settings of the last server.
pub const SETTINGS: &str = "uringlog-settings.json";
/// The retention settings of the other brokers of a cluster.
pub const CLUSTER_RETENTION: &str = "cluster-retention.json";
/// The position at which the scrubber, which verifies stored batches, resumes an unfinished pass.
pub const SCRUB_POSITION: &str = "scrub-position";
/// The file with which a running server reserves space for the case of a full disk.
pub const RESERVE: &str = "uringlog-reserve";
/// The manifest that makes a directory a backup.
pub const BACKUP_MANIFEST: &str = "uringlog-backup.json";
/// The marker of a data directory that was made from a backup, and has its manifest.
pub const BACKUP_RESTORED: &str = "uringlog-backup.restored";
/// A file that earlier releases left in a backup on which they had run.
pub const BACKUP_SERVED: &str = "uringlog-backup.served";
/// The bucket and prefix of the tiered topics.
pub const REMOTE_LOCATION: &str = "uringlog-remote.json";
/// The proof that this directory, and not a copy of it, owns the prefix in [`REMOTE_LOCATION`].
pub const REMOTE_OWNER: &str = "uringlog-remote-owner.json";
/// The tiered partitions, and when their records were deleted.
pub const REMOTE_DELETIONS: &str = "uringlog-remote-deletions.json";
/// The report of `uringlog repair`.
pub const REPAIR_REPORT: &str = "repair-report.txt";
/// The file system's own folder, if the directory is a mount point.
pub const LOST_AND_FOUND: &str = "lost+found";

const OWN: &[&str] = &[
    LOCK,
    BOOTSTRAP,
    REMOTE_INDEXES,
    REMOTE_GUARD,
    BOOT_ID,
    PAGE_CACHE_MODE,
    CUTS,
    CLUSTER_MEMBER,
    CLUSTER_MARKS,
    CLUSTER_FOUNDING,
    SETTINGS,
    CLUSTER_RETENTION,
    SCRUB_POSITION,
    RESERVE,
    BACKUP_MANIFEST,
    BACKUP_RESTORED,
    BACKUP_SERVED,
    REMOTE_LOCATION,
    REMOTE_OWNER,
    REMOTE_DELETIONS,
    REPAIR_REPORT,
    checkpoint::RECOVERY_POINTS,
    checkpoint::LOG_STARTS,
    checkpoint::HIGH_WATERMARKS,
    checkpoint::FIRST_DIRTY,
    checksums::CHECKSUMS_NAME,
    clean_shutdown::FILE_NAME,
    durable_points::FILE_NAME,
    journal_count::FILE_NAME,
    journal_count::KAFKA_GUARD_NAME,
    loss_report::FILE_NAME,
    properties::FILE_NAME,
    store_files::MARKER_NAME,
];

/// Whether a server or a tool creates a file or folder of this name at the root. That includes
/// journals and temporary files.
pub fn is_own(name: &str) -> bool {
    if name.starts_with(journal_count::SETTINGS_MARKER_NAME) {
        return true;
    }
    let final_name =
        name.strip_suffix(".tmp").or_else(|| name.strip_suffix(".new")).unwrap_or(name);
    // A damaged journal is kept under its name, followed by `.damaged-` and more.
    let journal_name = match final_name.split_once(".damaged-") {
        Some((original_name, _)) => original_name,
        None => final_name,
    };
    OWN.contains(&final_name) || journal::shard_of(journal_name).is_some()
}
