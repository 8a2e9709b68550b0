//! What a flipped bit may cost. This is the whole list of excuses; the judge knows no others.

use std::ops::Range;

use uringlog::units::usize_of;

use super::bits::{Flip, journal_records};
use super::image::{BLOCK_BYTES, Image, split};
use super::model::{Commit, Fate, METADATA, Model, OFFSETS, Record, TRANSACTIONS, Topic};

/// Files that say whose the data is, or which files belong to it.
const IDENTITY: [&str; 3] = ["meta.properties", "partition.metadata", "commit-journals"];

/// The flips of one case: at most one in each folder, or one that bears on all folders.
#[derive(Default)]
pub struct Hits(pub Vec<Hit>);

pub struct Hit {
    pub path: String,
    pub place: Place,
    pub is_moved: bool,
}

pub enum Place {
    /// No record is stored there, so nothing may be lost.
    Elsewhere,
    /// The server may refuse to start.
    Identity,
    Batch {
        offsets: Range<i64>,
        is_marker: bool,
        bytes: Vec<u8>,
    },
    /// Replay ends at a damaged record, so the later ones depend on it.
    Journal {
        all: Vec<u8>,
        from: usize,
    },
}

/// A loss is allowed only if the `lost.jsonl` of this folder tells of it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Debt {
    pub folder: String,
    /// An offset that the line must cover.
    pub offset: Option<i64>,
}

impl Hits {
    /// The only one that can excuse something in a topic.
    pub fn of(&self, topic: &str) -> &Hit {
        static NONE: Hit = Hit { path: String::new(), place: Place::Elsewhere, is_moved: false };
        self.0.iter().find(|hit| hit.is_in(topic) || hit.is_journal()).unwrap_or(&NONE)
    }

    /// Whether the server may have to write markers again, which take new offsets.
    pub fn may_add_markers(&self, topic: &Topic) -> bool {
        let hit = self.of(topic.name);
        let is_coordinator_hit = self.of(TRANSACTIONS).batch_in(TRANSACTIONS).is_some();
        matches!(hit.place, Place::Batch { is_marker: true, .. } | Place::Journal { .. })
            || (is_coordinator_hit && topic.records.iter().any(|entry| entry.1 != Fate::Plain))
    }
}

impl Hit {
    /// `image` is the directory before the flip.
    pub fn of(flip: &Flip, image: &Image) -> Hit {
        let file = &image.files[&flip.path];
        let (_, name) = split(&flip.path);
        let place = if name.ends_with(".log") {
            let batch = file.batches().into_iter().rfind(|(at, _)| *at <= flip.byte);
            let (at, header) = batch.expect("the file begins with a batch");
            let base = header.base_offset;
            Place::Batch {
                offsets: base..base + i64::from(header.last_offset_delta) + 1,
                is_marker: header.is_control(),
                bytes: file.head[at..][..usize_of(header.size.0)].to_vec(),
            }
        } else if name.ends_with(".journal") {
            let records = journal_records(file);
            match (records.iter().find(|range| range.contains(&flip.byte)), records.last()) {
                (Some(hit), Some(last)) => {
                    Place::Journal { all: file.head[..last.end].to_vec(), from: hit.start }
                }
                // The superblocks name the directory and the generation.
                _ if flip.byte < 2 * BLOCK_BYTES => Place::Identity,
                _ => Place::Elsewhere,
            }
        } else if IDENTITY.contains(&name) {
            Place::Identity
        } else {
            Place::Elsewhere
        };
        Hit { path: flip.path.clone(), place, is_moved: false }
    }

    /// No checksum covers a base offset. If the flip has only moved its batch within a gap that
    /// compaction had left, the log is a valid one, and the model follows it. `image` has the flip.
    pub fn moved(mut self, flip: &Flip, image: &Image, model: &mut Model) -> Hit {
        let topic =
            model.topics.iter_mut().find(|topic| self.is_in(topic.name) && topic.is_compacted());
        let (Some(topic), Place::Batch { offsets, .. }) = (topic, &mut self.place) else {
            return self;
        };
        let Some(base) = image.base_in_gap(&flip.path, flip.byte) else { return self };
        if topic.is_internal() {
            return self;
        }
        let shift = |offset: &mut i64| {
            *offset += if offsets.contains(offset) { base - offsets.start } else { 0 };
        };
        for (record, fate) in &mut topic.records {
            shift(&mut record.offset);
            if let Fate::Committed { marker } = fate {
                shift(marker);
            }
        }
        *offsets = base..base + (offsets.end - offsets.start);
        Hit { is_moved: true, ..self }
    }

    pub fn folder(&self) -> &str {
        split(&self.path).0
    }

    pub fn is_in(&self, topic: &str) -> bool {
        self.folder().strip_suffix("-0") == Some(topic)
    }

    pub fn is_journal(&self) -> bool {
        matches!(self.place, Place::Journal { .. })
    }

    /// The offsets of the batch, if it is one of this topic.
    pub fn batch_in(&self, topic: &str) -> Option<&Range<i64>> {
        let Place::Batch { offsets, .. } = &self.place else { return None };
        self.is_in(topic).then_some(offsets)
    }

    /// Whether it is a batch of the metadata that has all these bytes in it.
    fn changes(&self, parts: &[&[u8]]) -> bool {
        let Place::Batch { bytes, .. } = &self.place else { return false };
        self.batch_in(METADATA).is_some() && parts.iter().all(|part| contains(bytes, part))
    }

    fn debt(&self, offset: Option<i64>) -> Debt {
        Debt { folder: self.folder().to_owned(), offset }
    }

    /// The excuse for a record that is missing.
    pub fn of_record(&self, topic: &Topic, (record, fate): &(Record, Fate)) -> Option<Debt> {
        if let Place::Journal { all, from } = &self.place {
            // A tombstone has no value to search for, but it shares its batch with a record.
            let next = || topic.records.iter().find(|(other, _)| other.offset == record.offset + 1);
            let value = record.value.as_ref().or_else(|| next()?.0.value.as_ref())?;
            // A transaction also depends on its marker, which comes later.
            let from = if *fate == Fate::Plain { *from } else { 0 };
            return contains(&all[from..], value.as_bytes()).then(|| self.debt(None));
        }
        let offsets = self.batch_in(topic.name)?;
        let is_in_doubt = *fate == Fate::Committed { marker: offsets.start };
        (offsets.contains(&record.offset) || is_in_doubt).then(|| self.debt(Some(record.offset)))
    }

    /// The excuse for a log that ends at `end`, before the model's end.
    pub fn of_end(&self, topic: &Topic, end: i64) -> Option<Debt> {
        let is_last = self.batch_in(topic.name).is_some_and(|range| *range == (end..topic.end));
        (is_last || self.is_journal()).then(|| self.debt(is_last.then_some(end)))
    }

    /// The excuse for a lost change of metadata. The record of a change has these parts in it.
    pub fn of_change(&self, parts: &[&[u8]]) -> Option<Debt> {
        self.changes(parts).then(|| self.debt(None))
    }

    pub fn of_commit(&self, commit: &Commit) -> Option<Debt> {
        if let Place::Journal { all, from } = &self.place {
            return contains(&all[*from..], commit.group.as_bytes()).then(|| self.debt(None));
        }
        let offsets = self.batch_in(OFFSETS)?;
        commit.stored_at.contains(&offsets.start).then(|| self.debt(Some(offsets.start)))
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}
