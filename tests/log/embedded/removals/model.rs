//! The records that a log must hold after a sequence of calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use uringlog::LogOptions;

use super::records::RecordId;

pub const KINDS: [Kind; 5] =
    [Kind::ShortSegments, Kind::LongSegments, Kind::SizeLimit, Kind::AgeLimit, Kind::Compacted];

const SEGMENT_AGE: Duration = Duration::from_secs(8);
const RETENTION_AGE: Duration = Duration::from_secs(365 * 24 * 3600);
const RETENTION_BYTES: u64 = 10_000;

/// The store has one log of each kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A truncation often removes several segments.
    ShortSegments,
    /// A truncation removes records of the active segment, which the journal still has.
    LongSegments,
    SizeLimit,
    AgeLimit,
    Compacted,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    Append { ids: Vec<RecordId>, is_recent: bool },
    Truncate(u64),
    RestartAt(u64),
    DeleteBefore(u64),
}

/// A log as it is without retention and compaction.
#[derive(Clone, Default, Debug)]
pub struct Model {
    pub start: u64,
    pub end: u64,
    /// Retention may take the records before this offset.
    pub expired_end: u64,
    records: BTreeMap<u64, Expected>,
}

#[derive(Clone, Copy, Debug)]
struct Expected {
    id: RecordId,
    begins_append: bool,
    is_recent: bool,
}

/// A log as it was read.
#[derive(Debug)]
pub struct Content {
    pub start: u64,
    pub end: u64,
    pub records: BTreeMap<u64, RecordId>,
}

/// A reason why a log is not that of a model. The numbers are offsets.
#[derive(PartialEq, Eq, Debug)]
pub enum Difference {
    Start,
    End,
    Unexpected(u64),
    Lost(u64),
}

impl Kind {
    pub fn options(self) -> LogOptions {
        let long = LogOptions::new().segment_bytes(1 << 20);
        let short = long.clone().segment_age(SEGMENT_AGE);
        match self {
            Kind::ShortSegments => short.truncatable(true),
            Kind::LongSegments => long.truncatable(true),
            Kind::SizeLimit => short.retention_bytes(RETENTION_BYTES),
            Kind::AgeLimit => short.truncatable(true).retention(RETENTION_AGE),
            Kind::Compacted => short.compact(true),
        }
    }
}

impl Model {
    pub fn apply(&mut self, kind: Kind, call: &Call) {
        match *call {
            Call::Append { ref ids, is_recent } => {
                for (number, &id) in ids.iter().enumerate() {
                    let begins_append = number == 0;
                    self.records.insert(self.end, Expected { id, begins_append, is_recent });
                    self.end += 1;
                }
                self.expired_end = self.expired_end.max(self.first_retained(kind));
            }
            Call::Truncate(end) => {
                self.records.retain(|&offset, _| offset < end);
                self.end = end;
            }
            Call::RestartAt(start) => {
                *self = Model { start, end: start, ..Model::default() };
            }
            Call::DeleteBefore(start) => {
                self.records.retain(|&offset, _| start <= offset);
                self.start = start;
            }
        }
    }

    /// The offsets that are not inside an append.
    pub fn boundaries(&self) -> Vec<u64> {
        let firsts = self.records.iter().filter(|(_, record)| record.begins_append);
        firsts.map(|(&offset, _)| offset).chain([self.end]).collect()
    }

    pub fn difference(&self, kind: Kind, content: &Content) -> Option<Difference> {
        if content.end != self.end {
            return Some(Difference::End);
        }
        let start_max = self.expired_end.clamp(self.start, self.end);
        if !(self.start..=start_max).contains(&content.start) {
            return Some(Difference::Start);
        }
        for (offset, &id) in &content.records {
            if self.records.get(offset).is_none_or(|record| record.id != id) {
                return Some(Difference::Unexpected(*offset));
            }
        }
        let mut later_keys = BTreeSet::new();
        for (offset, record) in self.records.range(content.start..).rev() {
            let is_newest = later_keys.insert(record.id.key());
            let must_stay = is_newest || kind != Kind::Compacted;
            if must_stay && !content.records.contains_key(offset) {
                return Some(Difference::Lost(*offset));
            }
        }
        None
    }

    fn first_retained(&self, kind: Kind) -> u64 {
        match kind {
            Kind::SizeLimit => {
                let mut bytes = 0;
                for (&offset, record) in self.records.iter().rev() {
                    bytes += record.id.stored_bytes_max();
                    if RETENTION_BYTES <= bytes {
                        return offset;
                    }
                }
                self.start
            }
            Kind::AgeLimit => {
                let recent = self.records.iter().find(|(_, record)| record.is_recent);
                recent.map_or(self.end, |(&offset, _)| offset)
            }
            Kind::ShortSegments | Kind::LongSegments | Kind::Compacted => self.start,
        }
    }
}

#[test]
fn a_model_refuses_what_its_calls_cannot_leave() {
    use Difference::{End, Lost, Start, Unexpected};
    let append = |ids: std::ops::Range<u64>, is_recent| Call::Append {
        ids: ids.map(RecordId).collect(),
        is_recent,
    };
    // The log ends at 100, and has the record with id n at each offset n but `missing`.
    let check = |kind, calls: &[Call], start, missing: Option<u64>| {
        let mut model = Model::default();
        calls.iter().for_each(|call| model.apply(kind, call));
        let offsets = (start..100).filter(|&offset| Some(offset) != missing);
        let records = offsets.map(|offset| (offset, RecordId(offset))).collect();
        model.difference(kind, &Content { start, end: 100, records })
    };
    let calls = [append(0..50, false), append(50..100, true)];
    assert_eq!(check(Kind::ShortSegments, &calls, 0, None), None);
    assert_eq!(check(Kind::ShortSegments, &calls, 1, None), Some(Start));
    assert_eq!(check(Kind::ShortSegments, &calls, 0, Some(1)), Some(Lost(1)));
    assert_eq!(check(Kind::Compacted, &calls, 0, Some(1)), None);
    assert_eq!(check(Kind::Compacted, &calls, 0, Some(7)), Some(Lost(7)));
    assert_eq!(check(Kind::AgeLimit, &calls, 50, None), None);
    assert_eq!(check(Kind::AgeLimit, &calls, 51, None), Some(Start));
    assert_eq!(check(Kind::SizeLimit, &calls, 10, None), None);
    assert_eq!(check(Kind::SizeLimit, &calls, 100, None), Some(Start));

    let calls = [append(0..100, false), Call::Truncate(0), append(100..200, false)];
    assert_eq!(check(Kind::ShortSegments, &calls[..2], 0, None), Some(End));
    assert_eq!(check(Kind::ShortSegments, &calls, 0, None), Some(Unexpected(0)));
    let calls = [append(0..100, false), Call::RestartAt(100)];
    assert_eq!(check(Kind::ShortSegments, &calls, 50, None), Some(Start));
}
