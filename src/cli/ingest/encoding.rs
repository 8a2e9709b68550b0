//! Handles the encoding of an input. From the first bytes, it drops a byte order mark, chooses a
//! conversion to UTF-8, or recognizes a file that is no text at all.

use std::borrow::Cow;

use self::Content::{Refused, Text};
use super::{Cause, Charset, Transcoder};

pub(super) const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

const UTF_32: &str = "this is UTF-32; convert it: iconv -f UTF-32 -t UTF-8";

/// The meaning of the bytes that an input begins with.
#[derive(Clone, Copy)]
enum Content {
    Text(Charset),
    /// The input can't be read. The message names its kind and a remedy.
    Refused(&'static str),
}

/// The bytes that an input may begin with. If two signatures match, the first one counts.
const SIGNATURES: &[(&[u8], Content)] = &[
    (BYTE_ORDER_MARK, Text(Charset::UTF_8)),
    (b"\xff\xfe\0\0", Refused(UTF_32)),
    (b"\0\0\xfe\xff", Refused(UTF_32)),
    (b"\xff\xfe", Text(Charset::UTF_16LE)),
    (b"\xfe\xff", Text(Charset::UTF_16BE)),
    (
        b"\x1f\x8b",
        Refused("this is compressed with gzip; unpack it (or send Content-Encoding: gzip)"),
    ),
    (
        b"\x28\xb5\x2f\xfd",
        Refused("this is compressed with zstd; unpack it (or send its encoding)"),
    ),
    (
        b"\xd0\xcf\x11\xe0",
        Refused("this is an Excel spreadsheet (.xls) or the like; save it as CSV"),
    ),
    (b"PAR1\x15", Refused("this is a Parquet file; export it as CSV or NDJSON")),
    (b"SQLite format 3\0", Refused("this is a SQLite database; export a table as CSV")),
    (b"\xfd7zXZ\0", Refused("this is compressed with xz; unpack it")),
    (b"BZh91AY&SY", Refused("this is compressed with bzip2; unpack it")),
    (
        b"PK\x03\x04",
        Refused("this is a ZIP archive or a spreadsheet; unpack it, or save it as CSV"),
    ),
];

enum State {
    /// The bytes so far may be the start of a signature.
    Start(Vec<u8>),
    Utf8,
    Converting(Transcoder),
    /// The input can't be decoded beyond what has been returned.
    Failed(Cause),
}

/// Turns the pieces of an input into UTF-8.
pub(super) struct Decoder {
    /// The encoding of an input without a signature.
    declared: Charset,
    state: State,
}

impl Decoder {
    pub(super) fn new(declared: Charset) -> Decoder {
        Decoder { declared, state: State::Start(Vec::new()) }
    }

    /// Returns the text of a piece. After a [`Decoder::failure`], no more text is returned.
    pub(super) fn decode<'a>(&mut self, piece: &'a [u8], is_last: bool) -> Cow<'a, [u8]> {
        match &mut self.state {
            State::Start(held) if held.is_empty() => self.begin(piece, is_last),
            State::Start(held) => {
                let joined = [held.as_slice(), piece].concat();
                Cow::Owned(self.begin(&joined, is_last).into_owned())
            }
            State::Utf8 => Cow::Borrowed(piece),
            State::Converting(transcoder) => {
                let mut text = Vec::new();
                if let Err(cause) = transcoder.push(piece, is_last, &mut text) {
                    self.state = State::Failed(cause);
                }
                Cow::Owned(text)
            }
            State::Failed(_) => Cow::Borrowed(&[]),
        }
    }

    pub(super) fn failure(&self) -> Option<Cause> {
        if let State::Failed(cause) = &self.state { Some(cause.clone()) } else { None }
    }

    /// Looks for a signature in the first `bytes` of the input, and decodes the bytes after it.
    fn begin<'a>(&mut self, bytes: &'a [u8], is_last: bool) -> Cow<'a, [u8]> {
        let may_grow_into =
            |signature: &[u8]| signature.len() > bytes.len() && signature.starts_with(bytes);
        if !is_last && SIGNATURES.iter().any(|(signature, _)| may_grow_into(signature)) {
            self.state = State::Start(bytes.to_vec());
            return Cow::Borrowed(&[]);
        }

        let matching = SIGNATURES.iter().find(|(signature, _)| bytes.starts_with(signature));
        let (signature, content) = matching.copied().unwrap_or((&[], Text(self.declared)));
        self.state = match content {
            Text(charset) if charset == Charset::UTF_8 => State::Utf8,
            Text(charset) => State::Converting(Transcoder::new(charset)),
            Refused(message) => State::Failed(Cause::NotText(message)),
        };
        self.decode(&bytes[signature.len()..], is_last)
    }
}

/// Returns a record as text, if it is UTF-8.
pub(super) fn text(record: &[u8]) -> Result<&str, Cause> {
    // In UTF-16, every other byte of ASCII text is zero.
    if let [0, _, 0, ..] | [_, 0, _, 0, ..] | [_, 0] = record {
        return Err(Cause::NotText(
            "this looks like UTF-16 without a byte order mark; give --encoding utf-16le or \
             utf-16be (over HTTP, as the charset in Content-Type)",
        ));
    }
    std::str::from_utf8(record).map_err(|_| Cause::NotUtf8)
}
