//! Appends whose records follow from their id, so that a reader can tell what is whole.

use serde::{Deserialize, Serialize};
use uringlog::{Record, StoredRecord};

use super::random::Random;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct AppendId {
    /// Logs that have had the same name differ in this number.
    pub incarnation: u64,
    /// No two runs have a writer in common.
    pub writer: u64,
    /// A writer numbers its appends in the order of the calls.
    pub sequence: u64,
}

/// What the key of a record says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Key {
    pub append: AppendId,
    /// The record's place in its append.
    pub number: u64,
}

impl AppendId {
    pub fn count(self) -> u64 {
        self.random().of(&[1, 1, 2, 5])
    }

    pub fn records(self) -> impl Iterator<Item = Record> {
        let keys = (0..self.count()).map(move |number| Key { append: self, number });
        keys.map(|key| Record::new(key.value()).with_key(key.encode()))
    }

    /// The large sizes bypass the journal, and fill a segment quickly.
    fn value_bytes(self) -> usize {
        let mut random = self.random();
        random.next();
        let bytes_max = match random.below(50) {
            0 => 200_000,
            1..5 => 20_000,
            _ => 600,
        };
        random.size_below(bytes_max)
    }

    fn random(self) -> Random {
        Random::new((self.writer << 24) + self.sequence)
    }
}

impl Key {
    /// Panics unless the record is one that was appended.
    pub fn of(record: &StoredRecord) -> Key {
        let (fields, _) = record.key.as_deref().expect("every record has a key").as_chunks();
        let fields: [[u8; 8]; 4] = fields.try_into().expect("a key has four numbers");
        let [incarnation, writer, sequence, number] = fields.map(u64::from_be_bytes);
        let key = Key { append: AppendId { incarnation, writer, sequence }, number };
        let is_intact = record.value.as_deref() == Some(&key.value());
        assert!(is_intact, "the value at {} has changed: {key:?}", record.offset);
        key
    }

    fn encode(self) -> Vec<u8> {
        let AppendId { incarnation, writer, sequence } = self.append;
        [incarnation, writer, sequence, self.number].map(u64::to_be_bytes).concat()
    }

    fn value(self) -> Vec<u8> {
        let pattern = self.encode();
        let bytes = self.append.value_bytes();
        let mut value = pattern.repeat(bytes.div_ceil(pattern.len()));
        value.truncate(bytes);
        value
    }
}
