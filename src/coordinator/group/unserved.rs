//! Share groups and streams groups, whose records an Apache broker has left in the log.
//!
//! In a cluster the partition may go back to such a broker, so the ids stay taken: nothing is
//! written under them, and their offsets don't expire. A standalone broker never hands its log
//! back, and lets a classic group take over the id and the offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::coordinator::Entry;
use crate::format::compact::{CompactError, Reader};

/// A kind of group that this broker doesn't serve.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UnservedKind {
    /// A share group (KIP-932).
    Share,
    /// A streams group (KIP-1071).
    Streams,
}

/// The ids of such groups in one partition.
#[derive(Debug)]
pub(super) struct Unserved {
    is_kept: bool,
    groups: BTreeMap<Arc<str>, UnservedKind>,
}

impl Unserved {
    pub fn new(is_kept: bool) -> Unserved {
        Unserved { is_kept, groups: BTreeMap::new() }
    }

    /// Takes a record of such a group. The one with the group's epoch is there as long as the
    /// group is, so the others don't matter.
    pub fn replay(&mut self, entry: Entry<'_>) -> Result<(), CompactError> {
        let mut key = Reader::new(entry.key);
        let kind = match key.i16()? {
            11 if self.is_kept => UnservedKind::Share,
            17 if self.is_kept => UnservedKind::Streams,
            _ => return Ok(()),
        };
        let id = key.plain_string()?;
        if entry.value.is_some() {
            self.groups.insert(id.into(), kind);
        } else if self.groups.get(id) == Some(&kind) {
            self.groups.remove(id);
        }
        Ok(())
    }

    pub fn has(&self, id: &str) -> bool {
        self.groups.contains_key(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, UnservedKind)> {
        self.groups.iter().map(|(id, kind)| (&**id, *kind))
    }
}
