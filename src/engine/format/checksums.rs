//! Two files with which uringlog detects damage in Kafka's checkpoint files, which have no
//! checksum. Kafka ignores both.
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
/// The maximum size of either file.
pub const BYTES_MAX: u64 = 4096;

const VERSION: &str = "1";
/// The last line has eight hexadecimal digits and a newline.
const CRC_LINE_BYTES: usize = 9;

/// A copy of a partition's offsets in the log start checkpoint and the cleaner's checkpoint, with a
/// summary of its segments at that time. An offset of 0 means that the checkpoint has no line for
/// the partition.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct OffsetCopy {
    /// The topic that the offsets belong to.
    pub topic: TopicId,
    /// First offset still readable.
    pub log_start: Offset,
    /// When the copy was made, the folder had no segment with a lower base offset than this.
    pub first_segment: Offset,
    /// The first offset that the cleaner has not compacted.
    pub first_dirty: Offset,
    /// The total size of the segments that lie wholly between the log start and the first dirty
    /// offset. Retention and compaction can only lower this number.
    pub clean_bytes: ByteCount,
}

/// The length and the CRC that identify a file's content.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Checksum {
    /// The file's length.
    pub length: ByteCount,
    /// The CRC-32C of the file.
    pub crc: u32,
}

/// The checksums of one checkpoint file. They are saved before the file is replaced, so after a
/// crash the file matches either `new` or `old`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Versions {
    /// Whether each partition that the file lists has an [`OffsetCopy`].
    pub is_confirmed: bool,
    /// The checksum of the content that was about to be written.
    pub new: Checksum,
    /// The checksum of the previous content.
    pub old: Checksum,
}

/// The checksums of each checkpoint file, by the file's name.
pub type Checksums = BTreeMap<String, Versions>;

impl OffsetCopy {
    /// The value for a folder that has no such file.
    pub fn none(topic: TopicId) -> OffsetCopy {
        OffsetCopy {
            topic,
            log_start: Offset(0),
            first_segment: Offset(0),
            first_dirty: Offset(0),
            clean_bytes: ByteCount(0),
        }
    }

    /// Builds the copy of a partition's offsets. `segments` yields the base offset and the size of
    /// each segment, in order.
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

    /// Whether neither checkpoint lists the partition, so that its folder needs no copy.
    pub fn is_none(&self) -> bool {
        self.log_start == Offset(0) && self.first_dirty == Offset(0)
    }

    /// Computes [`OffsetCopy::clean_bytes`] from the base offsets and sizes of segments, which must
    /// be in order.
    pub fn clean_bytes_of(&self, segments: impl Iterator<Item = (Offset, ByteCount)>) -> ByteCount {
        let mut total_bytes = 0;
        let mut last_segment_bytes = 0;
        for (base, size) in segments {
            if base > self.first_dirty {
                break;
            }
            if base >= self.log_start {
                total_bytes += size.0;
                last_segment_bytes = size.0;
            }
        }
        // The last of these segments does not count: it extends beyond the first dirty offset, and
        // it grows when dirty segments are merged into it.
        ByteCount(total_bytes - last_segment_bytes)
    }

    /// Returns the file's content.
    pub fn print(&self) -> String {
        let OffsetCopy { topic, log_start, first_segment, first_dirty, clean_bytes } = self;
        with_crc(&format!("{topic}\n{log_start} {first_segment}\n{first_dirty} {clean_bytes}\n"))
    }

    /// Parses the file. Returns `None` if it is damaged or has another version.
    pub fn parse(bytes: &[u8]) -> Option<OffsetCopy> {
        let mut words = without_crc(bytes)?.split_whitespace();
        let topic = TopicId(id::decode(words.next()?).ok()?);
        let mut next_offset = || Offset::from_wire(words.next()?.parse().ok()?);
        let log_start = next_offset()?;
        let first_segment = next_offset()?;
        let first_dirty = next_offset()?;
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

/// Returns the content of `checkpoint-checksums`.
pub fn print(checksums: &Checksums) -> String {
    let lines = checksums.iter().map(|(name, Versions { is_confirmed, new, old })| {
        format!("{name} {is_confirmed} {} {} {} {}\n", new.length, new.crc, old.length, old.crc)
    });
    let lines: Vec<String> = lines.collect();
    with_crc(&lines.concat())
}

/// Parses `checkpoint-checksums`. Returns `None` if it is damaged or has another version.
pub fn parse(bytes: &[u8]) -> Option<Checksums> {
    let mut checksums = Checksums::new();
    for line in without_crc(bytes)?.lines() {
        let mut words = line.split(' ');
        let name = words.next()?.to_owned();
        let is_confirmed = words.next()?.parse().ok()?;
        let new = take_checksum(&mut words)?;
        let old = take_checksum(&mut words)?;
        checksums.insert(name, Versions { is_confirmed, new, old });
    }
    Some(checksums)
}

fn take_checksum<'a>(words: &mut impl Iterator<Item = &'a str>) -> Option<Checksum> {
    let length = ByteCount(words.next()?.parse().ok()?);
    let crc = words.next()?.parse().ok()?;
    Some(Checksum { length, crc })
}

/// Puts a line with the version before `lines`, and a line with the CRC after them.
pub(super) fn with_crc(lines: &str) -> String {
    with_version_and_crc(VERSION, lines)
}

/// Like [`with_crc`], for a file of another version.
pub(super) fn with_version_and_crc(version: &str, lines: &str) -> String {
    let text = format!("{version}\n{lines}");
    format!("{text}{:08x}\n", crc32c::crc32c(text.as_bytes()))
}

/// Undoes [`with_crc`]. Returns `None` if the version or the CRC is wrong.
pub(super) fn without_crc(bytes: &[u8]) -> Option<&str> {
    let crc_line_at = bytes.len().checked_sub(CRC_LINE_BYTES)?;
    let text = str::from_utf8(&bytes[..crc_line_at]).ok()?;
    let (_version, lines) = text.split_once('\n')?;
    let is_intact = with_crc(lines).as_bytes() == bytes;
    is_intact.then_some(lines)
}
