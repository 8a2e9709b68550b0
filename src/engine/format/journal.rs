//! The file format of a shard's commit journal: two superblocks, then records.
//!
//! ```text
//! block 0, 1   superblock, two copies written in turn: generation g is in block g mod 2
//! block 2 ..   records in a circle; each starts at a block boundary and is padded with zeros
//!
//! superblock   0  magic "uringJNL"        8  version u32         12  CRC-32C u32 of [16, 512)
//!             16  generation u64         24  nonce u64           32  directory id, 16 bytes
//!             48  length of the file u64 56  shard u32           60  number of journals u32, or 0
//!             64  serial u8: 1 if no record of the generation has an overlap
//!
//! record       0  magic u32              4  CRC-32C u32 of [8, length)
//!              8  length u32, without the padding                12  overlap u8   13  entries u24
//!             16  generation u64         24  nonce u64
//!             32  sequence u64           40  tail u64: first sequence that is still needed
//!             48  entries, one after the other
//!
//! entry        0  kind u8                1  zero, 3 bytes         4  length of the payload u32
//!              8  topic id, 16 bytes     24  partition u32        28  leader epoch i32
//!             32  first offset u64       40  segment u64          48  position u64
//!             56  payload
//! ```
//!
//! All numbers are big-endian, as in Kafka's own files. A *record* here is one write to the
//! journal, not a Kafka record. It contains entries of two kinds:
//!
//! - A *data* entry (kind 1) carries batches exactly as a `.log` has them. It names their segment
//!   by its base offset, and their position in that segment.
//! - An *abort* entry (kind 2) cancels the earlier data entries of its partition that begin at or
//!   after its first offset. It has no payload, and its segment and position are zero.
//!
//! A record is valid if its magic, generation, nonce and checksum are right. The *generation* grows
//! each time that the journal is restarted, which invalidates all earlier records. The *nonce* is
//! drawn at random for each generation, so that no client can send a batch that looks like a
//! record.

use crate::format::properties::DirectoryId;
use crate::format::{flipped_bit, id};
use crate::units::{
    ByteCount, LeaderEpoch, Offset, PartitionId, Position, TopicId, u64_of, usize_of,
};

/// All writes to the file are aligned to blocks of this size.
pub const BLOCK_BYTES: usize = 4096;
/// The position of the first record, which follows the two superblocks.
pub const RECORDS_START: u64 = 2 * 4096;
/// The suffix of a journal's file in the data directory.
pub const SUFFIX: &str = ".journal";
/// No valid generation, sequence or position exceeds this, so adding to one cannot overflow.
const NUMBER_MAX: u64 = 1 << 62;
/// The bytes of a record before its entries.
pub const RECORD_HEADER_BYTES: usize = 48;
/// The bytes of an entry before its payload.
pub const ENTRY_HEADER_BYTES: usize = 56;

/// The version that this code writes.
const VERSION: u32 = 2;
/// The earlier version, in which every generation is [serial](Superblock::is_serial).
const SERIAL_VERSION: u32 = 1;
const SUPERBLOCK_MAGIC: [u8; 8] = *b"uringJNL";
/// A superblock takes one sector, which a device writes completely or not at all.
const SUPERBLOCK_BYTES: usize = 512;
/// A superblock's checksum covers the bytes from this position on.
const SUPERBLOCK_CHECKED_FROM: usize = 16;
const RECORD_MAGIC: u32 = 0x754a_524e;
/// A record's checksum covers the bytes from this position on.
const RECORD_CHECKED_FROM: usize = 8;
const CONFLICT_PREFIX: &str = "conflict-";
const KIND_DATA: u8 = 1;
const KIND_ABORT: u8 = 2;

/// The positions of the fields in a superblock.
mod superblock_field {
    pub const MAGIC: usize = 0;
    pub const VERSION: usize = 8;
    pub const CRC: usize = 12;
    pub const GENERATION: usize = 16;
    pub const NONCE: usize = 24;
    pub const DIRECTORY: usize = 32;
    pub const LENGTH: usize = 48;
    pub const SHARD: usize = 56;
    pub const SHARDS: usize = 60;
    pub const SERIAL: usize = 64;
}

/// The positions of the fields in a record's header.
mod record_field {
    pub const MAGIC: usize = 0;
    pub const CRC: usize = 4;
    pub const LENGTH: usize = 8;
    pub const OVERLAP: usize = 12;
    pub const ENTRIES: usize = 13;
    pub const GENERATION: usize = 16;
    pub const NONCE: usize = 24;
    pub const SEQUENCE: usize = 32;
    pub const TAIL: usize = 40;
}

/// The positions of the fields in an entry's header.
mod entry_field {
    pub const KIND: usize = 0;
    pub const LENGTH: usize = 4;
    pub const TOPIC: usize = 8;
    pub const PARTITION: usize = 24;
    pub const EPOCH: usize = 28;
    pub const FIRST_OFFSET: usize = 32;
    pub const SEGMENT: usize = 40;
    pub const POSITION: usize = 48;
}

/// Returns the name of a shard's journal in the data directory. The journal has no subdirectory,
/// because Kafka takes every directory there for a partition.
pub fn file_name(shard: u32) -> String {
    format!("shard-{shard}{SUFFIX}")
}

/// Returns the shard whose journal has exactly this name.
pub fn shard_of(name: &str) -> Option<u32> {
    let number = name.strip_prefix("shard-")?.strip_suffix(SUFFIX)?;
    let shard = number.parse().ok()?;
    (file_name(shard) == name).then_some(shard)
}

/// Returns the name of a conflict file. Such a file has a journal's format. It preserves one
/// generation's entries for one partition, when the partition's folder has other batches in the
/// place of those entries.
pub fn conflict_name(name: PartitionName, generation: Generation) -> String {
    let topic = id::encode(name.topic.0);
    let nonce = generation.nonce >> 32;
    format!("{CONFLICT_PREFIX}{topic}-{}-{nonce:08x}{SUFFIX}", name.partition)
}

/// Whether `name` has the form that [`conflict_name`] returns.
pub fn is_conflict(name: &str) -> bool {
    name.starts_with(CONFLICT_PREFIX) && name.ends_with(SUFFIX)
}

/// Identifies the time between two restarts of a journal. Only the records of the current
/// generation are valid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Generation {
    /// A number that grows with each restart.
    pub number: u64,
    /// A number that is drawn at random with each restart.
    pub nonce: u64,
}

/// The header of a journal's file. The file begins with two copies, which are written in turn.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Superblock {
    /// Whether no record of this generation has an [overlap](RecordHeader::overlap). That is so in
    /// an emptied journal, in a conflict file, and in all of version 1.
    pub is_serial: bool,
    /// The current generation.
    pub generation: Generation,
    /// The id of the data directory that the journal belongs to.
    pub directory: DirectoryId,
    /// The length of the file.
    pub length: ByteCount,
    /// The shard that writes the journal.
    pub shard: u32,
    /// The number of journals that were created together, as in `commit-journals`. Earlier releases
    /// wrote 0.
    pub shards: u32,
}

/// The reason why bytes cannot be decoded as a superblock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SuperblockError {
    /// The bytes are too few for a superblock, or begin with another magic.
    #[error("it doesn't begin as a journal does")]
    Magic,
    /// The superblock has a version that this code does not know.
    #[error("it has version {0}, this program knows version 1 and version 2")]
    Version(u32),
    /// The checksum is wrong, or a field has an impossible value.
    #[error("its first blocks are damaged")]
    Checksum,
}

impl Superblock {
    /// Returns the block of the file that this superblock is written to: 0 or 1.
    pub fn block(&self) -> u64 {
        self.generation.number % 2
    }

    /// Returns the superblock of the next generation, which goes to the other block.
    pub fn next(self, nonce: u64) -> Superblock {
        let generation = Generation { number: self.generation.number + 1, nonce };
        Superblock { is_serial: false, generation, ..self }
    }

    /// Returns the superblocks that empty the journal, in the order of their writes. Both blocks
    /// get one, so that the journal is known to be empty even if one of them is damaged.
    pub fn emptied(self, nonce: u64) -> [Superblock; 2] {
        let first = self.next(nonce);
        [first, first.next(nonce)].map(|copy| Superblock { is_serial: true, ..copy })
    }

    /// Encodes the superblock, padded with zeros to a whole block.
    pub fn encode(&self) -> [u8; BLOCK_BYTES] {
        let mut block = [0; BLOCK_BYTES];
        put(&mut block, superblock_field::MAGIC, &SUPERBLOCK_MAGIC);
        put(&mut block, superblock_field::VERSION, &VERSION.to_be_bytes());
        put(&mut block, superblock_field::GENERATION, &self.generation.number.to_be_bytes());
        put(&mut block, superblock_field::NONCE, &self.generation.nonce.to_be_bytes());
        put(&mut block, superblock_field::DIRECTORY, &self.directory.0);
        put(&mut block, superblock_field::LENGTH, &self.length.0.to_be_bytes());
        put(&mut block, superblock_field::SHARD, &self.shard.to_be_bytes());
        put(&mut block, superblock_field::SHARDS, &self.shards.to_be_bytes());
        block[superblock_field::SERIAL] = u8::from(self.is_serial);
        let crc = crc32c::crc32c(&block[SUPERBLOCK_CHECKED_FROM..SUPERBLOCK_BYTES]);
        put(&mut block, superblock_field::CRC, &crc.to_be_bytes());
        block
    }

    /// Decodes the copy at the start of `block`.
    ///
    /// # Errors
    /// [`SuperblockError`].
    pub fn decode(block: &[u8]) -> Result<Superblock, SuperblockError> {
        let Some(sector) = block.get(..SUPERBLOCK_BYTES) else {
            return Err(SuperblockError::Magic);
        };
        if !sector.starts_with(&SUPERBLOCK_MAGIC) {
            return Err(SuperblockError::Magic);
        }
        let is_serial = match u32_at(sector, superblock_field::VERSION) {
            SERIAL_VERSION => true,
            VERSION => sector[superblock_field::SERIAL] == 1,
            // No release writes version 0: the block's first write was torn just after the magic.
            0 => return Err(SuperblockError::Checksum),
            version => return Err(SuperblockError::Version(version)),
        };

        let crc = crc32c::crc32c(&sector[SUPERBLOCK_CHECKED_FROM..]);
        let generation = Generation {
            number: u64_at(sector, superblock_field::GENERATION),
            nonce: u64_at(sector, superblock_field::NONCE),
        };
        if crc != u32_at(sector, superblock_field::CRC) || generation.number > NUMBER_MAX {
            return Err(SuperblockError::Checksum);
        }
        Ok(Superblock {
            is_serial,
            generation,
            directory: DirectoryId(bytes_at(sector, superblock_field::DIRECTORY)),
            length: ByteCount(u64_at(sector, superblock_field::LENGTH)),
            shard: u32_at(sector, superblock_field::SHARD),
            shards: u32_at(sector, superblock_field::SHARDS),
        })
    }

    /// Corrects a single flipped bit in either copy in `head`, the first bytes of a file. Returns
    /// whether a bit was corrected.
    ///
    /// The checksum does not cover the version. A future version number must therefore differ from
    /// each known one in at least two bits, or this function would take it for damage.
    pub fn correct(head: &mut [u8]) -> bool {
        let is_valid = |copy: &[u8]| Superblock::decode(copy).is_ok();
        let mut is_corrected = false;
        for at in [0, BLOCK_BYTES] {
            if is_blank(head, at) {
                continue;
            }
            let Some(copy) = head.get_mut(at..at + SUPERBLOCK_BYTES) else { continue };
            if !is_valid(copy) {
                let all_bits = 0..8 * SUPERBLOCK_BYTES;
                is_corrected |= flipped_bit::correct(copy, all_bits, is_valid);
            }
        }
        is_corrected
    }

    /// Returns the newer of the valid copies in `head`, the first bytes of a file. If one copy is
    /// damaged, that copy may have been the newer one: see [`Superblock::is_doubtful`].
    ///
    /// # Errors
    /// If neither copy is valid, or if either has another version.
    pub fn newest(head: &[u8]) -> Result<Superblock, SuperblockError> {
        let first = Superblock::decode(head);
        let second = Superblock::decode(head.get(BLOCK_BYTES..).unwrap_or_default());
        match (first, second) {
            (Err(error @ SuperblockError::Version(_)), _)
            | (_, Err(error @ SuperblockError::Version(_))) => Err(error),
            (Ok(first), Ok(second)) => {
                let is_second_newer = second.generation.number > first.generation.number;
                Ok(if is_second_newer { second } else { first })
            }
            (Ok(valid), Err(_)) | (Err(_), Ok(valid)) => Ok(valid),
            // `Magic` means that the file is not a journal, so it is reported only if both say so.
            (Err(SuperblockError::Magic), Err(error)) | (Err(error), Err(_)) => Err(error),
        }
    }

    /// Whether `head`, the first bytes of the file, shows that this generation has no records.
    ///
    /// A generation's first record goes to [`RECORDS_START`], as does the first one after each
    /// wrap. The generation is therefore empty if that place has zeros or an earlier generation's
    /// record. That does not hold where records overlap, since a later one may have survived alone.
    pub fn is_unwritten(&self, head: &[u8]) -> bool {
        let mut copies = head.chunks(BLOCK_BYTES).take(2).flat_map(Superblock::decode);
        if copies.any(|copy| !copy.is_serial) {
            return false;
        }
        let start = usize_of(RECORDS_START);
        let Some(header) = head.get(start..start + RECORD_HEADER_BYTES) else { return true };
        let generation = record_generation(header);
        let is_earlier_record = u32_at(header, record_field::MAGIC) == RECORD_MAGIC
            && generation.number < self.generation.number
            && generation.nonce != self.generation.nonce;
        is_earlier_record || header.iter().all(|byte| *byte == 0)
    }

    /// Whether a copy in `head` is neither valid nor blank. Either a crash has interrupted the
    /// start of a generation, or the copy is damaged.
    pub fn is_doubtful(head: &[u8]) -> bool {
        let is_damaged = |at: usize| {
            let copy = head.get(at..).unwrap_or_default();
            Superblock::decode(copy).is_err() && !is_blank(head, at)
        };
        is_damaged(0) || is_damaged(BLOCK_BYTES)
    }
}

/// Whether the superblock copy at position `at` is all zeros, as it is before its first write.
fn is_blank(head: &[u8], at: usize) -> bool {
    let Some(copy) = head.get(at..at + SUPERBLOCK_BYTES) else { return false };
    copy.iter().all(|byte| *byte == 0)
}

/// Identifies a partition by its topic's id, which no later topic of the same name has.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct PartitionName {
    /// The id of the partition's topic.
    pub topic: TopicId,
    /// The partition's number in the topic.
    pub partition: PartitionId,
}

/// One entry of a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry<'a> {
    /// The entry carries batches and their place in the log.
    Data(Data<'a>),
    /// The entry cancels earlier data entries of its partition.
    Abort(AbortEntry),
}

/// A data entry: consecutive batches, exactly as one segment's `.log` has them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Data<'a> {
    /// The partition that the batches belong to.
    pub name: PartitionName,
    /// The leader epoch of the first batch.
    pub epoch: LeaderEpoch,
    /// The base offset of the first batch.
    pub first: Offset,
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position of the first batch in the segment's `.log`.
    pub at: Position,
    /// The batches.
    pub bytes: &'a [u8],
}

/// An abort entry, which cancels data entries of earlier records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AbortEntry {
    /// The partition whose entries are cancelled.
    pub name: PartitionName,
    /// The entries that begin at or after this offset are cancelled.
    pub from: Offset,
}

/// The fields of a record's header that give the record its place in the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHeader {
    /// The generation that the record belongs to.
    pub generation: Generation,
    /// The record's number, which is that of the previous record plus one.
    pub sequence: u64,
    /// The sequence number of the oldest record that is still needed. All files with data in older
    /// records have been synced.
    pub tail: u64,
    /// The number of records directly before this one that were not known to be durable when it was
    /// written. A power cut may have taken any of them.
    pub overlap: u8,
}

impl RecordHeader {
    /// Whether this record proves that the record with the number `sequence` was once durable.
    pub fn confirms(&self, sequence: u64) -> bool {
        sequence + u64::from(self.overlap) < self.sequence
    }
}

/// Encodes a record, entry after entry. The caller owns the memory, and must pass the same memory
/// to each call.
#[derive(Debug)]
pub struct RecordBuilder {
    /// The bytes that the header and the entries so far take.
    length: usize,
    entries: u32,
}

impl Default for RecordBuilder {
    /// Begins a record without entries.
    fn default() -> RecordBuilder {
        RecordBuilder { length: RECORD_HEADER_BYTES, entries: 0 }
    }
}

impl RecordBuilder {
    /// Returns the number of entries so far.
    pub fn entries(&self) -> u32 {
        self.entries
    }

    /// Returns the bytes that the record would take in the file after `added_bytes` more.
    pub fn padded_length(&self, added_bytes: usize) -> usize {
        (self.length + added_bytes).next_multiple_of(BLOCK_BYTES)
    }

    /// Adds a data entry. Its payload is the concatenation of `parts`; `data.bytes` is ignored.
    ///
    /// # Panics
    /// If the memory is too short.
    pub fn data<'p>(
        &mut self,
        memory: &mut [u8],
        data: Data<'_>,
        parts: impl Iterator<Item = &'p [u8]>,
    ) {
        let entry_start = self.length;
        let payload_start = entry_start + ENTRY_HEADER_BYTES;
        let mut end = payload_start;
        for part in parts {
            put(memory, end, part);
            end += part.len();
        }

        let Data { name, epoch, first, segment, at, .. } = data;
        let header = EntryHeader { kind: KIND_DATA, name, epoch, first, segment, at };
        header.encode(&mut memory[entry_start..], end - payload_start);
        self.length = end;
        self.entries += 1;
    }

    /// Adds an abort entry.
    ///
    /// # Panics
    /// If the memory is too short.
    pub fn abort(&mut self, memory: &mut [u8], abort: AbortEntry) {
        let header = EntryHeader {
            kind: KIND_ABORT,
            name: abort.name,
            epoch: LeaderEpoch::NONE,
            first: abort.from,
            segment: Offset(0),
            at: Position(0),
        };
        header.encode(&mut memory[self.length..], 0);
        self.length += ENTRY_HEADER_BYTES;
        self.entries += 1;
    }

    /// Writes the header and the padding. Returns the bytes that the record takes in the file.
    pub fn finish(self, memory: &mut [u8], header: RecordHeader) -> usize {
        let padded_length = self.padded_length(0);
        memory[self.length..padded_length].fill(0);

        let length = u32::try_from(self.length).expect("a record is shorter than 4 GiB");
        put(memory, record_field::MAGIC, &RECORD_MAGIC.to_be_bytes());
        put(memory, record_field::LENGTH, &length.to_be_bytes());
        let [high_byte, entries @ ..] = self.entries.to_be_bytes();
        assert_eq!(high_byte, 0, "a record has fewer than 2^24 entries");
        put(memory, record_field::OVERLAP, &[header.overlap]);
        put(memory, record_field::ENTRIES, &entries);
        put(memory, record_field::GENERATION, &header.generation.number.to_be_bytes());
        put(memory, record_field::NONCE, &header.generation.nonce.to_be_bytes());
        put(memory, record_field::SEQUENCE, &header.sequence.to_be_bytes());
        put(memory, record_field::TAIL, &header.tail.to_be_bytes());
        let crc = crc32c::crc32c(&memory[RECORD_CHECKED_FROM..self.length]);
        put(memory, record_field::CRC, &crc.to_be_bytes());
        padded_length
    }
}

struct EntryHeader {
    kind: u8,
    name: PartitionName,
    epoch: LeaderEpoch,
    first: Offset,
    segment: Offset,
    at: Position,
}

impl EntryHeader {
    fn encode(&self, memory: &mut [u8], payload_bytes: usize) {
        let length = u32::try_from(payload_bytes).expect("a record is shorter than 4 GiB");
        put(memory, entry_field::KIND, &[self.kind, 0, 0, 0]);
        put(memory, entry_field::LENGTH, &length.to_be_bytes());
        put(memory, entry_field::TOPIC, &self.name.topic.0);
        put(memory, entry_field::PARTITION, &self.name.partition.0.to_be_bytes());
        put(memory, entry_field::EPOCH, &self.epoch.0.to_be_bytes());
        put(memory, entry_field::FIRST_OFFSET, &self.first.0.to_be_bytes());
        put(memory, entry_field::SEGMENT, &self.segment.0.to_be_bytes());
        put(memory, entry_field::POSITION, &self.at.0.to_be_bytes());
    }
}

/// The fields of a record's header before any check. Only [`Record::parse`] knows whether they are
/// true.
#[derive(Clone, Copy, Debug)]
pub struct HeaderClaim {
    /// The generation of the journal that wrote the record.
    pub generation: Generation,
    /// The record's length in bytes.
    pub length: u64,
}

/// A valid record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    /// The record's header.
    pub header: RecordHeader,
    /// The encoded entries.
    entries: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns the record at the start of `bytes`, if it is intact and belongs to `generation`.
    pub fn parse(bytes: &'a [u8], generation: Generation) -> Option<Record<'a>> {
        let HeaderClaim { generation: claimed_generation, length } = Record::claim(bytes)?;
        if claimed_generation != generation {
            return None;
        }
        let encoded = bytes.get(..usize_of(length))?;
        let header_bytes = encoded.get(..RECORD_HEADER_BYTES)?;
        let crc = crc32c::crc32c(&encoded[RECORD_CHECKED_FROM..]);
        if crc != u32_at(header_bytes, record_field::CRC) {
            return None;
        }

        let header = RecordHeader {
            generation,
            sequence: u64_at(header_bytes, record_field::SEQUENCE),
            tail: u64_at(header_bytes, record_field::TAIL),
            overlap: header_bytes[record_field::OVERLAP],
        };
        let record = Record { header, entries: &encoded[RECORD_HEADER_BYTES..] };

        // The checksum shows that this program wrote the record, so all entries should decode.
        let [high, middle, low] = bytes_at(header_bytes, record_field::ENTRIES);
        let claimed_entries = u64::from(u32::from_be_bytes([0, high, middle, low]));
        let decoded_entries = u64_of(record.entries().count());
        if decoded_entries != claimed_entries || header.sequence > NUMBER_MAX {
            return None;
        }
        Some(record)
    }

    /// Reads the record header at the start of `bytes`, if its magic is right.
    pub fn claim(bytes: &[u8]) -> Option<HeaderClaim> {
        let header = bytes.get(..RECORD_HEADER_BYTES)?;
        if u32_at(header, record_field::MAGIC) != RECORD_MAGIC {
            return None;
        }
        let length = u64::from(u32_at(header, record_field::LENGTH));
        Some(HeaderClaim { generation: record_generation(header), length })
    }

    /// Whether `bytes` begin with a record's magic and this generation, except for at most one bit.
    pub fn is_nearly_of(bytes: &[u8], generation: Generation) -> bool {
        let Some(header) = bytes.get(..RECORD_HEADER_BYTES) else { return false };
        let claimed = record_generation(header);
        let magic_flips = (u32_at(header, record_field::MAGIC) ^ RECORD_MAGIC).count_ones();
        let number_flips = (claimed.number ^ generation.number).count_ones();
        let nonce_flips = (claimed.nonce ^ generation.nonce).count_ones();
        magic_flips + number_flips + nonce_flips <= 1
    }

    /// Corrects the single flipped bit that makes [`Record::parse`] reject the bytes. Returns
    /// `false` if they are damaged in another way.
    pub fn correct(bytes: &mut [u8], generation: Generation) -> bool {
        let located_bit = Record::locate_flipped_bit(bytes);
        // The checksum cannot locate a flip in the magic, in the checksum itself or in the length.
        // These are the fields before the overlap, and each of their bits is tried.
        let leading_bits = 0..8 * bytes.len().min(record_field::OVERLAP);
        let candidates = located_bit.into_iter().chain(leading_bits);
        let is_valid = |corrected: &[u8]| Record::parse(corrected, generation).is_some();
        flipped_bit::correct(bytes, candidates, is_valid)
    }

    /// Returns the bit whose flip would make the checksum right, counted from the record's start.
    fn locate_flipped_bit(bytes: &[u8]) -> Option<usize> {
        let length = Record::claim(bytes)?.length;
        let checked_bytes = bytes.get(RECORD_CHECKED_FROM..usize_of(length))?;
        let bit = flipped_bit::locate(checked_bytes, u32_at(bytes, record_field::CRC))?;
        Some(8 * RECORD_CHECKED_FROM + bit)
    }

    /// Returns the bytes that the record takes in the file.
    pub fn padded_length(&self) -> u64 {
        let length = RECORD_HEADER_BYTES + self.entries.len();
        u64_of(length.next_multiple_of(BLOCK_BYTES))
    }

    /// Returns the entries in order. The iterator ends early at a malformed entry.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let mut rest = self.entries;
        std::iter::from_fn(move || {
            let header = rest.get(..ENTRY_HEADER_BYTES)?;
            let payload_bytes = usize_of(u64::from(u32_at(header, entry_field::LENGTH)));
            let end = ENTRY_HEADER_BYTES.checked_add(payload_bytes)?;
            let payload = rest.get(ENTRY_HEADER_BYTES..end)?;
            rest = &rest[end..];
            decode_entry(header, payload)
        })
    }
}

/// Reads the generation from a record's header.
fn record_generation(header: &[u8]) -> Generation {
    Generation {
        number: u64_at(header, record_field::GENERATION),
        nonce: u64_at(header, record_field::NONCE),
    }
}

fn decode_entry<'a>(header: &[u8], payload: &'a [u8]) -> Option<Entry<'a>> {
    let name = PartitionName {
        topic: TopicId(bytes_at(header, entry_field::TOPIC)),
        partition: PartitionId(u32_at(header, entry_field::PARTITION)),
    };
    let first = Offset(u64_at(header, entry_field::FIRST_OFFSET));
    let position = u64_at(header, entry_field::POSITION);
    match header[entry_field::KIND] {
        KIND_DATA if position <= NUMBER_MAX => Some(Entry::Data(Data {
            name,
            epoch: LeaderEpoch(i32::from_be_bytes(bytes_at(header, entry_field::EPOCH))),
            first,
            segment: Offset(u64_at(header, entry_field::SEGMENT)),
            at: Position(position),
            bytes: payload,
        })),
        KIND_ABORT => Some(Entry::Abort(AbortEntry { name, from: first })),
        _ => None,
    }
}

fn put(memory: &mut [u8], at: usize, bytes: &[u8]) {
    memory[at..at + bytes.len()].copy_from_slice(bytes);
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("the length was checked")
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_be_bytes(bytes_at(bytes, at))
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_be_bytes(bytes_at(bytes, at))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GENERATION: Generation = Generation { number: 5, nonce: 0x1234_5678_9abc_def0 };
    const NAME: PartitionName =
        PartitionName { topic: TopicId([9; 16]), partition: PartitionId(3) };

    fn superblock(number: u64) -> Superblock {
        Superblock {
            is_serial: false,
            generation: Generation { number, ..GENERATION },
            directory: DirectoryId([4; 16]),
            length: ByteCount(1 << 20),
            shard: 1,
            shards: 2,
        }
    }

    fn data(bytes: &[u8]) -> Data<'_> {
        Data {
            name: NAME,
            epoch: LeaderEpoch(2),
            first: Offset(100),
            segment: Offset(64),
            at: Position(4711),
            bytes,
        }
    }

    fn record() -> Vec<u8> {
        let mut memory = vec![0xff; 3 * BLOCK_BYTES];
        let mut builder = RecordBuilder::default();
        builder.data(&mut memory, data(&[]), [&b"abc"[..], b"defg"].into_iter());
        builder.abort(&mut memory, abort());
        let header = RecordHeader { generation: GENERATION, sequence: 12, tail: 7, overlap: 3 };
        let padded = builder.finish(&mut memory, header);
        assert_eq!(padded, BLOCK_BYTES);
        memory.truncate(padded);
        memory
    }

    fn abort() -> AbortEntry {
        AbortEntry { name: NAME, from: Offset(100) }
    }

    #[test]
    fn superblocks_alternate_and_the_newer_one_counts() {
        let mut head = vec![0; 2 * BLOCK_BYTES];
        assert_eq!(Superblock::newest(&head), Err(SuperblockError::Magic));
        for number in [6, 7, 8] {
            let newest = superblock(number);
            let at = usize_of(newest.block()) * BLOCK_BYTES;
            head[at..at + BLOCK_BYTES].copy_from_slice(&newest.encode());
            assert_eq!(Superblock::newest(&head), Ok(newest));
        }
        // If one copy is damaged, the other copy counts, unless a record says otherwise.
        assert!(!Superblock::is_doubtful(&head));
        for (at, left) in [(0, 7), (40, 7), (BLOCK_BYTES, 8), (BLOCK_BYTES + 60, 8)] {
            let mut head = head.clone();
            head[at] ^= 1;
            assert_eq!(Superblock::newest(&head), Ok(superblock(left)), "{at}");
            assert!(Superblock::is_doubtful(&head));
        }
        head[11] = 9;
        assert_eq!(Superblock::newest(&head), Err(SuperblockError::Version(9)));
        assert_eq!(Superblock::newest(b"short"), Err(SuperblockError::Magic));
    }

    /// The head of a journal that has these superblocks in this version, and no record.
    fn head_of(version: u32, copies: &[Superblock]) -> Vec<u8> {
        let mut head = vec![0; 3 * BLOCK_BYTES];
        for copy in copies {
            let mut block = copy.encode();
            put(&mut block, superblock_field::VERSION, &version.to_be_bytes());
            put(&mut head, usize_of(copy.block()) * BLOCK_BYTES, &block);
        }
        head
    }

    #[test]
    fn only_an_emptied_journal_or_one_of_version_1_is_known_to_be_unwritten() {
        let is_unwritten = |version: u32, copies: &[Superblock]| {
            let head = head_of(version, copies);
            Superblock::newest(&head).expect("a copy is sound").is_unwritten(&head)
        };
        let [first, second] = superblock(6).emptied(1);
        assert!(is_unwritten(VERSION, &[first, second]));
        // One sound copy is enough.
        assert!(is_unwritten(VERSION, &[first]));
        assert!(is_unwritten(VERSION, &[second]));
        assert!(!is_unwritten(VERSION, &[superblock(6), first]));
        assert!(!is_unwritten(VERSION, &[second, second.next(2)]));
        assert!(is_unwritten(SERIAL_VERSION, &[superblock(6), superblock(7)]));
    }

    #[test]
    fn records_come_back_as_they_went() {
        let bytes = record();
        let record = Record::parse(&bytes, GENERATION).expect("it is whole");
        assert_eq!((record.header.sequence, record.header.tail), (12, 7));
        assert!(record.header.confirms(8));
        assert!(!record.header.confirms(9));
        assert_eq!(record.padded_length(), u64_of(BLOCK_BYTES));
        let entries: Vec<_> = record.entries().collect();
        assert_eq!(entries, [Entry::Data(data(b"abcdefg")), Entry::Abort(abort())]);
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = record();
        let length = usize_of(u64::from(u32_at(&bytes, 8)));
        for bit in 0..8 * length {
            let mut bytes = bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Record::parse(&bytes, GENERATION), None, "bit {bit}");
        }
    }

    #[test]
    fn records_of_other_rounds_and_torn_ones_do_not_count() {
        let bytes = record();
        let older = Generation { number: 4, ..GENERATION };
        let forged = Generation { nonce: 1, ..GENERATION };
        assert_eq!(Record::parse(&bytes, older), None);
        assert_eq!(Record::parse(&bytes, forged), None);
        for length in 0..100 {
            assert_eq!(Record::parse(&bytes[..length], GENERATION), None);
        }
    }

    #[test]
    fn names_are_read_as_they_are_written() {
        assert_eq!(file_name(12), "shard-12.journal");
        assert_eq!(shard_of("shard-12.journal"), Some(12));
        for name in ["shard-012.journal", "shard-.journal", "shard-1.journal.tmp", "topic-0"] {
            assert_eq!(shard_of(name), None, "{name}");
        }
    }
}
