//! Merges the batches of a local partition into one batch for the hub.
//!
//! A request carries one batch for each partition, and sensors write one record to a batch. Kafka
//! also refuses the gaps of compaction and the bits of transactions, which a new batch lacks.

use std::hash::Hasher;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use crate::client::{Aborted, Batches, Fetched, TopicPartition, last_offset};
use crate::format::batch::{self, BatchHeader, Codec};
use crate::format::codec::{self, Levels};
use crate::format::record::{BatchBuilder, Header, NewRecord, RecordView, RecordsIter};
use crate::format::stored;
use crate::forward::{Contents, Fingerprint, Place, Producer, Selection};
use crate::units::{ByteCount, Timestamp, u64_of, usize_of};

/// A planned batch is smaller, whatever the settings were. A larger range has other records.
const PLANNED_BYTES_MAX: usize = 16 << 20;

/// A lone record of this size may be near the hub's limit.
const LARGE_RECORD_BYTES: usize = 16 << 10;

/// gzip's higher levels take up to four times as long, and save about a tenth.
const LEVELS: Levels = Levels { gzip: 4, zstd: 3 };

/// The settings that shape a batch.
#[derive(Clone, Copy)]
pub(super) struct Shape<'a> {
    pub codec: Codec,
    /// The limit of a local batch after decompression.
    pub unpacked_bytes_max: ByteCount,
    pub origin: Option<Origin<'a>>,
}

/// The header that names a record's source.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    pub name: &'a str,
    pub client_id: &'a str,
    pub at: &'a TopicPartition,
}

/// A batch for the hub. Its bytes are empty if it has no record.
pub(super) struct Batch {
    pub contents: Contents,
    pub bytes: Bytes,
}

/// A local batch whose records can't be read.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Unreadable {
    pub last_offset: i64,
    pub why: String,
    /// Whether the batch is sound, and only exceeds the limit after decompression.
    pub is_too_large: bool,
}

impl Unreadable {
    fn new(last_offset: i64, error: &dyn std::error::Error) -> Unreadable {
        Unreadable { last_offset, why: error.to_string(), is_too_large: false }
    }
}

/// A batch in the making.
pub(super) struct Merger<'a> {
    selection: Selection,
    shape: Shape<'a>,
    builder: BatchBuilder,
    end: Place,
    after_first: Place,
    checksum: u32,
    last: Fingerprint,
    timestamp_min: Timestamp,
    /// The header of the local batch that has the first record.
    first_source: Option<BatchHeader>,
    is_full: bool,
}

impl<'a> Merger<'a> {
    pub fn new(selection: Selection, shape: Shape<'a>) -> Merger<'a> {
        let Producer { id, epoch, sequence } = selection.producer;
        Merger {
            selection,
            shape,
            builder: BatchBuilder::new(Codec::None).with_producer(id, epoch, sequence),
            end: selection.from,
            after_first: selection.from,
            checksum: 0,
            last: Fingerprint::default(),
            timestamp_min: Timestamp(i64::MAX),
            first_source: None,
            is_full: false,
        }
    }

    /// Raises the limit of a local batch after decompression, and returns whether it was lower.
    pub fn allow_unpacking(&mut self, bytes_max: ByteCount) -> bool {
        let was_lower = self.shape.unpacked_bytes_max < bytes_max;
        self.shape.unpacked_bytes_max = self.shape.unpacked_bytes_max.max(bytes_max);
        was_lower
    }

    /// The place from which the next fetch reads.
    pub fn next(&self) -> Place {
        self.end
    }

    /// Whether the batch takes no further record.
    pub fn is_complete(&self) -> bool {
        self.is_full || self.selection.planned_end.is_some_and(|end| end <= self.end.offset)
    }

    /// Takes the committed records of a response, as far as they fit.
    ///
    /// # Errors
    /// The first record is unreadable. A later one only ends the batch.
    pub fn take(&mut self, fetched: &Fetched) -> Result<(), Unreadable> {
        match self.take_batches(fetched) {
            Err(_) if 0 < self.builder.count() => self.is_full = true,
            other => other?,
        }
        Ok(())
    }

    pub fn finish(self) -> Batch {
        let records = self.builder.count();
        let plain_bytes = self.builder.size();
        let bytes = match self.first_source {
            Some(source) => pack(self.builder, self.shape.codec, &source),
            None => Bytes::new(),
        };
        let contents = Contents {
            end: self.end,
            after_first: self.after_first,
            records,
            plain_bytes,
            sent_bytes: bytes.len(),
            checksum: crc32c::crc32c_append(self.checksum, &records.to_be_bytes()),
            last: self.last,
            timestamp_min: self.timestamp_min,
        };
        Batch { contents, bytes }
    }

    fn take_batches(&mut self, fetched: &Fetched) -> Result<(), Unreadable> {
        let mut aborted = Aborted::new(&fetched.aborted);
        for batch in Batches::new(&fetched.records) {
            if self.is_complete() {
                break;
            }
            let (header, bytes) =
                batch.map_err(|error| Unreadable::new(self.end.offset, &error))?;
            let last_offset = last_offset(&header);
            let is_hidden = aborted.is_hidden(&header);
            if last_offset < self.end.offset {
                continue;
            }
            stored::check_crc(&header, bytes)
                .map_err(|error| Unreadable::new(last_offset, &error))?;
            if !is_hidden {
                self.take_records(&header, bytes)?;
            }
            if !self.is_complete() {
                let offset = (last_offset + 1).min(self.selection.planned_end.unwrap_or(i64::MAX));
                self.end = Place { offset, leader_epoch: header.leader_epoch.0 };
            }
        }
        Ok(())
    }

    fn take_records(&mut self, stored: &BatchHeader, bytes: &[u8]) -> Result<(), Unreadable> {
        let last_offset = last_offset(stored);
        let unpacked = stored::unpack(stored, bytes, self.shape.unpacked_bytes_max);
        let (header, payload) = unpacked.map_err(|error| Unreadable {
            is_too_large: error.exceeded_limit().is_some(),
            ..Unreadable::new(last_offset, &error)
        })?;
        let mut is_counted = false;
        for record in RecordsIter::new(&header, &payload) {
            let record = record.map_err(|error| Unreadable::new(last_offset, &error))?;
            let offset = header.base_offset + i64::from(record.offset_delta);
            if offset < self.end.offset {
                continue;
            }
            if self.selection.planned_end.is_some_and(|end| end <= offset)
                || !self.push(offset, record)
            {
                break;
            }
            if !std::mem::replace(&mut is_counted, true) {
                self.checksum = crc32c::crc32c_append(self.checksum, &stored.crc.to_be_bytes());
            }
            self.end = Place { offset: offset + 1, leader_epoch: header.leader_epoch.0 };
            if self.builder.count() == 1 {
                self.after_first = self.end;
                self.first_source = Some(*stored);
            }
        }
        Ok(())
    }

    /// Adds the record, or returns `false` if the batch is full.
    fn push(&mut self, offset: i64, record: RecordView<'_>) -> bool {
        let origin = self.shape.origin.map(|origin| (origin.name, origin.value(offset, &record)));
        let mut headers: Vec<Header<'_>> = record.headers.collect();
        if let Some((name, value)) = &origin {
            headers.push((name.as_bytes(), Some(value.as_bytes())));
        }
        let RecordView { timestamp, key, value, .. } = record;
        let new = NewRecord { timestamp, key, value, headers: &headers };

        let size = self.builder.size() + new.bytes_max();
        let limits = self.selection.limits;
        let fits = match self.selection.planned_end {
            Some(_) => size <= PLANNED_BYTES_MAX,
            None => size <= limits.plain_bytes && self.builder.count() < limits.records,
        };
        self.is_full = !fits && 0 < self.builder.count();
        if !self.is_full {
            self.builder.push(&new);
            self.last = fingerprint(&record);
            self.timestamp_min = self.timestamp_min.min(timestamp);
        }
        !self.is_full
    }
}

impl Origin<'_> {
    /// An offset is given out again after a restore, so the value ends with a hash of the record.
    fn value(&self, offset: i64, record: &RecordView<'_>) -> String {
        let mut hasher = SipHasher13::new();
        hasher.write(&record.timestamp.0.to_be_bytes());
        let headers = record.headers.flat_map(|(name, value)| [Some(name), value]);
        let fields = [Some(self.at.topic.as_bytes()), record.key, record.value];
        for field in fields.into_iter().chain(headers) {
            hasher.write(&field_length(field));
            hasher.write(field.unwrap_or_default());
        }
        format!("{}/{}/{offset}/{:016x}", self.client_id, self.at.partition, hasher.finish())
    }
}

/// The checksums that positions keep of a record. Headers are left out, since the hub's has more.
pub(super) fn fingerprint(record: &RecordView<'_>) -> Fingerprint {
    let key = crc32c::crc32c(record.key.unwrap_or_default());
    let content = crc32c::crc32c_append(key, record.value.unwrap_or_default());
    Fingerprint { content, time: crc32c::crc32c(&record.timestamp.0.to_be_bytes()) }
}

fn field_length(field: Option<&[u8]>) -> [u8; 8] {
    field.map_or(u64::MAX, |bytes| u64_of(bytes.len())).to_be_bytes()
}

/// Compresses a batch, unless that makes it no smaller. A large record that only its producer's
/// codec has brought below the limits gets that codec. `source` is the batch that it came from.
fn pack(builder: BatchBuilder, wanted: Codec, source: &BatchHeader) -> Bytes {
    let plain = builder.build();
    let packed = |codec: Codec| {
        let payload = codec::compress(codec, LEVELS, plain.payload()).ok()?;
        let header = BatchHeader { attributes: codec.attribute(), ..*plain.header() };
        (payload.len() < plain.payload().len()).then(|| batch::encode(&header, &payload).freeze())
    };
    let mut smallest = if wanted == Codec::None { None } else { packed(wanted) };
    let size = smallest.as_ref().map_or(plain.as_bytes().len(), Bytes::len);
    if plain.header().record_count == 1
        && LARGE_RECORD_BYTES.max(usize_of(source.size.0)) < size
        && let Ok(chosen) = source.codec()
    {
        smallest = packed(chosen).filter(|bytes| bytes.len() < size).or(smallest);
    }
    smallest.unwrap_or_else(|| plain.freeze())
}

#[cfg(test)]
mod tests;
