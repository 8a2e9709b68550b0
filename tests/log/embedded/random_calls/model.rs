//! The records that a log should have, and the rules by which it may have fewer.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uringlog::{Durability, LogOptions, Record, StoredRecord};

pub const BOUND_BYTES: u64 = 400_000;
/// A record takes at most this much beside its value, if it has a batch for itself.
const FRAMING_BYTES: u64 = 100;

/// A combination of the options that change what a log does.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    pub is_compacted: bool,
    pub is_truncatable: bool,
    pub is_bounded: bool,
    retention: Retention,
    durability: Durability,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Retention {
    None,
    Size,
    Age,
}

impl Kind {
    pub fn all() -> Vec<Kind> {
        let mut kinds = Vec::new();
        for retention in [Retention::None, Retention::Size, Retention::Age] {
            for (is_compacted, is_truncatable) in [(false, false), (true, false), (false, true)] {
                for is_bounded in [false, true] {
                    kinds.extend([Durability::Device, Durability::PageCache].map(|durability| {
                        Kind { is_compacted, is_truncatable, is_bounded, retention, durability }
                    }));
                }
            }
        }
        kinds
    }

    pub fn options(self) -> LogOptions {
        LogOptions::new()
            .compact(self.is_compacted)
            .truncatable(self.is_truncatable)
            .max_bytes(self.is_bounded.then_some(BOUND_BYTES))
            .retention_bytes((self.retention == Retention::Size).then_some(200_000))
            .retention((self.retention == Retention::Age).then_some(Duration::from_secs(1)))
            .durability(self.durability)
    }

    pub fn forbids_holes(self) -> bool {
        self.is_bounded || self.is_truncatable
    }
}

/// A record. Its id is unique in its log, and is the beginning of its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Entry {
    pub id: u64,
    pub key: u8,
    pub bytes: usize,
}

impl Entry {
    pub fn of(record: &StoredRecord) -> Entry {
        let value = record.value.as_deref().expect("a value");
        let id = u64::from_be_bytes(*value.first_chunk().expect("an id"));
        let entry = Entry { id, key: record.key.as_ref().expect("a key")[0], bytes: value.len() };
        assert!(value == entry.value(), "the value at {} has changed", record.offset);
        entry
    }

    pub fn record(self) -> Record {
        Record::from(self.value()).with_key([self.key])
    }

    pub fn stored_bytes(self) -> u64 {
        self.bytes as u64 + FRAMING_BYTES
    }

    fn value(self) -> Vec<u8> {
        let mut value = self.id.to_be_bytes().repeat(self.bytes.div_ceil(8));
        value.truncate(self.bytes);
        value
    }
}

#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub struct Model {
    pub start: u64,
    /// The start that calls have asked for. A kill may undo what retention has deleted beyond it.
    pub deleted_to: u64,
    pub end: u64,
    pub records: BTreeMap<u64, Entry>,
    /// Records without a known result, some of which may follow the end, in this order.
    pub doubtful: Vec<Entry>,
}

impl Model {
    pub fn append(&mut self, entry: Entry) {
        self.records.insert(self.end, entry);
        self.end += 1;
        self.doubtful.clear();
    }

    pub fn delete_before(&mut self, offset: u64) {
        self.start = self.start.max(offset);
        self.deleted_to = self.deleted_to.max(offset);
        self.records = self.records.split_off(&offset);
    }

    pub fn truncate(&mut self, offset: u64) {
        self.records.split_off(&offset);
        self.end = offset;
    }

    /// An upper bound on the bytes that the log must keep.
    pub fn live_bytes(&self, is_compacted: bool) -> u64 {
        let entries = self.records.values();
        if !is_compacted {
            return entries.map(|entry| entry.stored_bytes()).sum();
        }
        let newest = BTreeMap::from_iter(entries.map(|entry| (entry.key, entry.stored_bytes())));
        newest.values().sum()
    }

    /// Checks that a log of this kind may have become `found`.
    pub fn explain(&self, found: &Model, kind: Kind) -> Result<(), String> {
        let has_retention = kind.retention != Retention::None;
        if found.start < self.deleted_to || (found.start != self.start && !has_retention) {
            return Err(format!("it starts at {}, and not at {}", found.start, self.start));
        }
        if !(self.end..=self.end + self.doubtful.len() as u64).contains(&found.end) {
            return Err(format!("it ends at {}, and not at {}", found.end, self.end));
        }

        let mut doubtful = self.doubtful.iter();
        for (offset, entry) in found.records.range(self.start..) {
            let is_known = match self.records.get(offset) {
                Some(expected) => expected == entry,
                None => self.end <= *offset && doubtful.any(|expected| expected == entry),
            };
            if !is_known {
                return Err(format!("it has {entry:?} at {offset}"));
            }
        }

        let first = found.records.keys().next().copied().unwrap_or(found.end);
        for (offset, entry) in self.records.range(if has_retention { first } else { 0 }..) {
            let is_replaced = found.records.range(offset..).any(|(_, new)| new.key == entry.key);
            let may_lack = kind.is_compacted && is_replaced;
            if !may_lack && !found.records.contains_key(offset) {
                return Err(format!("it lacks {entry:?} at {offset}"));
            }
        }
        Ok(())
    }
}
