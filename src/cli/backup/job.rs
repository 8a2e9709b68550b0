//! One attempt at a backup: the state and the steps that both kinds of destination share.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use indicatif::DecimalBytes;

use super::error::{BackupError, failed};
use super::inventory::StagedBackup;
use super::manifest::{Lineage, Manifest};
use super::meter::Meter;
use super::reuse::{CopyPlan, KnownPieces};
use super::source::{self, BackupContents, SourceState};
use super::tiered::{self, Dependency};
use super::{BackupOptions, Summary, files, folder, live, secrets, stopped};
use crate::broker::files::directory::DataDirectory;
use crate::broker::files::settings_record::{self, SettingsRecord};
use crate::broker::files::{member, remote_guard};
use crate::format::properties::MetaProperties;
use crate::internals::scheduler::Scheduler;
use crate::shard::now;
use crate::sorting::DynSort;
use crate::units::{Offset, Timestamp};

/// The name of the *stage*, the folder in the work folder where the new backup is put together.
pub const STAGE_NAME: &str = "next";
/// The name of the folder in the work folder that has temporary copies of the source's files.
pub const SCRATCH_NAME: &str = "scratch";

/// The highest number of attempts at backing up a source that keeps changing.
const ATTEMPTS_MAX: usize = 20;
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The values that stay the same for all attempts.
#[derive(Clone, Copy)]
pub struct Setup<'a> {
    pub options: &'a BackupOptions,
    pub identity: &'a MetaProperties,
    pub work: &'a Path,
    /// Whether the destination has a previous backup.
    pub has_backup: bool,
}

/// The state of one attempt, which the threads share.
pub struct Job<'a> {
    pub options: &'a BackupOptions,
    pub identity: &'a MetaProperties,
    work: &'a Path,
    has_backup: bool,
    /// Whether the source belongs to a broker of a cluster.
    pub is_member: bool,
    /// The manifest of the backup that the source was restored from.
    pub restored_from: Option<Manifest>,
    pub meter: Meter,
    warnings: Mutex<Vec<String>>,
    /// The first damage that the operator has not allowed. The copy goes on for the sake of the
    /// comparison, and the backup fails afterwards.
    damage: OnceLock<String>,
    /// Set if a server runs on the source. It keeps the backup's queue at the device short.
    pub scheduler: OnceLock<Arc<Scheduler>>,
}

impl<'a> Setup<'a> {
    pub fn job(self) -> Job<'a> {
        let Setup { options, identity, work, has_backup } = self;
        Job {
            options,
            identity,
            work,
            has_backup,
            is_member: member::is_member(&options.directory),
            restored_from: Manifest::read(&options.directory).ok().flatten(),
            meter: Meter::new("backup", options.bytes_per_second, options.shows_progress),
            warnings: Mutex::default(),
            damage: OnceLock::new(),
            scheduler: OnceLock::new(),
        }
    }

    /// Calls `build` until the source has not changed during the call, and adds the warnings to the
    /// summary that `build` returns.
    pub fn attempt<T>(
        self,
        mut build: impl FnMut(&Job<'_>) -> Result<(Summary, T), BackupError>,
    ) -> Result<(Summary, T), BackupError> {
        let mut attempts = 1;
        loop {
            let job = self.job();
            match build(&job) {
                Err(BackupError::Changed(_)) if attempts < ATTEMPTS_MAX => attempts += 1,
                // Only these two errors take precedence over damage that the job has noted.
                Err(error @ (BackupError::Worse(..) | BackupError::Changed(_))) => {
                    return Err(error);
                }
                outcome => {
                    if let Some(damage) = job.damage.get() {
                        return Err(BackupError::Damaged(damage.clone()));
                    }
                    let (summary, backup) = outcome?;
                    return Ok((Summary { warnings: job.into_warnings(), ..summary }, backup));
                }
            }
            thread::sleep(RETRY_AFTER);
        }
    }
}

impl Job<'_> {
    pub fn stage(&self) -> PathBuf {
        self.work.join(STAGE_NAME)
    }

    pub fn scratch(&self) -> PathBuf {
        self.work.join(SCRATCH_NAME)
    }

    /// Fixes the instant of the backup, and opens the source's files.
    pub fn open_source(&self, known: &KnownPieces) -> Result<BackupContents, BackupError> {
        match live::connect(self)? {
            Some(socket) => {
                self.scheduler.get_or_init(Scheduler::beside_server);
                live::open(self, known, &socket)
            }
            None => stopped::open(self, known),
        }
    }

    /// Shows the operator how much is to be copied, and returns a first summary of the backup.
    pub fn announce(&self, state: SourceState, time: Timestamp, plans: &[CopyPlan]) -> Summary {
        let segments = plans.iter().flat_map(|plan| &plan.partition.segments);
        let bytes = segments.map(|segment| segment.bytes).sum();
        let kept_pieces = plans.iter().flat_map(CopyPlan::kept_pieces);
        let reused_bytes: u64 = kept_pieces.map(|stored| stored.piece.bytes).sum();
        let new_bytes = bytes - reused_bytes;
        self.meter.add_to_total(new_bytes);
        self.meter.print(&format!(
            "copying {} of {}",
            DecimalBytes(new_bytes),
            DecimalBytes(bytes)
        ));

        let has_catalogs = plans.iter().any(|plan| plan.partition.remote.bases.is_some());
        Summary {
            state,
            member: self.is_member.then_some(self.identity.node_id),
            number: None,
            time,
            partitions: plans.len(),
            bytes,
            reused_bytes,
            cloned_bytes: 0,
            tiered: has_catalogs.then(|| Dependency::of(&self.options.directory)),
            warnings: Vec::new(),
        }
    }

    pub fn into_warnings(self) -> Vec<String> {
        let mut warnings = self.warnings.into_inner().unwrap_or_else(PoisonError::into_inner);
        warnings.dyn_sort();
        warnings.dedup();
        warnings
    }

    /// The settings of the source's last server, as the new backup records them.
    pub fn settings(&self) -> SettingsRecord {
        let recorded = SettingsRecord::read(&self.options.directory).unwrap_or_else(|unreadable| {
            self.warn(unreadable.to_string());
            None
        });
        let record = SettingsRecord::of_backup(recorded);
        if record.retention.is_none() {
            self.warn(
                "the source's server has not recorded its settings, so a start on restored data \
                 cannot check its security, and keeps all records until retention is set"
                    .to_owned(),
            );
        }
        record
    }

    pub fn write_settings(&self, settings: &SettingsRecord) -> Result<(), BackupError> {
        let root = &self.options.directory;
        let stage = self.stage();
        let access = root.metadata().map_err(failed("read", root))?;
        settings.write(&stage)?;
        for name in settings_record::NAMES {
            files::copy_owner(&stage.join(name), &access);
        }
        Ok(())
    }

    /// Warns of each secret setting in the new backup. The secrets can't be left out: the metadata
    /// log is copied batch for batch, and a restored server needs their values.
    pub fn warn_of_secrets(&self) {
        for name in secrets::names_in(&self.stage()) {
            self.warn(format!(
                "{name} was set at run time, so the backup's metadata log has its value in clear \
                 text, even if it was changed or unset since; protect the backup as you do the \
                 server's configuration"
            ));
        }
    }

    /// The new backup's manifest, still without partitions.
    pub fn manifest(&self, time: Timestamp, settings: &SettingsRecord) -> Manifest {
        let lineage = Lineage {
            has_directory_id: self.identity.directory_id.is_some(),
            restored_ms: self.restored_from.as_ref().map(|manifest| manifest.time_ms),
        };
        let mut manifest = Manifest::new(&self.identity.cluster_id, time, lineage);
        manifest.settings_crc = Some(settings.checksum());
        manifest
    }

    /// Writes the manifest, and the files that a clean stop leaves at the root of a data directory.
    pub fn finish_root(
        &self,
        root_files: &[source::SmallFile],
        folders: Vec<folder::ClosedFolder>,
        mut manifest: Manifest,
    ) -> Result<(DataDirectory, StagedBackup), BackupError> {
        let stage = self.stage();
        for file in root_files {
            file.write_to(&stage)?;
        }

        let mut reports = Vec::new();
        let mut observations = BTreeMap::new();
        for folder in folders {
            observations.insert(folder.name.clone(), folder.observation);
            manifest.add(folder.name, folder.entry);
            reports.extend(folder.report);
        }
        reports.dyn_sort_by(|one, other| one.key.cmp(&other.key));

        let root = DataDirectory::open(&stage, self.identity.node_id, None, now())?;
        if self.is_member {
            // A replica's last records may not be committed, and a checkpointed high watermark that
            // is too low does no harm.
            for report in &mut reports {
                report.high_watermark = Offset(0);
            }
            if let Some(file) = source::SmallFile::read(&self.options.directory, member::FILE_NAME)?
            {
                file.write_to(&stage)?;
            }
        }
        tiered::add_log_starts(&stage, &mut reports, |key| {
            Offset(manifest.partitions[&source::folder_name(key)].log_start)
        });
        root.write_checkpoints(&reports)?;

        if manifest.has_catalogs() {
            remote_guard::update(&stage)?;
        }
        root.mark_clean()?;
        manifest.write(&stage)?;
        Ok((root, StagedBackup::new(manifest, observations)))
    }

    pub fn warn(&self, text: String) {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).push(text);
    }

    /// Fails the backup, unless the operator has allowed damage. If there is a previous backup, the
    /// failure waits for the comparison, which tells whether that backup has the damaged records.
    pub fn report_damage(&self, text: String) -> Result<(), BackupError> {
        if self.options.tolerates_damage() {
            self.warn(text);
        } else if self.has_backup {
            self.damage.get_or_init(|| text);
        } else {
            return Err(BackupError::Damaged(text));
        }
        Ok(())
    }
}
