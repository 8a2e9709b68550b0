//! The value of `sasl.jaas.config`: `CLASS FLAG name="value" ... ;`, and the JAAS file, which has
//! such modules in named entries: `NAME { MODULE ... };`.

use std::collections::BTreeMap;
use std::str::FromStr;

/// One login module.
#[derive(Default)]
pub struct Jaas {
    /// The Java class.
    pub class: String,
    /// Its options.
    pub options: BTreeMap<String, String>,
}

/// The entries of a file, by name.
pub struct JaasFile(pub BTreeMap<String, Vec<Jaas>>);

#[derive(PartialEq)]
enum Token {
    Text(String),
    Open,
    Close,
    Equals,
    End,
}

const NOT_CLOSED: &str = "a quote or comment is not closed";

impl FromStr for Jaas {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Jaas, &'static str> {
        Jaas::of_tokens(&tokens(text, "").ok_or(NOT_CLOSED)?)
    }
}

impl FromStr for JaasFile {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<JaasFile, &'static str> {
        const FORM: &str = "write each entry as: NAME { MODULE; ... }; (with the semicolons)";
        let tokens = tokens(text, "{}").ok_or(NOT_CLOSED)?;
        let mut entries = BTreeMap::new();
        let mut rest = &tokens[..];
        let is_hashed = |it: &[Token]| match it {
            [before, Token::Text(word)] => *before != Token::Equals && word.starts_with('#'),
            _ => false,
        };
        if text.trim_start().starts_with('#') || tokens.windows(2).any(is_hashed) {
            return Err("# begins no comment there, for Java either; write //");
        }
        while !rest.is_empty() {
            let end = rest.iter().position(|it| *it == Token::Close).ok_or(FORM)?;
            let ([Token::Text(name), Token::Open, inner @ ..], [_, Token::End, after @ ..]) =
                rest.split_at(end)
            else {
                return Err(FORM);
            };
            let modules = inner.split_inclusive(|it| *it == Token::End).map(Jaas::of_tokens);
            if entries.insert(name.clone(), modules.collect::<Result<Vec<_>, _>>()?).is_some() {
                return Err("two entries have the same name; keep one");
            }
            rest = after;
        }
        Ok(JaasFile(entries))
    }
}

impl Jaas {
    /// As a value of `sasl.jaas.config`, with its passwords.
    pub fn to_setting(&self) -> String {
        let quoted = |it: &str| format!("\"{}\"", it.replace('\\', r"\\").replace('"', "\\\""));
        let options = self.options.iter().map(|it| format!("{}={}", quoted(it.0), quoted(it.1)));
        format!("{} required {};", self.class, Vec::from_iter(options).join(" "))
    }

    fn of_tokens(tokens: &[Token]) -> Result<Jaas, &'static str> {
        const FORM: &str = "write one module as: CLASS required name=\"value\" ...; (with the \
                            semicolon)";
        let [Token::Text(class), Token::Text(flag), options @ .., Token::End] = tokens else {
            return Err(FORM);
        };
        if !["required", "requisite", "sufficient", "optional"].contains(&&*flag.to_lowercase()) {
            return Err(FORM);
        }
        let option = |tokens: &[Token]| match tokens {
            [Token::Text(name), Token::Equals, Token::Text(value)] => {
                Ok((name.clone(), value.clone()))
            }
            _ => Err(FORM),
        };
        let options = options.chunks(3).map(option).collect::<Result<_, _>>()?;
        Ok(Jaas { class: class.clone(), options })
    }
}

/// `braces` are empty outside a file, where they may be part of a word.
fn tokens(mut text: &str, braces: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let (token, rest) = match text.as_bytes() {
            [] => return Some(tokens),
            [b'/', b'/', ..] => (None, text.split_once('\n').map_or("", |it| it.1)),
            [b'/', b'*', ..] => (None, text[2..].split_once("*/")?.1),
            [b'{', ..] if !braces.is_empty() => (Some(Token::Open), &text[1..]),
            [b'}', ..] if !braces.is_empty() => (Some(Token::Close), &text[1..]),
            [b'=', ..] => (Some(Token::Equals), &text[1..]),
            [b';', ..] => (Some(Token::End), &text[1..]),
            [b'"' | b'\'', ..] => unquoted(text).map(|it| (Some(Token::Text(it.0)), it.1))?,
            _ => {
                let is_mark = |it: char| "=;\"'".contains(it) || braces.contains(it);
                let end = text.find(|it: char| it.is_whitespace() || is_mark(it));
                let (word, rest) = text.split_at(end.unwrap_or(text.len()));
                (Some(Token::Text(word.to_owned())), rest)
            }
        };
        tokens.extend(token);
        text = rest;
    }
}

/// The quoted text at the start, with the escapes of Java's `StreamTokenizer`, and what follows.
fn unquoted(text: &str) -> Option<(String, &str)> {
    let mut rest = text.chars();
    let mut value = String::new();
    let quote = rest.next()?;
    loop {
        value.push(match rest.next()? {
            end if end == quote => return Some((value, rest.as_str())),
            '\\' => {
                let ahead = rest.as_str();
                let octal = |digits| u8::from_str_radix(ahead.get(..digits)?, 8).ok();
                match rest.next()? {
                    '0'..='7' => {
                        let (digits, code) = (1..=3).rev().find_map(|it| Some((it, octal(it)?)))?;
                        rest = ahead[digits..].chars();
                        char::from(code)
                    }
                    other => "abtnvfr"
                        .chars()
                        .zip('\x07'..)
                        .find(|it| it.0 == other)
                        .map_or(other, |it| it.1),
                }
            }
            other => other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_as_java_reads_them() {
        let text = r#"a.B Required /* x="y" */ a = b user_ü='x";y' "c d"="\"\\\t\101//"; // e"#;
        let jaas: Jaas = text.parse().expect("valid");
        let options = Vec::from_iter(jaas.options.iter().map(|(a, b)| (&**a, &**b)));
        assert_eq!(options, [("a", "b"), ("c d", "\"\\\tA//"), ("user_ü", "x\";y")]);
        for bad in ["", "a required", "a b;", "a required b;", "a required b='c;", "a optional; b;"]
        {
            assert!(bad.parse::<Jaas>().is_err(), "{bad}");
        }
    }
}
