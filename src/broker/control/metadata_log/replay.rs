//! From the records of the metadata log to its image.
//!
//! Kafka may have run on the directory in between. Then there are records about brokers, and
//! records between a beginning and an end that count together. Where Kafka has dropped the front of
//! the log there is a snapshot (`END_OFFSET-EPOCH.checkpoint`) of what it said: batches, too.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::BytesMut;

use super::{BATCH_BYTES_MAX, MetadataError};
use crate::broker::metadata::image::Image;
use crate::format::batch::{BatchHeader, RecordBatch};
use crate::format::codec;
use crate::format::kraft::MetadataRecord;
use crate::format::names::CLUSTER_METADATA;
use crate::format::record::RecordsIter;
use crate::shard::Partition;
use crate::units::{ByteCount, Offset, usize_of};

/// How much of the log is read at a time when it is replayed.
const REPLAY_BYTES: ByteCount = ByteCount(1 << 20);

/// Reads all of it. With `has_losses` it may have gaps.
pub async fn replay(partition: &Partition, has_losses: bool) -> Result<Replay, MetadataError> {
    let mut replay = Replay { has_losses, ..Replay::default() };
    // Not the log start: a recovery keeps that where it has lost the first records.
    let filled = partition.cell.log().segments().find(|it| 0 < it.size.0);
    let start = filled.map_or(partition.cursors().log_end, |it| it.base);
    let mut from = start;
    if Offset(0) < start {
        from = replay.take_snapshot(partition.directory(), start)?;
    }
    let mut outcome = Ok(());
    partition
        .replay(from, REPLAY_BYTES, |batch| {
            if outcome.is_ok() {
                outcome = replay.take(&batch);
            }
        })
        .await?;
    outcome?;
    if replay.has_gap {
        let skipped = replay.skipped;
        tracing::warn!("{CLUSTER_METADATA}-0 lacks records; {skipped} that need them are skipped");
    }
    Ok(replay)
}

/// What the batches read so far say.
#[derive(Default)]
pub struct Replay {
    pub image: Image,
    /// Records since a beginning that has no end yet, with their offsets.
    pub put_off: Option<Vec<(i64, MetadataRecord)>>,
    /// The offset after the last batch.
    next: Option<Offset>,
    /// Whether a loss was reported: no gap is passed over unnoticed.
    has_losses: bool,
    /// Whether records are missing, on which later ones may build.
    has_gap: bool,
    /// How many did.
    skipped: u64,
}

impl Replay {
    /// Reads the newest snapshot; gives the offset that the log goes on from.
    fn take_snapshot(&mut self, directory: &Path, start: Offset) -> Result<Offset, MetadataError> {
        let failed = |path: &Path, error| MetadataError::Snapshot { path: path.to_owned(), error };
        let listed = snapshots(directory).map_err(|error| failed(directory, error))?;
        let newest = listed.into_iter().max().filter(|(end, _)| start <= *end);
        let (end, path) = newest.ok_or(MetadataError::NoSnapshot { start })?;
        let mut records = read_snapshot(&path, end)?;
        // A topic's partitions stand in the order of a hash map there.
        records.sort_by_key(|(_, record)| match record {
            MetadataRecord::Topic { .. } => (1, 0),
            MetadataRecord::Partition(partition) => (2, partition.partition.0),
            MetadataRecord::Config { .. } => (3, 0),
            _ => (0, 0),
        });
        for (offset, record) in records {
            self.apply(offset, record)?;
        }
        Ok(end)
    }

    fn take(&mut self, batch: &RecordBatch) -> Result<(), MetadataError> {
        let header = batch.header();
        let next = std::mem::replace(&mut self.next, header.last_offset().map(|it| it + 1));
        if self.has_losses && next.is_some() && next < header.base() {
            self.has_gap = true;
            // Or all that follows would wait for an end that may be lost.
            self.end()?;
        }
        for (offset, record) in read(batch)? {
            match (record, &mut self.put_off) {
                (MetadataRecord::Begin, put_off) => *put_off = Some(Vec::new()),
                (MetadataRecord::Abort, put_off) => *put_off = None,
                (MetadataRecord::End, _) => self.end()?,
                (record, Some(put_off)) => put_off.push((offset, record)),
                (record, None) => self.apply(offset, record)?,
            }
        }
        Ok(())
    }

    fn end(&mut self) -> Result<(), MetadataError> {
        let mut records = self.put_off.take().into_iter().flatten();
        records.try_for_each(|(offset, record)| self.apply(offset, record))
    }

    fn apply(&mut self, offset: i64, record: MetadataRecord) -> Result<(), MetadataError> {
        let Err(error) = self.image.apply(&record) else { return Ok(()) };
        if !self.has_gap {
            return Err(MetadataError::Image { offset, error });
        }
        if let MetadataRecord::Topic { name, topic_id } = &record
            && let Some(former) = self.image.topic(name.as_str()).filter(|it| it.id != *topic_id)
        {
            // Its name was free, so the gap had its deletion.
            self.apply(offset, MetadataRecord::RemoveTopic { topic_id: former.id })?;
            return self.apply(offset, record);
        }
        self.skipped += 1;
        Ok(())
    }
}

fn read_snapshot(path: &Path, end: Offset) -> Result<Vec<(i64, MetadataRecord)>, MetadataError> {
    let bytes =
        fs::read(path).map_err(|error| MetadataError::Snapshot { path: path.to_owned(), error })?;
    let mut records = Vec::new();
    let mut rest = BytesMut::from(&bytes[..]);
    while !rest.is_empty() {
        let damaged = |error: String| MetadataError::Batch { offset: end.to_wire(), error };
        let header = BatchHeader::decode(&rest).map_err(|error| damaged(error.to_string()))?;
        let size = usize_of(header.size.0);
        if rest.len() < size {
            return Err(damaged("the snapshot ends inside it".into()));
        }
        let batch = RecordBatch::decode(rest.split_to(size));
        records.extend(read(&batch.map_err(|error| damaged(error.to_string()))?)?);
    }
    Ok(records)
}

/// The users of `kafka-storage format --add-scram`, which a new log begins with.
pub fn formatted_users(directory: &Path) -> Result<Vec<MetadataRecord>, MetadataError> {
    let path = directory.join("bootstrap.checkpoint");
    let records = if path.exists() { read_snapshot(&path, Offset(0))? } else { Vec::new() };
    let is_user = |it: &MetadataRecord| matches!(it, MetadataRecord::UserScramCredential(_));
    Ok(records.into_iter().map(|it| it.1).filter(is_user).collect())
}

/// Snapshots by the offset that they end at; the one that `kafka-storage format` leaves ends at 0.
fn snapshots(directory: &Path) -> io::Result<Vec<(Offset, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        let id = name.strip_suffix(".checkpoint").and_then(|name| name.split_once('-'));
        if let Some((end, epoch)) = id
            && epoch.parse::<u32>().is_ok()
            && let Ok(end) = end.parse()
        {
            found.push((Offset(end), path));
        }
    }
    Ok(found)
}

/// The records of a batch with their offsets; control batches carry nothing for the image.
fn read(batch: &RecordBatch) -> Result<Vec<(i64, MetadataRecord)>, MetadataError> {
    let header = batch.header();
    if header.is_control() {
        return Ok(Vec::new());
    }
    let base = header.base_offset;
    let damaged = |error: String| MetadataError::Batch { offset: base, error };
    let codec = header.codec().map_err(|error| damaged(error.to_string()))?;
    let payload = codec::decompress(codec, batch.payload(), BATCH_BYTES_MAX);
    let payload = payload.map_err(|error| damaged(error.to_string()))?;
    let mut records = Vec::new();
    for record in RecordsIter::new(header, &payload) {
        let record = record.map_err(|error| damaged(error.to_string()))?;
        let offset = base + i64::from(record.offset_delta);
        let decoded = MetadataRecord::decode(record.value.unwrap_or_default());
        let record = decoded.map_err(|error| MetadataError::Record { offset, error })?;
        records.push((offset, record));
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use super::super::batch;
    use super::*;

    use crate::format::kraft::{PartitionChange, PartitionRecord};
    use crate::format::names::TopicName;
    use crate::format::properties::DirectoryId;
    use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};

    const ID: TopicId = TopicId([7; 16]);

    fn topic() -> MetadataRecord {
        let name = TopicName::new("flights").expect("a legal name");
        MetadataRecord::Topic { name, topic_id: ID }
    }

    fn partition(number: u32) -> MetadataRecord {
        let (number, directory) = (PartitionId(number), DirectoryId([9; 16]));
        MetadataRecord::Partition(PartitionRecord::single(ID, number, BrokerId(1), directory))
    }

    #[test]
    fn what_was_begun_counts_once_it_has_ended() {
        let mut replay = Replay::default();
        replay.take(&batch(&[MetadataRecord::Begin, topic()])).expect("read");
        assert!(replay.image.topic("flights").is_none());
        replay.take(&batch(&[MetadataRecord::Abort])).expect("read");
        replay.take(&batch(&[MetadataRecord::Begin, topic(), partition(0)])).expect("read");
        replay.take(&batch(&[MetadataRecord::End])).expect("read");
        let found = replay.image.topic("flights").expect("it counts");
        assert_eq!(found.leader_epochs, [LeaderEpoch(0)]);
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
            Some((replay.image.partition_count(), replay.skipped))
        };
        assert_eq!(after(&[topic()], 1), None);
        assert_eq!(after(&[topic()], 2), Some((1, 1)));
        assert_eq!(after(&[MetadataRecord::Begin, topic()], 3), Some((1, 1)));
    }

    #[test]
    fn the_newest_snapshot_stands_for_what_is_gone() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = |name: &str| directory.path().join(name);
        let none = Replay::default().take_snapshot(directory.path(), Offset(5));
        assert!(matches!(none, Err(MetadataError::NoSnapshot { start: Offset(5) })));
        fs::write(path("00000000000000000004-0000000001.checkpoint"), b"older").expect("written");
        let change = PartitionChange { partition: PartitionId(1), topic_id: ID, leader: None };
        let batches =
            [batch(&[topic(), partition(1), partition(0)]), batch(&[MetadataRecord::NoOp])];
        let bytes = batches.each_ref().map(RecordBatch::as_bytes).concat();
        let newest = path("00000000000000000009-0000000002.checkpoint");
        fs::write(&newest, &bytes).expect("written");
        let mut replay = Replay::default();
        let end = replay.take_snapshot(directory.path(), Offset(5)).expect("it is read");
        assert_eq!(end, Offset(9));
        replay.take(&batch(&[MetadataRecord::PartitionChange(change)])).expect("both are there");
        fs::write(&newest, &bytes[..100]).expect("written");
        let torn = Replay::default().take_snapshot(directory.path(), Offset(5));
        assert!(matches!(torn, Err(MetadataError::Batch { offset: 9, .. })));
    }
}
