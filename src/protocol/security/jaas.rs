//! Parses JAAS, Java's configuration of logins.
//!
//! The value of `sasl.jaas.config` is one login module: `CLASS FLAG name="value" ... ;`. A JAAS
//! file groups such modules into named entries: `NAME { MODULE ... };`.

use std::collections::BTreeMap;
use std::str::{Chars, FromStr};

/// One login module.
#[derive(Default)]
pub struct Jaas {
    /// The module's Java class.
    pub class: String,
    /// The module's options, by name.
    pub options: BTreeMap<String, String>,
}

/// The entries of a file, by name.
pub struct JaasFile(pub BTreeMap<String, Vec<Jaas>>);

#[derive(PartialEq)]
enum Token {
    /// A word, or a quoted string without its quotes.
    Text(String),
    OpenBrace,
    CloseBrace,
    Equals,
    Semicolon,
}

/// The kind of text that is parsed. Braces are tokens only in a file; in a setting they may be part
/// of a word.
#[derive(Clone, Copy, PartialEq)]
enum Syntax {
    Setting,
    File,
}

const NOT_CLOSED: &str = "a quote or comment is not closed";
const MALFORMED_ENTRY: &str = "write each entry as: NAME { MODULE; ... }; (with the semicolons)";
const MALFORMED_MODULE: &str =
    "write one module as: CLASS required name=\"value\" ...; (with the semicolon)";

impl FromStr for Jaas {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Jaas, &'static str> {
        let tokens = tokenize(text, Syntax::Setting).ok_or(NOT_CLOSED)?;
        Jaas::from_tokens(&tokens)
    }
}

impl FromStr for JaasFile {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<JaasFile, &'static str> {
        let tokens = tokenize(text, Syntax::File).ok_or(NOT_CLOSED)?;
        if has_hash_comment(text, &tokens) {
            return Err("# begins no comment there, for Java either; write //");
        }

        let mut entries = BTreeMap::new();
        let mut rest = &tokens[..];
        while !rest.is_empty() {
            let close_brace = rest.iter().position(|token| *token == Token::CloseBrace);
            let (entry, tail) = rest.split_at(close_brace.ok_or(MALFORMED_ENTRY)?);
            let [Token::Text(name), Token::OpenBrace, body @ ..] = entry else {
                return Err(MALFORMED_ENTRY);
            };
            let [Token::CloseBrace, Token::Semicolon, later_entries @ ..] = tail else {
                return Err(MALFORMED_ENTRY);
            };

            let modules = body
                .split_inclusive(|token| *token == Token::Semicolon)
                .map(Jaas::from_tokens)
                .collect::<Result<Vec<_>, _>>()?;
            let earlier_entry = entries.insert(name.clone(), modules);
            if earlier_entry.is_some() {
                return Err("two entries have the same name; keep one");
            }
            rest = later_entries;
        }
        Ok(JaasFile(entries))
    }
}

/// Whether a file seems to use `#` for a comment. Only an option's value may begin with `#`.
fn has_hash_comment(text: &str, tokens: &[Token]) -> bool {
    if text.trim_start().starts_with('#') {
        return true;
    }
    tokens.windows(2).any(|pair| match pair {
        [previous, Token::Text(word)] => *previous != Token::Equals && word.starts_with('#'),
        _ => false,
    })
}

impl Jaas {
    /// Formats the module as a value of `sasl.jaas.config`. The result includes the passwords.
    pub fn to_setting(&self) -> String {
        let options: Vec<_> = self
            .options
            .iter()
            .map(|(name, value)| format!("{}={}", quote(name), quote(value)))
            .collect();
        format!("{} required {};", self.class, options.join(" "))
    }

    fn from_tokens(tokens: &[Token]) -> Result<Jaas, &'static str> {
        let [Token::Text(class), Token::Text(flag), option_tokens @ .., Token::Semicolon] = tokens
        else {
            return Err(MALFORMED_MODULE);
        };
        let flag = flag.to_lowercase();
        if !matches!(flag.as_str(), "required" | "requisite" | "sufficient" | "optional") {
            return Err(MALFORMED_MODULE);
        }

        let mut options = BTreeMap::new();
        for option in option_tokens.chunks(3) {
            let [Token::Text(name), Token::Equals, Token::Text(value)] = option else {
                return Err(MALFORMED_MODULE);
            };
            options.insert(name.clone(), value.clone());
        }
        Ok(Jaas { class: class.clone(), options })
    }
}

fn quote(text: &str) -> String {
    let escaped = text.replace('\\', r"\\").replace('"', r#"\""#);
    format!("\"{escaped}\"")
}

/// Splits a text into tokens and drops its comments. Returns `None` if a quote or a comment is not
/// closed.
fn tokenize(text: &str, syntax: Syntax) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        if let Some(comment) = rest.strip_prefix("//") {
            rest = comment.split_once('\n').map_or("", |(_, after)| after);
        } else if let Some(comment) = rest.strip_prefix("/*") {
            let (_, after) = comment.split_once("*/")?;
            rest = after;
        } else if let Some(token) = punctuation(first, syntax) {
            tokens.push(token);
            rest = &rest[first.len_utf8()..];
        } else if is_quote(first) {
            let (string, after) = split_quoted(rest)?;
            tokens.push(Token::Text(string));
            rest = after;
        } else {
            let (word, after) = split_word(rest, syntax);
            tokens.push(Token::Text(word.to_owned()));
            rest = after;
        }
        rest = rest.trim_start();
    }
    Some(tokens)
}

fn punctuation(character: char, syntax: Syntax) -> Option<Token> {
    match character {
        '{' if syntax == Syntax::File => Some(Token::OpenBrace),
        '}' if syntax == Syntax::File => Some(Token::CloseBrace),
        '=' => Some(Token::Equals),
        ';' => Some(Token::Semicolon),
        _ => None,
    }
}

fn is_quote(character: char) -> bool {
    matches!(character, '"' | '\'')
}

/// Returns the word at the start of `text`, and the text after it.
fn split_word(text: &str, syntax: Syntax) -> (&str, &str) {
    let ends_word = |character: char| {
        character.is_whitespace() || is_quote(character) || punctuation(character, syntax).is_some()
    };
    let end = text.find(ends_word).unwrap_or(text.len());
    text.split_at(end)
}

/// Returns the value of the quoted string at the start of `text`, and the text after it.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    let mut characters = text.chars();
    let opening_quote = characters.next()?;
    let mut value = String::new();
    loop {
        let character = characters.next()?;
        if character == opening_quote {
            return Some((value, characters.as_str()));
        }
        let unescaped = if character == '\\' { read_escape(&mut characters)? } else { character };
        value.push(unescaped);
    }
}

/// Reads the escape that follows a backslash, as Java's `StreamTokenizer` does.
fn read_escape(characters: &mut Chars<'_>) -> Option<char> {
    let escape = characters.as_str();
    let character = match characters.next()? {
        'a' => '\x07',
        'b' => '\x08',
        't' => '\t',
        'n' => '\n',
        'v' => '\x0b',
        'f' => '\x0c',
        'r' => '\r',
        '0'..='7' => {
            let (code, after) = split_octal(escape)?;
            *characters = after.chars();
            char::from(code)
        }
        other => other,
    };
    Some(character)
}

/// Returns the longest octal number at the start of `text` that has at most three digits and fits
/// into a byte, and the text after it.
fn split_octal(text: &str) -> Option<(u8, &str)> {
    (1..=3).rev().find_map(|digit_count| {
        let (digits, after) = text.split_at_checked(digit_count)?;
        let code = u8::from_str_radix(digits, 8).ok()?;
        Some((code, after))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_java_reads_them() {
        let text = r#"a.B Required /* x="y" */ a = b user_ü='x";y' "c d"="\"\\\t\101//"; // e"#;
        let jaas: Jaas = text.parse().expect("valid");
        let options: Vec<_> =
            jaas.options.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(options, [("a", "b"), ("c d", "\"\\\tA//"), ("user_ü", "x\";y")]);
        for bad in ["", "a required", "a b;", "a required b;", "a required b='c;", "a optional; b;"]
        {
            assert!(bad.parse::<Jaas>().is_err(), "{bad}");
        }
    }
}
