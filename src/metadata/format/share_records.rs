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
use crate::units::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VERSION: i16 = 0;
const DONE_COUNT_TAG: u32 = 0;

/// A key without its group, or a value without its batches, is shorter than this.
const FIXED_BYTES_MAX: usize = 64;

/// The meaning of a record for its share-partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ShareRecord {
    /// Replaces the state.
    Snapshot {
        /// Counts the key's snapshots.
        epoch: i32,
        /// The whole state.
        state: StoredState,
        /// The time of the last snapshot that a request caused.
        created: Timestamp,
        /// The time of this snapshot.
        written: Timestamp,
    },
    /// Is merged into the state.
    Update {
        /// The epoch of the snapshot before it.
        epoch: i32,
        /// The change. Its state epoch is not stored, and is read as 0.
        change: StoredState,
    },
    /// Deletes the state.
    Tombstone,
}

/// Why bytes are no record of `__share_group_state`.
#[derive(Debug, thiserror::Error)]
pub enum ShareRecordError {
    /// A field is cut short or malformed.
    #[error(transparent)]
    Field(#[from] CompactError),
    /// A newer broker has written the value.
    #[error("a value of version {0} is not known")]
    Version(i16),
    /// The key names no partition.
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
        out.put_i16(if matches!(self, ShareRecord::Update { .. }) { UPDATE } else { SNAPSHOT });
        Prefix::Int16.put(&mut out, Some(key.group.len()));
        out.put_slice(key.group.as_bytes());
        out.put_slice(&key.topic.0);
        out.put_u32(key.partition.0);
        out
    }

    /// The record's value, which a tombstone lacks.
    pub fn encode_value(&self) -> Option<Vec<u8>> {
        let (epoch, state, times) = match self {
            ShareRecord::Snapshot { epoch, state, created, written } => {
                (epoch, state, Some([created, written]))
            }
            ShareRecord::Update { epoch, change } => (epoch, change, None),
            ShareRecord::Tombstone => return None,
        };
        let mut out = Vec::with_capacity(FIXED_BYTES_MAX + state.batches.len() * StateBatch::BYTES);
        out.put_i16(VERSION);
        out.put_i32(*epoch);
        if times.is_some() {
            out.put_i32(state.state_epoch);
        }
        out.put_i32(state.leader_epoch.0);
        out.put_i64(state.start.map_or(-1, Offset::to_wire));
        times.iter().flatten().for_each(|time| out.put_i64(time.0));
        compact::put_items(&mut out, &state.batches, |out, it| out.put_slice(&it.encode()));
        let count = Some(state.done_count).filter(|it| *it != -1);
        let tag = count.map(|it| (DONE_COUNT_TAG, it.to_be_bytes().to_vec()));
        compact::put_tagged(&mut out, tag.as_slice());
        Some(out)
    }

    /// Reads a record. Returns `None` for a type that is not known, which Kafka also passes over.
    ///
    /// # Errors
    /// [`ShareRecordError`].
    pub fn decode(
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<(ShareKey, ShareRecord)>, ShareRecordError> {
        let mut key = Reader::new(key);
        let record = match (key.i16()?, value) {
            (SNAPSHOT, None) => ShareRecord::Tombstone,
            (kind @ (SNAPSHOT | UPDATE), Some(value)) => decode_value(kind == SNAPSHOT, value)?,
            _ => return Ok(None),
        };
        let group = key.plain_string()?.into();
        let topic = TopicId(key.array()?);
        let number = u32::try_from(key.i32()?).map_err(|_| ShareRecordError::Partition)?;
        Ok(Some((ShareKey { group, topic, partition: PartitionId(number) }, record)))
    }
}

fn decode_value(is_snapshot: bool, value: &[u8]) -> Result<ShareRecord, ShareRecordError> {
    let mut value = Reader::new(value);
    let version = value.i16()?;
    if version != VERSION {
        return Err(ShareRecordError::Version(version));
    }
    let epoch = value.i32()?;
    let state_epoch = if is_snapshot { value.i32()? } else { 0 };
    let leader_epoch = LeaderEpoch(value.i32()?);
    let start = Offset::from_wire(value.i64()?);
    let times = if is_snapshot { Some([value.i64()?, value.i64()?].map(Timestamp)) } else { None };
    let batches = value.items(StateBatch::BYTES, |it| {
        let batch = StateBatch::from_wire(it.i64()?..=it.i64()?, it.i8()?, it.i16()?);
        it.tagged(|_, _| Ok(())).map(|()| batch)
    })?;
    let mut done_count = -1;
    value.tagged(|tag, mut field| {
        if tag == DONE_COUNT_TAG {
            done_count = field.i32()?;
        }
        Ok(())
    })?;
    let batches = batches.into_iter().flatten().collect();
    let state = StoredState { state_epoch, leader_epoch, start, done_count, batches };
    Ok(match times {
        Some([created, written]) => ShareRecord::Snapshot { epoch, state, created, written },
        None => ShareRecord::Update { epoch, change: state },
    })
}
