//! A snapshot of the metadata log: `END_OFFSET-EPOCH.checkpoint` holds what the records before that
//! offset say, as record batches whose offsets count from 0.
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
use crate::format::record::{BatchBuilder, NewRecord, RecordsIter};
use crate::format::schema::{self, Value};
use crate::format::{control, stored};
use crate::units::{BrokerId, ByteCount, LeaderEpoch, Offset, Timestamp};

pub use crate::format::metadata_log::{PART_SUFFIX, SUFFIX, SnapshotId};

/// Kafka reads no larger batch.
const BATCH_BYTES_MAX: ByteCount = ByteCount(8 << 20);
/// A batch is ended when it has reached this size.
const BATCH_BYTES: usize = 1 << 20;

const HEADER: i16 = 3;
const FOOTER: i16 = 4;
const KRAFT_VERSION: i16 = 5;
const VOTERS: i16 = 6;

const VERSION: [u8; 2] = 0_i16.to_be_bytes();
const NO_TAGS: [u8; 1] = [0];

/// The newest control records that say who votes. Kafka elects no controller without them.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Quorum(BTreeMap<i16, Vec<u8>>);

/// What a snapshot holds.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// Its control records between header and footer.
    pub quorum: Quorum,
    /// The values of its metadata records.
    pub values: Vec<Vec<u8>>,
}

/// Why bytes are no whole snapshot.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("position {at}: {why}")]
pub struct SnapshotError {
    at: usize,
    why: String,
}

impl Quorum {
    /// Takes a control record of the log or of a snapshot.
    pub fn apply(&mut self, key: Option<&[u8]>, value: &[u8]) {
        if let Ok(kind @ (KRAFT_VERSION | VOTERS)) = control::kind(key) {
            self.0.insert(kind, value.to_vec());
        }
    }

    /// The level of `kraft.version`; 0 for a static quorum.
    pub fn kraft_version(&self) -> i16 {
        let record = self.record(KRAFT_VERSION);
        record.and_then(|it| number(it.get("kRaftVersion")?)).unwrap_or(0)
    }

    /// The ids of the voters; none for a static quorum.
    pub fn voters(&self) -> Vec<BrokerId> {
        let record = self.record(VOTERS);
        let Some(Value::List(voters)) = record.as_ref().and_then(|it| it.get("voters")) else {
            return Vec::new();
        };
        voters.iter().filter_map(|it| number(it.get("voterId")?).map(BrokerId)).collect()
    }

    fn record(&self, kind: i16) -> Option<Value> {
        schema::CONTROL.values.get(&kind)?.decode(0, self.0.get(&kind)?).ok()
    }
}

impl Snapshot {
    /// The file's bytes. All records get `time`: Kafka refuses a batch whose records differ in it.
    pub fn encode(&self, epoch: LeaderEpoch, time: Timestamp) -> Vec<u8> {
        let mut out = Vec::new();
        let mut next = Offset(0);
        let mut put = |builder: BatchBuilder| {
            let mut batch = builder.build();
            batch.assign(next, epoch);
            next = next + batch.offsets();
            out.extend_from_slice(batch.as_bytes());
        };
        let header = [&VERSION[..], &time.0.to_be_bytes(), &NO_TAGS].concat();
        put(control_batch([(&HEADER, &header)].into_iter().chain(&self.quorum.0), time));
        let mut builder = BatchBuilder::new(Codec::None);
        for value in &self.values {
            if BATCH_BYTES <= builder.size() {
                put(std::mem::replace(&mut builder, BatchBuilder::new(Codec::None)));
            }
            builder.push(&NewRecord::value(time, value));
        }
        if 0 < builder.count() {
            put(builder);
        }
        let footer = [&VERSION[..], &NO_TAGS].concat();
        put(control_batch([(&FOOTER, &footer)].into_iter(), time));
        out
    }

    /// Reads a file's bytes. It notices any flipped bit, also where no checksum covers it, and a
    /// file that ends early.
    ///
    /// # Errors
    /// [`SnapshotError`].
    pub fn decode(bytes: &[u8]) -> Result<Snapshot, SnapshotError> {
        let mut snapshot = Snapshot::default();
        let mut rest = BytesMut::from(bytes);
        let mut next = 0;
        let mut epoch = None;
        let mut last_kind = None;
        while !rest.is_empty() {
            let at = bytes.len() - rest.len();
            let damaged = |why: String| SnapshotError { at, why };
            let batch = stored::take(&mut rest, BATCH_BYTES_MAX);
            let batch = batch.map_err(|error| damaged(error.to_string()))?;
            let header = batch.header();
            let is_of_epoch = *epoch.get_or_insert(header.leader_epoch) == header.leader_epoch;
            if header.base_offset != next || !is_of_epoch || last_kind == Some(FOOTER) {
                return Err(damaged("the batch does not follow the one before it".to_owned()));
            }
            next += i64::from(header.last_offset_delta) + 1;
            last_kind = snapshot.take(&batch).map_err(damaged)?;
            if (at == 0) != (last_kind == Some(HEADER)) {
                return Err(damaged("the header is not the first record".to_owned()));
            }
        }
        match last_kind {
            Some(FOOTER) => Ok(snapshot),
            _ => Err(SnapshotError { at: bytes.len(), why: "the footer is missing".to_owned() }),
        }
    }

    /// Gives the type of the batch's first record, if that is a control record.
    fn take(&mut self, batch: &RecordBatch) -> Result<Option<i16>, String> {
        let unpacked = stored::unpack(batch.header(), batch.as_bytes(), BATCH_BYTES_MAX);
        let (header, payload) = unpacked.map_err(|error| error.to_string())?;
        let mut first_kind = None;
        for record in RecordsIter::new(&header, &payload) {
            let record = record.map_err(|error| error.to_string())?;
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

fn number<T: TryFrom<i64>>(value: &Value) -> Option<T> {
    let Value::Number(number) = value else { return None };
    T::try_from(*number).ok()
}

fn control_batch<'a>(
    records: impl Iterator<Item = (&'a i16, &'a Vec<u8>)>,
    time: Timestamp,
) -> BatchBuilder {
    let mut builder = BatchBuilder::new(Codec::None).control();
    for (kind, value) in records {
        let key = [VERSION, kind.to_be_bytes()].concat();
        builder.push(&NewRecord { key: Some(&key), ..NewRecord::value(time, value) });
    }
    builder
}
