//! Recovery without serving: what a start does to a directory, and then what a stop does.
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
use crate::server::lifecycle::{self, Server, ServerOptions, StartError, StopError};
use crate::server::memory;
use crate::server::ports::Ports;
use crate::server::restored::Recorded;
use crate::shard::journals::{Journals, are_journals_retired, replay_journals, retire_journals};
use crate::shard::now;
use crate::units::BrokerId;

/// Retention is nothing that recovery should run into.
const NEVER_MS: u64 = u64::MAX;

/// Why a directory could not be recovered.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory is none that a broker has used.
    #[error("{}: no data directory: it has no {}", .0.display(), properties::FILE_NAME)]
    NoData(PathBuf),
    /// Recovery would take a store of the library over.
    #[error(
        "{}: it is a store of the library, and nothing was changed. A program recovers it by \
         opening it; `uringlog serve` recovers it too, and takes it over for good",
        .0.display()
    )]
    Store(PathBuf),
    /// Nothing says which partitions there are.
    #[error(
        "{}: it has no __cluster_metadata-0, so no partition in it is known; nothing was changed",
        .0.display()
    )]
    NoMetadata(PathBuf),
    /// Not even the journals say which partitions there are.
    #[error(
        "{}: __cluster_metadata-0 has no records, so no partition is known; what the journals had \
         is in place ({journals}), but no partition was recovered", .directory.display()
    )]
    EmptyMetadata {
        /// The directory.
        directory: PathBuf,
        /// What the journals had.
        journals: JournalReplay,
    },
    /// It can't be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// It can't be closed in order.
    #[error("recovered, but not closed in order: {0}; recover again, or serve")]
    Stop(#[from] StopError),
}

/// What was found and done.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Recovery {
    /// The last stop was in order: nothing was changed.
    Clean,
    /// The directory of a cluster's member: its segments have what the journals had, and it claims
    /// no clean stop.
    Member(JournalReplay),
    /// The directory is now as a stop in order leaves it.
    Done {
        /// What the journals had.
        journals: JournalReplay,
        /// What each partition's files were like.
        partitions: Vec<Opened>,
    },
}

impl Recovery {
    /// Whether something that was stored could not be kept. A torn tail alone is what nobody was
    /// told to be stored, also one that was set aside because it has a hole.
    pub fn is_lossy(&self) -> bool {
        let (journals, partitions) = match self {
            Recovery::Clean => return false,
            Recovery::Member(journals) => {
                return journals.is_lossy() || !journals.conflicts.is_empty();
            }
            Recovery::Done { journals, partitions } => (journals, partitions),
        };
        let has_lost = |(_, it): &Opened| {
            let is_torn = it.damages.iter().all(|damage| damage.was_unsynced);
            !(is_torn && it.gaps.is_empty() && it.kept.is_empty())
        };
        journals.is_lossy() || partitions.iter().any(has_lost)
    }
}

impl fmt::Display for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Recovery::Done { journals, .. } | Recovery::Member(journals)) = self else {
            return writeln!(f, "clean: the last stop was in order, nothing was changed");
        };
        match journals.journals.is_empty() {
            true => writeln!(f, "no journal")?,
            false => writeln!(f, "{journals}")?,
        }
        let Recovery::Done { partitions, .. } = self else {
            if !journals.conflicts.is_empty() {
                return writeln!(
                    f,
                    "cluster member: some acknowledged records are only in conflict-*.journal, \
                     which Apache Kafka does not read; start uringlog"
                );
            }
            return writeln!(
                f,
                "cluster member: the segments have all that the journals had. The next start \
                 checks the logs and claims no clean stop"
            );
        };
        for ((topic, partition), report) in partitions {
            writeln!(f, "{topic}-{partition}: {report}")?;
        }
        let count = partitions.len();
        let loss = if self.is_lossy() { "; not everything could be kept, see above" } else { "" };
        writeln!(f, "recovered: {count} partitions are closed in order{loss}")
    }
}

/// Does to a data directory what a start and a stop in order would do, without a port: journals are
/// replayed, every partition that the metadata log knows is recovered and closed. Of the options,
/// those about addresses count for nothing.
///
/// # Errors
/// [`RecoverError`]; recovering again, or a start, begins anew.
pub fn recover(mut options: ServerOptions) -> Result<Recovery, RecoverError> {
    lifecycle::check(&options)?;
    if store::has_marker(&options.directory) {
        return Err(RecoverError::Store(options.directory));
    }
    if !fs::is_file(options.directory.join(properties::FILE_NAME)) {
        return Err(RecoverError::NoData(options.directory));
    }
    if options.config.cluster.is_some() || member::is_member(&options.directory) {
        return Ok(of_member(&options.directory, options.config.node_id)?);
    }
    let chosen = lifecycle::choose(options.engine, &mut options.config)?;
    options.config.fit_memory(memory::cgroup_limit(), options.shards);
    capacity::fit(&mut options.config, chosen.kind, options.shards);
    // The cleanup policy decides whether a gap between segments is a loss.
    let recorded = Recorded::read(&options.directory);
    recorded.keep_retention(&mut options.config);
    options.config.coordinators.groups.retention_ms = i64::MAX;
    options.config.first_task_delay_ms = NEVER_MS;
    options.config.retention_check_ms = NEVER_MS;
    options.config.cleaner.is_enabled = false;
    let opened = DataDirectory::open(&options.directory, options.config.node_id, None, now());
    let directory = opened.map_err(StartError::from)?;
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
    // They stay, empty, for the next server, however many shards it has.
    let replayed = replay_journals(root, id, u32::MAX).map_err(StartError::from)?;
    if !directory.metadata_log().map_err(StartError::from)?.is_some_and(|it| it.has_records) {
        let directory = options.directory;
        return Err(RecoverError::EmptyMetadata { directory, journals: replayed });
    }
    // Whatever the marker has said, every partition is looked at.
    let journals = Journals {
        were_empty: false,
        replayed: replayed.clone(),
        files: Vec::new(),
        line: String::new(),
    };
    let nobody = Ports::default();
    let server =
        Server::open(options, chosen, directory, |_: &_| Ok(journals), None, nobody, None)?;
    let partitions = server.wait_until_ready(|| false).expect("nobody gives up");
    match server.stop() {
        // Only tiered folders without a catalog are left unrecovered. Kafka recovers its own.
        Ok(()) | Err(StopError::Unrecovered(_)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(Recovery::Done { journals: replayed, partitions })
}

/// `node` counts only if `meta.properties` is damaged.
fn of_member(root: &Path, node: BrokerId) -> Result<Recovery, StartError> {
    let lock = DirectoryLock::open(root).map_err(DirectoryError::from)?;
    let bytes = fs::read(root.join(properties::FILE_NAME)).unwrap_or_default();
    let node = properties::parse(&bytes).map_or(node, |it| it.node_id);
    let directory = DataDirectory::open_locked(root, lock, node, None, now())?;
    directory.begin()?;
    let replayed = replay_journals(root, directory.id(), u32::MAX)?;
    remote_guard::update(root)?;
    // That lets Apache Kafka start on the directory, unless records are only in the bucket.
    retire_journals(root)?;
    Ok(Recovery::Member(replayed))
}
