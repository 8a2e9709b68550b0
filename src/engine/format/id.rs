//! Kafka's way of writing 16-byte ids: 22 characters of URL-safe base64 without padding.

use std::fmt;

use crate::units::{TopicId, u64_of};

const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const ID_BYTES: usize = 16;
/// The number of characters in an encoded id.
pub const ID_CHARACTERS: usize = 22;
const CHARACTER_BITS: u32 = 6;
/// The last character carries only two bits of the id.
const LAST_CHARACTER_BITS: u32 = 128 - 21 * CHARACTER_BITS;
/// The low four bits of the last character are zero.
const PADDING_BITS: u32 = CHARACTER_BITS - LAST_CHARACTER_BITS;

/// The fixed id of the metadata topic; written `AAAAAAAAAAAAAAAAAAAAAQ`.
pub const CLUSTER_METADATA_ID: TopicId = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// Kafka reserves the ids below this number for special topics and directories.
const RESERVED: u128 = 100;

/// The reason why a text is not an id.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum IdError {
    /// The text does not have 22 characters. The field is its length in bytes.
    #[error("an id has {ID_CHARACTERS} characters, this text has {0} bytes")]
    Length(u64),
    /// The character at this index is not URL-safe base64, or sets one of the padding bits.
    #[error("character {0} of the id is not one of URL-safe base64 or not possible there")]
    Character(u64),
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&encode(self.0))
    }
}

impl fmt::Debug for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Encodes an id as text.
pub fn encode(id: [u8; ID_BYTES]) -> String {
    let number = u128::from_be_bytes(id);
    let mut text = String::with_capacity(ID_CHARACTERS);
    let mut bits_left = u128::BITS;
    while bits_left >= CHARACTER_BITS {
        bits_left -= CHARACTER_BITS;
        text.push(character_of(number >> bits_left));
    }
    text.push(character_of(number << PADDING_BITS));
    text
}

/// Reads an id; the text must be exactly as [`encode`] writes it.
///
/// # Errors
/// [`IdError`].
pub fn decode(text: &str) -> Result<[u8; ID_BYTES], IdError> {
    let (last_character, full_characters) = match text.as_bytes() {
        [front @ .., last] if text.len() == ID_CHARACTERS => (*last, front),
        _ => return Err(IdError::Length(u64_of(text.len()))),
    };

    let mut number = 0_u128;
    for (index, &character) in full_characters.iter().enumerate() {
        let bits = bits_of(character).ok_or(IdError::Character(u64_of(index)))?;
        number = (number << CHARACTER_BITS) | bits;
    }

    let invalid_last_character = IdError::Character(u64_of(full_characters.len()));
    let bits = bits_of(last_character).ok_or(invalid_last_character)?;
    let padding = bits & ((1 << PADDING_BITS) - 1);
    if padding != 0 {
        return Err(invalid_last_character);
    }
    number = (number << LAST_CHARACTER_BITS) | (bits >> PADDING_BITS);
    Ok(number.to_be_bytes())
}

/// Whether Kafka reserves the id for a special meaning, such as "none", "lost" or "unassigned".
pub fn is_reserved(id: [u8; ID_BYTES]) -> bool {
    u128::from_be_bytes(id) < RESERVED
}

/// The character that encodes the low six bits of `bits`.
fn character_of(bits: u128) -> char {
    let index = usize::try_from(bits & 0x3f).expect("six bits index the alphabet");
    char::from(ALPHABET[index])
}

/// The six bits that a character encodes, or `None` if it is not in the alphabet.
fn bits_of(character: u8) -> Option<u128> {
    let index = ALPHABET.iter().position(|&letter| letter == character)?;
    u128::try_from(index).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ids_look_like_kafkas() {
        assert_eq!(encode(CLUSTER_METADATA_ID.0), "AAAAAAAAAAAAAAAAAAAAAQ");
        assert_eq!(decode("AAAAAAAAAAAAAAAAAAAAAQ"), Ok(CLUSTER_METADATA_ID.0));
        assert_eq!(encode([0xff; 16]), "_____________________w");
        assert_eq!(decode("AAAA"), Err(IdError::Length(4)));
        assert_eq!(decode("AAAAAAAAAAAAAAAAAAAAAR"), Err(IdError::Character(21)));
        assert_eq!(decode("AA+AAAAAAAAAAAAAAAAAAQ"), Err(IdError::Character(2)));
        assert!(is_reserved(CLUSTER_METADATA_ID.0));
        assert!(!is_reserved([1; 16]));
    }

    proptest! {
        #[test]
        fn every_id_survives(id in any::<[u8; 16]>()) {
            let text = encode(id);
            prop_assert_eq!(text.len(), ID_CHARACTERS);
            prop_assert_eq!(decode(&text), Ok(id));
        }
    }
}
