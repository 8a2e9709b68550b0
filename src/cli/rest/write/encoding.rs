//! Decompresses a request body according to its `Content-Encoding`, up to a size limit.
//!
//! Bytes after the last frame are an error here, unlike in the codecs of batches, which follow
//! Java.

use std::fmt::Display;
use std::io::Read;

use axum::http::HeaderMap;
use axum::http::header::CONTENT_ENCODING;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use zstd::zstd_safe;

use super::memory::Memory;
use crate::rest::error::RestError;
use crate::security::quoted;

const SNAPPY_STREAM_MAGIC: &[u8] = b"\xff\x06\0\0sNaPpY";
/// `ZSTD_error_dstSize_tooSmall` as the library returns it; the number is part of its stable API.
const ZSTD_OUTPUT_FULL: usize = 70_usize.wrapping_neg();
/// The output buffer starts at this size plus four times the size of the input.
const OUTPUT_BYTES_MIN: usize = 16 << 10;

/// The compression of a request body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Encoding {
    Gzip,
    Deflate,
    Zstd,
    Snappy,
}

impl Encoding {
    /// Parses `Content-Encoding`. Returns `None` for a body that is not compressed.
    pub fn of(headers: &HeaderMap) -> Result<Option<Encoding>, RestError> {
        let mut declared = None;
        for value in headers.get_all(CONTENT_ENCODING) {
            let names = String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase();
            for name in names.split(',').map(str::trim) {
                let encoding = match name {
                    "" | "identity" | "none" => continue,
                    "gzip" | "x-gzip" => Encoding::Gzip,
                    "deflate" | "zlib" => Encoding::Deflate,
                    "zstd" => Encoding::Zstd,
                    "snappy" | "x-snappy-framed" => Encoding::Snappy,
                    _ => {
                        return Err(RestError::unsupported(format!(
                            "Content-Encoding {} is not supported; use gzip, deflate, zstd or \
                             snappy",
                            quoted(name)
                        )));
                    }
                };
                if declared.is_some() {
                    let message = "Content-Encoding names two compressions; compress only once";
                    return Err(RestError::unsupported(message));
                }
                declared = Some(encoding);
            }
        }
        Ok(declared)
    }

    /// Detects gzip and zstd by their magic bytes, with which no text begins.
    pub fn recognize(body: &[u8]) -> Option<Encoding> {
        match body {
            [0x1f, 0x8b, 8, ..] => Some(Encoding::Gzip),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Some(Encoding::Zstd),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Encoding::Gzip => "gzip",
            Encoding::Deflate => "deflate",
            Encoding::Zstd => "zstd",
            Encoding::Snappy => "snappy",
        }
    }

    /// Decompresses a body to at most `bytes_max` bytes.
    pub fn decode(
        self,
        compressed: &[u8],
        bytes_max: usize,
        memory: &mut Memory,
    ) -> Result<Vec<u8>, RestError> {
        let initial_capacity = compressed.len().saturating_mul(4).saturating_add(OUTPUT_BYTES_MIN);
        let mut output =
            Output { encoding: self, bytes: Vec::new(), initial_capacity, bytes_max, memory };
        // Each decoder leaves in `rest` the input that it has not consumed.
        let mut rest = compressed;
        match self {
            Encoding::Gzip => output.read(MultiGzDecoder::new(&mut rest))?,
            Encoding::Deflate if has_zlib_header(compressed) => {
                output.read(ZlibDecoder::new(&mut rest))?;
            }
            // HTTP means zlib's format by this name, but some clients leave its header out.
            Encoding::Deflate => output.read(DeflateDecoder::new(&mut rest))?,
            Encoding::Snappy if compressed.starts_with(SNAPPY_STREAM_MAGIC) => {
                output.read(snap::read::FrameDecoder::new(&mut rest))?;
            }
            Encoding::Snappy => output.snappy_block(std::mem::take(&mut rest))?,
            Encoding::Zstd => output.zstd(std::mem::take(&mut rest))?,
        }
        if !rest.is_empty() {
            return Err(output.corrupt(format!("{} bytes follow its end", rest.len())));
        }
        let Output { mut bytes, memory, .. } = output;
        memory.shrink(&mut bytes);
        Ok(bytes)
    }
}

/// Whether the data has a zlib header (RFC 1950): the method is deflate, and the first two bytes
/// are a multiple of 31.
fn has_zlib_header(compressed: &[u8]) -> bool {
    let Some(&head) = compressed.first_chunk::<2>() else { return false };
    head[0] & 0x0f == 8 && u16::from_be_bytes(head).is_multiple_of(31)
}

/// The buffer for a decompressed body, which grows within the size limit and the memory budget.
struct Output<'a> {
    encoding: Encoding,
    bytes: Vec<u8>,
    /// The capacity of the first allocation.
    initial_capacity: usize,
    bytes_max: usize,
    memory: &'a mut Memory,
}

impl Output<'_> {
    /// Doubles the buffer's capacity, up to the limit.
    fn grow(&mut self) -> Result<(), RestError> {
        let capacity = self.bytes.capacity();
        if self.bytes_max <= capacity {
            return Err(self.too_large());
        }
        let new_capacity =
            capacity.saturating_mul(2).max(self.initial_capacity).min(self.bytes_max);
        self.memory.grow(&mut self.bytes, new_capacity)
    }

    /// Reads a streaming decoder to its end.
    fn read(&mut self, mut decoder: impl Read) -> Result<(), RestError> {
        let mut filled = 0;
        loop {
            // A full buffer grows only if there is another byte.
            let mut next = [0];
            let is_full = filled == self.bytes.len();
            let into = if is_full { &mut next[..] } else { &mut self.bytes[filled..] };
            let count = decoder.read(into).map_err(|error| self.corrupt(error))?;
            if count == 0 {
                self.bytes.truncate(filled);
                return Ok(());
            }
            if is_full {
                self.grow()?;
                self.bytes.push(next[0]);
                self.bytes.resize(self.bytes.capacity(), 0);
            }
            filled += count;
        }
    }

    /// Decompresses zstd in one call. The output then serves as the window, so a frame's window
    /// size costs no memory. The price is to start over when the output buffer is too small.
    fn zstd(&mut self, compressed: &[u8]) -> Result<(), RestError> {
        if compressed.is_empty() {
            return Err(self.corrupt("it is empty"));
        }
        self.initial_capacity = match zstd_safe::get_frame_content_size(compressed) {
            Ok(Some(announced)) => match usize::try_from(announced) {
                Ok(announced) if announced <= self.bytes_max => {
                    announced.max(self.initial_capacity)
                }
                _ => return Err(self.too_large()),
            },
            // The frame does not announce its size. A larger guess makes starting over less likely.
            _ => self.initial_capacity.saturating_mul(4),
        };
        loop {
            self.grow()?;
            match zstd_safe::decompress(&mut self.bytes, compressed) {
                Ok(_) => return Ok(()),
                Err(ZSTD_OUTPUT_FULL) => {}
                Err(code) => return Err(self.corrupt(zstd_safe::get_error_name(code))),
            }
        }
    }

    /// Decompresses Snappy's raw format, which begins with the decompressed size.
    fn snappy_block(&mut self, compressed: &[u8]) -> Result<(), RestError> {
        /// Snappy's greatest expansion: an element of 3 bytes yields at most 64.
        const GROWTH_MAX: usize = 22;
        let announced =
            snap::raw::decompress_len(compressed).map_err(|error| self.corrupt(error))?;
        if compressed.len().saturating_mul(GROWTH_MAX) < announced {
            return Err(self.corrupt("it announces more than it can hold"));
        }
        if self.bytes_max < announced {
            return Err(self.too_large());
        }
        self.memory.grow(&mut self.bytes, announced)?;
        self.bytes.resize(announced, 0);
        let decoded = snap::raw::Decoder::new().decompress(compressed, &mut self.bytes);
        decoded.map(drop).map_err(|error| self.corrupt(error))
    }

    fn too_large(&self) -> RestError {
        RestError::too_large(format!(
            "the body has more than {} bytes when decompressed, which is the limit of \
             uringlog.rest.decoded.bytes.max; send fewer records per request",
            self.bytes_max
        ))
    }

    fn corrupt(&self, why: impl Display) -> RestError {
        let name = self.encoding.name();
        RestError::bad_request(format!(
            "the body is cut off, damaged or not {name}, as its Content-Encoding says: {why}"
        ))
    }
}
