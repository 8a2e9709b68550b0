//! The envelope of the small JSON files and objects of tiered storage.
//!
//! ```text
//! {"version":1,"crc":...,"content":{...}}
//! ```
//!
//! `crc` is the CRC-32C of `content`, written without blanks and with its keys sorted.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::internals::text;

const VERSION: u64 = 1;

/// Why a document cannot be decoded. In a message, the error's text follows the document's name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unreadable {
    /// Its checksum or its structure is wrong.
    #[error("is damaged")]
    Damaged,
    /// It has a later version.
    #[error("was written by a newer uringlog")]
    Newer,
}

/// The document's bytes.
pub fn encode(content: &impl Serialize) -> Vec<u8> {
    let content = canonical(json!(content));
    let crc = crc32c::crc32c(content.as_bytes());
    format!("{{\"version\":{VERSION},\"crc\":{crc},\"content\":{content}}}\n").into_bytes()
}

/// Reads a document, also after an editor has changed its layout.
///
/// # Errors
/// [`Unreadable`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Unreadable> {
    serde_json::from_str(&content_of(bytes)?).map_err(|_| Unreadable::Damaged)
}

fn content_of(bytes: &[u8]) -> Result<String, Unreadable> {
    let whole = text::of(bytes).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let mut whole = whole.filter(Value::is_object).ok_or(Unreadable::Damaged)?;
    let content = canonical(whole["content"].take());
    match whole["version"].as_u64() {
        Some(VERSION) if whole["crc"] == crc32c::crc32c(content.as_bytes()) => Ok(content),
        Some(version) if VERSION < version => Err(Unreadable::Newer),
        Some(_) | None => Err(Unreadable::Damaged),
    }
}

fn canonical(mut content: Value) -> String {
    content.sort_all_objects();
    content.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_editor_changes_nothing_and_no_flipped_bit_goes_unnoticed() {
        let content = json!({"token": "abc", "inode": 12});
        let text = String::from_utf8(encode(&content)).expect("it is JSON");
        let saved = format!("\u{feff}{}", text.replace(',', ",\r\n  "));
        assert_eq!(decode(saved.as_bytes()), Ok(content.clone()));
        assert_eq!(decode::<Value>(br#"{"version":2}"#), Err(Unreadable::Newer));
        for bit in 0..8 * text.len() {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode::<Value>(&bytes).ok().is_none_or(|decoded| decoded == content),
                "bit {bit}"
            );
        }
    }
}
