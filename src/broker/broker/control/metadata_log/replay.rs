//! Rebuilds the state from the newest sound snapshot and the records after it.
//!
//! Kafka may have run on the directory in between. Then the log has records about brokers, and
//! *metadata transactions*: records between a `Begin` and an `End`, which take effect together. In
//! a cluster, the observer passes in the snapshots and batches that it fetches.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::snapshot_files::{self, Newest, Sound};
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

/// The number of bytes that a replay reads at a time.
const REPLAY_BYTES: ByteCount = ByteCount(1 << 20);

/// The maximum size of the records of one metadata transaction in a cluster.
const METADATA_TRANSACTION_BYTES_MAX: usize = 256 << 20;

/// A replay in progress.
#[derive(Default)]
pub struct Replay {
    /// The state so far, without the records of a transaction that has not ended.
    pub state: State,
    /// The snapshot that the replay began with.
    pub snapshot: Option<SnapshotId>,
    pub(super) snapshot_bytes: ByteCount,
    /// The damaged snapshots that are newer than `snapshot`.
    pub(super) damaged: Vec<Mismatch>,
    /// The segments that had a flipped bit.
    pub(super) mended: Vec<Mismatch>,
    /// The records of the open transaction, if there is one.
    transaction: Option<Vec<PendingRecord>>,
    /// The size of those records. It is counted only in a cluster.
    transaction_bytes: usize,
    /// The offset after the last batch.
    next: Option<Offset>,
    /// Whether a loss was reported. Only then may the log have gaps, so no gap goes unnoticed.
    has_losses: bool,
    /// Whether the log has a gap. Later records may depend on the missing ones.
    has_gap: bool,
    /// The number of records that were skipped because they build on missing ones.
    skipped: u64,
}

/// A record that takes effect when its transaction ends.
struct PendingRecord {
    offset: i64,
    value: Vec<u8>,
}

/// The number of bytes that a replay has read from the log, on each side of the snapshot's end.
pub(super) struct ReplayedBytes {
    pub before_snapshot: ByteCount,
    pub after_snapshot: ByteCount,
}

/// A violation of the rules for metadata transactions.
#[derive(Debug, thiserror::Error)]
enum TransactionError {
    #[error("a transaction begins inside another")]
    Nested,
    #[error("a transaction ends that has not begun")]
    NotBegun,
    #[error("its transaction is too large")]
    TooLarge,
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
    pub fn of_cluster_snapshot(
        id: SnapshotId,
        snapshot: Snapshot,
    ) -> Result<Replay, MetadataError> {
        let mut replay = Replay::of_cluster();
        replay.take_snapshot(id, snapshot)?;
        replay.state.image.set_quorum(&replay.state.quorum);
        replay.state.image.set_snapshot_end(id.end);
        Ok(replay)
    }

    /// The image of the records that have taken effect. In a cluster its `log_end` and `version`
    /// are kept up to date.
    pub fn image(&self) -> &Image {
        &self.state.image
    }

    /// Whether a metadata transaction is open; no snapshot may end here then.
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Reads the newest sound snapshot, if there is one. Blocks.
    pub(super) fn of_snapshot(directory: &Path) -> Result<Replay, MetadataError> {
        let Newest { mut sound, damaged } = snapshot_files::newest(directory, 1, Offset::MAX)
            .map_err(|error| MetadataError::Snapshot { path: directory.to_owned(), error })?;
        // A single damaged snapshot is corrected if possible. Kafka's snapshots do not come in
        // pairs, and the log before one may be gone.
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
        // The snapshot that `kafka-storage format` leaves has no record of the log.
        if id.end == Offset(0) {
            return Ok(());
        }
        let offset = id.end.to_wire();
        let mut records = Vec::new();
        for value in &snapshot.values {
            records.push((self.decode(offset, value)?, value));
        }
        // Topics are applied before their partitions and configs, and partitions in ascending
        // order. In Kafka's snapshots a topic's partitions have the order of a hash map.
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

    /// Applies the log's batches after the snapshot. With `has_losses` the log may have gaps. The
    /// log is open, so the engine reads it and handles its damage; `SegmentReader` is for logs that
    /// no engine has open.
    pub(super) async fn take_log(
        &mut self,
        partition: &Partition,
        has_losses: bool,
    ) -> Result<ReplayedBytes, MetadataError> {
        self.has_losses = has_losses;
        let snapshot_end = self.end_of_snapshot();
        let from = self.first_to_read(partition)?;
        let mut outcome = Ok(());
        let mut bytes =
            ReplayedBytes { before_snapshot: ByteCount(0), after_snapshot: ByteCount(0) };
        partition
            .replay(from, REPLAY_BYTES, |batch| {
                if batch.header().last_offset() < Some(snapshot_end) {
                    bytes.before_snapshot += batch.size();
                } else if outcome.is_ok() {
                    bytes.after_snapshot += batch.size();
                    outcome = self.take(&batch);
                }
            })
            .await?;
        outcome?;
        if self.has_gap {
            let count = self.skipped;
            logger::warn!("{CLUSTER_METADATA}-0 lacks records; {count} that need them are skipped");
        }
        Ok(bytes)
    }

    fn end_of_snapshot(&self) -> Offset {
        self.snapshot.map_or(Offset(0), |snapshot| snapshot.end)
    }

    /// Returns the base offset of the segment that the snapshot ends in. The replay begins there,
    /// because a search for the snapshot's end would pass over a batch whose own offset is damaged.
    fn first_to_read(&self, partition: &Partition) -> Result<Offset, MetadataError> {
        let snapshot_end = self.end_of_snapshot();
        let log = partition.cell().log();
        let nonempty_bases =
            || log.segments().filter(|segment| 0 < segment.size.0).map(|segment| segment.base);
        // This may be after the log start, which a recovery keeps when it loses the first records.
        let start = nonempty_bases().next().unwrap_or(log.cursors().log_end);
        // A gap after the snapshot is accepted if it is a reported loss.
        let is_gap_reported =
            self.has_losses && Offset(0) < snapshot_end && log.cursors().log_start <= snapshot_end;
        if start <= snapshot_end || is_gap_reported {
            let base = nonempty_bases().take_while(|base| *base <= snapshot_end).last();
            return Ok(base.unwrap_or(start));
        }

        let names: Vec<_> = self.damaged.iter().map(|mismatch| mismatch.file.as_str()).collect();
        let damaged = if names.is_empty() {
            String::new()
        } else {
            format!(" (damaged: {})", names.join(", "))
        };
        Err(MetadataError::NoSnapshot { start, damaged })
    }

    /// Applies the next batch.
    ///
    /// # Errors
    /// When it can't be read or applied, or in a cluster doesn't follow the last one. Part of it
    /// may have been applied then.
    pub fn take(&mut self, batch: &RecordBatch) -> Result<(), MetadataError> {
        let header = batch.header();
        let expected_base = self.next;
        self.next = header.last_offset().map(|last| last + 1);
        if self.has_losses && expected_base.is_some() && expected_base < header.base() {
            self.has_gap = true;
            // The open transaction's `End` may have been lost in the gap. Without a commit here,
            // all later records would wait for it.
            self.commit_transaction()?;
        }

        let base = header.base_offset;
        let damaged = |error: String| MetadataError::Batch { offset: base, error };
        if self.image().is_of_cluster() && expected_base != header.base() {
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
                self.state.image.log_end = offset_after(offset);
            }
        }
        Ok(())
    }

    fn take_control(&mut self, offset: i64, key: Option<&[u8]>, value: &[u8]) {
        let State { image, quorum, .. } = &mut self.state;
        quorum.apply(key, value);
        if image.is_of_cluster() {
            image.set_quorum(quorum);
            image.version = image.version.max(offset_after(offset).0);
        }
    }

    fn take_record(&mut self, offset: i64, value: &[u8]) -> Result<(), MetadataError> {
        let record = self.decode(offset, value)?;
        if self.image().is_of_cluster() {
            self.check_transaction(&record, value)
                .map_err(|error| MetadataError::Batch { offset, error: error.to_string() })?;
            // A quiet cluster writes two NoOp records a second, which make no new version.
            if record != MetadataRecord::NoOp {
                self.state.image.version = self.state.image.version.max(offset_after(offset).0);
            }
        }
        match record {
            MetadataRecord::Begin => self.transaction = Some(Vec::new()),
            MetadataRecord::Abort => self.transaction = None,
            MetadataRecord::End => self.commit_transaction()?,
            record => match &mut self.transaction {
                Some(pending) => pending.push(PendingRecord { offset, value: value.to_vec() }),
                None => self.apply(offset, &record, value)?,
            },
        }
        Ok(())
    }

    /// Checks that a cluster's transactions are well formed. A standalone log is not checked,
    /// because it may have lost a `Begin` or an `End` in a gap.
    fn check_transaction(
        &mut self,
        record: &MetadataRecord,
        value: &[u8],
    ) -> Result<(), TransactionError> {
        let is_open = self.is_in_transaction();
        self.transaction_bytes = if is_open { self.transaction_bytes + value.len() } else { 0 };
        match record {
            MetadataRecord::Begin if is_open => Err(TransactionError::Nested),
            MetadataRecord::End | MetadataRecord::Abort if !is_open => {
                Err(TransactionError::NotBegun)
            }
            _ if METADATA_TRANSACTION_BYTES_MAX < self.transaction_bytes => {
                Err(TransactionError::TooLarge)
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

    /// Applies the records of the open transaction, if there is one.
    fn commit_transaction(&mut self) -> Result<(), MetadataError> {
        let Some(records) = self.transaction.take() else { return Ok(()) };
        for PendingRecord { offset, value } in records {
            self.take_record(offset, &value)?;
        }
        Ok(())
    }

    /// Applies a record. After a gap, a record that contradicts the image is skipped.
    fn apply(
        &mut self,
        offset: i64,
        record: &MetadataRecord,
        value: &[u8],
    ) -> Result<(), MetadataError> {
        let applied = self.state.image.apply(record);
        let Err(error) = applied else {
            let registrations = Arc::make_mut(&mut self.state.registrations);
            return registrations
                .apply(record, value)
                .map_err(|error| MetadataError::Record { offset, error });
        };
        if !self.has_gap {
            return Err(MetadataError::Image { offset, error });
        }
        if let MetadataRecord::Topic { name, topic_id } = record
            && let Some(former) = self.state.image.topic(name.as_str())
            && former.id != *topic_id
        {
            // The name was free when this record was written, so the gap had the former topic's
            // deletion.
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
    let decoded = fs::read(&path).and_then(|mut bytes| {
        flipped_batch::correct_snapshot(&mut bytes, LeaderEpoch(0));
        Snapshot::decode(&bytes).map_err(io::Error::other)
    });
    let snapshot = decoded.map_err(|error| MetadataError::Snapshot { path, error })?;

    let mut users = Vec::new();
    for value in &snapshot.values {
        let record = decode(0, value)?;
        if matches!(record, MetadataRecord::UserScramCredential(_)) {
            users.push(record);
        }
    }
    Ok(users)
}

fn offset_after(offset: i64) -> Offset {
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
        assert!(replay.transaction.is_none());
    }

    #[test]
    fn only_a_gap_excuses_a_contradiction_and_it_ends_what_was_begun() {
        let replay_both = |first: &[MetadataRecord], base: u8| {
            let mut replay = Replay { has_losses: true, ..Replay::default() };
            let later = batch(&[partition(5), partition(0)]);
            replay.take(&batch(first)).expect("read");
            let mut bytes = BytesMut::from(later.as_bytes());
            bytes[7] = base;
            replay.take(&RecordBatch::decode(bytes).expect("no checksum covers it")).ok()?;
            Some((replay.state.image.partition_count(), replay.skipped))
        };
        assert_eq!(replay_both(&[topic()], 1), None);
        assert_eq!(replay_both(&[topic()], 2), Some((1, 1)));
        assert_eq!(replay_both(&[MetadataRecord::Begin, topic()], 3), Some((1, 1)));
    }

    #[test]
    fn the_newest_sound_snapshot_stands_for_what_is_gone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name);
        fs::write(path("00000000000000000004-0000000001.checkpoint"), b"older").expect("written");
        let change =
            PartitionChange { partition: PartitionId(1), topic_id: ID, ..Default::default() };
        let values = Vec::from([topic(), partition(1), partition(0)].map(|record| record.encode()));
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
