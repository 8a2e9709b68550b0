//! From the newest sound snapshot and the records after it to the state.
//!
//! Kafka may have run on the directory in between. Then there are records about brokers, and
//! records between a beginning and an end that count together. In a cluster the observer feeds
//! it the snapshots and batches that it fetches.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::snapshot_files::{self, Sound};
use super::state::State;
use super::{BATCH_BYTES_MAX, MetadataError};
use crate::broker::metadata::image::Image;
use crate::format::batch::RecordBatch;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::format::names::CLUSTER_METADATA;
use crate::format::record::RecordsIter;
use crate::format::{codec, flipped_batch, root_files};
use crate::internals::PartitionInternals;
use crate::internals::fs;
use crate::log::Mismatch;
use crate::logger;
use crate::shard::Partition;
use crate::sorting::DynSort;
use crate::units::{ByteCount, LeaderEpoch, Offset};

/// How much of the log is read at a time when it is replayed.
const REPLAY_BYTES: ByteCount = ByteCount(1 << 20);

/// Most bytes of the records of one metadata transaction in a cluster.
const METADATA_TRANSACTION_BYTES_MAX: usize = 256 << 20;

/// What the batches read so far say.
#[derive(Default)]
pub struct Replay {
    /// Without the records of a transaction that has not ended.
    pub state: State,
    /// The snapshot that it began with.
    pub snapshot: Option<SnapshotId>,
    pub(super) snapshot_bytes: ByteCount,
    /// The damaged snapshots that are newer than `snapshot`.
    pub(super) damaged: Vec<Mismatch>,
    /// The segments that had a flipped bit.
    pub(super) mended: Vec<Mismatch>,
    /// The values of the records since a beginning that has no end yet, with their offsets.
    pub(super) put_off: Option<Vec<(i64, Vec<u8>)>>,
    put_off_bytes: usize,
    /// The offset after the last batch.
    next: Option<Offset>,
    /// Whether a loss was reported: no gap is passed over unnoticed.
    has_losses: bool,
    /// Whether records are missing, on which later ones may build.
    has_gap: bool,
    /// The number of records that were skipped because they build on missing ones.
    skipped: u64,
}

impl Replay {
    /// Begins at the start of a cluster's log.
    pub fn of_cluster() -> Replay {
        let state = State { image: Image::of_cluster(), ..State::default() };
        Replay { state, next: Some(Offset(0)), ..Replay::default() }
    }

    /// Begins with a cluster's snapshot.
    ///
    /// # Errors
    /// When a record can't be read or applied.
    pub fn of_cluster_snapshot(id: SnapshotId, from: Snapshot) -> Result<Replay, MetadataError> {
        let mut replay = Replay::of_cluster();
        replay.take_snapshot(id, from)?;
        replay.state.image.set_quorum(&replay.state.quorum);
        replay.state.image.set_snapshot_end(id.end);
        Ok(replay)
    }

    /// What counts so far. In a cluster its `log_end` and `version` are kept up to date.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// Whether a metadata transaction is open; no snapshot may end here then.
    pub fn is_in_transaction(&self) -> bool {
        self.put_off.is_some()
    }

    /// Reads the newest sound snapshot, if there is one. Blocks.
    pub(super) fn of_snapshot(directory: &Path) -> Result<Replay, MetadataError> {
        let (mut sound, damaged) = snapshot_files::newest(directory, 1, Offset::MAX)
            .map_err(|error| MetadataError::Snapshot { path: directory.to_owned(), error })?;
        // Kafka's snapshots don't come in pairs, and the log before one may be gone.
        if let [only] = &damaged[..] {
            sound.extend(snapshot_files::corrected(directory, &only.file));
        }
        let mut replay = Replay { damaged, ..Replay::default() };
        let Some(Sound { id, bytes, snapshot }) = sound.pop() else { return Ok(replay) };
        replay.snapshot_bytes = bytes;
        replay.take_snapshot(id, snapshot)?;
        Ok(replay)
    }

    /// Reads the newest sound snapshot of a stopped standalone server. The caller passes the later
    /// batches to [`Replay::take`].
    pub fn of_standalone(folder: &Path, has_losses: bool) -> Result<Replay, MetadataError> {
        Ok(Replay { has_losses, ..Replay::of_snapshot(folder)? })
    }

    fn take_snapshot(&mut self, id: SnapshotId, snapshot: Snapshot) -> Result<(), MetadataError> {
        self.snapshot = Some(id);
        self.state.quorum = snapshot.quorum;
        // What `kafka-storage format` leaves has no record of the log.
        if id.end == Offset(0) {
            return Ok(());
        }
        let offset = id.end.to_wire();
        let records = snapshot.values.iter().map(|it| Ok((self.decode(offset, it)?, it)));
        let mut records = records.collect::<Result<Vec<_>, MetadataError>>()?;
        // In Kafka's snapshots a topic's partitions stand in the order of a hash map.
        records.dyn_sort_by_key(|(record, _)| match record {
            MetadataRecord::Topic { .. } => (1, 0),
            MetadataRecord::Partition(partition) => (2, partition.partition.0),
            MetadataRecord::Config { .. } => (3, 0),
            _ => (0, 0),
        });
        for (record, value) in records {
            self.apply(offset, &record, value)?;
        }
        self.next = Some(id.end);
        Ok(())
    }

    /// Reads the log, and says how many bytes of that were before the snapshot's end and after it.
    /// With `has_losses` it may have gaps. The log is open, so the engine reads it and handles its
    /// damage; `SegmentReader` is for logs that no engine has open.
    pub(super) async fn take_log(
        &mut self,
        partition: &Partition,
        has_losses: bool,
    ) -> Result<(ByteCount, ByteCount), MetadataError> {
        self.has_losses = has_losses;
        let end = self.end_of_snapshot();
        let from = self.first_to_read(partition)?;
        let mut outcome = Ok(());
        let mut before = ByteCount(0);
        let mut after = ByteCount(0);
        partition
            .replay(from, REPLAY_BYTES, |batch| {
                if batch.header().last_offset() < Some(end) {
                    before += batch.size();
                } else if outcome.is_ok() {
                    after += batch.size();
                    outcome = self.take(&batch);
                }
            })
            .await?;
        outcome?;
        if self.has_gap {
            let count = self.skipped;
            logger::warn!("{CLUSTER_METADATA}-0 lacks records; {count} that need them are skipped");
        }
        Ok((before, after))
    }

    fn end_of_snapshot(&self) -> Offset {
        self.snapshot.map_or(Offset(0), |it| it.end)
    }

    /// The base of the segment that the snapshot ends in. A search for that offset would pass over
    /// a batch whose own offset is damaged.
    fn first_to_read(&self, partition: &Partition) -> Result<Offset, MetadataError> {
        let end = self.end_of_snapshot();
        let log = partition.cell().log();
        // Not the log start: a recovery keeps that where it has lost the first records.
        let filled = || log.segments().filter(|it| 0 < it.size.0).map(|it| it.base);
        let start = filled().next().unwrap_or(log.cursors().log_end);
        let lacks_later_ones = self.has_losses && Offset(0) < end && log.cursors().log_start <= end;
        if start <= end || lacks_later_ones {
            return Ok(filled().take_while(|base| *base <= end).last().unwrap_or(start));
        }
        let names = Vec::from_iter(self.damaged.iter().map(|it| it.file.as_str())).join(", ");
        let damaged = if names.is_empty() { names } else { format!(" (damaged: {names})") };
        Err(MetadataError::NoSnapshot { start, damaged })
    }

    /// Applies the next batch.
    ///
    /// # Errors
    /// When it can't be read or applied, or in a cluster doesn't follow the last one. Part of it
    /// may have been applied then.
    pub fn take(&mut self, batch: &RecordBatch) -> Result<(), MetadataError> {
        let header = batch.header();
        let next = std::mem::replace(&mut self.next, header.last_offset().map(|it| it + 1));
        if self.has_losses && next.is_some() && next < header.base() {
            self.has_gap = true;
            // Or all that follows would wait for an end that may be lost.
            self.end()?;
        }
        let base = header.base_offset;
        let damaged = |error: String| MetadataError::Batch { offset: base, error };
        if self.image().is_of_cluster() && next != header.base() {
            return Err(damaged("it does not follow the batch before it".to_owned()));
        }
        let codec = header.codec().map_err(|error| damaged(error.to_string()))?;
        let payload = codec::decompress(codec, batch.payload(), BATCH_BYTES_MAX);
        let payload = payload.map_err(|error| damaged(error.to_string()))?;
        for record in RecordsIter::new(header, &payload) {
            let record = record.map_err(|error| damaged(error.to_string()))?;
            let value = record.value.unwrap_or_default();
            let offset = base.saturating_add(record.offset_delta.into());
            if header.is_control() {
                self.take_control(offset, record.key, value);
            } else {
                self.take_record(offset, value)?;
            }
            if self.image().is_of_cluster() && !self.is_in_transaction() {
                self.state.image.log_end = after(offset);
            }
        }
        Ok(())
    }

    fn take_control(&mut self, offset: i64, key: Option<&[u8]>, value: &[u8]) {
        let State { image, quorum, .. } = &mut self.state;
        quorum.apply(key, value);
        if image.is_of_cluster() {
            image.set_quorum(quorum);
            image.version = image.version.max(after(offset).0);
        }
    }

    fn take_record(&mut self, offset: i64, value: &[u8]) -> Result<(), MetadataError> {
        let record = self.decode(offset, value)?;
        if self.image().is_of_cluster() {
            self.check_transaction(&record, value)
                .map_err(|why| MetadataError::Batch { offset, error: why.to_owned() })?;
            // A quiet cluster writes two of these a second.
            if record != MetadataRecord::NoOp {
                self.state.image.version = self.state.image.version.max(after(offset).0);
            }
        }
        match (record, &mut self.put_off) {
            (MetadataRecord::Begin, put_off) => *put_off = Some(Vec::new()),
            (MetadataRecord::Abort, put_off) => *put_off = None,
            (MetadataRecord::End, _) => self.end()?,
            (_, Some(put_off)) => put_off.push((offset, value.to_vec())),
            (record, None) => self.apply(offset, &record, value)?,
        }
        Ok(())
    }

    /// A standalone log may have lost a beginning or an end. A cluster's has no gaps.
    fn check_transaction(
        &mut self,
        record: &MetadataRecord,
        value: &[u8],
    ) -> Result<(), &'static str> {
        let is_open = self.is_in_transaction();
        self.put_off_bytes = if is_open { self.put_off_bytes + value.len() } else { 0 };
        match record {
            MetadataRecord::Begin if is_open => Err("a transaction begins inside another"),
            MetadataRecord::End | MetadataRecord::Abort if !is_open => {
                Err("a transaction ends that has not begun")
            }
            _ if METADATA_TRANSACTION_BYTES_MAX < self.put_off_bytes => {
                Err("its transaction is too large")
            }
            _ => Ok(()),
        }
    }

    fn decode(&self, offset: i64, value: &[u8]) -> Result<MetadataRecord, MetadataError> {
        if !self.image().is_of_cluster() {
            return decode(offset, value);
        }
        let record = MetadataRecord::decode_in_cluster(value);
        record.map_err(|error| MetadataError::Record { offset, error })
    }

    fn end(&mut self) -> Result<(), MetadataError> {
        let mut records = self.put_off.take().into_iter().flatten();
        records.try_for_each(|(offset, value)| self.take_record(offset, &value))
    }

    fn apply(
        &mut self,
        offset: i64,
        record: &MetadataRecord,
        value: &[u8],
    ) -> Result<(), MetadataError> {
        let Err(error) = self.state.image.apply(record) else {
            let applied = Arc::make_mut(&mut self.state.registrations).apply(record, value);
            return applied.map_err(|error| MetadataError::Record { offset, error });
        };
        if !self.has_gap {
            return Err(MetadataError::Image { offset, error });
        }
        if let MetadataRecord::Topic { name, topic_id } = record
            && let Some(former) = self.state.image.topic(name.as_str())
            && former.id != *topic_id
        {
            // Its name was free, so the gap had its deletion.
            let deletion = MetadataRecord::RemoveTopic { topic_id: former.id };
            self.apply(offset, &deletion, &deletion.encode())?;
            return self.apply(offset, record, value);
        }
        self.skipped += 1;
        Ok(())
    }
}

/// The users of `kafka-storage format --add-scram`, which a new log begins with.
pub fn formatted_users(directory: &Path) -> Result<Vec<MetadataRecord>, MetadataError> {
    let path = directory.join(root_files::BOOTSTRAP);
    if !fs::exists(&path) {
        return Ok(Vec::new());
    }
    let read = fs::read(&path).and_then(|mut bytes| {
        flipped_batch::correct_snapshot(&mut bytes, LeaderEpoch(0));
        Snapshot::decode(&bytes).map_err(io::Error::other)
    });
    let snapshot = read.map_err(|error| MetadataError::Snapshot { path, error })?;
    let records = snapshot.values.iter().map(|it| decode(0, it));
    let mut records = records.collect::<Result<Vec<_>, _>>()?;
    records.retain(|it| matches!(it, MetadataRecord::UserScramCredential(_)));
    Ok(records)
}

fn after(offset: i64) -> Offset {
    Offset::from_wire(offset.saturating_add(1)).unwrap_or_default()
}

fn decode(offset: i64, value: &[u8]) -> Result<MetadataRecord, MetadataError> {
    MetadataRecord::decode(value).map_err(|error| MetadataError::Record { offset, error })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use bytes::BytesMut;

    use super::super::batch;
    use super::*;

    use crate::format::kraft::{PartitionChange, PartitionRecord};
    use crate::format::names::TopicName;
    use crate::format::properties::DirectoryId;
    use crate::units::{BrokerId, PartitionId, TopicId};

    const ID: TopicId = TopicId([7; 16]);

    fn topic() -> MetadataRecord {
        let name = TopicName::new("flights").expect("a legal name");
        MetadataRecord::Topic { name, topic_id: ID }
    }

    fn partition(number: u32) -> MetadataRecord {
        let number = PartitionId(number);
        let directory = DirectoryId([9; 16]);
        MetadataRecord::Partition(PartitionRecord::single(ID, number, BrokerId(1), directory))
    }

    #[test]
    fn what_was_begun_counts_once_it_has_ended() {
        let mut replay = Replay::default();
        replay.take(&batch(&[MetadataRecord::Begin, topic()])).expect("read");
        assert!(replay.state.image.topic("flights").is_none());
        replay.take(&batch(&[MetadataRecord::Abort])).expect("read");
        replay.take(&batch(&[MetadataRecord::Begin, topic(), partition(0)])).expect("read");
        replay.take(&batch(&[MetadataRecord::End])).expect("read");
        let found = replay.state.image.topic("flights").expect("it counts");
        assert_eq!(found.leader_epoch(PartitionId(0)), Some(LeaderEpoch(0)));
        assert!(replay.put_off.is_none());
    }

    #[test]
    fn only_a_gap_excuses_a_contradiction_and_it_ends_what_was_begun() {
        let after = |first: &[MetadataRecord], base: u8| {
            let mut replay = Replay { has_losses: true, ..Replay::default() };
            let later = batch(&[partition(5), partition(0)]);
            replay.take(&batch(first)).expect("read");
            let mut bytes = BytesMut::from(later.as_bytes());
            bytes[7] = base;
            replay.take(&RecordBatch::decode(bytes).expect("no checksum covers it")).ok()?;
            Some((replay.state.image.partition_count(), replay.skipped))
        };
        assert_eq!(after(&[topic()], 1), None);
        assert_eq!(after(&[topic()], 2), Some((1, 1)));
        assert_eq!(after(&[MetadataRecord::Begin, topic()], 3), Some((1, 1)));
    }

    #[test]
    fn the_newest_sound_snapshot_stands_for_what_is_gone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("00000000000000000004-0000000001.checkpoint"), b"older").expect("written");
        let change =
            PartitionChange { partition: PartitionId(1), topic_id: ID, ..Default::default() };
        let values = Vec::from([topic(), partition(1), partition(0)].map(|it| it.encode()));
        let snapshot = Snapshot { values, ..Snapshot::default() };
        let bytes = snapshot.encode(LeaderEpoch(2), crate::shard::now());
        let newest = path("00000000000000000009-0000000002.checkpoint");
        fs::write(&newest, &bytes).expect("written");
        let mut replay = Replay::of_snapshot(directory.path()).expect("it is read");
        assert_eq!((replay.end_of_snapshot(), replay.damaged.len()), (Offset(9), 0));
        replay.take(&batch(&[MetadataRecord::PartitionChange(change)])).expect("both are there");
        fs::remove_file(path("00000000000000000004-0000000001.checkpoint")).expect("removed");
        for bit in 0..8 * bytes.len() {
            let mut flipped = bytes.clone();
            crate::format::flipped_bit::flip(&mut flipped, bit);
            // A file that is truncated and written again makes ext4 wait for the disk.
            fs::remove_file(&newest).expect("removed");
            fs::write(&newest, flipped).expect("written");
            let replay = Replay::of_snapshot(directory.path()).expect("it is read");
            assert_eq!((replay.state.image.partition_count(), replay.damaged.len()), (2, 1));
        }
        fs::write(path("00000000000000000004-0000000001.checkpoint"), b"older").expect("written");
        fs::write(&newest, &bytes[..100]).expect("written");
        let torn = Replay::of_snapshot(directory.path()).expect("the log may be whole");
        assert_eq!((torn.snapshot, torn.damaged.len()), (None, 2));
    }
}
