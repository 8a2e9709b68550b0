//! Records as a program appends and reads them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::format::record::{BatchBuilder, NewRecord, RecordView};
use crate::units::Timestamp;

/// An upper bound on the bytes that a batch needs for a record or a header, besides its content.
const FRAMING_BYTES_MAX: usize = 36;

/// A record to append: a value, and optionally a key, headers and a time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Bytes)>,
    time: Option<SystemTime>,
}

impl Record {
    /// A record with a copy of this value. `Record::from` takes [`Bytes`] or a `Vec` without one.
    pub fn new(value: impl AsRef<[u8]>) -> Record {
        Record { value: Some(Bytes::copy_from_slice(value.as_ref())), ..Record::default() }
    }

    /// A record without a value. In a compacted log it deletes the earlier records of its key.
    pub fn tombstone(key: impl AsRef<[u8]>) -> Record {
        Record::default().with_key(key)
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(self, key: impl AsRef<[u8]>) -> Record {
        Record { key: Some(Bytes::copy_from_slice(key.as_ref())), ..self }
    }

    /// Adds a header. Names may repeat.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl AsRef<[u8]>) -> Record {
        self.headers.push((name.into(), Bytes::copy_from_slice(value.as_ref())));
        self
    }

    /// Sets the time, which is stored in milliseconds since 1970. The default is the time of the
    /// append.
    #[must_use]
    pub fn with_time(self, time: SystemTime) -> Record {
        Record { time: Some(time), ..self }
    }

    pub(super) fn has_key(&self) -> bool {
        self.key.is_some()
    }

    pub(super) fn has_valid_time(&self) -> bool {
        self.time.is_none_or(|time| to_timestamp(time).is_some())
    }

    /// The bytes of the key, the value and the headers.
    pub(super) fn content_bytes(&self) -> usize {
        let key_bytes = self.key.as_deref().map_or(0, <[u8]>::len);
        let value_bytes = self.value.as_deref().map_or(0, <[u8]>::len);
        let header_bytes: usize =
            self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        key_bytes + value_bytes + header_bytes
    }

    /// An upper bound on the size of the record in a batch.
    pub(super) fn bytes_max(&self) -> usize {
        self.content_bytes() + FRAMING_BYTES_MAX * (1 + self.headers.len())
    }

    pub(super) fn add_to(&self, batch: &mut BatchBuilder, now: Timestamp) {
        let headers: Vec<(&[u8], Option<&[u8]>)> =
            self.headers.iter().map(|(name, value)| (name.as_bytes(), Some(&value[..]))).collect();
        batch.push(&NewRecord {
            timestamp: self.time.and_then(to_timestamp).unwrap_or(now),
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &headers,
        });
    }
}

impl From<Bytes> for Record {
    fn from(value: Bytes) -> Record {
        Record { value: Some(value), ..Record::default() }
    }
}

impl From<Vec<u8>> for Record {
    fn from(value: Vec<u8>) -> Record {
        Bytes::from(value).into()
    }
}

/// Keeps everything but the offset, without a copy.
impl From<StoredRecord> for Record {
    fn from(StoredRecord { key, value, headers, time, .. }: StoredRecord) -> Record {
        Record { key, value, headers, time: Some(time) }
    }
}

/// A record that was read from a log.
///
/// Its bytes share a buffer of up to 1 MiB with the records around it. Copy any bytes that you
/// keep for long, so that the buffer can be freed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StoredRecord {
    /// The record's place in its log, counted from 0.
    pub offset: u64,
    /// The time from [`Record::with_time`], or by default the time of the append.
    pub time: SystemTime,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` in a tombstone.
    pub value: Option<Bytes>,
    /// The names and values of the headers, in their order.
    pub headers: Vec<(String, Bytes)>,
}

impl StoredRecord {
    /// Converts a record that lies in `payload`. The result shares that buffer.
    pub(super) fn new(offset: u64, record: RecordView<'_>, payload: &Bytes) -> StoredRecord {
        let convert_header = |(name, value): (&[u8], Option<&[u8]>)| {
            let name = String::from_utf8_lossy(name).into_owned();
            (name, payload.slice_ref(value.unwrap_or_default()))
        };
        let since_1970 = Duration::from_millis(record.timestamp.0.try_into().unwrap_or(0));
        StoredRecord {
            offset,
            time: UNIX_EPOCH + since_1970,
            key: record.key.map(|key| payload.slice_ref(key)),
            value: record.value.map(|value| payload.slice_ref(value)),
            headers: record.headers.map(convert_header).collect(),
        }
    }
}

/// Converts a time to milliseconds since 1970. Returns `None` for a time that the format cannot
/// hold.
pub(super) fn to_timestamp(time: SystemTime) -> Option<Timestamp> {
    let since_1970 = time.duration_since(UNIX_EPOCH).ok()?;
    let millis = i64::try_from(since_1970.as_millis()).ok()?;
    Some(Timestamp(millis))
}
