//! Tracks whether a replay of the commit journal would still write into a log's segments.

use crate::log::partition::PartitionLog;

/// The records of the commit journal from which a replay would write into a log's segments. Records
/// are identified by their sequence numbers.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::log) struct JournalRecords {
    /// The newest record that has data of this log.
    pub last: Option<u64>,
    /// The journal's tail: the first record that a replay would read.
    pub tail: u64,
}

impl JournalRecords {
    /// Whether a replay would still read `record`.
    pub fn is_needed(&self, record: u64) -> bool {
        self.tail <= record
    }

    /// Whether a replay would find data of this log.
    pub fn has_live_data(&self) -> bool {
        self.last.is_some_and(|record| self.is_needed(record))
    }
}

impl PartitionLog {
    /// The number of the newest record of the commit journal that may have batches of the log.
    pub fn last_record(&self) -> Option<u64> {
        self.journal_records.last
    }
}
