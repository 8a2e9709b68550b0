//! `cluster-retention.json`: the retention settings of the cluster's other brokers, which must
//! still be known when those brokers are gone. Kafka and earlier releases ignore the file.
//!
//! ```text
//! {"version":1,"crc":...,"survey":{"kept":{...},"answered":[1],"unanswered":[],...}}
//! ```
//!
//! `crc` is the CRC-32C of `survey`, written without blanks and with its keys sorted.

use std::io::{self, ErrorKind};
use std::path::Path;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::broker::files::directory::{DirectoryError, replace};
use crate::broker::files::settings_record::checksum;
use crate::config::RetentionSurvey;
use crate::format::root_files::CLUSTER_RETENTION;
use crate::internals::fs;
use crate::internals::text;
use crate::logger;

const VERSION: u64 = 1;

/// Why the file can't be used.
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error(transparent)]
    Io(io::Error),
    #[error("it is damaged")]
    Damaged,
    #[error("a newer uringlog wrote it")]
    Newer,
}

/// Reads the file. A missing file yields an empty survey, and an unreadable file yields a survey
/// that keeps all records.
pub fn read(root: &Path) -> RetentionSurvey {
    let survey = match fs::read(root.join(CLUSTER_RETENTION)) {
        Ok(bytes) => parse(&bytes),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(RetentionSurvey::default())
        }
        Err(error) => Err(Unreadable::Io(error)),
    };
    survey.unwrap_or_else(|error| {
        logger::warn!("{CLUSTER_RETENTION} cannot be read, so nothing expires by default: {error}");
        RetentionSurvey::lost()
    })
}

/// Replaces the file durably.
///
/// # Errors
/// The file can't be written. Its old version is still there.
pub fn write(root: &Path, survey: &RetentionSurvey) -> Result<(), DirectoryError> {
    let survey = json!(survey);
    let file = json!({"version": VERSION, "crc": checksum(&survey), "survey": survey});
    replace(&root.join(CLUSTER_RETENTION), format!("{file}\n").as_bytes())
}

fn parse(bytes: &[u8]) -> Result<RetentionSurvey, Unreadable> {
    let text = text::of(bytes).ok_or(Unreadable::Damaged)?;
    let file: Value = serde_json::from_str(text).map_err(|_| Unreadable::Damaged)?;
    if file["version"].as_u64().is_some_and(|version| VERSION < version) {
        return Err(Unreadable::Newer);
    }
    if file["crc"] != checksum(&file["survey"]) {
        return Err(Unreadable::Damaged);
    }
    RetentionSurvey::deserialize(&file["survey"]).map_err(|_| Unreadable::Damaged)
}
