//! Splits plain input into lines, and each line into a key and a value.

use crate::cli::args::clients::LineFormat;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// The key and the value of a record. `None` stands for null.
pub(super) struct Fields<'a> {
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
}

/// The reason why a line can't become a record.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum LineError {
    #[error(
        "no key separator {:?}; --allow-missing-key sends such lines without a key",
        String::from_utf8_lossy(.0)
    )]
    NoSeparator(Vec<u8>),
    #[error("this is UTF-16; give --encoding utf-16, or send its bytes with --raw or --whole")]
    Utf16,
    #[error("this is compressed with {0}; unpack it ({0} -dc), or send its bytes with --whole")]
    Compressed(&'static str),
}

impl LineFormat {
    /// Returns the lines of a chunk without their newlines. With `--whole`, the chunk is one line.
    pub(super) fn lines<'a>(&self, chunk: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let lines_max = if self.whole {
            1
        } else if self.is_text() && chunk == BYTE_ORDER_MARK {
            // Some editors save an empty file as a lone byte order mark.
            0
        } else {
            usize::MAX
        };
        let bytes = if self.whole { chunk } else { chunk.strip_suffix(b"\n").unwrap_or(chunk) };
        bytes.splitn(lines_max, |byte| *byte == b'\n')
    }

    /// Checks the first chunk of an input. Fails for UTF-16 and compressed data, and returns a
    /// warning for other data that doesn't look like lines of text.
    pub(super) fn sniff(&self, chunk: &[u8]) -> Result<Option<&'static str>, LineError> {
        if !self.is_text() {
            return Ok(None);
        }
        let has_zero = chunk.contains(&0);
        let separator_has_zero =
            self.key_separator.as_ref().is_some_and(|separator| separator.contains(&0));
        match chunk {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(LineError::Utf16),
            [0x1f, 0x8b, 0x08, ..] => Err(LineError::Compressed("gzip")),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Err(LineError::Compressed("zstd")),
            _ if has_zero && !separator_has_zero => {
                Ok(Some("looks binary, and is cut at each newline; --whole sends it as one record"))
            }
            _ if !chunk.contains(&b'\n') && chunk.trim_ascii_end().contains(&b'\r') => Ok(Some(
                r"has carriage returns and no newline, so it is one line; tr '\r' '\n' mends that",
            )),
            _ => Ok(None),
        }
    }

    /// Splits a line into key and value. Returns `None` for a blank line if keys are required.
    pub(super) fn fields<'a>(
        &'a self,
        mut line: &'a [u8],
    ) -> Result<Option<Fields<'a>>, LineError> {
        if self.is_text() {
            // Any line may begin with a byte order mark, since `cat` keeps the mark of each file.
            line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
            // Python's csv module ends a line with two carriage returns on Windows.
            while let Some(shorter) = line.strip_suffix(b"\r") {
                line = shorter;
            }
        }
        let (key, value) = match self.key_separator.as_deref() {
            None => (self.key.as_deref().map(str::as_bytes), line),
            Some(separator) => match find(line, separator) {
                Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
                None if self.allow_missing_key => (None, line),
                None if line.trim_ascii().is_empty() => return Ok(None),
                None => return Err(LineError::NoSeparator(separator.to_vec())),
            },
        };
        Ok(Some(Fields {
            key: key.and_then(|key| self.unless_null(key)),
            value: self.unless_null(value),
        }))
    }

    /// Returns the field, or `None` if it is the text that stands for null.
    fn unless_null<'a>(&self, field: &'a [u8]) -> Option<&'a [u8]> {
        let null_text = if self.null_empty { Some("") } else { self.null_marker.as_deref() };
        let is_null = null_text.is_some_and(|text| text.as_bytes() == field);
        if is_null { None } else { Some(field) }
    }

    /// Whether the input is text, whose byte order marks and carriage returns are removed.
    fn is_text(&self) -> bool {
        !self.raw && !self.whole
    }
}

/// Returns the position of the first `separator` in the line.
fn find(line: &[u8], separator: &[u8]) -> Option<usize> {
    line.windows(separator.len()).position(|window| window == separator)
}

#[cfg(test)]
mod tests {
    use crate::cli::args::Command;
    use crate::cli::args::tests::parsed;

    /// Records as `key|value`, null as `-`.
    fn check(options: &str, input: &str, expected: &[&str]) {
        let Ok(Command::Produce(produce)) = parsed(&format!("produce t {options}")) else {
            panic!("{options}")
        };
        let text =
            |field: Option<&[u8]>| String::from_utf8_lossy(field.unwrap_or(b"-")).into_owned();
        let record = |line| match produce.format.fields(line) {
            Ok(fields) => {
                fields.map(|fields| format!("{}|{}", text(fields.key), text(fields.value)))
            }
            Err(_) => Some("refused".to_owned()),
        };
        let found: Vec<_> = produce.format.lines(input.as_bytes()).filter_map(record).collect();
        assert_eq!(found, expected, "{options}");
    }

    #[test]
    fn keys_end_at_the_first_separator() {
        check("-K :", "a:b:c\n:b\nk:\n\nab\n", &["a|b:c", "|b", "k|", "refused"]);
        check("-K : --allow-missing-key", "a:b\nab\n\n", &["a|b", "-|ab", "-|"]);
        check("-K =>", "a=>b", &["a|b"]);
        check(r"-K \t", "a\tb", &["a|b"]);
        check(r"-K \x1f", "a\x1fb", &["a|b"]);
        check(r"-K \", r"a\b", &["a|b"]);
        check("", "a:b\n\nc", &["-|a:b", "-|", "-|c"]);
        check("--key k", "a:b", &["k|a:b"]);
    }

    #[test]
    fn what_windows_adds_goes_unless_it_is_wanted() {
        check("-K ;", "\u{feff}a;1\r\n\r\n\u{feff}b;2\r3\r\n", &["a|1", "b|2\r3"]);
        check("-K ;", "a;1\r\r\n", &["a|1"]);
        check("", "\u{feff}", &[]);
        check("-K ; --raw", "\u{feff}a;1\r\n", &["\u{feff}a|1\r"]);
        check("--whole", "\u{feff}a\r\nb\n", &["-|\u{feff}a\r\nb\n"]);
    }

    #[test]
    fn null_has_a_spelling() {
        check("-K : -Z", "k:\r\n:v\n", &["k|-", "-|v"]);
        check("-K : --null-marker NULL", "k:NULL\nk:\n", &["k|-", "k|"]);
        check("--whole --key k -Z", "", &["k|-"]);
    }
}
