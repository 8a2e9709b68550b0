//! Recovers a data directory without serving it: does the work of a start, and then that of a stop.
//!
//! For a cluster's member, only the journals are replayed. The cluster decides which of its records
//! count, so its logs are left to the next start.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::broker::files::directory::{DataDirectory, DirectoryError};
use crate::broker::files::{capacity, member, remote_guard, store};
use crate::broker::state::commands::Opened;
use crate::disk::lock::DirectoryLock;
use crate::format::properties;
use crate::internals::fs;
use crate::log::JournalReplay;
use crate::server::engine_choice;
use crate::server::lifecycle::{self, Server, ServerOptions, StartError, StopError};
use crate::server::memory;
use crate::server::ports::Ports;
use crate::server::recorded_settings::RecordedSettings;
use crate::shard::journals::{Journals, are_journals_retired, replay_journals, retire_journals};
use crate::shard::now;
use crate::units::BrokerId;

/// An interval that keeps retention from running during a recovery.
const NEVER_MS: u64 = u64::MAX;

/// The reason for which a directory could not be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// No broker has ever used the directory.
    #[error("{}: no data directory: it has no {}", .0.display(), properties::FILE_NAME)]
    NoData(PathBuf),
    /// The directory is a store of the library, which a recovery would take over.
    #[error(
        "{}: it is a store of the library, and nothing was changed. A program recovers it by \
         opening it; `uringlog serve` recovers it too, and takes it over for good",
        .0.display()
    )]
    Store(PathBuf),
    /// The metadata log is missing, so no partition is known.
    #[error(
        "{}: it has no __cluster_metadata-0, so no partition in it is known; nothing was changed",
        .0.display()
    )]
    NoMetadata(PathBuf),
    /// The metadata log is empty even after the replay of the journals, so no partition is known.
    #[error(
        "{}: __cluster_metadata-0 has no records, so no partition is known; what the journals had \
         is in place ({journals}), but no partition was recovered", .directory.display()
    )]
    EmptyMetadata {
        /// The directory.
        directory: PathBuf,
        /// The result of replaying the journals.
        journals: JournalReplay,
    },
    /// The directory can't be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The directory can't be closed in order.
    #[error("recovered, but not closed in order: {0}; recover again, or serve")]
    Stop(#[from] StopError),
}

/// The outcome of a recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// The last stop was orderly, and nothing was changed.
    Clean,
    /// The directory belongs to a cluster's member. The journals were replayed into its segments,
    /// and it is not marked as stopped cleanly.
    Member(JournalReplay),
    /// The directory is now as an orderly stop leaves it.
    Done {
        /// The result of replaying the journals.
        journals: JournalReplay,
        /// A report on each partition's files.
        partitions: Vec<Opened>,
    },
}

impl Recovery {
    /// Whether something that was stored could not be kept. A torn tail alone is what nobody was
    /// told to be stored, also one that was set aside because it has a hole.
    /// Whether something that was stored could not be kept. A torn tail alone is no loss, because
    /// its records were never acknowledged. That also holds for a tail that was set aside because
    /// it has a hole.
    pub fn is_lossy(&self) -> bool {
        let has_lost_records = |(_, report): &Opened| {
            let has_synced_damage = report.damages.iter().any(|damage| !damage.was_unsynced);
            has_synced_damage || !report.gaps.is_empty() || !report.kept.is_empty()
        };
        match self {
            Recovery::Clean => false,
            Recovery::Member(journals) => journals.is_lossy() || !journals.conflicts.is_empty(),
            Recovery::Done { journals, partitions } => {
                journals.is_lossy() || partitions.iter().any(has_lost_records)
            }
        }
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Recovery::Clean => {
                writeln!(f, "clean: the last stop was in order, nothing was changed")
            }
            Recovery::Member(journals) => {
                write_replay(f, journals)?;
                if journals.conflicts.is_empty() {
                    writeln!(
                        f,
                        "cluster member: the segments have all that the journals had. The next \
                         start checks the logs and claims no clean stop"
                    )
                } else {
                    writeln!(
                        f,
                        "cluster member: some acknowledged records are only in \
                         conflict-*.journal, which Apache Kafka does not read; start uringlog"
                    )
                }
            }
            Recovery::Done { journals, partitions } => {
                write_replay(f, journals)?;
                for ((topic, partition), report) in partitions {
                    writeln!(f, "{topic}-{partition}: {report}")?;
                }
                let count = partitions.len();
                let loss =
                    if self.is_lossy() { "; not everything could be kept, see above" } else { "" };
                writeln!(f, "recovered: {count} partitions are closed in order{loss}")
            }
        }
    }
}

fn write_replay(f: &mut fmt::Formatter<'_>, replay: &JournalReplay) -> fmt::Result {
    if replay.journals.is_empty() { writeln!(f, "no journal") } else { writeln!(f, "{replay}") }
}

/// Does to a data directory what a start and an orderly stop would do, without opening a port. The
/// journals are replayed, and every partition that the metadata log knows is recovered and closed.
/// The addresses in `options` are ignored.
///
/// # Errors
/// [`RecoverError`]. Another recovery, or a start, then begins anew.
pub fn recover(mut options: ServerOptions) -> Result<Recovery, RecoverError> {
    lifecycle::check_shard_count(&options)?;
    if store::has_marker(&options.directory) {
        return Err(RecoverError::Store(options.directory));
    }
    if !fs::is_file(options.directory.join(properties::FILE_NAME)) {
        return Err(RecoverError::NoData(options.directory));
    }
    if options.config.cluster.is_some() || member::is_member(&options.directory) {
        return Ok(recover_member(&options.directory, options.config.node_id)?);
    }

    let chosen = engine_choice::choose(&mut options)?;
    options.config.fit_memory(memory::cgroup_limit(), options.shards);
    capacity::fit(&mut options.config, chosen.kind, options.shards);
    // The cleanup policy decides whether a gap between segments is a loss.
    let recorded = RecordedSettings::read(&options.directory);
    recorded.keep_retention(&mut options.config);
    options.config.coordinators.groups.retention_ms = i64::MAX;
    options.config.first_task_delay_ms = NEVER_MS;
    options.config.retention_check_ms = NEVER_MS;
    options.config.cleaner.is_enabled = false;

    let directory = DataDirectory::open(&options.directory, options.config.node_id, None, now())
        .map_err(StartError::from)?;
    let root = directory.path();
    let id = directory.id();
    remote_guard::update(root).map_err(StartError::from)?;
    if are_journals_retired(root, id).map_err(StartError::from)? && directory.was_clean {
        return Ok(Recovery::Clean);
    }
    if directory.metadata_log().map_err(StartError::from)?.is_none() {
        return Err(RecoverError::NoMetadata(options.directory));
    }

    recorded.mark_backup(root).map_err(StartError::from)?;
    directory.begin().map_err(StartError::from)?;
    // `u32::MAX` keeps all journals, emptied, for the next server, however many shards it has.
    let replayed = replay_journals(root, id, u32::MAX).map_err(StartError::from)?;
    let metadata_log = directory.metadata_log().map_err(StartError::from)?;
    if !metadata_log.is_some_and(|log| log.has_records) {
        let directory = options.directory;
        return Err(RecoverError::EmptyMetadata { directory, journals: replayed });
    }

    // `were_empty: false` has every partition checked, whatever the clean marker says.
    let journals = Journals {
        were_empty: false,
        replayed: replayed.clone(),
        files: Vec::new(),
        line: String::new(),
    };
    let no_ports = Ports::default();
    let server =
        Server::open(options, chosen, directory, |_: &_| Ok(journals), None, no_ports, None)?;
    let partitions = server.wait_until_ready(|| false).expect("nobody gives up");
    // The next server may be Kafka, which would not lower the offsets.
    server.await_lowering();
    match server.stop() {
        // Only tiered folders without a catalog are left unrecovered. Kafka recovers its own.
        Ok(()) | Err(StopError::Unrecovered(_)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(Recovery::Done { journals: replayed, partitions })
}

/// Replays the journals of a cluster's member. `node` is used only if `meta.properties` is damaged.
fn recover_member(root: &Path, node: BrokerId) -> Result<Recovery, StartError> {
    let lock = DirectoryLock::open(root).map_err(DirectoryError::from)?;
    let bytes = fs::read(root.join(properties::FILE_NAME)).unwrap_or_default();
    let node = properties::parse(&bytes).map_or(node, |identity| identity.node_id);
    let directory = DataDirectory::open_locked(root, lock, node, None, now())?;
    directory.begin()?;
    let replayed = replay_journals(root, directory.id(), u32::MAX)?;
    remote_guard::update(root)?;
    // Without journals, Apache Kafka can start on the directory, unless records are only in the
    // bucket.
    retire_journals(root)?;
    Ok(Recovery::Member(replayed))
}
