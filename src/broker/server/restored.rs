//! Compares a start's settings with those that the data directory has recorded.
//!
//! A default retention never deletes records that the recorded settings kept. Less security than
//! before causes a warning, or a refusal at the first start on restored data. Every start then
//! records its own settings.

use std::path::{Path, PathBuf};

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::member::BACKUP_MANIFEST_NAME;
use crate::broker::files::settings_record::{FILE_NAME, Provenance, SettingsRecord, Unreadable};
use crate::broker::files::{retention_survey, unclean_shutdown};
use crate::broker::metadata::settings::Settings;
use crate::broker::state::Shared;
use crate::config::{Access, Retention, ServerConfig};
use crate::format::journal_count::SETTINGS_MARKER_NAME;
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
    /// The file's content, if another program may have served the directory since it was written.
    unconfirmed: Option<SettingsRecord>,
    /// Whether the data is original, a backup, or restored from one.
    provenance: Provenance,
    root: PathBuf,
}

/// The security that a start lacks, compared with earlier ones.
#[derive(Default)]
struct Downgrade {
    /// A phrase for each difference.
    missing: Vec<String>,
    /// The earlier settings that show these differences. Each adds a phrase, so they are few.
    earlier: Vec<Access>,
    /// Whether earlier settings were lost with an unreadable file, so that no start can match them.
    lost_access: bool,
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
            _ => None,
        };
        RecordedSettings { file, unconfirmed, provenance, root: root.to_owned() }
    }

    /// Refuses the first start on restored data if it has less security than was recorded.
    pub fn check_access(&self, config: &ServerConfig) -> Result<(), StartError> {
        if self.provenance != Provenance::Backup {
            return Ok(());
        }
        if matches!(self.file, Ok(None | Some(SettingsRecord { access: None, .. }))) {
            logger::warn!(
                target: LOGGER,
                "the backup does not record how its server was secured: check listeners and \
                 authorizer.class.name before clients come"
            );
        }
        let missing = self.downgrade(config).missing;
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

    /// Writes a record into a backup of an earlier release, which has none. This has to precede all
    /// other changes to the directory, because those make it look like a directory that the earlier
    /// release has served.
    pub fn mark_backup(&self, root: &Path) -> Result<(), DirectoryError> {
        match (self.provenance, &self.file) {
            (Provenance::Backup, Ok(None)) => SettingsRecord::of_backup(None).write(root),
            _ => Ok(()),
        }
    }

    /// Warns of the values that replace defaults and of missing security, and records the settings
    /// if they have changed. It is called after a start has succeeded.
    pub fn replace(self, shared: &Shared) {
        for warning in self.overrides(&shared.config, &shared.listeners.settings()) {
            logger::warn!(target: LOGGER, "{warning}");
        }
        let root = shared.log_dir().path();
        let config = &shared.config;
        let downgrade = self.downgrade(config);
        self.warn_of_downgrade(shared, &downgrade);
        self.log_additions(config);

        let accepts_downgrade = config.allows_less_security();
        let is_original = self.provenance == Provenance::Original;
        let earlier = self.confirmed().and_then(|record| record.access.as_ref());
        let record = SettingsRecord {
            data: if is_original { Provenance::Original } else { Provenance::Restored },
            retention: Some(config.retention()),
            access: Some(access(config).after(earlier)),
            unaccepted: if accepts_downgrade { Vec::new() } else { downgrade.earlier },
            lost_access: downgrade.lost_access && !accepts_downgrade,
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

    /// The next start compares with this one, so each addition is logged once.
    fn log_additions(&self, config: &ServerConfig) {
        let record = self.unconfirmed.as_ref().or(self.confirmed());
        let Some(earlier) = record.and_then(|record| record.access.as_ref()) else { return };
        let additions = access(config).additions_to(earlier);
        if !additions.is_empty() {
            logger::warn!(target: LOGGER, "access has changed: {}", additions.join("; "));
        }
    }

    fn warn_of_downgrade(&self, shared: &Shared, downgrade: &Downgrade) {
        if downgrade.missing.is_empty() {
            return;
        }
        let missing = downgrade.missing.join("; ");
        if shared.config.allows_less_security() {
            let earlier =
                if self.provenance == Provenance::Backup { "the backup's" } else { "before" };
            logger::warn!(
                target: LOGGER,
                "it is accepted that this server has less security than {earlier}: {missing}"
            );
            return;
        }
        let remedy = if downgrade.lost_access {
            "Check its configuration, and restart it once with --allow-less-security to accept it."
        } else {
            "Restart it with the earlier configuration, or once with --allow-less-security to \
             accept this one."
        };
        let warning = format!(
            "SECURITY WARNING: this server has less security than before: {missing}. {remedy}"
        );
        logger::warn!(target: LOGGER, "{warning}");
        shared.security_warning.set(warning).expect("a server starts once");
    }

    /// Lists the ways in which `config` is less secure than the recorded settings.
    fn downgrade(&self, config: &ServerConfig) -> Downgrade {
        let mut downgrade = Downgrade::default();
        if let Err(unreadable) = &self.file {
            downgrade.missing.push(format!("{unreadable}, so its security is not known"));
            downgrade.lost_access = true;
        }
        // An unconfirmed file in a backup may be another server's, and must cause no refusal.
        let record = match &self.unconfirmed {
            Some(unconfirmed) if self.provenance != Provenance::Backup => Some(unconfirmed),
            _ => self.confirmed(),
        };
        let Some(record) = record else { return downgrade };
        if record.lost_access {
            downgrade.missing.push(format!(
                "an earlier start could not read {FILE_NAME}, so its security is not known"
            ));
            downgrade.lost_access = true;
        }
        let current = access(config);
        for earlier in record.unaccepted.iter().chain(&record.access) {
            let mut missing = current.weaker_than(earlier);
            missing.retain(|phrase| !downgrade.missing.contains(phrase));
            if !missing.is_empty() {
                downgrade.missing.append(&mut missing);
                downgrade.earlier.push(earlier.clone());
            }
        }
        downgrade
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
