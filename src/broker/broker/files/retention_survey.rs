//! `cluster-retention.json`: the retention settings of the cluster's other brokers, which must
//! still be known when those brokers are gone. Kafka and earlier releases ignore the file.
//!
//! ```text
//! {"version":1,"crc":...,"survey":{"kept":{...},"answered":[1],"unanswered":[],...}}
//! ```

use std::path::Path;

use crate::broker::files::checked_json::Envelope;
use crate::broker::files::directory::{DirectoryError, replace};
use crate::config::RetentionSurvey;
use crate::format::root_files::CLUSTER_RETENTION;
use crate::logger;

const ENVELOPE: Envelope = Envelope { version: 1, key: "survey" };

/// Reads the file. A missing file yields an empty survey, and an unreadable file yields a survey
/// that keeps all records.
pub fn read(root: &Path) -> RetentionSurvey {
    ENVELOPE.read(&root.join(CLUSTER_RETENTION)).unwrap_or_else(|error| {
        logger::warn!("{CLUSTER_RETENTION} cannot be read, so nothing expires by default: {error}");
        RetentionSurvey::lost()
    })
}

/// Replaces the file durably.
///
/// # Errors
/// The file can't be written. Its old version is still there.
pub fn write(root: &Path, survey: &RetentionSurvey) -> Result<(), DirectoryError> {
    replace(&root.join(CLUSTER_RETENTION), format!("{}\n", ENVELOPE.wrap(survey)).as_bytes())
}
