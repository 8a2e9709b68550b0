//! The envelope of the small JSON files at the root of the data directory.
//!
//! ```text
//! {"version":1,"crc":...,"KEY":{...}}
//! ```
//!
//! `crc` is the CRC-32C of the value of `KEY`, written without blanks and with its keys sorted.

use std::io::{self, ErrorKind};
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::broker::files::settings_record::checksum;
use crate::internals::{fs, text};

/// One kind of file.
pub(super) struct Envelope {
    pub version: u64,
    /// The key of the content.
    pub key: &'static str,
}

/// Why a file can't be used.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// Reading has failed.
    #[error(transparent)]
    Io(io::Error),
    /// The syntax or the checksum is wrong.
    #[error("it is damaged")]
    Damaged,
    /// The version is unknown.
    #[error("a newer uringlog wrote it")]
    Newer,
}

impl Envelope {
    /// Reads a file. A missing file has the default content.
    pub fn read<T: DeserializeOwned + Default>(&self, path: &Path) -> Result<T, Unreadable> {
        match fs::read(path) {
            Ok(bytes) => self.decode(&bytes),
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(T::default())
            }
            Err(error) => Err(Unreadable::Io(error)),
        }
    }

    pub fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Unreadable> {
        let text = text::of(bytes).ok_or(Unreadable::Damaged)?;
        let file: Value = serde_json::from_str(text).map_err(|_| Unreadable::Damaged)?;
        if file["version"].as_u64().is_some_and(|version| self.version < version) {
            return Err(Unreadable::Newer);
        }
        if file["crc"] != checksum(&file[self.key]) {
            return Err(Unreadable::Damaged);
        }
        T::deserialize(&file[self.key]).map_err(|_| Unreadable::Damaged)
    }

    pub fn wrap(&self, content: &impl Serialize) -> Value {
        let content = json!(content);
        json!({"version": self.version, "crc": checksum(&content), self.key: content})
    }
}
