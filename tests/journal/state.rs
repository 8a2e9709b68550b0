//! Producers and transactions in a history; and what a start has made of them and of the indexes,
//! against a reading of every batch.

use std::collections::BTreeMap;
use std::path::Path;

use uringlog::format::batch::{BatchHeader, Codec, HEADER_BYTES};
use uringlog::format::names::{FileKind, SegmentFile};
use uringlog::format::record::{BatchBuilder, NewRecord, RecordsIter};
use uringlog::format::{control, index};
use uringlog::log::producers::{Marker, Producers, SequenceCheck};
use uringlog::log::{AppendOrigin, LogState, SegmentInfo};
use uringlog::units::{Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, usize_of};

use crate::world::World;

/// The first is idempotent only.
const PRODUCERS: [ProducerId; 3] = [ProducerId(0), ProducerId(1), ProducerId(2)];
const EPOCH: ProducerEpoch = ProducerEpoch(3);

impl World {
    /// A producer's next batch, or the end of its transaction.
    pub fn transact(&mut self, slot: usize) {
        let id = self.random.of(&PRODUCERS);
        let ends = self.random.one_in(2);
        let Some(log) = self.log(slot).filter(|log| log.state() == LogState::Serving) else {
            return;
        };
        if ends && log.producers().producer_state(id).is_some_and(|producer| producer.is_open) {
            return self.end_transaction(slot, id);
        }
        let sequence = log.producers().last_sequence(id).map_or(Sequence(0), |last| last.1.plus(1));
        let batch = BatchBuilder::new(Codec::None).with_producer(id, EPOCH, sequence);
        let mut batch = if id == PRODUCERS[0] { batch } else { batch.transactional() };
        let value = self.random.next().to_be_bytes().repeat(1 + self.random.size_below(40));
        batch.push(&NewRecord::value(Timestamp(self.now.0 - self.random.of(&[0, 50])), &value));
        self.append(slot, batch.build());
    }

    fn end_transaction(&mut self, slot: usize, producer_id: ProducerId) {
        let commits = self.random.one_in(3);
        let now = self.now;
        let marker = Marker {
            producer_id,
            epoch: EPOCH,
            raises_epoch: false,
            coordinator_epoch: 5,
            commits,
        };
        let (key, value) = control::marker(commits, marker.coordinator_epoch);
        let batch = BatchBuilder::new(Codec::None).with_producer(producer_id, EPOCH, Sequence(-1));
        let mut batch = batch.transactional().control();
        batch.push(&NewRecord { key: Some(&key), ..NewRecord::value(now, &value) });
        let mut batch = batch.build();
        if self.leads(slot) {
            return self.append_led_marker(slot, &marker, batch);
        }
        if self.is_replicated {
            return self.append_followed(slot, batch);
        }
        let (logs, number) = self.logs(slot);
        let at = logs.change(number, |log| log.append_marker(&marker, now)).expect("it serves");
        batch.assign(at.base_offset, logs.log(number).leader_epoch());
        self.slots[slot].known.stage(at.base_offset.0, at.last_offset.0, batch.as_bytes().to_vec());
    }

    /// For histories in which no batch is deleted and no producer expires.
    pub fn check_producers(&self, slot: usize, logs: &BTreeMap<u64, Vec<u8>>) {
        let log = self.log(slot).expect("it was opened");
        let mut model = Producers::default();
        let mut aborted = Vec::new();
        for (_, header, payload) in logs.values().flat_map(|bytes| batches(bytes)) {
            let ended = model.update_with(&header, header.is_control().then_some(5), self.now);
            let first = RecordsIter::new(&header, payload).next().and_then(Result::ok);
            let kind = first.and_then(|record| control::kind(record.key).ok());
            if kind == Some(control::ABORT) {
                aborted.extend(ended);
            }
        }
        let cursors = log.cursors();
        model.replicated(cursors.high_watermark);
        // A snapshot has no timestamp of a batch beside that of its producer.
        let by_id = |producers: &Producers| {
            let mut entries = producers.entries();
            entries
                .iter_mut()
                .flat_map(|producer| &mut producer.batch)
                .for_each(|producer| producer.timestamp.0 = 0);
            BTreeMap::from_iter(entries.into_iter().map(|entry| (entry.producer_id, entry)))
        };
        assert_eq!(by_id(log.producers()), by_id(&model));
        let unstable = [log.producers(), &model]
            .map(|producers| producers.first_unstable().unwrap_or(Offset::MAX));
        // A replica may not know where a transaction began whose marker is not committed.
        let is_cautious = cursors.high_watermark < cursors.log_end && unstable[0] < unstable[1];
        assert!(unstable[0] == unstable[1] || is_cautious, "{unstable:?}");
        assert_eq!(Vec::from_iter(log.aborted(Offset(0), Offset::MAX).copied()), aborted);
        // A snapshot, of a roll or a clean stop, has one batch of each producer.
        let active = if self.counts.clean_stops == 0 { logs.values().next_back() } else { None };
        for (_, header, _) in active.into_iter().flat_map(|bytes| batches(bytes)) {
            let again =
                |producers: &Producers| producers.check(&header, AppendOrigin::Verified).ok();
            if !header.is_control()
                && matches!(again(&model), Some(SequenceCheck::Duplicate { .. }))
            {
                assert_eq!(again(log.producers()), again(&model), "sent again: {header:?}");
            }
        }
    }

    /// Entries name batches, and segments or their unread indexes know the largest timestamp.
    pub fn check_indexes(&self, slot: usize, logs: &BTreeMap<u64, Vec<u8>>) {
        let tree = self.disk.tree(&self.slots[slot].directory).expect("it was opened");
        let log = self.log(slot).expect("it was opened");
        for segment in log.segments().filter(|segment| log.cursors().log_start < segment.next_base)
        {
            let base = segment.base;
            let all = Vec::from_iter(batches(&logs[&segment.base.0]));
            let largest = all.iter().map(|found| found.1.max_timestamp).max();
            let file = |kind| &tree[Path::new(&SegmentFile::new(base, kind).to_string())];
            let offsets = file(FileKind::Index);
            let times = file(FileKind::TimeIndex);
            let known = if segment.largest_timestamp == SegmentInfo::UNREAD {
                let last = index::time_entries(times).last();
                last.map_or(Timestamp::NONE, |entry| Timestamp(entry.timestamp))
            } else {
                segment.largest_timestamp
            };
            assert_eq!(known, largest.unwrap_or(Timestamp::NONE), "of {base}");
            let batch = |last| all.iter().find(|found| found.1.last_offset() == Some(last));
            for entry in index::offset_entries(&offsets[..index::offset_index_used(offsets)]) {
                assert_eq!(
                    batch(entry.offset(base)).map(|found| found.0),
                    Some(usize_of(entry.position.into()))
                );
            }
            for entry in index::time_entries(&times[..index::time_index_used(times)]) {
                assert_eq!(
                    batch(entry.offset(base)).map(|found| found.1.max_timestamp.0),
                    Some(entry.timestamp)
                );
            }
        }
    }
}

/// Position, header and records of each batch.
pub fn batches(log: &[u8]) -> impl Iterator<Item = (usize, BatchHeader, &[u8])> {
    let mut end = 0;
    std::iter::from_fn(move || {
        let at = end;
        let header = BatchHeader::decode(&log[end..]).ok()?;
        end += usize_of(header.size.0);
        Some((at, header, &log[at + HEADER_BYTES..end]))
    })
}
