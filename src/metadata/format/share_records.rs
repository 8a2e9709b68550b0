//! Records of `__share_group_state`, byte for byte as Kafka 4.3 writes them.
//!
//! ```text
//! key       type i16 | group: length i16, text | topic id | partition i32
//! snapshot  version i16 = 0 | snapshot epoch i32 | state epoch i32 | leader epoch i32
//!           | start offset i64 | created i64 | written i64 | batches | tags
//! update    version i16 = 0 | snapshot epoch i32 | leader epoch i32 | start offset i64
//!           | batches | tags
//! batches   count uvarint+1 { first offset i64 | last offset i64 | state i8 | count i16 | tags }
//! tags      0: done count i32, left out if it is -1
//! ```

use bytes::BufMut;

use crate::format::compact::{self, CompactError, Prefix, Reader};
use crate::format::share_state::{ShareKey, StateBatch, StoredState};
use crate::format::skip_tags;
use crate::units::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VERSION: i16 = 0;
const DONE_COUNT_TAG: u32 = 0;

/// The done count of a record that lacks the tagged field.
const UNKNOWN_DONE_COUNT: i32 = -1;

/// A key without its group, or a value without its batches, is shorter than this.
const FIXED_BYTES_MAX: usize = 64;

/// The meaning of a record for its share-partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareRecord {
    /// Replaces the state.
    Snapshot {
        /// The snapshot epoch, which counts the key's snapshots.
        epoch: i32,
        /// The whole state.
        state: StoredState,
        /// The time of the last snapshot that a request caused.
        created: Timestamp,
        /// The time of this snapshot.
        written: Timestamp,
    },
    /// Merges a change into the state.
    Update {
        /// The epoch of the snapshot before it.
        epoch: i32,
        /// The change. Its state epoch is not stored, and is read as 0.
        change: StoredState,
    },
    /// Deletes the state.
    Tombstone,
}

/// The reason why bytes are not a record of `__share_group_state`.
#[derive(Debug, thiserror::Error)]
pub enum ShareRecordError {
    /// A field is cut short or malformed.
    #[error(transparent)]
    Field(#[from] CompactError),
    /// A newer broker has written the value.
    #[error("a value of version {0} is not known")]
    Version(i16),
    /// The key's partition number is negative.
    #[error("the partition number is negative")]
    Partition,
}

impl ShareRecord {
    /// The record's key.
    ///
    /// # Panics
    /// When the group's name has more than 32,767 bytes.
    pub fn encode_key(&self, key: &ShareKey) -> Vec<u8> {
        let mut out = Vec::with_capacity(FIXED_BYTES_MAX + key.group.len());
        let kind = match self {
            ShareRecord::Update { .. } => UPDATE,
            ShareRecord::Snapshot { .. } | ShareRecord::Tombstone => SNAPSHOT,
        };
        out.put_i16(kind);
        Prefix::Int16.put(&mut out, Some(key.group.len()));
        out.put_slice(key.group.as_bytes());
        out.put_slice(&key.topic.0);
        out.put_u32(key.partition.0);
        out
    }

    /// The record's value, which a tombstone lacks.
    pub fn encode_value(&self) -> Option<Vec<u8>> {
        match self {
            ShareRecord::Snapshot { epoch, state, created, written } => {
                let mut out = start_value(*epoch, state);
                out.put_i32(state.state_epoch);
                put_leader_epoch_and_start(&mut out, state);
                out.put_i64(created.0);
                out.put_i64(written.0);
                put_batches_and_tags(&mut out, state);
                Some(out)
            }
            ShareRecord::Update { epoch, change } => {
                let mut out = start_value(*epoch, change);
                put_leader_epoch_and_start(&mut out, change);
                put_batches_and_tags(&mut out, change);
                Some(out)
            }
            ShareRecord::Tombstone => None,
        }
    }

    /// Decodes a record. Returns `None` for an unknown type, which Kafka also skips.
    ///
    /// # Errors
    /// [`ShareRecordError`].
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(ShareKey, ShareRecord)>, ShareRecordError> {
        let mut key = Reader::new(key);
        let kind = key.i16()?;
        let record = match (kind, value) {
            (SNAPSHOT, None) => ShareRecord::Tombstone,
            (SNAPSHOT | UPDATE, Some(value)) => decode_value(kind, value)?,
            _ => return Ok(None),
        };

        let group = key.plain_string()?.into();
        let topic = TopicId(key.array()?);
        let number = u32::try_from(key.i32()?).map_err(|_| ShareRecordError::Partition)?;
        Ok(Some((ShareKey { group, topic, partition: PartitionId(number) }, record)))
    }
}

/// Allocates a value with room for `state`, and writes its version and snapshot epoch.
fn start_value(snapshot_epoch: i32, state: &StoredState) -> Vec<u8> {
    let mut out = Vec::with_capacity(FIXED_BYTES_MAX + state.batches.len() * StateBatch::BYTES);
    out.put_i16(VERSION);
    out.put_i32(snapshot_epoch);
    out
}

fn put_leader_epoch_and_start(out: &mut Vec<u8>, state: &StoredState) {
    out.put_i32(state.leader_epoch.0);
    out.put_i64(state.start.map_or(-1, Offset::to_wire));
}

fn put_batches_and_tags(out: &mut Vec<u8>, state: &StoredState) {
    compact::put_items(out, &state.batches, |out, batch| out.put_slice(&batch.encode()));
    if state.done_count == UNKNOWN_DONE_COUNT {
        compact::put_tagged(out, &[]);
    } else {
        let done_count = state.done_count.to_be_bytes().to_vec();
        compact::put_tagged(out, &[(DONE_COUNT_TAG, done_count)]);
    }
}

/// Decodes the value of a record whose `kind` is [`SNAPSHOT`] or [`UPDATE`].
fn decode_value(kind: i16, value: &[u8]) -> Result<ShareRecord, ShareRecordError> {
    let is_snapshot = kind == SNAPSHOT;
    let mut value = Reader::new(value);
    let version = value.i16()?;
    if version != VERSION {
        return Err(ShareRecordError::Version(version));
    }

    let epoch = value.i32()?;
    let state_epoch = if is_snapshot { value.i32()? } else { 0 };
    let leader_epoch = LeaderEpoch(value.i32()?);
    let start = Offset::from_wire(value.i64()?);
    let times = if is_snapshot {
        let created = Timestamp(value.i64()?);
        let written = Timestamp(value.i64()?);
        Some((created, written))
    } else {
        None
    };
    let batches = value.items(StateBatch::BYTES, read_batch)?;
    let mut done_count = UNKNOWN_DONE_COUNT;
    value.tagged(|tag, mut field| {
        if tag == DONE_COUNT_TAG {
            done_count = field.i32()?;
        }
        Ok(())
    })?;

    let batches = batches.into_iter().flatten().collect();
    let state = StoredState { state_epoch, leader_epoch, start, done_count, batches };
    Ok(match times {
        Some((created, written)) => ShareRecord::Snapshot { epoch, state, created, written },
        None => ShareRecord::Update { epoch, change: state },
    })
}

/// Reads a state batch. Returns `None` if the batch covers no offset.
fn read_batch(reader: &mut Reader<'_>) -> Result<Option<StateBatch>, CompactError> {
    let first = reader.i64()?;
    let last = reader.i64()?;
    let state = reader.i8()?;
    let delivery_count = reader.i16()?;
    skip_tags(reader)?;
    Ok(StateBatch::from_wire(first..=last, state, delivery_count))
}
