//! `durable-points`: a *point* for each partition, up to which its `.log` is on the device, with
//! the state that recovery needs to resume there. The file is uringlog's own, beside Kafka's
//! checkpoints. Without it, recovery takes longer but loses nothing.
//!
//! ```text
//! file    magic "ULPOINTS", version u32 = 1 | frame frame ...
//! frame   length u32 of the body, CRC-32C u32 of the body | body
//! body    kind u8, topic id 16, partition u32 | point, unless kind is 0
//! kind    0 the partition's earlier points are void, 1 point, 2 point whose indexes are synced
//! point   segment u64, next offset u64, position u64
//!         last batch: position u64, CRC u32, leader epoch i32
//!         first timestamp i64, largest timestamp i64 and its offset u64
//!         .index, .timeindex, .txnindex: length u64 and CRC-32C u32 each
//!         CRC-32C u32 of the sealed segments' bases and lengths
//!         producers, to the end of the body (`log::producers::saved`)
//! ```
//!
//! Numbers are big-endian. Frames are only appended. Readers stop at the first frame that is
//! incomplete or damaged.

use std::sync::Arc;

use bytes::{Buf, BufMut};

use crate::format::journal::PartitionName;
use crate::units::{
    ByteCount, LeaderEpoch, Offset, PartitionId, Position, Timestamp, TopicId, byte_count, usize_of,
};

/// The file's name at the root of the data directory.
pub const FILE_NAME: &str = "durable-points";
/// The start of the file: the magic and the version.
pub const HEAD: &[u8] = b"ULPOINTS\0\0\0\x01";

// The kinds of frames.
const VOID: u8 = 0;
const POINT: u8 = 1;
const INDEXED: u8 = 2;
const FRAME_HEAD_BYTES: usize = 4 + 4;
/// The size of the kind, the topic id and the partition, with which every body begins.
const NAME_BYTES: usize = 1 + 16 + 4;
/// The size of a point without its producers. Each term is one line of the layout above.
const POINT_BYTES: usize = 3 * 8 + (8 + 4 + 4) + 3 * 8 + 3 * (8 + 4) + 4;

/// A point: a boundary between two batches, before which all records of a log are on the device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryCheckpoint {
    /// The base offset of the segment that contains the point.
    pub segment: Offset,
    /// The first offset after the point.
    pub next: Offset,
    /// The point's position in the `.log`.
    pub at: Position,
    /// The batch that ends at the point.
    pub last_batch: BatchMark,
    /// Max timestamp of the segment's first batch.
    pub first_timestamp: Timestamp,
    /// The segment's largest timestamp before the point, and the last offset of the batch that has
    /// that timestamp.
    pub largest: (Timestamp, Offset),
    /// The parts of the `.index`, `.timeindex` and `.txnindex` that describe the batches before the
    /// point.
    pub indexes: [Prefix; 3],
    /// Whether the parts that `indexes` describes are on the device too. If they are not, a power
    /// cut may invalidate the point.
    pub is_indexed: bool,
    /// The checksum of the base offsets and file lengths of the earlier segments, which are all
    /// synced.
    pub sealed: u32,
    /// The encoded state of the producers at the point.
    pub producers: Vec<u8>,
}

/// The fields by which recovery recognizes a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchMark {
    /// The batch's position in the `.log`.
    pub at: Position,
    /// The batch's CRC.
    pub crc: u32,
    /// The batch's leader epoch, which the CRC does not cover.
    pub epoch: LeaderEpoch,
}

/// The length and the checksum of the first bytes of a file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Prefix {
    /// The number of bytes.
    pub length: ByteCount,
    /// The CRC-32C of the bytes.
    pub crc: u32,
}

/// A partition and its newest point. `None` invalidates the partition's earlier points.
pub type Frame = (PartitionName, Option<Arc<RecoveryCheckpoint>>);

impl Prefix {
    /// Returns the prefix extended by the bytes that follow it in the file.
    #[must_use]
    pub fn and(self, more: &[u8]) -> Prefix {
        let length = self.length + byte_count(more.len());
        Prefix { length, crc: crc32c::crc32c_append(self.crc, more) }
    }
}

/// Appends a frame.
pub fn put(out: &mut Vec<u8>, name: PartitionName, point: Option<&RecoveryCheckpoint>) {
    let kind = match point {
        None => VOID,
        Some(point) if point.is_indexed => INDEXED,
        Some(_) => POINT,
    };

    // The head is filled in last, because it describes the body.
    let frame_start = out.len();
    out.put_bytes(0, FRAME_HEAD_BYTES);
    out.put_u8(kind);
    out.put_slice(&name.topic.0);
    out.put_u32(name.partition.0);
    if let Some(point) = point {
        put_point(out, point);
    }

    let (mut head, body) = out[frame_start..].split_at_mut(FRAME_HEAD_BYTES);
    head.put_u32(u32::try_from(body.len()).expect("producers are limited far below"));
    head.put_u32(crc32c::crc32c(body));
}

/// Iterates over the intact frames at the start of a file. Returns `None` if the file has another
/// magic or version.
pub fn frames(file: &[u8]) -> Option<impl Iterator<Item = Frame>> {
    let mut rest = file.strip_prefix(HEAD)?;
    Some(std::iter::from_fn(move || take_frame(&mut rest)).fuse())
}

fn put_point(out: &mut Vec<u8>, point: &RecoveryCheckpoint) {
    let (largest_timestamp, offset_of_largest) = point.largest;
    out.put_u64(point.segment.0);
    out.put_u64(point.next.0);
    out.put_u64(point.at.0);
    out.put_u64(point.last_batch.at.0);
    out.put_u32(point.last_batch.crc);
    out.put_i32(point.last_batch.epoch.0);
    out.put_i64(point.first_timestamp.0);
    out.put_i64(largest_timestamp.0);
    out.put_u64(offset_of_largest.0);
    for prefix in point.indexes {
        out.put_u64(prefix.length.0);
        out.put_u32(prefix.crc);
    }
    out.put_u32(point.sealed);
    out.put_slice(&point.producers);
}

/// Takes a frame off the front. Returns `None` if it is incomplete or damaged.
fn take_frame(rest: &mut &[u8]) -> Option<Frame> {
    let mut head = rest.split_off(..FRAME_HEAD_BYTES)?;
    let body_bytes = usize_of(head.get_u32().into());
    let stored_crc = head.get_u32();
    let mut body = rest.split_off(..body_bytes)?;
    if crc32c::crc32c(body) != stored_crc || body.len() < NAME_BYTES {
        return None;
    }

    let kind = body.get_u8();
    let topic = TopicId(body.get_u128().to_be_bytes());
    let partition = PartitionId(body.get_u32());
    let name = PartitionName { topic, partition };
    match kind {
        VOID => Some((name, None)),
        POINT | INDEXED => {
            let is_indexed = kind == INDEXED;
            let point = decode_point(body, is_indexed)?;
            Some((name, Some(Arc::new(point))))
        }
        _ => None,
    }
}

/// Decodes a point. Returns `None` if it is too short, or if its fields contradict each other.
fn decode_point(bytes: &[u8], is_indexed: bool) -> Option<RecoveryCheckpoint> {
    let (mut fields, producers) = bytes.split_at_checked(POINT_BYTES)?;
    let segment = Offset(fields.get_u64());
    let next = Offset(fields.get_u64());
    let at = Position(fields.get_u64());
    let last_batch = BatchMark {
        at: Position(fields.get_u64()),
        crc: fields.get_u32(),
        epoch: LeaderEpoch(fields.get_i32()),
    };
    let first_timestamp = Timestamp(fields.get_i64());
    let largest_timestamp = Timestamp(fields.get_i64());
    let offset_of_largest = Offset(fields.get_u64());
    let mut indexes = [Prefix::default(); 3];
    for prefix in &mut indexes {
        prefix.length = ByteCount(fields.get_u64());
        prefix.crc = fields.get_u32();
    }
    let sealed = fields.get_u32();

    let is_consistent = (segment..next).contains(&offset_of_largest) && last_batch.at < at;
    if !is_consistent {
        return None;
    }
    Some(RecoveryCheckpoint {
        segment,
        next,
        at,
        last_batch,
        first_timestamp,
        largest: (largest_timestamp, offset_of_largest),
        indexes,
        is_indexed,
        sealed,
        producers: producers.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_or_flipped_file_gives_its_first_frames_and_nothing_else() {
        let name = PartitionName { topic: TopicId([3; 16]), partition: PartitionId(4) };
        let point = RecoveryCheckpoint {
            segment: Offset(5),
            next: Offset(9),
            at: Position(300),
            last_batch: BatchMark { at: Position(200), crc: 11, epoch: LeaderEpoch(2) },
            first_timestamp: Timestamp::NONE,
            largest: (Timestamp(77), Offset(6)),
            indexes: [&b"a"[..], b"bc", b""].map(|bytes| Prefix::default().and(bytes)),
            is_indexed: true,
            sealed: 13,
            producers: vec![1, 2, 3],
        };
        let other =
            RecoveryCheckpoint { is_indexed: false, producers: Vec::new(), ..point.clone() };
        let all = [Some(point), None, Some(other)].map(|point| (name, point.map(Arc::new)));
        let mut file = HEAD.to_vec();
        for (name, point) in &all {
            put(&mut file, *name, point.as_deref());
        }
        let read = |bytes: &[u8]| frames(bytes).into_iter().flatten().collect::<Vec<_>>();
        assert_eq!(read(&file), all);
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert!(all[..2].starts_with(&read(&flipped)), "flipped at {at}");
            assert!(all[..2].starts_with(&read(&file[..at])), "cut at {at}");
        }
    }
}
