//! One attempt at a backup: the state and the steps that both kinds of destination share.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use indicatif::DecimalBytes;

use super::error::{BackupError, failed};
use super::inventory::Staged;
use super::manifest::{Lineage, Manifest};
use super::meter::Meter;
use super::reuse::{Known, Plan};
use super::source::{self, BackupContents, SourceState};
use super::tiered::{self, Dependency};
use super::{BackupOptions, Summary, files, folder, live, secrets, stopped};
use crate::broker::files::directory::DataDirectory;
use crate::broker::files::settings_record::{self, SettingsRecord};
use crate::broker::files::{member, remote_guard};
use crate::format::properties::MetaProperties;
use crate::shard::now;
use crate::sorting::DynSort;
use crate::units::{Offset, Timestamp};

/// The folder in the work folder where the new backup is put together.
pub const STAGE_NAME: &str = "next";
/// The folder in the work folder that has copies of the source's files.
pub const SCRATCH_NAME: &str = "scratch";

/// How often the backup begins anew because the source has changed under it.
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
    /// The first damage that is not allowed, while the copy goes on for the comparison.
    damage: OnceLock<String>,
    /// Set if a server runs on the backup's file system. Held during a sync of records.
    pub shared_disk: OnceLock<Mutex<()>>,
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
            shared_disk: OnceLock::new(),
        }
    }

    /// Runs `stage` until the source has not changed under it, and adds the warnings to its
    /// summary.
    pub fn attempt<T>(
        self,
        mut stage: impl FnMut(&Job<'_>) -> Result<(Summary, T), BackupError>,
    ) -> Result<(Summary, T), BackupError> {
        let mut attempts = 1;
        loop {
            let job = self.job();
            match (stage(&job), job.damage.get()) {
                (Err(BackupError::Changed(_)), _) if attempts < ATTEMPTS_MAX => attempts += 1,
                (Err(error @ (BackupError::Worse(..) | BackupError::Changed(_))), _)
                | (Err(error), None) => return Err(error),
                (_, Some(damage)) => return Err(BackupError::Damaged(damage.clone())),
                (Ok((summary, staged)), None) => {
                    return Ok((Summary { warnings: job.into_warnings(), ..summary }, staged));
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
    pub fn open_source(&self, known: &Known) -> Result<BackupContents, BackupError> {
        match live::connect(self)? {
            Some(socket) => live::open(self, known, &socket),
            None => stopped::open(self, known),
        }
    }

    /// Says how much is to be copied, and returns the summary of that.
    pub fn announce(&self, state: SourceState, time: Timestamp, plans: &[Plan]) -> Summary {
        let bytes = plans.iter().flat_map(|it| &it.partition.segments).map(|it| it.bytes).sum();
        let kept = plans.iter().flat_map(|it| &it.kept).flatten();
        let reused_bytes: u64 = kept.map(|it| it.piece.bytes).sum();
        let new = bytes - reused_bytes;
        self.meter.expect(new);
        self.meter.say(&format!("copying {} of {}", DecimalBytes(new), DecimalBytes(bytes)));
        let has_catalogs = plans.iter().any(|it| it.partition.remote.bases.is_some());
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

    pub fn write_settings(&self, settings: &SettingsRecord) -> Result<(), BackupError> {
        let root = &self.options.directory;
        let stage = self.stage();
        let access = root.metadata().map_err(failed("read", root))?;
        settings.write(&stage)?;
        settings_record::NAMES.iter().for_each(|it| files::give(&stage.join(it), &access));
        Ok(())
    }

    /// The metadata log is copied batch for batch, and a restored server needs these values.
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
            restored_ms: self.restored_from.as_ref().map(|it| it.time_ms),
        };
        let mut manifest = Manifest::new(&self.identity.cluster_id, time, lineage);
        manifest.settings_crc = Some(settings.checksum());
        manifest
    }

    /// Writes what a clean stop leaves at the root, and the manifest.
    pub fn finish_root(
        &self,
        root_files: &[source::SmallFile],
        closed: Vec<folder::Closed>,
        mut manifest: Manifest,
    ) -> Result<(DataDirectory, Staged), BackupError> {
        let stage = self.stage();
        let mut reports = Vec::new();
        root_files.iter().try_for_each(|it| it.write_to(&stage))?;
        let mut all_observed = BTreeMap::new();
        for folder::Closed { name, entry, observed, report } in closed {
            all_observed.insert(name.clone(), observed);
            manifest.add(name, entry);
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
        tiered::add_log_starts(&stage, &mut reports, |(topic, number)| {
            Offset(manifest.partitions[&format!("{topic}-{number}")].log_start)
        });
        root.write_checkpoints(&reports)?;
        if manifest.has_catalogs() {
            remote_guard::update(&stage)?;
        }
        root.mark_clean()?;
        manifest.write(&stage)?;
        Ok((root, Staged::new(manifest, all_observed)))
    }

    pub fn warn(&self, text: String) {
        self.warnings.lock().unwrap_or_else(PoisonError::into_inner).push(text);
    }

    /// Fails the backup, unless the operator has allowed damage. If there is a previous backup, the
    /// failure waits for the comparison, which tells whether that backup has the damaged records.
    pub fn damage(&self, text: String) -> Result<(), BackupError> {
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
