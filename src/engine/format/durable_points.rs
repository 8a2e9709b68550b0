//! `durable-points`: how far each partition's `.log` is on the device, and what a start needs to go
//! on from there. Ours, beside Kafka's checkpoints; nothing is lost with it but time.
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
//! Big-endian. Frames are appended; the file counts up to the first one that is not whole.

use std::sync::Arc;

use bytes::{Buf, BufMut};

use crate::format::journal::PartitionName;
use crate::units::{
    ByteCount, LeaderEpoch, Offset, PartitionId, Position, Timestamp, TopicId, byte_count, usize_of,
};

/// Its name at the root of the data directory.
pub const FILE_NAME: &str = "durable-points";
/// Magic and version.
pub const HEAD: &[u8] = b"ULPOINTS\0\0\0\x01";

const VOID: u8 = 0;
const POINT: u8 = 1;
const INDEXED: u8 = 2;
const FRAME_HEAD_BYTES: usize = 4 + 4;
const NAME_BYTES: usize = 1 + 16 + 4;
const POINT_BYTES: usize = 3 * 8 + (8 + 4 + 4) + 3 * 8 + 3 * (8 + 4) + 4;

/// A place between two batches before which all records of a log are on the device.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryCheckpoint {
    /// Base of the segment that it lies in.
    pub segment: Offset,
    /// First offset behind it.
    pub next: Offset,
    /// Where in the `.log`.
    pub at: Position,
    /// The batch that ends here.
    pub last_batch: BatchMark,
    /// Max timestamp of the segment's first batch.
    pub first_timestamp: Timestamp,
    /// The segment's largest timestamp so far, and the last offset of its batch.
    pub largest: (Timestamp, Offset),
    /// What `.index`, `.timeindex` and `.txnindex` have of the batches before it.
    pub indexes: [Prefix; 3],
    /// Whether those are on the device, too; else a power cut may void the point.
    pub is_indexed: bool,
    /// Checksum of bases and file lengths of the segments before, all of them flushed.
    pub sealed: u32,
    /// The state of producers here.
    pub producers: Vec<u8>,
}

/// What a batch is known again by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchMark {
    /// Where it begins.
    pub at: Position,
    /// Its checksum.
    pub crc: u32,
    /// Its leader epoch, which the checksum doesn't cover.
    pub epoch: LeaderEpoch,
}

/// The first bytes of a file.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Prefix {
    /// How many.
    pub length: ByteCount,
    /// Their CRC-32C.
    pub crc: u32,
}

/// A partition's newest point; `None` voids those that it had.
pub type Frame = (PartitionName, Option<Arc<RecoveryCheckpoint>>);

impl Prefix {
    /// With these bytes behind it.
    #[must_use]
    pub fn and(self, more: &[u8]) -> Prefix {
        let length = self.length + byte_count(more.len());
        Prefix { length, crc: crc32c::crc32c_append(self.crc, more) }
    }
}

/// Appends a frame.
pub fn put(out: &mut Vec<u8>, name: PartitionName, point: Option<&RecoveryCheckpoint>) {
    let start = out.len();
    out.put_bytes(0, FRAME_HEAD_BYTES);
    out.put_u8(point.map_or(VOID, |it| if it.is_indexed { INDEXED } else { POINT }));
    out.put_slice(&name.topic.0);
    out.put_u32(name.partition.0);
    if let Some(point) = point {
        put_point(out, point);
    }
    let (mut head, body) = out[start..].split_at_mut(FRAME_HEAD_BYTES);
    head.put_u32(u32::try_from(body.len()).expect("producers are limited far below"));
    head.put_u32(crc32c::crc32c(body));
}

/// The whole frames that a file begins with; `None` when it is of another version, or no such file.
pub fn frames(file: &[u8]) -> Option<impl Iterator<Item = Frame>> {
    let mut rest = file.strip_prefix(HEAD)?;
    Some(std::iter::from_fn(move || take_frame(&mut rest)).fuse())
}

fn put_point(out: &mut Vec<u8>, point: &RecoveryCheckpoint) {
    for number in [point.segment.0, point.next.0, point.at.0, point.last_batch.at.0] {
        out.put_u64(number);
    }
    out.put_u32(point.last_batch.crc);
    out.put_i32(point.last_batch.epoch.0);
    out.put_i64(point.first_timestamp.0);
    out.put_i64(point.largest.0.0);
    out.put_u64(point.largest.1.0);
    for prefix in point.indexes {
        out.put_u64(prefix.length.0);
        out.put_u32(prefix.crc);
    }
    out.put_u32(point.sealed);
    out.put_slice(&point.producers);
}

fn take_frame(rest: &mut &[u8]) -> Option<Frame> {
    let mut head = rest.split_off(..FRAME_HEAD_BYTES)?;
    let mut body = rest.split_off(..usize_of(head.get_u32().into()))?;
    if crc32c::crc32c(body) != head.get_u32() || body.len() < NAME_BYTES {
        return None;
    }
    let kind = body.get_u8();
    let topic = TopicId(body.get_u128().to_be_bytes());
    let name = PartitionName { topic, partition: PartitionId(body.get_u32()) };
    match kind {
        VOID => Some((name, None)),
        POINT | INDEXED => Some((name, Some(Arc::new(take_point(body, kind == INDEXED)?)))),
        _ => None,
    }
}

fn take_point(body: &[u8], is_indexed: bool) -> Option<RecoveryCheckpoint> {
    let (mut it, producers) = body.split_at_checked(POINT_BYTES)?;
    let point = RecoveryCheckpoint {
        segment: Offset(it.get_u64()),
        next: Offset(it.get_u64()),
        at: Position(it.get_u64()),
        last_batch: BatchMark {
            at: Position(it.get_u64()),
            crc: it.get_u32(),
            epoch: LeaderEpoch(it.get_i32()),
        },
        first_timestamp: Timestamp(it.get_i64()),
        largest: (Timestamp(it.get_i64()), Offset(it.get_u64())),
        indexes: [(); 3].map(|()| Prefix { length: ByteCount(it.get_u64()), crc: it.get_u32() }),
        is_indexed,
        sealed: it.get_u32(),
        producers: producers.to_vec(),
    };
    let is_inside = (point.segment..point.next).contains(&point.largest.1);
    (is_inside && point.last_batch.at < point.at).then_some(point)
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
            indexes: [&b"a"[..], b"bc", b""].map(|it| Prefix::default().and(it)),
            is_indexed: true,
            sealed: 13,
            producers: vec![1, 2, 3],
        };
        let other =
            RecoveryCheckpoint { is_indexed: false, producers: Vec::new(), ..point.clone() };
        let all = [Some(point), None, Some(other)].map(|it| (name, it.map(Arc::new)));
        let mut file = HEAD.to_vec();
        all.iter().for_each(|(name, point)| put(&mut file, *name, point.as_deref()));
        let read = |bytes: &[u8]| Vec::from_iter(frames(bytes).into_iter().flatten());
        assert_eq!(read(&file), all);
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert!(all[..2].starts_with(&read(&flipped)), "flipped at {at}");
            assert!(all[..2].starts_with(&read(&file[..at])), "cut at {at}");
        }
    }
}
