//! Records as a program appends and reads them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;

use crate::format::record::{BatchBuilder, NewRecord, RecordView};
use crate::units::Timestamp;

/// The most bytes that a record or one of its headers takes in a batch, beside its content.
const FRAMING_BYTES_MAX: usize = 36;

/// A record to append: a value, and optionally a key, headers and a time.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    key: Option<Box<[u8]>>,
    value: Option<Box<[u8]>>,
    headers: Vec<(String, Box<[u8]>)>,
    time: Option<SystemTime>,
}

impl Record {
    /// A record with this value.
    pub fn new(value: impl AsRef<[u8]>) -> Record {
        Record { value: Some(value.as_ref().into()), ..Record::default() }
    }

    /// A record without a value. In a compacted log it deletes the earlier records of its key.
    pub fn tombstone(key: impl AsRef<[u8]>) -> Record {
        Record::default().with_key(key)
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(self, key: impl AsRef<[u8]>) -> Record {
        Record { key: Some(key.as_ref().into()), ..self }
    }

    /// Adds a header. Names may repeat.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl AsRef<[u8]>) -> Record {
        self.headers.push((name.into(), value.as_ref().into()));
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
        self.time.is_none_or(|it| timestamp_of(it).is_some())
    }

    /// The bytes of the key, the value and the headers.
    pub(super) fn content_bytes(&self) -> usize {
        let fields = self.key.iter().chain(&self.value).map(|it| it.len());
        let headers = self.headers.iter().map(|(name, value)| name.len() + value.len());
        fields.chain(headers).sum()
    }

    /// The most bytes that the record takes in a batch.
    pub(super) fn bytes_max(&self) -> usize {
        self.content_bytes() + FRAMING_BYTES_MAX * (1 + self.headers.len())
    }

    pub(super) fn add_to(&self, batch: &mut BatchBuilder, now: Timestamp) {
        let headers = self.headers.iter().map(|(name, value)| (name.as_bytes(), Some(&**value)));
        batch.push(&NewRecord {
            timestamp: self.time.and_then(timestamp_of).unwrap_or(now),
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: &Vec::from_iter(headers),
        });
    }
}

/// A record that was read from a log.
///
/// Its bytes share a buffer of about 1 MiB with the records around it. Copy those that you keep.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StoredRecord {
    /// The record's place in its log, counted from 0.
    pub offset: u64,
    /// The time that it was given, or else the time of its append.
    pub time: SystemTime,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` in a tombstone.
    pub value: Option<Bytes>,
    /// The names and values of the headers, in their order.
    pub headers: Vec<(String, Bytes)>,
}

impl StoredRecord {
    /// Shares the bytes of `payload`, in which the record lies.
    pub(super) fn new(offset: u64, record: RecordView<'_>, payload: &Bytes) -> StoredRecord {
        let header = |(name, value): (&[u8], Option<&[u8]>)| {
            let name = String::from_utf8_lossy(name).into_owned();
            (name, payload.slice_ref(value.unwrap_or_default()))
        };
        let since_1970 = Duration::from_millis(record.timestamp.0.try_into().unwrap_or(0));
        StoredRecord {
            offset,
            time: UNIX_EPOCH + since_1970,
            key: record.key.map(|it| payload.slice_ref(it)),
            value: record.value.map(|it| payload.slice_ref(it)),
            headers: record.headers.map(header).collect(),
        }
    }
}

/// Returns `None` for a time that the format cannot hold.
pub(super) fn timestamp_of(time: SystemTime) -> Option<Timestamp> {
    let since_1970 = time.duration_since(UNIX_EPOCH).ok()?;
    since_1970.as_millis().try_into().ok().map(Timestamp)
}
