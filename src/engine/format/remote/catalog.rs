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
/// The maximum number of a partition's segments in the bucket. Each change rewrites the catalog.
pub const SEGMENTS_MAX: usize = 100_000;
/// The maximum size of the file.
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
    /// overlap, and then the later segment wins. A gap stands for records that are lost.
    pub segments: Vec<RemoteSegment>,
}

/// The part of a segment that belongs to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    /// The segment.
    pub segment: RemoteSegment,
    /// The end of that part. The segment's later offsets are in the next segment, or were
    /// truncated.
    pub end: Offset,
}

/// The reason why a catalog cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CatalogError {
    /// The catalog's checksum or structure is wrong.
    #[error("{CATALOG_NAME} is damaged; {REPAIR}")]
    Damaged,
    /// The catalog has a later version.
    #[error("{CATALOG_NAME} has version {0}; use the newer uringlog that wrote it")]
    Newer(i32),
    /// The catalog has another topic id or partition than its folder.
    #[error("{CATALOG_NAME} belongs to another partition; put the right file back, or {REPAIR}")]
    Foreign,
    /// The catalog ends before the first local segment begins.
    #[error("offsets {0} to before {1} are neither in {CATALOG_NAME} nor on the disk; {REPAIR}")]
    Gap(Offset, Offset),
}

const REPAIR: &str = "stop the server and run `uringlog remote repair DIR`";

impl Catalog {
    /// A catalog that is about to get its first segment.
    pub fn new(partition: RemotePartition, log_start: Offset) -> Catalog {
        Catalog { partition, log_start, end: log_start, epochs: Vec::new(), segments: Vec::new() }
    }

    /// The spans that end after `offset`, oldest first.
    pub fn spans_from(&self, offset: Offset) -> impl Iterator<Item = Span> + '_ {
        let first_after = self.segments.partition_point(|segment| segment.base <= offset);
        let first_candidate = first_after.saturating_sub(1);
        let candidates = (first_candidate..self.segments.len()).map(|index| self.span(index));
        candidates.filter(move |span| span.end > offset)
    }

    fn span(&self, index: usize) -> Span {
        let segment = self.segments[index];
        let next_base = self.segments.get(index + 1).map_or(self.end, |next| next.base);
        Span { segment, end: segment.end.min(next_base) }
    }

    /// The number of segments whose base offset is below `offset`.
    fn count_starting_before(&self, offset: Offset) -> usize {
        self.segments.partition_point(|segment| segment.base < offset)
    }

    /// The size of all `.log` objects.
    pub fn size(&self) -> ByteCount {
        ByteCount(self.segments.iter().map(|segment| segment.size.0).sum())
    }

    /// Adds a segment, which replaces all offsets from its base on.
    pub fn push(&mut self, segment: RemoteSegment) {
        self.segments.truncate(self.count_starting_before(segment.base));
        self.segments.push(segment);
        self.end = segment.end;
    }

    /// Drops the offsets from `end` on.
    pub fn truncate(&mut self, end: Offset) {
        self.end = self.end.min(end);
        self.segments.truncate(self.count_starting_before(end));
        self.epochs.retain(|epoch| epoch.start < end);
        // The last span may now end at or before the log start, and must then be dropped.
        self.advance_log_start(self.log_start);
    }

    /// Drops the segments before `start`.
    pub fn advance_log_start(&mut self, start: Offset) {
        self.log_start = self.log_start.max(start);
        self.segments.drain(..self.count_before(self.log_start));
    }

    /// The number of segments that lie wholly before `offset`.
    pub fn count_before(&self, offset: Offset) -> usize {
        let first_kept_base = match self.spans_from(offset).next() {
            Some(span) => span.segment.base,
            None => Offset::MAX,
        };
        self.count_starting_before(first_kept_base)
    }

    /// Returns the file's content.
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
        let (covered, stored_crc) = bytes.split_last_chunk().ok_or(CatalogError::Damaged)?;
        if crc32c::crc32c(covered) != u32::from_be_bytes(*stored_crc) {
            return Err(CatalogError::Damaged);
        }

        let mut reader = Reader::new(covered);
        match reader.i32() {
            Ok(VERSION) => match read_catalog(reader) {
                Some(catalog) if catalog.is_valid() => Ok(catalog),
                _ => Err(CatalogError::Damaged),
            },
            Ok(version) if version > VERSION => Err(CatalogError::Newer(version)),
            Ok(_) | Err(_) => Err(CatalogError::Damaged),
        }
    }

    fn is_valid(&self) -> bool {
        self.segments.is_sorted_by(|segment, next| segment.base < next.base)
            && self.segments.iter().all(|segment| segment.is_valid() && segment.base < self.end)
    }
}

/// Reads the fields between the version and the CRC.
fn read_catalog(mut reader: Reader<'_>) -> Option<Catalog> {
    let partition = RemotePartition {
        topic: TopicName::new(reader.plain_string().ok()?).ok()?,
        topic_id: TopicId(reader.array().ok()?),
        partition: PartitionId(reader.i32().ok()?.try_into().ok()?),
    };
    let log_start = read_offset(&mut reader)?;
    let end = read_offset(&mut reader)?;

    let epoch_count = reader.i32().ok()?;
    let mut epochs = Vec::new();
    for _ in 0..epoch_count {
        let epoch = LeaderEpoch(reader.i32().ok()?);
        let start = read_offset(&mut reader)?;
        epochs.push(EpochStart { epoch, start });
    }

    let segment_count = reader.i32().ok()?;
    let mut segments = Vec::new();
    for _ in 0..segment_count {
        segments.push(read_segment(&mut reader)?);
    }

    reader.end().ok()?;
    Some(Catalog { partition, log_start, end, epochs, segments })
}

fn read_segment(reader: &mut Reader<'_>) -> Option<RemoteSegment> {
    let mut segment = RemoteSegment {
        id: SegmentId::from_bytes(reader.array().ok()?),
        base: read_offset(reader)?,
        end: read_offset(reader)?,
        size: ByteCount(reader.i64().ok()?.cast_unsigned()),
        max_timestamp: Timestamp(reader.i64().ok()?),
        index_bytes: [0; 5],
    };
    for size in &mut segment.index_bytes {
        *size = reader.i32().ok()?.cast_unsigned();
    }
    Some(segment)
}

fn read_offset(reader: &mut Reader<'_>) -> Option<Offset> {
    Offset::from_wire(reader.i64().ok()?)
}
