//! The value of `sasl.jaas.config`: `CLASS FLAG name="value" ... ;`.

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

enum Token {
    Text(String),
    Equals,
    End,
}

impl FromStr for Jaas {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Jaas, &'static str> {
        const FORM: &str = "write one module as: CLASS required name=\"value\" ...; (with the \
                            semicolon)";
        let tokens = tokens(text).ok_or("a quote or comment is not closed")?;
        let [Token::Text(class), Token::Text(flag), options @ .., Token::End] = &tokens[..] else {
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

fn tokens(mut text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    loop {
        text = text.trim_start();
        let (token, rest) = match text.as_bytes() {
            [] => return Some(tokens),
            [b'/', b'/', ..] => (None, text.split_once('\n').map_or("", |it| it.1)),
            [b'/', b'*', ..] => (None, text[2..].split_once("*/")?.1),
            [b'=', ..] => (Some(Token::Equals), &text[1..]),
            [b';', ..] => (Some(Token::End), &text[1..]),
            [b'"' | b'\'', ..] => unquoted(text).map(|it| (Some(Token::Text(it.0)), it.1))?,
            _ => {
                let end = text.find(|it: char| it.is_whitespace() || "=;\"'".contains(it));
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
    let (mut rest, mut value) = (text.chars(), String::new());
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
