//! Converts text in a named character encoding to UTF-8.

use encoding_rs::{DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::Cause;

/// A character encoding of the WHATWG Encoding Standard, in which ISO-8859-1 means Windows-1252.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Charset(&'static Encoding);

impl Charset {
    /// UTF-8, which needs no conversion.
    pub const UTF_8: Charset = Charset(UTF_8);
    /// UTF-16 with the low byte first.
    pub const UTF_16LE: Charset = Charset(UTF_16LE);
    /// UTF-16 with the high byte first.
    pub const UTF_16BE: Charset = Charset(UTF_16BE);

    /// Looks up an encoding by one of its names, in any case.
    pub fn named(name: &str) -> Option<Charset> {
        let bare_name = name.to_ascii_lowercase().replace(['-', '_'], "");
        let by_alias = match bare_name.as_str() {
            // The standard reads ASCII as Windows-1252, which would garble mislabelled UTF-8.
            "ascii" | "usascii" => Some(UTF_8),
            "utf16" | "utf16le" => Some(UTF_16LE),
            "utf16be" => Some(UTF_16BE),
            "windows1252" => Some(WINDOWS_1252),
            _ => None,
        };
        let by_label = |label: &str| Encoding::for_label_no_replacement(label.as_bytes());
        by_alias.or(by_label(name)).or(by_label(&bare_name)).map(Charset)
    }

    /// Whether the bytes mean the same in this encoding as in UTF-8.
    pub fn leaves_unchanged(self, bytes: &[u8]) -> bool {
        self == Charset::UTF_8 || (self.0.is_ascii_compatible() && bytes.is_ascii())
    }
}

/// Converts an input that arrives in pieces. A byte order mark overrides the charset.
pub struct Transcoder {
    decoder: encoding_rs::Decoder,
}

impl Transcoder {
    /// A transcoder at the start of an input.
    pub fn new(charset: Charset) -> Transcoder {
        Transcoder { decoder: charset.0.new_decoder() }
    }

    /// Appends the next piece to `text`, as UTF-8.
    ///
    /// # Errors
    /// [`Cause::NotInCharset`], after the text before the invalid bytes has been appended.
    pub fn push(&mut self, piece: &[u8], is_last: bool, text: &mut Vec<u8>) -> Result<(), Cause> {
        let start = text.len();
        let room = self.decoder.max_utf8_buffer_length_without_replacement(piece.len());
        text.resize(start + room.expect("a piece is far smaller than the address space"), 0);
        let (result, _, written) =
            self.decoder.decode_to_utf8_without_replacement(piece, &mut text[start..], is_last);
        text.truncate(start + written);
        match result {
            DecoderResult::InputEmpty => Ok(()),
            DecoderResult::Malformed(..) => {
                Err(Cause::NotInCharset(self.decoder.encoding().name()))
            }
            DecoderResult::OutputFull => unreachable!("the buffer has room for the worst case"),
        }
    }
}
