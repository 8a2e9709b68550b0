//! What clients were told about a directory, and what they must therefore find in it.

use std::collections::BTreeMap;
use std::ops::Range;

use uringlog::{BatchBuilder, NewRecord, Timestamp};

pub const METADATA: &str = "__cluster_metadata";
pub const OFFSETS: &str = "__consumer_offsets";
pub const TRANSACTIONS: &str = "__transaction_state";
/// The topic that groups commit offsets for.
pub const CONSUMED: &str = "trimmed";
/// The topic that had lost a batch before, so that there is a `lost.jsonl`.
pub const DAMAGED: &str = "damaged";

#[derive(Clone, Default)]
pub struct Model {
    /// Each has one partition. The internal ones are here too, without records.
    pub topics: Vec<Topic>,
    /// Name and id of a topic that was deleted.
    pub deleted: (&'static str, [u8; 16]),
    /// Oldest first, without those of aborted transactions.
    pub commits: Vec<Commit>,
    /// The producer id of each transactional id.
    pub producers: BTreeMap<String, i64>,
}

#[derive(Clone, Default)]
pub struct Topic {
    pub name: &'static str,
    pub id: [u8; 16],
    pub configs: BTreeMap<String, String>,
    pub records: Vec<(Record, Fate)>,
    /// DeleteRecords has removed what is before it.
    pub start: i64,
    /// The start once retention has run.
    pub retained_from: i64,
    pub end: i64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    pub offset: i64,
    pub time: i64,
    pub key: String,
    /// `None` in a tombstone.
    pub value: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fate {
    /// It was written outside of a transaction.
    Plain,
    Committed {
        marker: i64,
    },
    Aborted,
    Open {
        producer: i64,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    Uncommitted,
    Committed,
}

#[derive(Clone)]
pub struct Commit {
    pub group: &'static str,
    pub offset: i64,
    /// What it added to `__consumer_offsets`, with its marker if it has one.
    pub stored_at: Range<i64>,
}

impl Model {
    pub fn topic(&mut self, name: &str) -> &mut Topic {
        self.topics.iter_mut().find(|topic| topic.name == name).expect("the topic was created")
    }
}

impl Fate {
    pub fn is_visible(self) -> bool {
        matches!(self, Fate::Plain | Fate::Committed { .. })
    }
}

impl Topic {
    pub fn folder(&self) -> String {
        format!("{}-0", self.name)
    }

    pub fn is_internal(&self) -> bool {
        self.name.starts_with("__")
    }

    pub fn is_compacted(&self) -> bool {
        self.configs.get("cleanup.policy").is_some_and(|policy| policy == "compact")
    }

    /// The last record of a key that a reader of committed records gets.
    pub fn newest(&self, key: &str) -> Option<&Record> {
        let mut records = self.records.iter().rev();
        records
            .find(|(record, fate)| record.key == key && fate.is_visible())
            .map(|(record, _)| record)
    }

    /// The records that neither retention nor compaction may take from such a reader.
    pub fn required(&self, isolation: Isolation) -> impl Iterator<Item = &(Record, Fate)> {
        let open = self.records.iter().find(|(_, fate)| matches!(fate, Fate::Open { .. }));
        let stable = open.map_or(i64::MAX, |(record, _)| record.offset);
        self.records.iter().filter(move |(record, fate)| {
            let is_read = isolation == Isolation::Uncommitted
                || (fate.is_visible() && record.offset < stable);
            let is_kept = !self.is_compacted()
                || (record.value.is_some() && self.newest(&record.key) == Some(record));
            self.retained_from <= record.offset && is_read && is_kept
        })
    }
}

pub fn batch_of(mut builder: BatchBuilder, records: &[Record]) -> Vec<u8> {
    for Record { time, key, value, .. } in records {
        let key = Some(key.as_bytes());
        let value = value.as_ref().map(String::as_bytes);
        builder.push(&NewRecord { timestamp: Timestamp(*time), key, value, headers: &[] });
    }
    builder.build().as_bytes().to_vec()
}
