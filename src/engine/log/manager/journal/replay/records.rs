//! Decides which records of a journal can be replayed, and which of their entries are *live*, that
//! is, not cancelled by a later record.

use std::collections::BTreeMap;

use super::scan::{DataEntry, OwnedEntry, ScannedRecords};
use crate::format::journal::{AbortEntry, PartitionName};
use crate::units::u64_of;

/// The data entries of each partition, oldest first.
pub(super) type EntriesByPartition<'a> = BTreeMap<PartitionName, Vec<&'a DataEntry>>;

/// The records that can be replayed: those from the newest record's tail up to the first gap.
#[derive(Default)]
pub(super) struct UsableRecords<'a> {
    /// The entries of each record, oldest first.
    pub records: Vec<&'a [OwnedEntry]>,
    /// The sequence number of the first missing record, if later ones are intact.
    pub gap: Option<u64>,
    /// The sequence number of the first record that may have been acknowledged and is lost. A gap
    /// is no damage if its record may have been in flight at a power cut.
    pub first_damaged: Option<u64>,
    /// The intact records after the gap. Their data is not replayed, because the data of the gap
    /// would be missing before it. But earlier entries that they cancel, or whose offsets they
    /// reuse, must not be replayed either.
    after_gap: Vec<&'a [OwnedEntry]>,
}

/// The data entries that must be written to the segments.
#[derive(Default)]
pub(super) struct LiveEntries<'a> {
    pub by_partition: EntriesByPartition<'a>,
    /// The number of entries that were left out because later records cancel them.
    pub cancelled_count: u64,
}

impl<'a> UsableRecords<'a> {
    /// Finds the usable records. `is_truncated` says that the file lacks its end. The record after
    /// the newest may then have been lost, and counts as damaged.
    pub fn find(scanned: &'a ScannedRecords, is_truncated: bool) -> UsableRecords<'a> {
        let mut usable = UsableRecords::default();
        let Some(newest) = scanned.newest else {
            usable.first_damaged = is_truncated.then_some(0);
            return usable;
        };
        for sequence in newest.tail..=newest.sequence {
            let Some(entries) = scanned.by_sequence.get(&sequence) else {
                let is_damage = newest.confirms(sequence) || is_truncated;
                usable.gap = Some(sequence);
                usable.first_damaged = is_damage.then_some(sequence);
                let later_records = scanned.by_sequence.range(sequence..);
                usable.after_gap = later_records.map(|(_, entries)| entries.as_slice()).collect();
                return usable;
            };
            usable.records.push(entries);
        }
        usable.first_damaged = is_truncated.then_some(newest.sequence + 1);
        usable
    }

    /// Returns the data entries that no later record cancels.
    pub fn live_entries(&self) -> LiveEntries<'a> {
        let mut live = LiveEntries::default();
        for entry in self.records.iter().copied().flatten() {
            match entry {
                OwnedEntry::Data(data) => live.add(data),
                OwnedEntry::Abort(abort) => live.cancel(*abort),
            }
        }
        for entry in self.after_gap.iter().copied().flatten() {
            let abort = match entry {
                OwnedEntry::Abort(abort) => *abort,
                // An offset is reused only after an abort entry. If this entry reuses one, that
                // abort entry was lost in the gap.
                OwnedEntry::Data(data) => AbortEntry { name: data.name, from: data.first },
            };
            live.cancel(abort);
        }
        live.by_partition.retain(|_, entries| !entries.is_empty());
        live
    }
}

impl<'a> LiveEntries<'a> {
    fn add(&mut self, data: &'a DataEntry) {
        self.by_partition.entry(data.name).or_default().push(data);
    }

    fn cancel(&mut self, abort: AbortEntry) {
        let Some(entries) = self.by_partition.get_mut(&abort.name) else { return };
        let count_before = entries.len();
        entries.retain(|data| data.first < abort.from);
        self.cancelled_count += u64_of(count_before - entries.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::journal::{
        BLOCK_BYTES, Data, Entry, Generation, Record, RecordBuilder, RecordHeader,
    };
    use crate::units::{LeaderEpoch, Offset, PartitionId, Position, TopicId};

    const GENERATION: Generation = Generation { number: 3, nonce: 7 };
    const FIRST_SEQUENCE: u64 = 20;

    fn name(partition: u32) -> PartitionName {
        PartitionName { topic: TopicId([1; 16]), partition: PartitionId(partition) }
    }

    fn data(partition: u32, first: u64) -> Entry<'static> {
        Entry::Data(Data {
            name: name(partition),
            epoch: LeaderEpoch(0),
            first: Offset(first),
            segment: Offset(0),
            at: Position(first * 10),
            bytes: b"ten bytes!",
        })
    }

    fn abort(partition: u32, from: u64) -> Entry<'static> {
        Entry::Abort(AbortEntry { name: name(partition), from: Offset(from) })
    }

    /// Scans a journal in which all `records` are needed. `damaged` has indexes into `records`.
    fn journal(records: &[&[Entry<'static>]], damaged: &[usize]) -> ScannedRecords {
        let mut scanned = ScannedRecords::new(usize::MAX);
        for (number, entries) in records.iter().enumerate() {
            let mut memory = vec![0; BLOCK_BYTES];
            let mut builder = RecordBuilder::default();
            for entry in *entries {
                match entry {
                    Entry::Data(data) => {
                        builder.data(&mut memory, *data, std::iter::once(data.bytes));
                    }
                    Entry::Abort(abort) => builder.abort(&mut memory, *abort),
                }
            }
            let sequence = FIRST_SEQUENCE + u64_of(number);
            let header =
                RecordHeader { generation: GENERATION, sequence, tail: FIRST_SEQUENCE, overlap: 0 };
            builder.finish(&mut memory, header);
            if damaged.contains(&number) {
                memory[60] ^= 1;
            }
            if let Some(record) = Record::parse(&memory, GENERATION) {
                scanned.add(record, &memory, Position(0));
            }
        }
        scanned
    }

    /// Returns the partition and first offset of each live entry, the number of cancelled entries,
    /// and the index of the first damaged record.
    fn check(
        records: &[&[Entry<'static>]],
        damaged: &[usize],
    ) -> (Vec<(u32, u64)>, u64, Option<u64>) {
        let journal = journal(records, damaged);
        let usable = UsableRecords::find(&journal, false);
        let live = usable.live_entries();
        let entries = live.by_partition.into_values().flatten();
        let mut starts: Vec<_> =
            entries.map(|data| (data.name.partition.0, data.first.0)).collect();
        starts.sort_unstable();
        let first_damaged = usable.first_damaged.map(|sequence| sequence - FIRST_SEQUENCE);
        (starts, live.cancelled_count, first_damaged)
    }

    #[test]
    fn records_count_in_order_and_aborts_cancel_what_is_older() {
        let records: &[&[_]] =
            &[&[data(1, 5), data(2, 5)], &[data(1, 6)], &[abort(1, 6)], &[data(1, 6), data(1, 7)]];
        assert_eq!(check(records, &[]), (vec![(1, 5), (1, 6), (1, 7), (2, 5)], 1, None));
    }

    #[test]
    fn nothing_behind_a_gap_is_put_in_place_but_what_it_takes_back_is_gone() {
        let records: &[&[_]] = &[&[data(1, 5), data(2, 5)], &[data(3, 1)], &[data(2, 6)]];
        assert_eq!(check(records, &[1]), (vec![(1, 5), (2, 5)], 0, Some(1)));
        let records: &[&[_]] = &[&[data(1, 5), data(1, 6)], &[data(3, 1)], &[abort(1, 6)]];
        assert_eq!(check(records, &[1]), (vec![(1, 5)], 1, Some(1)));
        // The abort entry itself is damaged, but a later entry reuses its offset.
        let records: &[&[_]] = &[&[data(1, 5), data(1, 6)], &[abort(1, 6)], &[data(1, 6)]];
        assert_eq!(check(records, &[1]), (vec![(1, 5)], 1, Some(1)));
        assert_eq!(check(records, &[0]), (vec![], 0, Some(0)));
    }
}
