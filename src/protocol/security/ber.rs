//! From the BER that Bouncy Castle and NSS write in PKCS12 files to the DER that `der` reads.

use super::der::{self, Der, OCTETS};

/// PKCS12 nests about ten deep.
const DEPTH_MAX: usize = 32;

/// The bit of a tag that says that the content consists of elements.
const CONSTRUCTED: u8 = 0x20;
const BMP_STRING: u8 = 0x1e;
const INDEFINITE: u8 = 0x80;
const END_OF_CONTENTS: &[u8] = &[0, 0];

/// The first element with definite lengths and its strings in one piece, and the bytes after it.
/// `None` is malformed input.
pub fn to_der(mut ber: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    Some((element(&mut ber, 0)?, ber))
}

/// The contents of the chunks of a string, which are in DER themselves.
pub fn joined(chunks: Der<'_>) -> Option<Vec<u8>> {
    Some(chunks.all(OCTETS)?.into_iter().flat_map(|it| it.0).copied().collect())
}

fn element(ber: &mut &[u8], depth: usize) -> Option<Vec<u8>> {
    let (&[tag, length], mut rest) = ber.split_first_chunk::<2>().filter(|_| depth < DEPTH_MAX)?;
    let mut content = Vec::new();
    if length == INDEFINITE && tag & CONSTRUCTED != 0 {
        while !rest.starts_with(END_OF_CONTENTS) {
            content.extend(element(&mut rest, depth + 1)?);
        }
        *ber = &rest[END_OF_CONTENTS.len()..];
    } else {
        let mut reader = Der(ber);
        let mut inner = reader.any()?.content;
        *ber = reader.0;
        if tag & CONSTRUCTED == 0 {
            return der::encode(tag, &[inner]);
        }
        while !inner.is_empty() {
            content.extend(element(&mut inner, depth + 1)?);
        }
    }
    match tag & !CONSTRUCTED {
        string @ (OCTETS | BMP_STRING) => der::encode(string, &[&joined(Der(&content))?]),
        _ => der::encode(tag, &[&content]),
    }
}
