//! Applies the `charset` of a request's `Content-Type` to its body.

use super::memory::Memory;
use crate::ingest::{self, Transcoder};
use crate::rest::error::RestError;
use crate::security::quoted;
use crate::units::u64_of;

/// The bytes of a body that are converted at once.
const PIECE_BYTES: usize = 8 << 10;

/// The character encoding that a request declares.
#[derive(Clone, Debug, Default)]
pub enum Charset {
    /// The request declares no charset.
    #[default]
    Utf8,
    /// UTF-16 without a byte order in its name.
    Utf16,
    Named(ingest::Charset),
}

impl Charset {
    /// Looks up a charset by its name in lower case.
    pub fn named(name: &str) -> Result<Charset, RestError> {
        match name.replace(['-', '_'], "").as_str() {
            "" => Ok(Charset::Utf8),
            "utf16" => Ok(Charset::Utf16),
            _ => ingest::Charset::named(name).map(Charset::Named).ok_or_else(|| unsupported(name)),
        }
    }

    /// Converts a body to UTF-8. Returns `None` if the body needs no conversion.
    pub fn decode(&self, body: &[u8], memory: &mut Memory) -> Result<Option<Vec<u8>>, RestError> {
        let charset = match (self, body) {
            (Charset::Utf8, _) | (_, []) => return Ok(None),
            (Charset::Named(charset), _) if charset.leaves_unchanged(body) => return Ok(None),
            (Charset::Named(charset), _) => *charset,
            (Charset::Utf16, [0xff, 0xfe, ..]) => ingest::Charset::UTF_16LE,
            (Charset::Utf16, [0xfe, 0xff, ..]) => ingest::Charset::UTF_16BE,
            // Senders disagree on the byte order of UTF-16 without a mark, so it is not guessed.
            (Charset::Utf16, _) => {
                return Err(RestError::unsupported(
                    "the body has no byte order mark; declare charset=utf-16le or \
                     charset=utf-16be, or send UTF-8",
                ));
            }
        };
        // The first pass only measures, so that the memory is charged before it is allocated.
        let mut size = 0;
        convert(body, charset, |text| size += text.len())?;
        memory.charge(size)?;
        let mut decoded = Vec::with_capacity(size);
        convert(body, charset, |text| decoded.extend_from_slice(text))?;
        Ok(Some(decoded))
    }
}

/// Hands the body to `each` as pieces of UTF-8.
fn convert(
    body: &[u8],
    charset: ingest::Charset,
    mut each: impl FnMut(&[u8]),
) -> Result<(), RestError> {
    let mut transcoder = Transcoder::new(charset);
    let mut pieces = body.chunks(PIECE_BYTES).peekable();
    let mut text = Vec::new();
    let mut line = 1;
    while let Some(piece) = pieces.next() {
        text.clear();
        let is_last = pieces.peek().is_none();
        let converted = transcoder.push(piece, is_last, &mut text);
        // After an error `text` ends at the fault, so `line` becomes the line of the fault.
        line += u64_of(memchr::memchr_iter(b'\n', &text).count());
        converted.map_err(|cause| RestError::bad_request(cause.to_string()).at_line(line))?;
        each(&text);
    }
    Ok(())
}

fn unsupported(name: &str) -> RestError {
    RestError::unsupported(format!("the charset {} is not supported; send UTF-8", quoted(name)))
}
