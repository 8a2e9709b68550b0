//! Compares a start's settings with those that the data directory has recorded.
//!
//! A default retention never deletes records that the recorded settings kept. Less security than
//! recorded stops the start, unless the operator allows it. Every successful start then records its
//! own settings.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::member::BACKUP_MANIFEST_NAME;
use crate::broker::files::settings_record::{FILE_NAME, Provenance, SettingsRecord, Unreadable};
use crate::broker::files::{retention_survey, unclean_shutdown};
use crate::broker::metadata::settings::Settings;
use crate::broker::state::Shared;
use crate::config::{Access, Retention, ServerConfig};
use crate::format::journal_count::SETTINGS_MARKER_NAME;
use crate::format::properties;
use crate::internals::fs;
use crate::logger;
use crate::monitor::lock::TOKEN_VARIABLE;
use crate::server::error::StartError;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::start::restored";

/// The settings that a data directory has recorded, as a start finds them.
pub(super) struct RecordedSettings {
    /// The record, or `Ok(None)` if the directory has none.
    file: Result<Option<SettingsRecord>, Unreadable>,
    /// The file's content, if another program may have served the directory since it was written,
    /// or if a flipped bit had to be corrected.
    unconfirmed: Option<SettingsRecord>,
    /// Whether the data is original, a backup, or restored from one.
    provenance: Provenance,
    root: PathBuf,
}

/// The error with which a start on this directory would fail for having less security.
pub fn less_security_in(root: &Path, config: &ServerConfig) -> Option<StartError> {
    let refusal = RecordedSettings::read(root).check_access(config).err();
    refusal.filter(|error| matches!(error, StartError::LessSecurity(_)))
}

/// The warnings that a start on this directory would give about values that override `config`.
/// `settings` are those of the directory's metadata log.
pub fn overrides_in(root: &Path, config: &ServerConfig, settings: &Settings) -> Vec<String> {
    let recorded = RecordedSettings::read(root);
    let mut config = config.clone();
    recorded.keep_retention(&mut config);
    recorded.overrides(&config, settings)
}

impl RecordedSettings {
    /// Reads the directory, which need not exist.
    pub fn read(root: &Path) -> RecordedSettings {
        let file = SettingsRecord::read(root);
        let has_manifest = fs::exists(root.join(BACKUP_MANIFEST_NAME));
        let was_served = fs::exists(root.join(unclean_shutdown::FILE_NAME));
        let provenance = match (&file, has_manifest, was_served) {
            (Ok(Some(record)), ..) => record.data,
            (_, true, false) => Provenance::Backup,
            (Err(_), true, true) => Provenance::Restored,
            // An earlier release has served this backup, so its defaults have had their effect.
            (Ok(None), true, true) | (_, false, _) => Provenance::Original,
        };
        let unconfirmed = match &file {
            Ok(Some(SettingsRecord { retention: None, .. })) => {
                SettingsRecord::read_unconfirmed(root)
            }
            Ok(_) => None,
            // One bad bit must not keep an unattended server down, although its security is known.
            Err(_) => SettingsRecord::read_corrected(root),
        };
        RecordedSettings { file, unconfirmed, provenance, root: root.to_owned() }
    }

    /// Refuses a start that has less security than was recorded, unless the operator allows it.
    pub fn check_access(&self, config: &ServerConfig) -> Result<(), StartError> {
        // The whole directory may be unusable, and then no option helps.
        if self.file.is_err()
            && let Err(error) = fs::read(self.root.join(properties::FILE_NAME))
            && error.kind() != ErrorKind::NotFound
        {
            return Err(DirectoryError::File { path: self.root.clone(), error }.into());
        }
        let missing = self.missing_security(config);
        if missing.is_empty() || config.allows_less_security() {
            return Ok(());
        }
        Err(StartError::LessSecurity(missing))
    }

    /// Replaces the default retention settings that would delete records which were kept so far.
    pub fn keep_retention(&self, config: &mut ServerConfig) {
        if let Some(retention) = self.confirmed().and_then(|record| record.retention.as_ref()) {
            config.keep_retention(retention);
        } else if self.provenance != Provenance::Original || self.file.is_err() {
            config.keep_retention(&Retention::unlimited());
        }
        if let Some(SettingsRecord { retention: Some(retention), .. }) = &self.unconfirmed {
            config.keep_retention(retention);
        }
        if config.cluster.is_none() {
            let retention = retention_survey::read(&self.root).kept_alone(config.node_id);
            config.keep_retention(&retention);
        }
    }

    /// Writes a record into a repaired copy of an earlier release's backup, which has none. This
    /// has to precede all other changes to the directory, because those make it look like a
    /// directory that the earlier release has served.
    pub fn mark_backup(&self, root: &Path) -> Result<(), DirectoryError> {
        match (self.provenance, &self.file) {
            (Provenance::Backup, Ok(None)) => SettingsRecord::of_backup(None).write(root),
            _ => Ok(()),
        }
    }

    /// Warns of the values that replace defaults and of changed access, and records the settings if
    /// they have changed. It is called after a start has succeeded.
    pub fn replace(self, shared: &Shared) {
        for warning in self.overrides(&shared.config, &shared.listeners.settings()) {
            logger::warn!(target: LOGGER, "{warning}");
        }
        let root = shared.log_dir().path();
        let config = &shared.config;
        self.log_access_changes(config);

        let is_original = self.provenance == Provenance::Original;
        let earlier = self.compared().and_then(|record| record.access.as_ref());
        let record = SettingsRecord {
            data: if is_original { Provenance::Original } else { Provenance::Restored },
            retention: Some(config.retention()),
            access: Some(access(config).after(earlier)),
            unaccepted: Vec::new(),
            lost_access: false,
        };
        if self.confirmed() == Some(&record) {
            return;
        }
        if let Err(error) = record.write(root) {
            logger::warn!(
                target: LOGGER,
                "this server's settings are not recorded until its next start, so backups lack \
                 them: {error}"
            );
            if is_original {
                // The file is now outdated, and its settings might delete records of a backup. A
                // backup ignores a file without its marker, so the marker is removed. The next
                // start still keeps the records that the file's settings kept.
                let _ = fs::remove_file(root.join(SETTINGS_MARKER_NAME));
            }
        }
    }

    /// A line for the recorded values in force, and for each value from run time that overrides the
    /// configuration.
    fn overrides(&self, config: &ServerConfig, settings: &Settings) -> Vec<String> {
        let (for_all_brokers, for_this_broker) = settings.of_brokers(config.node_id);
        let changed = config.changed(&for_all_brokers, &for_this_broker);
        let mut lines = config.overridden_in(&changed);
        lines.extend(config.holds.warning());
        lines.extend(config.holds.ending());
        let kept = changed.kept_retention();
        if kept.is_empty() {
            return lines;
        }
        let reason = match (self.provenance, &self.file) {
            (Provenance::Original, Err(unreadable)) => unreadable.to_string(),
            (Provenance::Original, Ok(_)) => "earlier settings are not given".to_owned(),
            (Provenance::Backup | Provenance::Restored, _) => {
                "the data was restored from a backup".to_owned()
            }
        };
        lines.push(format!(
            "{reason}, and the default retention could delete records that were kept so far. Until \
             they are set explicitly, these values apply: {}",
            kept.join(", ")
        ));
        lines
    }

    /// The next start compares with this one, so each change is logged once.
    fn log_access_changes(&self, config: &ServerConfig) {
        let is_from_backup = self.provenance == Provenance::Backup;
        let missing = self.missing_security(config);
        if !missing.is_empty() {
            let earlier = if is_from_backup { "the backup's" } else { "before" };
            logger::warn!(
                target: LOGGER,
                "it is accepted that this server has less security than {earlier}: {}",
                missing.join("; ")
            );
        }
        if let Some(earlier) = self.compared().and_then(|record| record.access.as_ref()) {
            let additions = access(config).additions_to(earlier);
            if !additions.is_empty() {
                logger::warn!(target: LOGGER, "access has changed: {}", additions.join("; "));
            }
        } else if is_from_backup && self.file.is_ok() {
            logger::warn!(
                target: LOGGER,
                "the backup does not record how its server was secured: check listeners and \
                 authorizer.class.name before clients come"
            );
        }
    }

    /// A phrase for each way in which `config` is less secure than the recorded settings.
    fn missing_security(&self, config: &ServerConfig) -> Vec<String> {
        let Some(record) = self.compared() else {
            let unreadable = self.file.as_ref().err();
            let unknown = unreadable.map(|why| format!("{why}, so its security is not known"));
            return Vec::from_iter(unknown);
        };
        let mut missing = Vec::new();
        if record.lost_access {
            missing.push(format!(
                "an earlier start could not read {FILE_NAME}, so its security is not known"
            ));
        }
        let current = access(config);
        for earlier in record.unaccepted.iter().chain(&record.access) {
            let mut phrases = current.weaker_than(earlier);
            phrases.retain(|phrase| !missing.contains(phrase));
            missing.append(&mut phrases);
        }
        missing
    }

    /// The record with which a start's security is compared. An unconfirmed file in a backup may be
    /// another server's, and must cause no refusal.
    fn compared(&self) -> Option<&SettingsRecord> {
        match &self.unconfirmed {
            Some(unconfirmed) if self.provenance != Provenance::Backup => Some(unconfirmed),
            _ => self.confirmed(),
        }
    }

    /// The record, if the directory has one that is readable.
    fn confirmed(&self) -> Option<&SettingsRecord> {
        self.file.as_ref().ok()?.as_ref()
    }
}

fn access(config: &ServerConfig) -> Access {
    let has_token = config.http_token_file.is_some() || std::env::var_os(TOKEN_VARIABLE).is_some();
    Access::of(config, has_token)
}
