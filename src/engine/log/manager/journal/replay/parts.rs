//! Replays a journal in parts if its entries do not fit into memory together.
//!
//! The process that wrote the journal may have had far more memory than this one. When the entries
//! exceed a limit, the scan *abridges* the records: it keeps only their abort entries and their
//! positions in the file. The records are then read again and replayed in *parts*, which are runs
//! of consecutive records, oldest first. Every part sees all abort entries, so the outcome is the
//! same as that of a replay in one piece.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::scan::{OwnedEntry, ScannedRecords, WINDOW_BYTES, changed_bytes_error, owned_entries};
use crate::format::journal::{AbortEntry, Record};
use crate::log::recovery::OpenError;
use crate::log::recovery::files::Files;
use crate::log::recovery::walk::Window;
use crate::units::{Position, usize_of};

/// The memory for the entries of one part, unless the caller knows that more is available.
pub const REPLAY_PART_BYTES_MIN: usize = 16 << 20;

/// The sequence numbers of a part's records.
pub(super) type Part = RangeInclusive<u64>;

/// Tracks where the scanned records can be read again, and how much memory their entries take.
#[derive(Default)]
pub(super) struct Origins {
    by_sequence: BTreeMap<u64, Origin>,
    /// The memory that the entries of all records take if they are not abridged.
    memory_bytes: usize,
    part_bytes_max: usize,
    is_abridged: bool,
    /// The part of an abridged journal whose data entries are in memory.
    loaded_part: Option<Part>,
}

/// The place of one record in the journal's file.
struct Origin {
    at: Position,
    length: u64,
    /// The memory that the record's entries take if the record is not abridged.
    memory_bytes: usize,
    /// The corrected bytes of a record that has a flipped bit in the file.
    corrected: Option<Box<[u8]>>,
}

impl Origins {
    pub fn new(part_bytes_max: usize) -> Origins {
        Origins { part_bytes_max, ..Origins::default() }
    }

    /// Forgets a record that the journal's tail has passed.
    pub fn remove(&mut self, sequence: u64) {
        if let Some(origin) = self.by_sequence.remove(&sequence) {
            self.memory_bytes -= origin.memory_bytes;
        }
    }

    /// Notes a record's origin, in place of an earlier one with the same sequence number.
    fn insert(&mut self, sequence: u64, origin: Origin) {
        self.remove(sequence);
        self.memory_bytes += origin.memory_bytes;
        self.by_sequence.insert(sequence, origin);
    }
}

impl ScannedRecords {
    /// Notes the origin and the memory of the record that was just added. If the entries exceed the
    /// limit, abridges all records.
    pub(super) fn account_for_memory(&mut self, record: Record<'_>, bytes: &[u8], at: Position) {
        let sequence = record.header.sequence;
        let length = record.padded_length();
        let entries = self.by_sequence.get_mut(&sequence).expect("it was just taken in");
        let memory_bytes = entries.iter().map(OwnedEntry::memory_bytes).sum();
        let corrected = if self.is_corrected {
            let end = bytes.len().min(usize_of(length));
            Some(Box::from(&bytes[..end]))
        } else {
            None
        };
        self.origins.insert(sequence, Origin { at, length, memory_bytes, corrected });

        if self.origins.is_abridged {
            abridge(entries);
        } else if self.origins.memory_bytes > self.origins.part_bytes_max {
            self.origins.is_abridged = true;
            for entries in self.by_sequence.values_mut() {
                abridge(entries);
            }
        }
    }

    /// Divides the records before the gap into parts, oldest first.
    pub fn split_into_parts(
        &mut self,
        files: &mut Files<'_>,
        journal: &mut Window,
        gap: Option<u64>,
    ) -> Result<Vec<Part>, OpenError> {
        if !self.origins.is_abridged {
            let all_records = 0..=u64::MAX;
            return Ok(vec![all_records]);
        }
        let end = gap.unwrap_or(u64::MAX);
        self.add_aborts_for_data_after_gap(files, journal, end)?;

        let mut parts = Vec::<Part>::new();
        let mut part_bytes = 0;
        for (&sequence, origin) in self.origins.by_sequence.range(..end) {
            part_bytes += origin.memory_bytes;
            if let Some(part) = parts.last_mut()
                && part_bytes <= self.origins.part_bytes_max
            {
                *part = *part.start()..=sequence;
            } else {
                parts.push(sequence..=sequence);
                part_bytes = origin.memory_bytes;
            }
        }
        Ok(parts)
    }

    /// Loads the data entries of one part into memory, and drops those of the previous part.
    pub fn load_part(
        &mut self,
        files: &mut Files<'_>,
        journal: &mut Window,
        part: Part,
    ) -> Result<(), OpenError> {
        if !self.origins.is_abridged {
            return Ok(());
        }
        if let Some(previous_part) = self.origins.loaded_part.replace(part.clone()) {
            for (_, entries) in self.by_sequence.range_mut(previous_part) {
                abridge(entries);
            }
        }
        for sequence in part {
            let entries = self.read_again(files, journal, sequence)?;
            self.by_sequence.insert(sequence, entries);
        }
        Ok(())
    }

    /// Adds abort entries that stand in for the abridged data entries after the gap.
    ///
    /// Such a data entry cancels the earlier entries from its offset on, as an abort entry does.
    /// One abort entry at each partition's lowest offset has the effect of them all.
    fn add_aborts_for_data_after_gap(
        &mut self,
        files: &mut Files<'_>,
        journal: &mut Window,
        gap: u64,
    ) -> Result<(), OpenError> {
        let mut lowest_offsets = BTreeMap::new();
        for (&sequence, _) in self.by_sequence.range(gap..) {
            for entry in self.read_again(files, journal, sequence)? {
                let OwnedEntry::Data(data) = entry else { continue };
                let lowest = lowest_offsets.entry(data.name).or_insert(data.first);
                *lowest = data.first.min(*lowest);
            }
        }

        let first_after_gap = self.by_sequence.range_mut(gap..).next();
        if let Some((_, entries)) = first_after_gap {
            for (name, from) in lowest_offsets {
                entries.push(OwnedEntry::Abort(AbortEntry { name, from }));
            }
        }
        Ok(())
    }

    /// Returns all entries of a record, which may be abridged.
    pub(super) fn read_again(
        &self,
        files: &mut Files<'_>,
        journal: &mut Window,
        sequence: u64,
    ) -> Result<Vec<OwnedEntry>, OpenError> {
        let origin = &self.origins.by_sequence[&sequence];
        let bytes = match &origin.corrected {
            Some(corrected) => &corrected[..],
            None => journal.get(files, origin.at, origin.length, WINDOW_BYTES)?,
        };
        let readable_at = if origin.corrected.is_some() { None } else { Some(origin.at) };

        let record = self.newest.and_then(|newest| Record::parse(bytes, newest.generation));
        match record {
            Some(record) if record.header.sequence == sequence => {
                Ok(owned_entries(record, bytes, readable_at))
            }
            Some(_) | None => Err(changed_bytes_error(origin.at)),
        }
    }
}

/// Drops a record's data entries.
fn abridge(entries: &mut Vec<OwnedEntry>) {
    // The abort entries move to a new vector. Shrinking the old one in place would fragment the
    // freed memory, which the next record needs.
    let aborts = entries.drain(..).filter(|entry| matches!(entry, OwnedEntry::Abort(_)));
    *entries = aborts.collect();
}
