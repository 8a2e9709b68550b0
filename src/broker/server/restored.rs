//! A start on restored data: no default deletes what the backed-up server kept, and the first start
//! lets in no more clients than that server did. Every start records its own settings for the next
//! backup.

use std::path::{Path, PathBuf};

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::member::BACKUP_MANIFEST_NAME;
use crate::broker::files::settings_record::{self, Provenance, SettingsRecord, Unreadable};
use crate::broker::files::{retention_survey, unclean_shutdown};
use crate::broker::state::Shared;
use crate::config::{Access, Retention, ServerConfig};
use crate::internals::fs;
use crate::logger;
use crate::monitor::lock::TOKEN_VARIABLE;
use crate::server::error::StartError;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::start::restored";

/// The settings that a data directory has recorded, as a start finds them.
pub(super) struct Recorded {
    file: Result<Option<SettingsRecord>, Unreadable>,
    data: Provenance,
    root: PathBuf,
}

impl Recorded {
    /// Reads the directory, which need not exist.
    pub fn read(root: &Path) -> Recorded {
        let file = SettingsRecord::read(root);
        let has = |name: &str| fs::exists(root.join(name));
        let data = match (&file, has(BACKUP_MANIFEST_NAME), has(unclean_shutdown::FILE_NAME)) {
            (Ok(Some(record)), ..) => record.data,
            (_, true, false) => Provenance::Backup,
            (Err(_), true, true) => Provenance::Restored,
            // An earlier release has served this backup, so its defaults have had their effect.
            (Ok(None), true, true) | (_, false, _) => Provenance::Original,
        };
        Recorded { file, data, root: root.to_owned() }
    }

    /// Refuses the first start on restored data if it has less security than was recorded.
    pub fn check_access(&self, config: &ServerConfig) -> Result<(), StartError> {
        if self.data != Provenance::Backup {
            return Ok(());
        }
        let weaker = match &self.file {
            Ok(Some(SettingsRecord { access: Some(earlier), .. })) => {
                access(config).weaker_than(earlier)
            }
            Ok(_) => {
                logger::warn!(
                    target: LOGGER,
                    "the backup does not record how its server was secured: check listeners and \
                     authorizer.class.name before clients come"
                );
                Vec::new()
            }
            Err(unreadable) => vec![format!("{unreadable}, so its security is not known")],
        };
        if weaker.is_empty() {
            return Ok(());
        }
        if !config.allows_less_security() {
            return Err(StartError::LessSecurity(weaker));
        }
        logger::warn!(
            target: LOGGER,
            "this server has less security than the backup's: {}", weaker.join("; ")
        );
        Ok(())
    }

    /// On restored data and on a former broker's, replaces the defaults that would delete what was
    /// kept so far.
    pub fn keep_retention(&self, config: &mut ServerConfig) {
        if self.data != Provenance::Original {
            config.keep_retention(self.retention().unwrap_or(&Retention::unlimited()));
        }
        if config.cluster.is_none() {
            config.keep_retention(&retention_survey::read(&self.root).kept_alone(config.node_id));
        }
    }

    /// Gives a backup of an earlier release its record. That has to precede all other changes of
    /// the directory, because those make it look like one that the earlier release has served.
    pub fn mark_backup(&self, root: &Path) -> Result<(), DirectoryError> {
        match (self.data, &self.file) {
            (Provenance::Backup, Ok(None)) => SettingsRecord::of_backup(None).write(root),
            _ => Ok(()),
        }
    }

    /// After a start has succeeded: warns of the values that stand in for defaults, and records the
    /// settings if they have changed.
    pub fn replace(self, shared: &Shared) {
        self.warn_of_kept(shared);
        let (root, config) = (shared.log_dir().path(), &shared.config);
        let is_original = self.data == Provenance::Original;
        let record = SettingsRecord {
            data: if is_original { Provenance::Original } else { Provenance::Restored },
            retention: Some(config.retention()),
            access: Some(access(config)),
        };
        if self.file.ok().flatten().as_ref() != Some(&record)
            && let Err(error) = record.write(root)
        {
            logger::warn!(
                target: LOGGER,
                "backups lack this server's settings until its next start: {error}"
            );
            if is_original {
                // A backup without settings keeps all records; outdated ones might delete some.
                let _ = fs::remove_file(root.join(settings_record::FILE_NAME));
            }
        }
    }

    fn warn_of_kept(&self, shared: &Shared) {
        let (all, own) = shared.listeners.settings().of_brokers(shared.node);
        let kept = shared.config.changed(&all, &own).kept_retention();
        if !kept.is_empty() {
            let past = match self.data {
                Provenance::Original => "comes from a cluster",
                Provenance::Backup | Provenance::Restored => "was restored from a backup",
            };
            logger::warn!(
                target: LOGGER,
                "the data {past}, and the default retention could delete \
                 records that were kept so far. Until they are set explicitly, these values \
                 apply: {}",
                kept.join(", ")
            );
        }
    }

    fn retention(&self) -> Option<&Retention> {
        self.file.as_ref().ok()?.as_ref()?.retention.as_ref()
    }
}

fn access(config: &ServerConfig) -> Access {
    let has_token = config.http_token_file.is_some() || std::env::var_os(TOKEN_VARIABLE).is_some();
    Access::of(config, has_token)
}
