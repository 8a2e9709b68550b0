//! Streams groups (KIP-1071), which this broker does not serve. An Apache Kafka broker may have
//! left their records in the log.
//!
//! In a cluster the partition may go back to such a broker, so the groups' ids stay reserved:
//! nothing is written under them, and their offsets don't expire. A standalone broker never hands
//! its log back, and lets a classic group take over the id and the offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::coordinator::Entry;
use crate::format::compact::{CompactError, Reader};

/// The type of the record with a streams group's epoch.
const EPOCH_RECORD: i16 = 17;

/// The ids of the streams groups in one partition.
#[derive(Debug)]
pub(super) struct Unserved {
    /// Whether the ids stay reserved. If not, `groups` stays empty.
    is_kept: bool,
    groups: BTreeSet<Arc<str>>,
}

impl Unserved {
    pub fn new(is_kept: bool) -> Unserved {
        Unserved { is_kept, groups: BTreeSet::new() }
    }

    /// Applies a record of a streams group. Only the record with the group's epoch matters, because
    /// it exists exactly as long as the group does.
    pub fn replay(&mut self, entry: Entry<'_>) -> Result<(), CompactError> {
        let mut key = Reader::new(entry.key);
        let record_type = key.i16()?;
        if record_type != EPOCH_RECORD || !self.is_kept {
            return Ok(());
        }
        let id = key.plain_string()?;
        if entry.value.is_some() {
            self.groups.insert(id.into());
        } else {
            self.groups.remove(id);
        }
        Ok(())
    }

    pub fn has(&self, id: &str) -> bool {
        self.groups.contains(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().map(Arc::as_ref)
    }
}
