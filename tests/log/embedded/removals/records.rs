//! Records whose content follows from their id.

use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use uringlog::{Record, StoredRecord};

use crate::embedded::random::Random;

const SHARED_KEYS: u64 = 8;
/// An upper bound for what a stored record has beside its value, with the header of its batch.
const OVERHEAD_BYTES: u64 = 128;
/// A time in 2001.
const FIRST_SECOND: u64 = 1_000_000_000;

/// A log never gets the same id twice, so a removed record differs from its replacement.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RecordId(pub u64);

impl RecordId {
    /// Panics unless the record is intact.
    pub fn of(record: &StoredRecord) -> RecordId {
        let (_, header) = record.headers.first().expect("every record has a header");
        let id = RecordId(u64::from_be_bytes(header[..].try_into().expect("a number")));
        let is_intact = record.key.as_deref() == Some(&id.key().to_be_bytes())
            && record.value.as_deref() == id.value().as_deref();
        assert!(is_intact, "the record at {} has changed: {id:?}", record.offset);
        id
    }

    /// The record, with the time of its append.
    pub fn recent_record(self) -> Record {
        let key = self.key().to_be_bytes();
        let record = match self.value() {
            Some(value) => Record::new(value).with_key(key),
            None => Record::tombstone(key),
        };
        record.with_header("id", self.0.to_be_bytes())
    }

    /// The record, one second after that of the previous id. Segments so roll by age while small.
    pub fn old_record(self) -> Record {
        self.recent_record().with_time(UNIX_EPOCH + Duration::from_secs(FIRST_SECOND + self.0))
    }

    /// Some keys occur only once, so compaction must keep a part of most segments.
    pub fn key(self) -> u64 {
        if self.0.is_multiple_of(7) {
            SHARED_KEYS + self.0
        } else {
            Random::new(!self.0).below(SHARED_KEYS)
        }
    }

    pub fn stored_bytes_max(self) -> u64 {
        8 * self.value_words().unwrap_or(0) + OVERHEAD_BYTES
    }

    fn value(self) -> Option<Vec<u8>> {
        let words = self.value_words()?.try_into().expect("a value is small");
        Some(self.0.to_be_bytes().repeat(words))
    }

    /// The largest values bypass the journal. Most have one size, so that a removed batch often
    /// begins exactly where a later one ends.
    fn value_words(self) -> Option<u64> {
        let mut random = Random::new(self.0);
        match random.below(80) {
            0 => Some(random.below(25_000)),
            1..16 => Some(random.below(1_000)),
            16..24 => None,
            _ => Some(50),
        }
    }
}
