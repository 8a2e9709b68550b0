//! `uringlog backup`: a data directory as of one instant, as a cleanly stopped Kafka directory.
//!
//! 1. `live` or `stopped` fixes where each log ends, and opens its segments.
//! 2. `reuse` finds what the previous backup, or an interrupted run, has of them.
//! 3. `copy` copies the rest and checks each batch.
//! 4. `folder` links all of it into a new directory, where recovery makes the indexes.
//! 5. `inventory` reads that directory and the previous backup, and `comparison` decides whether
//!    the new one is worse.
//! 6. `destination` exchanges the two.
//!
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

pub mod restore;

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{fs, thread};

use indicatif::DecimalBytes;

pub use comparison::Regression;
use destination::Destination;
pub use error::BackupError;
use error::failed;
use inventory::Staged;
use manifest::{Lineage, Manifest};
use meter::Meter;
use pool::Pool;
use source::Source;
pub use source::SourceState;

use crate::broker::files::directory::{DataDirectory, DirectoryError};
use crate::broker::files::member;
use crate::broker::files::settings_record::{self, SettingsRecord};
use crate::disk::parallel;
use crate::format::properties::{self, MetaProperties};
use crate::shard::now;
use crate::sorting::DynSort;
use crate::units::{BrokerId, Offset, Timestamp};

/// How often the backup begins anew because the source has changed under it.
const ATTEMPTS_MAX: usize = 20;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Partitions that are worked on at a time. Most of the time of a small one goes into syncs.
const THREADS: usize = 4;

/// What the command line says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupOptions {
    /// The data directory.
    pub directory: PathBuf,
    /// Where the backup is.
    pub destination: PathBuf,
    /// How fast records may be read.
    pub bytes_per_second: Option<NonZeroU64>,
    /// Whether the previous backup's records are read before they are reused.
    pub rechecks: bool,
    /// Whether damage in the source is only a warning.
    pub allows_damage: bool,
    /// Whether the previous backup is replaced even by a worse one. Damage is then a warning too.
    pub accepts_loss: bool,
    /// Whether progress goes to standard error.
    pub shows_progress: bool,
}

/// A finished backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Summary {
    /// How the source was found.
    pub state: SourceState,
    /// The broker of a cluster whose replicas it has; `None` for a standalone server.
    pub member: Option<BrokerId>,
    /// The instant that it shows.
    pub time: Timestamp,
    /// Those of internal topics and the metadata log included.
    pub partitions: usize,
    /// The size of all segments.
    pub bytes: u64,
    /// How many of those an earlier run had copied.
    pub reused_bytes: u64,
    /// How many are new, and share their blocks with the source.
    pub cloned_bytes: u64,
    /// What is damaged, left out or replaced.
    pub warnings: Vec<String>,
}

/// What all steps of one attempt share.
struct Job<'a> {
    options: &'a BackupOptions,
    identity: &'a MetaProperties,
    /// Whether the source belongs to a broker of a cluster.
    is_member: bool,
    /// The manifest of the backup that the source was restored from.
    restored_from: Option<&'a Manifest>,
    destination: &'a Destination,
    meter: Meter,
    warnings: Mutex<Vec<String>>,
    /// The first damage that is not allowed, while the copy goes on for the comparison.
    damage: OnceLock<String>,
    /// Set if a server runs on the backup's file system. Held during a sync of records.
    shared_disk: OnceLock<Mutex<()>>,
}

/// Takes a backup.
///
/// # Errors
/// [`BackupError`]; the previous backup is as it was.
pub fn run(options: &BackupOptions) -> Result<Summary, BackupError> {
    let identity = identity(&options.directory)?;
    let mut destination = Destination::lock(&options.destination, &options.directory)?;
    let outcome = destination.inspect(&identity).and_then(|()| {
        if member::is_member(&options.directory) {
            destination.refuse_other_broker(identity.node_id)?;
        }
        let accepted = accept(options, &destination, destination.regressions(&identity))?;
        let restored_from = Manifest::read(&options.directory).ok().flatten();
        let mut attempts = 1;
        loop {
            let job = Job {
                options,
                identity: &identity,
                is_member: member::is_member(&options.directory),
                restored_from: restored_from.as_ref(),
                destination: &destination,
                meter: Meter::new("backup", options.bytes_per_second, options.shows_progress),
                warnings: Mutex::new(accepted.clone()),
                damage: OnceLock::new(),
                shared_disk: OnceLock::new(),
            };
            match job.run() {
                Err(BackupError::Changed(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
                outcome => return outcome,
            }
            thread::sleep(RETRY_AFTER);
        }
    });
    destination.clean_up(outcome.as_ref().is_err_and(BackupError::is_worth_resuming));
    outcome
}

fn identity(directory: &Path) -> Result<MetaProperties, BackupError> {
    let path = directory.join(properties::FILE_NAME);
    fs::read_dir(directory).map_err(failed("read", directory))?;
    if !path.try_exists().map_err(failed("read", &path))? {
        return Err(BackupError::NoData(directory.to_owned()));
    }
    let bytes = fs::read(&path).map_err(failed("read", &path))?;
    if bytes == properties::UNFINISHED_RESTORE.as_bytes() {
        return Err(DirectoryError::UnfinishedRestore(directory.to_owned()).into());
    }
    properties::parse(&bytes).map_err(|it| failed("read", &path)(std::io::Error::other(it)))
}

/// Ends the backup, unless the operator accepts the loss. Returns the warnings for that case.
fn accept(
    options: &BackupOptions,
    destination: &Destination,
    regressions: Vec<Regression>,
) -> Result<Vec<String>, BackupError> {
    if !regressions.is_empty() && !options.accepts_loss {
        return Err(BackupError::Worse(destination.path.clone(), regressions));
    }
    Ok(regressions.iter().map(|it| format!("the backup is replaced although {it}")).collect())
}

impl Job<'_> {
    fn run(self) -> Result<Summary, BackupError> {
        let (summary, _locked) = match (self.stage(), self.damage.get()) {
            (Err(error @ (BackupError::Worse(..) | BackupError::Changed(_))), _) => Err(error),
            (_, Some(damage)) => Err(BackupError::Damaged(damage.clone())),
            (staged, None) => staged,
        }?;
        self.destination.switch(&self.options.directory)?;
        let mut warnings = self.warnings.into_inner().unwrap_or_else(PoisonError::into_inner);
        warnings.dyn_sort();
        warnings.extend(self.destination.made_parent.as_ref().map(|it| {
            format!(
                "{} did not exist and was made; is the path right, and its disk mounted?",
                it.display()
            )
        }));
        Ok(Summary { warnings, ..summary })
    }

    /// Puts the new backup together in the work folder, and compares it with the previous one.
    fn stage(&self) -> Result<(Summary, DataDirectory), BackupError> {
        self.destination.clear()?;
        let pool = Pool::load(self.destination)?;
        let source = match live::connect(self)? {
            Some(socket) => live::open(self, &pool, &socket)?,
            None => stopped::open(self, &pool)?,
        };
        let Source { state, time, partitions, root_files, metadata, checkpointed } = source;
        let settings = self.settings();
        partitions.iter().try_for_each(|it| self.destination.refuse_inside(&it.folder))?;
        let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
        if state == SourceState::Running
            && device(&self.options.directory) == device(&self.destination.stage())
        {
            self.shared_disk.get_or_init(Mutex::default);
        }
        let plans =
            parallel::try_map(partitions.into_iter(), THREADS, |it| reuse::plan(self, &pool, it))?;
        pool.prune(plans.iter().flat_map(|it| &it.kept).flatten())?;
        let bytes: u64 =
            plans.iter().flat_map(|it| &it.partition.segments).map(|it| it.bytes).sum();
        let kept = plans.iter().flat_map(|it| &it.kept).flatten();
        let reused_bytes: u64 = kept.map(|it| it.piece.bytes).sum();
        self.meter.expect(bytes - reused_bytes);
        self.meter.say(&format!(
            "copying {} of {}",
            DecimalBytes(bytes - reused_bytes),
            DecimalBytes(bytes)
        ));
        let folders = parallel::try_map(plans.into_iter(), THREADS, |it| {
            let copied = copy::partition(self, &pool, it)?;
            folder::assemble(self, copied)
        })?;
        // Only now: the repair of a damaged partition reads the transaction coordinator's log.
        let closed = parallel::try_map(folders.into_iter(), THREADS, |it| folder::close(self, it))?;
        let partitions = closed.len() + usize::from(metadata.is_some());
        metadata.iter().try_for_each(|(name, bytes)| folder::of_metadata(self, name, bytes))?;
        self.write_settings(&settings)?;
        let (locked, staged) =
            self.finish_root(&root_files, closed, self.manifest(time, &settings))?;
        self.warn_of_secrets();
        let regressions = inventory::regressions(self, Staged { checkpointed, ..staged })?;
        let accepted = accept(self.options, self.destination, regressions)?;
        accepted.into_iter().for_each(|it| self.warn(it));
        let (cloned_bytes, warnings) = (self.meter.cloned(), Vec::new());
        let member = self.is_member.then_some(self.identity.node_id);
        let summary = Summary {
            state,
            member,
            time,
            partitions,
            bytes,
            reused_bytes,
            cloned_bytes,
            warnings,
        };
        Ok((summary, locked))
    }

    /// The settings of the source's last server, as the new backup records them.
    fn settings(&self) -> SettingsRecord {
        let found = SettingsRecord::read(&self.options.directory).unwrap_or_else(|unreadable| {
            self.warn(unreadable.to_string());
            None
        });
        let record = SettingsRecord::of_backup(found);
        if record.retention.is_none() {
            self.warn(
                "the source's server has not recorded its settings, so a start on restored data \
                 cannot check its security, and keeps all records until retention is set"
                    .to_owned(),
            );
        }
        record
    }

    fn write_settings(&self, settings: &SettingsRecord) -> Result<(), BackupError> {
        let (root, stage) = (&self.options.directory, self.destination.stage());
        let access = root.metadata().map_err(failed("read", root))?;
        settings.write(&stage)?;
        settings_record::NAMES.iter().for_each(|it| files::share(&stage.join(it), &access));
        Ok(())
    }

    /// The metadata log is copied batch for batch, and a restored server needs these values.
    fn warn_of_secrets(&self) {
        for name in inventory::secrets_in(&self.destination.stage()) {
            self.warn(format!(
                "{name} was set at run time, so the backup's metadata log has its value in clear \
                 text; protect the backup as you do the server's configuration"
            ));
        }
    }

    /// The new backup's manifest, still without partitions.
    fn manifest(&self, time: Timestamp, settings: &SettingsRecord) -> Manifest {
        let lineage = Lineage {
            has_directory_id: self.identity.directory_id.is_some(),
            restored_ms: self.restored_from.map(|it| it.time_ms),
        };
        let mut manifest = Manifest::new(&self.identity.cluster_id, time, lineage);
        manifest.settings_crc = Some(settings.checksum());
        manifest
    }

    /// Writes what a clean stop leaves at the root, and the manifest.
    fn finish_root(
        &self,
        root_files: &[source::SmallFile],
        closed: Vec<folder::Closed>,
        mut manifest: Manifest,
    ) -> Result<(DataDirectory, Staged), BackupError> {
        let (stage, mut reports) = (self.destination.stage(), Vec::new());
        root_files.iter().try_for_each(|it| it.write_to(&stage))?;
        let mut all_observed = BTreeMap::new();
        for folder::Closed { name, entry, observed, report } in closed {
            all_observed.insert(name.clone(), observed);
            manifest.partitions.insert(name, entry);
            reports.extend(report);
        }
        reports.dyn_sort_by(|one, other| one.key.cmp(&other.key));
        let root = DataDirectory::open(&stage, self.identity.node_id, None, now())?;
        if self.is_member {
            // A replica's last records may not be committed, and too low a line does no harm.
            reports.iter_mut().for_each(|it| it.high_watermark = Offset(0));
            let files = source::SmallFile::read_all(&self.options.directory, &[member::FILE_NAME])?;
            files.iter().try_for_each(|it| it.write_to(&stage))?;
        }
        root.write_checkpoints(&reports)?;
        root.mark_clean()?;
        manifest.write(&stage)?;
        Ok((root, Staged { manifest, observed: all_observed, checkpointed: BTreeSet::new() }))
    }

    fn warn(&self, text: String) {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).push(text);
    }

    /// Fails the backup, unless the operator has allowed damage. If there is a previous backup, the
    /// failure waits for the comparison, which tells whether that backup has the damaged records.
    fn damage(&self, text: String) -> Result<(), BackupError> {
        if self.options.allows_damage || self.options.accepts_loss {
            self.warn(text);
        } else if self.destination.has_backup() {
            self.damage.get_or_init(|| text);
        } else {
            return Err(BackupError::Damaged(text));
        }
        Ok(())
    }
}
