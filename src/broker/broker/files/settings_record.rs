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
//! A program that ignores the file leaves it behind unchanged, so the file counts as current only
//! beside its *marker*, [`SETTINGS_MARKER_NAME`]. An earlier release removes the marker when it
//! starts. Kafka leaves the marker, but writes a new epoch to `quorum-state`, and the marker holds
//! the checksum of that file. A backup's manifest has the `crc` too, because the `backup` command
//! of an earlier release keeps both the file and the marker.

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
use crate::format::{flipped_bit, root_files};
use crate::internals::fs;
use crate::internals::text;

/// The file's name in the data directory.
pub const FILE_NAME: &str = root_files::SETTINGS;

/// The names of the file and of its marker.
pub const NAMES: [&str; 2] = [FILE_NAME, SETTINGS_MARKER_NAME];

const VERSION: u64 = 1;

/// The largest file in which a flipped bit is sought. The search parses the file once for each bit.
const CORRECTED_BYTES_MAX: usize = 8 << 10;

/// The origin of the data in the directory.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "snake_case")]
pub enum Provenance {
    /// The data was never restored.
    Original,
    /// The data is a backup, or was restored from one, and no server has started on it.
    Backup,
    /// The data was restored, and a server has started on it since.
    Restored,
}

/// The file's content.
#[derive(Serialize, Deserialize, Clone, PartialEq, Eq, Debug)]
pub struct SettingsRecord {
    /// The origin of the data.
    pub data: Provenance,
    /// The retention settings, or `None` if the server that wrote the data has recorded nothing.
    pub retention: Option<Retention>,
    /// The access settings, or `None` if the server that wrote the data has recorded nothing.
    pub access: Option<Access>,
    /// The settings of earlier starts that had more security than `access`. Earlier releases served
    /// in that state with a warning, and the operator has yet to accept the difference.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unaccepted: Vec<Access>,
    /// Whether an earlier release has served although it could not read the file. The operator has
    /// yet to accept that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lost_access: bool,
}

/// Why the file can't be used, although it exists or should exist.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{FILE_NAME} cannot be read: {0}")]
pub struct Unreadable(String);

impl SettingsRecord {
    /// Reads the file, or returns `None` if there is none. The returned record has settings only if
    /// they are provably those of the last server.
    ///
    /// # Errors
    /// The file can't be read, is damaged, has a later version, or is not the one that the
    /// directory's manifest names.
    pub fn read(root: &Path) -> Result<Option<SettingsRecord>, Unreadable> {
        let manifest = BackupManifest::read(root);
        let crc_in_manifest = manifest.and_then(|manifest| manifest.settings_crc);
        let bytes = match fs::read(root.join(FILE_NAME)) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(Unreadable(error.to_string()));
            }
            Err(_) if crc_in_manifest.is_some() => {
                return Err(Unreadable("the backup had it, and it is missing".to_owned()));
            }
            Err(_) => return Ok(None),
        };
        let (record, crc) = SettingsRecord::parse(&bytes)?;

        let is_backup = record.data == Provenance::Backup;
        if is_backup && crc_in_manifest.is_some_and(|expected_crc| expected_crc != crc) {
            return Err(Unreadable("it is not the one that the backup had".to_owned()));
        }
        let is_current = if is_backup && manifest.is_some() && crc_in_manifest.is_none() {
            // An earlier release has written this backup, and has left the file of an older one.
            false
        } else if is_backup && !fs::exists(root.join(SETTINGS_MARKER_NAME)) {
            // A copy of a backup may have skipped the marker, and must not lose its access settings
            // for that reason. The file is current unless a server has run on the copy.
            !fs::exists(root.join(unclean_shutdown::FILE_NAME))
        } else {
            has_current_marker(root)
        };
        Ok(Some(if is_current { record } else { SettingsRecord::empty(record.data) }))
    }

    /// Reads an intact file, even if another program may have served the directory since.
    pub fn read_unconfirmed(root: &Path) -> Option<SettingsRecord> {
        let bytes = fs::read(root.join(FILE_NAME)).ok()?;
        SettingsRecord::parse(&bytes).ok().map(|(record, _)| record)
    }

    /// Reads a file whose only damage is one flipped bit.
    pub fn read_corrected(root: &Path) -> Option<SettingsRecord> {
        let mut bytes = fs::read(root.join(FILE_NAME)).ok()?;
        if CORRECTED_BYTES_MAX < bytes.len() || SettingsRecord::parse(&bytes).is_ok() {
            return None;
        }
        (0..8 * bytes.len()).find_map(|bit| {
            flipped_bit::flip(&mut bytes, bit);
            let parsed = SettingsRecord::parse(&bytes);
            flipped_bit::flip(&mut bytes, bit);
            parsed.ok().map(|(record, _)| record)
        })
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
    /// The file or the marker can't be written. Its old version is still there.
    pub fn write(&self, root: &Path) -> Result<(), DirectoryError> {
        let settings = json!(self);
        let file = json!({"version": VERSION, "crc": checksum(&settings), "settings": settings});
        replace(&root.join(FILE_NAME), format!("{file:#}\n").as_bytes())?;
        if !has_current_marker(root) {
            replace(&root.join(SETTINGS_MARKER_NAME), marker_text(root).as_bytes())?;
        }
        Ok(())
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

    /// Parses the file's bytes, and returns the record with its `crc`.
    fn parse(bytes: &[u8]) -> Result<(SettingsRecord, u32), Unreadable> {
        let damaged = || Unreadable("it is damaged".to_owned());
        let text = text::of(bytes).ok_or_else(damaged)?;
        let file: Value = serde_json::from_str(text).map_err(|_| damaged())?;
        if file["version"].as_u64().is_some_and(|version| VERSION < version) {
            return Err(Unreadable("a newer uringlog wrote it".to_owned()));
        }
        let crc = checksum(&file["settings"]);
        if file["crc"] != crc {
            return Err(damaged());
        }
        let record = SettingsRecord::deserialize(&file["settings"]).map_err(|_| damaged())?;
        Ok((record, crc))
    }
}

/// The part of a backup's manifest that is about this file.
#[derive(Deserialize, Clone, Copy)]
struct BackupManifest {
    settings_crc: Option<u32>,
}

impl BackupManifest {
    /// Returns `None` if the manifest is missing or damaged.
    fn read(root: &Path) -> Option<BackupManifest> {
        let bytes = fs::read(root.join(BACKUP_MANIFEST_NAME)).ok()?;
        serde_json::from_slice(&bytes).ok()
    }
}

/// The text that the marker must have: the checksum of `quorum-state`, which changes when Kafka
/// runs on the directory.
fn marker_text(root: &Path) -> String {
    let path = root.join(format!("{CLUSTER_METADATA}-0/quorum-state"));
    let quorum_state = fs::read(path).unwrap_or_default();
    format!("{:08x}\n", crc32c::crc32c(&quorum_state))
}

fn has_current_marker(root: &Path) -> bool {
    let bytes = fs::read(root.join(SETTINGS_MARKER_NAME)).unwrap_or_default();
    text::of(&bytes).is_some_and(|text| text.trim() == marker_text(root).trim())
}

/// The CRC-32C of a JSON value, written without blanks and with its keys sorted.
pub(super) fn checksum(value: &Value) -> u32 {
    let mut sorted = value.clone();
    sorted.sort_all_objects();
    crc32c::crc32c(sorted.to_string().as_bytes())
}
