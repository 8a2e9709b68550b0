//! Java's properties, as `java.util.Properties#load` reads them, with the line of each.

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// A name and its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Property {
    /// Where it begins, from 1.
    pub line: usize,
    /// `None` when a `\u` lacks its four hex digits.
    pub pair: Option<(String, String)>,
    /// What stands before a `=` in each of its further lines.
    pub inner_names: Vec<String>,
}

/// All properties in their order, repeated ones too.
pub fn parse(text: &str) -> Vec<Property> {
    let text = text.replace("\r\n", "\n");
    // `cat` leaves the byte order marks of all files in its output.
    let lines = text.split(['\n', '\r']).map(|it| it.trim_start_matches('\u{feff}'));
    let mut lines = (1..).zip(lines.map(|it| it.trim_start_matches(BLANKS)));
    let mut properties = Vec::new();
    while let Some((line, mut part)) = lines.next() {
        if part.is_empty() || part == "\\" || part.starts_with(['#', '!']) {
            continue;
        }
        let mut joined = part.to_owned();
        let mut inner_names = Vec::new();
        while (part.len() - part.trim_end_matches('\\').len()) % 2 == 1 {
            joined.pop();
            part = lines.next().map_or("", |(_, next)| next);
            joined.push_str(part);
            inner_names.extend(part.split_once('=').map(|it| it.0.trim_end().to_owned()));
        }
        let (name, value) = split(&joined);
        properties.push(Property {
            line,
            pair: unescaped(name).zip(unescaped(value)),
            inner_names,
        });
    }
    properties
}

/// A value as it is written so that [`parse`] reads it back.
pub fn escaped(value: &str) -> String {
    let mut out = String::with_capacity(value.len());
    for character in value.chars() {
        match character {
            '=' | ':' | '#' | '!' | '\\' | ' ' => out.extend(['\\', character]),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\x0c' => out.push_str("\\f"),
            _ => out.push(character),
        }
    }
    out
}

fn split(line: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = line.find(|character| {
        let ends = !is_escaped && (matches!(character, '=' | ':') || BLANKS.contains(&character));
        is_escaped = !is_escaped && character == '\\';
        ends
    });
    let (name, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start_matches(BLANKS);
    (name, rest.strip_prefix(['=', ':']).unwrap_or(rest).trim_start_matches(BLANKS))
}

fn unescaped(text: &str) -> Option<String> {
    // In Java's units, since two escapes may be the halves of one character.
    let mut units = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(first) = rest.next() {
        let character = match if first == '\\' { rest.next() } else { None } {
            None => first,
            Some('t') => '\t',
            Some('n') => '\n',
            Some('r') => '\r',
            Some('f') => '\x0c',
            Some('u') => {
                let unit = (0..4).try_fold(0, |sum, _| Some(sum * 16 + rest.next()?.to_digit(16)?));
                units.push(u16::try_from(unit?).expect("four hex digits"));
                continue;
            }
            Some(itself) => itself,
        };
        units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected: &[&str]) {
        let shown = |Property { line, pair, .. }| match pair {
            Some((name, value)) => format!("{line} {name}|{value}"),
            None => format!("{line} bad"),
        };
        assert_eq!(parse(text).into_iter().map(shown).collect::<Vec<_>>(), expected);
    }

    #[test]
    fn separators_and_comments() {
        check("a=1\n b : 2\nc\t3 \nd\ne==#", &["1 a|1", "2 b|2", "3 c|3 ", "4 d|", "5 e|=#"]);
        check("# a=1\\\nb=2\n  ! c\n\n", &["2 b|2"]);
    }

    #[test]
    fn an_odd_number_of_backslashes_continues_a_line() {
        check("a=1,\\\n   #2\nb=\\\\\nc=3\\", &["1 a|1,#2", "3 b|\\", "4 c|3"]);
        check("a=1\\\n\nb=2\\ \nc", &["1 a|1", "3 b|2 ", "4 c|"]);
    }

    #[test]
    fn lines_end_in_any_of_the_three_ways() {
        check("a=1\r\nb=2\rc=3,\\\r\n 4\nd=5\r", &["1 a|1", "2 b|2", "3 c|3,4", "5 d|5"]);
    }

    #[test]
    fn escapes() {
        check(r"a\=\ b=P\://\u00e4\t\ud83d\ude00\q", &["1 a= b|P://ä\t😀q"]);
        check("a=C:\\users\nb=\\u12", &["1 bad", "2 bad"]);
    }
}
