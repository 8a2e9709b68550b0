//! As much of ASN.1's DER as certificates and key stores need. `None` is malformed input.

pub const BOOLEAN: u8 = 0x01;
pub const INTEGER: u8 = 0x02;
pub const BITS: u8 = 0x03;
pub const OCTETS: u8 = 0x04;
pub const OID: u8 = 0x06;
pub const SEQUENCE: u8 = 0x30;
pub const SET: u8 = 0x31;
/// `[0] EXPLICIT`; the next ones count up from it.
pub const EXPLICIT: u8 = 0xa0;

/// Elements that are still to be read.
#[derive(Clone, Copy)]
pub struct Der<'a>(pub &'a [u8]);

pub struct Element<'a> {
    pub tag: u8,
    pub content: &'a [u8],
    /// With tag and length.
    pub whole: &'a [u8],
}

impl<'a> Der<'a> {
    pub fn any(&mut self) -> Option<Element<'a>> {
        let ([tag, first], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(*first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first - 0x80))?;
                (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        let whole = &self.0[..self.0.len() - rest.len()];
        self.0 = rest;
        Some(Element { tag: *tag, content, whole })
    }

    /// The content of the next element. One with another tag stays, so this reads optional ones.
    pub fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.0.first().filter(|first| **first == tag)?;
        Some(self.any()?.content)
    }

    pub fn inside(&mut self, tag: u8) -> Option<Der<'a>> {
        self.take(tag).map(Der)
    }

    /// The contents of all elements, which must have this tag.
    pub fn all(mut self, tag: u8) -> Option<Vec<Der<'a>>> {
        let all = std::iter::from_fn(|| self.inside(tag)).collect();
        self.0.is_empty().then_some(all)
    }

    pub fn number(&mut self) -> Option<u32> {
        let mut digits = self.take(INTEGER)?.iter();
        digits.try_fold(0_u32, |sum, digit| Some(sum.checked_mul(256)? | u32::from(*digit)))
    }

    /// A bit string of whole bytes.
    pub fn bits(&mut self) -> Option<&'a [u8]> {
        self.take(BITS)?.strip_prefix(&[0])
    }

    /// An object identifier, with dots.
    pub fn oid(&mut self) -> Option<String> {
        let mut arcs = self.take(OID)?.split_inclusive(|byte| byte & 0x80 == 0).map(|arc| {
            arc.iter()
                .try_fold(0_u128, |sum, it| Some(sum.checked_mul(128)? | u128::from(it & 127)))
        });
        let first = arcs.next()??;
        let root = (first / 40).min(2);
        let start = format!("{root}.{}", first - root * 40);
        arcs.try_fold(start, |text, arc| Some(text + "." + &arc?.to_string()))
    }
}

/// An element of less than 4 GiB.
pub fn encode(tag: u8, parts: &[&[u8]]) -> Option<Vec<u8>> {
    let length = u32::try_from(parts.iter().map(|it| it.len()).sum::<usize>()).ok()?;
    let mut element = match length.to_be_bytes() {
        [0, 0, 0, short @ 0..0x80] => vec![tag, short],
        [0, 0, 0, a] => vec![tag, 0x81, a],
        [0, 0, a, b] => vec![tag, 0x82, a, b],
        [0, a, b, c] => vec![tag, 0x83, a, b, c],
        [a, b, c, d] => vec![tag, 0x84, a, b, c, d],
    };
    parts.iter().for_each(|part| element.extend_from_slice(part));
    Some(element)
}
