//! Parses properties as `java.util.Properties#load` does, and keeps their line numbers.

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// A name and its value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Property {
    /// The line on which the property begins, counted from 1.
    pub line: usize,
    /// The name and the value, or `None` if either has an invalid `\u` escape.
    pub pair: Option<(String, String)>,
    /// The text before the first `=` of each continuation line. It lets the caller notice a stray
    /// backslash that has joined two properties.
    pub inner_names: Vec<String>,
}

/// Returns all properties in their order, including those with a repeated name.
pub fn parse(text: &str) -> Vec<Property> {
    let text = text.replace("\r\n", "\n");
    let lines = text.split(['\n', '\r']).map(trim_line_start);
    let mut numbered_lines = (1..).zip(lines);

    let mut properties = Vec::new();
    while let Some((line_number, mut line)) = numbered_lines.next() {
        let is_blank = line.is_empty() || line == "\\";
        let is_comment = line.starts_with(['#', '!']);
        if is_blank || is_comment {
            continue;
        }

        let mut logical_line = line.to_owned();
        let mut inner_names = Vec::new();
        while is_continued(line) {
            logical_line.pop(); // The backslash.
            line = numbered_lines.next().map_or("", |(_, next_line)| next_line);
            logical_line.push_str(line);
            if let Some((inner_name, _)) = line.split_once('=') {
                inner_names.push(inner_name.trim_end().to_owned());
            }
        }

        let (name, value) = split_name_and_value(&logical_line);
        let pair = unescaped(name).zip(unescaped(value));
        properties.push(Property { line: line_number, pair, inner_names });
    }
    properties
}

/// Removes leading blanks and byte order marks. Any line may have such a mark, because `cat` keeps
/// the marks of all the files that it joins.
fn trim_line_start(line: &str) -> &str {
    line.trim_start_matches('\u{feff}').trim_start_matches(BLANKS)
}

/// Whether the line ends in a backslash that is not itself escaped.
fn is_continued(line: &str) -> bool {
    let trailing_backslashes = line.len() - line.trim_end_matches('\\').len();
    trailing_backslashes % 2 == 1
}

/// Escapes a value so that [`parse`] reads it back unchanged.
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

/// Splits a line at its separator: `=`, `:` or a blank. Blanks around the separator are dropped.
fn split_name_and_value(line: &str) -> (&str, &str) {
    let (name, rest) = line.split_at(name_length(line));
    let rest = rest.trim_start_matches(BLANKS);
    let rest = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (name, rest.trim_start_matches(BLANKS))
}

/// The number of bytes before the first separator that is not escaped.
fn name_length(line: &str) -> usize {
    let mut is_escaped = false;
    for (position, character) in line.char_indices() {
        if is_escaped {
            is_escaped = false;
        } else if character == '\\' {
            is_escaped = true;
        } else if matches!(character, '=' | ':') || BLANKS.contains(&character) {
            return position;
        }
    }
    line.len()
}

/// Resolves the escapes. Returns `None` if a `\u` lacks its four hexadecimal digits, or is an
/// unpaired surrogate.
fn unescaped(text: &str) -> Option<String> {
    // The text is built in UTF-16, because two escapes may be the halves of one character.
    let mut code_units = Vec::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(mut character) = characters.next() {
        if character == '\\' {
            character = match characters.next() {
                None => '\\',
                Some('t') => '\t',
                Some('n') => '\n',
                Some('r') => '\r',
                Some('f') => '\x0c',
                Some('u') => {
                    code_units.push(take_code_unit(&mut characters)?);
                    continue;
                }
                Some(literal) => literal,
            };
        }
        code_units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&code_units).ok()
}

/// Takes the four hexadecimal digits of a `\u` escape.
fn take_code_unit(characters: &mut std::str::Chars<'_>) -> Option<u16> {
    let mut code_unit = 0;
    for _ in 0..4 {
        let digit = characters.next()?.to_digit(16)?;
        code_unit = code_unit * 16 + digit;
    }
    Some(u16::try_from(code_unit).expect("four hex digits"))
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
