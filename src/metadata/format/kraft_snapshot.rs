//! A snapshot of the metadata log. The file `END_OFFSET-EPOCH.checkpoint` holds the state that
//! results from all records before that offset. It consists of record batches whose offsets count
//! from 0.
//!
//! ```text
//! control batch   header (version i16, time of the last record i64) | KRaft version | voters
//! batches         metadata records
//! control batch   footer (version i16)
//! ```
//!
//! Only a dynamic quorum has the KRaft version and the voters.

use std::collections::BTreeMap;

use bytes::BytesMut;

use crate::format::batch::{Codec, RecordBatch};
use crate::format::record::{BatchBuilder, NewRecord, RecordError, RecordsIter};
use crate::format::schema::{self, Value};
use crate::format::stored::UnpackError;
use crate::format::{control, stored};
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, Timestamp};

pub use crate::format::metadata_log::{PART_SUFFIX, SUFFIX, SnapshotId};

/// Kafka reads no larger batch.
const BATCH_BYTES_MAX: ByteCount = ByteCount(8 << 20);
/// A batch is ended when it has reached this size.
const BATCH_BYTES: usize = 1 << 20;

// The types of control records.
const HEADER: i16 = 3;
const FOOTER: i16 = 4;
const KRAFT_VERSION: i16 = 5;
const VOTERS: i16 = 6;

const VERSION: [u8; 2] = 0_i16.to_be_bytes();
const NO_TAGS: [u8; 1] = [0];

/// The newest control records that define the voters, as values by their type. Kafka elects no
/// controller without them.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Quorum(BTreeMap<i16, Vec<u8>>);

/// The content of a snapshot.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The control records between the header and the footer.
    pub quorum: Quorum,
    /// The values of the metadata records.
    pub values: Vec<Vec<u8>>,
}

/// The reason why bytes are not a complete snapshot, and the position of the damage.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("position {at}: {damage}")]
pub struct SnapshotError {
    at: usize,
    damage: Damage,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
enum Damage {
    #[error(transparent)]
    Batch(#[from] UnpackError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("the batch does not follow the one before it")]
    OutOfSequence,
    #[error("the header is not the first record")]
    MisplacedHeader,
    #[error("the footer is missing")]
    MissingFooter,
}

impl Quorum {
    /// Applies a control record of the log or of a snapshot. Records that are not about the quorum
    /// are ignored.
    pub fn apply(&mut self, key: Option<&[u8]>, value: &[u8]) {
        if let Ok(kind @ (KRAFT_VERSION | VOTERS)) = control::kind(key) {
            self.0.insert(kind, value.to_vec());
        }
    }

    /// The level of `kraft.version`; 0 for a static quorum.
    pub fn kraft_version(&self) -> i16 {
        let Some(record) = self.record(KRAFT_VERSION) else { return 0 };
        number_field(&record, "kRaftVersion").unwrap_or(0)
    }

    /// The ids of the voters; none for a static quorum.
    pub fn voters(&self) -> Vec<BrokerId> {
        let Some(record) = self.record(VOTERS) else { return Vec::new() };
        let Some(Value::List(voters)) = record.get("voters") else { return Vec::new() };
        voters.iter().filter_map(|voter| number_field(voter, "voterId")).map(BrokerId).collect()
    }

    fn record(&self, kind: i16) -> Option<Value> {
        let schema = schema::CONTROL.values.get(&kind)?;
        let value = self.0.get(&kind)?;
        schema.decode(0, value).ok()
    }
}

impl Snapshot {
    /// Encodes the snapshot's file. All records get the timestamp `time`, because Kafka refuses a
    /// batch whose records have different timestamps.
    pub fn encode(&self, epoch: LeaderEpoch, time: Timestamp) -> Vec<u8> {
        let mut out = Vec::new();
        let mut next_offset = Offset(0);
        let mut append_batch = |builder: BatchBuilder| {
            let mut batch = builder.build();
            batch.assign(next_offset, epoch);
            next_offset = next_offset + batch.offsets();
            out.extend_from_slice(batch.as_bytes());
        };

        let header = [&VERSION[..], &time.0.to_be_bytes(), &NO_TAGS].concat();
        let mut builder = BatchBuilder::new(Codec::None).control();
        push_control_record(&mut builder, HEADER, &header, time);
        for (&kind, value) in &self.quorum.0 {
            push_control_record(&mut builder, kind, value, time);
        }
        append_batch(builder);

        let mut builder = BatchBuilder::new(Codec::None);
        for value in &self.values {
            if builder.size() >= BATCH_BYTES {
                append_batch(builder);
                builder = BatchBuilder::new(Codec::None);
            }
            builder.push(&NewRecord::value(time, value));
        }
        if builder.count() > 0 {
            append_batch(builder);
        }

        let footer = [&VERSION[..], &NO_TAGS].concat();
        let mut builder = BatchBuilder::new(Codec::None).control();
        push_control_record(&mut builder, FOOTER, &footer, time);
        append_batch(builder);
        out
    }

    /// Decodes a snapshot's file. This detects a truncated file and any flipped bit, even in the
    /// fields that no checksum covers.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn decode(bytes: &[u8]) -> Result<Snapshot, SnapshotError> {
        let mut snapshot = Snapshot::default();
        let mut rest = BytesMut::from(bytes);
        let mut next_offset = 0;
        let mut first_epoch = None;
        // The type of the control record with which the latest batch begins, if it does.
        let mut control_kind = None;
        while !rest.is_empty() {
            let at = bytes.len() - rest.len();
            let error_here = |damage: Damage| SnapshotError { at, damage };
            let batch = stored::take(&mut rest, BATCH_BYTES_MAX)
                .map_err(|error| error_here(error.into()))?;

            // The batch's checksum covers neither its base offset nor its leader epoch.
            let header = batch.header();
            let expected_epoch = *first_epoch.get_or_insert(header.leader_epoch);
            let is_in_sequence =
                header.base_offset == next_offset && header.leader_epoch == expected_epoch;
            let is_after_footer = control_kind == Some(FOOTER);
            if !is_in_sequence || is_after_footer {
                return Err(error_here(Damage::OutOfSequence));
            }
            next_offset += i64::from(header.last_offset_delta) + 1;

            control_kind = snapshot.add_batch(&batch).map_err(error_here)?;
            let is_first_batch = at == 0;
            let begins_with_header = control_kind == Some(HEADER);
            if is_first_batch != begins_with_header {
                return Err(error_here(Damage::MisplacedHeader));
            }
        }

        match control_kind {
            Some(FOOTER) => Ok(snapshot),
            _ => Err(SnapshotError { at: bytes.len(), damage: Damage::MissingFooter }),
        }
    }

    /// Adds a batch's records. Returns the type of the first one, if that is a control record.
    fn add_batch(&mut self, batch: &RecordBatch) -> Result<Option<i16>, Damage> {
        let (header, payload) = stored::unpack(batch.header(), batch.as_bytes(), BATCH_BYTES_MAX)?;
        let mut first_kind = None;
        for record in RecordsIter::new(&header, &payload) {
            let record = record?;
            let value = record.value.unwrap_or_default();
            if header.is_control() {
                first_kind = first_kind.or(control::kind(record.key).ok());
                self.quorum.apply(record.key, value);
            } else {
                self.values.push(value.to_vec());
            }
        }
        Ok(first_kind)
    }
}

/// Returns a field of a decoded struct, if the field is a number that fits `T`.
fn number_field<T: TryFrom<i64>>(record: &Value, name: &str) -> Option<T> {
    let Value::Number(number) = record.get(name)? else { return None };
    T::try_from(*number).ok()
}

fn push_control_record(builder: &mut BatchBuilder, kind: i16, value: &[u8], time: Timestamp) {
    let key = [VERSION, kind.to_be_bytes()].concat();
    builder.push(&NewRecord { key: Some(&key), ..NewRecord::value(time, value) });
}
