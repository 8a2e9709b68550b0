//! Streams groups (KIP-1071), whose records an Apache broker has left in the log.
//!
//! In a cluster the partition may go back to such a broker, so the ids stay taken: nothing is
//! written under them, and their offsets don't expire. A standalone broker never hands its log
//! back, and lets a classic group take over the id and the offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::coordinator::Entry;
use crate::format::compact::{CompactError, Reader};

/// The type of the record with a streams group's epoch.
const EPOCH_RECORD: i16 = 17;

/// The ids of such groups in one partition.
#[derive(Debug)]
pub(super) struct Unserved {
    is_kept: bool,
    groups: BTreeSet<Arc<str>>,
}

impl Unserved {
    pub fn new(is_kept: bool) -> Unserved {
        Unserved { is_kept, groups: BTreeSet::new() }
    }

    /// Takes a record of such a group. The one with the group's epoch is there as long as the
    /// group is, so the others don't matter.
    pub fn replay(&mut self, entry: Entry<'_>) -> Result<(), CompactError> {
        let mut key = Reader::new(entry.key);
        if key.i16()? != EPOCH_RECORD || !self.is_kept {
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
        self.groups.iter().map(|id| &**id)
    }
}
