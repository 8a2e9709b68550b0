//! Our two files that vouch for Kafka's checkpoints, which have no checksum. Kafka ignores both.
//!
//! ```text
//! uringlog-offsets, in a partition's folder     checkpoint-checksums, at the root
//! 1                          version            1
//! kD7F0aVNRkO1yHkMyR0M0A     topic id           NAME true 17 305419896 17 2596069104
//! 35 30       log start, first segment          ... a line for each file: whether the folders
//! 90 4711     first dirty offset, clean bytes   confirm it; length and CRC-32C, new and old
//! 1c291ca3    CRC-32C of the lines above        9ae0daaf
//! ```

use std::collections::BTreeMap;

use crate::format::id;
use crate::units::{ByteCount, Offset, TopicId, byte_count};

/// Name of a partition's [`OffsetCopy`].
pub const COPY_NAME: &str = "uringlog-offsets";
/// Name of the [`Checksums`].
pub const CHECKSUMS_NAME: &str = "checkpoint-checksums";
/// A longer file is neither.
pub const BYTES_MAX: u64 = 4096;

const VERSION: &str = "1";
/// Eight digits and a newline.
const CRC_LINE_BYTES: usize = 9;

/// A partition's lines in the checkpoints of log starts and of the cleaner, with what its segments
/// were like. An offset of 0 stands for no line.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct OffsetCopy {
    /// The topic that the offsets belong to.
    pub topic: TopicId,
    /// First offset still readable.
    pub log_start: Offset,
    /// The folder had no segment before this one.
    pub first_segment: Offset,
    /// First offset that the cleaner has not gone over.
    pub first_dirty: Offset,
    /// Bytes of the segments that lie wholly between the log start and the first dirty offset.
    /// Retention and compaction only ever lower it.
    pub clean_bytes: ByteCount,
}

/// What a file's content is known by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checksum {
    /// Its length.
    pub length: ByteCount,
    /// Its CRC-32C.
    pub crc: u32,
}

/// What is known of one file. It is noted before the file is replaced, so a crash leaves either.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    /// Whether each partition with a line has its [`OffsetCopy`].
    pub is_confirmed: bool,
    /// What was about to be written.
    pub new: Checksum,
    /// What was there.
    pub old: Checksum,
}

/// By the file's name.
pub type Checksums = BTreeMap<String, Versions>;

impl OffsetCopy {
    /// What a folder without the file says.
    pub fn none(topic: TopicId) -> OffsetCopy {
        let zero = Offset(0);
        let clean_bytes = ByteCount(0);
        OffsetCopy { topic, log_start: zero, first_segment: zero, first_dirty: zero, clean_bytes }
    }

    /// The copy of these offsets, in a folder whose segments have these bases and lengths.
    pub fn new(
        topic: TopicId,
        log_start: Option<Offset>,
        first_dirty: Option<Offset>,
        first_segment: Offset,
        segments: impl Iterator<Item = (Offset, ByteCount)>,
    ) -> OffsetCopy {
        let log_start = log_start.unwrap_or_default();
        let first_dirty = first_dirty.unwrap_or_default();
        let copy = OffsetCopy { log_start, first_dirty, ..OffsetCopy::none(topic) };
        if copy.is_none() {
            return copy;
        }
        OffsetCopy { first_segment, clean_bytes: copy.clean_bytes_of(segments), ..copy }
    }

    /// Whether it needs no file.
    pub fn is_none(&self) -> bool {
        (self.log_start, self.first_dirty) == (Offset(0), Offset(0))
    }

    /// [`OffsetCopy::clean_bytes`] of these segments, which are in order.
    pub fn clean_bytes_of(&self, segments: impl Iterator<Item = (Offset, ByteCount)>) -> ByteCount {
        let begun = segments.take_while(|(base, _)| *base <= self.first_dirty);
        let sizes = begun.filter(|(base, _)| self.log_start <= *base).map(|(_, size)| size.0);
        // The last one reaches beyond it, and grows when dirty segments are merged into it.
        let (all, last) = sizes.fold((0, 0), |(all, _), size| (all + size, size));
        ByteCount(all - last)
    }

    /// Writes the file.
    pub fn print(&self) -> String {
        let OffsetCopy { topic, log_start, first_segment, first_dirty, clean_bytes } = self;
        with_crc(&format!("{topic}\n{log_start} {first_segment}\n{first_dirty} {clean_bytes}\n"))
    }

    /// `None` when it is damaged or of another version.
    pub fn parse(bytes: &[u8]) -> Option<OffsetCopy> {
        let mut words = without_crc(bytes)?.split_whitespace();
        let topic = TopicId(id::decode(words.next()?).ok()?);
        let mut offset = || Offset::from_wire(words.next()?.parse().ok()?);
        let log_start = offset()?;
        let first_segment = offset()?;
        let first_dirty = offset()?;
        let clean_bytes = ByteCount(words.next()?.parse().ok()?);
        Some(OffsetCopy { topic, log_start, first_segment, first_dirty, clean_bytes })
    }
}

impl Checksum {
    /// Computes the checksum of a whole file.
    pub fn of(bytes: &[u8]) -> Checksum {
        Checksum { length: byte_count(bytes.len()), crc: crc32c::crc32c(bytes) }
    }
}

/// Writes `checkpoint-checksums`.
pub fn print(checksums: &Checksums) -> String {
    let lines = checksums.iter().map(|(name, Versions { is_confirmed, new, old })| {
        format!("{name} {is_confirmed} {} {} {} {}\n", new.length, new.crc, old.length, old.crc)
    });
    with_crc(&lines.collect::<Vec<_>>().concat())
}

/// Reads it; `None` when it is damaged or of another version.
pub fn parse(bytes: &[u8]) -> Option<Checksums> {
    let line = |line: &str| {
        let mut words = line.split(' ');
        let name = words.next()?.to_owned();
        let is_confirmed = words.next()?.parse().ok()?;
        let mut checksum = || {
            let length = ByteCount(words.next()?.parse().ok()?);
            Some(Checksum { length, crc: words.next()?.parse().ok()? })
        };
        Some((name, Versions { is_confirmed, new: checksum()?, old: checksum()? }))
    };
    without_crc(bytes)?.lines().map(line).collect()
}

pub(super) fn with_crc(lines: &str) -> String {
    let text = format!("{VERSION}\n{lines}");
    format!("{text}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

pub(super) fn without_crc(bytes: &[u8]) -> Option<&str> {
    let text = str::from_utf8(&bytes[..bytes.len().checked_sub(CRC_LINE_BYTES)?]).ok()?;
    let (_, lines) = text.split_once('\n')?;
    (with_crc(lines).as_bytes() == bytes).then_some(lines)
}
