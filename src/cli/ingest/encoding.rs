//! The first bytes of an input: a byte order mark is dropped, UTF-16 is converted, and what is no
//! text at all is named.

use std::borrow::Cow;

use super::Cause;

pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const UTF_32: &str = "this is UTF-32; convert it: iconv -f UTF-32 -t UTF-8";
const BAD_UTF_16: &str = "the input begins as UTF-16, but here it is not valid UTF-16";

/// How an input may begin, and what follows then. Of two that fit, the first counts.
const SIGNATURES: &[(&[u8], Result<Encoding, &str>)] = &[
    (BYTE_ORDER_MARK, Ok(Encoding::Utf8)),
    (b"\xff\xfe\0\0", Err(UTF_32)),
    (b"\0\0\xfe\xff", Err(UTF_32)),
    (b"\xff\xfe", Ok(Encoding::Utf16Little)),
    (b"\xfe\xff", Ok(Encoding::Utf16Big)),
    (b"\x1f\x8b", Err("this is compressed with gzip; unpack it (or send Content-Encoding: gzip)")),
    (b"\x28\xb5\x2f\xfd", Err("this is compressed with zstd; unpack it (or send its encoding)")),
    (b"\xd0\xcf\x11\xe0", Err("this is an Excel spreadsheet (.xls) or the like; save it as CSV")),
    (b"PAR1\x15", Err("this is a Parquet file; export it as CSV or NDJSON")),
    (b"SQLite format 3\0", Err("this is a SQLite database; export a table as CSV")),
    (b"\xfd7zXZ\0", Err("this is compressed with xz; unpack it")),
    (b"BZh91AY&SY", Err("this is compressed with bzip2; unpack it")),
    (b"PK\x03\x04", Err("this is a ZIP archive or a spreadsheet; unpack it, or save it as CSV")),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Encoding {
    Utf8,
    Utf16Little,
    Utf16Big,
}

/// Turns the pieces of an input into UTF-8.
#[derive(Default)]
pub(super) struct Decoder {
    encoding: Option<Encoding>,
    /// The start of a signature or of a character.
    held: Vec<u8>,
    /// Why the input can't be decoded beyond what has been returned.
    failure: Option<&'static str>,
}

impl Decoder {
    /// The text of a piece, up to a [`Decoder::failure`].
    pub(super) fn decode<'a>(&mut self, piece: &'a [u8], is_last: bool) -> Cow<'a, [u8]> {
        if self.held.is_empty() {
            return self.decode_joined(piece, is_last);
        }
        let mut joined = std::mem::take(&mut self.held);
        joined.extend_from_slice(piece);
        Cow::Owned(self.decode_joined(&joined, is_last).into_owned())
    }

    pub(super) fn failure(&self) -> Option<Cause> {
        self.failure.map(Cause::NotText)
    }

    fn decode_joined<'a>(&mut self, mut bytes: &'a [u8], is_last: bool) -> Cow<'a, [u8]> {
        if self.encoding.is_none() {
            let may_become = |it: &[u8]| it.len() > bytes.len() && it.starts_with(bytes);
            if !is_last && SIGNATURES.iter().any(|(signature, _)| may_become(signature)) {
                self.held = bytes.to_vec();
                return Cow::Borrowed(&[]);
            }
            let found = SIGNATURES.iter().find(|(signature, _)| bytes.starts_with(signature));
            let (signature, meaning) = found.copied().unwrap_or((&[], Ok(Encoding::Utf8)));
            bytes = &bytes[signature.len()..];
            (self.encoding, self.failure) = (meaning.ok(), meaning.err());
        }
        match self.encoding {
            None => Cow::Borrowed(&[]),
            Some(Encoding::Utf8) => Cow::Borrowed(bytes),
            Some(Encoding::Utf16Little) => self.utf16(bytes, is_last, u16::from_le_bytes).into(),
            Some(Encoding::Utf16Big) => self.utf16(bytes, is_last, u16::from_be_bytes).into(),
        }
    }

    fn utf16(&mut self, bytes: &[u8], is_last: bool, unit: fn([u8; 2]) -> u16) -> Vec<u8> {
        let (pairs, _) = bytes.as_chunks::<2>();
        let (mut text, mut used) = (String::with_capacity(pairs.len()), 0);
        for character in char::decode_utf16(pairs.iter().copied().map(unit)).map_while(Result::ok) {
            text.push(character);
            used += 2 * character.len_utf16();
        }
        // A character has at most four bytes, so fewer may be the start of one.
        match &bytes[used..] {
            [] => {}
            rest if rest.len() < 4 && !is_last => self.held = rest.to_vec(),
            _ => self.failure = Some(BAD_UTF_16),
        }
        text.into_bytes()
    }
}

/// A record as text.
pub(super) fn text(record: &[u8]) -> Result<&str, Cause> {
    if let [0, _, 0, ..] | [_, 0, _, 0, ..] | [_, 0] = record {
        return Err(Cause::NotText(
            "this looks like UTF-16 without a byte order mark; convert it: iconv -f UTF-16LE -t \
             UTF-8",
        ));
    }
    std::str::from_utf8(record).map_err(|_| Cause::NotUtf8)
}
