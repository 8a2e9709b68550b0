//! `uringlog-remote`: the catalog of a partition's segments in the bucket. A partition without such
//! segments has no catalog.
//!
//! ```text
//! version i32 = 1 | topic: length i16, name | topic id | partition i32 | log start i64 | end i64
//! count i32 | epochs:   epoch i32 | first offset i64
//! count i32 | segments: id | base i64 | end i64 | size i64 | timestamp i64 | 5 index sizes u32
//! CRC-32C u32 of all bytes before it
//! ```
//!
//! Numbers are big-endian, and ids have 16 bytes.

use bytes::BufMut;

use super::{RemotePartition, RemoteSegment, SegmentId};
use crate::format::checkpoint::EpochStart;
use crate::format::compact::Reader;
use crate::format::names::TopicName;
use crate::units::{ByteCount, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId};

/// The file's name in the partition's folder.
pub const CATALOG_NAME: &str = "uringlog-remote";
/// A repair keeps the catalog that it replaces under this name, followed by a number.
pub const OLD_CATALOG_PREFIX: &str = "uringlog-remote.old-";
/// The most segments that one partition has in the bucket. Each change rewrites the catalog.
pub const SEGMENTS_MAX: usize = 100_000;
/// A longer file is no catalog.
pub const CATALOG_BYTES_MAX: u64 = 32 << 20;

const VERSION: i32 = 1;

/// The segments that hold a partition's offsets from `log_start` to `end`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Catalog {
    /// The partition.
    pub partition: RemotePartition,
    /// The log starts here or later.
    pub log_start: Offset,
    /// The first offset that the bucket does not have.
    pub end: Offset,
    /// The leader epochs before `end`.
    pub epochs: Vec<EpochStart>,
    /// The segments, with rising base offsets. Replicas roll at different offsets, so segments may
    /// overlap; the later one then counts. A gap stands for records that are lost.
    pub segments: Vec<RemoteSegment>,
}

/// A segment, as far as it belongs to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    /// The segment.
    pub segment: RemoteSegment,
    /// Its offsets from here on are in the next segment, or were truncated.
    pub end: Offset,
}

/// Why a catalog cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CatalogError {
    /// Its checksum or its structure is wrong.
    #[error("{CATALOG_NAME} is damaged; {REPAIR}")]
    Damaged,
    /// It has a later version.
    #[error("{CATALOG_NAME} has version {0}; use the newer uringlog that wrote it")]
    Newer(i32),
    /// It has another topic id or partition than its folder.
    #[error("{CATALOG_NAME} belongs to another partition; put the right file back, or {REPAIR}")]
    Foreign,
    /// It ends before the first local segment begins.
    #[error("offsets {0} to before {1} are neither in {CATALOG_NAME} nor on the disk; {REPAIR}")]
    Gap(Offset, Offset),
}

const REPAIR: &str = "stop the server and run `uringlog remote repair` on its directory";

impl Catalog {
    /// A catalog that is about to get its first segment.
    pub fn new(partition: RemotePartition, log_start: Offset) -> Catalog {
        Catalog { partition, log_start, end: log_start, epochs: Vec::new(), segments: Vec::new() }
    }

    /// The spans that end after `offset`, oldest first.
    pub fn spans_from(&self, offset: Offset) -> impl Iterator<Item = Span> + '_ {
        let first = self.segments.partition_point(|it| it.base <= offset).saturating_sub(1);
        let span = |number: usize| {
            let next = self.segments.get(number + 1).map_or(self.end, |it| it.base);
            Span { segment: self.segments[number], end: self.segments[number].end.min(next) }
        };
        (first..self.segments.len()).map(span).filter(move |it| offset < it.end)
    }

    /// The size of all `.log` objects.
    pub fn size(&self) -> ByteCount {
        ByteCount(self.segments.iter().map(|it| it.size.0).sum())
    }

    /// Adds a segment, which replaces all offsets from its base on.
    pub fn push(&mut self, segment: RemoteSegment) {
        self.segments.truncate(self.segments.partition_point(|it| it.base < segment.base));
        self.segments.push(segment);
        self.end = segment.end;
    }

    /// Drops the offsets from `end` on.
    pub fn truncate(&mut self, end: Offset) {
        self.end = self.end.min(end);
        self.segments.truncate(self.segments.partition_point(|it| it.base < end));
        self.epochs.retain(|it| it.start < end);
        self.advance_log_start(self.log_start);
    }

    /// Drops the segments before `start`.
    pub fn advance_log_start(&mut self, start: Offset) {
        self.log_start = self.log_start.max(start);
        self.segments.drain(..self.count_before(self.log_start));
    }

    /// How many segments lie wholly before `offset`.
    pub fn count_before(&self, offset: Offset) -> usize {
        let kept = self.spans_from(offset).next().map_or(Offset::MAX, |it| it.segment.base);
        self.segments.partition_point(|it| it.base < kept)
    }

    /// The file's content.
    pub fn encode(&self) -> Vec<u8> {
        let count = |length: usize| i32::try_from(length).expect("the lists have limits");
        let mut out = VERSION.to_be_bytes().to_vec();
        let name = self.partition.topic.as_str();
        out.put_i16(name.len().try_into().expect("a topic's name is short"));
        out.put_slice(name.as_bytes());
        out.put_slice(&self.partition.topic_id.0);
        out.put_u32(self.partition.partition.0);
        out.put_u64(self.log_start.0);
        out.put_u64(self.end.0);
        out.put_i32(count(self.epochs.len()));
        for entry in &self.epochs {
            out.put_i32(entry.epoch.0);
            out.put_u64(entry.start.0);
        }
        out.put_i32(count(self.segments.len()));
        for segment in &self.segments {
            out.put_slice(&segment.id.to_bytes());
            segment.encode_fields(&mut out);
        }
        out.put_u32(crc32c::crc32c(&out));
        out
    }

    /// Reads the file.
    ///
    /// # Errors
    /// [`CatalogError::Damaged`] or [`CatalogError::Newer`].
    pub fn decode(bytes: &[u8]) -> Result<Catalog, CatalogError> {
        let is_sound = |it: &(&[u8], &[u8; 4])| crc32c::crc32c(it.0).to_be_bytes() == *it.1;
        let (covered, _) =
            bytes.split_last_chunk().filter(is_sound).ok_or(CatalogError::Damaged)?;
        let mut reader = Reader::new(covered);
        match reader.i32() {
            Ok(VERSION) => read(reader).filter(Catalog::is_valid).ok_or(CatalogError::Damaged),
            Ok(version) if VERSION < version => Err(CatalogError::Newer(version)),
            Ok(_) | Err(_) => Err(CatalogError::Damaged),
        }
    }

    fn is_valid(&self) -> bool {
        self.segments.is_sorted_by(|a, b| a.base < b.base)
            && self.segments.iter().all(|it| it.is_valid() && it.base < self.end)
    }
}

fn read(mut reader: Reader<'_>) -> Option<Catalog> {
    let offset = |reader: &mut Reader<'_>| Offset::from_wire(reader.i64().ok()?);
    let partition = RemotePartition {
        topic: TopicName::new(reader.plain_string().ok()?).ok()?,
        topic_id: TopicId(reader.array().ok()?),
        partition: PartitionId(reader.i32().ok()?.try_into().ok()?),
    };
    let mut catalog = Catalog::new(partition, offset(&mut reader)?);
    catalog.end = offset(&mut reader)?;
    for _ in 0..reader.i32().ok()? {
        let epoch = LeaderEpoch(reader.i32().ok()?);
        catalog.epochs.push(EpochStart { epoch, start: offset(&mut reader)? });
    }
    for _ in 0..reader.i32().ok()? {
        let mut segment = RemoteSegment {
            id: SegmentId::from_bytes(reader.array().ok()?),
            base: offset(&mut reader)?,
            end: offset(&mut reader)?,
            size: ByteCount(reader.i64().ok()?.cast_unsigned()),
            max_timestamp: Timestamp(reader.i64().ok()?),
            index_bytes: [0; 5],
        };
        for size in &mut segment.index_bytes {
            *size = reader.i32().ok()?.cast_unsigned();
        }
        catalog.segments.push(segment);
    }
    reader.end().ok().map(|()| catalog)
}
