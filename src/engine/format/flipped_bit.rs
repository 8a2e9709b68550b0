//! Finding one flipped bit. Bits are counted from the lowest one of the first byte.

/// CRC-32C's polynomial, lowest bit first.
const POLYNOMIAL: u32 = 0x82f6_3b78;

/// Turns one bit over.
pub fn flip(bytes: &mut [u8], bit: usize) {
    bytes[bit / 8] ^= 1 << (bit % 8);
}

/// Whether two byte strings of one length differ in one bit at most.
pub fn is_within_a_bit(one: &[u8], other: &[u8]) -> bool {
    let differences = one.iter().zip(other).map(|(one, other)| (one ^ other).count_ones());
    one.len() == other.len() && differences.sum::<u32>() <= 1
}

/// Whether two slices have equal lengths and differ in at most one byte.
pub fn is_within_a_byte(one: &[u8], other: &[u8]) -> bool {
    let mut differences = one.iter().zip(other).filter(|(one, other)| one != other);
    one.len() == other.len() && differences.nth(1).is_none()
}

/// The bit whose flip gives the bytes this CRC-32C. What a flip does to a CRC depends only on its
/// distance from the end, so one pass tries all of them.
pub fn locate(bytes: &[u8], crc: u32) -> Option<usize> {
    let syndrome = Some(crc32c::crc32c(bytes) ^ crc).filter(|it| *it != 0)?;
    let mut change = 1;
    (0..8 * bytes.len()).rev().find(|_| {
        change = (change >> 1) ^ ((change & 1) * POLYNOMIAL);
        change == syndrome
    })
}

/// Flips the first of these bits that makes the bytes whole; `false` when none does.
pub fn correct(
    bytes: &mut [u8],
    bits: impl IntoIterator<Item = usize>,
    is_whole: impl Fn(&[u8]) -> bool,
) -> bool {
    bits.into_iter().any(|bit| {
        flip(bytes, bit);
        let is_found = is_whole(bytes);
        if !is_found {
            flip(bytes, bit);
        }
        is_found
    })
}
