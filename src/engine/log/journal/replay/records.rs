//! Which records of a journal count, and what they say is to be there.

use std::collections::BTreeMap;

use super::scan::{Noted, Scanned, Stored};
use crate::format::journal::{AbortEntry, PartitionName};
use crate::units::u64_of;

/// The records that count, oldest first.
#[derive(Default)]
pub(super) struct Usable<'a> {
    pub records: Vec<&'a [Noted]>,
    /// The first damaged one.
    pub damaged: Option<u64>,
    /// Whole ones behind it. What they carry is not put in place, since what was in the gap would
    /// be missing in front of it; but what they take back, or give another place, must not come
    /// back.
    behind: Vec<&'a [Noted]>,
}

/// Finds the run of records from the newest one's tail on. `is_cut`: the file is shorter than it
/// was made.
pub(super) fn usable(scanned: &Scanned, is_cut: bool) -> Usable<'_> {
    let Some(newest) = scanned.newest else {
        return Usable { damaged: is_cut.then_some(0), ..Usable::default() };
    };
    let mut usable = Usable::default();
    for sequence in newest.tail..=newest.sequence {
        let Some(record) = scanned.records.get(&sequence) else {
            usable.damaged = Some(sequence);
            usable.behind = scanned.records.range(sequence..).map(|it| &it.1[..]).collect();
            return usable;
        };
        usable.records.push(record);
    }
    usable.damaged = is_cut.then_some(newest.sequence + 1);
    usable
}

pub(super) type Entries<'a> = BTreeMap<PartitionName, Vec<&'a Stored>>;

/// What the records say is to be there, by partition, in order, and how many entries were taken
/// back.
pub(super) fn live_entries<'a>(usable: &Usable<'a>) -> (Entries<'a>, u64) {
    let mut live = Entries::new();
    let mut rolled_back = 0;
    let mut roll_back = |live: &mut Entries<'a>, AbortEntry { name, from }| {
        let Some(entries) = live.get_mut(&name) else { return };
        let before = entries.len();
        entries.retain(|data| data.first < from);
        rolled_back += u64_of(before - entries.len());
    };
    for entry in usable.records.iter().copied().flatten() {
        match entry {
            Noted::Data(data) => live.entry(data.name).or_default().push(data),
            Noted::Abort(abort) => roll_back(&mut live, *abort),
        }
    }
    for entry in usable.behind.iter().copied().flatten() {
        let abort = match entry {
            Noted::Abort(abort) => *abort,
            // Offsets are given again only after an abort entry, which is in the gap then.
            Noted::Data(data) => AbortEntry { name: data.name, from: data.first },
        };
        roll_back(&mut live, abort);
    }
    live.retain(|_, entries| !entries.is_empty());
    (live, rolled_back)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::journal::{
        BLOCK_BYTES, Data, Entry, Generation, Record, RecordBuilder, RecordHeader,
    };
    use crate::log::journal::replay::parts::Origins;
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

    /// A journal of these records, all of them needed, some damaged.
    fn journal(records: &[&[Entry<'static>]], damaged: &[usize]) -> Scanned {
        let mut scanned = Scanned { origins: Origins::new(usize::MAX), ..Scanned::default() };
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
            let header = RecordHeader { generation: GENERATION, sequence, tail: FIRST_SEQUENCE };
            builder.finish(&mut memory, header);
            if damaged.contains(&number) {
                memory[60] ^= 1;
            }
            if let Some(record) = Record::parse(&memory, GENERATION) {
                scanned.take(record, &memory, Position(0));
            }
        }
        scanned
    }

    /// What is to be put in place: partition and first offset; and how many entries are not.
    fn check(
        records: &[&[Entry<'static>]],
        damaged: &[usize],
    ) -> (Vec<(u32, u64)>, u64, Option<u64>) {
        let journal = journal(records, damaged);
        let usable = usable(&journal, false);
        let (live, rolled_back) = live_entries(&usable);
        let entries = live.into_values().flatten();
        let mut found: Vec<_> = entries.map(|it| (it.name.partition.0, it.first.0)).collect();
        found.sort_unstable();
        (found, rolled_back, usable.damaged.map(|sequence| sequence - FIRST_SEQUENCE))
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
        // The abort entry itself is damaged: what has its offset now tells.
        let records: &[&[_]] = &[&[data(1, 5), data(1, 6)], &[abort(1, 6)], &[data(1, 6)]];
        assert_eq!(check(records, &[1]), (vec![(1, 5)], 1, Some(1)));
        assert_eq!(check(records, &[0]), (vec![], 0, Some(0)));
    }
}
