//! The formats of tiered storage. A segment has three objects in the bucket. They are named as in
//! Aiven's tiered storage plugin for Kafka:
//!
//! ```text
//! TOPIC-TOPICID/PARTITION/BASEOFFSET-SEGMENTID.log | .indexes | .rsm-manifest
//! ```
//!
//! The `.log` is the segment's file. The `.indexes` has each [`IndexPart`], then a [`BlockTable`].

mod blocks;
mod catalog;
mod manifest;

#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

pub use blocks::{BLOCK_BYTES_MAX, Block, BlockTable};
pub use catalog::{
    CATALOG_BYTES_MAX, CATALOG_NAME, Catalog, CatalogError, OLD_CATALOG_PREFIX, SEGMENTS_MAX, Span,
};
pub use manifest::{MANIFEST_BYTES_MAX, Manifest};

use super::id;
use super::names::TopicName;
use crate::units::{ByteCount, Offset, PartitionId, Timestamp, TopicId};

/// A partition, as the keys of its objects name it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RemotePartition {
    /// The topic's name.
    pub topic: TopicName,
    /// The topic's id, which keeps it apart from a later topic of that name.
    pub topic_id: TopicId,
    /// The partition's number.
    pub partition: PartitionId,
}

/// A segment's id consists of its checksums. A repeated upload therefore writes the same keys,
/// while a segment with different records at the same offsets gets different keys. Each replica can
/// also check each object against the id.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentId {
    /// The start of the MD5 of the `.log`.
    pub log: [u8; 8],
    /// The start of the MD5 of the `.indexes`.
    pub indexes: [u8; 4],
    /// [`Manifest::checksum`].
    pub manifest: [u8; 4],
}

/// A segment in the bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RemoteSegment {
    /// The segment's id.
    pub id: SegmentId,
    /// The segment's base offset.
    pub base: Offset,
    /// The base offset of the segment that followed it on the uploading broker.
    pub end: Offset,
    /// The size of its `.log`.
    pub size: ByteCount,
    /// The largest timestamp, or the file's time if no record has a timestamp.
    pub max_timestamp: Timestamp,
    /// The sizes of [`IndexPart::ALL`].
    pub index_bytes: [u32; 5],
}

/// One of a segment's objects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ObjectKind {
    /// The batches.
    Log,
    /// The indexes and the state at the segment's end.
    Indexes,
    /// The segment's [`Manifest`], which is written last and deleted first.
    Manifest,
}

/// A file inside of an `.indexes` object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum IndexPart {
    /// The `.index`.
    Offsets,
    /// The `.timeindex`.
    Times,
    /// The `.snapshot` at the segment's end.
    Snapshot,
    /// The `leader-epoch-checkpoint` up to the segment's end.
    Epochs,
    /// The `.txnindex`, which may be empty.
    Transactions,
}

/// The part of an object's key after its partition's prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ObjectName {
    /// The segment's base offset.
    pub base: Offset,
    /// The segment's id.
    pub id: SegmentId,
    /// The kind of the object.
    pub kind: ObjectKind,
}

impl RemotePartition {
    /// The start of the keys of all its objects, with a slash at the end.
    pub fn prefix(&self) -> String {
        format!("{}-{}/{}/", self.topic, self.topic_id, self.partition)
    }

    /// The start of the keys of one segment's objects.
    pub fn stem(&self, segment: &RemoteSegment) -> String {
        format!("{}{:020}-{}.", self.prefix(), segment.base.0, segment.id)
    }

    /// The key of one object.
    pub fn key(&self, segment: &RemoteSegment, kind: ObjectKind) -> String {
        self.stem(segment) + kind.extension()
    }
}

impl fmt::Display for RemotePartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl SegmentId {
    fn from_bytes(bytes: [u8; 16]) -> SegmentId {
        let [log @ .., a, b, c, d, e, f, g, h] = bytes;
        SegmentId { log, indexes: [a, b, c, d], manifest: [e, f, g, h] }
    }

    /// The id as it is stored.
    pub fn to_bytes(self) -> [u8; 16] {
        let bytes = [&self.log[..], &self.indexes, &self.manifest].concat();
        bytes.try_into().expect("the parts have 16 bytes")
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&id::encode(self.to_bytes()))
    }
}

impl RemoteSegment {
    /// The byte range of a part in the `.indexes` object.
    pub fn range_of(&self, part: IndexPart) -> Range<u64> {
        let index = IndexPart::ALL.into_iter().take_while(|earlier| *earlier != part).count();
        let start: u64 = self.index_bytes[..index].iter().copied().map(u64::from).sum();
        start..start + u64::from(self.index_bytes[index])
    }

    /// The size of the `.indexes` object.
    pub fn indexes_size(&self) -> u64 {
        self.table_range().end
    }

    /// The byte range of the `.txnindex` and the block table, which end the `.indexes` object.
    /// [`BlockTable::decode`] takes these bytes.
    pub fn table_range(&self) -> Range<u64> {
        let transactions = self.range_of(IndexPart::Transactions);
        transactions.start..transactions.end + blocks::table_bytes(self.size)
    }

    /// Appends all fields but the id.
    fn encode_fields(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.base.0.to_be_bytes());
        out.extend_from_slice(&self.end.0.to_be_bytes());
        out.extend_from_slice(&self.size.0.to_be_bytes());
        out.extend_from_slice(&self.max_timestamp.0.to_be_bytes());
        for size in self.index_bytes {
            out.extend_from_slice(&size.to_be_bytes());
        }
    }

    fn is_valid(&self) -> bool {
        self.base < self.end && self.end <= Offset::MAX && i32::try_from(self.size.0).is_ok()
    }
}

impl ObjectKind {
    /// All kinds, in the order of their upload.
    pub const ALL: [ObjectKind; 3] = [ObjectKind::Log, ObjectKind::Indexes, ObjectKind::Manifest];

    /// The end of the key, without the dot.
    pub fn extension(self) -> &'static str {
        match self {
            ObjectKind::Log => "log",
            ObjectKind::Indexes => "indexes",
            ObjectKind::Manifest => "rsm-manifest",
        }
    }
}

impl IndexPart {
    /// All parts, in their order in the object.
    pub const ALL: [IndexPart; 5] = [
        IndexPart::Offsets,
        IndexPart::Times,
        IndexPart::Snapshot,
        IndexPart::Epochs,
        IndexPart::Transactions,
    ];
}

impl ObjectName {
    /// Parses the name of a segment's object. Returns `None` for any other name.
    pub fn parse(name: &str) -> Option<ObjectName> {
        let (base, rest) = name.split_once('-')?;
        let (segment_id, extension) = rest.split_once('.')?;
        let object = ObjectName {
            base: Offset::from_wire(base.parse().ok()?)?,
            id: SegmentId::from_bytes(id::decode(segment_id).ok()?),
            kind: ObjectKind::ALL.into_iter().find(|kind| kind.extension() == extension)?,
        };
        let is_canonical_name = object.to_string() == name;
        is_canonical_name.then_some(object)
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}.{}", self.base.0, self.id, self.kind.extension())
    }
}
