//! Replays a journal in parts when its entries don't fit into memory together.
//!
//! The run that wrote the journal may have had far more memory than this one. Beyond a limit the
//! scan *abridges* its records: it keeps only their abort entries, and where they stand. Runs of
//! records are then read again and put in place, oldest first. Every part sees all abort entries,
//! so the outcome is that of a replay in one piece.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::scan::{Noted, Scanned, WINDOW_BYTES, notes_of};
use crate::disk::errors;
use crate::format::journal::{AbortEntry, Record};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::units::{Position, usize_of};

/// The memory for the entries of one part, unless the caller knows that there is more.
pub const REPLAY_PART_BYTES_MIN: usize = 16 << 20;

/// The sequence numbers of a part's records.
pub(super) type Part = RangeInclusive<u64>;

/// Where the scanned records can be read again, and how much memory their entries take.
#[derive(Default)]
pub(super) struct Origins {
    by_sequence: BTreeMap<u64, Origin>,
    notes_bytes: usize,
    part_bytes_max: usize,
    is_abridged: bool,
    /// The part of an abridged journal whose entries are in memory.
    loaded: Option<Part>,
}

struct Origin {
    at: Position,
    length: u64,
    notes_bytes: usize,
    /// The bytes of a record that has a flipped bit in the file.
    corrected: Option<Box<[u8]>>,
}

impl Origins {
    pub fn new(part_bytes_max: usize) -> Origins {
        Origins { part_bytes_max, ..Origins::default() }
    }

    /// Forgets a record that the journal's tail has passed.
    pub fn remove(&mut self, sequence: u64) {
        self.notes_bytes -= self.by_sequence.remove(&sequence).map_or(0, |it| it.notes_bytes);
    }
}

impl Scanned {
    /// Counts the memory of the record that was just taken in, and keeps within the limit.
    pub(super) fn account(&mut self, record: Record<'_>, bytes: &[u8], at: Position) {
        let sequence = record.header.sequence;
        let length = record.padded_length();
        let notes = self.records.get_mut(&sequence).expect("it was just taken in");
        let notes_bytes = notes.iter().map(Noted::memory_bytes).sum();
        let corrected =
            self.is_corrected.then(|| bytes[..bytes.len().min(usize_of(length))].into());
        let origins = &mut self.origins;
        origins.remove(sequence);
        origins.by_sequence.insert(sequence, Origin { at, length, notes_bytes, corrected });
        origins.notes_bytes += notes_bytes;
        if origins.is_abridged {
            abridge(notes);
        } else if origins.part_bytes_max < origins.notes_bytes {
            origins.is_abridged = true;
            self.records.values_mut().for_each(abridge);
        }
    }

    /// Divides the records before the first damaged one into parts, oldest first.
    pub fn parts(
        &mut self,
        files: &mut Files<'_>,
        journal: &mut Window,
        damaged: Option<u64>,
    ) -> Result<Vec<Part>, OpenError> {
        if !self.origins.is_abridged {
            return Ok(vec![0..=u64::MAX]);
        }
        let end = damaged.unwrap_or(u64::MAX);
        self.note_taken_back(files, journal, end)?;
        let mut parts = Vec::<Part>::new();
        let mut bytes = 0;
        for (&sequence, origin) in self.origins.by_sequence.range(..end) {
            bytes += origin.notes_bytes;
            match parts.last_mut() {
                Some(last) if bytes <= self.origins.part_bytes_max => {
                    *last = *last.start()..=sequence
                }
                Some(_) | None => {
                    parts.push(sequence..=sequence);
                    bytes = origin.notes_bytes;
                }
            }
        }
        Ok(parts)
    }

    /// Brings the data entries of one part into memory, in place of those of the part before.
    pub fn load(
        &mut self,
        files: &mut Files<'_>,
        journal: &mut Window,
        part: Part,
    ) -> Result<(), OpenError> {
        if !self.origins.is_abridged {
            return Ok(());
        }
        if let Some(before) = self.origins.loaded.replace(part.clone()) {
            self.records.range_mut(before).for_each(|(_, notes)| abridge(notes));
        }
        for sequence in part {
            let notes = self.read_again(files, journal, sequence)?;
            self.records.insert(sequence, notes);
        }
        Ok(())
    }

    /// A data entry after the damage takes back earlier entries at its offset, as an abort entry
    /// does. One abort entry for each partition stands in for all of them.
    fn note_taken_back(
        &mut self,
        files: &mut Files<'_>,
        journal: &mut Window,
        damaged: u64,
    ) -> Result<(), OpenError> {
        let mut lowest = BTreeMap::new();
        for (&sequence, _) in self.records.range(damaged..) {
            for noted in self.read_again(files, journal, sequence)? {
                let Noted::Data(data) = noted else { continue };
                let from = lowest.entry(data.name).or_insert(data.first);
                *from = data.first.min(*from);
            }
        }
        if let Some((_, notes)) = self.records.range_mut(damaged..).next() {
            let aborts = lowest.into_iter().map(|(name, from)| AbortEntry { name, from });
            notes.extend(aborts.map(Noted::Abort));
        }
        Ok(())
    }

    fn read_again(
        &self,
        files: &mut Files<'_>,
        journal: &mut Window,
        sequence: u64,
    ) -> Result<Vec<Noted>, OpenError> {
        let Origin { at, length, corrected, .. } = &self.origins.by_sequence[&sequence];
        let (bytes, stands_at) = match corrected {
            Some(bytes) => (&bytes[..], None),
            None => (journal.get(files, *at, *length, WINDOW_BYTES)?, Some(*at)),
        };
        let record = self.newest.and_then(|it| Record::parse(bytes, it.generation));
        let Some(record) = record.filter(|it| it.header.sequence == sequence) else {
            let what = format!("read the same bytes at {at} again");
            return Err(OpenError::Disk { what, error: errors::input_output() });
        };
        Ok(notes_of(record, bytes, stands_at))
    }
}

fn abridge(notes: &mut Vec<Noted>) {
    // A vector that shrinks in place would split the freed memory that the next record needs.
    let aborts = notes.drain(..).filter(|it| matches!(it, Noted::Abort(_)));
    *notes = aborts.collect();
}
