//! From a line as an editor or another program wrote it to a key and a value.

use crate::cli::args::clients::LineFormat;

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// Key and value; `None` is null.
pub(super) type Fields<'a> = (Option<&'a [u8]>, Option<&'a [u8]>);

/// Why a line is no record.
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
    /// The lines of a chunk, without their newlines; a whole file is one.
    pub(super) fn lines<'a>(&self, chunk: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
        let (bytes, count) = match self.whole {
            true => (chunk, 1),
            false => (chunk.strip_suffix(b"\n").unwrap_or(chunk), usize::MAX),
        };
        // What an editor saves of an empty file.
        let is_empty = self.is_text() && chunk == BYTE_ORDER_MARK;
        bytes.splitn(if is_empty { 0 } else { count }, |byte| *byte == b'\n')
    }

    /// Looks at the first chunk of an input: a warning where it doesn't look like lines of text.
    pub(super) fn sniff(&self, chunk: &[u8]) -> Result<Option<&'static str>, LineError> {
        if !self.is_text() {
            return Ok(None);
        }
        let has_zero = chunk.contains(&0);
        let is_separator = |byte| self.key_separator.as_ref().is_some_and(|it| it.contains(&byte));
        match chunk {
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(LineError::Utf16),
            [0x1f, 0x8b, 0x08, ..] => Err(LineError::Compressed("gzip")),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => Err(LineError::Compressed("zstd")),
            _ if has_zero && !is_separator(0) => {
                Ok(Some("looks binary, and is cut at each newline; --whole sends it as one record"))
            }
            _ if !chunk.contains(&b'\n') && chunk.trim_ascii_end().contains(&b'\r') => Ok(Some(
                r"has carriage returns and no newline, so it is one line; tr '\r' '\n' mends that",
            )),
            _ => Ok(None),
        }
    }

    /// The record of a line. A blank line among lines with keys has none.
    pub(super) fn fields<'a>(
        &'a self,
        mut line: &'a [u8],
    ) -> Result<Option<Fields<'a>>, LineError> {
        if self.is_text() {
            // In any line, since `cat` leaves the marks of all files in its output.
            line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
            // Python's csv module ends a line with two of them on Windows.
            while let Some(shorter) = line.strip_suffix(b"\r") {
                line = shorter;
            }
        }
        let (key, value) = match self.key_separator.as_deref() {
            None => (self.key.as_deref().map(str::as_bytes), line),
            Some(separator) => match line.windows(separator.len()).position(|it| it == separator) {
                Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
                None if self.allow_missing_key => (None, line),
                None if line.trim_ascii().is_empty() => return Ok(None),
                None => return Err(LineError::NoSeparator(separator.to_vec())),
            },
        };
        let null = if self.null_empty { Some("") } else { self.null_marker.as_deref() };
        let is_there = |field: &&[u8]| null.map(str::as_bytes) != Some(field);
        Ok(Some((key.filter(is_there), Some(value).filter(is_there))))
    }

    fn is_text(&self) -> bool {
        !self.raw && !self.whole
    }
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
        let text = |it: Option<&[u8]>| String::from_utf8_lossy(it.unwrap_or(b"-")).into_owned();
        let record = |line| match produce.format.fields(line) {
            Ok(fields) => fields.map(|(key, value)| format!("{}|{}", text(key), text(value))),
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
