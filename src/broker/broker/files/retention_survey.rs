//! `cluster-retention.json`: the retention of the cluster's other brokers, which has to outlast
//! them. Kafka and earlier releases ignore the file.
//!
//! ```text
//! {"version":1,"crc":...,"survey":{"kept":{...},"answered":[1],"unanswered":[],...}}
//! ```
//!
//! `crc` is the CRC-32C of `survey`, written without blanks and with its keys sorted.

use std::io::ErrorKind;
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

/// Reads the file. Without one the survey is empty, and an unreadable one keeps all records.
pub fn read(root: &Path) -> RetentionSurvey {
    let parsed = match fs::read(root.join(CLUSTER_RETENTION)) {
        Ok(bytes) => parse(&bytes).map_err(str::to_owned),
        Err(error) if [ErrorKind::NotFound, ErrorKind::NotADirectory].contains(&error.kind()) => {
            Ok(RetentionSurvey::default())
        }
        Err(error) => Err(error.to_string()),
    };
    parsed.unwrap_or_else(|why| {
        logger::warn!("{CLUSTER_RETENTION} cannot be read, so nothing expires by default: {why}");
        RetentionSurvey::lost()
    })
}

/// Replaces the file, durably.
///
/// # Errors
/// The file can't be written; the old one is still there.
pub fn write(root: &Path, survey: &RetentionSurvey) -> Result<(), DirectoryError> {
    let survey = json!(survey);
    let file = json!({"version": VERSION, "crc": checksum(&survey), "survey": survey});
    replace(&root.join(CLUSTER_RETENTION), format!("{file}\n").as_bytes())
}

fn parse(bytes: &[u8]) -> Result<RetentionSurvey, &'static str> {
    const DAMAGED: &str = "it is damaged";
    let file = text::of(bytes).and_then(|it| serde_json::from_str::<Value>(it).ok());
    let file = file.ok_or(DAMAGED)?;
    if file["version"].as_u64().is_some_and(|it| VERSION < it) {
        return Err("a newer uringlog wrote it");
    }
    if file["crc"] != checksum(&file["survey"]) {
        return Err(DAMAGED);
    }
    RetentionSurvey::deserialize(&file["survey"]).map_err(|_| DAMAGED)
}
