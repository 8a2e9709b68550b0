//! Converts BER to DER. Bouncy Castle and NSS write PKCS12 files in BER, and the module `der` reads
//! only DER.
//!
//! BER allows two things that DER does not: an element may end with a marker instead of announcing
//! its length, and a string may be split into chunks. Malformed input gives `None`.

use super::der::{self, Der, OCTETS};

/// The limit on the nesting of elements. PKCS12 needs about ten levels.
const DEPTH_MAX: usize = 32;

/// The bit of a tag that says that the content consists of elements.
const CONSTRUCTED: u8 = 0x20;
const BMP_STRING: u8 = 0x1e;
/// The length byte of an element whose content ends with `END_OF_CONTENTS`.
const INDEFINITE: u8 = 0x80;
const END_OF_CONTENTS: &[u8] = &[0, 0];

/// Returns the first element in DER, and the bytes that follow it.
pub fn to_der(mut ber: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let der = convert_element(&mut ber, 0)?;
    Some((der, ber))
}

/// Concatenates the contents of a string's chunks. The chunks must already be in DER.
pub fn join_chunks(chunks: Der<'_>) -> Option<Vec<u8>> {
    let mut string = Vec::new();
    for chunk in chunks.inside_each(OCTETS)? {
        string.extend_from_slice(chunk.remaining());
    }
    Some(string)
}

/// Removes the first element from `ber`, and returns it in DER.
fn convert_element(ber: &mut &[u8], depth: usize) -> Option<Vec<u8>> {
    if DEPTH_MAX <= depth {
        return None;
    }
    let (&[tag, length], mut rest) = ber.split_first_chunk::<2>()?;
    let is_constructed = tag & CONSTRUCTED != 0;

    let mut content = Vec::new();
    if length == INDEFINITE && is_constructed {
        while !rest.starts_with(END_OF_CONTENTS) {
            let child = convert_element(&mut rest, depth + 1)?;
            content.extend(child);
        }
        *ber = &rest[END_OF_CONTENTS.len()..];
    } else {
        let mut reader = Der(ber);
        let mut ber_content = reader.any()?.content;
        *ber = reader.remaining();
        if !is_constructed {
            return der::encode(tag, &[ber_content]);
        }
        while !ber_content.is_empty() {
            let child = convert_element(&mut ber_content, depth + 1)?;
            content.extend(child);
        }
    }

    // The children of a constructed string are its chunks.
    let primitive_tag = tag & !CONSTRUCTED;
    if matches!(primitive_tag, OCTETS | BMP_STRING) {
        let string = join_chunks(Der(&content))?;
        der::encode(primitive_tag, &[&string])
    } else {
        der::encode(tag, &[&content])
    }
}
