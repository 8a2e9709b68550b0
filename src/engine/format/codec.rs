//! The codecs that may compress a batch's records.
//!
//! Decompression stops at the caller's limit, and never trusts a size that the input announces. The
//! limit therefore bounds the memory that a decompression bomb can take.
//!
//! ```text
//! gzip    RFC 1952
//! snappy  82 'S' 'N' 'A' 'P' 'P' 'Y' 00 | version i32 | compatible i32 | (length i32 | raw block)*
//!         or one bare raw block, as librdkafka sends it
//! lz4     LZ4 frame; we write independent blocks of 64 KiB without checksums
//! zstd    Zstandard frame; ours state the size of their content
//! ```
//!
//! The end of a stream is handled as in Java's readers, so that uringlog accepts and rejects the
//! same batches as a Kafka broker. These are ignored: bytes after a gzip member that do not begin
//! another member, bytes after the end mark of an LZ4 frame, and the frame's content checksum.

use std::borrow::Cow;
use std::io::{self, Read, Write};

use lz4_flex::block;
use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
use sirocco::deflate::Level;
use twox_hash::XxHash32;
use zstd::zstd_safe::CParameter;

use crate::format::batch::Codec;
use crate::units::{ByteCount, usize_of};

/// The start of a snappy stream in the framing of xerial's Java library.
const XERIAL_MAGIC: [u8; 8] = *b"\x82SNAPPY\0";
const XERIAL_VERSION: i32 = 1;
const XERIAL_HEADER_BYTES: usize = XERIAL_MAGIC.len() + 2 * size_of::<i32>();
/// The size of a snappy block before compression, as in the Java library.
const XERIAL_BLOCK_BYTES: usize = 32 << 10;
/// A block grows by at most this factor, because an element of 3 bytes yields at most 64.
const SNAPPY_GROWTH_MAX: usize = 22;
const LZ4_MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
/// The required value of a frame's flags, apart from the three optional flags below: version 1,
/// independent blocks, no dictionary id, and the reserved bit clear.
const LZ4_FLAGS: u8 = 0x60;
const LZ4_BLOCK_CHECKSUM: u8 = 0x10;
const LZ4_CONTENT_SIZE: u8 = 0x08;
const LZ4_CONTENT_CHECKSUM: u8 = 0x04;
/// A block grows by at most this factor, because each extra byte of a length adds at most 255.
const LZ4_GROWTH_MAX: usize = 255;
/// The bit of an LZ4 block's size that marks the block as uncompressed.
const LZ4_PLAIN_BLOCK: u32 = 1 << 31;
/// The start of a gzip member: the magic, and deflate as the method.
const GZIP_HEAD: [u8; 3] = [0x1f, 0x8b, 8];
/// The highest level whose own window and tables are small: together they take under 4 MiB.
const ZSTD_SMALL_LEVEL_MAX: i32 = 3;
/// The limits on the window and the tables of zstd's higher levels. The tables take 4 MiB, where
/// level 22 would take 640 MiB.
const ZSTD_BOUNDS: [CParameter; 3] =
    [CParameter::WindowLog(21), CParameter::HashLog(19), CParameter::ChainLog(19)];
/// The initial size of the output buffer, which then doubles as needed.
const OUTPUT_BYTES_MIN: usize = 16 << 10;

/// The reason why a batch's records cannot be decompressed or compressed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum CodecError {
    /// The decompressed records exceed the limit.
    #[error("the records of the batch exceed {limit} bytes when decompressed")]
    TooLarge {
        /// The limit in bytes.
        limit: ByteCount,
    },
    /// The bytes are not valid for the codec.
    #[error("the records of the batch are no valid {codec}: {why}")]
    Corrupt {
        /// Name of the codec.
        codec: &'static str,
        /// The description of the problem.
        why: String,
    },
}

/// The compression levels of the codecs that have levels.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Levels {
    /// The gzip level: 1 to 9, or -1 for the library's default.
    pub gzip: i32,
    /// The zstd level: -131072 to 22.
    pub zstd: i32,
}

impl Default for Levels {
    fn default() -> Levels {
        Levels { gzip: -1, zstd: 3 }
    }
}

/// Decompresses a batch's payload. An uncompressed payload is borrowed.
///
/// # Errors
/// [`CodecError::TooLarge`] if the result exceeds `bytes_max`, or [`CodecError::Corrupt`].
pub fn decompress(
    codec: Codec,
    payload: &[u8],
    bytes_max: ByteCount,
) -> Result<Cow<'_, [u8]>, CodecError> {
    let limit = usize::try_from(bytes_max.0).unwrap_or(usize::MAX);
    let result = match codec {
        Codec::None if payload.len() <= limit => return Ok(Cow::Borrowed(payload)),
        Codec::None => Err(Fault::TooLarge),
        Codec::Gzip => decompress_gzip(payload, limit),
        Codec::Snappy => decompress_snappy(payload, limit),
        Codec::Lz4 => decompress_lz4(payload, limit, HeaderChecksum::Verify),
        Codec::Zstd => decompress_zstd(payload, limit),
    };
    result.map(Cow::Owned).map_err(|fault| fault.into_error(codec, bytes_max))
}

/// Decompresses a record of format 0. Producers of that format computed the checksum of an LZ4
/// frame's header over the wrong bytes, so that checksum is ignored.
///
/// # Errors
/// As [`decompress`].
pub fn decompress_format_0(
    codec: Codec,
    payload: &[u8],
    bytes_max: ByteCount,
) -> Result<Cow<'_, [u8]>, CodecError> {
    if codec != Codec::Lz4 {
        return decompress(codec, payload, bytes_max);
    }
    let limit = usize::try_from(bytes_max.0).unwrap_or(usize::MAX);
    let result = decompress_lz4(payload, limit, HeaderChecksum::Ignore);
    result.map(Cow::Owned).map_err(|fault| fault.into_error(codec, bytes_max))
}

/// Compresses records. LZ4 has only one level here, whatever `compression.lz4.level` says.
///
/// # Errors
/// [`CodecError::Corrupt`] if the library fails. No known input causes that.
pub fn compress(codec: Codec, levels: Levels, records: &[u8]) -> Result<Vec<u8>, CodecError> {
    let result = match codec {
        Codec::None => Ok(records.to_vec()),
        Codec::Gzip => Ok(compress_gzip(levels.gzip, records)),
        Codec::Snappy => compress_snappy(records),
        Codec::Lz4 => compress_lz4(records),
        Codec::Zstd => compress_zstd(levels.zstd, records),
    };
    result.map_err(|error| CodecError::Corrupt { codec: codec.name(), why: error.to_string() })
}

/// A [`CodecError`] that still lacks the codec's name and the limit.
enum Fault {
    TooLarge,
    Corrupt(String),
}

impl Fault {
    fn into_error(self, codec: Codec, limit: ByteCount) -> CodecError {
        match self {
            Fault::TooLarge => CodecError::TooLarge { limit },
            Fault::Corrupt(why) => CodecError::Corrupt { codec: codec.name(), why },
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Corrupt(error.to_string())
    }
}

impl From<snap::Error> for Fault {
    fn from(error: snap::Error) -> Fault {
        Fault::Corrupt(error.to_string())
    }
}

/// Reads `source` to its end, and fails if it has more than `limit` bytes. The buffer doubles as
/// bytes arrive.
fn read_limited(mut source: impl Read, limit: usize) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::new();
    let mut filled = 0;
    while filled < limit {
        if filled == out.len() {
            let growth = filled.max(OUTPUT_BYTES_MIN).min(limit - filled);
            out.reserve_exact(growth);
            out.resize(filled + growth, 0);
        }
        let bytes_read = read_some(&mut source, &mut out[filled..])?;
        if bytes_read == 0 {
            out.truncate(filled);
            return Ok(out);
        }
        filled += bytes_read;
    }

    // The limit is reached, so the source must end here.
    let excess_bytes = read_some(&mut source, &mut [0])?;
    if excess_bytes == 0 { Ok(out) } else { Err(Fault::TooLarge) }
}

/// Reads once, and retries if the read is interrupted.
fn read_some(source: &mut impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match source.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

/// Decompresses a sequence of gzip *members*, each of which is a complete stream. Like Java's
/// `GZIPInputStream`, it ignores trailing bytes that do not begin another member.
fn decompress_gzip(payload: &[u8], limit: usize) -> Result<Vec<u8>, Fault> {
    let mut rest = payload;
    let mut out = Vec::new();
    loop {
        let mut decoder = flate2::bufread::GzDecoder::new(rest);
        let member = read_limited(&mut decoder, limit - out.len())?;
        if out.is_empty() {
            out = member;
        } else {
            out.extend_from_slice(&member);
        }

        rest = decoder.into_inner();
        let has_next_member = rest.starts_with(&GZIP_HEAD)
            && flate2::bufread::GzDecoder::new(rest).header().is_some();
        if !has_next_member {
            return Ok(out);
        }
    }
}

/// The treatment of the checksum in an LZ4 frame's header.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HeaderChecksum {
    Verify,
    Ignore,
}

/// The fields of an LZ4 frame's header that determine how its blocks are read.
struct Lz4Header {
    has_block_checksums: bool,
    has_content_checksum: bool,
    /// The maximum size of a block, compressed or not.
    block_bytes_max: usize,
}

/// A block of an LZ4 frame.
struct Lz4Block<'a> {
    bytes: &'a [u8],
    is_compressed: bool,
}

/// Decompresses one frame, as Kafka's `Lz4BlockInputStream` does.
fn decompress_lz4(
    payload: &[u8],
    limit: usize,
    header_checksum: HeaderChecksum,
) -> Result<Vec<u8>, Fault> {
    let mut rest = payload;
    let header = take_lz4_header(&mut rest, header_checksum)?;
    let mut out = Vec::new();
    while let Some(block) = take_lz4_block(&mut rest, &header)? {
        let room = header.block_bytes_max.min(limit - out.len());
        decompress_lz4_block(&block, &header, room, &mut out)?;
    }
    if header.has_content_checksum {
        // The checksum must be present, but Kafka does not verify it.
        take_lz4_word(&mut rest)?;
    }
    Ok(out)
}

/// Takes the header of a frame off the front: the magic, the descriptor, and a checksum.
fn take_lz4_header(rest: &mut &[u8], header_checksum: HeaderChecksum) -> Result<Lz4Header, Fault> {
    let Some(after_magic) = rest.strip_prefix(&LZ4_MAGIC) else {
        return Err(Fault::Corrupt("no frame of the current kind".into()));
    };
    *rest = after_magic;

    let &[flags, block_size_code, ..] = after_magic else { return Err(truncated("header")) };
    let optional_flags = LZ4_BLOCK_CHECKSUM | LZ4_CONTENT_SIZE | LZ4_CONTENT_CHECKSUM;
    if flags & !optional_flags != LZ4_FLAGS {
        return Err(Fault::Corrupt("a frame of dependent blocks or with a dictionary".into()));
    }
    let block_bytes_max = match block_size_code {
        0x40 => 64 << 10,
        0x50 => 256 << 10,
        0x60 => 1 << 20,
        0x70 => 4 << 20,
        _ => return Err(Fault::Corrupt("a frame with an unknown size of blocks".into())),
    };

    // The descriptor consists of those two bytes and, optionally, the size of the content.
    let content_size_bytes = if flags & LZ4_CONTENT_SIZE == 0 { 0 } else { size_of::<u64>() };
    let descriptor = rest.split_off(..2 + content_size_bytes).ok_or_else(|| truncated("header"))?;
    let stored_checksum = *rest.split_off_first().ok_or_else(|| truncated("header"))?;
    // The checksum is the second lowest byte of the descriptor's hash.
    let computed_checksum = XxHash32::oneshot(0, descriptor).to_le_bytes()[1];
    if header_checksum == HeaderChecksum::Verify && stored_checksum != computed_checksum {
        return Err(Fault::Corrupt("the checksum of the frame's header is wrong".into()));
    }

    Ok(Lz4Header {
        has_block_checksums: flags & LZ4_BLOCK_CHECKSUM != 0,
        has_content_checksum: flags & LZ4_CONTENT_CHECKSUM != 0,
        block_bytes_max,
    })
}

/// Takes a block off the front, and verifies its checksum. Returns `None` at the frame's end mark.
fn take_lz4_block<'a>(
    rest: &mut &'a [u8],
    header: &Lz4Header,
) -> Result<Option<Lz4Block<'a>>, Fault> {
    let size_field = take_lz4_word(rest)?;
    let is_compressed = size_field & LZ4_PLAIN_BLOCK == 0;
    let size = usize_of(u64::from(size_field & !LZ4_PLAIN_BLOCK));
    if size == 0 {
        return Ok(None);
    }
    if size > header.block_bytes_max {
        return Err(Fault::Corrupt(format!("a block of {size} bytes")));
    }

    let bytes = rest.split_off(..size).ok_or_else(|| truncated("block"))?;
    if header.has_block_checksums {
        let stored_checksum = take_lz4_word(rest)?;
        if stored_checksum != XxHash32::oneshot(0, bytes) {
            return Err(Fault::Corrupt("the checksum of a block is wrong".into()));
        }
    }
    Ok(Some(Lz4Block { bytes, is_compressed }))
}

fn take_lz4_word(rest: &mut &[u8]) -> Result<u32, Fault> {
    let (word, after_word) = rest.split_first_chunk().ok_or_else(|| truncated("frame"))?;
    *rest = after_word;
    Ok(u32::from_le_bytes(*word))
}

/// Appends the content of a block to `out`, and fails if it exceeds `room` bytes.
fn decompress_lz4_block(
    lz4_block: &Lz4Block<'_>,
    header: &Lz4Header,
    room: usize,
    out: &mut Vec<u8>,
) -> Result<(), Fault> {
    if !lz4_block.is_compressed {
        if lz4_block.bytes.len() > room {
            return Err(Fault::TooLarge);
        }
        out.extend_from_slice(lz4_block.bytes);
        return Ok(());
    }

    let content_bytes_max = lz4_block.bytes.len().saturating_mul(LZ4_GROWTH_MAX);
    let filled = out.len();
    out.resize(filled + room.min(content_bytes_max), 0);
    match block::decompress_into(lz4_block.bytes, &mut out[filled..]) {
        Ok(written) => {
            out.truncate(filled + written);
            Ok(())
        }
        // The caller's limit is at fault only if it is tighter than the frame's own maximum. A
        // block that exceeds the frame's maximum is corrupt.
        Err(block::DecompressError::OutputTooSmall { .. }) if room < header.block_bytes_max => {
            Err(Fault::TooLarge)
        }
        Err(error) => Err(Fault::Corrupt(error.to_string())),
    }
}

/// A frame that was streamed at a high level announces a window of up to 128 MiB, however small its
/// records are. The decoder reserves addresses for that window, but touches only as much of it as
/// it has decoded, so the limit also bounds the window's memory.
fn decompress_zstd(payload: &[u8], limit: usize) -> Result<Vec<u8>, Fault> {
    read_limited(zstd::stream::read::Decoder::with_buffer(payload)?, limit)
}

fn decompress_snappy(payload: &[u8], limit: usize) -> Result<Vec<u8>, Fault> {
    let mut out = Vec::new();
    if !payload.starts_with(&XERIAL_MAGIC) {
        // The payload is one raw block without framing.
        decompress_snappy_block(payload, limit, &mut out)?;
        return Ok(out);
    }
    let mut rest = payload;
    while !rest.is_empty() {
        // Streams may follow one another, each with a header of its own.
        if rest.starts_with(&XERIAL_MAGIC) {
            rest = rest.get(XERIAL_HEADER_BYTES..).ok_or_else(|| truncated("header"))?;
            continue;
        }
        let (length, after_length) =
            rest.split_first_chunk().ok_or_else(|| truncated("block length"))?;
        let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
            return Err(Fault::Corrupt("negative block length".into()));
        };
        let (block, after_block) =
            after_length.split_at_checked(length).ok_or_else(|| truncated("block"))?;
        decompress_snappy_block(block, limit, &mut out)?;
        rest = after_block;
    }
    Ok(out)
}

fn decompress_snappy_block(block: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), Fault> {
    let announced = snap::raw::decompress_len(block)?;
    if announced > block.len().saturating_mul(SNAPPY_GROWTH_MAX) {
        return Err(Fault::Corrupt("a block announces more than it can hold".into()));
    }
    let filled = out.len();
    if announced > limit - filled {
        return Err(Fault::TooLarge);
    }
    out.resize(filled + announced, 0);
    let written = snap::raw::Decoder::new().decompress(block, &mut out[filled..])?;
    out.truncate(filled + written);
    Ok(())
}

/// The error for input that ends inside the named part of a stream.
fn truncated(part: &str) -> Fault {
    Fault::Corrupt(format!("the bytes end inside a {part}"))
}

fn compress_gzip(level: i32, records: &[u8]) -> Vec<u8> {
    let level = u8::try_from(level).map_or(Level::DEFAULT, Level::new);
    sirocco::compress(sirocco::Format::Gzip, level, records)
}

fn compress_zstd(level: i32, records: &[u8]) -> io::Result<Vec<u8>> {
    // This compressor knows the size of the records. It shrinks its tables to fit small ones, and
    // states the size in the frame, without which kafka-python unpacks at most 1 MiB.
    let mut compressor = zstd::bulk::Compressor::new(level)?;
    if ZSTD_SMALL_LEVEL_MAX < level {
        for bound in ZSTD_BOUNDS {
            compressor.set_parameter(bound)?;
        }
    }
    compressor.compress(records)
}

fn compress_snappy(records: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = XERIAL_MAGIC.to_vec();
    // The header has the version, and then the oldest compatible version.
    out.extend(XERIAL_VERSION.to_be_bytes());
    out.extend(XERIAL_VERSION.to_be_bytes());
    for block in records.chunks(XERIAL_BLOCK_BYTES) {
        let compressed = snap::raw::Encoder::new().compress_vec(block)?;
        let length = i32::try_from(compressed.len()).expect("a block of 32 KiB stays small");
        out.extend(length.to_be_bytes());
        out.extend(compressed);
    }
    Ok(out)
}

fn compress_lz4(records: &[u8]) -> io::Result<Vec<u8>> {
    let info = FrameInfo::new()
        .block_size(BlockSize::Max64KB)
        .block_mode(BlockMode::Independent)
        .block_checksums(false)
        .content_checksum(false);
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records)?;
    // Otherwise a frame of one block would get its content's size, which Kafka's frames lack.
    encoder.flush()?;
    encoder.finish().map_err(io::Error::from)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::units::u64_of;

    const CODECS: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    fn packed(codec: Codec, bytes: &[u8]) -> Vec<u8> {
        compress(codec, Levels::default(), bytes).expect("packs")
    }

    #[test]
    fn a_bomb_stops_at_the_limit() {
        let zeros = vec![0; 4 << 20];
        for codec in CODECS {
            let bomb = packed(codec, &zeros);
            let exact = decompress(codec, &bomb, byte_limit(zeros.len())).expect("fits exactly");
            assert_eq!(exact.len(), zeros.len(), "{codec:?}");
            for limit in [0, 1, 1000, zeros.len() - 1] {
                let limit = byte_limit(limit);
                let refused = decompress(codec, &bomb, limit).expect_err("over the limit");
                assert_eq!(refused, CodecError::TooLarge { limit }, "{codec:?}");
            }
        }
    }

    fn byte_limit(bytes: usize) -> ByteCount {
        ByteCount(u64_of(bytes))
    }

    #[test]
    fn announced_sizes_are_not_trusted() {
        // A raw snappy block of one literal byte that announces 100 MB.
        let block = [0x80, 0xc2, 0xd7, 0x2f, 0x00, b'x'];
        let refused = decompress(Codec::Snappy, &block, ByteCount(1 << 30));
        assert!(matches!(refused, Err(CodecError::Corrupt { codec: "snappy", .. })));
        let mut framed = packed(Codec::Snappy, b"abc");
        framed[XERIAL_HEADER_BYTES..XERIAL_HEADER_BYTES + 4].copy_from_slice(&[0x7f; 4]);
        assert!(decompress(Codec::Snappy, &framed, ByteCount(100)).is_err());
        framed[XERIAL_HEADER_BYTES] = 0xff;
        assert!(decompress(Codec::Snappy, &framed, ByteCount(100)).is_err());
    }

    #[test]
    fn snappy_comes_framed_bare_and_in_several_streams() {
        let bare = snap::raw::Encoder::new().compress_vec(b"hello hello hello").expect("packs");
        let unpacked = decompress(Codec::Snappy, &bare, ByteCount(100)).expect("bare");
        assert_eq!(&*unpacked, b"hello hello hello");
        let mut twice = packed(Codec::Snappy, b"one");
        twice.extend(packed(Codec::Snappy, b"two"));
        assert_eq!(&*decompress(Codec::Snappy, &twice, ByteCount(6)).expect("two"), b"onetwo");
    }

    #[test]
    fn lz4_frames_look_like_kafkas() {
        let frame = packed(Codec::Lz4, b"x");
        // Magic, then version 1 with independent blocks and no checksums, then blocks of 64 KiB.
        assert_eq!(frame[..6], [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40]);
    }

    #[test]
    fn lz4_frames_that_kafka_cannot_read_are_refused() {
        let info = FrameInfo::new().block_mode(BlockMode::Linked);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(b"hello hello hello").expect("packs");
        let linked = encoder.finish().expect("packs");
        let refused = decompress(Codec::Lz4, &linked, ByteCount(100));
        assert!(matches!(refused, Err(CodecError::Corrupt { codec: "lz4", .. })), "{refused:?}");
        let mut with_dictionary = packed(Codec::Lz4, b"hello");
        with_dictionary[LZ4_MAGIC.len()] |= 0x01;
        assert!(decompress(Codec::Lz4, &with_dictionary, ByteCount(100)).is_err());
    }

    #[test]
    fn an_lz4_frame_without_its_end_mark_is_cut_whatever_its_last_block_ends_with() {
        // Four zeros at the end of a plain block look like the mark.
        let mut frame = packed(Codec::Lz4, b"");
        frame.truncate(7);
        frame.extend((LZ4_PLAIN_BLOCK | 8).to_le_bytes());
        frame.extend([b'a', b'b', b'c', b'd', 0, 0, 0, 0]);
        let refused = decompress(Codec::Lz4, &frame, ByteCount(100));
        assert!(matches!(refused, Err(CodecError::Corrupt { .. })), "{refused:?}");
        frame.extend([0; 4]);
        let whole = decompress(Codec::Lz4, &frame, ByteCount(100)).expect("whole");
        assert_eq!(&*whole, b"abcd\0\0\0\0");
    }

    #[test]
    fn bytes_behind_the_end_are_taken_as_kafka_takes_them() {
        for (codec, is_taken) in
            [(Codec::Gzip, true), (Codec::Lz4, true), (Codec::Snappy, false), (Codec::Zstd, false)]
        {
            let mut stream = packed(codec, b"hello");
            stream.extend(b"0123456789");
            let unpacked = decompress(codec, &stream, ByteCount(100));
            assert_eq!(unpacked.is_ok_and(|bytes| *bytes == *b"hello"), is_taken, "{codec:?}");
        }
        let mut twice = packed(Codec::Gzip, b"one");
        twice.extend(packed(Codec::Gzip, b"two"));
        assert_eq!(&*decompress(Codec::Gzip, &twice, ByteCount(6)).expect("two"), b"onetwo");
        twice.truncate(twice.len() - 1);
        assert!(decompress(Codec::Gzip, &twice, ByteCount(6)).is_err());
    }

    #[test]
    fn lz4_checksums_of_content_are_passed_over_and_those_of_blocks_are_not() {
        let text = b"hello hello hello hello";
        let spoilt = |info: FrameInfo, from_end: usize| {
            let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
            encoder.write_all(text).expect("packs");
            let mut frame = encoder.finish().expect("packs");
            let whole = decompress(Codec::Lz4, &frame, ByteCount(100)).expect("whole");
            assert_eq!(&*whole, text);
            let at = frame.len() - from_end;
            frame[at] ^= 1;
            decompress(Codec::Lz4, &frame, ByteCount(100)).is_ok_and(|bytes| *bytes == text[..])
        };
        let info = FrameInfo::new().block_mode(BlockMode::Independent);
        assert!(spoilt(info.clone().content_checksum(true), 1));
        assert!(!spoilt(info.clone().block_checksums(true), 5));
        assert!(!spoilt(info.content_size(Some(23)), 4));
    }

    #[test]
    fn a_zstd_frame_states_the_size_of_its_content() {
        for zstd in [-5, 1, 3, 4, 22] {
            for size in [0, 100, 3 << 20] {
                let levels = Levels { zstd, ..Levels::default() };
                let frame = compress(Codec::Zstd, levels, &vec![7; size]).expect("packs");
                let stated = zstd::zstd_safe::get_frame_content_size(&frame).expect("a frame");
                assert_eq!(stated, Some(u64_of(size)), "level {zstd}");
            }
        }
    }

    #[test]
    fn cut_streams_are_refused() {
        let text: Vec<u8> = (0..50_000_u32).flat_map(|n| n.to_string().into_bytes()).collect();
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let whole = packed(codec, &text);
            for cut in [whole.len() / 2, whole.len() - 1] {
                let got = decompress(codec, &whole[..cut], byte_limit(text.len()));
                assert!(matches!(got, Err(CodecError::Corrupt { .. })), "{codec:?} cut at {cut}");
            }
        }
    }

    proptest! {
        #[test]
        fn records_survive_every_codec(bytes in prop::collection::vec(any::<u8>(), 0..5000)) {
            for codec in CODECS {
                let unpacked = packed(codec, &bytes);
                let unpacked = decompress(codec, &unpacked, byte_limit(bytes.len()));
                prop_assert_eq!(&*unpacked.expect("fits"), &bytes[..], "{:?}", codec);
            }
        }

        #[test]
        fn garbage_is_no_panic(mut bytes in prop::collection::vec(any::<u8>(), 0..500), at: usize) {
            for codec in CODECS {
                let _ = decompress(codec, &bytes, ByteCount(10_000));
            }
            for codec in CODECS {
                let mut spoilt = packed(codec, &bytes);
                let length = spoilt.len().max(1);
                if let Some(byte) = spoilt.get_mut(at % length) {
                    *byte ^= 0x55;
                }
                let _ = decompress(codec, &spoilt, ByteCount(10_000));
            }
            bytes.splice(0..0, XERIAL_MAGIC);
            let _ = decompress(Codec::Snappy, &bytes, ByteCount(10_000));
        }
    }
}
