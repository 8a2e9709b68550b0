//! Reads and writes as much of ASN.1's DER as certificates and key stores need.
//!
//! An element consists of a tag, a length and its content. Malformed input gives `None`.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BITS: u8 = 0x03;
pub const OCTETS: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
/// The tag of `[0] EXPLICIT`. The tag of `[n] EXPLICIT` is `EXPLICIT + n`.
pub const EXPLICIT: u8 = 0xa0;

/// A reader of consecutive elements. It holds the bytes that have not been read yet.
#[derive(Clone, Copy, Default)]
pub struct Der<'a>(pub &'a [u8]);

pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// The element's whole encoding: tag, length and content.
    pub whole: &'a [u8],
}

impl<'a> Der<'a> {
    /// The bytes that have not been read yet.
    pub fn remaining(self) -> &'a [u8] {
        self.0
    }

    pub fn is_empty(self) -> bool {
        self.0.is_empty()
    }

    /// Reads the next element, whatever its tag is. ASN.1 calls that type `ANY`.
    pub fn any(&mut self) -> Option<Element<'a>> {
        let (&[tag, length_byte], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match length_byte {
            0..=0x7f => (usize::from(length_byte), rest),
            // In the long form, the low bits say how many bytes the length has.
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(length_byte - 0x80))?;
                let length = digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit));
                (length, rest)
            }
            _ => return None,
        };

        let (content, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag, content, whole })
    }

    /// Iterates over the remaining elements, and stops at the first malformed one.
    pub fn elements(mut self) -> impl Iterator<Item = Element<'a>> {
        std::iter::from_fn(move || self.any())
    }

    /// Reads the next element if it has this tag, and returns its content. An element with another
    /// tag stays unread, so this also serves to read optional elements.
    pub fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        if self.0.first() != Some(&tag) {
            return None;
        }
        Some(self.any()?.content)
    }

    /// Works like [`Der::take`], but returns a reader of the content.
    pub fn inside(&mut self, tag: u8) -> Option<Der<'a>> {
        self.take(tag).map(Der)
    }

    /// Returns a reader of the content of each remaining element. All of them must have this tag.
    pub fn inside_each(mut self, tag: u8) -> Option<Vec<Der<'a>>> {
        let mut contents = Vec::new();
        while !self.is_empty() {
            let content = self.inside(tag)?;
            contents.push(content);
        }
        Some(contents)
    }

    /// Reads an integer as an unsigned number, which must fit into 32 bits.
    pub fn number(&mut self) -> Option<u32> {
        let mut number = 0_u32;
        for &digit in self.take(INTEGER)? {
            number = number.checked_mul(256)? | u32::from(digit);
        }
        Some(number)
    }

    /// Reads a bit string, which must consist of whole bytes.
    pub fn bits(&mut self) -> Option<&'a [u8]> {
        // The first byte counts the unused bits.
        self.take(BITS)?.strip_prefix(&[0])
    }

    /// Reads an object identifier, and returns it in dotted notation, such as `2.5.29.19`.
    pub fn oid(&mut self) -> Option<String> {
        // The numbers between the dots are called arcs. The top bit of a byte is set unless the
        // byte is the last of its arc.
        let mut arcs = self.take(OID)?.split_inclusive(|byte| byte & 0x80 == 0);

        // The first two arcs are encoded together, as `40 * first + second`.
        let combined = decode_arc(arcs.next()?)?;
        let first = (combined / 40).min(2);
        let second = combined - first * 40;

        let mut dotted = format!("{first}.{second}");
        for arc in arcs {
            dotted.push('.');
            dotted.push_str(&decode_arc(arc)?.to_string());
        }
        Some(dotted)
    }
}

/// Decodes a number of an object identifier, which has seven bits in each byte.
fn decode_arc(bytes: &[u8]) -> Option<u128> {
    let mut arc = 0_u128;
    for byte in bytes {
        arc = arc.checked_mul(128)? | u128::from(byte & 0x7f);
    }
    Some(arc)
}

/// Encodes an element whose content is the concatenation of `parts`. Returns `None` if the content
/// has 4 GiB or more.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let length = u32::try_from(length).ok()?;
    let mut element = match length.to_be_bytes() {
        [0, 0, 0, short @ 0..0x80] => vec![tag, short],
        [0, 0, 0, a] => vec![tag, 0x81, a],
        [0, 0, a, b] => vec![tag, 0x82, a, b],
        [0, a, b, c] => vec![tag, 0x83, a, b, c],
        [a, b, c, d] => vec![tag, 0x84, a, b, c, d],
    };
    for part in parts {
        element.extend_from_slice(part);
    }
    Some(element)
}
