//! Applies the `charset` of a request's `Content-Type` to its body.

use super::memory::Memory;
use crate::rest::error::RestError;
use crate::security::quoted;

/// The character encoding that a request declares.
#[derive(Clone, Debug, Default)]
pub enum Charset {
    /// UTF-8, ASCII or no declaration.
    #[default]
    Utf8,
    /// A charset of this name, which is accepted as long as the body is ASCII. Java's HTTP clients
    /// declare ISO-8859-1 by default.
    Latin(String),
    /// UTF-16, with the byte order that its name states.
    Utf16(Option<CodeUnit>),
}

/// Reads a code unit of UTF-16 in one byte order.
type CodeUnit = fn([u8; 2]) -> u16;

impl Charset {
    /// Looks up a charset by its name in lower case.
    pub fn named(name: &str) -> Result<Charset, RestError> {
        match name.replace(['-', '_'], "").as_str() {
            "" | "utf8" | "usascii" | "ascii" => Ok(Charset::Utf8),
            "iso88591" | "latin1" | "windows1252" => Ok(Charset::Latin(name.to_owned())),
            "utf16" => Ok(Charset::Utf16(None)),
            "utf16le" => Ok(Charset::Utf16(Some(u16::from_le_bytes))),
            "utf16be" => Ok(Charset::Utf16(Some(u16::from_be_bytes))),
            _ => Err(unsupported(name)),
        }
    }

    /// Converts a body to UTF-8. Returns `None` if the body needs no conversion.
    pub fn decode(&self, body: &[u8], memory: &mut Memory) -> Result<Option<Vec<u8>>, RestError> {
        let stated = match self {
            Charset::Latin(name) if !body.is_ascii() => return Err(unsupported(name)),
            Charset::Utf8 | Charset::Latin(_) => return Ok(None),
            Charset::Utf16(stated) => *stated,
        };
        // Senders disagree on the byte order of UTF-16 without a mark, so it is not guessed.
        let (unit, text): (CodeUnit, &[u8]) = match (body, stated) {
            ([], _) => return Ok(None),
            ([0xff, 0xfe, text @ ..], _) => (u16::from_le_bytes, text),
            ([0xfe, 0xff, text @ ..], _) => (u16::from_be_bytes, text),
            (_, Some(unit)) => (unit, body),
            (_, None) => {
                return Err(RestError::unsupported(
                    "the body has no byte order mark; declare charset=utf-16le or \
                     charset=utf-16be, or send UTF-8",
                ));
            }
        };
        from_utf16(text, unit, memory).map(Some)
    }
}

fn from_utf16(text: &[u8], unit: CodeUnit, memory: &mut Memory) -> Result<Vec<u8>, RestError> {
    let (pairs, odd_byte) = text.as_chunks::<2>();
    let characters = || char::decode_utf16(pairs.iter().copied().map(unit));
    let invalid = |line| {
        RestError::bad_request("the body is not valid UTF-16, which its charset declares").at(line)
    };
    let (mut size, mut line) = (0, 1);
    for character in characters() {
        let character = character.map_err(|_| invalid(line))?;
        size += character.len_utf8();
        line += u64::from(character == '\n');
    }
    if !odd_byte.is_empty() {
        return Err(invalid(line));
    }
    memory.charge(size)?;
    let mut decoded = String::with_capacity(size);
    decoded.extend(characters().flatten());
    Ok(decoded.into_bytes())
}

fn unsupported(name: &str) -> RestError {
    RestError::unsupported(format!("the charset {} is not supported; send UTF-8", quoted(name)))
}
