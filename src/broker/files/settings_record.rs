//! `uringlog-settings.json`: the retention and access settings of the server that last ran on the
//! directory. A backup carries the file along, so that a start on restored data can be compared
//! with it. Kafka and earlier releases ignore it.
//!
//! ```text
//! {"version":1,"crc":...,"settings":{"data":"original","retention":{...},"access":{...}}}
//! ```
//!
//! `crc` is the CRC-32C of `settings`, written without blanks and with its keys sorted.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::broker::config::{Access, Retention};
use crate::broker::files::directory::{DirectoryError, replace};
use crate::format::text;

/// Name of the file.
pub const FILE_NAME: &str = "uringlog-settings.json";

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
}

/// Why a file that is there says nothing.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{FILE_NAME} cannot be read: {0}")]
pub struct Unreadable(String);

impl SettingsRecord {
    /// Reads the file; `None` if there is none.
    ///
    /// # Errors
    /// The file can't be read, is damaged, or has a later version.
    pub fn read(root: &Path) -> Result<Option<SettingsRecord>, Unreadable> {
        match fs::read(root.join(FILE_NAME)) {
            Ok(bytes) => SettingsRecord::parse(&bytes).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Unreadable(error.to_string())),
        }
    }

    /// The record that a backup, or a copy of one, gets from that of its source.
    pub fn of_backup(source: Option<SettingsRecord>) -> SettingsRecord {
        let (retention, access) = source.map_or((None, None), |it| (it.retention, it.access));
        SettingsRecord { data: Provenance::Backup, retention, access }
    }

    /// Replaces the file, durably.
    ///
    /// # Errors
    /// The file can't be written; the old one is still there.
    pub fn write(&self, root: &Path) -> Result<(), DirectoryError> {
        let settings = json!(self);
        let file = json!({"version": VERSION, "crc": checksum(&settings), "settings": settings});
        replace(&root.join(FILE_NAME), format!("{file:#}\n").as_bytes())
    }

    fn parse(bytes: &[u8]) -> Result<SettingsRecord, Unreadable> {
        let damaged = || Unreadable("it is damaged".to_owned());
        let file = text::of(bytes).and_then(|it| serde_json::from_str::<Value>(it).ok());
        let file = file.ok_or_else(damaged)?;
        if file["version"].as_u64().is_some_and(|it| VERSION < it) {
            return Err(Unreadable("a newer uringlog wrote it".to_owned()));
        }
        if file["crc"] != checksum(&file["settings"]) {
            return Err(damaged());
        }
        SettingsRecord::deserialize(&file["settings"]).map_err(|_| damaged())
    }
}

fn checksum(settings: &Value) -> u32 {
    let mut sorted = settings.clone();
    sorted.sort_all_objects();
    crc32c::crc32c(sorted.to_string().as_bytes())
}
