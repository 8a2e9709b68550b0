//! `uringlog-settings.json`: the retention and access settings of the server that last ran on the
//! directory. The next start is compared with it, and a backup carries it along. Kafka and
//! earlier releases ignore it.
//!
//! ```text
//! {"version":1,"crc":...,"settings":{"data":"original","retention":{...},"access":{...}}}
//! ```
//!
//! `crc` is the CRC-32C of `settings`, written without blanks and with its keys sorted.
//! `settings` also has the list `unaccepted`, unless that is empty, and `lost_access`, unless that
//! is false.
//!
//! The file outlasts a program that ignores it, so it is current only beside its *marker*,
//! [`SETTINGS_MARKER_NAME`]. An earlier release removes the marker when it starts. Kafka leaves it,
//! but writes a new epoch to `quorum-state`, whose checksum the marker has. In a backup the
//! manifest has the `crc` too, because an earlier release's `backup` keeps both files.

use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::broker::files::directory::{DirectoryError, replace};
use crate::broker::files::member::BACKUP_MANIFEST_NAME;
use crate::broker::files::unclean_shutdown;
use crate::config::{Access, Retention};
use crate::format::journal_count::SETTINGS_MARKER_NAME;
use crate::format::names::CLUSTER_METADATA;
use crate::format::root_files;
use crate::internals::fs;
use crate::internals::text;

/// Name of the file.
pub const FILE_NAME: &str = root_files::SETTINGS;

/// Names of the file and of its marker.
pub const NAMES: [&str; 2] = [FILE_NAME, SETTINGS_MARKER_NAME];

const VERSION: u64 = 1;

/// Where the data beside the file comes from.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Provenance {
    /// It was never restored.
    Original,
    /// It is a backup, or was restored from one, and no server has started on it.
    Backup,
    /// It was restored, and a server has started on it since.
    Restored,
}

/// The file's content.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SettingsRecord {
    /// Where the data comes from.
    pub data: Provenance,
    /// `None` if the server that wrote the data has recorded nothing.
    pub retention: Option<Retention>,
    /// `None` in the same case.
    pub access: Option<Access>,
    /// The settings of earlier starts that had more security than `access`, until the operator
    /// accepts the difference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unaccepted: Vec<Access>,
    /// Whether an earlier start could not read the file, until the operator accepts that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_access: bool,
}

/// Why a file that is there, or should be, says nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{FILE_NAME} cannot be read: {0}")]
pub struct Unreadable(String);

impl SettingsRecord {
    /// Reads the file; `None` if there is none. The record has no settings unless they are
    /// provably the last server's.
    ///
    /// # Errors
    /// The file can't be read, is damaged, has a later version, or is not the one that the
    /// directory's manifest names.
    pub fn read(root: &Path) -> Result<Option<SettingsRecord>, Unreadable> {
        let listed = Listed::in_manifest(root);
        let (record, crc) = match fs::read(root.join(FILE_NAME)) {
            Ok(bytes) => SettingsRecord::parse(&bytes)?,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(Unreadable(error.to_string()));
            }
            Err(_) if listed.is_some_and(|it| it.settings_crc.is_some()) => {
                return Err(Unreadable("the backup had it, and it is missing".to_owned()));
            }
            Err(_) => return Ok(None),
        };
        let is_backup = record.data == Provenance::Backup;
        let is_current = match listed.filter(|_| is_backup).map(|it| it.settings_crc) {
            Some(None) => false,
            Some(Some(listed)) if listed != crc => {
                return Err(Unreadable("it is not the one that the backup had".to_owned()));
            }
            // A copy of a backup may have skipped the marker, and must not start open for that.
            _ if is_backup && !fs::exists(root.join(SETTINGS_MARKER_NAME)) => {
                !fs::exists(root.join(unclean_shutdown::FILE_NAME))
            }
            _ => is_marked(root),
        };
        Ok(Some(if is_current { record } else { SettingsRecord::empty(record.data) }))
    }

    /// Reads an intact file, even if another program may have served the directory since.
    pub fn read_unconfirmed(root: &Path) -> Option<SettingsRecord> {
        let bytes = fs::read(root.join(FILE_NAME)).ok()?;
        SettingsRecord::parse(&bytes).ok().map(|(record, _)| record)
    }

    /// The `crc` that the file gets.
    pub fn checksum(&self) -> u32 {
        checksum(&json!(self))
    }

    /// The record that a backup, or a copy of one, gets from that of its source.
    pub fn of_backup(source: Option<SettingsRecord>) -> SettingsRecord {
        match source {
            Some(source) => SettingsRecord { data: Provenance::Backup, ..source },
            None => SettingsRecord::empty(Provenance::Backup),
        }
    }

    /// Replaces the file and then its marker, durably.
    ///
    /// # Errors
    /// One of them can't be written; the old one is still there.
    pub fn write(&self, root: &Path) -> Result<(), DirectoryError> {
        let settings = json!(self);
        let file = json!({"version": VERSION, "crc": checksum(&settings), "settings": settings});
        replace(&root.join(FILE_NAME), format!("{file:#}\n").as_bytes())?;
        match is_marked(root) {
            true => Ok(()),
            false => replace(&root.join(SETTINGS_MARKER_NAME), marker(root).as_bytes()),
        }
    }

    fn empty(data: Provenance) -> SettingsRecord {
        SettingsRecord {
            data,
            retention: None,
            access: None,
            unaccepted: Vec::new(),
            lost_access: false,
        }
    }

    /// Returns the `crc` too.
    fn parse(bytes: &[u8]) -> Result<(SettingsRecord, u32), Unreadable> {
        let damaged = || Unreadable("it is damaged".to_owned());
        let file = text::of(bytes).and_then(|it| serde_json::from_str::<Value>(it).ok());
        let file = file.ok_or_else(damaged)?;
        if file["version"].as_u64().is_some_and(|it| VERSION < it) {
            return Err(Unreadable("a newer uringlog wrote it".to_owned()));
        }
        let crc = checksum(&file["settings"]);
        if file["crc"] != crc {
            return Err(damaged());
        }
        SettingsRecord::deserialize(&file["settings"]).map(|it| (it, crc)).map_err(|_| damaged())
    }
}

/// The part of a backup's manifest that is about this file.
#[derive(Deserialize, Clone, Copy)]
struct Listed {
    settings_crc: Option<u32>,
}

impl Listed {
    /// `None` if there is no manifest, or a damaged one.
    fn in_manifest(root: &Path) -> Option<Listed> {
        serde_json::from_slice(&fs::read(root.join(BACKUP_MANIFEST_NAME)).ok()?).ok()
    }
}

/// The text that the marker has until Kafka runs on the directory.
fn marker(root: &Path) -> String {
    let state = fs::read(root.join(format!("{CLUSTER_METADATA}-0/quorum-state")));
    format!("{:08x}\n", crc32c::crc32c(&state.unwrap_or_default()))
}

fn is_marked(root: &Path) -> bool {
    let found = fs::read(root.join(SETTINGS_MARKER_NAME)).unwrap_or_default();
    text::of(&found).is_some_and(|it| it.trim() == marker(root).trim())
}

pub(super) fn checksum(settings: &Value) -> u32 {
    let mut sorted = settings.clone();
    sorted.sort_all_objects();
    crc32c::crc32c(sorted.to_string().as_bytes())
}
